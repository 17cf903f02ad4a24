//! Tests that a TTL that changes in place has the same effect as one in a new row.

use curia_state::{RecordRow, row::Row, schema::Change, tree::View, work};

use super::*;
use crate::level::raise;

fn command(op: SessionVerb, number: u64) -> bytes::Bytes {
    let session = wanted(&format!("S-{number}"), number % 3 * 10_000);
    RecordOp::Session(SessionRequest { op, session }).encode()
}

fn any_command() -> impl Strategy<Value = bytes::Bytes> {
    let of = |op| (0..110u64).prop_map(move |number| command(op, number));
    prop_oneof![
        8 => of(SessionVerb::Renew),
        1 => of(SessionVerb::Create),
        1 => of(SessionVerb::Destroy),
        3 => (0..5000u64).prop_map(|elapsed_ms| RecordOp::LeaseClock(Tick { elapsed_ms }).encode()),
        1 => Just(raise(2)),
    ]
}

fn encoded(view: &View<RecordRow<Session>>) -> Vec<u8> {
    let (mut cursor, mut bytes) = (view.cursor(), Vec::new());
    while let Some(row) = cursor.take(1).first() {
        row.encode(&mut bytes);
    }
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, ..ProptestConfig::default() })]
    #[test]
    fn the_state_is_the_same_and_views_keep_their_rows(
        runs in prop::collection::vec((prop::collection::vec(any_command(), 1..8), any::<bool>()), 1..20),
    ) {
        let (mut in_place, mut copying) = (with_catalog(), with_catalog());
        let creations = Vec::from_iter((0..100).map(|number| command(SessionVerb::Create, number)));
        for (commands, has_view) in [(creations, false)].into_iter().chain(runs) {
            let frozen = has_view.then(|| in_place.store().tables().frozen());
            let view = frozen.as_ref().map(|tables| tables.sessions.view());
            let viewed = view.as_ref().map(encoded);
            let numbered = (in_place.applied().0.0 + 1..).zip(commands);
            let run = Vec::from_iter(numbered.map(|(index, bytes)| (Index(index), Term(1), bytes)));
            let (mut outcomes, mut expected) = (Vec::new(), Vec::new());
            in_place.apply_run(&run, &mut outcomes).unwrap();
            copying.apply_run_watched(&run, &mut expected, Some(&mut |_, _| {})).unwrap();
            prop_assert_eq!(outcomes, expected);
            prop_assert_eq!(in_place.digest(), copying.digest());
            prop_assert_eq!(in_place.store().memory().live, copying.store().memory().live);
            prop_assert_eq!(view.as_ref().map(encoded), viewed);
            if let Some(tables) = frozen {
                tables.sessions.check();
            }
            in_place.store().tables().check();
            while in_place.release_some(usize::MAX) {}
        }
    }
}

#[test]
fn a_renewal_is_reported_as_a_change_or_counted_as_work() {
    for reports_all in [true, false] {
        let mut fsm = with_catalog();
        carry_out(&mut fsm, raise(2));
        carry_out(&mut fsm, command(SessionVerb::Create, 1));
        let_begin(&mut fsm);
        let run = [(Index(5), Term(1), command(SessionVerb::Renew, 1))];
        let (mut reported, spent) = (0, work::spent());
        let mut watch = |_, changes: &[Change]| reported += changes.len();
        let applied = match reports_all {
            true => fsm.apply_run_watched(&run, &mut Vec::new(), Some(&mut watch)),
            false => fsm.apply_run_while(&run, &mut Vec::new(), Some(&mut watch), |_| true),
        };
        applied.unwrap();
        assert_eq!(reported, usize::from(reports_all));
        assert!(reports_all || work::spent() > spent);
    }
}
