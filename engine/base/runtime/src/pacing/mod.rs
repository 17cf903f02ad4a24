//! Divides an executor's time between the tasks that clients cause.
//!
//! glommio runs ready tasks in the order of their wake-ups, so Raft would wait behind 10,000 woken watchers. A
//! [`Paced`] task belongs to a kind of [`Work`], and each kind has a share of every *round*: one pass of the
//! [reactor] over the ready tasks. A task that finds its share spent waits for a later round. Tasks
//! that are not paced, such as the event loop and Raft's connections, run in every round. Rounds follow each other
//! without a pause, so a kind that has the executor to itself gets all of it.
//!
//! A request passes through several tasks, each of which wakes the next. So while tasks wait for their share, a round
//! has further passes for such *follow-ups*. Otherwise each step of a short request would wait for a share of costly work.
//!
//! Within a kind, the waiting tasks of different clients alternate. A task's client is that of its [`Account`].
//!
//! Invariants: a kind exceeds its share by at most one poll; the tasks of one client and kind are woken in the order in
//! which they began to wait; no kind waits for the queue of another.

mod account;
mod long_rounds;
mod queue;
mod slices;
#[cfg(test)]
mod tests;
mod work;

use std::{
    cell::{Cell, RefCell},
    mem::ManuallyDrop,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use account::with_account;
pub use account::{
    Account, Totals, Uncounted, Watcher, account, client, count_received, count_request,
    count_sent, identify, is_identified, set_account,
};
use curia_budget::{ClientId, Place};
pub use long_rounds::{describe_shard_work, longest_round};
use pin_project_lite::pin_project;
use queue::Queue;
pub use slices::wait_for_slice;
pub use work::Work;

use crate::{
    LocalFuture,
    clock::boottime_ns,
    reactor,
    requester::{self, Requester},
};

/// Most time for the follow-ups of a round. It limits what a task that yields in a loop takes from the waiting ones.
const FOLLOW_UPS_NS_MAX: u64 = 200_000;
/// Most passes for them.
const FOLLOW_UP_PASSES_MAX: u32 = 12;
/// Longest result of a blocking query that passes longer ones, bytes.
const SHORT_RESULT_BYTES_MAX: usize = 16 * 1024;

struct Pacer {
    /// By [`Work`].
    queues: RefCell<[Queue; Work::ALL.len()]>,
    /// The kind that is running, and since when.
    current: Cell<Option<Work>>,
    since_ns: Cell<u64>,
    /// That of the running task.
    account: RefCell<Option<Arc<Account>>>,
    /// The one for whom the running task writes.
    requester: RefCell<Option<Rc<Requester>>>,
    /// A bit for each kind that has run in this round, has a debt or has waiting tasks.
    active: Cell<u16>,
    is_disabled: Cell<bool>,
}

thread_local! {
    /// Never dropped: a waker must not be dropped after its executor.
    static PACER: ManuallyDrop<Pacer> = const {
        ManuallyDrop::new(Pacer {
            queues: RefCell::new([const { Queue::new() }; Work::ALL.len()]),
            current: Cell::new(None),
            since_ns: Cell::new(0),
            account: RefCell::new(None),
            requester: RefCell::new(None),
            active: Cell::new(0),
            is_disabled: Cell::new(false),
        })
    };
}

fn with_queue<T>(work: Work, act: impl FnOnce(&mut Queue) -> T) -> T {
    PACER.with(|pacer| {
        pacer.active.update(|active| active | work.bit());
        act(&mut pacer.queues.borrow_mut()[work as usize])
    })
}

/// Charges the time from now on to `next`. Returns the kind that has run until now.
fn switch(next: Option<Work>) -> Option<Work> {
    PACER.with(|pacer| {
        let before = pacer.current.replace(next);
        let now_ns = boottime_ns();
        requester::note_time(now_ns);
        let took_ns = now_ns - pacer.since_ns.replace(now_ns);
        if let Some(work) = before {
            with_queue(work, |queue| queue.charge(took_ns));
            with_account(|account| account.charge(took_ns));
        }
        before
    })
}

/// Ends a round, and wakes waiting tasks for the next. Returns whether any task waits.
pub(crate) fn begin_round() -> bool {
    PACER.with(|pacer| {
        let mut active = pacer.active.take();
        if active == 0 {
            return false;
        }
        let (mut total_ns, mut longest, mut has_waiting) = (0, (0, Work::Shard), false);
        let mut queues = pacer.queues.borrow_mut();
        while active != 0 {
            let work = Work::ALL[active.trailing_zeros() as usize];
            active &= active - 1;
            let queue = &mut queues[work as usize];
            let spent_ns = queue.begin_round(work.share_ns());
            total_ns += spent_ns;
            longest = longest.max((spent_ns, work));
            has_waiting |= queue.has_waiting();
            if !queue.is_idle() {
                pacer.active.update(|active| active | work.bit());
            }
        }
        drop(queues);
        long_rounds::record(pacer.since_ns.get(), total_ns, longest.1);
        has_waiting
    })
}

/// The passes of a round after its first.
pub(crate) struct FollowUps {
    until_ns: u64,
    passes_left: u32,
}

impl FollowUps {
    /// `None` if no task waits for a share, so that the next round may as well begin.
    pub(crate) fn begin() -> Option<Self> {
        let has_waiting = PACER.with(|pacer| {
            pacer.active.get() != 0 && pacer.queues.borrow().iter().any(Queue::has_waiting)
        });
        has_waiting.then(|| Self {
            until_ns: boottime_ns() + FOLLOW_UPS_NS_MAX,
            passes_left: FOLLOW_UP_PASSES_MAX,
        })
    }

    /// Whether the round may have another pass.
    pub(crate) fn take_pass(&mut self) -> bool {
        let may = self.passes_left > 0 && boottime_ns() < self.until_ns;
        self.passes_left -= u32::from(may);
        may
    }
}

/// Forgets the waiting tasks of an earlier executor on this thread.
pub(crate) fn reset() {
    Work::ALL
        .into_iter()
        .for_each(|work| with_queue(work, Queue::forget));
}

/// Lets no task of this thread wait for a share. A load generator runs many agents on one executor, where the
/// handshakes of some, which are not paced, would leave the links of the others almost no time.
pub fn disable() {
    PACER.with(|pacer| pacer.is_disabled.set(true));
}

/// The kind of the running task; `None` if it is not paced.
pub fn current() -> Option<Work> {
    PACER.with(|pacer| pacer.current.get())
}

/// Names the one for whom the running task writes, if it is paced. Tasks that it spawns do not inherit that.
pub fn set_requester(requester: Option<Rc<Requester>>) {
    if current().is_some() {
        PACER.with(|pacer| pacer.requester.replace(requester));
    }
}

/// Whether the running task writes for a requester that is gone.
pub fn is_abandoned() -> bool {
    PACER.with(|pacer| (pacer.requester.borrow().as_deref()).is_some_and(Requester::is_gone))
}

/// Whether tasks of this kind wait for their share.
pub fn has_waiting(work: Work) -> bool {
    PACER.with(|pacer| pacer.queues.borrow()[work as usize].has_waiting())
}

/// Changes the kind of the running task, if it is paced. Returns whether that is a change.
pub fn set(work: Work) -> bool {
    let changes = current().is_some_and(|current| current != work);
    if changes {
        switch(Some(work));
    }
    changes
}

/// As [`set`], and then waits until the queue of the new kind lets the task run.
pub async fn enter(work: Work) {
    if set(work) && !with_queue(work, |queue| queue.may_run(None, work.share_ns())) {
        reactor::yield_round().await;
    }
}

/// Moves a [`Work::BlockingQuery`] whose result is long to [`Work::LongResult`], so that neither short results nor new
/// queries wait for it. `bytes` is `None` for a result that is streamed. A task of any other kind stays what it is.
pub fn enter_result(bytes: Option<usize>) -> impl Future<Output = ()> {
    let is_long = bytes.is_none_or(|bytes| bytes > SHORT_RESULT_BYTES_MAX);
    async move {
        if is_long && current() == Some(Work::BlockingQuery) {
            enter(Work::LongResult).await;
        }
    }
}

/// Runs a costly part of a [`Work::KeyRequest`] as `work`, so that other such requests do not wait for it. A task
/// of any other kind stays what it is.
pub async fn aside<T>(work: Work, part: impl Future<Output = T>) -> T {
    let is_short = current() == Some(Work::KeyRequest);
    if is_short {
        enter(work).await;
    }
    let output = part.await;
    if is_short {
        set(Work::KeyRequest);
    }
    output
}

/// Notes that the running task yields with more to do. A [`Work::KeyRequest`] is then no longer short.
pub(crate) fn note_long() {
    if current() == Some(Work::KeyRequest) {
        set(Work::Read);
    }
}

/// Counts the time until it is dropped as [`Work::Shard`]. It must not live across an `await`.
#[must_use]
pub struct ShardTurn(Option<Work>);

impl ShardTurn {
    /// Starts counting.
    pub fn begin() -> Self {
        Self(switch(Some(Work::Shard)))
    }
}

impl Drop for ShardTurn {
    fn drop(&mut self) {
        switch(self.0);
    }
}

/// Starts a detached, paced task.
#[inline(always)]
pub fn spawn(work: Work, task: impl Future<Output = ()> + 'static) {
    spawn_boxed(work, Box::pin(task));
}

fn spawn_boxed(work: Work, task: LocalFuture<'static, ()>) {
    crate::spawn_unboxed(Paced::new(work, task)).detach();
}

pin_project! {
    /// A task's future that runs within the share of its kind. It must be polled whenever its task is woken.
    pub struct Paced<F> {
        state: TaskState,
        #[pin]
        task: F,
    }
}

struct TaskState {
    work: Work,
    /// In the queue of its kind, while the task waits.
    place: Option<Place>,
    account: Option<Arc<Account>>,
    requester: Option<Rc<Requester>>,
    /// Its client while it has no account.
    client: ClientId,
    skips_queue: bool,
}

impl<F> Paced<F> {
    /// Paces `task`, which begins as `work`.
    pub fn new(work: Work, task: F) -> Self {
        let state = TaskState {
            work,
            place: None,
            account: with_account(Arc::clone),
            requester: None,
            client: ClientId::default(),
            skips_queue: false,
        };
        Self { state, task }
    }

    /// Lets it wait in the turn of `client` until it has an account, and not among the agent's own tasks.
    pub fn for_client(mut self, client: ClientId) -> Self {
        self.state.client = client;
        self
    }

    /// As [`set_requester`], from its start.
    pub fn for_requester(mut self, requester: Rc<Requester>) -> Self {
        self.state.requester = Some(requester);
        self
    }

    /// Makes the first poll part of the spawning task's poll, so that what the two do stays in order.
    pub fn starting_at_once(mut self) -> Self {
        self.state.skips_queue = true;
        self
    }
}

impl TaskState {
    /// Whether the task may run now. If not, a later round wakes it.
    fn run_or_queue(&mut self, waker: &Waker) -> bool {
        let work = self.work;
        let place = self.place;
        if std::mem::take(&mut self.skips_queue)
            || with_queue(work, |queue| queue.may_run(place, work.share_ns()))
        {
            self.leave(true);
            return true;
        }
        if place.is_none() {
            if PACER.with(|pacer| pacer.is_disabled.get()) {
                return true;
            }
            // Without a ring there are no rounds.
            let Ok(ring) = reactor::ring() else {
                return true;
            };
            ring.mark_busy();
            let client = self.account.as_ref().map_or(self.client, |it| it.id());
            self.place = Some(with_queue(work, |queue| queue.join(client, waker.clone())));
        }
        false
    }

    fn leave(&mut self, is_served: bool) {
        if let Some(place) = self.place.take() {
            drop(with_queue(self.work, |queue| queue.leave(place, is_served)));
        }
    }
}

impl Drop for TaskState {
    fn drop(&mut self) {
        self.leave(false);
    }
}

impl<F: Future> Future for Paced<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        if !this.state.run_or_queue(cx.waker()) {
            return Poll::Pending;
        }
        // glommio polls a new task within the one that spawns it.
        let spawner = switch(Some(this.state.work));
        let spawners_account = PACER.with(|pacer| pacer.account.replace(this.state.account.take()));
        let swap = |own: &mut Option<Rc<Requester>>| {
            PACER.with(|pacer| std::mem::swap(&mut *pacer.requester.borrow_mut(), own));
        };
        swap(&mut this.state.requester);
        let polled = this.task.poll(cx);
        swap(&mut this.state.requester);
        this.state.work = switch(spawner).unwrap_or(this.state.work);
        this.state.account = PACER.with(|pacer| pacer.account.replace(spawners_account));
        polled
    }
}
