//! Admits the connections of the server port, and gives each to the executor that serves it.
//!
//! The first frame identifies the other side: a *probe* (a server that looks for its cluster), a *peer*
//! (another server of the cluster), a *link* (an agent that forwards HTTP requests) or a *client*. The first executor
//! exchanges the greetings, so that no peer waits for a busy front. Raft's connections then move to the executor of
//! their shards, and all that carry requests to a [front](Fronts). Malformed input closes only the connection it
//! came on, with a reason where the protocol still allows one.

use std::{
    cell::RefCell,
    net::{Shutdown, SocketAddr},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use curia_link::LocalFuture;
use curia_membership::{CertificateRequest, Details, Greeting, LinkDetails, floor};
use curia_runtime::{
    dial::DialError,
    fd_limit,
    log_throttle::{LogThrottle, left_out},
    pacing::{self, Account, Work},
    security::{Claim, Place},
    shares,
    stream::Stream,
    write_buffer::WriteBuffer,
};
use futures_lite::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use socket2::{Socket, TcpKeepalive};
use wire::{
    Bootstrap, BootstrapAnswer, Frame, FrameDecoder, FrameKind, Member, Role,
    incarnation::Affiliation, limits,
};

use super::{
    connection::{Remote, client_decoder, turn_away},
    dispatch::Serving,
    link,
    slots::{CLIENTS_MAX, Slot, Slots},
};
use crate::transport::{
    cross_core::CoreChannels, fronts::Fronts, greeter::Greeter, lane::Lane, link_limit,
};

/// Longest name of a caller in the status. An unverified caller chooses its own.
const CALLER_NAME_CHARS_MAX: usize = 100;
/// How long a probe may take to propose something.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the connection of a peer, a link or a proposer outlasts the silence of its machine, and when that machine
/// is first probed.
const MACHINE_SILENCE_MAX: Duration = Duration::from_secs(10);
const MACHINE_PROBED_AFTER: Duration = Duration::from_secs(5);
/// Between two log lines about refused connections.
const REFUSALS_PAUSE: Duration = Duration::from_secs(1);

/// The server's current phase. The other executors follow the first one's.
#[derive(Clone)]
pub enum Phase {
    /// The server has no cluster yet: it answers probes and decides on proposals.
    Forming(Rc<dyn BootstrapHandler>),
    /// The first executor's log or a snapshot is being repaired: its clients are refused. What peers send goes
    /// to the shards' executors, of which the others may serve. It answers their requests for its status.
    Repairing(Serving),
    /// The server answers peers and clients.
    Serving(Serving),
    /// The server is stopping.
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

/// Issues the certificates of client agents (`auto_encrypt`).
pub trait CertificateIssuer {
    /// The certificate and its CA's in PEM, or why there is none.
    fn issue(&self, request: CertificateRequest) -> LocalFuture<'_, Result<[String; 2], String>>;
}

/// The server port of one executor.
pub struct RpcListener {
    phase: RefCell<Rc<Phase>>,
    pub(super) greeter: Greeter,
    pub(super) channels: Rc<CoreChannels>,
    pub(super) fronts: Arc<Fronts>,
    /// Only the first executor's are used. That of a peer holds a descriptor of its connection, to close it.
    slots: Arc<Slots<Socket>>,
    refusals: LogThrottle,
    issuer: RefCell<Option<Rc<dyn CertificateIssuer>>>,
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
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
            DialError::Timeout(_) => Self::Late,
            DialError::Unexpected(_) => Self::Refused(error.to_string()),
            DialError::Refused(why) => Self::Unauthenticated(why),
        }
    }
}

impl RpcListener {
    /// A port in its first phase.
    pub fn new(
        phase: Phase,
        greeter: Greeter,
        channels: Rc<CoreChannels>,
        fronts: Arc<Fronts>,
    ) -> Rc<Self> {
        let listener = Rc::new(Self {
            phase: RefCell::new(Rc::new(phase)),
            greeter,
            channels,
            fronts,
            slots: Slots::new(),
            issuer: RefCell::default(),
            refusals: LogThrottle::new(REFUSALS_PAUSE),
        });
        listener.channels.provide(&listener);
        listener
    }

    /// Changes the phase, for new and existing connections.
    pub fn enter(&self, phase: Phase) {
        self.phase.replace(Rc::new(phase));
    }

    /// Answers requests for certificates from now on.
    pub fn set_issuer(&self, issuer: Rc<dyn CertificateIssuer>) {
        self.issuer.replace(Some(issuer));
    }

