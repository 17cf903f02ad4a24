//! Carries requests to the shards of this server, and their answers back.
//!
//! A request for a shard of this executor goes into the mailbox. Any other joins a batch, which leaves when it is
//! full or when the tasks that are ready have run: one message and at most one wake-up, without a timer. The
//! bookkeeping is in [`curia_shard::crossing`]. Equal blocking queries share a call (`shared_calls.rs`).
//!
//! Invariants: a shard's executor never waits for a front; a request is refused for overload before it is queued.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    rc::Rc,
    task::{Poll, Waker},
};

use ahash::AHashMap;
use curia_budget::ClientId;
use curia_gateway::{
    Answer, GotKey,
    flow_control::{Arrivals, Piece, Producer, ReplyStream, Windows},
};
use curia_runtime::{
    notify::Signal,
    pacing::{self, Work},
    reactor::let_others_run,
    shares::{self, Limit},
    sync::Semaphore,
    write_buffer::WriteBuffer,
};
use curia_shard::{
    Answered, Event, Request, Ticket,
    crossing::{
        Batches, Call, CallId, Callee, Caller, Origin,
        groups::{GroupId, MemberId},
    },
};
use curia_state::KvRow;
use wire::{Failure, ShardId};

use super::{event_loop::EventLoop, front_sink::FrontSink, shared_calls::SharedCalls};
use crate::{
    reply::{
        forwarded::{over_bounds, relay_answer, while_wanted},
        native::NativeResponder,
        response::{Response, Whole, WholeBody},
        rows::Rows,
    },
    transport::cross_core::CoreMessage,
};

/// Requests in flight in the shards of one executor, from all executors together; further ones are refused. A
/// blocking query does not count, and a command counts once more for each 4 KiB.
pub const SHARD_REQUESTS_MAX: usize = 65_536;
/// Messages from other executors that are handled before other tasks run. A batch counts once for each of its items.
const RECEIVED_AT_ONCE: usize = 2048;

/// The receiver of an answer.
pub enum Responder {
    /// A task of this executor.
    Task(Rc<ResponseSlot>),
    /// A native connection: the answer is encoded straight into its buffer.
    Native(NativeResponder),
    /// The get of one key on a link.
    Key(GotKey),
    /// A group of equal blocking queries.
    Group(GroupId),
    /// The check of a group's later members.
    Check(GroupId),
}

/// The slot in which a task receives its answer.
#[derive(Default)]
pub struct ResponseSlot {
    response: Cell<Option<Response>>,
    waker: Cell<Option<Waker>>,
}

impl Responder {
    /// Delivers the answer. A native connection that it was written to is added to `dirty`, for the caller to flush.
    pub(super) fn answer(
        self,
        event_loop: &Rc<EventLoop>,
        response: Response,
        dirty: &mut Vec<Rc<WriteBuffer>>,
    ) {
        match self {
            Self::Task(slot) => {
                slot.response.set(Some(response));
                slot.waker.take().into_iter().for_each(Waker::wake);
            }
            Self::Native(native) => native.answer(response, dirty),
            Self::Key(done) => done(match &response {
                Response::Whole(Whole::Read(meta, WholeBody::Row(row, 0))) => {
                    Some((meta, row.as_ref().map(KvRow::as_ref)))
                }
                _ => None,
            }),
            Self::Group(group) => event_loop.answer_group(group, response, dirty),
            Self::Check(group) => event_loop.answer_check(group, response),
        }
    }
}

/// The handle for cancelling a request in flight.
#[derive(Clone, Copy, Debug)]
pub enum CallHandle {
    /// In a shard of this executor.
    Local(ShardId, Ticket),
    /// In a shard of the executor with this index.
    Crossing(u16, CallId),
    /// In a group of equal blocking queries.
    Member(MemberId),
}

