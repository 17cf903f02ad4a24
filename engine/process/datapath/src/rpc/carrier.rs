//! Carries an upgraded connection of a client agent to its server, on a stream of the link.
//!
//! Each request is admitted here, and leaves with its token. A stream for each connection keeps the order of its
//! requests, and lets a client that does not read slow only itself.
//!
//! A connection does not move to the next link, where its requests could overtake earlier ones. Once its link is
//! retired it answers `NotMember`, which tells the client to connect again.
//!
//! Invariant: a write that has left gets its server's reply or `OutcomeUnknown`, and is sent again only after `Busy`.

mod lent;
mod long_reply;
mod retry;

use std::{
    cell::{Cell, RefCell},
    future::pending,
    rc::Rc,
    time::{Duration, Instant},
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_budget::{Budget, HELD_BYTES_MIN, Kind};
use curia_gateway::ClusterView;
use curia_http::{NativeAdmitted, NativeCaller, NativeContent, NativePermit, NativeRequest};
use curia_link::{InFlight, Link, LinkBody, LinkRequest, Links, LocalFuture};
use curia_runtime::{
    latch::Latch,
    notify::Signal,
    owned_task::OwnedTask,
    pacing,
    requester::{self, Requester},
    timer::{self, sleep},
    write_buffer::WriteBuffer,
};
use futures_lite::{AsyncRead, AsyncReadExt, FutureExt, StreamExt};
use wire::{
    Failure, FailureKind, Frame, FrameDecoder, FrameKind, Hello, Index, Reply, ReplyBody,
    RequestId, ShardId, Token,
};

use super::{
    connection::{HALF_CLOSED_TIMEOUT, count_and_yield, next_limited},
    dispatch::refuse,
    displaced::{self, Displaced},
    listener::{End, next},
    upgrade::{Opening, ROUTE, charge},
};
use crate::{
    reply::{forwarded::without_meta, native::complete_audit},
    routing::{any_router::AnyRouter, client_router::ClientRouter, upstream::Upstream},
};

/// A connection is not read while it has this part of the agent's limits on requests and bytes in flight.
const SHARE_DIVISOR: usize = 4;
/// How long the server of a retired link may be silent before the writes in flight are given up.
const RETIRED_SILENCE_MAX: Duration = Duration::from_millis(500);
/// Between two checks for that.
const RETIRED_POLL: Duration = Duration::from_millis(10);

/// A request for the server, from its admission to its last reply.
struct Flight {
    shard: ShardId,
    is_write: bool,
    /// Its length. That of a blocking query does not count towards the connection's share.
    bytes: usize,
    /// The token with which it leaves.
    token: Token,
    waits_with_default_token: bool,
    admitted: NativeAdmitted<NativePermit>,
    /// Its payload, for as long as another server could answer it instead.
    payload: Option<Bytes>,
    /// The task that asks other servers after a refusal.
    retry: Option<OwnedTask>,
    /// `None` for a blocking query.
    in_flight: Option<InFlight>,
}

/// One client's connection.
pub(super) struct Carrier {
    caller: NativeCaller<AnyRouter>,
    requester: Rc<Requester>,
    /// The client's address, for the audit log.
    address: String,
    upstream: Rc<Upstream>,
    link: Link,
    to_server: Rc<WriteBuffer>,
    to_client: Rc<WriteBuffer>,
    flights: RefCell<AHashMap<RequestId, Flight>>,
    /// The number and the bytes of the flights that count towards the connection's share.
    share: Cell<(usize, usize)>,
    flight_ended: Signal,
    displaced: Rc<Displaced>,
    /// The last reply, or the first request that has awaited one since.
    silent_since: Cell<Instant>,
    /// The write that has left last.
    last_write: Cell<Option<RequestId>>,
    /// Whether that write is in flight at another server, where the next one could overtake it.
    is_write_elsewhere: Cell<bool>,
    /// Set when no further reply is taken from the server.
    is_over: Latch,
}

/// Ends the requests of a stream when it is dropped, or the stream would stay open.
struct Closing(Rc<WriteBuffer>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The stream of a link, after the server's Hello.
struct Opened {
    link: Link,
    to_server: Closing,
    replies: LinkBody,
    decoder: FrameDecoder,
    hello: Hello,
}

impl Opened {
    /// Opens a stream, unless the link is retired first.
    async fn on(link: &Link) -> Result<Self, Failure> {
        let _in_flight = link.traffic().begin_short_request();
        let retired = async {
            link.unusable().await;
            Err(lost(link, FailureKind::NotMember))
        };
        Self::greeted(link).or(retired).await
    }

    async fn greeted(link: &Link) -> Result<Self, Failure> {
        let (to_server, output) = WriteBuffer::carried(Kind::Requests);
        let request = LinkRequest::internal(ROUTE, Bytes::new(), false);
        let to_server = Closing(to_server);
        let mut replies =
            curia_link::open(link, &request, LinkBody::streamed(output.map(Ok))).await?;
        let mut decoder = FrameDecoder::default();
        let first = next(&mut replies, &mut decoder).await.ok().flatten();
        let hello = first.and_then(|frame| Hello::decode(&frame.payload).ok());
        let hello = hello.ok_or_else(|| lost(link, FailureKind::NotMember))?;
        Ok(Self {
            link: link.clone(),
            to_server,
            replies,
            decoder,
            hello,
        })
    }
}

fn lost(link: &Link, kind: FailureKind) -> Failure {
    let why = format!("the agent has lost its link to server {}", link.server());
    Failure::new(kind, why)
}

/// The failure of a request that was sent on `link`, and gets no reply.
fn unanswered(link: &Link, is_write: bool) -> Failure {
    match is_write {
        true => lost(link, FailureKind::OutcomeUnknown),
        false => lost(link, FailureKind::NotMember),
    }
}

impl Carrier {
    /// Opens a stream to the server, and returns what serves the upgraded connection.
    pub(super) async fn open(
        router: &ClientRouter,
        caller: NativeCaller<AnyRouter>,
        token: Token,
    ) -> Result<LocalFuture<'static, ()>, Failure> {
        let (upstream, info, charge) = (Rc::clone(router.upstream()), router.info(), charge()?);
        let deadline = Instant::now() + info.hold;
        let mut refusing = Vec::new();
        let mut other = None;
        let mut opened = loop {
            let link = match other.take() {
                Some(link) => Ok(link),
                None => upstream.link(deadline).await,
            };
            let link = link.map_err(|why| Failure::new(FailureKind::NotMember, why))?;
            match Opened::on(&link).await {
                Err(refusal) if refusal.kind == FailureKind::Busy => {
                    refusing.push(link.clone());
                    other = Some(upstream.instead_of(&refusing).await.ok_or(refusal)?);
                }
                Err(_) if !link.is_usable() && Instant::now() < deadline => {}
                opened => break opened?,
            }
        };
        // Sessions belong to this agent's node.
        (opened.hello.name, opened.hello.has_state) = (info.node_name, false);
        Ok(Box::pin(async move {
            let _charge = charge;
            if let Err(end) = Self::serve(caller, upstream, opened, token).await {
                log::debug!(target: "agent.http", "native connection ended: error={end}");
            }
        }))
    }

    async fn serve(
        caller: NativeCaller<AnyRouter>,
        upstream: Rc<Upstream>,
        opened: Opened,
        token: Token,
    ) -> Result<(), End> {
        let (mut input, to_client) = (caller.input(), caller.write_buffer()?);
        let opening = Opening::read(&mut input).await?;
        let (decoder, token) = opening.answer(&to_client, &opened.hello, token)?;
        let carrier = Rc::new(Self {
            requester: caller.requester(),
            address: caller
                .address()
                .map(|at| at.to_string())
                .unwrap_or_default(),
            caller,
            upstream,
            link: opened.link,
            to_server: Rc::clone(&opened.to_server.0),
            to_client,
            flights: RefCell::default(),
            displaced: Rc::default(),
            share: Cell::default(),
            flight_ended: Signal::default(),
            silent_since: Cell::new(Instant::now()),
            last_write: Cell::new(None),
            is_write_elsewhere: Cell::new(false),
            is_over: Latch::default(),
        });
        let _retries = retry::Retries(&carrier);
        let requests = async {
            let result = carrier.pass_requests(input, decoder, &token).await;
            // The server then cancels the blocking queries, and answers the rest.
            carrier.to_server.close();
            timer::timeout(HALF_CLOSED_TIMEOUT, carrier.is_over.wait()).await;
            result
        };
        let replies = async {
            let passed = async { _ = carrier.pass_replies(opened.replies, opened.decoder).await };
            passed.or(carrier.retired()).await;
            carrier.give_up(|_| true);
            carrier.to_server.close();
            carrier.is_over.set();
            pending().await
        };
        let displaced = carrier.displaced.for_each(|id| carrier.give_way(id));
        let result = requests.or(replies).or(displaced).await;
        carrier.to_client.drained(1, HALF_CLOSED_TIMEOUT).await;
        carrier.to_client.close();
        result
    }

    async fn pass_requests(
        &self,
        mut input: impl AsyncRead + Unpin,
        mut decoder: FrameDecoder,
        token: &Token,
    ) -> Result<(), End> {
        let mut taken = 0;
        while let Some(mut frame) = next_limited(&mut input, &mut decoder).await? {
            count_and_yield(&mut taken, &frame).await;
            while self.is_share_used_up() {
                self.flight_ended.notified().await;
                requester::note_wait();
            }
            self.to_server.room(frame.payload.len()).await;
            if frame.kind == FrameKind::Cancel {
                self.cancel(&frame);
                continue;
            }
            if let Err(why) = self.pass(&mut frame, token).await {
                self.room_for(0, 0).await;
                refuse(&self.to_client, &frame, why);
                self.to_client.flush_soon();
            }
        }
        Ok(())
    }

    fn is_share_used_up(&self) -> bool {
        let ((requests, bytes), limits) = (self.share.get(), self.caller.limits());
        requests > limits.requests_max / SHARE_DIVISOR
            || bytes > limits.body_bytes_in_flight_max / SHARE_DIVISOR
    }

    /// Admits and sends a request.
    async fn pass(&self, frame: &mut Frame, connection_token: &Token) -> Result<(), Failure> {
        let mut flight = self.admit(frame, connection_token)?;
        if !flight.admitted.is_status() {
            self.caller.replace_refused(&mut flight.token).await;
        }
        if flight.is_write {
            while self.is_write_elsewhere.get() {
                self.flight_ended.notified().await;
                requester::note_wait();
            }
            if self.upstream.replaces_silent_links() && self.link.is_in_doubt() {
                Box::pin(self.link.resolve_doubt(self.upstream.hold())).await;
                requester::note_wait();
            }
        }
        if let Err(why) = self.acquire(frame.request, &mut flight) {
            return Err(flight.admitted.refuse(why));
        }
        self.start(frame, flight);
        Ok(())
    }

    /// The steps that need the decoded request, which would enlarge the future of [`Self::pass`].
    fn admit(&self, frame: &mut Frame, connection_token: &Token) -> Result<Flight, Failure> {
        let service = self.caller.service();
        let mut request = NativeRequest::new(frame, connection_token);
        let admitted = request.admit(&service, &self.address, Some(&self.caller))?;
        // Size limits apply on both agents. Records are validated by the server alone.
        if let Ok(NativeContent::Command(command)) = request.content()
            && let Err(why) = service.check_sent(command, None)
        {
            return Err(admitted.refuse(why));
        }
        let token = match request.token() {
            Ok(brought) if !admitted.is_status() => self.caller.outgoing_token(brought),
            _ => Token::none(),
        };
        let waits_with_default_token =
            admitted.waits() && !token.is_none() && matches!(request.token(), Ok(None));
        if let Some(query) = request.shortened_query() {
            frame.payload = query.encode();
        }
        Ok(Flight {
            shard: frame.shard,
            is_write: frame.kind == FrameKind::Propose,
            bytes: frame.payload.len(),
            token,
            waits_with_default_token,
            payload: Some(match admitted.waits() {
                // It must not keep the receive buffer while it waits.
                true => Bytes::copy_from_slice(&frame.payload),
                false => frame.payload.clone(),
            }),
            admitted,
            retry: None,
            in_flight: None,
        })
    }

    /// Acquires the permit of a request, if it can leave now.
    fn acquire(&self, id: RequestId, flight: &mut Flight) -> Result<(), Failure> {
        if flight.is_write && self.requester.is_gone() {
            return Err(requester::abandoned());
        }
        if self.to_server.is_closed() || !self.link.is_usable() {
            return Err(lost(&self.link, FailureKind::NotMember));
        }
        if self.flights.borrow().contains_key(&id) {
            let why = format!("request {id} is under way; another needs an id of its own");
            return Err(Failure::new(FailureKind::Invalid, why));
        }
        let owner = || self.displaced.owner(id);
        flight.admitted.acquire(&self.caller, flight.bytes, owner)
    }

    /// Sends a request that has its permit.
    fn start(&self, frame: &Frame, mut flight: Flight) {
        let sent = Frame {
            flags: 0,
            blob: Bytes::copy_from_slice(flight.token.expose().as_bytes()),
            ..frame.clone()
        };
        if !flight.admitted.waits() {
            flight.in_flight = Some(self.link.traffic().begin_short_request());
            if self.share.get().0 == 0 {
                self.silent_since.set(Instant::now());
            }
            self.share
                .update(|(count, sum)| (count + 1, sum + flight.bytes));
        }
        if flight.is_write {
            self.last_write.set(Some(frame.request));
        }
        self.flights.borrow_mut().insert(frame.request, flight);
        self.send(&sent);
    }

    fn send(&self, frame: &Frame) {
        self.to_server.push(|out| frame.encode(out));
        self.to_server.flush();
    }

    /// Ends a blocking query, which the server then does not answer.
    fn cancel(&self, frame: &Frame) {
        let waits =
            (self.flights.borrow().get(&frame.request)).is_some_and(|it| it.admitted.waits());
        if waits {
            self.end(frame.request);
            self.send(&Frame {
                payload: Bytes::new(),
                blob: Bytes::new(),
                ..*frame
            });
        }
    }

    /// Cancels and refuses a blocking query in favour of another client's.
    fn give_way(&self, request: RequestId) {
        let shard = (self.flights.borrow().get(&request))
            .and_then(|it| it.admitted.waits().then_some(it.shard));
        if let Some(shard) = shard {
            let cancel = curia_runtime::dial::frame(FrameKind::Cancel, Bytes::new());
            self.cancel(&Frame {
                shard,
                request,
                ..cancel
            });
            displaced::refuse(&self.to_client, shard, request);
        }
    }

    fn end(&self, id: RequestId) -> Option<Flight> {
        let flight = self.flights.borrow_mut().remove(&id)?;
        if flight.is_write {
            self.is_write_elsewhere.set(false);
        }
        if !flight.admitted.waits() {
            self.share
                .update(|(count, sum)| (count - 1, sum - flight.bytes));
            self.flight_ended.notify();
        }
        Some(flight)
    }

    async fn pass_replies(
        self: &Rc<Self>,
        mut replies: LinkBody,
        mut decoder: FrameDecoder,
    ) -> Result<(), End> {
        while let Some(frame) = self.next_reply(&mut replies, &mut decoder).await? {
            self.silent_since.set(Instant::now());
            let reply = Reply::decode(&frame.payload)?;
            if !retry::refusal_in(&reply).is_some_and(|why| self.retry(frame.request, why)) {
                self.pass_reply(&frame, &reply).await;
            }
        }
        Ok(())
    }

    /// The server's next frame. A long one stays on the link until the client has room for it.
    async fn next_reply(
        &self,
        replies: &mut LinkBody,
        decoder: &mut FrameDecoder,
    ) -> Result<Option<Frame>, End> {
        loop {
            if let Some(frame) = decoder.next_frame()? {
                return Ok(Some(frame));
            }
            if let Some((start, length)) = decoder.take_unfinished(HELD_BYTES_MIN) {
                self.room_for(length, 0).await;
                decoder.finish(Box::pin(long_reply::receive(replies, start, length)).await?);
                continue;
            }
            match replies.read(decoder.space()).await? {
                0 => return Ok(None),
                read => decoder.received(read),
            }
        }
    }

    /// Sends the client a frame, whose payload is `reply`.
    async fn pass_reply(&self, frame: &Frame, reply: &Reply) {
        if self.refuse_if_token_withdrawn(frame.request) {
            return;
        }
        if let ReplyBody::Failed(failure) = &reply.body {
            let token = (self.flights.borrow().get(&frame.request)).map(|it| it.token.clone());
            Box::pin(
                self.caller
                    .note_refusal(&token.unwrap_or_default(), failure),
            )
            .await;
        }
        self.room_for(frame.payload.len(), frame.payload.len())
            .await;
        let audited = match reply.more {
            true => (self.flights.borrow_mut().get_mut(&frame.request)).map(|flight| {
                flight.payload = None;
                flight.admitted.audited.take()
            }),
            false => self.end(frame.request).map(|it| it.admitted.audited),
        };
        // A request that was cancelled or given up has no flight.
        let Some(audited) = audited else {
            return;
        };
        audited.into_iter().for_each(|it| complete_audit(it, reply));
        pacing::count_sent(frame.payload.len());
        self.to_client.push(|out| frame.encode(out));
        self.to_client.flush_soon();
    }

    /// Waits until the client can be sent `bytes`, and disconnects one that does not read. `held_bytes` wait in memory.
    async fn room_for(&self, bytes: usize, held_bytes: usize) {
        if self.to_client.has_room(bytes) {
            return;
        }
        let _held = Budget::process().charge(Kind::Responses, held_bytes);
        let room = timer::timeout(
            self.caller.limits().write_timeout,
            self.to_client.room(bytes),
        );
        if Box::pin(room).await.is_none() {
            self.to_client.close();
        }
    }

    /// Ends after the link was retired, when its writes have their replies or its server is silent.
    async fn retired(&self) {
        self.link.unusable().await;
        self.give_up(|flight| !flight.is_write);
        while !self.flights.borrow().is_empty()
            && self.silent_since.get().elapsed() < RETIRED_SILENCE_MAX
        {
            sleep(RETIRED_POLL).await;
        }
    }

    /// Answers these flights without their server.
    fn give_up(&self, is_chosen: impl Fn(&Flight) -> bool) {
        let ids = Vec::from_iter(
            (self.flights.borrow().iter()).filter_map(|(id, it)| is_chosen(it).then_some(*id)),
        );
        for (id, flight) in ids.into_iter().filter_map(|id| Some((id, self.end(id)?))) {
            let why = unanswered(&self.link, flight.is_write);
            self.fail(id, flight, why);
        }
        self.to_client.flush();
    }

    /// Answers a flight that has ended. The caller flushes.
    fn fail(&self, id: RequestId, flight: Flight, why: Failure) {
        // `Busy` is the answer of a server, which has counted it.
        if flight.is_write && why.kind != FailureKind::Busy {
            self.caller.meter().count_failed_write(why.kind);
        }
        let reply = without_meta(Index(0), ReplyBody::Failed(why));
        if let Some(audited) = flight.admitted.audited {
            complete_audit(audited, &reply);
        }
        self.to_client
            .push(|out| reply.encode_frame(flight.shard, id, out));
    }
}
