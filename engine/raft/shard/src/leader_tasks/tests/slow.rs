//! Tests of session lifetimes when commits are slow.
//!
//! The time that a move of the clock takes to commit must be counted, or the clock is slow for all
//! sessions: with commits of 100 ms, a session of 500 ms must not prolong a session of 10 s and its
//! locks.
//!
//! Here every server has its own clock, which may be a tenth fast or slow, commits take varying time, and
//! a new leader has any number of the entries that were in flight. The leader's own disk may be the
//! slowest, so that others apply entries before it does.

use super::*;

use curia_wal::fault_tests::Breach;

const TURN_NS: u64 = 5 * MS;
const TTLS_MS: [u64; 4] = [200, 500, 2_000, 10_000];
/// Thousandths of a second that a server counts in a second.
const PACES: [u64; 4] = [900, 1_000, 1_050, 1_100];

struct Entry {
    bytes: Bytes,
    /// When most servers have it, if the leader stays.
    durable_ns: u64,
    /// Whose TTL begins with it.
    renews: Option<usize>,
}

struct Life {
    ttl_ms: u64,
    /// When its last renewal was answered.
    renewed_ns: Option<u64>,
    ended_ns: Option<u64>,
}

struct World {
    /// The feature level at the start of the log.
    level: u32,
    now_ns: u64,
    log: Vec<Entry>,
    replicas: Vec<Replica>,
    paces: [u64; 3],
    leader: usize,
    /// How many entries any server has applied.
    foremost: usize,
    /// How long commits take.
    took_ms: u64,
    /// How much longer the leader takes until it has them itself.
    behind_ms: u64,
    lives: Vec<Life>,
}

fn id(at: usize) -> String {
    format!("s{at}")
}

impl World {
    fn new(level: u32, paces: [u64; 3], took_ms: u64) -> Self {
        Self {
            level,
            now_ns: MS,
            log: Vec::new(),
            replicas: Cluster::new(level).replicas,
            paces,
            leader: 0,
            foremost: 0,
            took_ms,
            behind_ms: 0,
            lives: Vec::new(),
        }
    }

    fn clock_ns(&self, at: usize) -> u64 {
        self.now_ns / 1_000 * self.paces[at]
    }

    fn applied(&self, at: usize) -> usize {
        self.replicas[at].fsm.applied().0.0 as usize
    }

    fn propose(&mut self, bytes: Bytes, renews: Option<usize>) {
        let before_ns = self.log.last().map_or(0, |last| last.durable_ns);
        self.log.push(Entry {
            bytes,
            durable_ns: before_ns.max(self.now_ns + self.took_ms * MS),
            renews,
        });
    }

    fn session(&mut self, op: SessionVerb, at: usize) {
        let session = Session {
            id: id(at),
            node: "n".into(),
            ttl_ms: self.lives[at].ttl_ms,
            ..Session::default()
        };
        let request = SessionRequest { op, session };
        self.propose(RecordOp::Session(request).encode(), Some(at));
    }

    fn create(&mut self, ttl_ms: u64) {
        self.lives.push(Life {
            ttl_ms,
            renewed_ns: None,
            ended_ns: None,
        });
        self.session(SessionVerb::Create, self.lives.len() - 1);
    }

    /// How many entries most servers have at this time, or the leader has applied.
    fn durable(&self, by_ns: u64) -> usize {
        let applied = self.applied(self.leader);
        let more = self.log[applied..].iter();
        applied + more.take_while(|entry| entry.durable_ns <= by_ns).count()
    }

    /// The leader applies what is committed and on its disk, the others what they have heard is committed,
    /// and the clock moves.
    fn turn(&mut self) -> Result<(), Breach> {
        let received = self.durable(self.now_ns);
        self.now_ns += TURN_NS;
        let own = self.durable(self.now_ns.saturating_sub(self.behind_ms * MS));
        self.apply(self.leader, own, true)?;
        for at in 0..self.replicas.len() {
            if at != self.leader {
                self.apply(at, received, false)?;
            }
        }
        let now_ns = self.clock_ns(self.leader);
        let Replica { fsm, leader_tasks } = &mut self.replicas[self.leader];
        let due = leader_tasks.due(now_ns, fsm.store().tables(), || true);
        for bytes in due {
            self.propose(bytes, None);
        }
        Ok(())
    }

    /// Another leads, or the same again. It has `kept` of the entries that were on their way.
    fn elect(&mut self, at: usize, kept: usize) -> Result<(), Breach> {
        self.log.truncate(self.foremost.saturating_add(kept));
        self.replicas[self.leader].leader_tasks.role_changed();
        let now_ns = self.clock_ns(at);
        self.replicas[at].leader_tasks.elected(now_ns);
        self.leader = at;
        self.apply(at, self.log.len(), false)
    }

