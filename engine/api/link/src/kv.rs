//! A single-key request as a command or query, and its result.
//!
//! Servers are few and client agents many. So a client agent parses such a request and renders its response, and its
//! server builds no HTTP message for either. The server trusts none of the fields: it checks and authorizes them as
//! it does those of an HTTP request.

use http::Method;
use wire::{Index, KvVerb, ReadMode, limits::SESSION_BYTES_MAX};

/// A read or write of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvRequest<'a> {
    /// What to do.
    pub op: KvOp,
    /// The path of the HTTP request, percent-encoded. It names the key, and `http_config` applies to it.
    pub path: &'a str,
    /// The caller's ACL token; empty for the anonymous one.
    pub token: &'a str,
    /// The value of a `PUT`.
    pub value: &'a [u8],
}

/// What the method and the parameters of a request ask for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvOp {
    /// A read that does not block.
    Get {
        /// Its consistency mode.
        mode: ReadMode,
        /// `?raw`.
        is_raw: bool,
    },
    /// A `PUT` or `DELETE`.
    Write(KvWrite),
}

/// The fields of a [`wire::KvCommand`] other than its key and value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvWrite {
    /// What to do.
    pub verb: KvVerb,
    /// `?flags`.
    pub flags: u64,
    /// `?cas`.
    pub index: u64,
    /// `?acquire` or `?release`.
    pub session: String,
}

/// The result of a [`KvRequest`] that has not failed. `Row` is borrowed on the server, and owned on the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvResult<Row> {
    /// `X-Consul-Index`.
    pub index: Index,
    /// Whether the server's `acl.default_policy` is `deny`.
    pub denies_by_default: bool,
    /// What was written or found.
    pub outcome: KvOutcome<Row>,
}

/// What a [`KvRequest`] has written or found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KvOutcome<Row> {
    /// `false` for a cas, acquire or release that did not take effect.
    Written(bool),
    /// A put that took effect, with the key's modify index.
    Stored(Index),
    /// The result of a read.
    Read {
        /// `X-Consul-KnownLeader`.
        known_leader: bool,
        /// `X-Consul-LastContact`, milliseconds.
        last_contact_ms: u64,
        /// `None` if the key does not exist.
        row: Option<Row>,
    },
}

impl KvOp {
    /// The method of the HTTP request.
    pub fn method(&self) -> Method {
        match self {
            Self::Get { .. } => Method::GET,
            Self::Write(write) => match write.verb {
                KvVerb::Set | KvVerb::Cas | KvVerb::Lock | KvVerb::Unlock => Method::PUT,
                KvVerb::Delete | KvVerb::DeleteCas | KvVerb::DeleteTree => Method::DELETE,
            },
        }
    }
}

impl KvRequest<'_> {
    /// Whether it concerns one key, and an HTTP request could have said the same. No other is sent or accepted.
    pub(crate) fn is_single_key(&self) -> bool {
        // Without a branch, the loop is vectorised.
        let is_path = (self.path.bytes()).fold(true, |is, byte| {
            is & byte.is_ascii_graphic() & (byte != b'?') & (byte != b'#')
        });
        let KvOp::Write(write) = &self.op else {
            return is_path && self.value.is_empty();
        };
        let (has_value, has_index, session_bytes_max) = match write.verb {
            KvVerb::Set => (true, false, 0),
            KvVerb::Cas => (true, true, 0),
            KvVerb::Lock | KvVerb::Unlock => (true, false, SESSION_BYTES_MAX),
            KvVerb::Delete => (false, false, 0),
            KvVerb::DeleteCas => (false, true, 0),
            KvVerb::DeleteTree => return false,
        };
        is_path
            && (has_value || self.value.is_empty() && write.flags == 0)
            && (has_index || write.index == 0)
            && write.session.len() <= session_bytes_max
    }
}

impl<Row> KvResult<Row> {
    /// The same result with its row converted.
    pub fn map<'r, Other>(&'r self, convert: impl FnOnce(&'r Row) -> Other) -> KvResult<Other> {
        let outcome = match &self.outcome {
            KvOutcome::Written(ok) => KvOutcome::Written(*ok),
            KvOutcome::Stored(modify_index) => KvOutcome::Stored(*modify_index),
            KvOutcome::Read {
                known_leader,
                last_contact_ms,
                row,
            } => KvOutcome::Read {
                known_leader: *known_leader,
                last_contact_ms: *last_contact_ms,
                row: row.as_ref().map(convert),
            },
        };
        KvResult {
            index: self.index,
            denies_by_default: self.denies_by_default,
            outcome,
        }
    }
}
