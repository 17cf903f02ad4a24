//! Applies Consul's KV verbs to the state.
//!
//! The behaviour is that of Consul's state store, quirks included, because lock libraries depend on them: a plain
//! set keeps the session that holds the key; a write that changes nothing keeps the modify index; deleting a missing
//! key succeeds and leaves no tombstone; a recursive delete leaves one tombstone, or none if it deletes everything.
//! Unlike in Consul, a plain set keeps the lock index, so that two holders in a row never have the same.
//! A plain set and a deletion remove the key's TTL.

use curia_fault::mutant;
use curia_state::{
    IndexRow, KvRow, Txn,
    row::SESSION_BYTES_MAX,
    schema::{Kvs, Tombstones},
};
use wire::{Index, KvCommand, KvRowRef, KvVerb, Uuid, limits};

use crate::{
    Outcome, Refusal,
    command::{Described, Properties, Sender, growth::Growth},
    rules, sessions,
    txn::Quoted,
};

impl Described for KvCommand<'_> {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Client,
        growth: |kv, bytes| Growth::of_verb(kv.verb).with_length(bytes),
        need: |kv, classifier| classifier.key(kv.verb, kv.key, kv.value, kv.flags),
        expansion: |_, _| {},
    };
}

/// Applies one KV command at `index`; a refusal comes before any change. `scratch` is a buffer that the caller reuses.
#[inline]
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    index: Index,
    kv: &KvCommand<'_>,
    scratch: &mut Vec<u8>,
) -> Outcome {
    let held = txn.get::<Kvs>(kv.key).cloned();
    apply_over(txn, index, kv, held, scratch)
}

/// As [`apply`], for a caller that has read the key's row, `held`.
#[inline]
pub(crate) fn apply_over(
    txn: &mut Txn<'_>,
    index: Index,
    kv: &KvCommand<'_>,
    held: Option<KvRow>,
    scratch: &mut Vec<u8>,
) -> Outcome {
    if let Some(refusal) = refusal(kv) {
        return Outcome::Refused(refusal.into());
    }
    let modified = held.as_ref().map(KvRow::modify_index);
    let expected = Index(kv.index);
    let ok = match kv.verb {
        KvVerb::Set => set(txn, index, kv, held, scratch),
        KvVerb::Cas => match modified {
            None => kv.index == 0 && set(txn, index, kv, None, scratch),
            Some(_) if mutant!(CasIgnoresIndex) => set(txn, index, kv, held, scratch),
            Some(at) => at == expected && kv.index != 0 && set(txn, index, kv, held, scratch),
        },
        KvVerb::Delete => held.is_none() || delete(txn, index, kv.key),
        KvVerb::DeleteCas => match modified {
            None => true,
            Some(at) => at == expected && delete(txn, index, kv.key),
        },
        KvVerb::DeleteTree => delete_tree(txn, index, kv.key),
        KvVerb::Lock => return lock(txn, index, kv, held, scratch),
        KvVerb::Unlock => unlock(txn, index, kv, held, scratch),
    };
    Outcome::Done { ok }
}

/// The error message for a command that is invalid in any state.
#[inline]
fn refusal(kv: &KvCommand<'_>) -> Option<String> {
    let (key, session) = (kv.key.len(), kv.session.len());
    if key == 0 && kv.verb != KvVerb::DeleteTree {
        return Some("missing key name".to_owned());
    }
    if key > limits::KEY_BYTES_MAX {
        return Some(format!(
            "key of {key} bytes is over the limit of {}",
            limits::KEY_BYTES_MAX
        ));
    }
    if session > SESSION_BYTES_MAX {
        return Some(format!(
            "session id of {session} bytes is over the limit of {SESSION_BYTES_MAX}"
        ));
    }
    let locks = matches!(kv.verb, KvVerb::Lock | KvVerb::Unlock);
    (locks && session == 0).then(|| "missing session".to_owned())
}

/// Whether a check-and-set that expects this modify index takes effect.
pub(crate) fn cas_holds(held: Option<&KvRow>, expected: u64) -> bool {
    match held {
        None => expected == 0,
        Some(held) => expected != 0 && held.modify_index().0 == expected,
    }
}

#[inline]
fn set(
    txn: &mut Txn<'_>,
    index: Index,
    kv: &KvCommand<'_>,
    held: Option<KvRow>,
    scratch: &mut Vec<u8>,
) -> bool {
    txn.remove_ttl(kv.key);
    set_value(txn, index, kv, held, scratch)
}

/// Writes the value and the flags. The caller must remove or keep the key's TTL.
#[inline(always)]
pub(crate) fn set_value(
    txn: &mut Txn<'_>,
    index: Index,
    kv: &KvCommand<'_>,
    held: Option<KvRow>,
    scratch: &mut Vec<u8>,
) -> bool {
    let session = match mutant!(SetForgetsHolder) {
        true => b"",
        false => held.as_ref().map_or(&b""[..], KvRow::session),
    };
    let lock_index = held
        .as_ref()
        .map_or(0, |held| rules::lock_index_after_set(txn, held));
    write(txn, index, kv, held.as_ref(), lock_index, session, scratch)
}

