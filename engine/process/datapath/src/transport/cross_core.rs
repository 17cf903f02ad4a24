//! Messages between the executors of one process.
//!
//! Each executor has one inbox, so memory is linear in the number of executors. The messages of one sender keep
//! their order, and no sender waits: requests are bounded by admission before they are queued, long answers by
//! their windows, and peers' messages by [`EVENTS_QUEUED_MAX`].
//!
//! What is not on the path of requests travels as a closure, which runs on a service that the receiver
//! [provides](CoreChannels::provide).

use std::{
    any::{Any, TypeId},
    cell::{Cell, RefCell},
    future::poll_fn,
    io,
    pin::pin,
    rc::{Rc, Weak},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
        mpsc,
    },
    task::{Context, Wake, Waker},
};

use ahash::AHashMap;
use curia_gateway::flow_control::Piece;
use curia_link::LocalFuture;
use curia_runtime::{
    pacing::{Paced, Work},
    reactor::Bell,
};
use curia_shard::{
    Event,
    crossing::{Call, CallId},
};
use futures_channel::oneshot;
use futures_lite::FutureExt;

use crate::reply::response::Whole;

/// Peers' messages that wait for one executor, beyond which further ones are dropped.
pub const EVENTS_QUEUED_MAX: usize = 4096;

type Task = Box<dyn FnOnce(&Rc<CoreChannels>) + Send>;

/// What one executor sends another.
pub(crate) enum CoreMessage {
    /// A batch of calls from that front.
    Calls(u16, Vec<Call>),
    /// A batch of answers.
    Answers(Vec<(CallId, Whole)>),
    /// A piece of a long answer, from that executor.
    Piece(u16, CallId, Box<Piece>),
    /// That front has taken this many pieces of an answer; 0 cancels it.
    Credit(u16, CallId, usize),
    /// A peer's message for a shard.
    Event(Box<Event>),
    /// Anything else.
    Run(Task),
}

/// An executor, as the others reach it. The alignment keeps two of them out of one cache line.
#[repr(align(128))]
struct Address {
    sender: mpsc::Sender<CoreMessage>,
    bell: Arc<Bell>,
    events: AtomicUsize,
    is_overloaded: AtomicBool,
}

impl Address {
    fn send(&self, message: CoreMessage) {
        // Sending fails only if that executor has ended, and the process is then about to end.
        if self.sender.send(message).is_ok() {
            self.bell.ring();
        }
    }
}

/// The channels of one executor before it runs.
pub struct ChannelEnds {
    index: u16,
    addresses: Arc<[Address]>,
    inbox: mpsc::Receiver<CoreMessage>,
}

impl ChannelEnds {
    /// The wake-up signal that senders use.
    pub fn bell(&self) -> Arc<Bell> {
        Arc::clone(&self.addresses[usize::from(self.index)].bell)
    }

    /// The index of their executor.
    pub fn index(&self) -> u16 {
        self.index
    }
}

/// Channels between `executors` executors, in their order.
///
/// # Errors
/// When the process has no descriptor left.
pub fn mesh(executors: u16) -> io::Result<Vec<ChannelEnds>> {
    let (mut addresses, mut inboxes) = (Vec::new(), Vec::new());
    for _ in 0..executors {
        let (sender, inbox) = mpsc::channel();
        inboxes.push(inbox);
        addresses.push(Address {
            sender,
            bell: Bell::new()?,
            events: AtomicUsize::new(0),
            is_overloaded: AtomicBool::new(false),
        });
    }
    let addresses = Arc::<[Address]>::from(addresses);
    let ends = (0..).zip(inboxes).map(|(index, inbox)| ChannelEnds {
        index,
        addresses: Arc::clone(&addresses),
        inbox,
    });
    Ok(ends.collect())
}

/// One executor's channels to the others.
pub struct CoreChannels {
    ends: ChannelEnds,
    services: RefCell<AHashMap<TypeId, Weak<dyn Any>>>,
    /// The tasks that wait in [`Self::across`].
    wakers: RefCell<AHashMap<u64, Waker>>,
    last_waker: Cell<u64>,
}

impl CoreChannels {
    /// The channels, on the executor that uses them.
    pub fn new(ends: ChannelEnds) -> Rc<Self> {
        let channels = Rc::new(Self {
            ends,
            services: RefCell::default(),
            wakers: RefCell::default(),
            last_waker: Cell::new(0),
        });
        channels.provide(&channels);
        channels
    }

    /// This executor's number.
    pub fn index(&self) -> u16 {
        self.ends.index
    }

