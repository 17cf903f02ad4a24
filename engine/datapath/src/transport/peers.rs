//! Outgoing connections to the other servers.
//!
//! An executor dials two connections to each server, and keeps them while that server is in the peer set. Raft
//! messages and snapshots go out on one, and nothing comes back; what cannot be sent is dropped, which raft
//! treats as message loss. The other carries the clients' traffic ([`Forwarder`]). Both begin with the same
//! Hello, and the accepting server takes any frame on either.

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
    log_throttle::LogThrottle, notify::Signal, reactor::let_others_run, stream::Stream,
    write_buffer::Outbox,
};
use futures_lite::{AsyncReadExt, FutureExt};
use glommio::timer::sleep;
use socket2::TcpKeepalive;
use wire::{Frame, FrameDecoder, FrameKind, Role, ServerId, ShardId};

use super::{
    forwarder::{Forwarder, NotSent},
    greeter::{Greeted, Greeter},
};

/// Bytes waiting for a peer that does not read, beyond which messages to it are dropped.
const LINK_BYTES_MAX: usize = 64 << 20;
/// Bytes of answers that are read before other tasks get a turn.
const READ_SLICE_BYTES: usize = 256 * 1024;
/// Idle time of a forwarding connection before the kernel probes it, and between its probes. Without them, the
/// next write would be the one to find that the connection is gone.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// Shortest and longest wait before dialling again.
const REDIAL_MIN: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_millis(1000);

/// How long connections to a removed server stay open, so that requests under way are answered.
pub const REMOVAL_GRACE: Duration = Duration::from_secs(1);
/// Between two log lines about the same failing connection.
const COMPLAINTS_PAUSE: Duration = Duration::from_secs(30);

/// A connection event that others must know of.
pub enum LinkEvent {
    /// Raft's connection to a server broke.
    Down(ServerId),
}

/// The receiver of connection events.
type Notify = Rc<dyn Fn(LinkEvent)>;

/// What a connection carries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Raft,
    Forwarding,
}

struct Link {
    address: RefCell<String>,
    /// Of Raft's connection.
    outbox: RefCell<Option<Rc<Outbox>>>,
    forwarder: Rc<Forwarder>,
    retired: Cell<bool>,
    /// Whether the connected server is of release 0.1, which takes no reports or operations.
    is_first_release: Cell<bool>,
    /// By [`Purpose`]: ends the wait before the next attempt to connect.
    redial: [Signal; 2],
    complaints: LogThrottle,
}

struct Inner {
    greeter: Greeter,
    links: RefCell<BTreeMap<ServerId, Rc<Link>>>,
    notify: RefCell<Option<Notify>>,
}

/// Connections of one executor to all other servers.
#[derive(Clone)]
pub struct PeerPool(Rc<Inner>);

impl PeerPool {
    /// An empty pool.
    pub fn new(greeter: Greeter) -> Self {
        Self(Rc::new(Inner {
            greeter,
            links: RefCell::default(),
            notify: RefCell::default(),
        }))
    }

    /// Whom to tell of broken connections.
    pub fn on_event(&self, notify: Notify) {
        *self.0.notify.borrow_mut() = Some(notify);
    }

    /// The greeter of these connections.
    pub fn greeter(&self) -> &Greeter {
        &self.0.greeter
    }

    /// Dials the servers that are new or have moved, and lets go of those that are missing.
    pub fn set_peers(&self, peers: BTreeMap<ServerId, String>) {
        let mut links = self.0.links.borrow_mut();
        for (id, link) in links.iter().filter(|(id, _)| !peers.contains_key(id)) {
            if !link.retired.replace(true) {
                glommio::spawn_local(retire(Rc::clone(&self.0), *id, Rc::clone(link))).detach();
            }
        }
        for (id, address) in peers {
            match links.get(&id).filter(|link| !link.retired.get()) {
                Some(link) if *link.address.borrow() == address => {}
                Some(link) => {
                    link.address.replace(address);
                    link.disconnect();
                    link.redial();
                }
                None => {
                    let link = Rc::new(Link::new(address));
                    links.insert(id, Rc::clone(&link));
                    for purpose in [Purpose::Raft, Purpose::Forwarding] {
                        let (inner, link) = (Rc::clone(&self.0), Rc::clone(&link));
                        glommio::spawn_local(keep(inner, id, link, purpose)).detach();
                    }
                }
            }
        }
    }