    /// The answer to a request for a certificate. It tells nothing about the cluster.
    async fn issue(&self, request: CertificateRequest) -> Greeting {
        let issuer = self.issuer.borrow().clone();
        let issued = match issuer {
            Some(issuer) => issuer.issue(request).await,
            None => Err(not_serving(&self.phase()).to_owned()),
        };
        let details = Details {
            refusal: issued.as_ref().err().cloned(),
            certificates: issued.ok(),
            ..Details::default()
        };
        Greeting {
            details: Some(details),
            ..Greeting::anonymous()
        }
    }

    pub(super) fn phase(&self) -> Rc<Phase> {
        Rc::clone(&self.phase.borrow())
    }

    /// On the first executor: starts the task that admits an accepted connection.
    pub fn spawn(self: Rc<Self>, socket: Socket) {
        let address = socket.peer_addr().ok().and_then(|at| at.as_socket());
        let address = address.map(|at| SocketAddr::new(at.ip().to_canonical(), at.port()));
        let admit = async move { self.log_end(address, self.admit_in_turn(socket, address).await) };
        curia_runtime::spawn_local(admit).detach();
    }

    pub(super) fn log_end(&self, address: Option<SocketAddr>, result: Result<(), End>) {
        let Err(end) = result else {
            return;
        };
        let peer = address.map_or_else(|| "?".to_owned(), |address| address.to_string());
        match end {
            // Routine, or logged already.
            End::Io(_) | End::Unauthenticated(_) => {}
            End::Forming(_) | End::Itself => {
                log::debug!(target: "agent.server.rpc", "connection refused: from={peer} error={end}");
            }
            End::Wire(_) | End::Refused(_) | End::Late => {
                if let Some(others) = self.refusals.admit(Instant::now()) {
                    log::warn!(
                        target: "agent.server.rpc",
                        "connection refused: from={peer} error={end}{}",
                        left_out(others)
                    );
                }
            }
        }
    }

    async fn admit_in_turn(
        self: &Rc<Self>,
        socket: Socket,
        address: Option<SocketAddr>,
    ) -> Result<(), End> {
        let (mut stream, from) = (Stream::new(socket)?, address.map(|address| address.ip()));
        let place = self
            .greeter
            .security
            .wait_for_turn(&mut stream, from)
            .await?;
        // Boxed, so that a waiting caller takes little memory.
        place
            .pace(Box::pin(self.admit(stream, address, &place)))
            .await
    }

