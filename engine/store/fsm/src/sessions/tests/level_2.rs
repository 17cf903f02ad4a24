//! Tests of what feature level 2 changes: the lifetime of sessions, and checks that follow a session.

use curia_state::records::{JsonText, RECORD_BYTES_MAX};

use super::*;
use crate::{
    catalog::{DeregisterRequest, RegisterRequest, checks},
    level::raise,
};

const TTL_MS: u64 = 10_000;
const LIFETIME_MS: u64 = 21_001;

fn at_level_2() -> Fsm {
    let mut fsm = with_catalog();
    assert_eq!(carry_out(&mut fsm, raise(2)), YES);
    fsm
}

/// Asserts that the TTL of session `s` starts at the second tick from now.
fn lasts_from_the_second_tick(fsm: &mut Fsm) {
    for elapsed_ms in [10 * TTL_MS, 10 * TTL_MS, LIFETIME_MS - 1] {
        pass(fsm, elapsed_ms);
    }
    assert!(get(fsm.store().tables(), "s").is_some());
    pass(fsm, 1);
    assert!(get(fsm.store().tables(), "s").is_none());
    fsm.store().tables().check();
}

#[test]
fn a_ttl_starts_at_the_second_tick_after_the_creation_or_the_last_renewal() {
    for ticks_before_renewal in [None, Some(0), Some(1), Some(2), Some(3)] {
        let mut fsm = at_level_2();
        session(&mut fsm, SessionVerb::Create, wanted("s", TTL_MS));
        if let Some(ticks) = ticks_before_renewal {
            (0..ticks).for_each(|_| pass(&mut fsm, 1_000));
            assert_eq!(session(&mut fsm, SessionVerb::Renew, wanted("s", 0)), YES);
        }
        lasts_from_the_second_tick(&mut fsm);
    }
}
curia_fault::pins!(a_ttl_starts_at_the_second_tick_after_the_creation_or_the_last_renewal: SessionEndsEarly);

#[test]
fn raising_the_level_restarts_ttls_once() {
    for ticks in 0..3 {
        let mut fsm = with_catalog();
        session(&mut fsm, SessionVerb::Create, wanted("s", TTL_MS));
        (0..ticks).for_each(|_| pass(&mut fsm, TTL_MS));
        carry_out(&mut fsm, raise(2));
        lasts_from_the_second_tick(&mut fsm);
    }
    let mut fsm = at_level_2();
    session(&mut fsm, SessionVerb::Create, wanted("s", TTL_MS));
    let_begin(&mut fsm);
    carry_out(&mut fsm, raise(2));
    assert!(!sessions_are_to_begin(fsm.store().tables()));
}

#[test]
fn a_restored_ttl_starts_at_the_second_tick() {
    let mut fsm = at_level_2();
    let restored = Session {
        renewed_at_ms: NOT_BEGUN,
        ..wanted("s", TTL_MS)
    };
    let mut txn = fsm.store.begin();
    put::<Sessions, _>(&mut txn, restored).unwrap();
    txn.commit();
    lasts_from_the_second_tick(&mut fsm);
}

