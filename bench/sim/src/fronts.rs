//! The fronts of a simulated server, which run the shipped bookkeeping of [`curia_shard::crossing`].
//!
//! A request arrives at a front or at the shards' own executor. Batches travel between them in order and with
//! delays, and a front sometimes stands still. The shards know a request by the ticket that the [`Callee`] gives
//! it; everything else in the simulator knows it by its client's ticket.

use std::mem;

use ahash::{AHashMap, AHashSet};
use curia_shard::{
    Answered, Event, Request, Ticket,
    crossing::{Batches, Call, CallId, Callee, Caller, Origin},
};
use wire::{Failure, FailureKind, ShardId};

use super::{
    plan::{Fault, MS, Plan},
    random::Draw,
    recorder::Broken,
    world::{Happening, World},
};

/// The executor of all shards.
const SHARDS_EXECUTOR: u16 = 0;
/// Of a thousand requests to a server with fronts, those that its shards' executor takes itself.
const LOCAL: u32 = 100;
/// Of a thousand runs with small limits, those in which the shards take few requests at a time.
const OVERLOADED: u32 = 300;
/// Longest time for which a batch stays open, ns.
const OPEN_NS_MAX: u64 = MS / 4;
/// Longest way of a batch, ns.
const WAY_NS_MAX: u64 = MS / 10;
/// Of a thousand batches in a run with pauses, those before which their front stands still.
const PAUSES: u32 = 2;

/// What happens between a front and the shards' executor.
pub enum Crossing {
    /// The front sends its open batch.
    Flush,
    /// Its calls arrive.
    Calls(Vec<Call>),
    /// Its answers arrive.
    Answers(Vec<(CallId, Answered)>),
}

struct Front {
    /// Its responders are clients' tickets.
    caller: Caller<Ticket>,
    flush_is_due: bool,
    /// When its last batch of calls arrives, and its last batch of answers.
    calls_ns: u64,
    answers_ns: u64,
}

/// How a blocking query is cancelled.
enum Handle {
    Local(ShardId, Ticket),
    Crossing(u16, CallId),
}

/// The requests under way in one process.
pub struct Fronts {
    draw: Draw,
    fronts: Vec<Front>,
    callee: Callee<()>,
    answers: Batches<(CallId, Answered)>,
    /// The load from which requests are refused.
    load_max: usize,
    /// By the client's ticket.
    blocking: AHashMap<Ticket, Handle>,
    /// The client's ticket of each call, and of each of the shards' tickets.
    calls: AHashMap<(u16, CallId), Ticket>,
    pub(super) tickets: AHashMap<Ticket, Ticket>,
    /// Clients' tickets of the queries whose cancellation has reached the shards' executor.
    cancelled: AHashSet<Ticket>,
}

impl Fronts {
    /// Zero to four fronts, as the seed and the number of the process say.
    pub fn new(plan: &Plan, process: u64) -> Self {
        let mut limits = Draw::new(plan.seed, 101);
        let batch_max = *limits.pick(&[1, 2, 2, 3, 8, 64]);
        let load_max = match plan.has(Fault::SmallLimits) && limits.chance(OVERLOADED) {
            true => limits.spread(8, 64) as usize,
            false => usize::MAX,
        };
        let mut draw = Draw::new(limits.next() ^ process, 103);
        let front = |_| Front {
            caller: Caller::new(batch_max),
            flush_is_due: false,
            calls_ns: 0,
            answers_ns: 0,
        };
        Self {
            fronts: (0..draw.within(0, 4)).map(front).collect(),
            draw,
            callee: Callee::default(),
            answers: Batches::new(batch_max),
            load_max,
            blocking: AHashMap::new(),
            calls: AHashMap::new(),
            tickets: AHashMap::new(),
            cancelled: AHashSet::new(),
        }
    }

    /// The client's ticket of the request that the shards know by `ticket`.
    pub fn client_ticket(&self, ticket: Ticket) -> Ticket {
        self.tickets[&ticket]
    }
}

