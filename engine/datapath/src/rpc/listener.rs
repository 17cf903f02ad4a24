//! Serves the connections of the server port.
//!
//! The first frame identifies the other side: a *probe* (a server that looks for its cluster), a *peer*
//! (another server of the cluster), a *link* (an agent that forwards HTTP requests) or a *client*.
//! Malformed input closes only the connection it came on,
//! with a reason where the protocol still allows one.

use std::{
    cell::RefCell,
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use curia_gateway::{Gateway, flow_control::Windows};
use curia_link::LinkPeer;
use curia_membership::operator::Operation;
use curia_membership::{
    Greeting, LinkDetails,
    clients::{FLAG_PRESENCE, PresenceMessage},
};
use curia_runtime::{
    dial::DialError,
    fd_limit,
    log_throttle::{LogThrottle, left_out},
    security::Claim,
    stream::Stream,
    write_buffer::Outbox,
};
use curia_shard::{Event, Transfer};
use futures_lite::{AsyncReadExt, FutureExt, future::yield_now};
use glommio::timer::sleep;
use socket2::{Socket, TcpKeepalive};
use wire::{
    Bootstrap, BootstrapAnswer, Credit, FLAG_OPERATION, Failure, FailureKind, Frame, FrameDecoder,
    FrameKind, Hello, Index, Member, ReplyBody, Role, ServerId, decode_raft_frame, limits,
};

use super::{
    dispatch::{Dispatcher, Sender, refuse},
    link,
    slots::{CLIENTS_MAX, LINKS_MAX, STRANGERS_MAX, Slot, Slots},
};
use crate::{
    reply::forwarded::{over_bounds, plain},
    routing::router::Router,
    rpc::dispatch::Serving,
    transport::{greeter::Greeter, peers::REMOVAL_GRACE},
};

/// How long a probe may take to propose something.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a promise is kept for a machine that does not answer, and how soon it is asked whether it is there.
const PROPOSER_SILENCE_MAX: Duration = Duration::from_secs(10);
const PROPOSER_ASKED_AFTER: Duration = Duration::from_secs(5);
/// Frames that one client has read before others get a turn: a hundred that ask for a thousand things each
/// would keep the shard from its heartbeats.
const FRAMES_AT_ONCE: usize = 64;
/// Bytes of a request that count as one further frame there.
const BYTES_PER_FRAME: usize = 16 * 1024;
/// Between two lines of log about connections that were refused.
const REFUSALS_PAUSE: Duration = Duration::from_secs(1);
/// Handles on a client's write half that the connection itself holds: in its task, its [`Dispatcher`] and
/// its slot. (Unless they are left out of the count, an idle client that closed its sending side is kept
/// for the whole of [`HALF_CLOSED_PATIENCE`].)
const OWN_HANDLES: usize = 3;
/// How long a client that closed its sending side may wait for its answers.
const HALF_CLOSED_PATIENCE: Duration = Duration::from_secs(30);

/// What a server is at present.
#[derive(Clone)]
pub enum Phase {
    /// It has no cluster yet: it answers probes and decides on proposals.
    Forming(Rc<dyn BootstrapHandler>),
    /// The first executor's log or a snapshot is being repaired: its clients are refused. What peers send goes
    /// to the shards' executors, of which the others may serve.
    Repairing(Router),
    /// It serves.
    Serving(Serving),
    /// It is stopping.
    Stopping,
}

/// Decides on proposals to bootstrap a cluster.
pub trait BootstrapHandler {
    /// Adds what this server knows of other empty servers to its greeting.
    fn amend(&self, own: &mut Greeting);
    /// Another server introduced itself.
    fn seen(&self, theirs: &Greeting);
    /// Whether this server joins the proposed cluster. The promise holds until `released`.
    fn propose(&self, proposal: &Bootstrap) -> BootstrapAnswer;
    /// The cluster was formed as promised.
    fn commit(&self, decision: Bootstrap);
    /// The proposer's connection ended.
    fn released(&self, proposal: &Bootstrap);
}

/// The server port of one executor.
pub struct RpcListener {
    phase: RefCell<Phase>,
    greeter: Greeter,
    places: Rc<Slots<Rc<Outbox>>>,
    refusals: LogThrottle,
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("{0}")]
    Wire(#[from] wire::WireError),
    #[error("{0}")]
    Refused(String),
    /// A server that knows already of the cluster that this one is about to learn of, or a refused link.
    #[error("{0}")]
    Forming(String),
    /// This process has dialled a member whose address it now has.
    #[error("this server has dialled its own address")]
    Itself,
    #[error("no Hello frame in time")]
    Late,
    /// TLS or the cluster key has refused it, and has logged why.
    #[error("{0}")]
    Unauthenticated(String),
}

impl From<DialError> for End {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Io(error) => Self::Io(error),
            DialError::Closed => Self::Io(std::io::ErrorKind::UnexpectedEof.into()),
            DialError::Wire(error) => Self::Wire(error),
            DialError::Timeout => Self::Late,
            DialError::Unexpected(_) => Self::Refused(error.to_string()),
            DialError::Refused(why) => Self::Unauthenticated(why),
        }
    }
}

