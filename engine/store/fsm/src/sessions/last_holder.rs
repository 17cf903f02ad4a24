//! Records which session held a key before its lock-delay. A restore gives such a key to no other session.
//!
//! The record is a row of the system metadata that lives as long as the lock-delay. It is not a field of
//! `LockDelay`, because programs construct that released type.

use curia_state::{Feature, Tables, Txn, records::SystemMetadata, schema::SystemMetadatas};
use xxhash_rust::xxh3::xxh3_128;

/// The key is hashed, because a row's name is text without case, and no longer than a key.
fn name(key: &[u8]) -> String {
    format!("last-holder/{:032x}", xxh3_128(key))
}

fn primary_key(key: &[u8]) -> Vec<u8> {
    (name(key) + "\0").into_bytes()
}

/// Records the session for which a key has got its lock-delay.
pub(super) fn record(txn: &mut Txn<'_>, key: &[u8], session: &str) {
    if txn.has(Feature::LastHolder) {
        let row = SystemMetadata {
            key: name(key),
            value: session.to_owned(),
            ..SystemMetadata::default()
        };
        txn.put_record::<SystemMetadatas, _>(row)
            .expect("a short row that no index refuses");
    }
}

/// Removes the record of a lock-delay that has ended.
pub(super) fn remove(txn: &mut Txn<'_>, key: &[u8]) {
    if txn.has(Feature::LastHolder) {
        txn.remove::<SystemMetadatas>(&primary_key(key));
    }
}

/// The id of the session that lost a delayed key. `None` if it did so below [`Feature::LastHolder`].
pub(crate) fn get<'a>(tables: &'a Tables, key: &[u8]) -> Option<&'a str> {
    let row = tables.system_metadata.get(&primary_key(key))?;
    Some(&row.value)
}
