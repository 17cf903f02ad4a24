//! Tells a prefix without keys from one whose keys the token may not read.
//!
//! A server answers both with an empty listing, and marks the second as `nothing_readable`. Its mark `filtered` does not
//! settle that: a token may be meant to see only a part of the prefix, and the anonymous token does not get it.

use curia_client_core::requests;
use curia_wire::{Failure, FailureKind, KvRow, Reply};

use crate::{Client, Error, Result};

/// The first key that can begin with `prefix`.
pub(crate) fn least_key(prefix: &[u8]) -> &[u8] {
    prefix.max(b"\0")
}

/// Fails if a reply says that the token may read no key below `prefix`.
pub(crate) fn check_readable(prefix: &[u8], reply: &Reply) -> Result<()> {
    if !reply.nothing_readable {
        return Ok(());
    }
    Err(Error::Refused(Failure::new(
        FailureKind::Forbidden,
        advice(prefix),
    )))
}

/// The rows of a listing of `prefix`, if the token may read any there.
pub(crate) fn listed(prefix: &[u8], reply: Reply) -> Result<Vec<KvRow>> {
    check_readable(prefix, &reply)?;
    Ok(requests::rows(reply)?.value)
}

fn advice(prefix: &[u8]) -> String {
    let prefix = String::from_utf8_lossy(prefix);
    format!("ACLs hide the keys below {prefix:?}; give the token key:read on them")
}

impl Client {
    /// Fails if the token may not read `key`, which stands for all keys below `prefix`.
    pub(crate) async fn check_permission(&self, prefix: &[u8], key: &[u8]) -> Result<()> {
        match self.get(key).await {
            Err(Error::Refused(mut failure)) if failure.kind == FailureKind::Forbidden => {
                failure.message = format!("{}: {}", advice(prefix), failure.message);
                Err(Error::Refused(failure))
            }
            read => read.map(drop),
        }
    }

    /// Whether an empty result counts as filtered. For the anonymous token, a read of the prefix itself tells.
    pub(crate) async fn hides_all(&self, prefix: &[u8], is_marked: bool) -> Result<bool> {
        if is_marked || !self.effective_token().is_none() {
            return Ok(is_marked);
        }
        match self.get(least_key(prefix)).await {
            Err(error) if error.is_denial() => Ok(true),
            read => read.map(|_| false),
        }
    }
}
