//! Outgoing connections to the other servers.
//!
//! This server dials one connection to each server, and keeps it while that server is in the peer set.
//! Raft messages, snapshots and forwarded requests go out on it; only answers to forwarded requests come
//! back. What cannot be sent is dropped, which raft treats as message loss. A forwarded request is never
//! sent twice: once its bytes may have left, a broken connection means "outcome unknown".

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use ahash::AHashMap;
use bytes::{Bytes, BytesMut};
use curia_gateway::flow_control::{Arrivals, Producer, ReplyStream};
use curia_runtime::{
    log_throttle::LogThrottle, notify::Signal, stream::Stream, write_buffer::Outbox,
};
use futures_lite::{AsyncReadExt, FutureExt};
use glommio::timer::sleep;
use wire::{
    Credit, FLAG_NO_FORWARD, FLAG_OPERATION, Frame, FrameDecoder, FrameKind, Reply, RequestId,
    Role, ServerId, ShardId, limits,
};

use super::greeter::{Greeted, Greeter};

/// Bytes waiting for a peer that does not read, beyond which messages to it are dropped.
const LINK_BYTES_MAX: usize = 32 << 20;
/// Shortest and longest wait before dialling again.
const REDIAL_MIN: Duration = Duration::from_millis(50);
const REDIAL_MAX: Duration = Duration::from_millis(1000);
/// Forwarded requests in flight on one connection.
const FORWARDS_IN_FLIGHT_MAX: usize = 16_384;
/// Forwarded blocking queries that wait at the other end of one connection, in addition to these.
const FORWARDS_WAITING_MAX: usize = 131_072;

/// How long connections to a removed server stay open, so that requests under way are answered.
pub const REMOVAL_GRACE: Duration = Duration::from_secs(1);
/// How long a former leader has to answer the writes that were forwarded to it. After a transfer it refuses them
/// at once, and they can be repeated.
const FORMER_LEADER_GRACE: Duration = Duration::from_millis(250);
/// Between two log lines about the same failing connection.
const COMPLAINTS_PAUSE: Duration = Duration::from_secs(30);

/// There is no connection to that server, or it takes no more: nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotSent;

/// A connection event that others must know of.
pub enum LinkEvent {
    /// The connection to a server broke.
    Down(ServerId),
}

/// The receiver of connection events.
type Notify = Rc<dyn Fn(LinkEvent)>;

/// A forwarded request.
struct Asked {
    /// The shard that was asked.
    shard: ShardId,
    /// What it was asked.
    kind: FrameKind,
    /// Where its answer goes.
    arrivals: Arrivals,
    /// Its place among those that wait, if it is a blocking query.
    _waiting: Option<Counted>,
}

/// One of a number; dropping it counts it off.
struct Counted(Rc<Cell<usize>>);

