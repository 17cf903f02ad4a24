//! Simulated clients that restore snapshot archives, and the check that a restore is atomic.
//!
//! *Restorers* use a shard of their own. Each restores one archive after another as `PUT /v1/snapshot`
//! does: `Begin`, the pieces, `Commit`, each retried until it is answered. Restores overlap, leaders
//! change between two pieces, and Raft snapshots are taken of staged data.
//!
//! | subject | invariant |
//! |---|---|
//! | every observed state of a server | it has exactly the keys of one archive |
//! | which archive that is, and each response | they match a model's replay of the steps in the log |

use std::collections::{BTreeMap, BTreeSet};

use curia_fsm::{
    records::RecordOp,
    restore::{RestoreStep, stage},
};
use curia_shard::Ticket;
use curia_state::{KvRow, schema::Kvs};
use wire::{Index, KvRowRef, ShardId};
use xxhash_rust::xxh3::xxh3_64;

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
/// The key that says which archive a state is of.
const NAME: &str = "archive";

/// A step of the restore of an archive: 0 begins, then come the pieces, then the commit.
#[derive(Clone, Copy, Debug)]
struct Step {
    archive: u64,
    number: u64,
}

/// All of them.
pub struct Restorers {
    /// What each is at, and its last request.
    at: [(Step, Ticket); RESTORERS],
    /// Every request, and whether it was carried out, if its restorer was told.
    asked: BTreeMap<Ticket, (Step, Option<bool>)>,
    /// Which archive the state was of at an index.
    seen: BTreeSet<(Index, u64)>,
    /// Only then can a leader think that a restore was left for minutes, and abort it.
    clocks_jump: bool,
    draw: Draw,
}

/// The keys of an archive, some of them the same in many; archive 0 is the empty state.
fn keys(archive: u64) -> BTreeMap<String, String> {
    if archive == 0 {
        return BTreeMap::new();
    }
    let mut draw = Draw::new(archive, 41);
    let mut keys = BTreeMap::from([(NAME.to_owned(), archive.to_string())]);
    for key in 0..9 {
        if draw.chance(600) {
            let value = draw.pick(&[0, archive]).to_string().repeat(40);
            keys.insert(format!("p{}/{key}", key % 3), value);
        }
    }
    keys
}

impl Step {
    fn command(self) -> RestoreStep {
        let mut rows = Vec::new();
        for (key, value) in keys(self.archive) {
            let row = KvRowRef {
                key: key.as_bytes(),
                value: value.as_bytes(),
                flags: 0,
                create_index: Index(1),
                modify_index: Index(1),
                lock_index: 0,
                session: b"",
            };
            stage::<Kvs>(&KvRow::new(row, &mut Vec::new()), &mut rows);
        }
        let (id, number) = (self.archive.to_string(), self.number);
        let end_of = |piece: u64| rows.len() * piece as usize / PIECES as usize;
        match number {
            0 => RestoreStep::Begin { id },
            1..=PIECES => {
                let bytes = rows[end_of(number - 1)..end_of(number)].to_vec();
                RestoreStep::Stage { id, number, bytes }
            }
            _ => RestoreStep::Commit {
                id,
                pieces: PIECES,
                digest: xxh3_64(&rows),
                servers: Vec::new(),
                last_index: 1,
            },
        }
    }
}

/// What the steps come to.
#[derive(Default)]
struct Model {
    restored: u64,
    staged: Option<(u64, BTreeSet<u64>)>,
}

impl Model {
    /// Whether a step is carried out.
    fn apply(&mut self, Step { archive, number }: Step) -> bool {
        let staged = self.staged.as_mut().filter(|(of, _)| *of == archive);
        match (number, staged) {
            (0, _) => self.staged = Some((archive, BTreeSet::new())),
            (1..=PIECES, Some((_, pieces))) => drop(pieces.insert(number)),
            (1..=PIECES, None) => return false,
            _ if self.restored == archive => {}
            (_, Some((_, pieces))) if pieces.len() as u64 == PIECES => {
                (self.restored, self.staged) = (archive, None);
            }
            _ => return false,
        }
        true
    }
}