    /// A server applies the log up to there, in one run. Whoever waits for it is told, or is not.
    fn apply(&mut self, at: usize, up_to: usize, answers: bool) -> Result<(), Breach> {
        let from = self.applied(at);
        if from >= up_to {
            return Ok(());
        }
        for place in from..up_to {
            let entry = (
                Index(place as u64 + 1),
                Term(1),
                self.log[place].bytes.clone(),
            );
            let fsm = &mut self.replicas[at].fsm;
            fsm.apply_run(&[entry], &mut Vec::new()).unwrap();
            let renewed = self.log[place].renews.filter(|_| answers);
            if place >= self.foremost || renewed.is_some() {
                self.foremost = self.foremost.max(place + 1);
                self.verify(at, renewed)?;
            }
        }
        let now_ns = self.clock_ns(at);
        let Replica { fsm, leader_tasks } = &mut self.replicas[at];
        leader_tasks.observe(now_ns, fsm.store().tables());
        Ok(())
    }

    /// What has become of everybody, by the server that knows most or by the leader. `renewed` is told that
    /// it is.
    fn verify(&mut self, at: usize, renewed: Option<usize>) -> Result<(), Breach> {
        let tables = self.replicas[at].fsm.store().tables();
        let (counted_ms, passed_ms) = (lease_clock_ms(tables), self.now_ns / MS);
        if counted_ms > passed_ms * PACES[3] / 1_000 {
            return Err(format!("{counted_ms} ms were counted in {passed_ms} ms").into());
        }
        // Two TTLs hold for clocks that are up to 5 % fast, and shrink in proportion beyond.
        let fastest = self.paces.into_iter().fold(1_050, u64::max);
        let least_per_mille = match self.replicas[at].fsm.feature_level() {
            1 => 1_000,
            _ => 2_000 * 1_050 / fastest,
        };
        for (who, life) in self.lives.iter_mut().enumerate() {
            let lives = get(tables, &id(who)).is_some();
            if lives && renewed == Some(who) {
                if life.ended_ns.is_some() {
                    return Err(Breach(
                        "it was over before its renewal was answered".to_owned(),
                    ));
                }
                life.renewed_ns = Some(self.now_ns);
            }
            let Some(renewed_ns) = life.renewed_ns.filter(|_| !lives) else {
                continue;
            };
            if life.ended_ns.is_none() {
                life.ended_ns = Some(self.now_ns);
                let (ttl_ms, lived_ms) = (life.ttl_ms, (self.now_ns - renewed_ns) / MS);
                if lived_ms < ttl_ms * least_per_mille / 1_000 {
                    return Err(format!("a TTL of {ttl_ms} ms was over after {lived_ms} ms").into());
                }
            }
        }
        Ok(())
    }
}