impl Counted {
    fn among(count: &Rc<Cell<usize>>, max: usize) -> Option<Self> {
        if count.get() >= max {
            return None;
        }
        count.set(count.get() + 1);
        Some(Self(Rc::clone(count)))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

struct Link {
    address: RefCell<String>,
    outbox: RefCell<Option<Rc<Outbox>>>,
    asked: RefCell<AHashMap<u64, Asked>>,
    /// How many of `asked` are blocking queries.
    waiting: Rc<Cell<usize>>,
    next_request: Cell<u64>,
    retired: Cell<bool>,
    /// Whether the connected server is of release 0.1, which takes no reports or operations.
    is_first_release: Cell<bool>,
    /// Ends the wait before the next attempt to connect.
    redial: Signal,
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
                    link.redial.ring();
                }
                None => {
                    let link = Rc::new(Link::new(address));
                    links.insert(id, Rc::clone(&link));
                    glommio::spawn_local(keep(Rc::clone(&self.0), id, link)).detach();
                }
            }
        }
    }

    /// Dials `server` at once if it is not connected: it has just shown that it is up.
    pub fn redial(&self, server: ServerId) {
        if let Some(link) = self.0.links.borrow().get(&server)
            && link.outbox.borrow().is_none()
        {
            link.redial.ring();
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
        if let Some(outbox) = outbox.as_ref() {
            // A full write buffer drops the frame, as a network does; raft sends again.
            let _ = outbox.push(write);
        }
    }

    /// Sends a frame to all servers that can be reached now.
    pub fn tell_all(&self, frame: &Frame) {
        for link in self.0.links.borrow().values() {
            if let Some(outbox) = link.outbox.borrow().as_ref()
                && outbox.push(|out| frame.encode(out)).is_ok()
            {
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

    /// Forwards a request; the answer comes in one or more pieces, and breaks off without a last
    /// one when the connection does. `waits`: it is a blocking query, of which there is a bound.
    /// An operation on the peer set has the kind `Event`.
    pub fn forward(
        &self,
        to: ServerId,
        kind: FrameKind,
        shard: ShardId,
        payload: Bytes,
        waits: bool,
    ) -> Result<ReplyStream, NotSent> {
        let link = self.0.links.borrow().get(&to).cloned().ok_or(NotSent)?;
        let outbox = link.outbox.borrow().clone().ok_or(NotSent)?;
        let waiting = match waits {
            true => Some(Counted::among(&link.waiting, FORWARDS_WAITING_MAX).ok_or(NotSent)?),
            false if link.asked.borrow().len() - link.waiting.get() >= FORWARDS_IN_FLIGHT_MAX => {
                return Err(NotSent);
            }
            false => None,
        };
        let request = link.next_request.get() + 1;
        link.next_request.set(request);
        let frame = Frame {
            kind,
            shard,
            request: RequestId(request),
            flags: match kind {
                FrameKind::Event => FLAG_NO_FORWARD | FLAG_OPERATION,
                _ => FLAG_NO_FORWARD,
            },
            payload,
            blob: Bytes::new(),
        };
        outbox.push(|out| frame.encode(out)).map_err(|_| NotSent)?;
        let (arrivals, pieces) = ReplyStream::expect(Rc::<Link>::clone(&link), request);
        let asked = Asked {
            shard,
            kind,
            arrivals,
            _waiting: waiting,
        };
        link.asked.borrow_mut().insert(request, asked);
        outbox.flush_soon();
        Ok(pieces)
    }

    /// A shard's leader is no longer that server: what was forwarded to it is answered by nobody
    /// here, as when the connection breaks. It may be asleep, with the connection standing.
    pub fn abandon(&self, server: ServerId, shard: ShardId) {
        let Some(link) = self.0.links.borrow().get(&server).cloned() else {
            return;
        };
        let asked = link.asked.borrow();
        let of_shard = asked.iter().filter(|(_, asked)| asked.shard == shard);
        let (reads, writes): (Vec<_>, Vec<_>) = of_shard
            .map(|(request, asked)| (*request, asked.kind))
            .partition(|(_, kind)| *kind == FrameKind::Query);
        drop(asked);
        let abandon = move |requests: Vec<(u64, FrameKind)>| {
            for (request, _) in requests {
                // It may be making a long answer, and wait for credit.
                Rc::clone(&link).credit(request, 0);
            }
        };
        abandon(reads);
        let later = async move {
            sleep(FORMER_LEADER_GRACE).await;
            abandon(writes);
        };
        glommio::spawn_local(later).detach();
    }
}

impl Link {
    fn new(address: String) -> Self {
        Self {
            address: RefCell::new(address),
            outbox: RefCell::default(),
            asked: RefCell::default(),
            waiting: Rc::default(),
            next_request: Cell::new(0),
            retired: Cell::new(false),
            is_first_release: Cell::new(false),
            redial: Signal::default(),
            complaints: LogThrottle::new(COMPLAINTS_PAUSE),
        }
    }

    fn disconnect(&self) {
        if let Some(outbox) = self.outbox.borrow_mut().take() {
            outbox.close();
        }
        // Dropping the senders tells the waiting that no answer comes.
        self.asked.borrow_mut().clear();
    }

    fn reply(&self, frame: &Frame) -> Result<(), wire::WireError> {
        let reply = Reply::decode(&frame.payload)?;
        let more = reply.more;
        let mut asked = self.asked.borrow_mut();
        // The requester may have gone; its pieces are dropped.
        if let Some(of) = asked.get_mut(&frame.request.0) {
            let beyond = of
                .arrivals
                .try_send(reply)
                .is_err_and(|error| error.is_full());
            if beyond {
                return Err(wire::WireError::TooLarge {
                    what: "pieces of an answer",
                    found: limits::REPLY_WINDOW_PIECES as u64 + 1,
                    max: limits::REPLY_WINDOW_PIECES as u64,
                });
            }
            if !more {
                asked.remove(&frame.request.0);
            }
        }
        Ok(())
    }
}

impl Producer for Link {
    fn credit(self: Rc<Self>, question: u64, pieces: usize) {
        let mut asked = self.asked.borrow_mut();
        let Some(Asked { shard, kind, .. }) = asked.get(&question) else {
            return;
        };
        let (shard, kind) = (*shard, *kind);
        if pieces == 0 {
            // Dropping the sender tells whoever waits that no answer comes.
            asked.remove(&question);
            if kind != FrameKind::Query {
                return;
            }
        }
        drop(asked);
        let credit = Credit {
            pieces: pieces as u32,
        };
        let frame = Frame {
            kind: FrameKind::Credit,
            shard,
            request: RequestId(question),
            flags: 0,
            payload: credit.encode(),
            blob: Bytes::new(),
        };
        let Some(outbox) = self.outbox.borrow().clone() else {
            return;
        };
        match outbox.push(|out| frame.encode(out)) {
            Ok(()) => outbox.flush(),
            // Without its credit the answer would stand still for ever.
            Err(_) => outbox.close(),
        }
    }
}

/// Keeps one connection up until its server leaves the peer set.
async fn keep(inner: Rc<Inner>, server: ServerId, link: Rc<Link>) {
    let mut wait = REDIAL_MIN;
    while !link.retired.get() {
        if let Ok(stream) = connect(&inner, server, &link).await {
            wait = REDIAL_MIN;
            // The reason does not matter: the connection is dialled again either way.
            let _ = read_replies(&link, stream).await;
            link.disconnect();
            let notify = inner.notify.borrow().clone();
            if let Some(notify) = notify {
                notify(LinkEvent::Down(server));
            }
        }
        sleep(wait).or(link.redial.rung()).await;
        wait = (wait * 2).min(REDIAL_MAX);
    }
}

/// Closes the connection to a removed server after [`REMOVAL_GRACE`].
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
            let outbox = Outbox::new(&stream, LINK_BYTES_MAX).map_err(|_| ())?;
            *link.outbox.borrow_mut() = Some(outbox);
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
    link: &Link,
    (mut stream, mut decoder): (Stream, FrameDecoder),
) -> Result<(), ()> {
    loop {
        let read = stream.read(decoder.space()).await.map_err(|_| ())?;
        if read == 0 {
            return Ok(());
        }
        decoder.received(read);
        while let Some(frame) = decoder.next_frame().map_err(|_| ())? {
            if frame.kind == FrameKind::Reply {
                link.reply(&frame).map_err(|_| ())?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwards_waiting_max_is_reached_and_given_back() {
        let count = Rc::default();
        let one = || Counted::among(&count, FORWARDS_WAITING_MAX);
        let mut all: Vec<Counted> = (0..FORWARDS_WAITING_MAX).filter_map(|_| one()).collect();
        assert_eq!(all.len(), FORWARDS_WAITING_MAX);
        assert!(one().is_none());
        all.pop();
        let last = one();
        assert!(last.is_some() && one().is_none());
        drop((all, last));
        assert_eq!(count.get(), 0);
    }
}
