//! Outgoing connections to the other servers.
//!
//! An executor with shards dials two connections to each server, and keeps them while that server is in the peer
//! set. Raft messages and snapshots go out on one, and nothing comes back; what cannot be sent is dropped, which
//! raft treats as message loss. The other carries the clients' traffic (`Forwarder`). An executor without shards
//! dials only that one, when it has a request to forward. The accepting server takes any frame on either.
//!
//! The first executor dials a third connection for probes and reports. Their answers fill packets, so on a path with a
//! wrong MTU they would block every request behind them.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use curia_gateway::flow_control::ReplyStream;
use curia_runtime::{
    dial::DialError,
    latch::Latch,
    log_throttle::LogThrottle,
    notify::Signal,
    reactor::let_others_run,
    stream::Stream,
    timer::{self, sleep},
    write_buffer::WriteBuffer,
};
use futures_lite::{AsyncReadExt, FutureExt};
use socket2::TcpKeepalive;
use wire::{Frame, FrameDecoder, FrameKind, Role, ServerId, ShardId};

use super::{
    forwarder::{Forwarder, NotSent},
    greeter::{Greeted, Greeter},
    lane::FORWARDING_LANE,
    log_count::LogCount,
};

/// Bytes waiting for a peer that does not read, beyond which messages to it are dropped.
const UNSENT_BYTES_MAX: usize = 64 << 20;
/// Replaces [`UNSENT_BYTES_MAX`] while the memory budget has no room. The pieces of a Raft snapshot in flight still fit.
const UNSENT_BYTES_MIN: usize = 4 << 20;
/// Bytes of answers that are read before other tasks run.
const READ_SLICE_BYTES: usize = 256 * 1024;
/// Idle time of a connection before the kernel probes it, and between its probes. Without them, the
/// next write or vote would be the one to find that the connection is gone.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// Shortest and longest wait before dialling again.
const REDIAL_MIN: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_millis(1000);

/// How long a refusal still holds while later dials get no answer in time.
const REFUSAL_LIFE: Duration = Duration::from_secs(15);

/// How long a request waits for a connection that is dialled for it, before it looks for the leader again.
const DIAL_TIMEOUT: Duration = Duration::from_millis(100);

/// How long connections to a removed server stay open, so that requests under way are answered.
pub const REMOVAL_GRACE: Duration = Duration::from_secs(1);
/// Between two log lines about the same failing connection.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Takes the server to which Raft's connection has been made, or has broken.
type Notify = Rc<dyn Fn(ServerId)>;

/// What a connection carries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Raft,
    Forwarding,
    Reports,
}

struct Peer {
    address: RefCell<String>,
    /// The write half of Raft's connection.
    write_buffer: RefCell<Option<Rc<WriteBuffer>>>,
    forwarder: Rc<Forwarder>,
    /// The requests for reports.
    reports: Rc<Forwarder>,
    retired: Cell<bool>,
    /// By [`Purpose`]: ends the wait before the next attempt to connect.
    redial: [Signal; 3],
    log_throttle: LogThrottle,
    /// When and why the connection for reports was refused, unless a later dial has had another answer.
    refusal: RefCell<Option<(Instant, String)>>,
    /// Present while a forwarding connection that was dialled for a request is being opened, is open, or has just
    /// failed. The latch is set when the dial has ended.
    dialled: RefCell<Option<Latch>>,
}

struct Inner {
    greeter: Greeter,
    executor: u16,
    logs: LogCount,
    peers: RefCell<BTreeMap<ServerId, Rc<Peer>>>,
    notify: RefCell<Option<Notify>>,
    notify_greeted: RefCell<Option<Notify>>,
}

impl Inner {
    /// The connections that are kept to each server.
    fn kept(&self) -> &'static [Purpose] {
        match self.executor {
            0 => &[Purpose::Raft, Purpose::Forwarding, Purpose::Reports],
            executor if executor < self.logs.get() => &[Purpose::Raft, Purpose::Forwarding],
            _ => &[],
        }
    }
}

/// Connections of one executor to all other servers.
#[derive(Clone)]
pub struct PeerPool(Rc<Inner>);

impl PeerPool {
    /// An empty pool.
    pub fn new(greeter: Greeter, logs: LogCount) -> Self {
        Self(Rc::new(Inner {
            executor: (greeter.hello)().lane,
            greeter,
            logs,
            peers: RefCell::default(),
            notify: RefCell::default(),
            notify_greeted: RefCell::default(),
        }))
    }

    /// Sets the callback for broken connections.
    pub fn on_down(&self, notify: Notify) {
        *self.0.notify.borrow_mut() = Some(notify);
    }

    /// Sets the callback for new connections.
    pub fn on_greeted(&self, notify: Notify) {
        *self.0.notify_greeted.borrow_mut() = Some(notify);
    }

