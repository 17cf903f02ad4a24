//! Simulated clients that restore snapshot archives, and the check of their outcome.
//!
//! *Restorers* use a shard of their own. Each restores one archive after another as `PUT /v1/snapshot`
//! does: `Open`, the pieces, `Switch`, each retried until it is answered. Between the steps they write keys.
//! Restores overlap, leaders change between two pieces, and Raft snapshots are taken of the staged state.
//!
//! | subject | must match a model's replay of the log |
//! |---|---|
//! | every observed state of a server | its keys, with their values and indexes |
//! | each response | its result and its index |

use std::collections::BTreeMap;

use bytes::Bytes;
use curia_fsm::{
    records::RecordOp,
    restore::{RestoreStep, piecewise, stage},
};
use curia_shard::Ticket;
use curia_state::{KvRow, schema::Kvs};
use wire::{Command, Index, KvCommand, KvRowRef, KvVerb, ShardId};

use super::{
    clients::Body,
    plan::{Fault, MS, Plan},
    random::Draw,
    recorder::{Broken, Shard},
    world::{Happening, World},
};
use crate::verify::checker::{Answer, Row};

/// How many there are.
pub const RESTORERS: usize = 2;
/// Pieces of each archive.
const PIECES: u64 = 3;
/// Number of different keys.
const KEYS: u64 = 9;

/// Value, create index and modify index of each key.
type Keys = BTreeMap<String, (String, u64, u64)>;

/// A command of a restorer.
#[derive(Clone, Copy, Debug)]
enum Request {
    Step(Step),
    /// Sets a key to a value that many archives have, or to one that none has.
    Set {
        key: u64,
        is_common: bool,
    },
    Delete {
        key: u64,
    },
}

/// A step of the restore of an archive: 0 opens it, then come the pieces, then the switch.
#[derive(Clone, Copy, Debug)]
struct Step {
    archive: u64,
    number: u64,
}

/// One restorer.
struct Restorer {
    next: Step,
    /// Its last request.
    asked: (Request, Ticket),
}

/// All of them.
pub struct Restorers {
    all: [Restorer; RESTORERS],
    /// Every request. If it was answered, its index; `None` for a refusal.
    asked: BTreeMap<Ticket, (Request, Option<Option<u64>>)>,
    /// The keys at each log index at which a state was observed.
    seen: BTreeMap<Index, Keys>,
    /// Only then can a leader think that a restore was left for minutes, and abort it.
    clocks_jump: bool,
    draw: Draw,
}

fn key_name(key: u64) -> String {
    format!("p{}/{key}", key % 3)
}

fn value(is_common: bool, other: u64) -> String {
    (if is_common { 0 } else { other }).to_string().repeat(40)
}

/// An archive's last index. Every third is above the cluster's, unless a later one was restored first.
fn last_index(archive: u64) -> u64 {
    match archive % 3 {
        1 => archive << 32,
        _ => 2,
    }
}

/// The indexes that an archive's restore reserves; for some, too few for concurrent writes.
fn reserve(archive: u64) -> u64 {
    match archive % 5 {
        0 => PIECES + 2,
        _ => 1000,
    }
}

/// The keys of an archive, some of them the same in many.
fn keys(archive: u64) -> Keys {
    let mut draw = Draw::new(archive, 41);
    let mut keys = Keys::new();
    for key in 0..KEYS {
        if key == archive % KEYS || draw.chance(600) {
            let modified = last_index(archive) - draw.below(2);
            let row = (value(draw.chance(500), archive), 1, modified);
            keys.insert(key_name(key), row);
        }
    }
    keys
}

impl Request {
    fn encode(self) -> Bytes {
        let (verb, key, value) = match self {
            Self::Step(step) => return step.command().encode(),
            Self::Set { key, is_common } => (KvVerb::Set, key, value(is_common, u64::MAX)),
            Self::Delete { key } => (KvVerb::Delete, key, String::new()),
        };
        let key = key_name(key);
        let kv = KvCommand {
            verb,
            key: key.as_bytes(),
            value: value.as_bytes(),
            flags: 0,
            index: 0,
            session: b"",
        };
        Command::Kv(kv).encode()
    }
}

