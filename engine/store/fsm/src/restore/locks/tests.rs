//! Tests of what a restore does to locks and lock-delays, with each kind of restore.

use curia_state::{Feature, schema::Sessions};
use wire::KvVerb;

use super::*;
use crate::system::LastHolder;
use crate::{
    Fsm, Outcome, level,
    records::RecordOp,
    restore::{
        RestoreStep,
        piecewise::StagedStep,
        stage,
        tests::{SERVER, carry_out, create, node, register, set},
    },
    sessions::{SessionRequest, SessionVerb, Tick},
};

const DONE: Outcome = Outcome::Done { ok: true };
/// The sessions of the cluster and of each archive, with their lock-delays in seconds.
const SESSIONS: [(&str, u64); 3] = [("long", 15), ("short", 2), ("none", 0)];

#[derive(Clone, Copy, Debug)]
enum Kind {
    KeepsIndexes,
    ReservesIndex,
    /// The steps of the levels below 3, in a restore during which the level has risen.
    Commit,
}

fn session((id, delay_s): (&str, u64)) -> Session {
    Session {
        id: id.into(),
        node: "s1".into(),
        lock_delay: delay_s * 1_000_000_000,
        ..Session::default()
    }
}

struct Cluster {
    fsm: Fsm,
    kind: Kind,
}

/// Runs a test with each kind of restore, at both levels that have these rules.
fn each_kind(test: impl Fn(Cluster)) {
    each_kind_at(Feature::RestoreLockDelays.level(), &test);
    each_kind_at(Feature::LastHolder.level(), &test);
}

fn each_kind_at(level: u32, test: impl Fn(Cluster)) {
    for kind in [Kind::KeepsIndexes, Kind::ReservesIndex, Kind::Commit] {
        println!("{kind:?} at level {level}");
        test(Cluster::new(level, kind));
    }
}

impl Cluster {
    fn new(feature_level: u32, kind: Kind) -> Self {
        let mut fsm = Fsm::new();
        carry_out(&mut fsm, &level::raise(feature_level));
        carry_out(&mut fsm, &register(SERVER, "10.0.0.1"));
        for terms in SESSIONS {
            create(&mut fsm, session(terms));
        }
        Self { fsm, kind }
    }

    fn acquire(&mut self, id: &str) -> bool {
        set(&mut self.fsm, KvVerb::Lock, b"k", b"live", id) == DONE
    }

    fn release(&mut self, id: &str) {
        assert_eq!(set(&mut self.fsm, KvVerb::Unlock, b"k", b"", id), DONE);
    }

    fn destroy(&mut self, id: &str) {
        let (op, session) = (SessionVerb::Destroy, session((id, 0)));
        let request = RecordOp::Session(SessionRequest { op, session });
        assert_eq!(carry_out(&mut self.fsm, &request.encode()), DONE);
    }

    fn tick(&mut self, elapsed_ms: u64) {
        let tick = RecordOp::LeaseClock(Tick { elapsed_ms });
        assert_eq!(carry_out(&mut self.fsm, &tick.encode()), DONE);
    }

    /// Starts the pending lock-delays, and returns the whole seconds until the key's has ended.
    fn wait_out_delay(&mut self) -> u64 {
        self.tick(0);
        self.tick(0);
        let mut seconds = 0;
        while sessions::is_delayed(self.fsm.store().tables(), b"k") {
            self.tick(1000);
            seconds += 1;
        }
        seconds
    }

    /// The key's holder and `LockIndex`.
    fn lock(&self) -> Option<(&str, u64)> {
        let row = self.fsm.store().tables().kvs.get(b"k")?;
        Some((str::from_utf8(row.session()).unwrap(), row.lock_index()))
    }

    /// Restores an archive in which the key has this holder, is free (`""`), or is missing.
    fn restore(&mut self, holder: Option<&str>) {
        let last = self.load(holder);
        assert_eq!(carry_out(&mut self.fsm, &last), DONE);
        self.fsm.store().tables().check();
    }

