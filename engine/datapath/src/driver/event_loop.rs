//! The event loop that drives one executor's sans-io core on glommio.
//!
//! Tasks that read sockets put events into the [mailbox](Mailbox). In each iteration (a *turn*) the loop
//! takes a batch of events, passes it to the core, and performs the effects: frames to peers first (they
//! have the longest latency), then the submission to the log's ring, then answers. The first two also
//! happen before committed entries are applied.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::poll_fn,
    path::Path,
    rc::Rc,
    task::{Poll, Waker},
    time::Duration,
};

use ahash::AHashMap;
use curia_io::Ring;
use curia_link::LocalFuture;
use curia_runtime::clock::boottime_ns;
use curia_shard::{
    Answered, Core, Effects, Event, Notice, Request, Ticket, Transfer, event::Outcome,
};
use flatbuffers::FlatBufferBuilder;
use futures_channel::oneshot;
use futures_lite::{FutureExt, future::yield_now};
use glommio::timer::sleep;
use wire::{Failure, FailureKind, RaftEnvelope, ServerId, ShardId, encode_raft_frame};

use super::{leader_changes::LeaderChanges, mailbox::Mailbox, status::StatusCache};
use crate::{
    reply::native::NativeResponder,
    transport::{greeter::SharedDirectory, peers::PeerPool},
};

/// Who waits for an answer.
pub enum Responder {
    /// A task of this executor.
    Task(oneshot::Sender<Outcome>),
    /// A native connection: the answer is encoded straight into its buffer.
    Native(NativeResponder),
}

/// Reads the core between two turns.
type Inspection = Box<dyn FnOnce(&Core)>;

/// What one executor's tasks share with its loop.
pub struct EventLoop {
    ring: Rc<Ring>,
    mailbox: RefCell<Mailbox>,
    waker: RefCell<Option<Waker>>,
    askers: RefCell<AHashMap<u64, Responder>>,
    next_ticket: Cell<u64>,
    inspections: RefCell<Vec<Inspection>>,
    /// For each shard here: whether it leads, and who does.
    leaders: RefCell<BTreeMap<ShardId, Leader>>,
    /// Why this server serves nothing at all.
    refusal: RefCell<Option<String>>,
    /// Connections to the other servers.
    pub links: PeerPool,
    /// What the rest of the process may know.
    pub status_cache: StatusCache,
    /// Followers may not know yet what is committed.
    untold: Cell<bool>,
    /// The generation of the directory that the links and the core have been told of.
    directory_generation: Cell<u64>,
    /// The changes of `leaders`.
    pub leader_changes: LeaderChanges,
    /// This server has handed leadership over and is about to stop: native clients are sent to the new leader.
    pub draining: Cell<bool>,
}

/// Who leads a shard, as this executor knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leader {
    /// This server does.
    pub here: bool,
    /// That server does.
    pub server: Option<ServerId>,
}

impl EventLoop {
    /// An event loop with these peer connections.
    pub fn new(ring: Rc<Ring>, links: PeerPool, status_cache: StatusCache) -> Rc<Self> {
        Rc::new(Self {
            ring,
            mailbox: RefCell::default(),
            waker: RefCell::default(),
            askers: RefCell::default(),
            next_ticket: Cell::new(0),
            inspections: RefCell::default(),
            leaders: RefCell::default(),
            refusal: RefCell::default(),
            links,
            status_cache,
            untold: Cell::new(false),
            directory_generation: Cell::new(0),
            leader_changes: LeaderChanges::default(),
            draining: Cell::new(false),
        })
    }

    /// The ring of this executor.
    pub fn ring(&self) -> &Rc<Ring> {
        &self.ring
    }

