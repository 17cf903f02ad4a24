//! Runs the session outbox through restores of several shards and outage recoveries.
//!
//! The simulated cluster never loses a committed entry, and an outage recovery does. So here a shard is only a log
//! and the shipped state machine. The shipped sender's requests are delayed, lost and repeated, leaders change,
//! restores stop between their switches, and a recovery cuts each log at a place of its own.
//!
//! | subject | invariant |
//! |---|---|
//! | a lock that the outbox releases | its session has ended, or its restore was given up |
//! | an outbox that is delivered | each shard knows exactly the live sessions, and only those hold its keys |
//! | the time after the faults | the outbox gets delivered |

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use curia_fsm::{
    FEATURE_LEVEL, Fsm, Outcome, level,
    records::RecordOp,
    restore::{RestoreStep, piecewise, stage},
    sessions::{
        self, SessionRequest, SessionVerb, Tick,
        shards::{Cursor, Step, inbox, outbox},
    },
};
use curia_query::wan::ShardQuery;
use curia_shard::{
    Request,
    leader_tasks::outbox::{Call, CallOutcome, OutboxSender},
};
use curia_state::{
    RecordRow, Tables,
    records::Session,
    schema::{Kvs, Sessions},
};
use wire::{Command, Index, KvCommand, KvVerb, QueryBody, ShardId, Term};

use super::{
    random::Draw,
    recorder::Broken,
    workload::{NODE, registration},
};

/// Events with faults.
const EVENTS: usize = 600;
/// Events after them, within which the outbox must be delivered.
const CALM_EVENTS_MAX: usize = 2000;
/// Keys of each shard.
const KEYS: u64 = 4;
/// Entries that no recovery cuts: the feature level and the node.
const FIRST_ENTRIES: usize = 2;

/// A shard without replicas.
#[derive(Default)]
struct Shard {
    log: Vec<Bytes>,
    fsm: Fsm,
}

impl Shard {
    fn of(log: impl IntoIterator<Item = Bytes>) -> Self {
        let mut shard = Self::default();
        log.into_iter().for_each(|it| drop(shard.apply(it)));
        shard
    }

    fn apply(&mut self, command: Bytes) -> Outcome {
        self.log.push(command.clone());
        let (entry, mut outcomes) = ((Index(self.log.len() as u64), Term(1), command), vec![]);
        (self.fsm.apply_run(&[entry], &mut outcomes)).expect("a known command");
        outcomes.remove(0)
    }

    fn tables(&self) -> &Tables {
        self.fsm.store().tables()
    }

    /// The session that holds each key.
    fn holders(&self) -> BTreeMap<u64, u64> {
        let holder = |key: u64| {
            let row = self.tables().kvs.get(key.to_string().as_bytes())?;
            Some((key, std::str::from_utf8(row.session()).ok()?.parse().ok()?))
        };
        (0..KEYS).filter_map(holder).collect()
    }
}

/// The sessions of an archive, and the staged rows of each shard.
#[derive(Clone)]
struct Archive {
    sessions: BTreeSet<u64>,
    /// Its holders, whose sessions it may lack.
    holders: BTreeSet<u64>,
    rows: Vec<Vec<u8>>,
}

/// A request or its answer on the way. The number is the term of the sender that waits for it.
enum InFlight {
    Call(u64, Call),
    Answer(u64, ShardId, CallOutcome),
}

struct Trial {
    draw: Draw,
    shards: Vec<Shard>,
    sender: OutboxSender,
    term: u64,
    epoch: u64,
    /// Whether a sender has opened the outbox since the last recovery.
    is_open: bool,
    in_flight: Vec<InFlight>,
    /// Sessions are numbered from 0 to this one, exclusive.
    created: u64,
    live: BTreeSet<u64>,
    /// Sessions whose end may still be on its way to a shard.
    ended: BTreeSet<u64>,
    archives: Vec<Archive>,
    /// The archive of each restore. Its position is the restore's id.
    restores: Vec<Archive>,
    /// The steps that are left of the last restore.
    restore_steps: VecDeque<(usize, Bytes)>,
}