    async fn admit(
        self: &Rc<Self>,
        mut stream: Stream,
        address: Option<SocketAddr>,
        place: &Place,
    ) -> Result<(), End> {
        stream.socket().set_tcp_nodelay(true)?;
        stream.limit_unsent();
        let mut decoder = client_decoder();
        let security = &self.greeter.security;
        let caller = security.accept_rpc(&mut stream, &mut decoder).await?;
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
        security.authorize(&mut stream, &caller, claim).await?;
        let mut encoded = BytesMut::new();
        if let Some(request) = certificate_request(&theirs) {
            caller.answer(&self.issue(request.clone()).await.frame(), &mut encoded);
            return Ok(stream.write_all(&encoded).await?);
        }
        let (mut answer, is_peer) = self.answer(&theirs).await;
        let link =
            (theirs.link()).map(|link| (link, self.admit_link(&stream, address, &mut answer)));
        caller.answer(&answer.frame(), &mut encoded);
        stream.write_all(&encoded).await?;
        if hello.protocol != limits::PROTOCOL_VERSION {
            return Err(End::Refused(format!(
                "protocol version {} is not supported (this build speaks {})",
                hello.protocol,
                limits::PROTOCOL_VERSION
            )));
        }
        let (remote, lane, slot) = match (link, hello.role) {
            (Some((link, slot)), _) => {
                let slot = slot?;
                end_with_machine(stream.socket())?;
                let remote = Remote::Link {
                    is_authenticated: security.is_agent(&caller, &link.datacenter),
                    server_of: link.is_server.then(|| link.datacenter.clone()),
                };
                (remote, Lane::Any, slot)
            }
            (None, Role::Probe) => {
                let write_buffer = WriteBuffer::new(&stream)?;
                let result = self
                    .probe(&mut stream, &mut decoder, &write_buffer, place)
                    .await;
                write_buffer.close();
                return result;
            }
            (None, Role::Peer) => {
                is_peer?;
                decoder.raise_limit(limits::FRAME_BYTES_MAX);
                // A peer that gives up a connection during an outage cannot tell this server.
                end_with_machine(stream.socket())?;
                // A peer may dial from another address than the one that it advertises.
                if let Some(address) = address {
                    security.note_server(address.ip());
                }
                let (slot, abandoned) =
                    self.slots.peer(hello.raft_id, stream.socket().try_clone()?);
                abandoned.iter().for_each(close);
                (
                    Remote::Peer(Box::new(theirs.clone())),
                    Lane::of_peer(hello),
                    slot,
                )
            }
            (None, Role::Client) => {
                let Some(slot) = self.admit_client(&stream, address)? else {
                    let write_buffer = WriteBuffer::new(&stream)?;
                    let result = turn_away(&mut stream, &mut decoder, &write_buffer).await;
                    write_buffer.close();
                    return result;
                };
                (
                    Remote::Client(hello.token.clone()),
                    Lane::of_client(hello),
                    slot,
                )
            }
        };
        let name = || caller_name(&theirs, &datacenter, address);
        let provisional = security.note_provisional(&caller, claim, name);
        let to = match lane {
            Lane::Raft(executor) => self.fronts.for_lane(executor),
            Lane::Chosen(executor) => self.fronts.for_client_lane(executor),
            Lane::Forwarding | Lane::Any => self.fronts.for_server_port(),
        };
        let connection = stream.detach()?;
        drop(stream);
        let work = match &remote {
            _ if matches!(lane, Lane::Raft(_)) => None,
            Remote::Peer(_) | Remote::Client(_) => Some(Work::Native),
            Remote::Link { .. } => Some(Work::Link),
        };
        self.channels.run_on(to, move |listener: Rc<Self>| {
            let serve = async move {
                let served = async {
                    (listener.serve_admitted(remote, address, connection.attach()?, decoder)).await
                };
                let displaced = async {
                    if !slot.may_give_way() {
                        std::future::pending::<()>().await;
                    }
                    link::displaced(listener.account_at(address)).await;
                    Ok(())
                };
                listener.log_end(address, futures_lite::future::or(served, displaced).await);
                drop(provisional);
            };
            match work {
                Some(work) => pacing::spawn(work, serve),
                // Raft's connection waits for no share.
                None => drop(curia_runtime::spawn_local(serve).detach()),
            }
        });
        Ok(())
    }

    /// The account of the requests from an address, whatever their tokens.
    pub(super) fn account_at(&self, address: Option<SocketAddr>) -> Arc<Account> {
        let Phase::Serving(serving) = &*self.phase() else {
            return Arc::default();
        };
        (serving.event_loop.status_cache.meter()).account("", address.map(|it| it.ip()))
    }

    /// The slot of a native client, if one is free.
    fn admit_client(
        &self,
        stream: &Stream,
        address: Option<SocketAddr>,
    ) -> Result<Option<Slot<Socket>>, End> {
        let account = self.account_at(address);
        if !has_descriptors(stream, &account) {
            return Err(End::Refused(
                "the last descriptors are kept for the log and for other servers".to_owned(),
            ));
        }
        let admitted = self.slots.client(&account);
        if admitted.as_ref().is_err_and(|full| full.first) {
            log::warn!(
                target: "agent.server.rpc",
                "more than {CLIENTS_MAX} native clients are connected: further ones are refused"
            );
        }
        Ok(admitted.ok())
    }

    /// Decides on a link, and writes the decision into `answer`.
    fn admit_link(
        &self,
        stream: &Stream,
        address: Option<SocketAddr>,
        answer: &mut Greeting,
    ) -> Result<Slot<Socket>, End> {
        let account = self.account_at(address);
        let admitted = match &*self.phase() {
            _ if !has_descriptors(stream, &account) => Err(
                "this server is out of file descriptors; raise its limit (ulimit -n)".to_owned(),
            ),
            Phase::Serving(serving) => match serving.router.accepts_clients() {
                Ok(()) => (self.slots.link(&account)).ok_or_else(|| link_limit::REFUSAL.to_owned()),
                Err(failure) => Err(failure.message),
            },
            phase => Err(not_serving(phase).to_owned()),
        };
        let details = answer.details.get_or_insert_default();
        details.refusal = admitted.as_ref().err().cloned();
        details.is_outdated = self.greeter.directory.is_outdated();
        if let Phase::Serving(serving) = &*self.phase() {
            let report = serving.router.client_agents().server_report();
            let current_ns = serving.router.current_ns();
            details.second_clusters = self
                .greeter
                .directory
                .with(|directory| directory.second_clusters(current_ns));
            details.is_fit = Some(report.is_fit);
            details.stale_reads = Some(report.stale_reads);
        }
        details.link = admitted.is_ok().then(|| LinkDetails {
            is_server: true,
            node: answer.hello.name.clone(),
            datacenter: answer.hello.datacenter.clone(),
        });
        // The dialler logs the refusal.
        admitted.map_err(End::Forming)
    }