    /// The greeter of these connections.
    pub fn greeter(&self) -> &Greeter {
        &self.0.greeter
    }

    /// Dials the servers that are new or have moved, and retires those that are missing.
    pub fn set_peers(&self, addresses: BTreeMap<ServerId, String>) {
        let mut peers = self.0.peers.borrow_mut();
        for (id, peer) in peers.iter().filter(|(id, _)| !addresses.contains_key(id)) {
            if !peer.retired.replace(true) {
                curia_runtime::spawn_local(retire(Rc::clone(&self.0), *id, Rc::clone(peer)))
                    .detach();
            }
        }
        for (id, address) in addresses {
            match peers.get(&id).filter(|peer| !peer.retired.get()) {
                Some(peer) if *peer.address.borrow() == address => {}
                Some(peer) => {
                    peer.address.replace(address);
                    peer.disconnect();
                    peer.redial();
                }
                None => {
                    let peer = Rc::new(Peer::new(address));
                    peers.insert(id, Rc::clone(&peer));
                    for &purpose in self.0.kept() {
                        let (inner, peer) = (Rc::clone(&self.0), Rc::clone(&peer));
                        curia_runtime::spawn_local(keep(inner, id, peer, purpose)).detach();
                    }
                }
            }
        }
    }

    /// Dials `server` at once if it is not connected: it has just shown that it is up.
    pub fn redial(&self, server: ServerId) {
        if let Some(peer) = self.0.peers.borrow().get(&server) {
            peer.redial();
        }
    }

    /// Appends a frame for a server; dropped when it cannot be reached or does not read.
    pub fn send(&self, to: ServerId, write: impl FnOnce(&mut BytesMut)) {
        let peers = self.0.peers.borrow();
        let Some(peer) = peers.get(&to) else { return };
        let write_buffer = peer.write_buffer.borrow();
        // A full write buffer drops the frame, as a network does; raft sends again.
        if let Some(write_buffer) = write_buffer.as_ref().filter(|it| !is_full(it)) {
            write_buffer.push(write);
        }
    }

    /// Sends a user event to all servers that can be reached now.
    pub fn broadcast(&self, frame: &Frame) {
        for peer in self.0.peers.borrow().values() {
            if let Some(write_buffer) = peer.forwarder.write_buffer()
                && !is_full(&write_buffer)
            {
                write_buffer.push(|out| frame.encode(out));
                write_buffer.flush();
            }
        }
    }

    /// Sends the buffered frames, one system call per server.
    pub fn flush(&self) {
        for peer in self.0.peers.borrow().values() {
            if let Some(write_buffer) = peer.write_buffer.borrow().as_ref()
                && write_buffer.pending() > 0
            {
                write_buffer.flush();
            }
        }
    }

    /// Sends a request to server `to`, once its forwarding connection has room. `kind` is `Event` for an operation on
    /// the peer set. The answer comes in one or more pieces; if the connection breaks, it ends without a last piece.
    ///
    /// # Errors
    /// The request was not sent, so it may be retried.
    pub async fn forward(
        &self,
        to: ServerId,
        kind: FrameKind,
        shard: ShardId,
        payload: Bytes,
    ) -> Result<ReplyStream, NotSent> {
        let forwarder = self.forwarder(to).ok_or(NotSent)?;
        if self.0.kept().is_empty() && forwarder.write_buffer().is_none() {
            Box::pin(timer::timeout(DIAL_TIMEOUT, self.dial(to))).await;
        }
        forwarder.forward(kind, shard, payload).await
    }

    /// As [`Self::forward`], for the request for a report. On the first executor.
    pub async fn ask_for_report(
        &self,
        to: ServerId,
        request: Bytes,
    ) -> Result<ReplyStream, NotSent> {
        let peer = self.0.peers.borrow().get(&to).cloned().ok_or(NotSent)?;
        let reports = Rc::clone(&peer.reports);
        reports.forward(FrameKind::Event, ShardId(0), request).await
    }

    /// By raft id: why a server that answers has no connection from this one. On the first executor.
    pub fn refusals(&self) -> BTreeMap<u64, String> {
        let peers = self.0.peers.borrow();
        let refusals = peers.iter().filter_map(|(id, peer)| {
            let (at, why) = peer.refusal.borrow().clone()?;
            (at.elapsed() < REFUSAL_LIFE).then_some((id.0, why))
        });
        refusals.collect()
    }

