//! Admits and dispatches the requests that arrive on the server port.
//!
//! A request comes from a client or, forwarded, from another server. It is admitted, decoded once, and
//! answered under its own id whenever its answer is ready. With ACLs on, a client's request is authorized
//! here (`authorize`). A forwarded request is not, because the forwarding server has
//! authorized it already. A connection's Hello decides permanently which of the two kinds it is.

use std::{cell::Cell, net::SocketAddr, rc::Rc, time::Duration};

use curia_budget::{Budget, ClientId};
use curia_fsm::{command::ClassifiedCommand, records, records::RecordOp};
use curia_gateway::{
    ClusterView,
    audit::Audited,
    auth::AclResolver,
    flow_control::{Window, Windows, may_be_long},
};
use curia_http::{HttpService, NativeCaller, status_of};
use curia_link::LinkRoutes;
use curia_query::RecordQuery;
use curia_runtime::{
    cancellation::{Cancels, Entered},
    pacing::{Paced, Work},
    timer::{self, sleep},
    write_buffer::WriteBuffer,
};
use curia_shard::Request;
use futures_channel::{
    mpsc::{self, UnboundedReceiver, UnboundedSender},
    oneshot,
};
use futures_lite::StreamExt;
use wire::{
    ClusterStatus, Command, FLAG_NO_FORWARD, Failure, FailureKind, Frame, FrameKind, Index, Query,
    QueryBody, ReplyBody, RequestId, Token, limits,
};

use super::authorize::{NativeAuthorizer, at_once};
use crate::{
    driver::{calls::Responder, essential::is_essential, event_loop::EventLoop},
    reply::{
        admission::{Admission, AdmissionLimits, Share},
        forwarded::{over_bounds, without_meta},
        native::{BACKLOG_PAUSE_BYTES, NativeResponder, NativeSink},
    },
    routing::{
        any_router::AnyRouter,
        operations::{is_for_router, operation},
        router::Router,
    },
};

/// Between two checks whether a client's requests in flight have become fewer.
const SHARE_POLL: Duration = Duration::from_millis(1);
/// How long the lookup of a request's token holds up the connection's next request. It may be waiting for a leader.
const LOOKUP_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The sender of a connection's requests.
pub enum Sender {
    /// A client, with its default token.
    Client(Token),
    /// Another server, with the flow control of long answers to it.
    Peer(Windows<RequestId>),
}

/// Dispatches the requests of one connection.
pub struct Dispatcher {
    /// The connection's write half.
    pub write_buffer: Rc<WriteBuffer>,
    /// Its blocking queries.
    pub waiting: Cancels<RequestId>,
    /// Whether a client or a peer sends the requests.
    pub sender: Sender,
    /// The address of the sender.
    address: Option<SocketAddr>,
    /// Present for a client that has come by an HTTP address, whose rules then apply.
    caller: Option<NativeCaller<AnyRouter>>,
    share: Share,
    /// Ends when the token of the last request has been resolved.
    lookup: Cell<Option<oneshot::Receiver<()>>>,
    /// Each unanswered read of records since the last write has a sender. Nothing is sent.
    record_reads: Cell<Option<(UnboundedSender<()>, UnboundedReceiver<()>)>>,
}

impl Dispatcher {
    /// The dispatcher of a new connection.
    pub fn new(write_buffer: Rc<WriteBuffer>, sender: Sender, address: Option<SocketAddr>) -> Self {
        let share = match sender {
            Sender::Peer(_) => Share::of_peer(AdmissionLimits::default(), Budget::process()),
            Sender::Client(_) => Share::new(AdmissionLimits::default()),
        };
        Self {
            write_buffer,
            waiting: Cancels::default(),
            sender,
            address,
            caller: None,
            share,
            lookup: Cell::new(None),
            record_reads: Cell::new(None),
        }
    }

    /// The dispatcher of a client that has come by an HTTP address.
    pub fn of_caller(
        write_buffer: Rc<WriteBuffer>,
        token: Token,
        caller: NativeCaller<AnyRouter>,
    ) -> Self {
        let address = caller.address();
        Self {
            caller: Some(caller),
            ..Self::new(write_buffer, Sender::Client(token), address)
        }
    }

    /// Whether a link may still bring requests, although nothing takes their answers.
    pub fn is_abandoned(&self) -> bool {
        self.caller.is_some() && self.write_buffer.is_closed()
    }