    /// What this server tells clients about its cluster, also before it serves them.
    pub(super) fn affiliation(&self) -> Option<Affiliation> {
        let current_ns = match &*self.phase() {
            Phase::Serving(serving) => serving.router.current_ns(),
            _ => 0,
        };
        (self.greeter.directory).with(|directory| directory.affiliation(current_ns))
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
        // The answer to a probe has no refusal. An anonymous probe names no level.
        if hello.role == Role::Probe
            && hello.raft_id.0 != 0
            && let Err(why) = floor::check_greeting(theirs)
            && self.refusals.admit(Instant::now()).is_some()
        {
            log::warn!(target: "agent.server.rpc", "{why}");
        }
        let mut own = self.greeter.greeting(hello.role);
        match (hello.role, &mut own.details) {
            (Role::Client, details) => {
                *details = None;
                own.hello.affiliation = self.affiliation();
            }
            (Role::Peer, Some(details)) => details.refusal = admitted.clone().err(),
            _ => {}
        }
        if own.hello.has_state {
            if (hello.raft_id, theirs.process()) == (own.hello.raft_id, own.process()) {
                return (own, Err(End::Itself));
            }
            return (own, admitted.map_err(End::Refused));
        }
        if let Phase::Forming(bootstrap_state) = &*self.phase() {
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
}

fn has_descriptors(stream: &Stream, account: &Arc<Account>) -> bool {
    fd_limit::suffice_for_client(stream.socket()) || shares::free_descriptors_for(account)
}

/// Why a server that has no cluster, or is repairing its log, refuses requests.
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

fn certificate_request(theirs: &Greeting) -> Option<&CertificateRequest> {
    theirs.details.as_ref()?.certificate_request.as_ref()
}

/// What a greeting to a server of `datacenter` claims its sender to be. Only a link may come from another
/// datacenter.
fn claim<'a>(theirs: &'a Greeting, datacenter: &'a str) -> Claim<'a> {
    match (theirs.link(), theirs.hello.role) {
        _ if certificate_request(theirs).is_some() => Claim::CertificateRequest,
        (Some(link), _) if link.is_server => Claim::Server(&link.datacenter),
        (Some(_), _) => Claim::ClientAgent,
        (None, Role::Peer | Role::Probe) => Claim::Server(datacenter),
        (None, Role::Client) => Claim::NativeClient,
    }
}

/// Names a caller for the operator of a server in `datacenter`.
fn caller_name(theirs: &Greeting, datacenter: &str, address: Option<SocketAddr>) -> String {
    let host = address.map_or_else(|| "?".to_owned(), |address| address.ip().to_string());
    let printable =
        |name: &str| -> String { name.escape_debug().take(CALLER_NAME_CHARS_MAX).collect() };
    match (theirs.link(), theirs.hello.role) {
        (Some(link), _) if link.datacenter == datacenter => printable(&link.node),
        (Some(link), _) => printable(&format!("{}.{}", link.node, link.datacenter)),
        (None, Role::Peer | Role::Probe) => printable(&theirs.hello.name),
        (None, Role::Client) => format!("a native client at {host}"),
    }
}

/// Ends a connection soon after the remote machine has vanished. Keepalive is inactive while sent data is
/// unacknowledged, so that case has its own timeout.
pub(super) fn end_with_machine(socket: &Socket) -> std::io::Result<()> {
    let asking = TcpKeepalive::new()
        .with_time(MACHINE_PROBED_AFTER)
        .with_interval(Duration::from_secs(1));
    socket.set_tcp_keepalive(&asking)?;
    socket.set_tcp_user_timeout(Some(MACHINE_SILENCE_MAX))
}

pub(super) fn unexpected(kind: FrameKind, role: &str) -> End {
    End::Refused(format!("a {role} does not send {kind:?} frames"))
}

pub(super) async fn next(
    stream: &mut (impl AsyncRead + Unpin),
    decoder: &mut FrameDecoder,
) -> Result<Option<Frame>, End> {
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

/// Ends the task that reads a connection, on whichever executor.
fn close(socket: &Socket) {
    // The connection may be closed already.
    let _ = socket.shutdown(Shutdown::Both);
}
