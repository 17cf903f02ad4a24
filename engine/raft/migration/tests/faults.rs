//! Runs the move with a kill or a partition of the command, a standby or curia's leader at every step.
//!
//! Both clusters are real state machines. Applications write keys and contend for a lock through two standbys, while
//! the real command and the standbys' real rules run between their steps.

use std::time::Duration;

use bytes::Bytes;
use curia_fsm::{
    Feature, Fsm, Outcome, level,
    migration::{self, MigrationStep, REPORT_BYTES_MAX, STANDBYS_MAX},
    restore::{piecewise::StagedStep, stage},
    system::{MigrationStandby, SystemRow},
};
use curia_migration::{
    Attempt, Phase, Report,
    command::{self, Clusters, Decision},
    obstacles::{Client, Status},
    standby::{CONFIRMATION_LASTS, Kind, Record, Route, Stand, Standby, Step},
};
use curia_state::schema::Kvs;
use wire::{Command, Index, KvCommand, KvVerb, Term};

/// A step takes this long.
const STEP: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(3);
const LOCK: &str = "lock";

/// A request that was refused or lost.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
struct Failed(String);

struct Cluster {
    fsm: Fsm,
    entries: u64,
}

impl Cluster {
    fn new() -> Self {
        let (fsm, entries) = (Fsm::new(), 0);
        let mut cluster = Self { fsm, entries };
        (cluster.apply(level::raise(Feature::Migration.level()))).unwrap();
        cluster
    }

    fn apply(&mut self, command: Bytes) -> Result<bool, Failed> {
        self.entries += 1;
        let (entry, mut outcomes) = ((Index(self.entries), Term(1), command), Vec::new());
        self.fsm.apply_run(&[entry], &mut outcomes).unwrap();
        match outcomes.remove(0) {
            Outcome::Done { ok } => Ok(ok),
            other => Err(Failed(format!("{other:?}"))),
        }
    }

    fn attempt(&self) -> Attempt {
        migration::attempt(self.fsm.store().tables())
    }

    fn archive(&self) -> Vec<u8> {
        let (mut keys, mut rows) = (self.fsm.store().tables().kvs.view().cursor(), Vec::new());
        while keys.scan(|row| {
            stage::<Kvs>(row, &mut rows);
            true
        }) {}
        rows
    }
}

#[derive(Clone, Debug)]
enum Write {
    Key(String),
    Acquire,
    Release,
}

impl Write {
    fn command(&self) -> Bytes {
        let (verb, key) = match self {
            Self::Key(key) => (KvVerb::Set, &**key),
            Self::Acquire => (KvVerb::Cas, LOCK),
            Self::Release => (KvVerb::Delete, LOCK),
        };
        let key = key.as_bytes();
        Command::Kv(KvCommand {
            verb,
            key,
            value: b"",
            flags: 0,
            index: 0,
            session: b"",
        })
        .encode()
    }
}

/// A write of an application that has left its standby, with its result once it is applied.
type Sent = (Write, Route, Option<bool>);

struct Machine {
    standby: Standby,
    disk: Record,
    /// What the standby is in the middle of, and the record that it has stored but not adopted.
    task: Option<(Step, Attempt, Option<Record>)>,
    reported: Option<Report>,
    sent: Option<Sent>,
    /// The result of a consistent read that is on its way to the standby, and when it was asked for.
    confirmation: Option<(Attempt, Duration)>,
    holds_lock: bool,
    cut_until: u64,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillCommand,
    CutCommand,
    KillStandby,
    CutStandby,
    /// What it has accepted may still commit.
    KillLeader,
    /// The other servers still answer reads, from any earlier state.
    CutLeader,
}

struct World {
    random: fastrand::Rng,
    step: u64,
    /// The fault, its step, and the steps that it lasts.
    fault: (Fault, u64, u64),
    consul: Cluster,
    curia: Cluster,
    machines: [Machine; 2],
    /// Commands on their way to curia's log, which may overtake each other.
    proposed: Vec<Bytes>,
    /// Writes on their way to Consul from a standby that was killed.
    orphans: Vec<Bytes>,
    attempts: Vec<Attempt>,
    opened_at: u64,
    leaderless_until: u64,
    reads_are_stale: bool,
    command_cut_until: u64,
    is_command_dead: bool,
    archive: Vec<u8>,
    acknowledged: Vec<String>,
}

fn node(at: usize) -> String {
    format!("n{at}")
}

