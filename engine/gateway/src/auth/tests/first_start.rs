//! Tests of requests that arrive before the leader has created the first ACL records.

use std::time::Duration;

use curia_acl::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET};
use curia_fsm::acl::Bootstrap;

use super::*;

const HOLD: Duration = Duration::from_secs(3600);

fn token(accessor: &str, secret: &str) -> AclToken {
    AclToken {
        accessor_id: accessor.to_owned(),
        secret_id: secret.to_owned(),
        ..AclToken::default()
    }
}

fn bootstrap(secret: &str) -> RecordOp {
    RecordOp::AclBootstrap(Bootstrap {
        token: token(&uuid(1), secret),
        reset_index: 0,
    })
}

fn with_anonymous() -> State {
    let mut state = State::default();
    state.apply(&RecordOp::AclTokenSet(TokenSet {
        tokens: vec![token(ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET)],
        create: true,
        ..TokenSet::default()
    }));
    state
}

fn bootstrapped() -> State {
    let mut state = State::default();
    state.apply(&bootstrap("root"));
    state
}

/// A server of an empty cluster, whose state becomes `next` during a wait.
fn server(initial_management: Option<&str>, hold: Duration, next: State) -> Fake {
    let mut acl = options();
    acl.tokens.initial_management = initial_management.map(|secret| Secret::new(secret.into()));
    let fake = Fake::default();
    fake.0.borrow_mut().info = ServerInfo {
        acl,
        hold,
        ..ServerInfo::default()
    };
    fake.0.borrow_mut().next = vec![next];
    fake
}

#[test]
fn the_initial_management_token_waits_for_its_creation() {
    let fake = server(Some("root"), HOLD, bootstrapped());
    let acl_resolver = acl_resolver(&fake.info().acl);
    assert!(fake.principal(&acl_resolver, "other").is_err());
    assert_eq!(fake.asked(), (1, 1), "other tokens do not wait");
    assert!(fake.principal(&acl_resolver, "root").is_ok());
}

#[test]
fn a_bootstrap_does_not_overtake_the_leader() {
    // Also on a server that lacks the leader's setting.
    for initial_management in [Some("root"), None] {
        let fake = server(initial_management, HOLD, bootstrapped());
        assert_eq!(block_on(last_bootstrap(&fake)).unwrap(), 1);
    }
    // Also when the setting is new in a cluster that was never bootstrapped.
    let fake = server(Some("root"), HOLD, bootstrapped());
    fake.0.borrow_mut().here = with_anonymous();
    assert_eq!(block_on(last_bootstrap(&fake)).unwrap(), 1);
    for initial_management in [None, Some(ANONYMOUS_SECRET)] {
        let fake = server(initial_management, HOLD, with_anonymous());
        assert_eq!(block_on(last_bootstrap(&fake)).unwrap(), 0);
    }
}

#[test]
fn a_bootstrap_command_is_refused_if_the_leader_is_late() {
    for (initial_management, kind) in [
        (Some("root"), FailureKind::Forbidden),
        (None, FailureKind::Internal),
    ] {
        let fake = server(initial_management, Duration::ZERO, bootstrapped());
        let refusal = block_on(check_command(&fake, &bearer(""), &bootstrap("mine")));
        assert_eq!(refusal.unwrap_err().kind, kind);
    }
}
