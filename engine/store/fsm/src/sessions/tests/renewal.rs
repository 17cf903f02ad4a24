//! Tests that a renewal has the same outcome whether or not its body is decoded.

use bytes::Bytes;
use wire::{RecordCommand, RecordKind};

use super::*;
use crate::{level::raise, records::packed, sessions::renewal::renewed_id};

fn request(op: SessionVerb, id: &str) -> SessionRequest {
    let session = Session {
        id: id.to_owned(),
        ..Session::default()
    };
    SessionRequest { op, session }
}

fn record(kind: RecordKind, body: &[u8]) -> Command<'_> {
    Command::Record(RecordCommand { kind, body })
}

#[test]
fn only_the_usual_form_is_read_without_decoding() {
    let is_usual = |body: &[u8]| renewed_id(&record(RecordKind::Session, body)).is_some();
    for id in ["", "s", &"s".repeat(36), &"s".repeat(300)] {
        let body = packed(&request(SessionVerb::Renew, id));
        let found = renewed_id(&record(RecordKind::Session, &body));
        assert_eq!(found, Some(id.as_bytes()));
        assert_eq!(renewed_id(&record(RecordKind::Register, &body)), None);
        assert!((0..body.len()).all(|length| !is_usual(&body[..length])));
        assert!(!is_usual(&[&body[..], b"\0"].concat()));
        assert!(!is_usual(&packed(&request(SessionVerb::Destroy, id))));
    }
}

#[test]
fn both_forms_have_the_same_outcome_and_state() {
    let run = |is_raised: bool, renewal: Bytes| {
        let mut fsm = with_catalog();
        if is_raised {
            carry_out(&mut fsm, raise(2));
        }
        session(&mut fsm, SessionVerb::Create, wanted("Known", 10_000));
        let_begin(&mut fsm);
        pass(&mut fsm, 100);
        let before = fsm.digest();
        let outcome = carry_out(&mut fsm, renewal);
        (outcome, fsm.digest() != before, fsm.digest())
    };
    for is_raised in [false, true] {
        for (id, ok) in [("Known", true), ("kNOWN", true), ("other", false)] {
            let usual = request(SessionVerb::Renew, id);
            let mut named = usual.clone();
            named.session.name = "decoded".to_owned();
            let [usual, named] = [usual, named].map(|it| RecordOp::Session(it).encode());
            let (outcome, has_changed, digest) = run(is_raised, usual);
            assert_eq!((&outcome, has_changed), (&Outcome::Done { ok }, ok), "{id}");
            assert_eq!(run(is_raised, named), (outcome, has_changed, digest));
        }
    }
}

#[test]
fn an_id_that_is_not_utf8_is_malformed() {
    let mut body = packed(&request(SessionVerb::Renew, "?"));
    *body.iter_mut().find(|byte| **byte == b'?').unwrap() = 0xff;
    let entry = (
        Index(1),
        Term(1),
        record(RecordKind::Session, &body).encode(),
    );
    assert!(Fsm::new().apply_run(&[entry], &mut Vec::new()).is_err());
}
