//! Tests of the lock-delay that all keys of a session share.

use super::*;
use crate::Feature;

/// A state in which one session has lost this many keys.
fn after_loss(keys: usize, behavior: &str) -> (Fsm, u64) {
    let mut fsm = with_catalog();
    carry_out(
        &mut fsm,
        crate::level::raise(Feature::SharedLockDelays.level()),
    );
    let holder = Session {
        behavior: behavior.into(),
        ..wanted("holder", 0)
    };
    assert_eq!(session(&mut fsm, SessionVerb::Create, holder), YES);
    assert_eq!(
        session(&mut fsm, SessionVerb::Create, wanted("next", 0)),
        YES
    );
    for key in 0..keys {
        assert_eq!(
            kv(&mut fsm, KvVerb::Lock, &format!("k{key}"), "holder"),
            YES
        );
    }
    let before = fsm.store.memory().live;
    assert_eq!(
        session(&mut fsm, SessionVerb::Destroy, wanted("holder", 0)),
        YES
    );
    (fsm, before)
}

#[test]
fn the_end_of_a_session_does_not_make_the_state_grow() {
    for behavior in ["release", "delete"] {
        let (fsm, before) = after_loss(5000, behavior);
        let after = fsm.store.memory().live;
        assert!(
            after <= before,
            "{behavior}: from {before} to {after} bytes"
        );
        assert_eq!(fsm.store.tables().lock_delays.len(), 1);
    }
}

#[test]
fn each_key_is_delayed_until_the_shared_delay_ends_and_then_leaves_no_row() {
    let (mut fsm, _) = after_loss(100, "release");
    let_begin(&mut fsm);
    pass(&mut fsm, 14_999);
    for key in ["k0", "k99"] {
        assert_ne!(kv(&mut fsm, KvVerb::Lock, key, "next"), YES);
    }
    assert_eq!(kv(&mut fsm, KvVerb::Lock, "other", "next"), YES);
    pass(&mut fsm, 1);
    assert_eq!(kv(&mut fsm, KvVerb::Lock, "k99", "next"), YES);
    let_begin(&mut fsm);
    let tables = fsm.store.tables();
    assert!(tables.lock_delays.is_empty() && tables.indexes.view().count_prefix(&[0xff]) == 0);
}