impl Restorers {
    /// Before their first step.
    pub fn new(plan: &Plan) -> Self {
        let first = |at: usize| Step {
            archive: at as u64 + 1,
            number: 0,
        };
        Self {
            at: std::array::from_fn(|at| (first(at), Ticket(0))),
            asked: BTreeMap::new(),
            seen: BTreeSet::new(),
            clocks_jump: plan.has(Fault::ClockJump),
            draw: Draw::new(plan.seed, 43),
        }
    }

    /// A request of a restorer leaves.
    pub fn asks(&mut self, at: usize, ticket: Ticket) {
        self.at[at].1 = ticket;
        self.asked.insert(ticket, (self.at[at].0, None));
    }

    /// A server has these keys at this index.
    pub fn look(&mut self, index: Index, rows: BTreeMap<String, Row>) -> Result<(), Broken> {
        let archive = rows.get(NAME).and_then(|row| row.value.parse().ok());
        let archive = archive.unwrap_or(0);
        self.seen.insert((index, archive));
        let found = rows.into_iter().map(|(key, row)| (key, row.value));
        match found.eq(keys(archive)) {
            true => Ok(()),
            false => Err(format!(
                "restores: the keys at index {index} are not those of archive {archive}"
            )),
        }
    }

    /// Holds answers and states against the log. Returns how many archives were restored.
    pub fn judge(&self, log: &Shard) -> Result<u64, Broken> {
        let mut decided = BTreeMap::new();
        for (ticket, (step, told)) in &self.asked {
            match log.decided(ticket.0) {
                Some(index) => drop(decided.insert(index, (*step, *told))),
                None if told.is_some() => {
                    return Err(format!(
                        "restores: {step:?} is answered, and not in the log"
                    ));
                }
                None => {}
            }
        }
        let (mut model, mut states) = (Model::default(), BTreeMap::new());
        for index in (2..=log.last().0).map(Index) {
            let Some((step, told)) = decided.remove(&index) else {
                model.staged.take_if(|(archive, _)| {
                    let abort = RestoreStep::Abort {
                        id: archive.to_string(),
                    };
                    self.clocks_jump && log.holds(index, &RecordOp::Restore(abort).encode())
                });
                continue;
            };
            let before = model.restored;
            if told == Some(!model.apply(step)) {
                return Err(format!(
                    "restores: {step:?} at index {index} is wrongly answered with {told:?}"
                ));
            }
            if model.restored != before {
                states.insert(index, model.restored);
            }
        }
        for (index, archive) in &self.seen {
            let due = states
                .range(..=index)
                .next_back()
                .map_or(0, |(_, due)| *due);
            if *archive != due {
                return Err(format!(
                    "restores: the state at index {index} is of archive {archive}, not of {due}"
                ));
            }
        }
        Ok(states.len() as u64)
    }
}

impl World {
    /// A restorer takes its next step, for as long as clients ask.
    pub(super) fn restore(&mut self, at: usize) {
        let (Some(ShardId(shard)), false) = (
            self.plan.restore_shard,
            self.clients.have_called(&self.plan),
        ) else {
            return;
        };
        let command = RecordOp::Restore(self.restorers.at[at].0.command()).encode();
        let aim = self.restorers.draw.below(self.servers.len() as u64) as usize;
        self.ask_for(shard, aim, Body::Restore(at, command), 500 * MS);
    }

    /// What became of it. Without an answer it is said again.
    pub(super) fn restored(&mut self, at: usize, answer: Option<Answer>) {
        let restorers = &mut self.restorers;
        let (step, ticket) = &mut restorers.at[at];
        let mut pause_ns_max = 4 * MS;
        if let Some(Answer::Done { ok, .. }) = answer {
            restorers.asked.insert(*ticket, (*step, Some(ok)));
            if ok && step.number <= PIECES {
                step.number += 1;
            } else {
                (step.archive, step.number) = (step.archive + RESTORERS as u64, 0);
                pause_ns_max = 500 * MS;
            }
        }
        let at_ns = self.now_ns + restorers.draw.below(pause_ns_max);
        self.queue.at(at_ns, Happening::Restore(at));
    }
}