/// Registers a check whose definition has the `SessionName` `name`.
fn register(fsm: &mut Fsm, (node, id): (&str, &str), kind: &str, name: &str, status: &str) {
    let check = Check {
        node: node.into(),
        check_id: id.into(),
        kind: kind.into(),
        status: status.into(),
        definition: JsonText::parse(&format!(r#"{{"SessionName":"{name}"}}"#)).unwrap(),
        ..Check::default()
    };
    let request = RegisterRequest {
        node: node.into(),
        address: "10.0.0.1".into(),
        check: Some(check),
        ..RegisterRequest::default()
    };
    assert_eq!(carry_out(fsm, RecordOp::Register(request).encode()), YES);
}

fn create_named(fsm: &mut Fsm, id: &str, name: &str, bound_to: &[&str]) -> Outcome {
    let named = Session {
        name: name.into(),
        node_checks: bound_to.iter().map(|id| (*id).to_owned()).collect(),
        ..wanted(id, TTL_MS)
    };
    session(fsm, SessionVerb::Create, named)
}

fn shown(fsm: &Fsm, node: &str, id: &str) -> String {
    let check = checks::get(fsm.store().tables(), node, id).unwrap();
    format!("{}: {}", check.status, check.output)
}

#[test]
fn a_session_check_follows_the_sessions_of_its_name_on_its_node() {
    let mut fsm = at_level_2();
    register(&mut fsm, ("alpha", "c"), "session", "job", "critical");
    let others = [
        (("Beta", "c"), "session", "job"),
        (("alpha", "other-name"), "session", "Job"),
        (("alpha", "other-type"), "ttl", "job"),
    ];
    for (check, kind, name) in others {
        register(&mut fsm, check, kind, name, "warning");
    }
    let checks_index = |fsm: &Fsm| fsm.store().tables().max_index(&["checks"]);
    for (id, expires) in [("s", false), ("t", true)] {
        assert_eq!(create_named(&mut fsm, id, "job", &["c"]), YES);
        let passing = format!("passing: Session '{id}' in force");
        assert_eq!(shown(&fsm, "alpha", "c"), passing);
        assert_eq!(checks_index(&fsm), fsm.applied().0);
        let_begin(&mut fsm);
        match expires {
            true => pass(&mut fsm, LIFETIME_MS),
            false => drop(session(&mut fsm, SessionVerb::Destroy, wanted(id, 0))),
        }
        let critical = format!("critical: Session '{id}' is invalid");
        assert_eq!(shown(&fsm, "alpha", "c"), critical);
        assert_eq!(checks_index(&fsm), fsm.applied().0);
    }
    for ((node, id), ..) in others {
        assert_eq!(shown(&fsm, node, id), "warning: ");
    }
}

#[test]
fn at_level_1_a_session_check_is_an_ordinary_check() {
    let mut fsm = with_catalog();
    register(&mut fsm, ("alpha", "c"), "session", "job", "critical");
    let why = refused(create_named(&mut fsm, "s", "job", &["c"]));
    assert_eq!(why, "Check 'c' is in critical state");
    assert_eq!(create_named(&mut fsm, "s", "job", &[]), YES);
    session(&mut fsm, SessionVerb::Destroy, wanted("s", 0));
    assert_eq!(shown(&fsm, "alpha", "c"), "critical: ");
}

#[test]
fn a_session_check_that_fails_invalidates_the_sessions_bound_to_it() {
    let mut fsm = at_level_2();
    register(&mut fsm, ("alpha", "c"), "session", "job", "critical");
    register(&mut fsm, ("alpha", "d"), "session", "next", "critical");
    // Enough to overflow the stack if each invalidation called the next.
    for number in 0..3_000 {
        create_named(&mut fsm, &number.to_string(), "job", &["c"]);
    }
    create_named(&mut fsm, "second", "next", &["c"]);
    create_named(&mut fsm, "third", "", &["d"]);
    create_named(&mut fsm, "unbound", "", &[]);
    session(&mut fsm, SessionVerb::Destroy, wanted("0", 0));
    let tables = fsm.store().tables();
    assert_eq!((tables.sessions.len(), tables.session_checks.len()), (1, 0));
    assert!(get(tables, "unbound").is_some());
    tables.check();
}

#[test]
fn removing_a_node_leaves_no_session_check() {
    let mut fsm = at_level_2();
    for id in ["a", "z"] {
        register(&mut fsm, ("alpha", id), "session", "job", "critical");
    }
    create_named(&mut fsm, "s", "job", &["disk"]);
    create_named(&mut fsm, "t", "job", &[]);
    let request = DeregisterRequest {
        node: "alpha".into(),
        ..DeregisterRequest::default()
    };
    carry_out(&mut fsm, RecordOp::Deregister(request).encode());
    let tables = fsm.store().tables();
    assert_eq!(
        (tables.sessions.len(), tables.checks.len()),
        (0, CHECKS.len())
    );
}

#[test]
fn a_session_check_near_the_size_limit_changes_status_without_output() {
    let mut fsm = at_level_2();
    register(&mut fsm, ("alpha", "c"), "session", "job", "critical");
    let held = checks::get(fsm.store().tables(), "alpha", "c").unwrap();
    let large = Check {
        notes: "n".repeat(RECORD_BYTES_MAX - held.bytes().len() - 10),
        ..Check::clone(held)
    };
    let mut txn = fsm.store.begin();
    put::<Checks, _>(&mut txn, large).unwrap();
    txn.commit();
    assert_eq!(create_named(&mut fsm, "s", "job", &[]), YES);
    assert_eq!(shown(&fsm, "alpha", "c"), "passing: ");
}
