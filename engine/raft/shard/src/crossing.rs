//! The bookkeeping of calls that cross from one executor to another, in batches.
//!
//! A *front* is an executor that serves connections. Its [`Caller`] collects requests for the shards of other
//! executors, unencoded, and remembers who waits for each. The [`Callee`] of a shard's executor turns them into
//! events, and tells whose each answer is. The event loop and the simulator move the batches.
//!
//! Invariants: each call is answered exactly once, unless it is cancelled; the calls and cancellations of one front
//! keep their order; tickets rise in the order of arrival at the shard, and none is used twice.

pub mod groups;
mod ring;

use ahash::AHashMap;
use curia_budget::ClientId;
use curia_fault::mutant;
use ring::IdRing;
use wire::ShardId;

use crate::{Event, Request, Ticket};

/// Bytes of a command that count as one further request.
pub const BYTES_PER_REQUEST: usize = 4096;

/// How many requests one counts as.
pub fn weight(request: &Request) -> usize {
    match request {
        Request::Write(command) => 1 + command.bytes().len() / BYTES_PER_REQUEST,
        _ => 1,
    }
}

/// Whether a request is a blocking query.
#[inline]
fn waits(request: &Request) -> bool {
    matches!(request, Request::Read(query) if query.waits())
}

/// A front's id of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// An item of a front's batch.
#[derive(Debug)]
pub enum Call {
    /// A request for a shard of the receiver.
    Ask(CallId, ClientId, ShardId, Request),
    /// Nobody waits for this blocking query any longer.
    Cancel(CallId),
}

/// Items that collect for other executors, in order.
#[derive(Debug)]
pub struct Batches<T> {
    items_max: usize,
    /// By executor.
    open: Vec<Vec<T>>,
    /// The executors whose batch may hold items.
    begun: Vec<u16>,
}

impl<T> Batches<T> {
    /// Batches of at most `items_max`, which is at least 1.
    pub fn new(items_max: usize) -> Self {
        assert!(items_max > 0, "a batch holds an item");
        Self {
            items_max,
            open: Vec::new(),
            begun: Vec::new(),
        }
    }

    /// Adds an item. Returns the batch if it is full: it must be sent before any later one.
    #[must_use]
    pub fn push(&mut self, to: u16, item: T) -> Option<Vec<T>> {
        let at = usize::from(to);
        if self.open.len() <= at {
            self.open.resize_with(at + 1, Vec::new);
        }
        let open = &mut self.open[at];
        if open.is_empty() {
            open.reserve(self.items_max.min(8));
            self.begun.push(to);
        }
        open.push(item);
        if open.len() < self.items_max {
            return None;
        }
        self.begun.pop_if(|last| *last == to);
        Some(std::mem::take(open))
    }

    /// Takes one batch that is not full, with its receiver.
    pub fn pop(&mut self) -> Option<(u16, Vec<T>)> {
        loop {
            let to = self.begun.pop()?;
            let batch = std::mem::take(&mut self.open[usize::from(to)]);
            if !batch.is_empty() {
                return Some((to, batch));
            }
        }
    }
}

/// A front's calls under way; `R` waits for an answer.
#[derive(Debug)]
pub struct Caller<R> {
    pending: IdRing<R>,
    /// What has not been sent yet.
    pub batches: Batches<Call>,
}

impl<R> Caller<R> {
    /// A front without calls.
    pub fn new(batch_max: usize) -> Self {
        Self {
            pending: IdRing::default(),
            batches: Batches::new(batch_max),
        }
    }

    /// Queues a request for executor `to`. Returns its id, and a batch that has become full.
    #[must_use]
    pub fn ask(
        &mut self,
        to: u16,
        client: ClientId,
        shard: ShardId,
        request: Request,
        responder: R,
    ) -> (CallId, Option<Vec<Call>>) {
        let id = CallId(self.pending.insert(responder, waits(&request)));
        let mut full = self.batches.push(to, Call::Ask(id, client, shard, request));
        if mutant!(SentWriteRepeated)
            && let Some(batch) = &mut full
            && let Some(Call::Ask(.., Request::Write(command))) = batch.last()
        {
            batch.push(Call::Ask(
                id,
                client,
                shard,
                Request::Write(command.clone()),
            ));
        }
        (id, full)
    }

