//! Tests of TTLs and lock-delays while commands are proposed and not yet applied.
//!
//! A leader's commands are proposed now and applied later, in log order. So a move of the lease clock may
//! have begun, or be in flight, when a session is created, a lock is lost or another TTL becomes the
//! shortest. A lock-delay must not end early, a session of 200 ms must survive a move of two seconds that
//! was in flight, and a refused batch must not make the clock count the same time twice.

use std::collections::VecDeque;

use curia_fsm::sessions::is_delayed;
use curia_wal::fault_tests::Breach;
use wire::{Command, KvCommand, KvVerb};

use super::*;

const TTLS_MS: [u64; 3] = [200, 2_000, 60_000];
const DELAY_MS: u64 = 700;

#[derive(Clone, Debug)]
enum Step {
    /// Turns of 5 ms, in which the clock's moves are proposed; what is on its way stays there.
    Pass(u64),
    /// The log is durable up to here: everything, or so much, is applied.
    Apply(usize),
    /// A session is made that takes a lock of its own.
    Create(usize),
    Renew(usize),
    Destroy(usize),
    /// What clients ask for in this turn is refused, and with it what the turn proposed.
    Refuse,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..1200u64).prop_map(Step::Pass),
        8 => prop_oneof![Just(usize::MAX), 1..4usize].prop_map(Step::Apply),
        3 => (0..TTLS_MS.len()).prop_map(Step::Create),
        3 => (0..8usize).prop_map(Step::Renew),
        2 => (0..8usize).prop_map(Step::Destroy),
        1 => Just(Step::Refuse),
    ]
}

/// What an entry is about, for the checker.
#[derive(Clone, Copy, Debug)]
enum About {
    Clock,
    /// This session's TTL begins.
    Begin(usize),
    Lock,
    Destroy(usize),
}

#[derive(Clone, Copy, Debug)]
struct Life {
    ttl_ms: u64,
    /// When its TTL last began, as its client was told.
    begun_ns: Option<u64>,
    /// When its lock was lost.
    lost_ns: Option<u64>,
    /// How long that may have been since, when the delay was seen to be over.
    destroyed: bool,
}

struct Leader {
    now_ns: u64,
    replica: Replica,
    on_its_way: VecDeque<(Bytes, About)>,
    lives: Vec<Life>,
}

fn id(at: usize) -> String {
    format!("s{at}")
}

impl Leader {
    fn new(level: u32) -> Self {
        let mut cluster = Cluster::new(level);
        Self {
            now_ns: MS,
            replica: cluster.replicas.remove(0),
            on_its_way: VecDeque::new(),
            lives: Vec::new(),
        }
    }

    fn session(&mut self, op: SessionVerb, at: usize, about: About) {
        let session = Session {
            id: id(at),
            node: "n".into(),
            ttl_ms: self.lives[at].ttl_ms,
            lock_delay: DELAY_MS * MS,
            ..Session::default()
        };
        let bytes = RecordOp::Session(SessionRequest { op, session }).encode();
        self.on_its_way.push_back((bytes, about));
    }

    fn take(&mut self, step: &Step) -> Result<(), Breach> {
        match *step {
            Step::Pass(ms) => {
                let until_ns = self.now_ns + ms * MS;
                while self.now_ns < until_ns {
                    self.now_ns += 5 * MS;
                    self.propose();
                }
            }
            Step::Apply(most) => {
                for _ in 0..most.min(self.on_its_way.len()) {
                    self.apply()?;
                }
            }
            Step::Create(ttl) => {
                let at = self.lives.len();
                self.lives.push(Life {
                    ttl_ms: TTLS_MS[ttl],
                    begun_ns: None,
                    lost_ns: None,
                    destroyed: false,
                });
                self.session(SessionVerb::Create, at, About::Begin(at));
                let id = id(at);
                let lock = KvCommand {
                    verb: KvVerb::Lock,
                    key: id.as_bytes(),
                    value: b"",
                    flags: 0,
                    index: 0,
                    session: id.as_bytes(),
                };
                let lock = Command::Kv(lock).encode();
                self.on_its_way.push_back((lock, About::Lock));
            }
            Step::Renew(at) if at < self.lives.len() => {
                self.session(SessionVerb::Renew, at, About::Begin(at));
            }
            Step::Destroy(at) if at < self.lives.len() => {
                self.session(SessionVerb::Destroy, at, About::Destroy(at));
            }
            Step::Refuse => {
                self.now_ns += 1;
                let before = self.on_its_way.len();
                self.propose();
                self.on_its_way.truncate(before);
                self.replica.leader_tasks.refused(self.now_ns);
                let next_ns = self.replica.leader_tasks.next_ns();
                if next_ns.is_some_and(|next_ns| next_ns <= self.now_ns) {
                    return Err(Breach(
                        "what was refused is tried again at once, for ever".to_owned(),
                    ));
                }
            }
            Step::Renew(_) | Step::Destroy(_) => {}
        }
        Ok(())
    }

