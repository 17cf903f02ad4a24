//! Dispatches the native requests of one connection to a server.
//!
//! A request comes from a client or, forwarded, from another server. It is admitted (`admit`), sent on its way
//! (`route`), and answered under its own id whenever its answer is ready. A connection's Hello decides permanently
//! which of the two kinds its sender is.

mod admit;
mod route;

use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};

use curia_budget::Budget;
use curia_gateway::{
    ClusterView,
    auth::AclResolver,
    flow_control::{Window, Windows, may_be_long},
    metrics::Meter,
};
use curia_http::{HttpService, NativeAdmitted, NativeCaller, NativeRequest};
use curia_link::LinkRoutes;
use curia_runtime::{
    cancellation::Cancels,
    pacing,
    requester::{self, Requester},
    shares::{Holding, Owner, Rank, Use},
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
    ClusterStatus, FLAG_NO_FORWARD, Failure, Frame, FrameKind, Index, QueryBody, ReplyBody,
    RequestId, Token, limits,
};

use super::{displaced::ShardQueries, slots, upgrade};
use crate::{
    driver::event_loop::EventLoop,
    reply::{
        admission::{Admission, AdmissionLimits, Share},
        forwarded::without_meta,
        native::BACKLOG_PAUSE_BYTES,
        reserved::Reservations,
    },
    routing::{any_router::AnyRouter, router::Router},
};

/// Between two checks whether a client's requests in flight have become fewer.
const SHARE_POLL: Duration = Duration::from_millis(1);
/// How long the lookup of a request's token may delay the connection's next request. The lookup may be waiting for a
/// leader.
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
    /// The connection's blocking queries, which can be cancelled by their ids.
    pub waiting: Cancels<RequestId>,
    /// Whether a client or a peer sends the requests.
    pub sender: Sender,
    /// Tells whether the sender is gone.
    requester: Rc<Requester>,
    /// The address of the sender.
    address: Option<SocketAddr>,
    /// The same for the audit log.
    address_text: String,
    /// Present for a client that has come by an HTTP address, whose rules then apply.
    caller: Option<NativeCaller<AnyRouter>>,
    share: Share,
    reservations: Reservations,
    /// Counts the connection for its client at the shared limits; `None` for a peer.
    holding: Option<Holding>,
    /// For each shard that has had a blocking query of this connection: the handle by which a shared limit ends one.
    queries: RefCell<Vec<Rc<ShardQueries>>>,
    /// Ends when the token of the last request has been resolved.
    lookup: Cell<Option<oneshot::Receiver<()>>>,
    /// Tracks the unanswered reads of records since the last write. Each has a clone of the sender, and nothing is ever
    /// sent, so the channel closes when the last of them is answered.
    record_reads: Cell<Option<(UnboundedSender<()>, UnboundedReceiver<()>)>>,
}

impl Dispatcher {
    /// The dispatcher of a new connection.
    pub fn new(
        write_buffer: Rc<WriteBuffer>,
        sender: Sender,
        requester: Rc<Requester>,
        address: Option<SocketAddr>,
    ) -> Self {
        let share = match sender {
            Sender::Peer(_) => Share::of_peer(AdmissionLimits::default(), Budget::process()),
            Sender::Client(_) => Share::new(AdmissionLimits::default()),
        };
        let is_client = matches!(sender, Sender::Client(_));
        let holding = is_client.then(|| {
            new_holding(
                &write_buffer,
                Use::NativeConnection,
                slots::CONNECTION_BYTES,
            )
        });
        Self {
            write_buffer,
            waiting: Cancels::default(),
            sender,
            requester,
            address,
            address_text: address.map(|at| at.to_string()).unwrap_or_default(),
            caller: None,
            share,
            reservations: Reservations::default(),
            holding,
            queries: RefCell::default(),
            lookup: Cell::new(None),
            record_reads: Cell::new(None),
        }
    }

    /// The dispatcher of a client that has come by an HTTP address.
    pub fn of_caller(
        write_buffer: Rc<WriteBuffer>,
        token: Token,
        requester: Rc<Requester>,
        caller: NativeCaller<AnyRouter>,
    ) -> Self {
        let address = caller.address();
        Self {
            caller: Some(caller),
            holding: Some(new_holding(
                &write_buffer,
                Use::NativeStream,
                upgrade::CONNECTION_BYTES,
            )),
            ..Self::new(write_buffer, Sender::Client(token), requester, address)
        }
    }