    /// Takes all steps of a restore but the last, which it returns.
    fn load(&mut self, holder: Option<&str>) -> bytes::Bytes {
        let mut bytes = Vec::new();
        node(SERVER, "s1", &mut bytes);
        for terms in SESSIONS {
            stage::<Sessions>(&RecordRow::new(session(terms)).unwrap(), &mut bytes);
        }
        if let Some(holder) = holder {
            let row = KvRowRef {
                key: b"k",
                value: b"saved",
                flags: 0,
                create_index: Index(1),
                modify_index: Index(1),
                lock_index: u64::from(!holder.is_empty()),
                session: holder.as_bytes(),
            };
            stage::<Kvs>(&KvRow::new(row, &mut Vec::new()), &mut bytes);
        }
        let now = self.fsm.client_index(self.fsm.applied().0).0;
        let (id, number, pieces, servers) = (|| now.to_string(), 1, 1, Vec::new());
        let [first, piece, last] = match self.kind {
            Kind::Commit => {
                let commit = RestoreStep::Commit {
                    id: id(),
                    pieces,
                    digest: xxhash_rust::xxh3::xxh3_64(&bytes),
                    servers,
                    last_index: 1,
                };
                let (begin, id) = (RestoreStep::Begin { id: id() }, id());
                [begin, RestoreStep::Stage { id, number, bytes }, commit]
                    .map(|step| RecordOp::Restore(step).encode())
            }
            kind => {
                let is_ahead = matches!(kind, Kind::KeepsIndexes);
                let open = StagedStep::Open {
                    id: id(),
                    last_index: if is_ahead { now + 100 } else { 1 },
                    cluster_index: 0,
                    reserve: 100,
                };
                let switch = StagedStep::Switch {
                    id: id(),
                    pieces,
                    servers,
                };
                let id = id();
                [open, StagedStep::Load { id, number, bytes }, switch].map(|step| step.encode())
            }
        };
        assert_eq!(carry_out(&mut self.fsm, &first), DONE);
        assert_eq!(carry_out(&mut self.fsm, &piece), DONE);
        last
    }
}

#[test]
fn a_key_that_loses_its_holder_gets_that_sessions_lock_delay() {
    for named in [None, Some(""), Some("short")] {
        each_kind(|mut cluster| {
            assert!(cluster.acquire("long"));
            cluster.restore(named);
            assert!(sessions::get(cluster.fsm.store().tables(), "long").is_some());
            assert_eq!(cluster.lock(), named.map(|_| ("", 1)));
            assert!(!cluster.acquire("short") && !cluster.acquire("none"));
            assert_eq!(cluster.wait_out_delay(), 15);
            assert!(cluster.acquire("none"));
            assert_eq!(cluster.lock(), Some(("none", 1 + named.map_or(0, |_| 1))));
        });
    }
}

#[test]
fn a_released_key_has_the_archives_value_and_the_index_of_the_restore() {
    each_kind(|mut cluster| {
        assert!(cluster.acquire("none"));
        cluster.restore(Some("long"));
        let now = cluster.fsm.client_index(cluster.fsm.applied().0);
        let row = cluster.fsm.store().kv_get(b"k").1.unwrap();
        assert_eq!((row.value(), row.modify_index()), (&b"saved"[..], now));
        assert!(cluster.acquire("short"), "the holder had no lock-delay");
    });
}

#[test]
fn a_holder_that_the_archive_names_keeps_its_lock() {
    each_kind(|mut cluster| {
        assert!(cluster.acquire("long"));
        cluster.restore(Some("LONG"));
        assert_eq!(cluster.lock(), Some(("long", 1)));
        assert_eq!(cluster.wait_out_delay(), 0);
    });
}

#[test]
fn a_running_lock_delay_continues_and_keeps_another_holder_out() {
    for (named, has_ended) in [
        (None, false),
        (Some(""), false),
        (Some("none"), false),
        (Some("none"), true),
    ] {
        each_kind(|mut cluster| {
            assert!(cluster.acquire("none"));
            match has_ended {
                true => cluster.destroy("none"),
                false => cluster.release("none"),
            }
            assert!(cluster.acquire("long"));
            cluster.destroy("long");
            for elapsed_ms in [0, 0, 5000] {
                cluster.tick(elapsed_ms);
            }
            cluster.restore(named);
            assert_eq!(cluster.lock(), named.map(|_| ("", 2)));
            assert_eq!(cluster.wait_out_delay(), 10);
        });
    }
}