    /// Cancels a blocking query, unless it has been answered. Returns its responder, and a batch that has become full.
    #[must_use]
    pub fn cancel(&mut self, to: u16, id: CallId) -> Option<(R, Option<Vec<Call>>)> {
        let responder = self.pending.remove(id.0)?;
        if mutant!(CancelOvertakesCall) {
            return Some((responder, Some(vec![Call::Cancel(id)])));
        }
        Some((responder, self.batches.push(to, Call::Cancel(id))))
    }

    /// The responder of an answer that has arrived; `None` if the call was cancelled.
    pub fn answered(&mut self, id: CallId) -> Option<R> {
        self.pending.remove(id.0)
    }

    /// Number of calls without an answer.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }
}

/// Who gets the answer to a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Origin<L> {
    /// A responder on the shard's own executor.
    Local(L),
    /// A call of that front.
    Front(u16, CallId),
}

/// The requests under way in the shards of one executor; `L` is a local responder.
#[derive(Debug)]
pub struct Callee<L> {
    /// With each request's weight, which is 0 for a blocking query, and its client.
    pending: IdRing<(Origin<u64>, usize, ClientId)>,
    /// Apart from `pending`, because a responder is five times as large as the origin of a front's call.
    responders: IdRing<L>,
    /// The blocking queries of fronts.
    cancellable: AHashMap<(u16, CallId), (ShardId, Ticket)>,
    load: usize,
}

impl<L> Default for Callee<L> {
    fn default() -> Self {
        Self {
            pending: IdRing::default(),
            responders: IdRing::default(),
            cancellable: AHashMap::new(),
            load: 0,
        }
    }
}

impl<L> Callee<L> {
    /// Registers a request. Returns its ticket, and the event for the core.
    #[inline]
    pub fn ask(
        &mut self,
        origin: Origin<L>,
        client: ClientId,
        shard: ShardId,
        request: Request,
    ) -> (Ticket, Event) {
        let waits = waits(&request);
        let origin = match origin {
            Origin::Local(responder) => Origin::Local(self.responders.insert(responder, waits)),
            Origin::Front(front, id) => Origin::Front(front, id),
        };
        let cancellable = match origin {
            Origin::Front(front, id) if waits => Some((front, id)),
            _ => None,
        };
        let weight = if waits { 0 } else { weight(&request) };
        self.load += weight;
        let ticket = Ticket(self.pending.insert((origin, weight, client), waits));
        if let Some(call) = cancellable {
            self.cancellable.insert(call, (shard, ticket));
        }
        let event = Event::Request {
            ticket,
            client,
            shard,
            request,
        };
        (ticket, event)
    }

    /// Takes an item of a front's batch. Returns the event for the core; a late cancellation has none.
    pub fn take(&mut self, front: u16, call: Call) -> Option<Event> {
        match call {
            Call::Ask(id, client, shard, request) => {
                Some(self.ask(Origin::Front(front, id), client, shard, request).1)
            }
            Call::Cancel(id) => {
                let (shard, ticket) = self.cancellable.remove(&(front, id))?;
                self.pending.remove(ticket.0);
                let tickets = vec![ticket];
                Some(Event::Cancel { shard, tickets })
            }
        }
    }

    /// Ends a request that the core has answered, or that its local responder cancels. `None` if it has ended already.
    #[inline]
    pub fn finish(&mut self, ticket: Ticket) -> Option<Origin<L>> {
        Some(self.finish_with_client(ticket)?.0)
    }

    /// As [`Self::finish`], and names the request's client.
    #[inline]
    pub fn finish_with_client(&mut self, ticket: Ticket) -> Option<(Origin<L>, ClientId)> {
        let (origin, weight, client) = self.pending.remove(ticket.0)?;
        self.load -= weight;
        match origin {
            Origin::Local(id) => Some((Origin::Local(self.responders.remove(id)?), client)),
            Origin::Front(front, id) => {
                if weight == 0 {
                    self.cancellable.remove(&(front, id));
                }
                Some((Origin::Front(front, id), client))
            }
        }
    }