    /// Dials the forwarding connection to `server` once, unless that is under way or has just failed.
    async fn dial(&self, server: ServerId) {
        let Some(peer) = self.0.peers.borrow().get(&server).cloned() else {
            return;
        };
        let under_way = peer.dialled.borrow().clone();
        let dialled = under_way.unwrap_or_else(|| {
            let (inner, dialled) = (Rc::clone(&self.0), Latch::default());
            peer.dialled.replace(Some(dialled.clone()));
            let result = dialled.clone();
            curia_runtime::spawn_local(async move {
                let connected = connect(&inner, server, &peer, Purpose::Forwarding).await;
                dialled.set();
                if let (Ok(connection), false) = (connected, peer.retired.get()) {
                    carry_requests(&peer.forwarder, connection).await;
                }
                sleep(REDIAL_MIN).await;
                peer.dialled.take();
            })
            .detach();
            result
        });
        dialled.wait().await;
    }

    /// Fails the requests that were forwarded to a shard's former leader, as if the connection had broken. That server
    /// may be frozen while its connection stays open.
    pub fn abandon(&self, server: ServerId, shard: ShardId) {
        if let Some(forwarder) = self.forwarder(server) {
            forwarder.abandon(shard);
        }
    }

    fn forwarder(&self, server: ServerId) -> Option<Rc<Forwarder>> {
        let peers = self.0.peers.borrow();
        peers.get(&server).map(|peer| Rc::clone(&peer.forwarder))
    }
}

impl Peer {
    fn new(address: String) -> Self {
        Self {
            address: RefCell::new(address),
            write_buffer: RefCell::default(),
            forwarder: Rc::default(),
            reports: Rc::default(),
            retired: Cell::new(false),
            redial: Default::default(),
            log_throttle: LogThrottle::new(WARNING_INTERVAL),
            refusal: RefCell::default(),
            dialled: RefCell::default(),
        }
    }

    /// Dials the missing connections at once.
    fn redial(&self) {
        if self.write_buffer.borrow().is_none() {
            self.redial[Purpose::Raft as usize].notify();
        }
        if self.forwarder.write_buffer().is_none() {
            self.redial[Purpose::Forwarding as usize].notify();
        }
        if self.reports.write_buffer().is_none() {
            self.redial[Purpose::Reports as usize].notify();
        }
    }

    fn disconnect(&self) {
        if let Some(write_buffer) = self.write_buffer.take() {
            write_buffer.close();
        }
        self.forwarder.disconnect();
        self.reports.disconnect();
    }
}

fn is_full(write_buffer: &WriteBuffer) -> bool {
    let unsent = write_buffer.pending();
    unsent > UNSENT_BYTES_MIN && write_buffer.exceeds(unsent, UNSENT_BYTES_MAX)
}

/// Keeps one connection up until its server leaves the peer set.
async fn keep(inner: Rc<Inner>, server: ServerId, peer: Rc<Peer>, purpose: Purpose) {
    let mut wait = REDIAL_MIN;
    while !peer.retired.get() {
        let connected = connect(&inner, server, &peer, purpose).await;
        if purpose == Purpose::Reports {
            let mut refusal = peer.refusal.borrow_mut();
            match &connected {
                Err(NotConnected::Refused(why)) => *refusal = Some((Instant::now(), why.clone())),
                Err(NotConnected::Unanswered) => {}
                Ok(_) | Err(NotConnected::Other) => *refusal = None,
            }
        }
        if let Ok(connection) = connected {
            wait = REDIAL_MIN;
            match purpose {
                Purpose::Raft => carry_raft(&inner, server, &peer, connection).await,
                Purpose::Forwarding => carry_requests(&peer.forwarder, connection).await,
                Purpose::Reports => carry_requests(&peer.reports, connection).await,
            }
        }
        sleep(wait)
            .or(peer.redial[purpose as usize].notified())
            .await;
        wait = (wait * 2).min(REDIAL_MAX);
    }
}

/// A connection after its greetings.
type Connection = (Stream, FrameDecoder, Rc<WriteBuffer>);

/// Forwards requests on a connection until it breaks.
async fn carry_requests(forwarder: &Forwarder, (stream, decoder, write_buffer): Connection) {
    forwarder.connect(write_buffer);
    // The reason does not matter: the connection is dialled again either way.
    let _ = read_replies(forwarder, stream, decoder).await;
    forwarder.disconnect();
}

/// Makes a connection the one for Raft's messages until it breaks, and then calls the callback for broken connections.
async fn carry_raft(inner: &Inner, server: ServerId, peer: &Peer, connection: Connection) {
    let (mut stream, _, write_buffer) = connection;
    peer.write_buffer.replace(Some(Rc::clone(&write_buffer)));
    peer.redial();
    let notify_greeted = inner.notify_greeted.borrow().clone();
    if let Some(notify) = notify_greeted {
        notify(server);
    }
    while let Ok(1..) = stream.read(&mut [0; 64]).await {}
    peer.write_buffer.take();
    write_buffer.close();
    let notify = inner.notify.borrow().clone();
    if let Some(notify) = notify {
        notify(server);
    }
}

