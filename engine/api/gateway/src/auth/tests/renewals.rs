//! Tests of the state from which a renewal is authorized.

use curia_fsm::sessions::{Renewals, SessionRequest, SessionVerb};
use curia_query::renewable::RenewableQuery;
use curia_state::records::Session;

use super::*;

fn command(op: SessionVerb, node: &str) -> RecordOp {
    let session = Session {
        id: uuid(1),
        node: node.into(),
        ..Session::default()
    };
    RecordOp::Session(SessionRequest { op, session })
}

/// A state with the session on `node`, or without it.
fn state(node: Option<&str>) -> State {
    let mut state = State::default();
    if let Some(node) = node {
        state.apply(&RecordOp::Register(RegisterRequest {
            node: node.into(),
            skip_node_update: true,
            ..RegisterRequest::default()
        }));
        state.apply(&command(SessionVerb::Create, node));
    }
    state
}

fn response_here(fake: &Fake, principal: &Principal) -> Option<Bytes> {
    block_on(LocalSessions::read(fake, &RenewableQuery(vec![uuid(1)]))).take_for(principal)
}

#[test]
fn only_a_current_state_that_permits_a_renewal_saves_the_default_read() {
    let principal = bearer(r#"session "own" { policy = "write" }"#);
    let (own, other) = (Some("own"), Some("other"));
    for (here, there, lag, is_local) in [
        (own, own, "", true),
        (None, own, "", false),
        (None, other, "", false),
        (other, own, "", false),
        (other, other, "", false),
        (own, other, "behind", false),
        (own, other, "stalled", false),
    ] {
        let case = format!("{here:?} {there:?} {lag}");
        let fake = Fake(Rc::new(RefCell::new(Inside {
            here: state(here),
            there: Some(state(there)),
            is_behind: lag == "behind",
            is_stalled: lag == "stalled",
            ..Inside::default()
        })));
        let response = response_here(&fake, &principal);
        assert_eq!(response.is_some(), is_local, "{case}");
        for (op, asks_leader) in [
            (SessionVerb::Renew, !is_local),
            (SessionVerb::Destroy, true),
        ] {
            let checked = block_on(check_command(&fake, &principal, &command(op, "own")));
            assert_eq!(checked.is_ok(), there == own, "{op:?} {case}");
            let asked = fake.0.borrow_mut().asked.remove("there");
            assert_eq!(asked.is_some(), asks_leader, "{op:?} {case}");
        }
    }
}

#[test]
fn a_session_that_is_missing_here_has_no_response_for_any_caller() {
    let principal = bearer(r#"session_prefix "" { policy = "write" }"#);
    assert_eq!(response_here(&Fake::default(), &principal), None);
}

#[test]
fn several_renewals_share_the_local_read_and_each_is_authorized() {
    let fake = Fake::default();
    fake.0.borrow_mut().here = state(Some("own"));
    let ids = vec![uuid(1), uuid(2), uuid(1)];
    let op = RecordOp::Renewals(Renewals { ids });
    let owner = bearer(r#"session "own" { policy = "write" }"#);
    assert!(block_on(check_command(&fake, &owner, &op)).is_ok());
    // Only the missing session needs the leader.
    assert_eq!(fake.asked(), (1, 1));
    let other = bearer(r#"session "other" { policy = "write" }"#);
    assert!(block_on(check_command(&fake, &other, &op)).is_err());
}