impl World {
    fn new(seed: u64, fault: (Fault, u64, u64)) -> Self {
        let machine = |at| {
            let mut disk = Record::default();
            disk.report.node = node(at);
            Machine {
                standby: Standby::new(disk.clone()),
                disk,
                task: None,
                reported: None,
                sent: None,
                confirmation: None,
                holds_lock: false,
                cut_until: 0,
            }
        };
        Self {
            random: fastrand::Rng::with_seed(seed),
            step: 0,
            fault,
            consul: Cluster::new(),
            curia: Cluster::new(),
            machines: [0, 1].map(machine),
            proposed: Vec::new(),
            orphans: Vec::new(),
            attempts: vec![Attempt::default()],
            opened_at: 0,
            leaderless_until: 0,
            reads_are_stale: false,
            command_cut_until: 0,
            is_command_dead: false,
            archive: Vec::new(),
            acknowledged: Vec::new(),
        }
    }

    fn time(&self) -> Duration {
        STEP * self.step as u32
    }

    fn has_leader(&self) -> bool {
        self.step >= self.leaderless_until
    }

    fn commit(&mut self, command: Bytes) -> Result<bool, Failed> {
        let (before, result) = (self.curia.attempt(), self.curia.apply(command));
        let after = self.curia.attempt();
        if after != before {
            let is_decided = before.phase != Phase::Open && after.number == before.number;
            assert!(!is_decided && before.phase != Phase::Switched, "{after:?}");
            self.attempts.push(after);
            self.opened_at = self.step;
        }
        result
    }

    fn run(&mut self, steps: u64) {
        for _ in 0..steps {
            self.step += 1;
            if self.step == self.fault.1 {
                self.inject();
            }
            match self.random.usize(..8) {
                at @ 0..2 => self.step_standby(at),
                at @ 2..6 => self.step_application(at % 2),
                6 if self.has_leader() => self.step_leader(),
                _ if self.random.u8(..8) == 0 => {
                    (self.orphans.pop()).map(|write| self.consul.apply(write));
                }
                _ => {}
            }
            assert!(!self.machines.iter().all(|it| it.holds_lock), "two holders");
            let since_decision = STEP * (self.step - self.opened_at) as u32;
            if since_decision > CONFIRMATION_LASTS && self.curia.attempt().phase == Phase::Switched
            {
                for Machine { standby, .. } in &self.machines {
                    let route = standby.route(Kind::Renewal, self.time());
                    assert_ne!(route, Some(Route::Consul), "a session lives on in Consul");
                }
            }
        }
    }

    fn inject(&mut self) {
        let (until, machine) = (self.step + self.fault.2, &mut self.machines[0]);
        match self.fault.0 {
            Fault::KillCommand => self.is_command_dead = true,
            Fault::CutCommand => self.command_cut_until = until,
            Fault::CutStandby => machine.cut_until = until,
            Fault::KillStandby => {
                if let Some((write, Route::Consul, None)) = machine.sent.take() {
                    self.orphans.push(write.command());
                }
                machine.standby = Standby::new(machine.disk.clone());
                (machine.task, machine.reported, machine.cut_until) = (None, None, until);
            }
            Fault::KillLeader => self.leaderless_until = until,
            Fault::CutLeader => (self.leaderless_until, self.reads_are_stale) = (until, true),
        }
    }

    fn step_leader(&mut self) {
        let last = self.curia.attempt();
        let waited = STEP * (self.step - self.opened_at) as u32;
        let is_due = waited >= Duration::from_millis(last.timeout_ms)
            || self.opened_at < self.leaderless_until;
        if !self.proposed.is_empty() {
            let at = self.random.usize(..self.proposed.len());
            let command = self.proposed.remove(at);
            let _ = self.commit(command);
        } else if last.phase == Phase::Open && is_due {
            self.proposed
                .push(MigrationStep::Abort(last.number).encode());
        }
    }

    fn read_attempt(&mut self) -> Option<Attempt> {
        match self.has_leader() {
            true => Some(self.curia.attempt()),
            false => (self.random.choice(&self.attempts).copied()).filter(|_| self.reads_are_stale),
        }
    }