#[test]
fn a_session_that_the_restore_brings_back_holds_its_lock_again() {
    each_kind(|mut cluster| {
        assert!(cluster.acquire("long"));
        cluster.destroy("long");
        cluster.restore(Some("long"));
        assert_eq!(cluster.lock(), Some(("long", 1)));
        assert!(cluster.acquire("long") && !cluster.acquire("none"));
    });
}

/// Restores the key's holder before the last one, after `verb` has reset its `LockIndex`.
fn restore_earlier_holder(cluster: &mut Cluster, verb: KvVerb) {
    assert!(cluster.acquire("short"));
    cluster.release("short");
    cluster.destroy("short");
    assert!(cluster.acquire("long"));
    cluster.destroy("long");
    set(&mut cluster.fsm, verb, b"k", b"", "");
    cluster.restore(Some("short"));
}

#[test]
fn an_earlier_holder_does_not_get_a_key_during_a_later_ones_lock_delay() {
    for verb in [KvVerb::Delete, KvVerb::Set] {
        each_kind_at(Feature::LastHolder.level(), |mut cluster| {
            restore_earlier_holder(&mut cluster, verb);
            assert_eq!(cluster.lock(), Some(("", 1)));
            assert!(!cluster.acquire("short"));
            assert_eq!(cluster.wait_out_delay(), 15);
        });
    }
}

#[test]
fn level_4_restores_an_earlier_holder_and_keeps_the_lock_delay() {
    let mut cluster = Cluster::new(Feature::RestoreLockDelays.level(), Kind::ReservesIndex);
    restore_earlier_holder(&mut cluster, KvVerb::Delete);
    assert_eq!(cluster.lock(), Some(("short", 1)));
    cluster.destroy("short");
    assert_eq!(cluster.wait_out_delay(), 15);
}

#[test]
fn a_lock_delay_from_below_level_5_keeps_every_holder_out() {
    let mut cluster = Cluster::new(Feature::RestoreLockDelays.level(), Kind::ReservesIndex);
    assert!(cluster.acquire("long"));
    cluster.destroy("long");
    carry_out(&mut cluster.fsm, &level::raise(Feature::LastHolder.level()));
    cluster.restore(Some("long"));
    assert_eq!(cluster.lock(), Some(("", 1)));
    assert_eq!(cluster.wait_out_delay(), 15);
}

#[test]
fn the_last_holder_is_known_through_restores_until_the_lock_delay_ends() {
    each_kind_at(Feature::LastHolder.level(), |mut cluster| {
        assert!(cluster.acquire("long"));
        cluster.restore(None);
        cluster.restore(Some("LONG"));
        assert_eq!(cluster.lock(), Some(("long", 1)));
        assert_eq!(cluster.wait_out_delay(), 15);
        assert_eq!(cluster.fsm.store().tables().system(LastHolder(b"k")), None);
    });
}

#[test]
fn a_second_restore_does_not_undo_the_lock_delay_of_the_first() {
    each_kind(|mut cluster| {
        assert!(cluster.acquire("long"));
        cluster.restore(None);
        cluster.restore(Some("short"));
        assert_eq!(cluster.lock(), Some(("", 1)));
        assert_eq!(cluster.wait_out_delay(), 15);
    });
}

#[test]
fn a_lock_that_is_taken_while_the_archive_loads_is_protected() {
    each_kind(|mut cluster| {
        let last = cluster.load(Some("short"));
        assert!(cluster.acquire("long"));
        assert_eq!(carry_out(&mut cluster.fsm, &last), DONE);
        assert_eq!(cluster.lock(), Some(("", 1)));
        assert_eq!(cluster.wait_out_delay(), 15);
    });
}

#[test]
fn level_3_keeps_its_outcome() {
    for (named, lock) in [(None, None), (Some("short"), Some(("short", 1)))] {
        let mut cluster = Cluster::new(Feature::RestoreLockDelays.level() - 1, Kind::ReservesIndex);
        assert!(cluster.acquire("long"));
        cluster.restore(named);
        assert_eq!(cluster.lock(), lock);
        assert_eq!(cluster.wait_out_delay(), 0);
    }
}
