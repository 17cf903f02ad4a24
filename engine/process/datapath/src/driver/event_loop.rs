//! The event loop that drives one executor's sans-io core on glommio.
//!
//! Tasks that read sockets put events into the mailbox. In each iteration (a *turn*) the loop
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

use curia_io::Ring;
use curia_link::LocalFuture;
use curia_runtime::{
    clock::boottime_ns,
    pacing::{ShardTurn, describe_shard_work},
    shares::{self, Limit},
    timer::{self, sleep_aligned},
};
use curia_shard::{Core, Effects, Event, Notice};
use futures_channel::oneshot;
use futures_lite::future::yield_now;
use wire::{ServerId, ShardId};

use super::{
    backpressure::Backpressure, calls::Calls, leader_changes::LeaderChanges, mailbox::Mailbox,
    raft_frames::RaftFrames, status::StatusCache,
};
use crate::transport::{
    cross_core::CoreChannels, greeter::SharedDirectory, log_count::LogCount, peers::PeerPool,
};

/// Reads the core between two turns.
type Inspection = Box<dyn FnOnce(&Core)>;

/// The state through which one executor's tasks reach the shards: the mailbox, the calls in flight, the connections to
/// peers, and each shard's leader. Every executor has one, but only an executor with a log [runs](run) the loop.
pub struct EventLoop {
    ring: Rc<Ring>,
    mailbox: RefCell<Mailbox>,
    waker: RefCell<Option<Waker>>,
    pub(super) calls: Calls,
    /// The channels to the other executors.
    pub channels: Rc<CoreChannels>,
    logs: LogCount,
    inspections: RefCell<Vec<Inspection>>,
    /// The leader of each shard, as the shard's executor has last published it.
    leaders: RefCell<Vec<Leader>>,
    is_running: Cell<bool>,
    /// By executor: why its shards refuse requests.
    refusals: RefCell<BTreeMap<u16, String>>,
    /// Connections to the other servers.
    pub peers: PeerPool,
    /// The status that other executors read.
    pub status_cache: StatusCache,
    /// Whether a shard has a commit index that its followers have not been told.
    has_commit_to_broadcast: Cell<bool>,
    /// The generation of the directory that `peers` and the core have been told of.
    directory_generation: Cell<u64>,
    /// Counts the changes of any shard's leader, and wakes the requests that wait for one.
    pub leader_changes: LeaderChanges,
    is_draining: Cell<bool>,
    /// What the core was last told by [`Event::Refusing`].
    is_refusing: Cell<bool>,
}

/// A shard's leader, as this executor knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leader {
    /// Whether this server leads.
    pub here: bool,
    /// The leader, if one is known.
    pub server: Option<ServerId>,
}

impl EventLoop {
    /// The event loop of the executor that `channels` belong to. A batch has at most `batch_max` calls.
    pub fn new(
        ring: Rc<Ring>,
        channels: Rc<CoreChannels>,
        peers: PeerPool,
        status_cache: StatusCache,
        logs: LogCount,
        batch_max: usize,
    ) -> Rc<Self> {
        Rc::new(Self {
            ring,
            mailbox: RefCell::default(),
            waker: RefCell::default(),
            calls: Calls::new(batch_max),
            channels,
            logs,
            inspections: RefCell::default(),
            leaders: RefCell::default(),
            is_running: Cell::new(false),
            refusals: RefCell::default(),
            peers,
            status_cache,
            has_commit_to_broadcast: Cell::new(false),
            directory_generation: Cell::new(0),
            leader_changes: LeaderChanges::default(),
            is_draining: Cell::new(false),
            is_refusing: Cell::new(false),
        })
    }

    /// The number of executors that have a log and shards.
    pub fn logs(&self) -> u16 {
        self.logs.get()
    }

    /// The executor that a shard is on.
    pub fn executor_of(&self, shard: ShardId) -> u16 {
        shard.0 % self.logs()
    }

    /// The ring of this executor.
    pub fn ring(&self) -> &Rc<Ring> {
        &self.ring
    }