/// The requests in flight at one executor: those that it has sent to other executors (`caller`), and those that its
/// own shards are answering (`callee`).
pub(super) struct Calls {
    caller: RefCell<Caller<Responder>>,
    /// Signalled when a call has joined a batch that is not full, and so must be sent later.
    unsent: Signal,
    /// The long answers that are arriving, each with the executor that produces it.
    streams: RefCell<AHashMap<CallId, (u16, Arrivals)>>,
    callee: RefCell<Callee<Responder>>,
    answers: RefCell<Batches<(CallId, Whole)>>,
    /// Flow control of the long answers that this executor produces.
    windows: Windows<(u16, CallId)>,
    /// The queue in which long answers take turns to produce a piece: see [`FrontSink::queue`].
    piece_queue: Rc<Semaphore>,
    pub(super) shared: SharedCalls,
}

impl Calls {
    pub(super) fn new(batch_max: usize) -> Self {
        Self {
            caller: RefCell::new(Caller::new(batch_max)),
            unsent: Signal::default(),
            streams: RefCell::default(),
            callee: RefCell::default(),
            answers: RefCell::new(Batches::new(batch_max)),
            windows: Windows::new(),
            piece_queue: Rc::new(Semaphore::new(1)),
            shared: SharedCalls::default(),
        }
    }
}

impl EventLoop {
    /// Refuses a request for `shard` while its executor has [`SHARD_REQUESTS_MAX`], unless it is
    /// [essential](super::essential) or its client has few.
    pub fn admit(
        &self,
        shard: ShardId,
        is_essential: impl FnOnce() -> bool,
    ) -> Result<(), Failure> {
        match self.channels.is_overloaded(self.executor_of(shard))
            && !is_essential()
            && !shares::is_light(Limit::RequestMemory, pacing::client())
        {
            true => Err(over_bounds("requests in flight")),
            false => Ok(()),
        }
    }

    /// Sends a request to this server's replica. `responder` is answered exactly once, unless the request is
    /// [cancelled](Self::cancel).
    pub fn ask(&self, shard: ShardId, request: Request, responder: Responder) -> CallHandle {
        self.ask_for(pacing::client(), shard, request, responder)
    }

    /// As [`Self::ask`], but the request counts for `client` instead of the running task's client.
    pub fn ask_for(
        &self,
        client: ClientId,
        shard: ShardId,
        request: Request,
        responder: Responder,
    ) -> CallHandle {
        match request {
            Request::Read(query) if query.waits() => {
                self.ask_blocking(client, shard, query, responder)
            }
            request => self.ask_alone(client, shard, request, responder),
        }
    }

    /// As [`Self::ask_for`], with a call of its own.
    #[inline]
    pub(super) fn ask_alone(
        &self,
        client: ClientId,
        shard: ShardId,
        request: Request,
        responder: Responder,
    ) -> CallHandle {
        let to = self.executor_of(shard);
        if to == self.channels.index() {
            let origin = Origin::Local(responder);
            let (ticket, event) = self
                .calls
                .callee
                .borrow_mut()
                .ask(origin, client, shard, request);
            self.post(event);
            return CallHandle::Local(shard, ticket);
        }
        let (id, full) =
            (self.calls.caller.borrow_mut()).ask(to, client, shard, request, responder);
        self.send_or_schedule(to, full);
        CallHandle::Crossing(to, id)
    }

    /// Cancels a blocking query.
    pub fn cancel(&self, call: CallHandle) {
        // Dropping a responder may call into this event loop. So it is bound to a variable, and dropped only after the
        // `RefCell`'s borrow has ended.
        match call {
            CallHandle::Local(shard, ticket) => {
                let origin = self.calls.callee.borrow_mut().finish(ticket);
                if origin.is_some() {
                    let tickets = vec![ticket];
                    self.post(Event::Cancel { shard, tickets });
                }
            }
            CallHandle::Crossing(to, id) => {
                let cancelled = self.calls.caller.borrow_mut().cancel(to, id);
                if let Some((_responder, full)) = cancelled {
                    self.send_or_schedule(to, full);
                }
            }
            CallHandle::Member(member) => self.cancel_member(member),
        }
    }