impl Step {
    fn command(self) -> piecewise::Step {
        let mut rows = Vec::new();
        for (key, (value, created, modified)) in keys(self.archive) {
            let row = KvRowRef {
                key: key.as_bytes(),
                value: value.as_bytes(),
                flags: 0,
                create_index: Index(created),
                modify_index: Index(modified),
                lock_index: 0,
                session: b"",
            };
            stage::<Kvs>(&KvRow::new(row, &mut Vec::new()), &mut rows);
        }
        let (id, number) = (self.archive.to_string(), self.number);
        let end_of = |piece: u64| rows.len() * piece as usize / PIECES as usize;
        match number {
            0 => piecewise::Step::Open {
                id,
                last_index: last_index(self.archive),
                cluster_index: 0,
                reserve: reserve(self.archive),
            },
            1..=PIECES => {
                let bytes = rows[end_of(number - 1)..end_of(number)].to_vec();
                piecewise::Step::Load { id, number, bytes }
            }
            _ => piecewise::Step::Switch {
                id,
                pieces: PIECES,
                servers: Vec::new(),
            },
        }
    }
}

/// What the requests come to. Unlike the state machine, it compares the keys at the switch.
#[derive(Default)]
struct Model {
    keys: Keys,
    offset: u64,
    restored: u64,
    restores: u64,
    staged: Option<Staged>,
}

struct Staged {
    archive: u64,
    pieces: u64,
    /// The index of the switch, unless the archive's indexes are kept.
    reserved: Option<u64>,
}

impl Model {
    /// Applies a request at a log index. Returns the index that its client sees; `None` if it is refused.
    fn apply(&mut self, log_index: u64, request: Request) -> Option<u64> {
        let index = log_index + self.offset;
        match request {
            Request::Step(step) => self.step(index, step)?,
            Request::Set { key, is_common } => {
                self.set(key_name(key), value(is_common, u64::MAX), index)
            }
            Request::Delete { key } => drop(self.keys.remove(&key_name(key))),
        }
        Some(log_index + self.offset)
    }

    fn set(&mut self, key: String, value: String, index: u64) {
        let row = self
            .keys
            .entry(key)
            .or_insert((String::new(), index, index));
        if row.0 != value {
            (row.0, row.2) = (value, index);
        }
    }

    fn step(&mut self, index: u64, Step { archive, number }: Step) -> Option<()> {
        let staged = self.staged.as_mut().filter(|it| it.archive == archive);
        match (number, staged) {
            _ if self.restored == archive => {}
            (0, Some(_)) => {}
            (0, None) => {
                let is_ahead = index > last_index(archive);
                self.staged = Some(Staged {
                    archive,
                    pieces: 0,
                    reserved: is_ahead.then_some(index + reserve(archive)),
                });
            }
            (_, None) => return None,
            (_, Some(it)) if number > it.pieces + 1 => return None,
            (_, Some(it)) if it.reserved.is_some_and(|reserved| index > reserved) => return None,
            (1..=PIECES, Some(it)) => it.pieces = it.pieces.max(number),
            (_, Some(it)) => {
                let reserved = it.reserved;
                self.switch(index, archive, reserved);
            }
        }
        Some(())
    }

    fn switch(&mut self, index: u64, archive: u64, reserved: Option<u64>) {
        let wanted = keys(archive);
        match reserved {
            None => self.keys = wanted,
            Some(reserved) => {
                self.keys.retain(|key, _| wanted.contains_key(key));
                for (key, (value, ..)) in wanted {
                    self.set(key, value, reserved);
                }
            }
        }
        self.offset += reserved.unwrap_or(index.max(last_index(archive) + 1)) - index;
        (self.restored, self.staged) = (archive, None);
        self.restores += 1;
    }
}

impl Restorers {
    /// Before their first step.
    pub fn new(plan: &Plan) -> Self {
        let restorer = |at: usize| {
            let (archive, number) = (at as u64 + 1, 0);
            let next = Step { archive, number };
            let asked = (Request::Step(next), Ticket(0));
            Restorer { next, asked }
        };
        Self {
            all: std::array::from_fn(restorer),
            asked: BTreeMap::new(),
            seen: BTreeMap::new(),
            clocks_jump: plan.has(Fault::ClockJump),
            draw: Draw::new(plan.seed, 43),
        }
    }

