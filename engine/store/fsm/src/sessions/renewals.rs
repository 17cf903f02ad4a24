//! The command that renews several sessions.
//!
//! A program with many sessions saves a request, a log entry and a reply for each. The outcome says only whether all
//! of them exist. A client learns which has ended by renewing them one by one.

use curia_state::{Txn, canonical, canonical_struct};
use serde::{Deserialize, Serialize};
use wire::{RecordCommand, WireError};

use super::clock;
use crate::{
    Feature,
    command::{
        Described, Properties, Sender,
        growth::{COORDINATION_COMMAND_BYTES_MAX, Growth},
    },
    lookahead::{GROUP_KEYS, prefetch_sessions},
    observers::Flush,
    records::{body, malformed},
};

/// Most sessions in one command. With their UUIDs it is still short enough to be admitted to a full store.
pub const RENEWED_AT_ONCE_MAX: usize = 100;

/// How the body begins.
const START: &[u8] = b"\x81\xa5Renew";

/// Restarts the TTL of each of these sessions that exists. False if any does not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Renewals {
    /// The sessions' ids.
    #[serde(rename = "Renew")]
    pub ids: Vec<String>,
}

canonical_struct!(Renewals { ids: "Renew" });

impl Described for Renewals {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| Some(Feature::Renewals),
        sender: |_| Sender::Client,
        growth: |_, bytes| Growth::Keeps.with_length(bytes),
        need: |_, classifier| classifier.by_length(Growth::Keeps),
        expansion: |_, _| {},
    };
}

impl Renewals {
    /// Whether a command about sessions is this one.
    #[inline]
    pub(crate) fn is_in(record: &RecordCommand<'_>) -> bool {
        record.body.starts_with(START)
    }

    pub(crate) fn decode(record: &RecordCommand<'_>) -> Result<Self, WireError> {
        if record.body.len() <= COORDINATION_COMMAND_BYTES_MAX {
            let renewals: Self = canonical::decode(record.body).map_or_else(|| body(record), Ok)?;
            if renewals.ids.len() <= RENEWED_AT_ONCE_MAX {
                return Ok(renewals);
            }
        }
        Err(malformed(format!(
            "a renewal has more than {RENEWED_AT_ONCE_MAX} sessions or {COORDINATION_COMMAND_BYTES_MAX} bytes; split it"
        )))
    }

    pub(crate) fn apply(&self, txn: &mut Txn<'_>, flush: Flush<'_>) -> bool {
        let mut renew = clock::renewer(txn);
        let mut all_exist = true;
        for ids in self.ids.chunks(GROUP_KEYS) {
            prefetch_sessions(txn, ids.iter().map(String::as_bytes));
            for id in ids {
                all_exist &= renew(txn, id);
            }
            flush(txn);
        }
        all_exist
    }
}