    fn step_standby(&mut self, at: usize) {
        let (is_cut, seen) = (self.step < self.machines[at].cut_until, self.read_attempt());
        let (has_leader, now) = (self.has_leader(), self.time());
        let machine = &mut self.machines[at];
        let standby = &mut machine.standby;
        if !is_cut {
            let asked = seen.filter(|_| has_leader).map(|attempt| (attempt, now));
            if let Some((attempt, asked_at)) = std::mem::replace(&mut machine.confirmation, asked) {
                standby.confirm("cluster", &attempt, asked_at);
            }
        }
        let report = standby.record().report.clone();
        match (machine.task.take(), seen) {
            (Some((_, _, Some(stored))), _) => standby.adopt(stored),
            (Some((Step::Release, ..)), _) => machine.disk = standby.record().clone(),
            (Some((step, attempt, None)), _) => {
                let stored = (attempt.is_rehearsal || standby.is_drained()).then(|| match step {
                    Step::Prepare => standby.answer(&attempt, report),
                    _ => standby.switched(),
                });
                machine.disk = stored.clone().unwrap_or(machine.disk.clone());
                machine.task = Some((step, attempt, stored));
            }
            (None, Some(attempt)) if !is_cut && standby.record().stand != Stand::Switched => {
                match standby.observe("cluster", &attempt) {
                    Step::Stay if has_leader && machine.reported.as_ref() != Some(&report) => {
                        (self.proposed).push(MigrationStep::Report(report.clone()).encode());
                        machine.reported = Some(report);
                    }
                    Step::Stay => {}
                    step => machine.task = Some((step, attempt, None)),
                }
            }
            (None, _) => {}
        }
    }

    fn step_application(&mut self, at: usize) {
        let (key, is_slow) = (format!("k{}", self.step), self.random.bool());
        let (has_leader, now) = (self.has_leader(), self.time());
        let machine = &mut self.machines[at];
        machine.sent = match machine.sent.take() {
            None => machine.standby.route(Kind::Write, now).map(|route| {
                if route == Route::Consul {
                    machine.standby.write_sent();
                }
                let write = match self.random.u8(..3) {
                    0 if std::mem::take(&mut machine.holds_lock) => Write::Release,
                    1 => Write::Acquire,
                    _ => Write::Key(key),
                };
                (write, route, None)
            }),
            Some(sent) if is_slow || sent.1 == Route::Curia && !has_leader => Some(sent),
            Some((write, route, None)) => {
                let cluster = match route {
                    Route::Consul => &mut self.consul,
                    Route::Curia => &mut self.curia,
                };
                let ok = cluster.apply(write.command()).unwrap();
                Some((write, route, Some(ok)))
            }
            Some((write, route, Some(ok))) => {
                if route == Route::Consul {
                    machine.standby.write_ended();
                }
                match write {
                    Write::Key(key) => self.acknowledged.push(key),
                    Write::Acquire => machine.holds_lock |= ok,
                    Write::Release => {}
                }
                None
            }
        };
    }

    /// Lets others run, and fails if the command's message is lost.
    fn send(&mut self) -> Result<(), Failed> {
        let steps = self.random.u64(1..4);
        self.run(steps);
        match self.is_command_dead || self.step < self.command_cut_until {
            true => Err(Failed("unreachable".to_owned())),
            false => Ok(()),
        }
    }

    /// A server proposes a command, whose outcome is unknown if the leader is lost meanwhile.
    fn propose(&mut self, command: Bytes) -> Result<(), Failed> {
        if !self.has_leader() {
            return Err(Failed("no leader".to_owned()));
        }
        self.run(2);
        if !self.has_leader() {
            self.proposed.push(command);
            return Err(Failed("outcome unknown".to_owned()));
        }
        self.commit(command).map(drop)
    }

    /// Proposes with curia's own token, which the switch replaces.
    fn request(&mut self, commands: Vec<Bytes>) -> Result<(), Failed> {
        self.send()?;
        if self.curia.attempt().phase == Phase::Switched {
            return Err(Failed("ACL not found".to_owned()));
        }
        // The server goes on if the command dies.
        let result = commands.into_iter().try_for_each(|it| self.propose(it));
        self.send().and(result)
    }

    /// Lets the fault end, and returns whether the fleet has switched.
    fn settle(&mut self) -> bool {
        let is_settled = |world: &Self| {
            let last = world.curia.attempt();
            let route = Some(match last.phase {
                Phase::Switched => Route::Curia,
                _ => Route::Consul,
            });
            let mut machines = world.machines.iter();
            last.phase != Phase::Open
                && world.proposed.is_empty()
                && world.step > (world.fault.1 + world.fault.2)
                && machines.all(|it| it.standby.route(Kind::Write, world.time()) == route)
        };
        while !is_settled(self) {
            assert!(
                self.step < 100_000,
                "the fleet is divided, or holds for ever"
            );
            self.run(10);
        }
        self.run(100);
        self.is_command_dead = false;
        let has_switched = self.curia.attempt().phase == Phase::Switched;
        let cluster = if has_switched {
            &self.curia
        } else {
            &self.consul
        };
        let keys = &cluster.fsm.store().tables().kvs;
        for key in &self.acknowledged {
            assert!(keys.get(key.as_bytes()).is_some(), "{key} is lost");
        }
        assert!(has_switched || self.curia.archive().is_empty());
        has_switched
    }
}

