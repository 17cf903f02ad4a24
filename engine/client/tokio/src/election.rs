//! The leader of an election, as others observe it. The candidates are holders of a lock.

use bytes::Bytes;
use curia_client_core::requests;
use curia_wire::Reply;

use crate::{Client, Result, Updates};

/// The process that leads an election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The value that it [campaigned](Client::campaign) with.
    pub value: Bytes,
    /// The id of its session.
    pub session: String,
}

impl Client {
    /// The leader of the election `key`, at once and after each change; `None` while there is none, and while the
    /// connection is [lost](crate::ConnectionState::Lost). The stream waits through outages, and may skip a leader that
    /// has been replaced already.
    pub fn observe(&self, key: impl AsRef<[u8]>) -> Updates<Option<Leader>> {
        self.follow(
            requests::get(key.as_ref(), self.mode).body,
            leader,
            Some(None),
        )
    }
}

fn leader(reply: Reply) -> Result<Option<Leader>> {
    let held = requests::row(reply)?
        .value
        .filter(|row| !row.session.is_empty());
    Ok(held.map(|row| Leader {
        session: String::from_utf8_lossy(&row.session).into(),
        value: row.value,
    }))
}