    /// How many executors there are.
    pub fn count(&self) -> u16 {
        self.ends.addresses.len() as u16
    }

    fn address(&self, of: u16) -> &Address {
        &self.ends.addresses[usize::from(of)]
    }

    pub(crate) fn send(&self, to: u16, message: CoreMessage) {
        self.address(to).send(message);
    }

    /// The next message that has arrived.
    pub(crate) fn receive(&self) -> Option<CoreMessage> {
        let message = self.ends.inbox.try_recv().ok()?;
        if let CoreMessage::Event(_) = message {
            (self.address(self.index()).events).fetch_sub(1, Ordering::Relaxed);
        }
        Some(message)
    }

    /// Passes a peer's message to the executor with its shard. If that one has stopped taking them, the message
    /// is dropped as in a network: Raft and transfers send again.
    pub(crate) fn post(&self, to: u16, event: Event) {
        let address = self.address(to);
        if address.events.load(Ordering::Relaxed) < EVENTS_QUEUED_MAX {
            address.events.fetch_add(1, Ordering::Relaxed);
            address.send(CoreMessage::Event(Box::new(event)));
        }
    }

    /// Whether the shards of that executor have all the requests that they can take.
    pub(crate) fn is_overloaded(&self, executor: u16) -> bool {
        self.address(executor).is_overloaded.load(Ordering::Relaxed)
    }

    /// Publishes [`Self::is_overloaded`] of this executor. It stores only a change, because all fronts read it.
    pub(crate) fn set_overloaded(&self, is_overloaded: bool) {
        if self.is_overloaded(self.index()) != is_overloaded {
            (self.address(self.index()).is_overloaded).store(is_overloaded, Ordering::Relaxed);
        }
    }

    /// Makes `service` what the closures for its type run on. It is not kept alive.
    pub fn provide<S: 'static>(&self, service: &Rc<S>) {
        let service: Weak<S> = Rc::downgrade(service);
        (self.services.borrow_mut()).insert(TypeId::of::<S>(), service);
    }

    pub(crate) fn service<S: 'static>(&self) -> Option<Rc<S>> {
        let service = self.services.borrow().get(&TypeId::of::<S>())?.upgrade()?;
        service.downcast().ok()
    }

    /// Runs `work` on the service `S` of an executor; at once if that is this one. It is dropped if that executor has
    /// ended.
    pub fn run_on<S: 'static>(self: &Rc<Self>, to: u16, work: impl FnOnce(Rc<S>) + Send + 'static) {
        self.run(to, |channels| {
            if let Some(service) = channels.service() {
                work(service);
            }
        });
    }

    /// [`Self::run_on`] for every other executor.
    pub fn run_on_others<S: 'static>(
        self: &Rc<Self>,
        work: impl FnOnce(Rc<S>) + Clone + Send + 'static,
    ) {
        for to in (0..self.count()).filter(|to| *to != self.index()) {
            self.run_on(to, work.clone());
        }
    }

    fn run(self: &Rc<Self>, to: u16, task: impl FnOnce(&Rc<Self>) + Send + 'static) {
        match to == self.index() {
            true => task(self),
            false => self.send(to, CoreMessage::Run(Box::new(task))),
        }
    }

    /// As [`Self::run_on`], with a result; `None` if that executor has ended. Dropping the future cancels the work.
    pub async fn ask<S: 'static, T: Send + 'static>(
        self: &Rc<Self>,
        to: u16,
        work: impl FnOnce(Rc<S>) -> LocalFuture<'static, T> + Send + 'static,
    ) -> Option<T> {
        if to == self.index() {
            return Some(work(self.service()?).await);
        }
        let (mut answer, answered) = oneshot::channel();
        self.run(to, move |channels| {
            let channels = Rc::clone(channels);
            let task = async move {
                let work = work(channels.service()?);
                let cancelled = async {
                    channels.across(answer.cancellation()).await;
                    None
                };
                let result = async { Some(work.await) }.or(cancelled).await?;
                answer.send(result).ok()
            };
            curia_runtime::spawn_local(Paced::new(Work::OtherRequest, task)).detach();
        });
        self.across(answered).await.ok()
    }

    /// Waits for a future that another thread wakes, such as one end of a channel. glommio's own wakers do not reach
    /// an executor that sleeps in its ring.
    pub async fn across<F: Future>(&self, future: F) -> F::Output {
        let id = self.last_waker.get() + 1;
        self.last_waker.set(id);
        let registration = Registration(self, id);
        let waker = Waker::from(Arc::new(InboxWaker {
            addresses: Arc::clone(&self.ends.addresses),
            executor: self.index(),
            id,
        }));
        let mut future = pin!(future);
        let output = poll_fn(|cx| {
            self.wakers.borrow_mut().insert(id, cx.waker().clone());
            future.as_mut().poll(&mut Context::from_waker(&waker))
        });
        let output = output.await;
        drop(registration);
        output
    }
}

