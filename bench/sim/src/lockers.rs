//! Simulated clients that take locks, renew sessions and let them expire.
//!
//! *Lockers* use a shard of their own, which the KV checkers do not see: their sessions have short TTLs
//! and their locks have lock-delays, so ownership depends on time. Each locker creates a session,
//! acquires and releases contended locks, renews in time or too late, and occasionally goes silent and
//! starts over. Lockers stop with the other clients; the sessions they leave behind must expire.
//!
//! [`checker::locks`](curia_checker::locks) checks the responses they received, and
//! [`session_checks`](super::session_checks) checks the servers' state.

use bytes::Bytes;
use curia_fsm::{
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
};
use curia_shard::Ticket;
use curia_state::records::Session;
use wire::{Command, KvCommand, KvVerb, ShardId};

use super::{
    clients::Body,
    lock_shards::Senders,
    plan::{MS, Plan},
    random::Draw,
    workload::NODE,
    world::{Happening, World},
};
use curia_checker::{
    Answer,
    locks::{LockAnswer, LockCall, LockHistory, LockOperation, Terms},
};

/// How many locks their shard has.
pub const LOCKS: usize = 3;
/// TTLs that sessions have, ms.
const TTLS_MS: [u64; 4] = [100, 200, 500, 1000];
/// Lock-delays, ms.
const DELAYS_MS: [u64; 4] = [0, 20, 100, 400];

/// One of them.
#[derive(Clone, Copy, Debug, Default)]
struct Locker {
    /// Its session, which may be gone.
    session: Option<usize>,
    aim: usize,
}

/// All of them.
pub struct Lockers {
    /// Where they are, if this world has any.
    pub shard: Option<ShardId>,
    /// What they were told.
    pub history: LockHistory,
    /// Requests of each operation.
    pub tickets: Vec<(usize, Ticket)>,
    /// The senders of the session outbox, if there are [other shards](super::lock_shards).
    pub senders: Senders,
    lockers: Vec<Locker>,
    draw: Draw,
}

/// Id of a session.
pub fn id(session: usize) -> String {
    format!("10c4e200-0000-4000-8000-{session:012x}")
}

/// Key of a lock.
pub fn key(lock: usize) -> String {
    format!("lock/{lock}")
}

fn command(verb: KvVerb, lock: usize, session: usize) -> Bytes {
    let (key, id) = (key(lock), id(session));
    let command = KvCommand {
        verb,
        key: key.as_bytes(),
        value: b"",
        flags: 0,
        index: 0,
        session: id.as_bytes(),
    };
    Command::Kv(command).encode()
}

impl Lockers {
    /// As the plan has them.
    pub fn new(plan: &Plan) -> Self {
        let mut draw = Draw::new(plan.seed, 8);
        let count = draw.within(2, 5) as usize;
        let fastest = plan.drift_ppm.iter().copied().max().unwrap_or(0);
        let lockers = match plan.lock_shard {
            Some(_) => vec![Locker::default(); count],
            None => Vec::new(),
        };
        Self {
            shard: plan.lock_shard.map(ShardId),
            history: LockHistory {
                fastest_ppm: fastest.max(0) as u64,
                ..LockHistory::default()
            },
            tickets: Vec::new(),
            senders: Senders::new(),
            lockers,
            draw,
        }
    }

    /// When each begins, ns.
    pub fn begin_ns(&mut self) -> Vec<u64> {
        let draw = &mut self.draw;
        self.lockers.iter().map(|_| draw.below(200 * MS)).collect()
    }

    /// What a locker asks for next.
    fn choose(&mut self, at: usize, locks: usize) -> (usize, LockCall) {
        let draw = &mut self.draw;
        let lock = draw.below(locks as u64) as usize;
        match (self.lockers[at].session, draw.below(100)) {
            (Some(session), 0..30) => (session, LockCall::Acquire(lock)),
            (Some(session), 30..42) => (session, LockCall::Release(lock)),
            (Some(session), 42..88) => (session, LockCall::Renew),
            (Some(session), 88..93) => (session, LockCall::End),
            // It forgets the one it has, which dies of it.
            _ => {
                let terms = Terms {
                    ttl_ns: draw.pick(&TTLS_MS) * MS,
                    delay_ns: draw.pick(&DELAYS_MS) * MS,
                };
                self.history.sessions.push(terms);
                let session = self.history.sessions.len() - 1;
                self.lockers[at].session = Some(session);
                (session, LockCall::Begin)
            }
        }
    }

    fn encode(&self, session: usize, call: LockCall) -> Bytes {
        let terms = self.history.sessions[session];
        let op = match call {
            LockCall::Acquire(lock) => return command(KvVerb::Lock, lock, session),
            LockCall::Release(lock) => return command(KvVerb::Unlock, lock, session),
            LockCall::Begin => SessionVerb::Create,
            LockCall::Renew => SessionVerb::Renew,
            LockCall::End => SessionVerb::Destroy,
        };
        let session = Session {
            id: id(session),
            node: NODE.to_owned(),
            ttl_ms: terms.ttl_ns / MS,
            lock_delay: terms.delay_ns,
            ..Session::default()
        };
        RecordOp::Session(SessionRequest { op, session }).encode()
    }
}

impl World {
    /// A locker asks for its next thing, for as long as clients do.
    pub(super) fn lock(&mut self, at: usize) {
        if self.clients.have_called(&self.plan) {
            return;
        }
        let (session, call) = self.lockers.choose(at, self.plan.locks());
        let bytes = self.lockers.encode(session, call);
        let operations = &mut self.lockers.history.operations;
        operations.push(LockOperation {
            session,
            call,
            called_ns: self.now_ns,
            answer: None,
        });
        let body = Body::Lock(at, operations.len() - 1, bytes);
        let aim = self.lockers.lockers[at].aim;
        let patience_ns = self.lockers.draw.within(200 * MS, 1000 * MS);
        self.ask_for(self.plan.shard_for(call), aim, body, patience_ns);
    }

    /// What became of it; `None` if nobody knows, or nothing did.
    pub(super) fn locked(&mut self, at: usize, operation: usize, answer: Option<Answer>) {
        let lockers = &mut self.lockers;
        let operation = &mut lockers.history.operations[operation];
        operation.answer = match answer {
            Some(Answer::Done { ok, index }) => Some(LockAnswer {
                at_ns: self.now_ns,
                ok,
                index,
            }),
            _ => None,
        };
        let locker = &mut lockers.lockers[at];
        match (operation.call, operation.answer) {
            // Gone, as far as it knows.
            (LockCall::End, _) | (LockCall::Renew, Some(LockAnswer { ok: false, .. })) => {
                locker.session = None;
            }
            (_, None) => {
                locker.aim = lockers.draw.below(self.servers.len() as u64) as usize;
            }
            _ => {}
        }
        let ttl_ns = lockers.history.sessions[operation.session].ttl_ns;
        let think_ns = lockers.draw.below(ttl_ns / 2);
        self.queue.at(self.now_ns + think_ns, Happening::Lock(at));
    }
}
