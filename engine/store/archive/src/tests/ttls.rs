//! Tests that an archive holds the remaining time of keys.

use curia_fsm::{FEATURE_LEVEL, Feature, level, sessions::Tick};
use wire::{Ttl, TxnArgs, TxnOp, TxnOps, TxnVerb};

use super::{indexes::steps, *};

fn at_level(level: u32) -> Fsm {
    let mut fsm = Fsm::new();
    carry_out(&mut fsm, &level::raise(level));
    fsm
}

/// The rows of a shard with this key, whose TTL has run for 1.5 s.
fn shard(key: &[u8], ttl: Ttl) -> Vec<u8> {
    let mut fsm = at_level(FEATURE_LEVEL);
    let op = TxnOp {
        args: TxnArgs::Ttl(ttl),
        ..TxnOp::new(TxnVerb::SetTtl, key)
    };
    carry_out(&mut fsm, &Command::Txn(TxnOps::new(&[op])).encode());
    for elapsed_ms in [0, 0, 1500] {
        carry_out(
            &mut fsm,
            &RecordOp::LeaseClock(Tick { elapsed_ms }).encode(),
        );
    }
    rows(&fsm)
}

#[test]
fn the_remaining_time_survives_a_merge_and_a_restore_that_its_level_allows() {
    let shards = [
        shard(b"c", Ttl::Ms(2000)),
        shard(b"b", Ttl::None),
        shard(b"a", Ttl::Ms(9000)),
    ];
    assert!(!shards[1].windows(5).any(|bytes| bytes == b"Curia"));
    let mut state = Vec::new();
    merge(shards.iter().map(|rows| &rows[..]).collect(), 5, &mut state).unwrap();
    let expected = [7500, 0, 500];

    let mut unread = &state[..];
    let mut archived = keys::Keys::new(&mut unread).unwrap();
    assert_eq!(
        [(); 3].map(|()| archived.next_key().unwrap().unwrap().ttl_ms),
        expected
    );

    let restore = |fsm: &mut Fsm| {
        let outcomes = steps(&state, 0)
            .into_iter()
            .map(|[step, _]| carry_out(fsm, &step));
        Vec::from_iter(outcomes.filter(|outcome| *outcome != Outcome::Done { ok: true }))
    };
    let mut fsm = at_level(FEATURE_LEVEL);
    assert_eq!(restore(&mut fsm), []);
    assert_eq!(
        [b"a", b"b", b"c"].map(|key| fsm.store().tables().ttl_ms(key).map_or(0, u64::from)),
        expected
    );

    let mut fsm = at_level(Feature::KeyVerbs.level() - 1);
    let refusals = restore(&mut fsm);
    assert!(format!("{:?}", refusals[0]).contains("need feature level"));
    assert!(fsm.store().tables().kvs.is_empty());
}
