//! Tests of the command that renews several sessions.

use super::*;
use crate::{
    FEATURE_LEVEL, Feature,
    command::{ClassifiedCommand, growth::Growth},
    level::raise,
    records::check_sent,
};

fn renewal_of(ids: Vec<String>) -> bytes::Bytes {
    RecordOp::Renewals(Renewals { ids }).encode()
}

/// The sessions `s0` to `s39`, whose TTLs have run for a second.
fn with_sessions() -> Fsm {
    let mut fsm = with_catalog();
    carry_out(&mut fsm, raise(FEATURE_LEVEL));
    for number in 0..40 {
        let new = wanted(&format!("s{number}"), 10_000);
        session(&mut fsm, SessionVerb::Create, new);
    }
    let_begin(&mut fsm);
    pass(&mut fsm, 1000);
    fsm
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn it_leaves_the_state_of_single_renewals(ids in prop::collection::vec("[sS][1-4]?[0-9]", 0..50)) {
        let mut together = with_sessions();
        let outcome = carry_out(&mut together, renewal_of(ids.clone()));
        let mut singly = with_sessions();
        let mut ok = true;
        for id in &ids {
            ok &= session(&mut singly, SessionVerb::Renew, wanted(id, 0)) == Outcome::Done { ok: true };
        }
        prop_assert_eq!(outcome, Outcome::Done { ok });
        prop_assert_eq!(together.digest(), singly.digest());
    }
}

#[test]
fn the_longest_counts_as_a_renewal_and_a_longer_one_is_refused() {
    let uuids = |count| vec![Uuid::default().to_string(); count];
    let longest = renewal_of(uuids(RENEWED_AT_ONCE_MAX));
    assert!(check_sent(&longest).is_ok());
    let longest = ClassifiedCommand::trusted(longest);
    assert!(longest.class().is_renewal());
    assert_eq!(longest.growth(), Growth::Keeps);
    assert_eq!(longest.feature(), Some(Feature::Renewals));
    for ids in [uuids(RENEWED_AT_ONCE_MAX + 1), vec!["s".repeat(5000)]] {
        let error = check_sent(&renewal_of(ids)).unwrap_err();
        assert!(error.to_string().contains("split it"), "{error}");
    }
}