impl RpcListener {
    /// A port in its first phase.
    pub fn new(phase: Phase, greeter: Greeter) -> Rc<Self> {
        Rc::new(Self {
            phase: RefCell::new(phase),
            greeter,
            places: Slots::new(),
            refusals: LogThrottle::new(REFUSALS_PAUSE),
        })
    }

    /// Changes the phase for connections to come and for what arrives on those that are.
    pub fn enter(&self, phase: Phase) {
        *self.phase.borrow_mut() = phase;
    }

    fn phase(&self) -> Phase {
        self.phase.borrow().clone()
    }

    /// Starts the task that serves one accepted connection.
    pub fn spawn(self: Rc<Self>, socket: Socket) {
        glommio::spawn_local(self.serve(socket)).detach();
    }

    async fn serve(self: Rc<Self>, socket: Socket) {
        let peer = socket.peer_addr().ok().and_then(|a| a.as_socket());
        let Err(end) = self.converse(socket).await else {
            return;
        };
        let peer = peer.map(|p| SocketAddr::new(p.ip().to_canonical(), p.port()));
        let peer = peer.map_or_else(|| "?".to_owned(), |p| p.to_string());
        match end {
            // They come and go.
            End::Io(_) | End::Unauthenticated(_) => {}
            End::Forming(_) | End::Itself => {
                log::debug!(target: "agent.server.rpc", "connection refused: from={peer} error={end}");
            }
            End::Wire(_) | End::Refused(_) | End::Late => {
                if let Some(others) = self.refusals.speak(Instant::now()) {
                    log::warn!(
                        target: "agent.server.rpc",
                        "connection refused: from={peer} error={end}{}",
                        left_out(others)
                    );
                }
            }
        }
    }

    /// A slot for a connection that has not identified itself.
    fn admit(&self, outbox: &Rc<Outbox>) -> Slot<Rc<Outbox>> {
        let (place, evicted) = self.places.arrive(Rc::clone(outbox));
        if let Some(evicted) = evicted {
            evicted.connection.close();
            if evicted.first {
                log::warn!(
                    target: "agent.server.rpc",
                    "more than {STRANGERS_MAX} connections that have not introduced themselves: \
                     the oldest are closed"
                );
            }
        }
        place
    }