/// Closes the connections to a removed server after [`REMOVAL_GRACE`].
async fn retire(inner: Rc<Inner>, server: ServerId, peer: Rc<Peer>) {
    sleep(REMOVAL_GRACE).await;
    peer.disconnect();
    let mut peers = inner.peers.borrow_mut();
    peers.retain(|id, other| *id != server || !Rc::ptr_eq(other, &peer));
}

/// Why a dial has given no connection.
enum NotConnected {
    /// By either side, for this cause.
    Refused(String),
    /// The server may only have been too busy.
    Unanswered,
    Other,
}

async fn connect(
    inner: &Inner,
    server: ServerId,
    peer: &Peer,
    purpose: Purpose,
) -> Result<Connection, NotConnected> {
    let address: SocketAddr = peer
        .address
        .borrow()
        .parse()
        .map_err(|_| NotConnected::Other)?;
    let mut own = inner.greeter.greeting(Role::Peer);
    if purpose != Purpose::Raft {
        own.hello.lane = FORWARDING_LANE;
    }
    let greeted = match inner.greeter.greet(address, &own).await {
        Ok(greeted) => greeted,
        Err(DialError::Refused(why)) => return Err(NotConnected::Refused(why)),
        Err(error) if error.may_be_overload() => return Err(NotConnected::Unanswered),
        Err(_) => return Err(NotConnected::Other),
    };
    let Greeted {
        theirs,
        stream,
        decoder,
    } = greeted;
    let (name, datacenter) = (&theirs.hello.name, &theirs.hello.datacenter);
    let is_of_other_datacenter = *datacenter != own.hello.datacenter;
    if !theirs.hello.has_state {
        // Not logged: the peer may be about to learn of its cluster, or to join again after it was wiped.
        return Err(NotConnected::Refused(if is_of_other_datacenter {
            format!(
                "server {name} has no cluster, and is of datacenter {datacenter}; check its datacenter"
            )
        } else {
            format!(
                "server {name} has no cluster in its data directory; if it does not join soon, run `curia status` there"
            )
        }));
    }
    let admitted = inner.greeter.admit(&theirs).await;
    let refusal = theirs.details.as_ref().and_then(|it| it.refusal.as_ref());
    let complaint = match (admitted, refusal) {
        _ if is_of_other_datacenter => format!(
            "server {name} at {address}, the address of a member, is of datacenter {datacenter}; check its datacenter \
             and its data_dir"
        ),
        _ if theirs.hello.cluster_id != own.hello.cluster_id => format!(
            "server {} at {address}, the address of a member, belongs to another cluster ({}); if it was wiped and \
             started with -bootstrap, save what was written to it since (`curia snapshot save`), stop it, move its data \
             directory aside and start it with -retry-join",
            theirs.hello.name, theirs.hello.cluster_id
        ),
        // Members have swapped addresses, or one has taken over that of a wiped server.
        (Ok(()), _) if theirs.hello.raft_id != server => return Err(NotConnected::Other),
        (Ok(()), None) => {
            let probes = TcpKeepalive::new()
                .with_time(KEEPALIVE)
                .with_interval(KEEPALIVE);
            stream
                .socket()
                .set_tcp_keepalive(&probes)
                .map_err(|_| NotConnected::Other)?;
            let write_buffer = match purpose {
                Purpose::Raft => WriteBuffer::of_raft(&stream),
                Purpose::Forwarding | Purpose::Reports => WriteBuffer::new(&stream),
            };
            return Ok((
                stream,
                decoder,
                write_buffer.map_err(|_| NotConnected::Other)?,
            ));
        }
        _ if theirs.hello.raft_id == own.hello.raft_id || inner.greeter.directory.is_removed() => {
            return Err(NotConnected::Other);
        }
        (Ok(()), Some(why)) => format!("server {} refuses this server: {why}", theirs.hello.name),
        (Err(why), _) => why,
    };
    if peer.log_throttle.admit(Instant::now()).is_some() {
        log::error!(target: "agent.server.rpc", "{complaint}");
    }
    Err(NotConnected::Refused(complaint))
}

async fn read_replies(
    forwarder: &Forwarder,
    mut stream: Stream,
    mut decoder: FrameDecoder,
) -> Result<(), ()> {
    stream.limit_unsent();
    let mut slice = 0;
    loop {
        let read = stream.read(decoder.space()).await.map_err(|_| ())?;
        if read == 0 {
            return Ok(());
        }
        decoder.received(read);
        while let Some(frame) = decoder.next_frame().map_err(|_| ())? {
            if frame.kind == FrameKind::Reply {
                forwarder.reply(&frame).map_err(|_| ())?;
            }
        }
        slice += read;
        if slice >= READ_SLICE_BYTES {
            slice = 0;
            let_others_run().await;
        }
    }
}
