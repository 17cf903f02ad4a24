//! Tests of the state from which a renewal is authorized.

use curia_fsm::sessions::{SessionRequest, SessionVerb};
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
        let response = block_on(renewable_here(&fake, &principal, &uuid(1)));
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
    assert_eq!(
        block_on(renewable_here(&Fake::default(), &principal, &uuid(1))),
        None
    );
}
