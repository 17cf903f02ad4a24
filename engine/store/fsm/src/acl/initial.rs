//! Records that the token of `acl.tokens.initial_management` was deleted, so that no leader creates it again.
//!
//! Each server registers the digest of its configured secret. Only the deletion of a token with such a secret, or with the
//! description that a leader gives it, leaves a record. Other tokens cost nothing once they are gone. The record is a row
//! of the index table, because an archive in Consul's format can carry any such row.
//!
//! Invariant: a record is never removed. A restore adds those of its archive.

use curia_state::{Tables, Txn, records::AclToken, tree::Keyed};
use wire::Index;
use xxhash_rust::xxh3::xxh3_128;

use crate::{cluster_facts::ClusterFact, system::InitialManagement};

/// The description with which a leader creates the token, as Consul does.
pub const DESCRIPTION: &str = "Initial Management Token";
const OLD_CONSUL_DESCRIPTION: &str = "Master Token";

/// The start of each record's name. A digest follows.
const DELETED: &str = "acl-initial-management-deleted/";
const DIGEST_CHARS: usize = 32;

fn digest(secret: &str) -> String {
    format!("{:032x}", xxh3_128(secret.as_bytes()))
}

/// The command with which a server registers its configured secret.
pub fn registration(secret: &str) -> ClusterFact {
    ClusterFact::InitialManagement {
        digest: digest(secret),
    }
}

/// Whether a token with this registered secret was deleted.
pub fn was_deleted(tables: &Tables, secret: &str) -> bool {
    tables
        .indexes
        .get(format!("{DELETED}{}", digest(secret)).as_bytes())
        .is_some()
}

/// Whether a row of the index table with this name is the record of a deletion.
pub fn is_record(name: &[u8]) -> bool {
    let digest = name.strip_prefix(DELETED.as_bytes());
    digest.is_some_and(|it| it.len() == DIGEST_CHARS && it.iter().all(u8::is_ascii_hexdigit))
}

/// Records the deletion of a token, if a server may be configured with its secret.
pub(crate) fn note_deletion(txn: &mut Txn<'_>, index: Index, token: &AclToken) {
    let digest = digest(&token.secret_id);
    // A token of another cluster's archive, or of an earlier release, may be unregistered.
    let has_description = [DESCRIPTION, OLD_CONSUL_DESCRIPTION].contains(&&*token.description);
    if has_description
        || txn
            .tables()
            .system_index(InitialManagement(&digest))
            .is_some()
    {
        txn.touch_named(format!("{DELETED}{digest}"), index);
    }
}

/// The names of all records.
pub(crate) fn records(tables: &Tables) -> Vec<String> {
    let mut names = Vec::new();
    let mut rows = tables.indexes.view().prefix(DELETED.as_bytes());
    while rows.scan(|row| {
        names.push(String::from_utf8_lossy(row.key()).into_owned());
        true
    }) {}
    names
}