    async fn converse(&self, socket: Socket) -> Result<(), End> {
        socket.set_tcp_nodelay(true)?;
        let mut stream = Stream::new(socket)?;
        stream.limit_unsent();
        let outbox = Outbox::new(&stream)?;
        // A client has a client's frame size limit; a peer's connection is recognised by its Hello.
        let mut decoder = FrameDecoder::new(limits::FRAME_BYTES_MAX);
        let mut place = self.admit(&outbox);
        let security = &self.greeter.security;
        // Boxed, so that an idle connection does not keep the memory of its handshake.
        let caller = Box::pin(security.accept_rpc(&mut stream, &mut decoder)).await?;
        outbox.share_session(&stream);
        let first = &caller.first;
        if first.kind != FrameKind::Hello {
            return Err(End::Refused(format!(
                "the first frame is {:?}, not Hello",
                first.kind
            )));
        }
        let theirs = Greeting::decode(first)?;
        let hello = &theirs.hello;
        let datacenter = (self.greeter.hello)().datacenter;
        let claim = claim(&theirs, &datacenter);
        Box::pin(security.authorize(&mut stream, &caller, claim)).await?;
        let (mut answer, admitted) = self.answer(&theirs).await;
        let link = (theirs.link()).map(|_| self.admit_link(&stream, &mut place, &mut answer));
        let is_authenticated =
            (theirs.link()).is_some_and(|link| security.is_agent(&caller, &link.datacenter));
        outbox.push(|out| caller.answer(&answer.frame(), out));
        drop(caller);
        outbox.flush();
        if hello.protocol != limits::PROTOCOL_VERSION {
            return Err(End::Refused(format!(
                "protocol version {} is not supported (this build speaks {})",
                hello.protocol,
                limits::PROTOCOL_VERSION
            )));
        }
        if let Some(admitted) = link {
            // The outbox has a descriptor of its own, and a link may stay for years.
            drop((outbox, decoder));
            end_with_machine(stream.socket())?;
            let address = stream.socket().peer_addr()?.as_socket();
            let address = address.map(|at| SocketAddr::new(at.ip().to_canonical(), at.port()));
            let server = theirs.link().filter(|link| link.is_server);
            let peer = LinkPeer {
                address,
                is_authenticated,
                server_of: server.map(|link| link.datacenter.clone()),
                ..LinkPeer::default()
            };
            return Ok(link::serve(admitted?, stream, peer).await?);
        }
        let sender = match hello.role {
            Role::Peer => Sender::Peer(Windows::new()),
            Role::Client | Role::Probe => Sender::Client(hello.token.clone()),
        };
        let dispatcher = Dispatcher::new(Rc::clone(&outbox), sender);
        let result = match hello.role {
            Role::Probe => {
                self.probe(&mut stream, &mut decoder, &outbox, &mut place)
                    .await
            }
            Role::Peer => match admitted {
                Ok(()) => {
                    self.peer(hello, &mut stream, &mut decoder, &dispatcher, &mut place)
                        .await
                }
                Err(end) => Err(end),
            },
            Role::Client => {
                self.client(&mut stream, &mut decoder, &dispatcher, &mut place)
                    .await
            }
        };
        dispatcher.waiting.cancel_all();
        outbox.close();
        result
    }

    /// Decides on a link, and writes the decision into `answer`.
    fn admit_link(
        &self,
        stream: &Stream,
        place: &mut Slot<Rc<Outbox>>,
        answer: &mut Greeting,
    ) -> Result<Serving, End> {
        let admitted = match self.phase() {
            _ if !fd_limit::suffice_for_client(stream.socket()) => Err(
                "this server is out of file descriptors; raise its limit (ulimit -n)".to_owned(),
            ),
            Phase::Serving(serving) => match serving.router.accepts_clients() {
                Ok(()) if place.link() => Ok(serving),
                Ok(()) => Err(format!("this server has {LINKS_MAX} links; add servers")),
                Err(failure) => Err(failure.message),
            },
            phase => Err(not_serving(&phase).to_owned()),
        };
        let details = answer.details.get_or_insert_default();
        details.refusal = admitted.as_ref().err().cloned();
        details.link = admitted.is_ok().then(|| LinkDetails {
            is_server: true,
            node: answer.hello.name.clone(),
            datacenter: answer.hello.datacenter.clone(),
        });
        // The dialler logs the refusal.
        admitted.map_err(End::Forming)
    }

    /// Learns from a greeting. Returns the answer, and whether the other side is a peer.
    async fn answer(&self, theirs: &Greeting) -> (Greeting, Result<(), End>) {
        // A link needs no server's certificate of this datacenter, so nothing in its Hello is believed.
        if theirs.link().is_some() {
            return (self.greeter.greeting(Role::Probe), Ok(()));
        }
        let hello = &theirs.hello;
        let admitted = match hello.role {
            Role::Peer => self.greeter.admit(theirs).await,
            Role::Probe if hello.has_state => self.greeter.admit(theirs).await,
            Role::Probe | Role::Client => Ok(()),
        };
        let mut own = self.greeter.greeting(hello.role);
        match (hello.role, &mut own.details) {
            (Role::Client, details) => *details = None,
            (Role::Peer, Some(details)) => details.refusal = admitted.clone().err(),
            _ => {}
        }
        if own.hello.has_state {
            let is_outdated = hello.role == Role::Probe
                && hello.raft_id.0 != 0
                && !hello.has_state
                && theirs.details.is_none();
            let is_listed = own
                .hello
                .members
                .iter()
                .any(|it| it.raft_id == hello.raft_id);
            if is_outdated && !is_listed && self.refusals.speak(Instant::now()).is_some() {
                log::warn!(
                    target: "agent.server.rpc",
                    "server {} at {} cannot join: its build knows feature level 1 only; upgrade it",
                    hello.name, hello.address
                );
            }
            if (hello.raft_id, theirs.process()) == (own.hello.raft_id, own.process()) {
                return (own, Err(End::Itself));
            }
            return (own, admitted.map_err(End::Refused));
        }
        if let Phase::Forming(bootstrap_state) = self.phase() {
            // A cluster that dials a member's address may find an unrelated server there.
            let is_this_node = |member: &Member| {
                member.node_id == own.hello.node_id || member.name == own.hello.name
            };
            let is_wanted = hello.role == Role::Peer && hello.members.iter().any(is_this_node);
            if hello.role == Role::Probe || is_wanted {
                bootstrap_state.amend(&mut own);
                bootstrap_state.seen(theirs);
            }
        }
        let (name, cluster) = (&hello.name, hello.cluster_id);
        let why = format!("server {name} is in cluster {cluster}; this server has no cluster yet");
        (own, Err(End::Forming(why)))
    }