impl Clusters for World {
    type Error = Failed;

    fn status(&mut self) -> Result<Status, Failed> {
        self.request(Vec::new())?;
        let mut status = Status {
            attempt: self
                .read_attempt()
                .filter(|_| self.has_leader())
                .ok_or(Failed("no leader".to_owned()))?,
            ..Status::default()
        };
        migration::each_standby(self.curia.fsm.store().tables(), |row| {
            status.standbys.push(MigrationStandby::value(row));
        });
        Ok(status)
    }

    fn attempt(&mut self) -> Result<Attempt, Failed> {
        self.send()?;
        self.read_attempt().ok_or(Failed("no leader".to_owned()))
    }

    fn open(&mut self, attempt: &Attempt) -> Result<(), Failed> {
        self.request(vec![open(*attempt)])
    }

    fn abort(&mut self, number: u64) -> Result<(), Failed> {
        self.request(vec![MigrationStep::Abort(number).encode()])
    }

    fn clients(&mut self) -> Result<Vec<Client>, Failed> {
        let client = |at| Client {
            node: node(at),
            ..Client::default()
        };
        self.send().map(|()| [0, 1].map(client).into())
    }

    fn save(&mut self) -> Result<(), Failed> {
        self.send()?;
        self.archive = self.consul.archive();
        self.send()
    }

    fn restore(&mut self, number: u64) -> Result<(), Failed> {
        let mut steps = restore(number, self.archive.clone());
        steps.truncate(steps.len() - usize::from(self.curia.attempt().is_rehearsal));
        self.request(steps)
    }

    fn pause(&mut self) {
        self.run(5);
    }

    fn now(&self) -> Duration {
        // A dead command need not wait for its deadlines.
        self.time() * if self.is_command_dead { 1000 } else { 1 }
    }

    fn show_progress(&mut self, _: &str) {}
}

fn open(attempt: Attempt) -> Bytes {
    let servers = Vec::new();
    MigrationStep::Open { attempt, servers }.encode()
}

fn restore(number: u64, bytes: Vec<u8>) -> Vec<Bytes> {
    let id = format!("restore-{number}");
    let stage = StagedStep::Open {
        id: id.clone(),
        last_index: 1_000_000_000,
        cluster_index: 0,
        reserve: 0,
    };
    let switch = MigrationStep::Switch {
        number,
        restore: id.clone(),
        pieces: 1,
        servers: Vec::new(),
    };
    let load = StagedStep::Load {
        id,
        number: 1,
        bytes,
    };
    vec![stage.encode(), load.encode(), switch.encode()]
}

/// Moves the fleet, and returns whether the first attempt has switched, and the step at which its command ended.
fn move_fleet(mut world: World) -> (bool, u64) {
    world.run(60);
    let decision =
        command::rehearse(&mut world).and_then(|_| Ok(command::switch(&mut world, TIMEOUT)?));
    let ended_at = world.step;
    // A rehearsal that its command has left open delays nothing.
    if world.curia.attempt().is_rehearsal {
        let abort = MigrationStep::Abort(world.curia.attempt().number);
        world.proposed.push(abort.encode());
    }
    let at_once = world.settle();
    match decision {
        Ok(Decision::Switched) => assert!(at_once),
        Ok(Decision::Aborted(_)) | Err(_) => assert!(!at_once),
        Ok(Decision::Unknown(_)) => {}
    }
    if !at_once {
        assert_eq!(command::switch(&mut world, TIMEOUT), Ok(Decision::Switched));
        assert!(world.settle());
    }
    assert!(!world.acknowledged.is_empty());
    (at_once, ended_at)
}

#[test]
fn every_run_ends_wholly_on_one_cluster_with_every_acknowledged_write() {
    use Fault::*;
    for fault in [
        KillCommand,
        CutCommand,
        KillStandby,
        CutStandby,
        KillLeader,
        CutLeader,
    ] {
        let mut outcomes = [0; 2];
        for seed in 0..2 {
            let (at_once, steps) = move_fleet(World::new(seed, (fault, 0, 0)));
            assert!(at_once);
            // Shorter and longer than the timeout.
            for (step, lasts) in (1..steps + 40).flat_map(|step| [(step, 20), (step, 400)]) {
                println!("{fault:?} at step {step} for {lasts} with seed {seed}");
                let (at_once, _) = move_fleet(World::new(seed, (fault, step, lasts)));
                outcomes[usize::from(at_once)] += 1;
            }
        }
        assert!(
            outcomes.iter().all(|runs| *runs > 0),
            "{fault:?}: {outcomes:?}"
        );
    }
}

