//! Facts about the cluster itself that its servers record: they survive a restore, and are in no archive.

use bytes::Bytes;
use curia_state::{Feature, Tables, Txn, records::SystemMetadata, schema::SystemMetadatas};
use serde::{Deserialize, Serialize};
use wire::{Command, Index, RecordCommand};

use crate::{Outcome, command, records::packed, restore::LAST_RESTORE_KEY};

const CLIENT_CA_CERTIFICATE: &str = "client-ca-certificate";
const CLIENT_CA_KEY: &str = "client-ca-key";
/// Its value is the Unix time in seconds, a space, and the restore's id.
const RESTORE_GRACE: &str = "restore-grace";

/// A command that only servers propose. It has no `Debug`, because it may hold a private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum ClusterFact {
    /// The CA of `auto_encrypt`, in PEM. The first one stays.
    ClientCa {
        /// Its certificate.
        certificate: String,
        /// Its private key.
        key: String,
    },
    /// The nodes of a restore are not failed before a time. It may precede that restore's switch.
    RestoreGrace {
        /// The id of the restore.
        restore: String,
        /// Seconds since 1970.
        until_s: u64,
    },
}

impl ClusterFact {
    /// The encoded [`Command`].
    pub fn encode(&self) -> Bytes {
        let (kind, body) = (command::SYSTEM, &packed(self));
        Command::Record(RecordCommand { kind, body }).encode()
    }

    pub(crate) fn apply(self, txn: &mut Txn<'_>, index: Index) -> Outcome {
        if !txn.has(Feature::ClusterFacts) {
            return Outcome::Refused(format!(
                "this command needs feature level {needed}",
                needed = Feature::ClusterFacts.level()
            ));
        }
        let rows = match self {
            Self::ClientCa { .. } if client_ca(txn.tables()).is_some() => {
                return Outcome::Done { ok: false };
            }
            Self::ClientCa { certificate, key } => {
                vec![(CLIENT_CA_KEY, key), (CLIENT_CA_CERTIFICATE, certificate)]
            }
            Self::RestoreGrace { restore, until_s } => {
                vec![(RESTORE_GRACE, format!("{until_s} {restore}"))]
            }
        };
        for (key, value) in rows {
            let row = SystemMetadata {
                key: key.to_owned(),
                value,
                create_index: index.0,
                modify_index: index.0,
            };
            if let Err(error) = txn.put_record::<SystemMetadatas, _>(row) {
                return Outcome::Refused(error.to_string());
            }
        }
        Outcome::Done { ok: true }
    }
}

fn value<'t>(tables: &'t Tables, key: &str) -> Option<&'t str> {
    let row = tables.system_metadata.get(format!("{key}\0").as_bytes())?;
    Some(&row.value)
}

/// The certificate and the key of the cluster's CA for `auto_encrypt`.
pub fn client_ca(tables: &Tables) -> Option<(&str, &str)> {
    value(tables, CLIENT_CA_CERTIFICATE).zip(value(tables, CLIENT_CA_KEY))
}

/// When the grace period of the last restore ends, seconds since 1970; 0 if it has none.
pub fn restore_grace_until_s(tables: &Tables) -> u64 {
    let last = tables.system_metadata.get(LAST_RESTORE_KEY);
    let grace = value(tables, RESTORE_GRACE).and_then(|value| value.split_once(' '));
    match grace.zip(last) {
        Some(((until_s, restore), last)) if restore == last.value => until_s.parse().unwrap_or(0),
        _ => 0,
    }
}