    async fn probe(
        &self,
        stream: &mut Stream,
        decoder: &mut FrameDecoder,
        outbox: &Rc<Outbox>,
        place: &mut Slot<Rc<Outbox>>,
    ) -> Result<(), End> {
        let mut promised = None;
        let result = self
            .judge_proposals(stream, decoder, outbox, place, &mut promised)
            .await;
        if let Some((bootstrap_state, proposal)) = promised {
            bootstrap_state.released(&proposal);
        }
        result
    }

    /// Answers proposals and requests to join until the connection ends. What is left in `promised` was not decided.
    async fn judge_proposals(
        &self,
        stream: &mut Stream,
        decoder: &mut FrameDecoder,
        outbox: &Rc<Outbox>,
        place: &mut Slot<Rc<Outbox>>,
        promised: &mut Option<(Rc<dyn BootstrapHandler>, Bootstrap)>,
    ) -> Result<(), End> {
        loop {
            if !outbox.has_room(0) {
                return Err(End::Refused("a probe does not read its answers".to_owned()));
            }
            // A proposer has as long as it takes to make its cluster durable, if its machine is there;
            // others have seen all that there is to see.
            let frame = match promised {
                Some(_) => next(stream, decoder).await?,
                None => match next_in_time(stream, decoder).await {
                    Err(End::Late) => return Ok(()),
                    other => other?,
                },
            };
            let Some(frame) = frame else {
                return Ok(());
            };
            let phase = self.phase();
            match (frame.kind, phase) {
                // It may have a cluster and not serve yet.
                (FrameKind::BootstrapPropose, Phase::Forming(bootstrap_state))
                    if self.greeter.directory.with(|it| it.system().is_none()) =>
                {
                    let proposal = Bootstrap::decode(&frame.payload)?;
                    let answer = bootstrap_state.propose(&proposal);
                    if answer.accepted {
                        *promised = Some((bootstrap_state, proposal));
                        place.trusted();
                        end_with_machine(stream.socket())?;
                    }
                    push(
                        outbox,
                        &curia_runtime::dial::frame(FrameKind::BootstrapAnswer, answer.encode()),
                    );
                    outbox.flush();
                }
                (FrameKind::BootstrapPropose, _) => {
                    let reason = format!("{} already has a cluster", (self.greeter.hello)().name);
                    let answer = BootstrapAnswer {
                        accepted: false,
                        reason,
                    };
                    push(
                        outbox,
                        &curia_runtime::dial::frame(FrameKind::BootstrapAnswer, answer.encode()),
                    );
                    outbox.flush();
                }
                (FrameKind::BootstrapCommit, Phase::Forming(_)) => {
                    let decision = Bootstrap::decode(&frame.payload)?;
                    match promised.take() {
                        Some((bootstrap_state, proposal)) if proposal == decision => {
                            bootstrap_state.commit(decision)
                        }
                        _ => {
                            return Err(End::Refused(
                                "a decision that was not proposed here".to_owned(),
                            ));
                        }
                    }
                }
                (FrameKind::BootstrapCommit, _) => {}
                (FrameKind::Event, phase) if frame.flags & FLAG_OPERATION != 0 => {
                    let reply = plain(Index(0), join(&phase, &frame).await);
                    outbox.push(|out| reply.encode_frame(frame.shard, frame.request, out));
                    outbox.flush();
                }
                (other, _) => return Err(unexpected(other, "probe")),
            }
        }
    }