/// Puts the command's value and flags under its key, unless that changes nothing.
#[inline]
fn write(
    txn: &mut Txn<'_>,
    index: Index,
    kv: &KvCommand<'_>,
    held: Option<&KvRow>,
    lock_index: u64,
    session: &[u8],
    scratch: &mut Vec<u8>,
) -> bool {
    if let Some(held) = held
        && held.value() == kv.value
        && held.flags() == kv.flags
        && held.lock_index() == lock_index
        && held.session() == session
    {
        return true;
    }
    let row = KvRowRef {
        key: kv.key,
        value: kv.value,
        flags: kv.flags,
        create_index: held.map_or(index, KvRow::create_index),
        modify_index: index,
        lock_index,
        session,
    };
    txn.put_over::<Kvs>(held.cloned(), KvRow::new(row, scratch))
        .expect("no index of kvs can refuse a row");
    txn.touch::<Kvs>(index);
    true
}

/// Deletes a key that exists.
pub(crate) fn delete(txn: &mut Txn<'_>, index: Index, key: &[u8]) -> bool {
    txn.remove_ttl(key);
    delete_row(txn, index, key);
    true
}

/// Deletes a key that exists and has no TTL.
#[inline]
pub(crate) fn delete_row(txn: &mut Txn<'_>, index: Index, key: &[u8]) {
    bury(txn, index, key);
    txn.remove::<Kvs>(key);
    txn.touch::<Kvs>(index);
}

fn delete_tree(txn: &mut Txn<'_>, index: Index, prefix: &[u8]) -> bool {
    if txn.remove_prefix::<Kvs>(prefix) > 0 {
        txn.remove_ttls(prefix);
        // Older tombstones under the prefix would lower the index of listings of longer prefixes. Without
        // them, as after deleting everything, those listings use the table's index.
        txn.remove_prefix::<Tombstones>(prefix);
        if !prefix.is_empty() {
            bury(txn, index, prefix);
        }
        // That tombstone is not under longer prefixes, which may span shards too.
        if crate::prefix_part::raises_floor(prefix) {
            rules::raise_floor(txn, index);
        }
        txn.touch::<Kvs>(index);
    }
    true
}

fn bury(txn: &mut Txn<'_>, index: Index, key: &[u8]) {
    if mutant!(TombstoneNotWritten) {
        return;
    }
    txn.put::<Tombstones>(IndexRow::new(key, index))
        .expect("no index of tombstones can refuse a row");
    txn.touch::<Tombstones>(index);
}

/// Acquires a key for a session and writes its value and flags. The holder may acquire it again.
fn lock(
    txn: &mut Txn<'_>,
    index: Index,
    kv: &KvCommand<'_>,
    held: Option<KvRow>,
    scratch: &mut Vec<u8>,
) -> Outcome {
    // Only a restore leaves a held key with a lock-delay.
    let is_holder = |held: &KvRow| sessions::is_same(held.session(), kv.session);
    if sessions::is_delayed(txn.tables(), kv.key) && !held.as_ref().is_some_and(is_holder) {
        return Outcome::Done { ok: false };
    }
    let id = std::str::from_utf8(kv.session).ok();
    let Some(id) = id.and_then(|id| sessions::holder_id(txn.tables(), id)) else {
        let quoted = format!("\"{}\"", session_text(kv.session));
        return Refusal::InvalidSession(quoted.into()).into();
    };
    if txn.tables().ttl_ms(kv.key).is_some() {
        return Refusal::LockWithTtl(Quoted(kv.key).to_string().into()).into();
    }
    let id = id.into_bytes();
    let lock_index = match &held {
        None => 1,
        Some(held) if held.session() == id => held.lock_index(),
        Some(held) if held.session().is_empty() || mutant!(LockTakenTwice) => held.lock_index() + 1,
        Some(_) => return Outcome::Done { ok: false },
    };
    let ok = write(txn, index, kv, held.as_ref(), lock_index, &id, scratch);
    Outcome::Done { ok }
}

/// Formats a session id for error messages.
pub(crate) fn session_text(session: &[u8]) -> String {
    match Uuid::from_slice(session) {
        Some(uuid) => uuid.to_string(),
        None => session.escape_ascii().to_string(),
    }
}

/// Releases a key that the session holds; the command's value and flags are written with it.
fn unlock(
    txn: &mut Txn<'_>,
    index: Index,
    kv: &KvCommand<'_>,
    held: Option<KvRow>,
    scratch: &mut Vec<u8>,
) -> bool {
    let holds = |held: &KvRow| {
        sessions::is_same(held.session(), kv.session)
            || mutant!(ReleaseByAnybody) && !held.session().is_empty()
    };
    let Some(held) = held.filter(holds) else {
        return false;
    };
    let lock_index = held.lock_index();
    write(txn, index, kv, Some(&held), lock_index, b"", scratch)
}