/// Spreads requests over a few tokens and addresses, so that queues take turns.
fn client_of(ticket: Ticket) -> curia_shard::ClientId {
    curia_shard::ClientId::new((ticket.0 % 2) as u32, (ticket.0 % 3) as u32, 0)
}

impl World {
    /// A request reaches a server that is up.
    pub(super) fn accept(&mut self, at: usize, ticket: Ticket, shard: ShardId, request: Request) {
        let state = &mut self.servers[at].fronts;
        if state.callee.load() >= state.load_max {
            let why = Failure::new(FailureKind::Busy, "too many requests in flight");
            let refusal = Answered {
                ticket,
                result: Err(why),
                proof: curia_shard::Proof::None,
            };
            return self.respond(at, refusal);
        }
        let waits = matches!(&request, Request::Read(query) if query.waits());
        if state.fronts.is_empty() || state.draw.chance(LOCAL) {
            let (own, event) =
                state
                    .callee
                    .ask(Origin::Local(()), client_of(ticket), shard, request);
            if waits {
                state.blocking.insert(ticket, Handle::Local(shard, own));
            }
            return self.post_request(at, ticket, event);
        }
        let front = state.draw.below(state.fronts.len() as u64) as u16;
        let caller = &mut state.fronts[usize::from(front)].caller;
        let (id, full) = caller.ask(SHARDS_EXECUTOR, client_of(ticket), shard, request, ticket);
        state.calls.insert((front, id), ticket);
        if waits {
            state.blocking.insert(ticket, Handle::Crossing(front, id));
        }
        self.counts.crossed += 1;
        self.queued(at, front, full);
    }

    /// A client has hung up. As in production, only a blocking query is cancelled.
    pub(super) fn cancel(&mut self, at: usize, ticket: Ticket) {
        let state = &mut self.servers[at].fronts;
        match state.blocking.remove(&ticket) {
            None => return,
            Some(Handle::Local(shard, own)) => {
                state.callee.finish(own);
                state.cancelled.insert(ticket);
                let tickets = vec![own];
                self.post(at, Event::Cancel { shard, tickets });
            }
            Some(Handle::Crossing(front, id)) => {
                let caller = &mut state.fronts[usize::from(front)].caller;
                let (_, full) = caller.cancel(SHARDS_EXECUTOR, id).expect("it is pending");
                self.queued(at, front, full);
            }
        }
        self.waiting.remove(&ticket);
    }

    fn queued(&mut self, at: usize, front: u16, full: Option<Vec<Call>>) {
        let state = &mut self.servers[at].fronts;
        if let Some(batch) = full {
            self.send_calls(at, front, batch);
        } else if !mem::replace(&mut state.fronts[usize::from(front)].flush_is_due, true) {
            let at_ns = self.now_ns + self.front_delay(at, OPEN_NS_MAX);
            self.cross_at(at_ns, at, front, Crossing::Flush);
        }
    }

    /// At most `usual_ns`, unless the front stands still.
    fn front_delay(&mut self, at: usize, usual_ns: u64) -> u64 {
        let draw = &mut self.servers[at].fronts.draw;
        match self.plan.has(Fault::Pause) && !self.calm && draw.chance(PAUSES) {
            true => draw.spread(MS, 300 * MS),
            false => draw.below(usual_ns),
        }
    }

    fn cross_at(&mut self, at_ns: u64, at: usize, front: u16, what: Crossing) {
        let boot = self.servers[at].boot;
        self.queue
            .at(at_ns, Happening::Cross(at, boot, front, what));
    }

    fn send_calls(&mut self, at: usize, front: u16, batch: Vec<Call>) {
        let state = &mut self.servers[at].fronts;
        let last_ns = &mut state.fronts[usize::from(front)].calls_ns;
        let at_ns = (self.now_ns + state.draw.below(WAY_NS_MAX)).max(*last_ns);
        *last_ns = at_ns;
        self.cross_at(at_ns, at, front, Crossing::Calls(batch));
    }