/// A task's entry in [`CoreChannels::wakers`].
struct Registration<'c>(&'c CoreChannels, u64);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let waker = self.0.wakers.borrow_mut().remove(&self.1);
        drop(waker);
    }
}

/// Wakes a task by a message to its executor.
struct InboxWaker {
    addresses: Arc<[Address]>,
    executor: u16,
    id: u64,
}

impl Wake for InboxWaker {
    fn wake(self: Arc<Self>) {
        let id = self.id;
        let wake = move |channels: &Rc<CoreChannels>| {
            let waker = channels.wakers.borrow_mut().remove(&id);
            waker.into_iter().for_each(Waker::wake);
        };
        self.addresses[usize::from(self.executor)].send(CoreMessage::Run(Box::new(wake)));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use curia_runtime::{latch::Latch, notify::Signal, reactor, timer::sleep};

    use super::*;

    #[test]
    fn events_beyond_the_limit_are_dropped_and_calls_are_not() {
        let [first, second] = [0, 1].map({
            let mut ends = mesh(2).unwrap().into_iter();
            move |_| CoreChannels::new(ends.next().unwrap())
        });
        for _ in 0..2 {
            (0..=EVENTS_QUEUED_MAX).for_each(|_| first.post(1, Event::Wake));
            first.send(1, CoreMessage::Calls(0, Vec::new()));
            let arrived: Vec<_> = std::iter::from_fn(|| second.receive()).collect();
            assert_eq!(arrived.len(), EVENTS_QUEUED_MAX + 1);
            assert!(matches!(arrived.last(), Some(CoreMessage::Calls(..))));
        }
    }

    /// Runs `first` beside an executor that provides a counter, and a latch that ends it.
    fn beside_another(first: fn(Rc<CoreChannels>) -> LocalFuture<'static, ()>) {
        let spawn = |ends: ChannelEnds| {
            let run = move || async move {
                let woken = Signal::default();
                reactor::start(ends.bell(), woken.clone()).unwrap();
                let channels = CoreChannels::new(ends);
                let (counter, ended) = (Rc::new(Cell::new(0u32)), Rc::new(Latch::default()));
                channels.provide(&counter);
                channels.provide(&ended);
                let inbox = Rc::clone(&channels);
                let _receiving = curia_runtime::spawn_local(async move {
                    loop {
                        while let Some(CoreMessage::Run(task)) = inbox.receive() {
                            task(&inbox);
                        }
                        woken.notified().await;
                    }
                });
                match channels.index() {
                    0 => first(Rc::clone(&channels)).await,
                    _ => ended.wait().await,
                }
                channels.run_on_others(|ended: Rc<Latch>| ended.set());
            };
            curia_runtime::executor::spawn_thread(run)
        };
        let executors: Vec<_> = mesh(2).unwrap().into_iter().map(spawn).collect();
        for executor in executors {
            executor.join().unwrap();
        }
    }

    async fn count(channels: &Rc<CoreChannels>) -> u32 {
        let asked = channels.ask(1, |counter: Rc<Cell<u32>>| {
            Box::pin(async move { counter.get() })
        });
        asked.await.unwrap()
    }

    #[test]
    fn executors_answer_each_other_while_busy_and_at_rest() {
        beside_another(|channels| {
            Box::pin(async move {
                for round in 1..500 {
                    if round % 100 == 0 {
                        sleep(reactor::LINGER * 3).await;
                    }
                    channels.run_on(1, |counter: Rc<Cell<u32>>| counter.update(|it| it + 1));
                    assert_eq!(count(&channels).await, round);
                }
            })
        });
    }

    #[test]
    fn dropping_a_request_cancels_its_work() {
        struct Counted(Rc<Cell<u32>>);
        impl Drop for Counted {
            fn drop(&mut self) {
                self.0.set(7);
            }
        }
        beside_another(|channels| {
            Box::pin(async move {
                let endless = channels.ask(1, |counter| {
                    let counted = Counted(counter);
                    Box::pin(async move {
                        let _counted = counted;
                        std::future::pending::<()>().await;
                    })
                });
                async { endless.await.unwrap() }
                    .or(sleep(Duration::from_millis(5)))
                    .await;
                while count(&channels).await != 7 {}
            })
        });
    }
}
