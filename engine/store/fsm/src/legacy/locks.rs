//! Lock-delays below level 7, and what a restore does to locks at levels 3 and 4.
//!
//! Both of those restores can give a key to one session while another acts on it.

use curia_state::{
    Feature, KvRow, Store, Tables, Txn, index::Key, records::LockDelay, schema::LockDelays,
    tree::Keyed,
};
use wire::Index;

use crate::{
    restore::{
        locks::{Lock, Locks},
        records::rows,
    },
    sessions::{self, delays::Delayer, shards::inbox},
    system::LastHolder,
};

/// Below level 7: each key has a lock-delay of its own, and from level 5 a row that names its last holder.
pub(crate) fn delay_key(txn: &mut Txn<'_>, session: &str, key: &[u8], delay_ms: u64) {
    let delay = LockDelay::not_begun(key, sessions::lease_clock_moved(txn.tables()), delay_ms);
    txn.put_record::<LockDelays, _>(delay)
        .expect("a key that kvs holds");
    if txn.has(Feature::LastHolder) {
        txn.set_system(LastHolder(key), &session, Index(0));
    }
}

/// Level 3: only the keys of sessions that end get a lock-delay, and every holder that the archive names ends one.
pub(crate) fn switch_state(txn: &mut Txn<'_>, store: Store, from: Index, to: Index) {
    let (earlier, restored) = (txn.tables().sessions.view(), &store.tables().sessions);
    for session in rows(&earlier, |session| restored.get(session.key()).is_none()) {
        for row in sessions::keys_of(txn.tables(), &session) {
            Delayer::default().delay(txn, &session, row.key());
        }
    }
    txn.switch_to(store, from, to);

    let tables = txn.tables();
    let is_held = |key: &[u8]| (tables.kvs.get(key)).is_some_and(|row| !row.session().is_empty());
    for delay in rows(&tables.lock_delays.view(), |delay| is_held(delay.key())) {
        txn.remove::<LockDelays>(delay.key());
    }
}

/// Level 4: accepts any session that has ended, unless `LockIndex` shows a later holder.
pub(crate) fn lost_delayed_key(
    tables: &Tables,
    before: &Locks,
    lock: &Lock,
    restored: &KvRow,
) -> bool {
    let (id, mut named) = (String::from_utf8_lossy(restored.session()), Key::default());
    before.sessions.get(named.lower(&id).as_bytes()).is_none()
        && inbox::known(tables, &id).is_none()
        && lock.lock_index <= restored.lock_index()
}