    /// Waits while a client has too many requests in flight or too many answers unread. A peer is never paused,
    /// because many clients share its connection.
    pub async fn pause_if_behind(&self) {
        // Otherwise a request could find its token cached, and overtake earlier ones that still look it up.
        if let Some(lookup) = self.lookup.take() {
            timer::timeout(LOOKUP_PAUSE_MAX, lookup).await;
        }
        let exceeds = |bytes| (self.write_buffer).exceeds(self.write_buffer.backlog(), bytes);
        if exceeds(BACKLOG_PAUSE_BYTES) {
            while exceeds(BACKLOG_PAUSE_BYTES / 2) && !self.write_buffer.is_closed() {
                self.write_buffer.room(limits::FRAME_BYTES_MAX).await;
            }
        }
        while self.share.is_used_up() && !self.write_buffer.is_closed() {
            sleep(SHARE_POLL).await;
        }
    }

    /// Waits until a client's earlier reads of records have their results. The shard lets writes pass such reads,
    /// which must not see a write that follows them on their connection.
    pub async fn pause_before_write(&self) {
        if let Some((sender, mut answered)) = self.record_reads.take() {
            drop(sender);
            answered.next().await;
        }
    }

    /// What [`Self::pause_before_write`] waits for, if this request is such a read.
    fn before_writes(&self, request: &Request) -> Option<UnboundedSender<()>> {
        let (Sender::Client(_), Request::Read(query)) = (&self.sender, request) else {
            return None;
        };
        let may_be_passed = matches!(query.body, QueryBody::Record(_) | QueryBody::Txn(_));
        // A query that waits for an index may need the later write.
        if !may_be_passed || query.waits() || query.min_index.0 > 0 {
            return None;
        }
        let (sender, answered) = self.record_reads.take().unwrap_or_else(mpsc::unbounded);
        self.record_reads.set(Some((sender.clone(), answered)));
        Some(sender)
    }

    /// Grants credit for `pieces` more pieces of an answer; 0 cancels it.
    pub fn credit(&self, id: RequestId, pieces: usize) {
        if let Sender::Peer(windows) = &self.sender {
            windows.credit(id, pieces);
        }
        if pieces == 0 {
            self.waiting.cancel(&id);
        }
    }

    /// The window of a forwarded request, if its answer may be long.
    fn window(&self, request: &Request, frame: &Frame) -> Option<Window<RequestId>> {
        match (request, &self.sender) {
            (Request::Read(query), Sender::Peer(windows))
                if may_be_long(query) && frame.flags & FLAG_NO_FORWARD != 0 =>
            {
                windows.open(frame.request)
            }
            _ => None,
        }
    }

    /// Answers a request with a failure.
    pub fn refuse(&self, frame: &Frame, why: Failure) {
        refuse(&self.write_buffer, frame, why);
        self.write_buffer.flush();
    }

    /// Answers a status query with only the leader. Over HTTP the rest needs `operator:read`.
    fn name_leader(&self, router: &Router, frame: &Frame) {
        let status = ClusterStatus {
            leader: router.status().leader,
            ..ClusterStatus::default()
        };
        let reply = wire::Reply {
            known_leader: !status.leader.is_empty(),
            ..without_meta(Index(0), ReplyBody::Status(Box::new(status)))
        };
        (self.write_buffer).push(|out| reply.encode_frame(frame.shard, frame.request, out));
        self.write_buffer.flush();
    }

    /// Registers a blocking query for cancellation; `None` for other requests.
    fn enter(
        &self,
        request: &Request,
        id: RequestId,
    ) -> Result<Option<Entered<RequestId>>, Failure> {
        match request {
            Request::Read(query) if query.waits() => match self.waiting.enter(id) {
                Some(entered) => Ok(Some(entered)),
                None => Err(Failure::new(
                    FailureKind::Invalid,
                    format!("request {id} still waits; another needs an id of its own"),
                )),
            },
            _ => Ok(None),
        }
    }

