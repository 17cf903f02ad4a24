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

fn create(token: AclToken) -> RecordOp {
    RecordOp::AclTokenSet(TokenSet {
        tokens: vec![token],
        create: true,
        ..TokenSet::default()
    })
}

fn with_anonymous() -> State {
    let mut state = State::default();
    state.apply(&create(token(ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET)));
    state
}

fn complete() -> State {
    let mut state = bootstrapped();
    state.apply(&create(token(ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET)));
    state
}

/// The message that refuses a bootstrap, or whether its token is local.
fn verdict(fake: &Fake, reset_index: u64) -> Result<bool, String> {
    block_on(check_bootstrap(fake, reset_index)).map_err(|failure| failure.message)
}

const CLOSED: &str = "ACL bootstrap no longer allowed (reset index: 1)";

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
    let fake = server(Some("root"), HOLD, complete());
    let acl_resolver = acl_resolver(&fake.info().acl);
    assert!(fake.principal(&acl_resolver, "other").is_err());
    assert_eq!(fake.asked(), (1, 1), "other tokens do not wait");
    assert!(fake.principal(&acl_resolver, "root").is_ok());
}

#[test]
fn the_initial_management_token_waits_for_the_anonymous_token() {
    for is_created in [false, true] {
        let fake = server(Some("root"), HOLD, complete());
        match is_created {
            true => fake.0.borrow_mut().here = bootstrapped(),
            false => fake.0.borrow_mut().next.push(bootstrapped()),
        }
        let acl_resolver = acl_resolver(&fake.info().acl);
        assert!(fake.principal(&acl_resolver, "root").is_ok());
        assert_eq!(fake.0.borrow().here.index, complete().index);
    }
}

#[test]
fn a_secondary_bootstraps_only_with_the_reset_index() {
    use AccessState::*;
    let own = [Unjoined, Waiting, Restored].map(|state| (state, false));
    let replicated = [Starting, PrimaryReplaced, Following, CutOff].map(|state| (state, true));
    for (state, is_local) in own.into_iter().chain(replicated) {
        let fake = server(None, HOLD, with_anonymous());
        fake.0.borrow_mut().state = Some(state);
        assert!(verdict(&fake, 0).unwrap_err().ends_with("(reset index: 1)"));
        assert!(verdict(&fake, 2).unwrap_err().starts_with("Invalid"));
        assert_eq!(verdict(&fake, 1), Ok(is_local));
        for has_no_leader in [false, true] {
            fake.0.borrow_mut().has_no_leader = has_no_leader;
            let native = block_on(check_command(&fake, &bearer(""), &bootstrap("mine")));
            assert_eq!(native.unwrap_err().kind, FailureKind::Forbidden);
        }
    }
}

#[test]
fn a_token_closes_the_bootstrap_at_any_feature_level() {
    let fake = server(None, HOLD, State::default());
    fake.0.borrow_mut().here.token(2, None, 0);
    assert_eq!(verdict(&fake, 0), Err(CLOSED.into()));
    assert!(block_on(check_command(&fake, &bearer(""), &bootstrap("mine"))).is_err());
    assert_eq!(verdict(&fake, 1), Ok(false));
}

#[test]
fn a_bootstrap_does_not_overtake_the_leader() {
    // Also on a server that lacks the leader's setting.
    for initial_management in [Some("root"), None] {
        let fake = server(initial_management, HOLD, bootstrapped());
        assert_eq!(verdict(&fake, 0), Err(CLOSED.into()));
    }
    // Also when the setting is new in a cluster that was never bootstrapped.
    let fake = server(Some("root"), HOLD, bootstrapped());
    fake.0.borrow_mut().here = with_anonymous();
    assert_eq!(verdict(&fake, 0), Err(CLOSED.into()));
    for initial_management in [None, Some(ANONYMOUS_SECRET)] {
        let fake = server(initial_management, HOLD, with_anonymous());
        assert_eq!(verdict(&fake, 0), Ok(false));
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