/// Runs a seed. `Err` says which promise was broken.
pub fn run(seed: u64) -> Result<(), Broken> {
    let mut draw = Draw::new(seed, 83);
    let shards = draw.within(2, 4) as u16;
    let new = |_| Shard::of([level::raise(FEATURE_LEVEL), registration()]);
    let mut trial = Trial {
        sender: OutboxSender::new(shards, 0, 2, 1),
        shards: (0..shards).map(new).collect(),
        draw,
        term: 1,
        epoch: 0,
        is_open: false,
        in_flight: Vec::new(),
        created: 0,
        live: BTreeSet::new(),
        ended: BTreeSet::new(),
        archives: Vec::new(),
        restores: Vec::new(),
        restore_steps: VecDeque::new(),
    };
    trial.run().map_err(|why| format!("session outbox: {why}"))
}

fn session(number: u64) -> Session {
    Session {
        id: number.to_string(),
        node: NODE.to_owned(),
        behavior: ["release", "delete"][number as usize % 2].to_owned(),
        lock_delay: number % 3 / 2 * 1_000_000,
        ..Session::default()
    }
}

impl Trial {
    fn run(&mut self) -> Result<(), Broken> {
        for _ in 0..EVENTS {
            match self.draw.below(200) {
                0 => self.recover(),
                1..=2 => self.elect(),
                3..=4 => self.save(),
                5..=16 => self.restore(),
                17..=56 => self.request(),
                _ => self.transmit(true)?,
            }
            self.check()?;
        }
        self.give_up_restore();
        for _ in 0..CALM_EVENTS_MAX {
            self.transmit(false)?;
            if self.check()? {
                return Ok(());
            }
        }
        self.check_holders()?;
        let state = outbox::get(self.shards[0].tables());
        Err(format!("it is never delivered: {state:?}"))
    }

    /// Applies a command in shard 0, and notes the sessions that end.
    fn apply_in_first(&mut self, command: Bytes) {
        self.shards[0].apply(command);
        self.note_sessions();
    }

    fn note_sessions(&mut self) {
        let lives = |it: &u64| sessions::get(self.shards[0].tables(), &it.to_string()).is_some();
        let live: BTreeSet<u64> = (0..self.created).filter(lives).collect();
        self.ended.extend(self.live.difference(&live));
        self.live = live;
    }

    /// A client's command, or a tick of a lease clock.
    fn request(&mut self) {
        let shard = self.draw.within(1, self.shards.len() as u64 - 1) as usize;
        let recent = (self.created).saturating_sub(1 + self.draw.below(6));
        let (op, number) = match self.draw.below(10) {
            0..=1 => (SessionVerb::Create, self.created),
            2..=3 => (SessionVerb::Destroy, recent),
            4..=5 => {
                let tick = RecordOp::LeaseClock(Tick { elapsed_ms: 20_000 });
                return drop(self.shards[shard].apply(tick.encode()));
            }
            _ => {
                let (key, id) = (self.draw.below(KEYS).to_string(), recent.to_string());
                let lock = KvCommand {
                    verb: KvVerb::Lock,
                    key: key.as_bytes(),
                    value: b"",
                    flags: 0,
                    index: 0,
                    session: id.as_bytes(),
                };
                return drop(self.shards[shard].apply(Command::Kv(lock).encode()));
            }
        };
        self.created += u64::from(op == SessionVerb::Create);
        let session = session(number);
        self.apply_in_first(RecordOp::Session(SessionRequest { op, session }).encode());
    }

    /// Moves one request or answer.
    fn transmit(&mut self, has_faults: bool) -> Result<(), Broken> {
        let (term, calls) = (self.term, self.sender.calls());
        (self.in_flight).extend(calls.into_iter().map(|call| InFlight::Call(term, call)));
        let at = self.draw.below(self.in_flight.len() as u64) as usize;
        match self.in_flight.swap_remove(at) {
            InFlight::Answer(of, about, outcome) if of == term => {
                self.sender.answered(about, outcome);
            }
            InFlight::Answer(..) => {}
            // Its sender has given up, and it arrives much later, if at all.
            InFlight::Call(of, call) if has_faults && of != term && self.draw.chance(900) => {
                self.in_flight.push(InFlight::Call(of, call));
            }
            InFlight::Call(of, call) if has_faults && self.draw.chance(80) => {
                (self.in_flight).push(InFlight::Answer(of, call.about, CallOutcome::Failed));
                if matches!(call.request, Request::Write(_)) && self.draw.chance(700) {
                    self.in_flight.push(InFlight::Call(0, call));
                }
            }
            InFlight::Call(of, call) => {
                let outcome = self.answer(usize::from(call.to.0), call.request)?;
                (self.in_flight).push(InFlight::Answer(of, call.about, outcome));
            }
        }
        Ok(())
    }