    /// Whether this is an upgraded HTTP connection whose write half is closed. Over a link, its requests may still arrive.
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
                requester::note_wait();
            }
        }
        while self.share.is_used_up() && !self.write_buffer.is_closed() {
            sleep(SHARE_POLL).await;
            requester::note_wait();
        }
    }

    /// Waits until a client's earlier reads of records have their results. The shard lets writes pass such reads,
    /// which must not see a write that follows them on their connection. Also waits while too much is reserved for
    /// the results of its transactions.
    pub async fn pause_before_write(&self) {
        if let Some((sender, mut answered)) = self.record_reads.take() {
            drop(sender);
            answered.next().await;
        }
        while self.reservations.are_used_up() && !self.write_buffer.is_closed() {
            sleep(SHARE_POLL).await;
            requester::note_wait();
        }
    }

    /// For a client's read of records: the guard that makes [`Self::pause_before_write`] wait until it is dropped.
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

    /// Opens the flow-control window for a peer's request, if its answer may be long.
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

    /// Dispatches a request.
    ///
    /// # Errors
    /// The reason to close the connection.
    pub fn dispatch(&self, serving: &Serving, frame: &Frame) -> Result<(), String> {
        if let Sender::Peer(windows) = &self.sender
            && windows.is_open(frame.request)
        {
            return Err(format!("request {} is under way already", frame.request));
        }
        let result = match &self.sender {
            _ if frame.kind == FrameKind::Propose && self.requester.is_gone() => {
                Err(requester::abandoned())
            }
            Sender::Client(token) => self.dispatch_from_client(serving, frame, token),
            Sender::Peer(_) if self.share.is_crowded() => {
                let own = pacing::set_account(admit::forwarded_for(frame));
                let result = self.dispatch_from_peer(serving, frame);
                pacing::set_account(own);
                result
            }
            Sender::Peer(_) => self.dispatch_from_peer(serving, frame),
        };
        if let Err(why) = result {
            self.refuse(frame, why);
        }
        Ok(())
    }

    fn dispatch_from_client(
        &self,
        serving: &Serving,
        frame: &Frame,
        token: &Token,
    ) -> Result<(), Failure> {
        let mut received = NativeRequest::new(frame, token);
        let mut admitted =
            received.admit(&serving.service, &self.address_text, self.caller.as_ref())?;
        let result = match self.accept_from_client(serving, &mut received, &mut admitted) {
            Ok(Some(accepted)) => self.route(serving, frame, accepted, admitted),
            Ok(None) => {
                self.name_leader(&serving.router, frame);
                admitted.finish(200);
                Ok(())
            }
            Err(why) => Err(admitted.refuse(why)),
        };
        if let Err(why) = &result
            && let Some(meter) = self.write_meter(serving, frame)
        {
            meter.count_failed_write(why.kind);
        }
        result
    }

    /// The meter for failed writes, if `frame` is a client's write. A forwarded write is counted by the peer that sent it.
    fn write_meter<'s>(&self, serving: &'s Serving, frame: &Frame) -> Option<&'s Rc<Meter>> {
        (self.is_client() && frame.kind == FrameKind::Propose).then_some(&serving.meter)
    }

    fn dispatch_from_peer(&self, serving: &Serving, frame: &Frame) -> Result<(), Failure> {
        let mut admitted = NativeAdmitted::unaudited();
        let accepted = self.accept_from_peer(serving, frame, &mut admitted)?;
        self.route(serving, frame, accepted, admitted)
    }

    fn is_client(&self) -> bool {
        matches!(self.sender, Sender::Client(_))
    }
}

/// Counts a connection for the client of the running task.
fn new_holding(write_buffer: &Rc<WriteBuffer>, used: Use, bytes: usize) -> Holding {
    Holding::new(
        pacing::account(),
        used,
        Rank::Session,
        bytes,
        Owner::new(write_buffer, 0),
    )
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
    /// The executor's metrics. Each write keeps a reference. It is an `Rc`, because cloning the `Meter` itself would
    /// change a reference count that all executors share.
    pub meter: Rc<Meter>,
    /// Routes requests to the shards.
    pub router: Router,
    /// Admission control of all native clients together.
    pub admission: Admission,
    /// Authorizes the requests of native clients.
    pub acl_resolver: Rc<AclResolver>,
    /// The HTTP service, whose limits apply to native clients too.
    pub service: HttpService<AnyRouter>,
    /// Answers the internal routes of links.
    pub link_routes: Rc<dyn LinkRoutes>,
}