    /// Something happened.
    pub fn post(&self, event: Event) {
        self.mailbox.borrow_mut().put(event);
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Something is asked; `responder` is answered exactly once, unless it is [cancelled](Self::cancel).
    pub fn ask(&self, shard: ShardId, request: Request, responder: Responder) -> Ticket {
        let ticket = self.next_ticket.get() + 1;
        self.next_ticket.set(ticket);
        self.askers.borrow_mut().insert(ticket, responder);
        let ticket = Ticket(ticket);
        self.post(Event::Request {
            ticket,
            shard,
            request,
        });
        ticket
    }

    /// Nobody waits any longer for the answers to these reads.
    pub fn cancel(&self, shard: ShardId, tickets: Vec<Ticket>) {
        for ticket in &tickets {
            // What a responder holds may call this event loop again when it is dropped.
            let responder = self.askers.borrow_mut().remove(&ticket.0);
            drop(responder);
        }
        self.post(Event::Cancel { shard, tickets });
    }

    /// Asks and waits. A blocking query whose future is dropped gives up its place.
    pub async fn call(&self, shard: ShardId, request: Request) -> Outcome {
        let (sender, receiver) = oneshot::channel();
        let waits = matches!(&request, Request::Read(query) if query.waits());
        let ticket = self.ask(shard, request, Responder::Task(sender));
        let mut called = Called {
            event_loop: self,
            shard,
            ticket: waits.then_some(ticket),
        };
        let answer = receiver.await;
        called.ticket = None;
        answer.unwrap_or_else(|_| {
            Err(Failure::new(
                FailureKind::ShuttingDown,
                "this server is shutting down",
            ))
        })
    }

    /// Reads the core after its next turn, which follows within a tick. `read` must be brief.
    pub async fn inspect<T: 'static>(&self, read: impl FnOnce(&Core) -> T + 'static) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let inspection = move |core: &Core| drop(sender.send(read(core)));
        self.inspections.borrow_mut().push(Box::new(inspection));
        receiver.await.ok()
    }

    /// Who leads a shard of this executor.
    pub fn leader(&self, shard: ShardId) -> Leader {
        self.leaders
            .borrow()
            .get(&shard)
            .cloned()
            .unwrap_or_default()
    }

    /// Whether the core has begun to take requests.
    pub fn is_running(&self) -> bool {
        !self.leaders.borrow().is_empty()
    }

    /// The process's directory of peers.
    pub fn directory(&self) -> &SharedDirectory {
        &self.links.greeter().directory
    }

    /// Tells the links and the core of the directory's changes, if there are any.
    pub fn follow_directory(&self) {
        let generation = self.directory().generation();
        if self.directory_generation.replace(generation) != generation {
            let (peers, sets) = self.directory().with(|it| (it.peers(), it.sets().clone()));
            self.links.set_peers(peers);
            self.post(Event::PeerSets(sets));
        }
    }

    /// Lets the next [`Self::follow_directory`] tell everything again.
    pub fn forget_directory(&self) {
        self.directory_generation.set(0);
    }

    /// Serve nothing, for this reason; `None`: serve again.
    pub fn refuse(&self, why: Option<String>) {
        *self.refusal.borrow_mut() = why;
    }

    /// Why this server serves nothing.
    pub fn refusal(&self) -> Option<String> {
        match self.directory().is_removed() {
            true => Some(self.directory().removal().to_owned()),
            false => self.refusal.borrow().clone(),
        }
    }

    /// Waits until something has happened, and takes what belongs into one turn. True if more waits already:
    /// then others need a turn first.
    pub async fn gathered(&self, events: &mut Vec<Event>) -> bool {
        poll_fn(|cx| {
            let mut mailbox = self.mailbox.borrow_mut();
            if mailbox.is_empty() {
                *self.waker.borrow_mut() = Some(cx.waker().clone());
                return Poll::Pending;
            }
            self.ring.stir();
            Poll::Ready(mailbox.take(events))
        })
        .await
    }
}

/// A blocking query under way; dropped before its answer, it is cancelled.
struct Called<'s> {
    event_loop: &'s EventLoop,
    shard: ShardId,
    ticket: Option<Ticket>,
}

impl Drop for Called<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.event_loop.cancel(self.shard, vec![ticket]);
        }
    }
}