    fn answer(&mut self, at: usize, request: Request) -> Result<CallOutcome, Broken> {
        let command = match request {
            Request::Write(command) => command,
            Request::Read(query) => {
                let QueryBody::Record(body) = &query.body else {
                    unreachable!("the sender asks about records");
                };
                let Ok(ShardQuery::Outbox(query)) = ShardQuery::decode(body) else {
                    unreachable!("the sender asks about the outbox");
                };
                let document = query.begin(self.shards[at].tables()).expect("it is short");
                return Ok(CallOutcome::Document(Index(1), document.whole().into()));
            }
            Request::Operator(_) => unreachable!("the sender changes no peer set"),
        };
        if let Ok(Command::Record(record)) = Command::decode(&command) {
            self.is_open |= matches!(Step::decode(&record), Some(Step::Open { .. }));
        }
        let before = self.shards[at].holders();
        let ok = self.shards[at].apply(command) == Outcome::Done { ok: true };
        let (after, restored) = (self.shards[at].holders(), self.restore_in_progress());
        for (key, holder) in before {
            let is_restored =
                restored.is_some_and(|id| self.restores[id].sessions.contains(&holder));
            let may_hold = self.live.contains(&holder) || is_restored;
            if after.get(&key) != Some(&holder) && may_hold && !self.ended.contains(&holder) {
                return Err(format!(
                    "shard {at} takes key {key} from session {holder}, which has not ended"
                ));
            }
        }
        Ok(CallOutcome::Written(ok))
    }

    fn elect(&mut self) {
        let batch = self.draw.within(1, 4) as usize;
        self.sender = OutboxSender::new(self.shards.len() as u16, self.epoch, batch, 1);
        self.term += 1;
    }

    /// An outage recovery: all processes stop, and each shard loses some of its last entries.
    fn recover(&mut self) {
        for shard in &mut self.shards {
            let kept = (shard.log.len()).saturating_sub(self.draw.below(12) as usize);
            *shard = Shard::of(shard.log[..kept.max(FIRST_ENTRIES)].iter().cloned());
        }
        self.note_sessions();
        (self.ended).extend((0..self.created).filter(|it| !self.live.contains(it)));
        self.in_flight.clear();
        self.restore_steps.clear();
        (self.epoch, self.is_open) = (self.draw.next(), false);
        self.elect();
    }

    fn save(&mut self) {
        let mut rows = vec![Vec::new(); self.shards.len()];
        for number in &self.live {
            let row = RecordRow::new(session(*number)).expect("it is short");
            stage::<Sessions>(&row, &mut rows[0]);
        }
        // The node is not in the archive, and is registered again after the restore.
        let mut holders = BTreeSet::new();
        for (shard, rows) in self.shards.iter().zip(&mut rows) {
            for (key, holder) in shard.holders() {
                let row = shard.tables().kvs.get(key.to_string().as_bytes());
                stage::<Kvs>(row.expect("it is held"), rows);
                holders.insert(holder);
            }
        }
        let sessions = self.live.clone();
        self.archives.push(Archive {
            sessions,
            holders,
            rows,
        });
    }

    fn restore_in_progress(&self) -> Option<usize> {
        let pieces = &self.shards[0].tables().restore_pieces;
        pieces.get(&0u64.to_be_bytes())?.restore.parse().ok()
    }

    fn give_up_restore(&mut self) {
        self.restore_steps.clear();
        if let Some(id) = self.restore_in_progress() {
            self.ended.extend(&self.restores[id].holders);
            let abort = RestoreStep::Abort { id: id.to_string() };
            self.apply_in_first(RecordOp::Restore(abort).encode());
        }
    }