    /// A request of a restorer leaves.
    pub fn asks(&mut self, at: usize, ticket: Ticket) {
        let asked = &mut self.all[at].asked;
        asked.1 = ticket;
        self.asked.insert(ticket, (asked.0, None));
    }

    /// A server has these keys at this log index. Digests show that all servers have the same.
    pub fn look(&mut self, index: Index, rows: BTreeMap<String, Row>) {
        let rows = rows.into_iter();
        let keys = rows.map(|(key, row)| (key, (row.value, row.create_index, row.modify_index)));
        self.seen.insert(index, keys.collect());
    }

    /// Holds answers and states against the log. Returns how many archives were restored.
    pub fn judge(&self, log: &Shard) -> Result<u64, Broken> {
        let mut decided = BTreeMap::new();
        for (ticket, (request, told)) in &self.asked {
            match log.decided(ticket.0) {
                Some(index) => drop(decided.insert(index, (*request, *told))),
                // A leader that has not applied the feature level refuses a step without proposing it.
                None if told.flatten().is_none() => {}
                None => {
                    return Err(format!(
                        "restores: {request:?} is answered, and not in the log"
                    ));
                }
            }
        }
        let mut model = Model::default();
        for index in (2..=log.last().0).map(Index) {
            if let Some((request, told)) = decided.remove(&index) {
                let due = model.apply(index.0, request);
                if told.is_some_and(|told| told != due) {
                    return Err(format!(
                        "restores: {request:?} at log index {index} is answered with {told:?}, not {due:?}"
                    ));
                }
            } else {
                model.staged.take_if(|staged| {
                    let id = staged.archive.to_string();
                    let abort = RecordOp::Restore(RestoreStep::Abort { id });
                    self.clocks_jump && log.holds(index, &abort.encode())
                });
            }
            if self.seen.get(&index).is_some_and(|it| *it != model.keys) {
                return Err(format!(
                    "restores: the keys at log index {index} are not those of archive {} and the writes since",
                    model.restored
                ));
            }
        }
        Ok(model.restores)
    }
}

impl World {
    /// A restorer takes its next step or writes a key, for as long as clients ask.
    pub(super) fn restore(&mut self, at: usize) {
        let (Some(ShardId(shard)), false) = (
            self.plan.restore_shard,
            self.clients.have_called(&self.plan),
        ) else {
            return;
        };
        let Restorers { all, draw, .. } = &mut self.restorers;
        let (key, is_common) = (draw.below(KEYS), draw.chance(500));
        let request = match draw.below(8) {
            0 => Request::Delete { key },
            1 | 2 => Request::Set { key, is_common },
            _ => Request::Step(all[at].next),
        };
        all[at].asked.0 = request;
        let aim = draw.below(self.servers.len() as u64) as usize;
        self.ask_for(shard, aim, Body::Restore(at, request.encode()), 500 * MS);
    }

    /// What became of it. A step without an answer is taken again.
    pub(super) fn restored(&mut self, at: usize, answer: Option<Answer>) {
        let restorers = &mut self.restorers;
        let Restorer { next, asked } = &mut restorers.all[at];
        let (request, ticket) = *asked;
        let mut pause_ns_max = 4 * MS;
        if let Some(Answer::Done { ok, index }) = answer {
            let told = Some(ok.then_some(index));
            restorers.asked.insert(ticket, (request, told));
            match request {
                Request::Step(_) if ok && next.number <= PIECES => next.number += 1,
                Request::Step(_) => {
                    (next.archive, next.number) = (next.archive + RESTORERS as u64, 0);
                    pause_ns_max = 500 * MS;
                }
                Request::Set { .. } | Request::Delete { .. } => {}
            }
        }
        let at_ns = self.now_ns + restorers.draw.below(pause_ns_max);
        self.queue.at(at_ns, Happening::Restore(at));
    }
}