    /// Dials `server` at once if it is not connected: it has just shown that it is up.
    pub fn redial(&self, server: ServerId) {
        if let Some(link) = self.0.links.borrow().get(&server) {
            link.redial();
        }
    }

    /// Whether `server` is known to run release 0.1.
    pub fn is_first_release(&self, server: ServerId) -> bool {
        let links = self.0.links.borrow();
        (links.get(&server)).is_some_and(|link| link.is_first_release.get())
    }

    /// Appends a frame for a server; dropped when it cannot be reached or does not read.
    pub fn send(&self, to: ServerId, write: impl FnOnce(&mut BytesMut)) {
        let links = self.0.links.borrow();
        let Some(link) = links.get(&to) else { return };
        let outbox = link.outbox.borrow();
        // A full write buffer drops the frame, as a network does; raft sends again.
        if let Some(outbox) = outbox.as_ref().filter(|it| it.pending() <= LINK_BYTES_MAX) {
            outbox.push(write);
        }
    }

    /// Sends a user event to all servers that can be reached now.
    pub fn tell_all(&self, frame: &Frame) {
        for link in self.0.links.borrow().values() {
            if let Some(outbox) = link.forwarder.outbox()
                && outbox.pending() <= LINK_BYTES_MAX
            {
                outbox.push(|out| frame.encode(out));
                outbox.flush();
            }
        }
    }

    /// Sends what gathered, one system call per server.
    pub fn flush(&self) {
        for link in self.0.links.borrow().values() {
            if let Some(outbox) = link.outbox.borrow().as_ref()
                && outbox.pending() > 0
            {
                outbox.flush();
            }
        }
    }

    /// Forwards a request once there is room; the answer comes in one or more pieces, and breaks off without a last
    /// one when the connection does. `waits`: it is a blocking query, of which there is a bound.
    /// An operation on the peer set has the kind `Event`.
    pub async fn forward(
        &self,
        to: ServerId,
        kind: FrameKind,
        shard: ShardId,
        payload: Bytes,
        waits: bool,
    ) -> Result<ReplyStream, NotSent> {
        let forwarder = self.forwarder(to).ok_or(NotSent)?;
        forwarder.forward(kind, shard, payload, waits).await
    }

    /// A shard's leader is no longer that server: what was forwarded to it is answered by nobody
    /// here, as when the connection breaks. It may be asleep, with the connection standing.
    pub fn abandon(&self, server: ServerId, shard: ShardId) {
        if let Some(forwarder) = self.forwarder(server) {
            forwarder.abandon(shard);
        }
    }

    fn forwarder(&self, server: ServerId) -> Option<Rc<Forwarder>> {
        let links = self.0.links.borrow();
        links.get(&server).map(|link| Rc::clone(&link.forwarder))
    }
}

impl Link {
    fn new(address: String) -> Self {
        Self {
            address: RefCell::new(address),
            outbox: RefCell::default(),
            forwarder: Rc::default(),
            retired: Cell::new(false),
            is_first_release: Cell::new(false),
            redial: Default::default(),
            complaints: LogThrottle::new(COMPLAINTS_PAUSE),
        }
    }

    /// Dials at once what is not connected.
    fn redial(&self) {
        if self.outbox.borrow().is_none() {
            self.redial[Purpose::Raft as usize].ring();
        }
        if self.forwarder.outbox().is_none() {
            self.redial[Purpose::Forwarding as usize].ring();
        }
    }

    fn disconnect(&self) {
        if let Some(outbox) = self.outbox.take() {
            outbox.close();
        }
        self.forwarder.disconnect();
    }
}