    /// Sends a request and waits for its answer. A blocking query whose future is dropped is cancelled.
    pub fn call(&self, shard: ShardId, request: Request) -> impl Future<Output = Response> {
        let slot = Rc::<ResponseSlot>::default();
        let waits = matches!(&request, Request::Read(query) if query.waits());
        let call = self.ask(shard, request, Responder::Task(Rc::clone(&slot)));
        let mut guard = CancelOnDrop(self, waits.then_some(call));
        poll_fn(move |cx| match slot.response.take() {
            Some(response) => {
                guard.disarm();
                Poll::Ready(response)
            }
            None => {
                slot.waker.set(Some(cx.waker().clone()));
                Poll::Pending
            }
        })
    }

    /// Follows the addition of a call to the batch for executor `to`: sends the batch now if that has filled it, and
    /// otherwise once the tasks that are ready have run.
    fn send_or_schedule(&self, to: u16, full_batch: Option<Vec<Call>>) {
        match full_batch {
            Some(batch) => self.send_calls(to, batch),
            None => {
                self.calls.unsent.notify();
                self.ring().mark_busy();
            }
        }
    }

    fn send_calls(&self, to: u16, batch: Vec<Call>) {
        (self.channels).send(to, CoreMessage::Calls(self.channels.index(), batch));
    }

    /// Starts the tasks that send this executor's batches and receive the other executors' messages. `woken` is
    /// signalled when another executor has sent some. Call it once every service is
    /// [provided](crate::transport::cross_core::CoreChannels::provide).
    pub fn connect(self: &Rc<Self>, woken: Signal) {
        self.channels.provide(self);
        let event_loop = Rc::clone(self);
        let send = async move {
            loop {
                // This task runs after those that were ready when it was woken, so their calls join the batch.
                event_loop.calls.unsent.notified().await;
                let caller = &event_loop.calls.caller;
                while let Some((to, batch)) = caller.borrow_mut().batches.pop() {
                    event_loop.send_calls(to, batch);
                }
            }
        };
        curia_runtime::spawn_local(send).detach();
        curia_runtime::spawn_local(Rc::clone(self).step_groups()).detach();
        curia_runtime::spawn_local(Rc::clone(self).receive(woken)).detach();
    }

    async fn receive(self: Rc<Self>, woken: Signal) {
        let mut dirty = Vec::new();
        loop {
            let mut taken = 0;
            while taken < RECEIVED_AT_ONCE
                && let Some(message) = self.channels.receive()
            {
                taken += self.handle_message(message, &mut dirty);
            }
            dirty
                .drain(..)
                .for_each(|write_buffer| write_buffer.flush());
            match taken < RECEIVED_AT_ONCE {
                true => woken.notified().await,
                false => let_others_run().await,
            }
        }
    }

    /// Handles a message from another executor. Returns how many calls or answers it had, or 1 for any other message.
    fn handle_message(
        self: &Rc<Self>,
        message: CoreMessage,
        dirty: &mut Vec<Rc<WriteBuffer>>,
    ) -> usize {
        let mut items = 1;
        match message {
            CoreMessage::Calls(front, batch) => {
                items = batch.len();
                self.status_cache.count_crossing(items);
                for call in batch {
                    if let Call::Cancel(id) = call {
                        self.calls.windows.credit((front, id), 0);
                    }
                    let event = self.calls.callee.borrow_mut().take(front, call);
                    event.into_iter().for_each(|event| self.post(event));
                }
            }
            CoreMessage::Answers(batch) => {
                items = batch.len();
                for (id, answer) in batch {
                    let responder = self.calls.caller.borrow_mut().answered(id);
                    if let Some(responder) = responder {
                        responder.answer(self, Response::Whole(answer), dirty);
                    }
                }
            }
            CoreMessage::Piece(from, id, piece) => self.handle_piece(from, id, *piece, dirty),
            CoreMessage::Credit(front, id, pieces) => {
                self.calls.windows.credit((front, id), pieces)
            }
            CoreMessage::Event(event) => self.post(*event),
            CoreMessage::Run(task) => task(&self.channels),
        }
        items
    }