    fn propose(&mut self) {
        let Replica { fsm, leader_tasks } = &mut self.replica;
        let due = leader_tasks.due(self.now_ns, fsm.store().tables(), || true);
        let due = due.into_iter().map(|bytes| (bytes, About::Clock));
        self.on_its_way.extend(due);
    }

    /// Applies the next entry, and checks the state of every session.
    fn apply(&mut self) -> Result<(), Breach> {
        let (bytes, about) = self.on_its_way.pop_front().expect("it was counted");
        let Replica { fsm, leader_tasks } = &mut self.replica;
        let index = Index(fsm.applied().0.0 + 1);
        let mut outcomes = Vec::new();
        fsm.apply_run(&[(index, Term(1), bytes)], &mut outcomes)
            .unwrap();
        let tables = fsm.store().tables();
        leader_tasks.observe(self.now_ns, tables);
        for (at, life) in self.lives.iter_mut().enumerate() {
            let lives = get(tables, &id(at)).is_some();
            match about {
                About::Begin(who) if who == at && lives => life.begun_ns = Some(self.now_ns),
                About::Destroy(who) if who == at => life.destroyed = true,
                _ => {}
            }
            let Some(begun_ns) = life.begun_ns else {
                continue;
            };
            let lived_ms = (self.now_ns - begun_ns) / MS;
            if !lives && life.lost_ns.is_none() {
                life.lost_ns = Some(self.now_ns);
                if !life.destroyed && lived_ms < u64::from(fsm.feature_level()) * life.ttl_ms {
                    let ttl_ms = life.ttl_ms;
                    return Err(format!("a TTL of {ttl_ms} ms was over after {lived_ms} ms").into());
                }
            }
            let locked = tables.kvs.get(id(at).as_bytes()).is_some();
            if let Some(lost_ns) = life.lost_ns.filter(|_| locked)
                && !is_delayed(tables, id(at).as_bytes())
                && self.now_ns < lost_ns + DELAY_MS * MS
            {
                let after_ms = (self.now_ns - lost_ns) / MS;
                return Err(format!("a lock-delay of {DELAY_MS} ms was {after_ms} ms").into());
            }
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn nothing_ends_early_whatever_is_on_its_way(
        level in LEVELS,
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut leader = Leader::new(level);
        for step in &steps {
            let done = leader.take(step);
            prop_assert!(done.is_ok(), "{:?}: {done:?}", step);
        }
    }
}

/// Applies each command 5 ms after it was proposed, until everything is over.
fn end_of(leader: &mut Leader) -> u64 {
    let begun_ns = leader.now_ns;
    while needs_lease_clock(leader.replica.fsm.store().tables()) {
        leader.take(&Step::Pass(5)).unwrap();
        leader.take(&Step::Apply(usize::MAX)).unwrap();
        assert!(leader.now_ns < begun_ns + 200_000 * MS, "it never ends");
    }
    (leader.now_ns - begun_ns) / MS
}

/// A lock-delay ends on time, not at the next regular move of the clock.
#[test]
fn a_lock_delay_is_hardly_longer_than_it_was_asked_for() {
    let mut leader = Leader::new(2);
    let all = Step::Apply(usize::MAX);
    for step in [Step::Create(2), all.clone(), Step::Pass(3_000), all.clone()] {
        leader.take(&step).unwrap();
    }
    leader.take(&Step::Destroy(0)).unwrap();
    leader.take(&all).unwrap();
    let took_ms = end_of(&mut leader);
    assert!((DELAY_MS..DELAY_MS + 50).contains(&took_ms), "{took_ms} ms");
}

/// A client that creates and destroys a session with a short TTL every second does not stop the clock for
/// other sessions.
#[test]
fn sessions_with_short_ttls_do_not_keep_others_alive() {
    lives_beside_short_ttls_at_most(1, 2 * TTLS_MS[1]);
    lives_beside_short_ttls_at_most(2, TTLS_MS[1] * 5 / 2);
}

fn lives_beside_short_ttls_at_most(level: u32, most_ms: u64) {
    let mut leader = Leader::new(level);
    let all = Step::Apply(usize::MAX);
    leader.take(&Step::Create(1)).unwrap();
    leader.take(&all).unwrap();
    let begun_ns = leader.now_ns;
    while get(leader.replica.fsm.store().tables(), "s0").is_some() {
        let at = leader.lives.len();
        for step in [Step::Create(0), Step::Pass(5), all.clone()] {
            leader.take(&step).unwrap();
        }
        for step in [Step::Destroy(at), all.clone(), Step::Pass(240), all.clone()] {
            leader.take(&step).unwrap();
        }
        let lived_ms = (leader.now_ns - begun_ns) / MS;
        assert!(lived_ms <= most_ms, "it lives after {lived_ms} ms");
    }
}