    /// Begins a restore, takes its next switch, or gives it up.
    fn restore(&mut self) {
        let Some((shard, switch)) = self.restore_steps.pop_front() else {
            return self.begin_restore();
        };
        let archive = self.restores.last().expect("it has steps");
        (self.ended).extend(archive.holders.difference(&archive.sessions));
        match shard {
            _ if self.draw.chance(200) => self.give_up_restore(),
            0 => {
                self.apply_in_first(switch);
                self.apply_in_first(registration());
            }
            _ => drop(self.shards[shard].apply(switch)),
        }
    }

    fn begin_restore(&mut self) {
        self.give_up_restore();
        // As the router, which waits for the outbox before it opens a restore.
        let has_begun = |shard: &Shard| inbox::cursor(shard.tables()) != Cursor::default();
        if self.archives.is_empty() || !self.shards[1..].iter().all(has_begun) {
            return;
        }
        let (archive, id) = (self.draw.pick(&self.archives), self.restores.len());
        for (at, shard) in self.shards.iter_mut().enumerate() {
            let open = piecewise::Step::Open {
                id: id.to_string(),
                last_index: 1,
                cluster_index: 1,
                reserve: 10 * EVENTS as u64,
            };
            let load = piecewise::Step::Load {
                id: id.to_string(),
                number: 1,
                bytes: archive.rows[at].clone(),
            };
            let switch = piecewise::Step::Switch {
                id: id.to_string(),
                pieces: 1,
                servers: Vec::new(),
            };
            for step in [open, load] {
                assert_eq!(shard.apply(step.encode()), Outcome::Done { ok: true });
            }
            self.restore_steps.push_front((at, switch.encode()));
        }
        self.restores.push(archive.clone());
    }

    /// Checks the shards if the outbox is delivered, and returns whether it is.
    fn check(&mut self) -> Result<bool, Broken> {
        let state = outbox::get(self.shards[0].tables()).unwrap_or_default();
        let is_settled = |shard: &Shard| {
            let cursor = inbox::cursor(shard.tables());
            cursor.restore.is_none() && cursor.set_after.is_none()
        };
        let is_delivered = self.is_open
            && state.delivered >= state.awaited()
            && self.shards.iter().all(is_settled);
        if !is_delivered {
            return Ok(false);
        }
        self.ended.clear();
        self.check_holders()?;
        for (at, shard) in self.shards.iter().enumerate().skip(1) {
            let knows = |it: &u64| inbox::known(shard.tables(), &it.to_string()).is_some();
            let known: BTreeSet<u64> = (0..self.created).filter(knows).collect();
            if known != self.live {
                return Err(format!(
                    "shard {at} knows the sessions {known:?}, and {:?} live",
                    self.live
                ));
            }
        }
        Ok(true)
    }

    fn check_holders(&self) -> Result<(), Broken> {
        for (at, shard) in self.shards.iter().enumerate() {
            let mut holders = shard.holders().into_iter();
            if let Some((key, holder)) = holders.find(|(_, it)| !self.live.contains(it)) {
                return Err(format!(
                    "key {key} of shard {at} stays with session {holder}, which has ended"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use curia_fault::mutant::{self, Mutant};

    #[test]
    fn the_shipped_rules_pass() {
        for seed in 1..=100 {
            assert_eq!(super::run(seed), Ok(()), "seed {seed}");
        }
    }

    #[test]
    fn each_mutant_of_the_outbox_is_found() {
        for planted in [
            Mutant::OutboxAppliedTwice,
            Mutant::OutboxOutOfOrder,
            Mutant::EndLostAtElection,
            Mutant::EndLostInRecovery,
            Mutant::EndLostBetweenSwitches,
            Mutant::SetReleasesRestoredLocks,
        ] {
            mutant::choose(Some(planted));
            let found = (1..=300).find_map(|seed| Some((seed, super::run(seed).err()?)));
            mutant::choose(None);
            println!("{planted:?}: {found:?}");
            assert!(found.is_some(), "{planted:?}");
        }
    }
}