    /// The [`weight`] of the requests under way, without blocking queries.
    pub fn load(&self) -> usize {
        self.load
    }

    /// Number of requests under way, with blocking queries.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use wire::{Index, Query, QueryBody, ReadMode, Wait};

    use super::*;

    const SHARD: ShardId = ShardId(0);

    fn write(bytes: usize) -> Request {
        Request::write(vec![0; bytes].into())
    }

    fn blocking() -> Request {
        Request::Read(Query {
            mode: ReadMode::Default,
            min_index: Index(0),
            wait: Wait {
                index: Index(1),
                ms: 1000,
            },
            body: QueryBody::KvGet { key: Bytes::new() },
        })
    }

    #[test]
    fn a_batch_leaves_when_it_is_full_and_the_rest_on_request() {
        let mut batches = Batches::new(2);
        let full: Vec<_> = (0..5).filter_map(|item| batches.push(3, item)).collect();
        assert_eq!(full, [[0, 1], [2, 3]]);
        assert_eq!(batches.push(1, 9), None);
        let rest: Vec<_> = std::iter::from_fn(|| batches.pop()).collect();
        assert_eq!(rest, [(1, vec![9]), (3, vec![4])]);
    }

    #[test]
    fn a_write_that_fills_a_batch_is_sent_once() {
        let mut caller = Caller::new(1);
        let (_, batch) = caller.ask(0, ClientId::default(), SHARD, write(1), ());
        assert_eq!(batch.unwrap().len(), 1);
        assert!(caller.batches.pop().is_none());
    }
    curia_fault::pins!(a_write_that_fills_a_batch_is_sent_once: SentWriteRepeated);

    #[test]
    fn a_cancellation_follows_its_call_and_leaves_nothing_behind() {
        let (mut caller, mut callee) = (Caller::new(8), Callee::<()>::default());
        let (id, _) = caller.ask(0, ClientId::default(), SHARD, blocking(), "query");
        assert_eq!(caller.cancel(0, id).unwrap().0, "query");
        assert!(caller.cancel(0, id).is_none());
        let (_, batch) = caller.batches.pop().unwrap();
        let events: Vec<_> = (batch.into_iter())
            .filter_map(|call| callee.take(5, call))
            .collect();
        let [Event::Request { ticket, .. }, Event::Cancel { tickets, .. }] = &events[..] else {
            panic!("{events:?}");
        };
        assert_eq!(tickets, &[*ticket]);
        assert_eq!(callee.finish(*ticket), None);
        assert_eq!(caller.pending() + callee.pending(), 0);
        assert!(callee.cancellable.is_empty());
    }
    curia_fault::pins!(a_cancellation_follows_its_call_and_leaves_nothing_behind: CancelOvertakesCall);

    #[test]
    fn a_cancellation_after_the_answer_does_nothing() {
        let (mut caller, mut callee) = (Caller::new(1), Callee::<()>::default());
        let (id, batch) = caller.ask(0, ClientId::default(), SHARD, blocking(), ());
        callee.take(5, batch.unwrap().remove(0));
        assert_eq!(callee.finish(Ticket(1)), Some(Origin::Front(5, id)));
        let ((), batch) = caller.cancel(0, id).unwrap();
        assert!(callee.take(5, batch.unwrap().remove(0)).is_none());
        assert!(caller.answered(id).is_none());
    }

    #[test]
    fn the_load_counts_long_commands_and_no_blocking_query() {
        let mut callee = Callee::default();
        let requests = [write(1), write(3 * BYTES_PER_REQUEST), blocking()];
        let tickets = requests.map(|request| {
            callee
                .ask(Origin::Local(()), ClientId::default(), SHARD, request)
                .0
        });
        assert_eq!(callee.load(), 5);
        for ticket in tickets {
            assert_eq!(callee.finish(ticket), Some(Origin::Local(())));
        }
        assert_eq!(callee.load(), 0);
    }
}
