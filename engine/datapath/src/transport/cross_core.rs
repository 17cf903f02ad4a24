//! Message channels between the executors of one process.
//!
//! Each pair of executors has a bounded channel in each direction, and an executor learns about another's
//! shards only through messages. A request for a shard on another executor is sent in the encoding that
//! it would have between servers, and is answered in the same form, so that the code above handles other
//! cores and other machines alike. A request waits while its channel is full.
//!
//! What peers send for a shard goes from the first executor to the shard's on a channel of its own, so that it is
//! neither delayed nor dropped for requests and results.

use std::{
    cell::{Cell, RefCell},
    io,
    rc::Rc,
    sync::Arc,
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_config::changes::InForce;
use curia_gateway::flow_control::{Arrivals, Producer, ReplyStream, Windows};
use curia_registry::request::{AgentReply, AgentRequest};
use curia_runtime::{reactor::Bell, stream::Detached};
use curia_shard::Event;
use glommio::{
    GlommioError, ResourceType,
    channels::shared_channel::{
        ConnectedReceiver, ConnectedSender, SharedReceiver, SharedSender, new_bounded,
    },
};
use wire::{FrameKind, PeerSet, Reply, ShardId, limits};

use super::connection_limit::ClientTicket;

/// Messages under way from one executor to another, at most.
pub const PARCELS_IN_FLIGHT_MAX: usize = 4096;

/// What one executor sends another.
#[derive(Debug)]
pub enum CoreMessage {
    /// An accepted HTTP connection, to be served there.
    Http(Detached, Option<ClientTicket>),
    /// The configuration has changed: carry it out.
    Configure(Arc<InForce>),
    /// A request for a shard there.
    Call {
        /// Who asks.
        from: u16,
        /// Its id for the request.
        id: u64,
        /// Propose or Query, or Event for an operation on the peer set.
        kind: FrameKind,
        /// The shard.
        shard: ShardId,
        /// Command or query, encoded and verified.
        payload: Bytes,
        /// It is a blocking query.
        waits: bool,
    },
    /// An answer, in one or more pieces.
    Reply {
        /// The requester's id for the request.
        id: u64,
        /// The piece.
        reply: Reply,
    },
    /// Pieces of an answer were taken, or with 0 no more are wanted.
    Credit {
        /// Who takes them.
        from: u16,
        /// Its id for the request.
        id: u64,
        /// How many.
        pieces: usize,
    },
    /// Something for a shard there.
    Event(Box<Event>),
    /// There is a cluster now: open your shards.
    Serve(Box<PeerSet>),
    /// For the first executor: probe this `host:port` too, until there is a cluster.
    Seed(String),
    /// For the first executor: this server has left its cluster, and stops.
    Left,
    /// For the agent, or from it.
    Agent(AgentMessage),
    /// This server serves nothing, for this reason; or serves again.
    Refuse(Option<String>),
    /// Stop.
    Stop,
    /// An executor cannot go on: the process must end.
    Fatal(String),
}

/// The channels of one executor before it runs.
pub struct ChannelEnds {
    index: u16,
    senders: Vec<Option<SharedSender<CoreMessage>>>,
    /// Only the first executor has any.
    event_senders: Vec<Option<SharedSender<CoreMessage>>>,
    receivers: Vec<Option<SharedReceiver<CoreMessage>>>,
    bells: Vec<Arc<Bell>>,
}

impl ChannelEnds {
    /// What the others ring after they have sent something here.
    pub fn bell(&self) -> Arc<Bell> {
        Arc::clone(&self.bells[usize::from(self.index)])
    }

    /// The executor that they are for.
    pub fn index(&self) -> u16 {
        self.index
    }
}

/// Channels between `executors` executors, in their order.
///
/// # Errors
/// When the process has no descriptor left.
pub fn mesh(executors: u16) -> io::Result<Vec<ChannelEnds>> {
    let count = usize::from(executors);
    let bells = (0..count)
        .map(|_| Bell::new())
        .collect::<io::Result<Vec<_>>>()?;
    let mut ends: Vec<ChannelEnds> = (0..executors)
        .map(|index| ChannelEnds {
            index,
            senders: (0..count).map(|_| None).collect(),
            event_senders: (0..count).map(|_| None).collect(),
            receivers: (0..count).map(|_| None).collect(),
            bells: bells.clone(),
        })
        .collect();
    for from in 0..count {
        for to in (0..count).filter(|to| *to != from) {
            let (sender, receiver) = new_bounded(PARCELS_IN_FLIGHT_MAX);
            ends[from].senders[to] = Some(sender);
            ends[to].receivers[from] = Some(receiver);
        }
    }
    for to in 1..count.min(limits::SHARDS_MAX) {
        let (sender, receiver) = new_bounded(PARCELS_IN_FLIGHT_MAX);
        ends[0].event_senders[to] = Some(sender);
        ends[to].receivers.push(Some(receiver));
    }
    Ok(ends)
}

/// One executor's way to the others.
pub struct CoreChannels {
    index: u16,
    senders: Vec<Option<ConnectedSender<CoreMessage>>>,
    event_senders: Vec<Option<ConnectedSender<CoreMessage>>>,
    bells: Vec<Arc<Bell>>,
    /// Whom this one asked what, and where the answer goes.
    asked: RefCell<AHashMap<u64, (u16, FrameKind, Arrivals)>>,
    next: Cell<u64>,
    /// Windows of the long answers that are produced here, by requester and request id.
    pub windows: Windows<(u16, u64)>,
}

/// What arrives on one channel from another executor.
pub type Inbound = ConnectedReceiver<CoreMessage>;

impl CoreChannels {
    /// Connects the channels, on the executor that will use them.
    pub async fn connect(ends: ChannelEnds) -> (Rc<Self>, Vec<Inbound>) {
        // An end waits for its other end, and that may wait for another of ours: all at once.
        let sending: Vec<_> = ends
            .senders
            .into_iter()
            .chain(ends.event_senders)
            .map(|sender| sender.map(|sender| glommio::spawn_local(sender.connect())))
            .collect();
        let receiving: Vec<_> = ends
            .receivers
            .into_iter()
            .flatten()
            .map(|r| glommio::spawn_local(r.connect()))
            .collect();
        let mut senders = Vec::new();
        for sender in sending {
            senders.push(match sender {
                Some(sender) => Some(sender.await),
                None => None,
            });
        }
        let event_senders = senders.split_off(ends.bells.len());
        let mut receivers = Vec::new();
        for receiver in receiving {
            receivers.push(receiver.await);
        }
        let (asked, next) = (RefCell::default(), Cell::new(0));
        (
            Rc::new(Self {
                index: ends.index,
                senders,
                event_senders,
                bells: ends.bells,
                asked,
                next,
                windows: Windows::new(),
            }),
            receivers,
        )
    }

    /// This executor's number.
    pub fn index(&self) -> u16 {
        self.index
    }

    /// How many executors there are.
    pub fn count(&self) -> u16 {
        self.senders.len() as u16
    }

    /// Sends at once; returns the message when the channel is full.
    pub fn try_send(&self, to: u16, core_message: CoreMessage) -> Result<(), CoreMessage> {
        let Some(sender) = self.senders.get(usize::from(to)).and_then(Option::as_ref) else {
            return Err(core_message);
        };
        sender.try_send(core_message).map_err(|error| match error {
            GlommioError::WouldBlock(ResourceType::Channel(core_message))
            | GlommioError::Closed(ResourceType::Channel(core_message)) => core_message,
            _ => CoreMessage::Stop,
        })?;
        self.bells[usize::from(to)].ring();
        Ok(())
    }

    /// Passes a peer's message from the first executor to the one with its shard. If that one has stopped taking
    /// them, the message is dropped as in a network: Raft and transfers send again.
    pub fn post(&self, to: u16, event: Event) {
        let sender = self.event_senders[usize::from(to)].as_ref();
        let sender = sender.expect("only the first executor accepts peers");
        if sender.try_send(CoreMessage::Event(Box::new(event))).is_ok() {
            self.bells[usize::from(to)].ring();
        }
    }

    /// Sends, waiting while the channel is full. False when that executor has ended.
    pub async fn send(&self, to: u16, core_message: CoreMessage) -> bool {
        match self.senders.get(usize::from(to)).and_then(Option::as_ref) {
            Some(sender) => {
                let sent = sender.send(core_message).await.is_ok();
                self.bells[usize::from(to)].ring();
                sent
            }
            None => false,
        }
    }

    /// Sends to all others what can be made anew for each.
    pub async fn send_all(&self, core_message: impl Fn() -> CoreMessage) {
        for to in (0..self.count()).filter(|to| *to != self.index) {
            self.send(to, core_message()).await;
        }
    }

    /// Asks an executor, waiting while its channel is full; `None` when it has ended.
    pub async fn ask(
        self: &Rc<Self>,
        to: u16,
        kind: FrameKind,
        shard: ShardId,
        payload: Bytes,
        waits: bool,
    ) -> Option<ReplyStream> {
        let id = self.next.get() + 1;
        self.next.set(id);
        let call = CoreMessage::Call {
            from: self.index,
            id,
            kind,
            shard,
            payload,
            waits,
        };
        if let Err(call) = self.try_send(to, call) {
            // In a box, so that other requests keep no room for the wait.
            Box::pin(self.send(to, call)).await.then_some(())?;
        }
        let (arrivals, pieces) = ReplyStream::expect(Rc::<Self>::clone(self), id);
        self.asked.borrow_mut().insert(id, (to, kind, arrivals));
        Some(pieces)
    }

    /// A piece of an answer arrived.
    pub fn answered(&self, id: u64, reply: Reply) {
        let more = reply.more;
        let mut asked = self.asked.borrow_mut();
        // The requester may have gone; its pieces are dropped.
        if let Some((.., arrivals)) = asked.get_mut(&id) {
            let sent = arrivals.try_send(reply);
            debug_assert!(sent.is_ok(), "a producer keeps to its window");
            if !more || sent.is_err() {
                asked.remove(&id);
            }
        }
    }
}

impl Producer for CoreChannels {
    fn credit(self: Rc<Self>, question: u64, pieces: usize) {
        let mut asked = self.asked.borrow_mut();
        let Some((to, kind, _)) = asked.get(&question) else {
            return;
        };
        let (to, kind) = (*to, *kind);
        if pieces == 0 {
            asked.remove(&question);
            if kind != FrameKind::Query {
                return;
            }
        }
        drop(asked);
        let from = self.index;
        let credit = move || CoreMessage::Credit {
            from,
            id: question,
            pieces,
        };
        let Some(Some(sender)) = self.senders.get(usize::from(to)) else {
            return;
        };
        match sender.try_send(credit()) {
            Ok(()) => self.bells[usize::from(to)].ring(),
            // Lost credit would leave the producer waiting for ever.
            Err(GlommioError::WouldBlock(_)) => {
                let core_channels = Rc::clone(&self);
                glommio::spawn_local(async move { core_channels.send(to, credit()).await })
                    .detach();
            }
            // That executor has ended.
            Err(_) => {}
        }
    }
}

/// What executors say to each other about the agent.
#[derive(Debug)]
pub enum AgentMessage {
    /// A request.
    Ask {
        /// Who asks.
        from: u16,
        /// Its id for the request.
        id: u64,
        /// The request.
        request: Box<AgentRequest>,
    },
    /// An answer.
    Reply {
        /// The requester's id for the request.
        id: u64,
        /// The answer.
        reply: Box<AgentReply>,
    },
    /// The answer is not wanted any more.
    Cancel {
        /// Who asked.
        from: u16,
        /// Its id for the request.
        id: u64,
    },
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicBool, AtomicUsize, Ordering},
        time::Duration,
    };

    use curia_runtime::reactor::{LINGER, start};
    use futures_lite::future::poll_once;
    use glommio::{LocalExecutorBuilder, Placement, timer::sleep};
    use wire::{Index, ReplyBody};

    use super::*;

    /// Executors connect all channel ends at once. If each connected its sending end first, it would wait
    /// for the other's receiving end for ever.
    #[test]
    fn a_full_channel_holds_up_requests_and_no_message_of_a_peer() {
        let mut ends = mesh(2).unwrap();
        let (second, first) = (ends.pop().unwrap(), ends.pop().unwrap());
        let responder = LocalExecutorBuilder::new(Placement::Unbound)
            .spawn(move || async move {
                let (core_channels, _inbound) = CoreChannels::connect(first).await;
                let mut sent = 0;
                while core_channels.try_send(1, CoreMessage::Refuse(None)).is_ok() {
                    sent += 1;
                    assert!(
                        sent <= PARCELS_IN_FLIGHT_MAX + 1,
                        "the channel is not bounded"
                    );
                }
                let ask = core_channels.ask(1, FrameKind::Query, ShardId(0), Bytes::new(), false);
                let mut ask = Box::pin(ask);
                assert!(poll_once(&mut ask).await.is_none());
                core_channels.post(1, Event::Wake);
                assert!(ask.await.is_some());
                sent
            })
            .unwrap();
        let taker = LocalExecutorBuilder::new(Placement::Unbound)
            .spawn(move || async move {
                let (_core_channels, inbound) = CoreChannels::connect(second).await;
                assert!(matches!(
                    inbound[1].recv().await,
                    Some(CoreMessage::Event(_))
                ));
                let mut before = 0;
                while let CoreMessage::Refuse(_) = inbound[0].recv().await.unwrap() {
                    before += 1;
                }
                before
            })
            .unwrap();
        assert_eq!(responder.join().unwrap(), taker.join().unwrap());
    }

    fn piece(more: bool) -> Reply {
        Reply {
            index: Index(1),
            known_leader: true,
            last_contact_ms: 0,
            more,
            filtered: false,
            body: ReplyBody::Rows(Vec::new()),
        }
    }

    /// A listing from another executor is not buffered here in full until its client reads it. Two
    /// executors: one produces pieces without end, the other takes none, then some, then goes.
    #[test]
    fn a_maker_on_another_executor_is_a_window_ahead_and_ends_with_its_asker() {
        let made = Arc::new(AtomicUsize::new(0));
        let mut ends = mesh(2).unwrap();
        let (second, first) = (ends.pop().unwrap(), ends.pop().unwrap());
        let counted = Arc::clone(&made);
        let ended = Arc::new(AtomicBool::new(false));
        let over = Arc::clone(&ended);
        let responder = LocalExecutorBuilder::new(Placement::Unbound)
            .spawn(move || async move {
                let (core_channels, mut inbound) = CoreChannels::connect(first).await;
                let read = Rc::clone(&core_channels);
                let inbound = inbound.pop().unwrap();
                glommio::spawn_local(async move {
                    while let Some(CoreMessage::Reply { id, reply }) = inbound.recv().await {
                        read.answered(id, reply);
                    }
                })
                .detach();
                let mut pieces = core_channels
                    .ask(1, FrameKind::Query, ShardId(0), Bytes::new(), false)
                    .await
                    .unwrap();
                settle(&counted, limits::REPLY_WINDOW_PIECES).await;
                for _ in 0..10 {
                    assert!(pieces.next().await.unwrap().more);
                }
                settle(&counted, limits::REPLY_WINDOW_PIECES + 10).await;
                drop(pieces);
                while !over.load(Ordering::SeqCst) {
                    glommio::timer::sleep(Duration::from_millis(1)).await;
                }
            })
            .unwrap();
        let maker = LocalExecutorBuilder::new(Placement::Unbound)
            .spawn(move || async move {
                let (core_channels, mut inbound) = CoreChannels::connect(second).await;
                let inbound = inbound.remove(0);
                let Some(CoreMessage::Call { from, id, .. }) = inbound.recv().await else {
                    panic!("the question comes first");
                };
                let window = core_channels.windows.open((from, id)).unwrap();
                let (making, counted) = (Rc::clone(&core_channels), Arc::clone(&made));
                let making = glommio::spawn_local(async move {
                    while window.take().await {
                        let reply = piece(true);
                        assert!(making.send(from, CoreMessage::Reply { id, reply }).await);
                        counted.fetch_add(1, Ordering::SeqCst);
                    }
                })
                .detach();
                let credited = Rc::clone(&core_channels);
                glommio::spawn_local(async move {
                    while let Some(CoreMessage::Credit { from, id, pieces }) = inbound.recv().await
                    {
                        credited.windows.credit((from, id), pieces);
                    }
                })
                .detach();
                making.await;
                ended.store(true, Ordering::SeqCst);
                made.load(Ordering::SeqCst)
            })
            .unwrap();
        let made = maker.join().unwrap();
        assert_eq!(made, limits::REPLY_WINDOW_PIECES + 10);
        responder.join().unwrap();
    }

    /// Waits until `count` are counted, and a little for one too many.
    async fn settle(counted: &AtomicUsize, count: usize) {
        while counted.load(Ordering::SeqCst) < count {
            glommio::timer::sleep(Duration::from_millis(1)).await;
        }
        glommio::timer::sleep(Duration::from_millis(50)).await;
        assert_eq!(counted.load(Ordering::SeqCst), count);
    }

    #[test]
    fn pieces_reach_the_asker_until_the_last() {
        let core_channels = Rc::new(CoreChannels {
            index: 0,
            senders: vec![None],
            event_senders: vec![None],
            bells: Vec::new(),
            asked: RefCell::default(),
            next: Cell::new(0),
            windows: Windows::new(),
        });
        let (arrivals, mut pieces) = ReplyStream::expect(core_channels.clone(), 7);
        let asked = (0, FrameKind::Query, arrivals);
        core_channels.asked.borrow_mut().insert(7, asked);
        core_channels.answered(7, piece(true));
        core_channels.answered(7, piece(false));
        core_channels.answered(7, piece(false));
        let taken = |pieces: &mut ReplyStream| futures_lite::future::block_on(pieces.next());
        assert!(taken(&mut pieces).unwrap().more);
        assert!(!taken(&mut pieces).unwrap().more);
        assert!(taken(&mut pieces).is_none());
        assert!(core_channels.asked.borrow().is_empty());
    }

    /// Messages between executors arrive although glommio does not know where they sleep.
    #[test]
    fn executors_answer_each_other_while_busy_and_at_rest() {
        let mut ends = mesh(2).unwrap();
        let (second, first) = (ends.pop().unwrap(), ends.pop().unwrap());
        let side = |ends: ChannelEnds, begins: bool| {
            LocalExecutorBuilder::new(Placement::Unbound)
                .spawn(move || async move {
                    start(ends.bell()).unwrap();
                    let (core_channels, inbound) = CoreChannels::connect(ends).await;
                    let to = 1 - core_channels.index();
                    for round in 0..500 {
                        if begins {
                            if round % 100 == 0 {
                                sleep(LINGER * 3).await;
                            }
                            assert!(core_channels.send(to, CoreMessage::Refuse(None)).await);
                        }
                        inbound[0].recv().await.unwrap();
                        if !begins {
                            assert!(core_channels.send(to, CoreMessage::Refuse(None)).await);
                        }
                    }
                })
                .unwrap()
        };
        let (first, second) = (side(first, true), side(second, false));
        first.join().unwrap();
        second.join().unwrap();
    }
}