/// What the loop drives besides the core: the log's device and the background I/O thread.
pub trait Devices {
    /// Submits log and file operations together, in one system call where there are any.
    fn submit(&mut self, log: &mut Vec<curia_io::LogOp>, files: &mut Vec<curia_io::FileOp>);
}

/// An overdue leader task is checked again after this time: something holds it up.
const DUTY_PAUSE_MIN: Duration = Duration::from_millis(1);

/// Runs one executor's core until it has shut down. Returns why it must stop at once, if it must.
pub fn run(
    event_loop: Rc<EventLoop>,
    core: Core,
    devices: Box<dyn Devices>,
    tick: Duration,
    data_dir: &Path,
) -> LocalFuture<'_, Result<(), String>> {
    Box::pin(turns(event_loop, core, devices, tick, data_dir))
}

async fn turns(
    event_loop: Rc<EventLoop>,
    mut core: Core,
    mut devices: Box<dyn Devices>,
    tick: Duration,
    data_dir: &Path,
) -> Result<(), String> {
    let ticker = glommio::spawn_local(tick_forever(Rc::clone(&event_loop), tick));
    let teller = glommio::spawn_local(tell_at_rest(Rc::clone(&event_loop)));
    let mut performer = Performer::default();
    let mut events = Vec::new();
    let mut effects = Effects::default();
    let mut stopping = false;
    event_loop.post(Event::Wake);
    let result = loop {
        // Sessions with a short TTL want their time counted more often than a tick comes.
        let due = core
            .next_duty_ns()
            .map(|at| at.saturating_sub(boottime_ns()));
        let more = match due.map(Duration::from_nanos).filter(|due| *due < tick) {
            None => event_loop.gathered(&mut events).await,
            Some(due) => {
                let late = async {
                    sleep(due.max(DUTY_PAUSE_MIN)).await;
                    false
                };
                event_loop.gathered(&mut events).or(late).await
            }
        };
        stopping |= events.iter().any(|event| matches!(event, Event::Shutdown));
        core.turn_with(boottime_ns(), &mut events, &mut effects, |effects| {
            performer.send_raft(&event_loop, effects);
            event_loop.links.flush();
            devices.submit(&mut effects.log, &mut effects.files);
        });
        if let Some(why) = effects.fatal.take() {
            let has_forked = core.members().any(|(_, it)| it.replica().fork().is_some());
            if has_forked && let Err(error) = curia_cluster::fork::record(data_dir, &why) {
                log::error!(target: "agent.server", "{error}; do not start this server again as it is");
            }
            break Err(why);
        }
        event_loop.note(&core, &mut effects);
        event_loop.untold.set(core.has_commit_to_tell());
        performer.perform(&event_loop, &mut effects, &mut *devices);
        if stopping && core.is_shut_down() {
            break Ok(());
        }
        if more {
            yield_now().await;
        }
    };
    ticker.cancel().await;
    teller.cancel().await;
    result
}

async fn tick_forever(event_loop: Rc<EventLoop>, tick: Duration) {
    // The first timer of an executor is late by milliseconds; let it be this one.
    loop {
        sleep(tick).await;
        event_loop.post(Event::Wake);
    }
}

async fn tell_at_rest(event_loop: Rc<EventLoop>) {
    let mut rests = 0;
    loop {
        poll_fn(|cx| event_loop.ring.poll_rest(&mut rests, cx)).await;
        if event_loop.untold.get() {
            event_loop.post(Event::Rest);
        }
    }
}