fn report(node: &str, attempt: u64) -> Bytes {
    let node = node.to_owned();
    MigrationStep::Report(Report {
        node,
        attempt,
        ..Report::default()
    })
    .encode()
}

fn attempt(number: u64, is_rehearsal: bool) -> Bytes {
    open(Attempt {
        number,
        is_rehearsal,
        ..Attempt::default()
    })
}

#[test]
fn the_coordinator_refuses_what_could_lose_a_write() {
    let refuses = |curia: &mut Cluster, commands: Vec<Bytes>, why: &str| {
        let refusal = commands
            .into_iter()
            .try_for_each(|it| curia.apply(it).map(drop));
        assert!(
            refusal.as_ref().is_err_and(|it| it.0.contains(why)),
            "{why}: {refusal:?}"
        );
    };
    let curia = &mut Cluster::new();
    let then_restore = |mut commands: Vec<Bytes>, number| {
        commands.extend(restore(number, Vec::new()));
        commands
    };
    let rehearsed = vec![report("a", 0), attempt(1, true), report("a", 1)];
    refuses(curia, then_restore(rehearsed, 1), "is not open");
    refuses(curia, vec![attempt(3, false)], "is not the next");
    refuses(
        curia,
        then_restore(vec![attempt(2, false)], 2),
        "has not confirmed",
    );
    refuses(curia, vec![attempt(3, false)], "is under way");
    refuses(
        curia,
        vec![MigrationStep::Remove("a".into()).encode()],
        "is under way",
    );
    let added = vec![report("a", 2), report("b", 2)];
    refuses(curia, then_restore(added, 2), "is not open");
    let both = |number| {
        vec![
            attempt(number, false),
            report("a", number),
            report("b", number),
        ]
    };
    let withdrawn = [both(3), vec![report("b", 0), report("b", 3)]].concat();
    refuses(curia, then_restore(withdrawn, 3), "is not open");
    let written = [both(4), vec![Write::Acquire.command()]].concat();
    refuses(curia, then_restore(written, 4), "has keys");
    refuses(
        curia,
        vec![MigrationStep::Abort(4).encode(), attempt(5, true)],
        "has keys",
    );
    let switched = then_restore([vec![Write::Release.command()], both(5)].concat(), 5);
    let repeated = [switched, restore(5, Vec::new()), vec![attempt(6, false)]].concat();
    refuses(curia, repeated, "has taken over from Consul in attempt 5");
    assert_eq!(curia.apply(MigrationStep::Abort(5).encode()), Ok(false));
}

#[test]
fn reports_are_limited_by_report_bytes_max_and_standbys_max() {
    let mut curia = Cluster::new();
    assert!(
        curia
            .apply(report(&"n".repeat(REPORT_BYTES_MAX + 1), 0))
            .is_err()
    );
    assert!((0..STANDBYS_MAX).all(|at| curia.apply(report(&node(at), 0)).is_ok()));
    assert!(curia.apply(report("another", 0)).is_err());
    assert_eq!(curia.apply(report("n0", 1)), Ok(true));
}

/// Each line of the golden file has a command in hexadecimal, its result and the digest after it.
#[test]
fn the_commands_keep_their_bytes_and_their_outcomes() {
    let mut consul = Cluster::new();
    consul.apply(Write::Acquire.command()).unwrap();
    let (remove, abort) = (MigrationStep::Remove("b".into()), MigrationStep::Abort(1));
    let first = [
        report("a", 0),
        report("b", 0),
        attempt(1, false),
        abort.encode(),
        remove.encode(),
    ];
    let second = [attempt(2, false), report("a", 2)];
    let (mut curia, mut lines) = (Cluster::new(), String::new());
    for command in [&first[..], &second, &restore(2, consul.archive())].concat() {
        let hex = String::from_iter(command.iter().map(|byte| format!("{byte:02x}")));
        let result = curia.apply(command);
        lines += &format!("{hex} {result:?} {:016x}\n", curia.fsm.digest());
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/commands.txt");
    if std::env::var_os("CURIA_WRITE_GOLDEN").is_some() {
        std::fs::write(path, &lines).unwrap();
    }
    assert_eq!(lines, std::fs::read_to_string(path).unwrap());
}