    /// Dispatches a request.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub fn take(&self, serving: &Serving, frame: &Frame) -> Result<(), String> {
        if let Sender::Peer(windows) = &self.sender
            && windows.is_open(frame.request)
        {
            return Err(format!("request {} is under way already", frame.request));
        }
        let mut audited = match &self.sender {
            Sender::Client(token) => {
                let is_write = frame.kind == FrameKind::Propose;
                (serving.service).audit(is_write, |begin| {
                    super::audit::describe(frame, token, self.address, begin)
                })
            }
            Sender::Peer(_) => None,
        };
        if let Err(why) = self.admit(serving, frame, &mut audited) {
            if let Some(audited) = audited {
                audited.complete(status_of(&why));
            }
            self.refuse(frame, why);
        }
        Ok(())
    }

    fn parse(&self, serving: &Serving, frame: &Frame) -> Result<Request, Failure> {
        match frame.kind {
            FrameKind::Propose => {
                // Verified and classified once, here; what follows trusts the bytes.
                let bytes = &frame.payload;
                let command = match self.sender {
                    Sender::Client(_) => {
                        let (command, op) = records::check_sent(bytes).map_err(invalid)?;
                        serving.service.check_sent(&command, op.as_ref())?;
                        command
                    }
                    Sender::Peer(_) => {
                        let command = Command::decode(bytes).map_err(invalid)?;
                        records::check_forwarded(&command).map_err(invalid)?;
                        command
                    }
                };
                Ok(Request::Write(ClassifiedCommand::of_decoded(
                    bytes, &command,
                )))
            }
            FrameKind::Query => {
                let query = Query::decode(&frame.payload).map_err(invalid)?;
                if let (Sender::Client(_), QueryBody::Txn(txn)) = (&self.sender, &query.body) {
                    let command = Command::decode(txn).map_err(invalid)?;
                    serving.service.check_sent(&command, None)?;
                }
                if let (Sender::Client(_), QueryBody::Record(question)) =
                    (&self.sender, &query.body)
                {
                    match RecordQuery::decode(question).map_err(invalid)? {
                        RecordQuery::Txn(txn) => {
                            let op = RecordOp::Txn(txn);
                            serving.service.check_sent(&Command::Ignorable, Some(&op))?;
                        }
                        // An archive would pin the state for as long as the client takes to read it.
                        RecordQuery::Archive => {
                            let why = "archives are made over HTTP only (GET /v1/snapshot)";
                            return Err(Failure::new(FailureKind::Invalid, why));
                        }
                        _ => {}
                    }
                }
                Ok(Request::Read(query))
            }
            FrameKind::Event if matches!(self.sender, Sender::Peer(_)) => operation(&frame.payload),
            other => Err(invalid(wire::WireError::Kind(other as u8))),
        }
    }

    /// Takes `audited` unless it fails.
    fn admit(
        &self,
        serving: &Serving,
        frame: &Frame,
        audited: &mut Option<Audited>,
    ) -> Result<(), Failure> {
        let router = &serving.router;
        let is_client = matches!(self.sender, Sender::Client(_));
        let class = match (&self.caller, &self.sender) {
            (Some(caller), Sender::Client(own)) => {
                Some(caller.admit(frame, &token_of(frame, own)?)?)
            }
            _ => None,
        };
        if is_client {
            curia_runtime::pacing::count_request(NATIVE_ROUTE);
            router.accepts_clients()?;
        }
        if class.is_some_and(|class| class.is_status) {
            self.name_leader(router, frame);
            audited.take().into_iter().for_each(|it| it.complete(200));
            return Ok(());
        }
        let mut permits = (self.share)
            .enter(is_client.then_some(&serving.admission), frame.payload.len())
            .map_err(|what| over_bounds(&format!("{what} in flight")))?;
        let request = self.parse(serving, frame)?;
        let (shard, id) = (frame.shard, frame.request);
        if shard.0 >= router.shards() {
            let why = format!("there is no shard {shard}");
            return Err(Failure::new(FailureKind::Invalid, why));
        }
        router.check_placement(shard, &request)?;
        if let Some(why) = serving
            .event_loop
            .refusal(shard)
            .filter(|_| is_client || shard.0 > 0)
        {
            return Err(Failure::new(FailureKind::NotMember, why));
        }
        let window = self.window(&request, frame);
        let waiting = self.enter(&request, id)?;
        if waiting.is_some() {
            permits = permits.waits().map_err(over_bounds)?;
        }
        let sink = NativeSink {
            write_buffer: Rc::clone(&self.write_buffer),
            shard,
            request: id,
            window,
            is_client,
            permits: Cell::new(Some(permits)),
            before_writes: Cell::new(self.before_writes(&request)),
            audited: Cell::new(audited.take()),
        };
        let mut give_back = |_: &Failure| *audited = sink.audited.take();
        if let (Some(acl_resolver), Sender::Client(token)) = (&serving.acl_resolver, &self.sender) {
            let secret = secret_of(acl_resolver, token, frame).inspect_err(&mut give_back)?;
            match at_once(acl_resolver, router, &secret, &request) {
                Some(decision) => decision.inspect_err(&mut give_back)?,
                None => {
                    let (lookup, resolved) = oneshot::channel();
                    self.lookup.set(Some(resolved));
                    let native_authorizer =
                        NativeAuthorizer::new(acl_resolver, router, secret, lookup);
                    let answer = async move {
                        native_authorizer
                            .answer(shard, detached(request), &sink)
                            .await;
                    };
                    spawn(waiting, answer);
                    return Ok(());
                }
            }
        }
        if is_client && router.is_spanning(&request) {
            let (router, request) = (router.clone(), detached(request));
            spawn(waiting, async move {
                router.relay_spanning(shard, request, &sink).await
            });
            return Ok(());
        }
        let awaits_shards =
            is_client && matches!(&request, Request::Write(it) if router.awaits_shards(shard, it));
        if awaits_shards {
            spawn(waiting, forward(router.clone(), request, sink));
            return Ok(());
        }
        let here = router.leads_here(shard);
        let stale = matches!(&request, Request::Read(query) if query.mode == wire::ReadMode::Stale);
        if (here || stale || frame.flags & FLAG_NO_FORWARD != 0) && !is_for_router(&request) {
            (serving.event_loop.admit(shard, || is_essential(&request))).inspect_err(give_back)?;
            let waits = waiting.is_some();
            let responder = NativeResponder {
                sink,
                _waiting: waiting,
            };
            let client = match is_client {
                true => curia_runtime::pacing::client(),
                false => ClientId::from_bytes(&frame.blob).unwrap_or_default(),
            };
            let responder = Responder::Native(responder);
            let call = (serving.event_loop).ask_for(client, shard, request, responder);
            if waits {
                let event_loop = Rc::clone(&serving.event_loop);
                let cancel = move || event_loop.cancel(call);
                self.waiting.on_cancel(&id, cancel);
            }
            return Ok(());
        }
        spawn(waiting, forward(router.clone(), request, sink));
        Ok(())
    }
}