/// Keeps one connection up until its server leaves the peer set.
async fn keep(inner: Rc<Inner>, server: ServerId, link: Rc<Link>, purpose: Purpose) {
    let mut wait = REDIAL_MIN;
    while !link.retired.get() {
        if let Ok((stream, decoder)) = connect(&inner, server, &link).await
            && let Ok(outbox) = Outbox::new(&stream)
        {
            wait = REDIAL_MIN;
            match purpose {
                Purpose::Raft => carry_raft(&inner, server, &link, stream, outbox).await,
                Purpose::Forwarding => {
                    link.forwarder.connect(outbox);
                    // The reason does not matter: the connection is dialled again either way.
                    let _ = read_replies(&link.forwarder, stream, decoder).await;
                    link.forwarder.disconnect();
                }
            }
        }
        sleep(wait).or(link.redial[purpose as usize].rung()).await;
        wait = (wait * 2).min(REDIAL_MAX);
    }
}

/// Offers a connection to Raft until it breaks, and reports that.
async fn carry_raft(
    inner: &Inner,
    server: ServerId,
    link: &Link,
    mut stream: Stream,
    outbox: Rc<Outbox>,
) {
    link.outbox.replace(Some(Rc::clone(&outbox)));
    link.redial();
    while let Ok(1..) = stream.read(&mut [0; 64]).await {}
    link.outbox.take();
    outbox.close();
    let notify = inner.notify.borrow().clone();
    if let Some(notify) = notify {
        notify(LinkEvent::Down(server));
    }
}

/// Closes the connections to a removed server after [`REMOVAL_GRACE`].
async fn retire(inner: Rc<Inner>, server: ServerId, link: Rc<Link>) {
    sleep(REMOVAL_GRACE).await;
    link.disconnect();
    let mut links = inner.links.borrow_mut();
    links.retain(|id, other| *id != server || !Rc::ptr_eq(other, &link));
}

async fn connect(
    inner: &Inner,
    server: ServerId,
    link: &Link,
) -> Result<(Stream, FrameDecoder), ()> {
    let address: SocketAddr = link.address.borrow().parse().map_err(|_| ())?;
    let own = inner.greeter.greeting(Role::Peer);
    let greeted = inner.greeter.greet(address, &own).await.map_err(|_| ())?;
    let Greeted {
        theirs,
        stream,
        decoder,
    } = greeted;
    if !theirs.hello.has_state {
        // It is about to learn of its cluster, or was wiped and is about to join again.
        return Err(());
    }
    let admitted = inner.greeter.admit(&theirs).await;
    let refusal = theirs.details.as_ref().and_then(|it| it.refusal.as_ref());
    let complaint = match (admitted, refusal) {
        _ if theirs.hello.cluster_id != own.hello.cluster_id => format!(
            "server {} at {address}, the address of a member, belongs to another cluster ({}); if it was wiped and \
             started with -bootstrap, save what was written to it since (`curia snapshot save`), stop it, move its data \
             directory aside and start it with -retry-join",
            theirs.hello.name, theirs.hello.cluster_id
        ),
        // Members have swapped addresses, or one has taken over that of a wiped server.
        (Ok(()), _) if theirs.hello.raft_id != server => return Err(()),
        (Ok(()), None) => {
            link.is_first_release.set(theirs.details.is_none());
            return Ok((stream, decoder));
        }
        _ if theirs.hello.raft_id == own.hello.raft_id || inner.greeter.directory.is_removed() => {
            return Err(());
        }
        (Ok(()), Some(why)) => format!("server {} refuses this server: {why}", theirs.hello.name),
        (Err(why), _) => why,
    };
    if link.complaints.speak(Instant::now()).is_some() {
        log::error!(target: "agent.server.rpc", "{complaint}");
    }
    Err(())
}

async fn read_replies(
    forwarder: &Forwarder,
    mut stream: Stream,
    mut decoder: FrameDecoder,
) -> Result<(), ()> {
    stream.limit_unsent();
    let probes = TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE);
    stream.socket().set_tcp_keepalive(&probes).map_err(|_| ())?;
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