    /// Queues an event for the next turn.
    pub fn post(&self, event: Event) {
        self.mailbox.borrow_mut().put(event);
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Passes a peer's message to the executor that its shard is on.
    pub fn post_to(&self, shard: ShardId, event: Event) {
        match self.executor_of(shard) {
            to if to == self.channels.index() => self.post(event),
            to => self.channels.post(to, event),
        }
    }

    /// Reads the core after its next turn, which follows within two ticks. `read` must be brief.
    pub async fn inspect<T: 'static>(&self, read: impl FnOnce(&Core) -> T + 'static) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let inspection = move |core: &Core| drop(sender.send(read(core)));
        self.inspections.borrow_mut().push(Box::new(inspection));
        receiver.await.ok()
    }

    /// The leader of a shard.
    pub fn leader(&self, shard: ShardId) -> Leader {
        let leaders = self.leaders.borrow();
        (leaders.get(usize::from(shard.0)).copied()).unwrap_or_default()
    }

    fn set_leader(&self, shard: ShardId, leader: Leader) {
        let (at, mut leaders) = (usize::from(shard.0), self.leaders.borrow_mut());
        if leaders.len() <= at {
            leaders.resize(at + 1, Leader::default());
        }
        let before = std::mem::replace(&mut leaders[at], leader).server;
        drop(leaders);
        if let Some(before) = before.filter(|before| Some(*before) != leader.server) {
            self.peers.abandon(before, shard);
        }
        self.leader_changes.record();
    }

    /// Runs `work` on the event loop of every executor.
    fn everywhere(&self, work: impl FnOnce(&Self) + Clone + Send + 'static) {
        work.clone()(self);
        (self.channels).run_on_others(|other: Rc<Self>| work(&other));
    }

    /// Whether this executor's core has begun to take requests.
    pub fn is_running(&self) -> bool {
        self.is_running.get()
    }

    /// Makes all executors send native clients to the new leader. Call it when this server has handed leadership over
    /// and is about to stop.
    pub fn drain(&self) {
        self.everywhere(|event_loop| event_loop.is_draining.set(true));
    }

    /// Whether [`Self::drain`] was called on any executor.
    pub fn is_draining(&self) -> bool {
        self.is_draining.get()
    }

    /// The process's directory of peers.
    pub fn directory(&self) -> &SharedDirectory {
        &self.peers.greeter().directory
    }

    /// Tells the connections to peers and the core of the directory's changes, if there are any.
    pub fn follow_directory(&self) {
        let generation = self.directory().generation();
        if self.directory_generation.replace(generation) != generation {
            let (peers, sets) = self.directory().with(|it| (it.peers(), it.sets().clone()));
            self.peers.set_peers(peers);
            if self.channels.index() < self.logs() {
                self.post(Event::PeerSets(sets));
                if let Some(index) = self.directory().with(|directory| directory.missed_change()) {
                    self.post(Event::MissedChange(index));
                }
            }
        }
    }

    /// Lets the next [`Self::follow_directory`] pass on the whole directory again.
    pub fn forget_directory(&self) {
        self.directory_generation.set(0);
    }

    /// Makes this executor's shards refuse requests for this reason; `None` lets them serve again.
    pub fn refuse(&self, why: Option<String>) {
        let executor = self.channels.index();
        if self.refusals.borrow().get(&executor) == why.as_ref() {
            return;
        }
        self.everywhere(move |event_loop| {
            let mut refusals = event_loop.refusals.borrow_mut();
            refusals.remove(&executor);
            refusals.extend(why.map(|why| (executor, why)));
        });
    }

    /// Why this server refuses requests for a shard.
    pub fn refusal(&self, shard: ShardId) -> Option<String> {
        let of_executor = || {
            let refusals = self.refusals.borrow();
            refusals.get(&self.executor_of(shard)).cloned()
        };
        self.directory().refusal().or_else(of_executor)
    }

    /// Waits for events, and takes those of one turn. Returns whether more are queued; the caller must then yield.
    pub async fn gathered(&self, events: &mut Vec<Event>) -> bool {
        poll_fn(|cx| {
            if self.mailbox.borrow().is_empty() {
                *self.waker.borrow_mut() = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
        // A connection's reader yields after a few dozen requests. A turn for each part would split what has arrived
        // together into several appends, each with a flush on every server.
        let mut seen = 0;
        while self.mailbox.borrow().is_filling(&mut seen) {
            self.ring.mark_busy();
            yield_now().await;
        }
        self.ring.mark_busy();
        self.mailbox.borrow_mut().take(events)
    }
}

/// What the loop drives besides the core: the log's device and the background I/O thread.
pub trait Devices {
    /// Submits log and file operations together, in one system call where there are any.
    fn submit(&mut self, log: &mut Vec<curia_io::LogOp>, files: &mut Vec<curia_io::FileOp>);
    /// Sets how much of a new segment should be formatted by now, bytes.
    fn pace_formatting(&mut self, due_bytes: u64);
}

/// The shortest wait for a deadline of the core, so that an overdue leader task that cannot run causes no busy loop.
const LEADER_TASK_PAUSE_MIN: Duration = Duration::from_millis(1);

/// Runs one executor's core until it has shut down.
///
/// # Errors
/// The fatal error of a turn. The server must stop at once.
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
    let ticker = curia_runtime::spawn_local(tick_forever(Rc::clone(&event_loop), tick));
    let at_rest = curia_runtime::spawn_local(post_idle_events(Rc::clone(&event_loop)));
    let mut raft_frames = RaftFrames::default();
    let mut events = Vec::new();
    let mut effects = Effects::default();
    let mut backpressure = Backpressure::default();
    let mut stopping = false;
    let turn_interval_max = quiet_turn_interval(tick);
    event_loop.post(Event::Wake);
    let result = loop {
        // Sessions with a short TTL need a finer timer than the tick.
        let due = core
            .next_deadline_ns()
            .map(|at| at.saturating_sub(boottime_ns()));
        let more = match due
            .map(Duration::from_nanos)
            .filter(|due| *due < turn_interval_max)
        {
            None => event_loop.gathered(&mut events).await,
            Some(due) => {
                let gathered = event_loop.gathered(&mut events);
                timer::timeout(due.max(LEADER_TASK_PAUSE_MIN), gathered)
                    .await
                    .unwrap_or(false)
            }
        };
        let turn = ShardTurn::begin();
        stopping |= events.iter().any(|event| matches!(event, Event::Shutdown));
        backpressure.before_turn(&mut core);
        let (now_ns, entries_before) = (boottime_ns(), entry_count(&core));
        core.turn_with(now_ns, &mut events, &mut effects, |effects| {
            raft_frames.send(&event_loop.peers, effects);
            event_loop.peers.flush();
            devices.submit(&mut effects.log, &mut effects.files);
        });
        if let Some(why) = effects.fatal.take() {
            let has_forked = core.shards().any(|(_, it)| it.replica().fork().is_some());
            if has_forked && let Err(error) = curia_cluster::fork::record(data_dir, &why) {
                log::error!(target: "agent.server", "{error}; do not start this server again as it is");
            }
            break Err(why);
        }
        let appended = entry_count(&core).saturating_sub(entries_before);
        curia_runtime::reactor::note_batch(now_ns, appended);
        event_loop.publish_status(&core, &mut effects);
        // A lone server has nobody to tell, and saves that turn.
        let has_peers = || {
            core.shards()
                .any(|(_, shard)| shard.replica().peer_set().members.len() > 1)
        };
        event_loop
            .has_commit_to_broadcast
            .set(core.has_commit_to_broadcast() && has_peers());
        raft_frames.send(&event_loop.peers, &mut effects);
        event_loop.send_transfers(&mut effects);
        devices.pace_formatting(core.log_mut().format_due_bytes());
        devices.submit(&mut effects.log, &mut effects.files);
        // After `publish_status`, so that a revocation is known on every front before it is acknowledged.
        event_loop.answer(&mut effects.answers);
        let heaviest = || effects.work.heaviest().map(|kind| kind.to_string());
        describe_shard_work(boottime_ns() - now_ns, heaviest);
        drop(turn);
        if std::mem::take(&mut effects.again) {
            backpressure.after_full_turn(&mut core, &event_loop);
            event_loop.post(Event::Wake);
            // This turn's answers leave, and completions arrive, before the next.
            curia_runtime::reactor::let_others_run().await;
        }
        if stopping && core.is_shut_down() {
            break Ok(());
        }
        if more {
            yield_now().await;
        }
    };
    ticker.cancel().await;
    at_rest.cancel().await;
    result
}

/// The entries that were ever appended to the shards of `core`.
fn entry_count(core: &Core) -> u64 {
    let last_indexes = core.shards().map(|(_, it)| it.replica().last_index().0);
    last_indexes.fold(0, u64::saturating_add)
}

/// How often a [quiet](Core::is_quiet) core has a turn: at the shortest interval of heartbeats, unless ticks are longer.
fn quiet_turn_interval(tick: Duration) -> Duration {
    tick.max(Duration::from_millis(100))
}

async fn tick_forever(event_loop: Rc<EventLoop>, tick: Duration) {
    let mut interval = tick;
    loop {
        sleep_aligned(interval).await;
        event_loop.post(Event::Wake);
        interval = match event_loop.inspect(Core::is_quiet).await {
            Some(true) => quiet_turn_interval(tick),
            _ => tick,
        };
    }
}

async fn post_idle_events(event_loop: Rc<EventLoop>) {
    let mut idle_count = 0;
    loop {
        poll_fn(|cx| event_loop.ring.poll_idle(&mut idle_count, cx)).await;
        if event_loop.has_commit_to_broadcast.get() {
            event_loop.post(Event::Idle);
        }
    }
}

impl EventLoop {
    /// Makes the results of a turn known outside the core: notices, the status cache, and changes of leader. Also runs
    /// the pending [inspections](Self::inspect).
    fn publish_status(&self, core: &Core, effects: &mut Effects) {
        let leaders = core.shards().map(|(id, shard)| {
            let here = shard.replica().is_leader();
            let server = shard.replica().leader();
            (*id, Leader { here, server })
        });
        let changes: Vec<_> = (leaders.filter(|(shard, it)| self.leader(*shard) != *it)).collect();
        let is_first_turn = !self.is_running.replace(true);
        let changed = is_first_turn || !changes.is_empty() || !effects.notices.is_empty();
        self.take_notices(effects);
        self.status_cache.note_acl(core);
        self.status_cache.update(core, changed);
        if core
            .shards()
            .any(|(_, shard)| shard.views_retain_too_much())
        {
            close_slow_listings();
        }
        // Leaders are announced last, because a front reads the directory and the status when it learns of one.
        for (shard, leader) in changes {
            if shard == ShardId(0) {
                let has_leader = leader.server.is_some();
                let age_ns = self.status_cache.ages().age_ns(shard);
                let current_ns = boottime_ns().saturating_sub(age_ns);
                self.directory()
                    .with(|directory| directory.set_has_leader(has_leader, current_ns));
            }
            self.everywhere(move |event_loop| event_loop.set_leader(shard, leader));
        }
        self.pass_on_refusal();
        if !self.inspections.borrow().is_empty() {
            (self.inspections.take().into_iter()).for_each(|inspect| inspect(core));
        }
    }

    /// Tells the core when this server begins or ceases to refuse all requests. A server that is leaving ends its
    /// blocking queries when it stops.
    fn pass_on_refusal(&self) {
        let directory = self.directory();
        let is_refusing =
            directory.is_outdated() || directory.is_removed() && !directory.is_leaving();
        if self.is_refusing.replace(is_refusing) != is_refusing {
            self.post(Event::Refusing(is_refusing));
        }
    }

    /// Logs the notices of a turn, records its ended sessions, and passes its peer sets to the directory.
    pub fn take_notices(&self, effects: &mut Effects) {
        for ends in effects.ends.drain(..) {
            self.status_cache.ended_sessions().record(ends);
        }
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
                Notice::GaveWay(client) => shares::log_id_giving_way(Limit::Uncommitted, client),
                Notice::Warn(text) => log::warn!(target: "agent.server", "{text}"),
                Notice::Info(text) => log::info!(target: "agent.server", "{text}"),
                Notice::Event(what) => self.status_cache.events().record(*what),
            }
        }
        self.follow_directory();
    }

    /// Sends the messages other than Raft's, and flushes all buffered frames.
    pub fn send_transfers(&self, effects: &mut Effects) {
        for (to, shard, transfer) in effects.transfers.drain(..) {
            self.peers
                .send(to, |out| transfer.into_frame(shard).encode(out));
        }
        self.peers.flush();
    }
}

/// Ends this executor's oldest listings, whose views keep replaced rows in memory.
#[cold]
fn close_slow_listings() {
    let count = curia_gateway::open_views::close_oldest(std::time::Instant::now());
    if count > 0 {
        log::warn!(target: "agent.server", "ended listings that were read too slowly for the memory limit: count={count}");
    }
}