#[derive(Clone, Debug)]
enum Step {
    Pass(u64),
    /// Commits take so long from now on.
    Take(u64),
    /// The leader's own disk takes so much longer.
    Lag(u64),
    Create(usize),
    /// The so manieth of the last sessions is renewed.
    Renew(usize),
    /// The feature level is raised to 2.
    Raise,
    Elect {
        at: usize,
        kept: usize,
        without_ms: u64,
        /// Whether it has just started, and knows of no time before.
        starts: bool,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let elect = (0..3usize, 0..6usize, 0..300u64, any::<bool>());
    prop_oneof![
        6 => (1..600u64).prop_map(Step::Pass),
        1 => prop_oneof![0..30u64, 30..1_000u64].prop_map(Step::Take),
        1 => prop_oneof![Just(0u64), 0..200u64].prop_map(Step::Lag),
        2 => (0..TTLS_MS.len()).prop_map(Step::Create),
        6 => (0..4usize).prop_map(Step::Renew),
        1 => Just(Step::Raise),
        1 => elect.prop_map(|(at, kept, without_ms, starts)| Step::Elect {
            at,
            kept,
            without_ms,
            starts,
        }),
    ]
}

fn take(world: &mut World, step: &Step) -> Result<(), Breach> {
    match *step {
        Step::Pass(ms) => {
            for _ in 0..(ms * MS).div_ceil(TURN_NS) {
                world.turn()?;
            }
        }
        Step::Raise => world.propose(curia_fsm::level::raise(2), None),
        Step::Take(ms) => world.took_ms = ms,
        Step::Lag(ms) => world.behind_ms = ms,
        Step::Create(ttl) => world.create(TTLS_MS[ttl]),
        Step::Renew(back) => {
            if let Some(at) = world.lives.len().checked_sub(back + 1) {
                world.session(SessionVerb::Renew, at);
            }
        }
        Step::Elect {
            at,
            kept,
            without_ms,
            starts,
        } => {
            world.now_ns += without_ms * MS;
            if starts {
                world.replicas[at] = Cluster::new(world.level).replicas.remove(0);
            }
            world.elect(at, kept)?;
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn no_session_ends_early_whatever_commits_take_and_whoever_leads(
        level in LEVELS,
        raises in any::<bool>(),
        paces in prop::array::uniform3(prop::sample::select(PACES.to_vec())),
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut world = World::new(level, paces, 5);
        for step in steps.iter().filter(|step| raises || !matches!(step, Step::Raise)) {
            let done = take(&mut world, step);
            prop_assert!(done.is_ok(), "{:?}: {done:?}", step);
        }
    }
}

fn at_each_level<const N: usize>(values: [u64; N]) -> impl Iterator<Item = (u32, u64)> {
    LEVELS.flat_map(move |level| values.map(|value| (level, value)))
}

/// How long a session of 10 s lives that nobody renews, ms, beside one that is renewed all the time.
/// Another server leads every `term_ms`.
fn life_beside(level: u32, ttl_ms: u64, took_ms: u64, pace: u64, term_ms: u64) -> u64 {
    let mut world = World::new(level, [pace; 3], took_ms);
    world.create(10_000);
    world.create(ttl_ms);
    let turns = |ms: u64| ms * MS / TURN_NS;
    let mut turn = 0u64;
    loop {
        turn += 1;
        world.turn().unwrap();
        if turn.is_multiple_of(turns(ttl_ms / 10)) {
            world.session(SessionVerb::Renew, 1);
        }
        if turn.is_multiple_of(turns(term_ms)) {
            let next = (world.leader + 1) % 3;
            world.elect(next, turn as usize % 3).unwrap();
        }
        let Life {
            renewed_ns,
            ended_ns,
            ..
        } = world.lives[0];
        if let (Some(from_ns), Some(to_ns)) = (renewed_ns, ended_ns) {
            return (to_ns - from_ns) / MS;
        }
        assert!(world.now_ns < 100_000 * MS, "it lives for ever");
    }
}

#[test]
fn slow_commits_and_short_ttls_do_not_keep_others_alive() {
    for pace in PACES {
        for (ttl_ms, took_ms) in [(100, 20), (500, 100), (2_000, 400)] {
            for (level, term_ms) in at_each_level([4_000, 1_000_000]) {
                // A third more than the clock counts, and at level 2 the moves that start the TTL.
                let most_ms = if level == 1 { 20_000 } else { 29_000 };
                let lived_ms = life_beside(level, ttl_ms, took_ms, pace, term_ms);
                assert!(
                    lived_ms <= most_ms,
                    "{lived_ms} ms beside {ttl_ms} ms, with commits of {took_ms} ms, at {pace}, {term_ms} ms each"
                );
            }
        }
    }
}

/// The worst that can be: the last renewal came right before a move that had long been on its way, all
/// that comes after is committed at once, and clocks are fast.
#[test]
fn an_unrenewed_session_lasts_its_ttl_after_commits_speed_up() {
    for (level, took_ms) in at_each_level([60, 100, 140]) {
        for last in 60..100 {
            for changes in [false, true] {
                let mut world = World::new(level, [PACES[3]; 3], took_ms);
                world.create(500);
                let answered = last + took_ms * MS / TURN_NS;
                let mut turn = 0;
                while world.lives[0].ended_ns.is_none() {
                    assert!(turn < 2_000, "it lives for ever");
                    if turn < last {
                        world.session(SessionVerb::Renew, 0);
                    }
                    world.turn().unwrap();
                    if turn == answered {
                        world.took_ms = 0;
                        if changes {
                            world.elect(1, usize::MAX).unwrap();
                        }
                    }
                    turn += 1;
                }
            }
        }
    }
}

/// A server with a faster disk applies a move of the clock before its leader has answered the last
/// renewal from before that move. If that server is elected right after the answer, the session must
/// still last its TTL.
#[test]
fn a_session_renewed_by_a_slow_leader_lasts_its_ttl_under_the_next() {
    for (level, behind_ms) in at_each_level([60, 100, 120]) {
        for last in 60..100 {
            let mut world = World::new(level, [PACES[3]; 3], 20);
            world.behind_ms = behind_ms;
            world.create(500);
            let (mut turn, mut asked) = (0, 0);
            while world.lives[0].ended_ns.is_none() {
                assert!(turn < 2_000, "it lives for ever");
                if turn < last {
                    world.session(SessionVerb::Renew, 0);
                    asked = world.log.len();
                }
                world.turn().unwrap();
                if turn >= last && world.leader == 0 && world.applied(0) >= asked {
                    (world.took_ms, world.behind_ms) = (0, 0);
                    world.elect(1, usize::MAX).unwrap();
                }
                turn += 1;
            }
        }
    }
}