    fn send_answers(&mut self, at: usize, front: u16, batch: Vec<(CallId, Answered)>) {
        let at_ns = self.now_ns + self.front_delay(at, WAY_NS_MAX);
        let last_ns = &mut self.servers[at].fronts.fronts[usize::from(front)].answers_ns;
        let at_ns = at_ns.max(*last_ns);
        *last_ns = at_ns;
        self.cross_at(at_ns, at, front, Crossing::Answers(batch));
    }

    /// Carries out a step of a front of a server that is up.
    pub(super) fn cross(&mut self, at: usize, front: u16, what: Crossing) {
        let own = &mut self.servers[at].fronts.fronts[usize::from(front)];
        match what {
            Crossing::Flush => {
                own.flush_is_due = false;
                if let Some((_, batch)) = own.caller.batches.pop() {
                    self.send_calls(at, front, batch);
                }
            }
            Crossing::Calls(batch) => {
                for call in batch {
                    self.take_call(at, front, call);
                }
            }
            Crossing::Answers(batch) => {
                // The front decides whose each answer is.
                let named = batch.into_iter().filter_map(|(id, answered)| {
                    let ticket = own.caller.answered(id)?;
                    Some(Answered { ticket, ..answered })
                });
                for answered in named.collect::<Vec<_>>() {
                    self.respond(at, answered);
                }
            }
        }
    }

    fn take_call(&mut self, at: usize, front: u16, call: Call) {
        let state = &mut self.servers[at].fronts;
        let asked = match &call {
            Call::Ask(id, ..) => Some(state.calls[&(front, *id)]),
            Call::Cancel(id) => {
                state.cancelled.insert(state.calls[&(front, *id)]);
                None
            }
        };
        match (state.callee.take(front, call), asked) {
            (Some(event), Some(ticket)) => self.post_request(at, ticket, event),
            (Some(event), None) => self.post(at, event),
            (None, _) => {}
        }
    }

    /// The request with this ticket of its client reaches the shards.
    fn post_request(&mut self, at: usize, asked: Ticket, event: Event) {
        if let Event::Request { ticket, shard, .. } = event {
            let server = &mut self.servers[at];
            server.fronts.tickets.insert(ticket, asked);
            let (clock_ns, seen) = (server.clock_ns(self.now_ns), self.recorder.shard(shard));
            let position = self.chains.position(shard, at);
            self.checks.arrived(asked, seen, clock_ns, position);
        }
        self.post(at, event);
    }

    /// Hands over an answer that has its client's ticket. `own` is the shards' ticket.
    pub(super) fn hand_over(
        &mut self,
        at: usize,
        own: Ticket,
        answered: Answered,
    ) -> Result<(), Broken> {
        let state = &mut self.servers[at].fronts;
        match state.callee.finish(own) {
            Some(Origin::Local(())) => self.respond(at, answered),
            Some(Origin::Front(front, _)) if state.cancelled.contains(&answered.ticket) => {
                return Err(format!(
                    "server {at} has kept request {} after front {front} cancelled it",
                    answered.ticket.0
                ));
            }
            Some(Origin::Front(front, id)) => {
                if let Some(batch) = state.answers.push(front, (id, answered)) {
                    self.send_answers(at, front, batch);
                }
            }
            None if state.cancelled.contains(&answered.ticket) => {}
            None => return Err(format!("request {} is answered twice", answered.ticket.0)),
        }
        Ok(())
    }

    /// Sends the batches of answers that a turn has not filled.
    pub(super) fn flush_answers(&mut self, at: usize) {
        while let Some((front, batch)) = self.servers[at].fronts.answers.pop() {
            self.send_answers(at, front, batch);
        }
    }

    /// An answer leaves for its client.
    fn respond(&mut self, at: usize, answered: Answered) {
        self.servers[at].fronts.blocking.remove(&answered.ticket);
        self.waiting.remove(&answered.ticket);
        let at_ns = self.now_ns + self.time_draw.within(10_000, MS / 2);
        self.queue
            .at(at_ns, Happening::Answered(Box::new(answered)));
    }
}