    fn handle_piece(
        self: &Rc<Self>,
        from: u16,
        id: CallId,
        piece: Piece,
        dirty: &mut Vec<Rc<WriteBuffer>>,
    ) {
        let responder = self.calls.caller.borrow_mut().answered(id);
        let mut streams = self.calls.streams.borrow_mut();
        let first = responder.map(|responder| {
            let (arrivals, pieces) = ReplyStream::expect(Rc::<Self>::clone(self), id.0);
            streams.insert(id, (from, arrivals));
            (responder, pieces)
        });
        // The pieces of a cancelled answer are dropped.
        if let Some((_, arrivals)) = streams.get_mut(&id) {
            let more = piece.reply.more;
            let sent = arrivals.try_send(piece);
            debug_assert!(sent.is_ok(), "a producer keeps to its window");
            if !more {
                streams.remove(&id);
            }
        }
        drop(streams);
        if let Some((responder, pieces)) = first {
            responder.answer(self, Response::Pieces(pieces), dirty);
        }
    }

    /// Delivers the answers of a turn to their responders, here or on other executors.
    pub(super) fn answer(self: &Rc<Self>, answers: &mut Vec<Answered>) {
        let mut dirty = Vec::new();
        for Answered {
            ticket,
            result,
            proof,
        } in answers.drain(..)
        {
            let origin = self.calls.callee.borrow_mut().finish_with_client(ticket);
            match (origin, Response::new(result, proof)) {
                (None, _) => {}
                (Some((Origin::Local(responder), _)), response) => {
                    responder.answer(self, response, &mut dirty)
                }
                (Some((Origin::Front(front, id), _)), Response::Whole(answer)) => {
                    let full = self.calls.answers.borrow_mut().push(front, (id, answer));
                    if let Some(batch) = full {
                        self.channels.send(front, CoreMessage::Answers(batch));
                    }
                }
                (Some((Origin::Front(front, id), client)), Response::Cursor(answer)) => {
                    self.stream(front, id, client, *answer);
                }
                (Some((Origin::Front(..), _)), Response::Pieces(_) | Response::Shared(_)) => {
                    unreachable!("only a front has such an answer")
                }
            }
        }
        while let Some((front, batch)) = self.calls.answers.borrow_mut().pop() {
            self.channels.send(front, CoreMessage::Answers(batch));
        }
        dirty
            .into_iter()
            .for_each(|write_buffer| write_buffer.flush());
        let load = self.calls.callee.borrow().load();
        self.channels.set_overloaded(load >= SHARD_REQUESTS_MAX);
    }

    /// Starts the task that sends a long answer to a front, no faster than its client reads.
    fn stream(&self, front: u16, id: CallId, client: ClientId, mut answer: Answer<Rows>) {
        let window = self.calls.windows.open((front, id));
        let sink = FrontSink {
            channels: Rc::clone(&self.channels),
            queue: Rc::clone(&self.calls.piece_queue),
            front,
            id,
            client,
            window: window.expect("a call is answered once"),
        };
        let send = async move {
            // A turn may start many long answers. Its short ones leave first.
            let_others_run().await;
            match while_wanted(&sink, Whole::of_shared_rows(&mut answer)).await {
                Some(Some(whole)) => sink
                    .channels
                    .send(front, CoreMessage::Answers(vec![(id, whole)])),
                Some(None) => relay_answer(answer, &sink).await,
                None => {}
            }
        };
        pacing::spawn(Work::Read, send);
    }
}

impl Producer for EventLoop {
    fn credit(self: Rc<Self>, question: u64, pieces: usize) {
        let (id, mut streams) = (CallId(question), self.calls.streams.borrow_mut());
        let Some(&(to, _)) = streams.get(&id) else {
            return;
        };
        if pieces == 0 {
            streams.remove(&id);
        }
        (self.channels).send(to, CoreMessage::Credit(self.channels.index(), id, pieces));
    }
}

/// Cancels a blocking query whose future is dropped before its answer has arrived.
struct CancelOnDrop<'e>(&'e EventLoop, Option<CallHandle>);

impl CancelOnDrop<'_> {
    fn disarm(&mut self) {
        self.1 = None;
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.1 {
            self.0.cancel(call);
        }
    }
}