impl EventLoop {
    fn note(&self, core: &Core, effects: &mut Effects) {
        let mut changed = false;
        for (shard, member) in core.members() {
            let replica = member.replica();
            let leader = Leader {
                here: replica.is_leader(),
                server: replica.leader(),
            };
            let mut leaders = self.leaders.borrow_mut();
            if leaders.get(shard) != Some(&leader) {
                let before = leaders
                    .insert(*shard, leader.clone())
                    .and_then(|leader| leader.server);
                if let Some(before) = before.filter(|before| Some(*before) != leader.server) {
                    self.links.abandon(before, *shard);
                }
                changed = true;
            }
        }
        if changed {
            self.leader_changes.record();
        }
        changed |= !effects.notices.is_empty();
        self.take_notices(effects);
        self.status_cache.note_acl(core);
        self.status_cache.update(core, changed);
        if !self.inspections.borrow().is_empty() {
            (self.inspections.take().into_iter()).for_each(|inspect| inspect(core));
        }
    }

    /// Logs the notices of a turn, and passes its peer sets to the directory.
    pub fn take_notices(&self, effects: &mut Effects) {
        for notice in effects.notices.drain(..) {
            match notice {
                Notice::Leader { shard, leads: true } => {
                    log::info!(target: "agent.server.raft", "cluster leadership acquired: shard={shard}");
                }
                Notice::Leader {
                    shard,
                    leads: false,
                } => {
                    log::info!(target: "agent.server.raft", "cluster leadership lost: shard={shard}");
                }
                Notice::PeerSet(shard, peers) => {
                    self.directory().with(|it| it.learn(shard, &peers))
                }
                Notice::Warn(text) => log::warn!(target: "agent.server", "{text}"),
                Notice::Info(text) => log::info!(target: "agent.server", "{text}"),
            }
        }
        self.follow_directory();
    }

    /// Sends the messages other than Raft's, and everything that has gathered.
    pub fn send_transfers(&self, effects: &mut Effects) {
        for (to, shard, transfer) in effects.transfers.drain(..) {
            if !matches!(transfer, Transfer::Report(_)) || !self.links.is_first_release(to) {
                self.links
                    .send(to, |out| transfer.into_frame(shard).encode(out));
            }
        }
        self.links.flush();
    }
}

/// Performs effects; keeps its buffers from turn to turn.
#[derive(Default)]
struct Performer {
    builder: FlatBufferBuilder<'static>,
    batch: Vec<RaftEnvelope>,
}

impl Performer {
    fn perform(
        &mut self,
        event_loop: &Rc<EventLoop>,
        effects: &mut Effects,
        devices: &mut dyn Devices,
    ) {
        self.send_raft(event_loop, effects);
        event_loop.send_transfers(effects);
        devices.submit(&mut effects.log, &mut effects.files);
        self.answer(event_loop, effects);
        if std::mem::take(&mut effects.again) {
            event_loop.post(Event::Wake);
        }
    }

    /// One frame per peer and shard, holding all its messages of this turn.
    fn send_raft(&mut self, event_loop: &EventLoop, effects: &mut Effects) {
        let mut messages: Vec<_> = effects.raft.drain(..).collect();
        messages.sort_by_key(|(to, shard, _)| (*to, *shard));
        let mut messages = messages.into_iter().peekable();
        while let Some((to, shard, first)) = messages.next() {
            self.batch.clear();
            self.batch.push(first);
            while let Some((_, _, next)) = messages.next_if(|(t, s, _)| (*t, *s) == (to, shard)) {
                self.batch.push(next);
            }
            let (builder, batch) = (&mut self.builder, &self.batch);
            event_loop
                .links
                .send(to, |out| encode_raft_frame(builder, shard, batch, out));
        }
    }

    fn answer(&mut self, event_loop: &Rc<EventLoop>, effects: &mut Effects) {
        let now_ns = boottime_ns();
        let mut natives = Vec::new();
        for answered in effects.answers.drain(..) {
            let Answered { ticket, result, .. } = answered.leave(now_ns);
            let Some(responder) = event_loop.askers.borrow_mut().remove(&ticket.0) else {
                continue;
            };
            match responder {
                Responder::Task(sender) => {
                    // The caller may have gone; then nobody misses the answer.
                    let _ = sender.send(result);
                }
                Responder::Native(native) => native.answer(result, &mut natives),
            }
        }
        for outbox in natives {
            outbox.flush();
        }
    }
}