    async fn peer(
        &self,
        hello: &Hello,
        stream: &mut Stream,
        decoder: &mut FrameDecoder,
        dispatcher: &Dispatcher,
        place: &mut Slot<Rc<Outbox>>,
    ) -> Result<(), End> {
        if let Some(oldest) = place.peer(hello.raft_id) {
            oldest.close();
        }
        if let Phase::Serving(Serving { router, .. }) | Phase::Repairing(router) = self.phase() {
            router.links().redial(hello.raft_id);
        }
        let directory = &self.greeter.directory;
        let (mut generation, mut dismissed) = (0, None::<Instant>);
        let mut taken = 0;
        while let Some(frame) = next(stream, decoder).await? {
            if generation != directory.generation() {
                generation = directory.generation();
                let is_peer =
                    directory.with(|it| it.address_of(hello.raft_id) == Some(&hello.address));
                dismissed = dismissed.or((!is_peer).then(Instant::now));
            }
            // The server was removed, or runs elsewhere now. It learns that when it dials again.
            if dismissed.is_some_and(|at| at.elapsed() > REMOVAL_GRACE) {
                break;
            }
            if frame.kind == FrameKind::Credit {
                let credit = Credit::decode(&frame.payload)?;
                dispatcher.credit(frame.request, credit.pieces as usize);
                continue;
            }
            let is_request = matches!(frame.kind, FrameKind::Propose | FrameKind::Query)
                || frame.kind == FrameKind::Event && frame.flags & FLAG_OPERATION != 0;
            if is_request {
                take_turns(&mut taken, &frame).await;
            }
            match self.phase() {
                Phase::Serving(serving) if is_request => {
                    dispatcher.take(&serving, &frame).map_err(End::Refused)?;
                }
                phase @ Phase::Repairing(_) if is_request => {
                    dispatcher.refuse(
                        &frame,
                        Failure::new(FailureKind::NotMember, not_serving(&phase)),
                    );
                }
                _ if dismissed.is_some() => {}
                Phase::Serving(Serving { router, .. }) | Phase::Repairing(router) => {
                    peer_frame(&router, hello.raft_id, frame)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    async fn client(
        &self,
        stream: &mut Stream,
        decoder: &mut FrameDecoder,
        dispatcher: &Dispatcher,
        place: &mut Slot<Rc<Outbox>>,
    ) -> Result<(), End> {
        if !fd_limit::suffice_for_client(stream.socket()) {
            return Err(End::Refused(
                "the last descriptors are kept for the log and for other servers".to_owned(),
            ));
        }
        if let Err(full) = place.client() {
            if full.first {
                log::warn!(
                    target: "agent.server.rpc",
                    "more than {CLIENTS_MAX} native clients are connected: further ones are refused"
                );
            }
            return turn_away(stream, decoder, &dispatcher.outbox).await;
        }
        let mut taken = 0;
        while let Some(frame) = next_limited(stream, decoder).await? {
            take_turns(&mut taken, &frame).await;
            dispatcher.pause_if_behind().await;
            if frame.kind == FrameKind::Cancel {
                dispatcher.waiting.cancel(&frame.request);
                continue;
            }
            let phase = self.phase();
            let Phase::Serving(serving) = phase else {
                dispatcher.refuse(
                    &frame,
                    Failure::new(FailureKind::NotMember, not_serving(&phase)),
                );
                continue;
            };
            dispatcher.take(&serving, &frame).map_err(End::Refused)?;
        }
        // A client that is gone looks the same as one that has only closed its sending side. It
        // gets the answers that are under way, and waits for no change.
        dispatcher.waiting.cancel_all();
        dispatcher
            .outbox
            .drained(OWN_HANDLES, HALF_CLOSED_PATIENCE)
            .await;
        Ok(())
    }
}

/// Why a server that has no cluster, or is repairing its log, serves nothing.
pub fn not_serving(phase: &Phase) -> &'static str {
    match phase {
        Phase::Forming(_) => {
            "this server is not in the peer set of any cluster; it serves nothing until its cluster has formed"
        }
        Phase::Repairing(_) => curia_shard::repair::REFUSAL,
        Phase::Stopping => "this server is shutting down",
        Phase::Serving(_) => "",
    }
}

/// What a greeting to a server of `datacenter` claims its sender to be. Only a link may come from another
/// datacenter.
fn claim<'a>(theirs: &'a Greeting, datacenter: &'a str) -> Claim<'a> {
    match (theirs.link(), theirs.hello.role) {
        (Some(link), _) if link.is_server => Claim::Server(&link.datacenter),
        (Some(_), _) => Claim::ClientAgent,
        (None, Role::Peer | Role::Probe) => Claim::Server(datacenter),
        (None, Role::Client) => Claim::NativeClient,
    }
}

fn peer_frame(router: &Router, from: ServerId, frame: Frame) -> Result<(), End> {
    let shard = frame.shard;
    match frame.kind {
        FrameKind::Raft => {
            let messages = decode_raft_frame(&frame.payload, &frame.blob)?;
            router.to_shard(
                shard,
                Event::Peer {
                    from,
                    shard,
                    messages,
                },
            );
        }
        FrameKind::Event if frame.flags & FLAG_PRESENCE != 0 => {
            let message = PresenceMessage::decode(&frame.payload)?;
            router.client_agents().receive(from, message);
        }
        kind => match Transfer::from_frame(&frame)? {
            Some(transfer) => router.to_shard(shard, transfer.into_event(from, shard)),
            None if kind == FrameKind::Event => router.user_event(&frame.blob),
            None => return Err(unexpected(kind, "peer")),
        },
    }
    Ok(())
}

/// The answer to an empty server's request to join, which is the only operation that a probe may send.
async fn join(phase: &Phase, frame: &Frame) -> ReplyBody {
    let result = match (phase, Operation::decode(&frame.payload)) {
        (Phase::Serving(serving), Ok(join @ Operation::Join(_))) => {
            serving.router.operate(join).await
        }
        (Phase::Serving(_), _) => Err(Failure::new(
            FailureKind::Invalid,
            "a probe may only ask to join",
        )),
        (phase, _) => Err(Failure::new(FailureKind::NotMember, not_serving(phase))),
    };
    result.map_or_else(ReplyBody::Failed, ReplyBody::Document)
}

/// Lets a connection end soon after the machine at its other end is gone. (While something that was sent
/// is not acknowledged, there is no keepalive: that is what the second bound is for.)
fn end_with_machine(socket: &Socket) -> std::io::Result<()> {
    let asking = TcpKeepalive::new()
        .with_time(PROPOSER_ASKED_AFTER)
        .with_interval(Duration::from_secs(1));
    socket.set_tcp_keepalive(&asking)?;
    socket.set_tcp_user_timeout(Some(PROPOSER_SILENCE_MAX))
}

fn push(outbox: &Rc<Outbox>, frame: &Frame) {
    outbox.push(|out| frame.encode(out));
}

/// Counts a request, and lets other connections be read after [`FRAMES_AT_ONCE`].
async fn take_turns(taken: &mut usize, frame: &Frame) {
    *taken += 1 + frame.payload.len() / BYTES_PER_FRAME;
    if *taken >= FRAMES_AT_ONCE {
        *taken = 0;
        yield_now().await;
    }
}

fn unexpected(kind: FrameKind, role: &str) -> End {
    End::Refused(format!("a {role} does not send {kind:?} frames"))
}

async fn next(stream: &mut Stream, decoder: &mut FrameDecoder) -> Result<Option<Frame>, End> {
    loop {
        if let Some(frame) = decoder.next_frame()? {
            return Ok(Some(frame));
        }
        let read = stream.read(decoder.space()).await?;
        if read == 0 {
            return Ok(None);
        }
        decoder.received(read);
    }
}

/// The next frame of a connection that may not be silent.
async fn next_in_time(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
) -> Result<Option<Frame>, End> {
    let late = async {
        sleep(HELLO_TIMEOUT).await;
        Err(End::Late)
    };
    next(stream, decoder).or(late).await
}

/// Tells a client that there are too many of them, whatever it asks. It is still among the
/// strangers, and does not stay.
async fn turn_away(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
    outbox: &Rc<Outbox>,
) -> Result<(), End> {
    let why = over_bounds("native clients");
    let answer = async {
        while let Some(frame) = next_limited(stream, decoder).await? {
            outbox.room(0).await;
            refuse(outbox, &frame, why.clone());
            outbox.flush();
        }
        Ok(())
    };
    let enough = async {
        sleep(HELLO_TIMEOUT).await;
        Ok(())
    };
    answer.or(enough).await
}

async fn next_limited(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
) -> Result<Option<Frame>, End> {
    match next(stream, decoder).await? {
        Some(frame) if frame.payload.len() + frame.blob.len() > limits::CLIENT_FRAME_BYTES_MAX => {
            Err(End::Wire(wire::WireError::TooLarge {
                what: "client frame",
                found: (frame.payload.len() + frame.blob.len()) as u64,
                max: limits::CLIENT_FRAME_BYTES_MAX as u64,
            }))
        }
        other => Ok(other),
    }
}