/// What `curia operator top` shows as the route of a native request.
pub(super) static NATIVE_ROUTE: &str = "native protocol";

/// Spawns the task that answers a request, until it is done or cancelled.
fn spawn(waiting: Option<Entered<RequestId>>, answer: impl Future<Output = ()> + 'static) {
    // At once, so that the request reaches its shard before the connection's next one.
    fn start(work: Work, task: impl Future<Output = ()> + 'static) {
        curia_runtime::spawn_local(Paced::new(work, task).starting_at_once()).detach();
    }
    match waiting {
        Some(waiting) => start(Work::BlockingQuery, waiting.or_cancelled(answer)),
        None => start(Work::Native, answer),
    }
}

async fn forward(router: Router, request: Request, sink: NativeSink) {
    router.relay(sink.shard, detached(request), &sink).await;
}

/// Copies a request out of its frame, which a blocking query must not keep alive.
fn detached(request: Request) -> Request {
    match request {
        Request::Read(query) if query.waits() => Request::Read(query.detached()),
        request => request,
    }
}

/// The token that a client's request has brought, or else `own`, that of its connection.
pub(super) fn token_of(frame: &Frame, own: &Token) -> Result<Token, Failure> {
    match frame.blob.is_empty() {
        true => Ok(own.clone()),
        false => Token::read(&frame.blob).map_err(invalid),
    }
}

/// The token that a client's request is authorized with.
fn secret_of(acl_resolver: &AclResolver, own: &Token, frame: &Frame) -> Result<String, Failure> {
    let beside = Token::read(&frame.blob).map_err(invalid)?;
    let brought = [&beside, own].into_iter().find(|token| !token.is_none());
    Ok(acl_resolver
        .token_of(brought.map(Token::expose))
        .into_owned())
}

pub(super) fn invalid(error: wire::WireError) -> Failure {
    Failure::new(FailureKind::Invalid, error.to_string())
}

/// Answers a request with a failure, at the next flush.
pub fn refuse(write_buffer: &Rc<WriteBuffer>, frame: &Frame, why: Failure) {
    let reply = without_meta(Index(0), ReplyBody::Failed(why));
    write_buffer.push(|out| reply.encode_frame(frame.shard, frame.request, out));
}

/// What a serving executor's connections use.
#[derive(Clone)]
pub struct Serving {
    /// The executor's event loop.
    pub event_loop: Rc<EventLoop>,
    /// Routes requests to the shards.
    pub router: Router,
    /// Admission control of all native clients together.
    pub admission: Admission,
    /// Authorizes the requests of native clients; absent with ACLs off.
    pub acl_resolver: Option<Rc<AclResolver>>,
    /// The HTTP service, whose limits hold for native clients too.
    pub service: HttpService<AnyRouter>,
    /// Answers the internal routes of links.
    pub link_routes: Rc<dyn LinkRoutes>,
}
