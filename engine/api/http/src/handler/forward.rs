//! Forwards a received request over a link, and relays the response.
//!
//! The request leaves with its [`OutgoingToken`]. The server that answers it authorizes it and filters the result.

use std::{
    net::IpAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_config::http_limits::HttpLimits;
use curia_gateway::{ClusterView, ServerInfo, dynamic::DynRows};
use curia_link::{
    Answer, Broken, KvOp, KvRequest, LinkBody, LinkError, LinkRequest, Links, X_CONSUL_TOKEN,
    X_CURIA_APPLICATION,
    lists::{Lists, X_CURIA_LIST},
};
use curia_membership::clients::Standing;
use curia_runtime::pacing;
use futures_channel::mpsc;
use futures_lite::{FutureExt, StreamExt, future::poll_fn, stream};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header, request::Parts,
};
use wire::{FailureKind, KvRow, error_code::ErrorCode};

use super::{
    account::application_at,
    audit,
    call::RECORD_BODY_BYTES_MAX,
    context::Context,
    fallbacks::{self, CachedRead},
    outgoing_token::{LentToken, OutgoingToken, must_stay_local},
    request::{Outcome, Request},
    route::{Audit, Family, Route, ServedBy},
    shared_queries::{SharedQueries, relay_with},
};
use crate::{
    auth,
    connection::{
        admission::Demand,
        socket::{Connection, Phase},
    },
    error::HttpError,
    request::{
        body::{BodyLimit, Upload},
        params::Params,
    },
    response::{
        error_codes,
        json::Style,
        kv_result,
        reply::{Content, Reply},
    },
};

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The request headers that endpoints read, except those with a token.
const FORWARDED_HEADERS: [&str; 7] = [
    "accept",
    "cache-control",
    "content-type",
    "last-event-id",
    "x-consul-namespace",
    "x-consul-partition",
    "x-forwarded-for",
];

/// Longest target with the forwarded headers, bytes. `http_config.max_header_bytes` can admit more, which would exceed
/// the header list of a link, and could close it.
const FORWARDED_HEAD_BYTES_MAX: usize = 56 * 1024;

/// The servers to which requests are forwarded.
pub(crate) struct Destination {
    pub(crate) links: Rc<dyn Links>,
    shared: SharedQueries,
    /// `None` for another datacenter.
    lists: Option<Rc<Lists>>,
}

impl Destination {
    pub(crate) fn new(links: Rc<dyn Links>) -> Self {
        Self {
            links,
            shared: SharedQueries::default(),
            lists: None,
        }
    }

    /// The servers of a client agent.
    pub(crate) fn upstream(links: Rc<dyn Links>, lists: Rc<Lists>) -> Self {
        Self {
            lists: Some(lists),
            ..Self::new(links)
        }
    }

    /// As [`curia_link::relay`].
    async fn relay(
        &self,
        request: &LinkRequest,
        hold: Duration,
    ) -> Result<Response<LinkBody>, LinkError> {
        relay_with(self.lists.as_deref(), &*self.links, request, hold).await
    }

    /// Whether a request for `/v1/agent/members` is forwarded. A client agent answers it itself if it has no server,
    /// and for the recovery token while the servers have not admitted it.
    pub(crate) async fn lists_members(&self, context: &Context, parts: &Parts) -> bool {
        let params = Params::parse(parts.uri.query()).unwrap_or_default();
        let token = auth::presented_token(&parts.headers, params.get("token"));
        let is_recovery = token.is_some_and(|token| must_stay_local(&context.info, token));
        (!is_recovery || context.gateway.standing() == Standing::Admitted)
            && self.links.link(Instant::now()).await.is_ok()
    }
}

/// Answers a request with the response of a server of `destination`. `parts` is the head that is sent.
/// `op` is what a single-key request asks for.
pub(crate) async fn relay(
    request: &Request<'_>,
    parts: &Parts,
    body: &mut Upload,
    destination: &Destination,
    op: Option<KvOp>,
) -> Outcome {
    let context = request.context;
    let route = request.target.route;
    let relay = Relay {
        info: &context.info,
        destination,
        connection: request.connection,
        route,
    };
    if let Some(audited) = request.audited().filter(|_| route.audit == Audit::Logout) {
        Box::pin(audited.identify()).await;
    }
    let replaced = match context.refused_token(route, parts) {
        Some(secret) => Box::pin(context.replace_token(parts, &secret)).await,
        None => None,
    };
    let sent = replaced.as_deref().unwrap_or(parts);
    let is_raw = matches!(op, Some(KvOp::Get { is_raw: true, .. }));
    let mut response = match relay.run(request, sent, body, op).await? {
        Answer::Response(response) => response,
        Answer::Kv(result) => {
            return Ok(kv_result::reply(
                &result.map(KvRow::borrow),
                is_raw,
                Style::Compact,
            ));
        }
    };
    if response.status() == StatusCode::FORBIDDEN {
        Box::pin(context.note_unknown_token(route, parts, response.body_mut())).await?;
    }
    context
        .note_revocation(request.target, parts, response.status())
        .await;
    if let (Some(audited), StatusCode::OK) = (request.audited(), response.status()) {
        Box::pin(audit::name_written(
            audited,
            route,
            &parts.method,
            response.body_mut(),
        ))
        .await?;
    }
    Ok(reply(response))
}

fn reply(response: Response<LinkBody>) -> Reply<DynRows> {
    let (mut head, body) = response.into_parts();
    head.headers.remove(header::CONTENT_LENGTH);
    head.headers.remove(X_CURIA_LIST);
    error_codes::add_missing(head.status, &mut head.headers, &body);
    Reply {
        status: head.status,
        common: Default::default(),
        headers: head.headers,
        content: match body.complete() {
            Some(bytes) if bytes.is_empty() => Content::Empty,
            Some(bytes) => Content::Whole(bytes),
            None => Content::Forwarded(Box::new(body)),
        },
    }
}

fn check_head_length(request: &LinkRequest) -> Result<(), HttpError> {
    let header_bytes: usize = request.headers.values().map(HeaderValue::len).sum();
    if request.target.len() + header_bytes <= FORWARDED_HEAD_BYTES_MAX {
        return Ok(());
    }
    let why = format!(
        "Request header too large to forward: its path, query, token and API headers may have {FORWARDED_HEAD_BYTES_MAX} bytes"
    );
    Err(HttpError::new(
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        why,
    ))
}

/// One forwarded request.
struct Relay<'r> {
    info: &'r ServerInfo,
    destination: &'r Destination,
    connection: &'r Connection,
    route: &'r Route,
}

/// What a forwarded request needs of this agent before it is sent.
enum Kind {
    /// Its body is streamed.
    ArchiveRestore,
    ArchiveSave,
    /// Its body is read first, so that it can be sent again.
    Write(BodyLimit),
    Watch,
    /// It waits for this long.
    BlockingQuery(Duration),
    Read,
}

impl Kind {
    fn of(family: Family, is_read: bool, params: &Params<'_>, limits: &HttpLimits) -> Self {
        match (family, is_read) {
            (Family::Snapshot, false) => Self::ArchiveRestore,
            (Family::Snapshot, true) => Self::ArchiveSave,
            (Family::Key, false) => Self::Write(BodyLimit::of_value(limits)),
            (Family::Txn, false) => Self::Write(BodyLimit::of_txn(limits)),
            (_, false) => Self::Write(BodyLimit::fixed(RECORD_BODY_BYTES_MAX)),
            (_, true) if params.watch => Self::Watch,
            // The server refuses a malformed wait.
            (_, true) => match params.wait().map_or(0, |wait| wait.ms) {
                0 => Self::Read,
                ms => Self::BlockingQuery(Duration::from_millis(ms.into())),
            },
        }
    }
}

impl Relay<'_> {
    /// Prepares the request as its [`Kind`] needs, and sends it.
    async fn run(
        &self,
        received: &Request<'_>,
        parts: &Parts,
        body: &mut Upload,
        op: Option<KvOp>,
    ) -> Result<Answer, HttpError> {
        let context = received.context;
        let params = Params::parse(parts.uri.query())?.within(&context.limits());
        let mut request = self.request(parts, &params);
        check_head_length(&request)?;

        let kind = Kind::of(
            self.route.family,
            request.is_read,
            &params,
            &context.limits(),
        );
        match kind {
            Kind::ArchiveRestore => {
                received.acquire_for(Demand::Archive)?;
                let uploaded = Box::pin(self.upload(request, parts, body)).await;
                return uploaded.map(Answer::Response);
            }
            Kind::ArchiveSave => received.acquire_for(Demand::Archive)?,
            Kind::Write(limit) => request.body = received.read_body(body, limit).await?,
            Kind::Watch => received.acquire_for(Demand::Watch)?,
            Kind::BlockingQuery(wait) => {
                received.acquire_for(Demand::BlockingQuery)?;
                request.wait_until = Some(Instant::now() + wait);
            }
            Kind::Read => received.acquire_for(Demand::Request(0))?,
        }

        let lent = matches!(kind, Kind::Watch | Kind::BlockingQuery(_))
            .then(|| auth::presented_token(&parts.headers, params.get("token")))
            .and_then(|brought| LentToken::of(self.info, brought));
        let (lists, hold) = (self.destination.lists.as_deref(), self.info.hold);
        let is_query = matches!(kind, Kind::Read | Kind::BlockingQuery(_));
        let answer = if lists.is_some() && params.cached && request.is_read && !params.watch {
            Answer::Response(Box::pin(self.read_cached(context, &request, &params)).await?)
        } else if is_query && params.is_consistent() && self.is_own_datacenter(&params) {
            let command = op.and_then(|op| kv_request(op, parts, &params, &request));
            Box::pin(self.read_consistent(&request, &params, command.as_ref())).await?
        } else if request.wait_until.is_some() {
            Answer::Response(Box::pin(self.wait(&request, &params, hold)).await?)
        } else if Lists::may_have(&request) {
            Answer::Response(Box::pin(self.destination.relay(&request, hold)).await?)
        } else {
            let command = op.and_then(|op| kv_request(op, parts, &params, &request));
            let links = &*self.destination.links;
            let is_own_write = lists.is_some() && !request.is_read;
            let begun = (is_own_write && self.is_timed(&params)).then(Instant::now);
            // Dropping the request tells the server, which may still hold the write.
            let abandoned = async {
                if request.is_read {
                    std::future::pending::<()>().await;
                }
                self.connection.reset().await;
                let why = "the client has reset its connection during the write";
                Err(LinkError::OutcomeUnknown(why.to_owned()))
            };
            let answer = curia_link::relay_kv(links, &request, command.as_ref(), hold);
            let answer = answer.or(abandoned).await?;
            if let Some(begun) = begun {
                context.meter.count_forwarded_write(begun.elapsed());
            }
            answer
        };
        let answer = match (lent, answer) {
            (Some(lent), Answer::Response(response))
                if matches!(kind, Kind::Watch) && !response.body().is_complete() =>
            {
                Answer::Response(response.map(|body| lent.guard(body)))
            }
            (Some(lent), _) if lent.is_withdrawn() => {
                request = self.request(parts, &params);
                request.wait_until = Some(Instant::now());
                Answer::Response(Box::pin(self.destination.relay(&request, hold)).await?)
            }
            (_, answer) => answer,
        };

        if let Answer::Response(response) = &answer
            && let Some(lists) = lists
            && !context.acl_resolver.is_enabled()
        {
            fallbacks::note_response(lists, self.route.family, &request, response.status());
        }
        Ok(answer)
    }

    /// Whether the status judges the duration of a write. Others, such as a login, may be slow in a healthy cluster.
    fn is_timed(&self, params: &Params<'_>) -> bool {
        matches!(
            self.route.family,
            Family::Key | Family::Txn | Family::Session
        ) && self.is_own_datacenter(params)
    }

    fn is_own_datacenter(&self, params: &Params<'_>) -> bool {
        let datacenter = params.dc.as_deref();
        datacenter.is_none_or(|dc| dc.is_empty() || dc == self.info.datacenter)
    }

    /// Runs a `consistent` read until it is answered or [the leader is overdue](Links::leader_overdue), however often it
    /// is sent again meanwhile.
    async fn read_consistent(
        &self,
        request: &LinkRequest,
        params: &Params<'_>,
        command: Option<&KvRequest<'_>>,
    ) -> Result<Answer, LinkError> {
        let links = &*self.destination.links;
        let hold = self.info.hold;
        let answered = async {
            let response = if request.wait_until.is_some() {
                Box::pin(self.wait(request, params, hold)).await
            } else if Lists::may_have(request) {
                Box::pin(self.destination.relay(request, hold)).await
            } else {
                return curia_link::relay_kv(links, request, command, hold).await;
            };
            response.map(Answer::Response)
        };
        let overdue = async {
            links.leader_overdue().await;
            Err(LinkError::NotActedOn(wire::texts::NO_LEADER.to_owned()))
        };
        answered.or(overdue).await
    }

    /// Runs a `?cached` read of a client agent, which has the last result to fall back on.
    async fn read_cached(
        &self,
        context: &Context,
        request: &LinkRequest,
        params: &Params<'_>,
    ) -> Result<Response<LinkBody>, HttpError> {
        let links = &*self.destination.links;
        let read = CachedRead {
            links,
            connection: self.connection,
            request,
            index: params.index().unwrap_or(0),
        };
        let forward = async |hold| match request.wait_until {
            Some(_) => Box::pin(self.wait(request, params, hold)).await,
            None => self.destination.relay(request, hold).await,
        };
        fallbacks::read(context, read, forward).await
    }

    /// The request that is sent, without its body.
    fn request(&self, parts: &Parts, params: &Params<'_>) -> LinkRequest {
        let node = self.connection.origin_node(&self.info.node_name);
        let mut request =
            LinkRequest::new(parts.method.clone(), self.target(parts, params)).with_node(node);
        copy_headers(&parts.headers, &mut request.headers);
        if let Some(application) = application_at(self.connection.client_ip()) {
            request.headers.insert(X_CURIA_APPLICATION, application);
        }
        // `?near=_ip` of a prepared query means the address of the application.
        if self.route.family == Family::Query
            && let Some(ip) = self.connection.client_ip().as_ref().map(IpAddr::to_string)
            && let Ok(ip) = HeaderValue::try_from(ip)
        {
            request.headers.entry(X_FORWARDED_FOR).or_insert(ip);
        }
        let brought = auth::presented_token(&parts.headers, params.get("token"));
        let is_members = self.route.served_by == ServedBy::ServerOrAgent;
        match OutgoingToken::choose(self.info, brought, is_members) {
            Some(token) => request.with_token(token.expose()),
            None => request,
        }
    }

    /// The request's path and query, without any parameter that has the recovery token.
    fn target(&self, parts: &Parts, params: &Params<'_>) -> String {
        let has_secret = |params: &Params<'_>| {
            (params.all("token")).any(|token| must_stay_local(self.info, token))
        };
        if !has_secret(params) {
            let target = parts.uri.path_and_query();
            return target.map_or("/", |it| it.as_str()).to_owned();
        }
        let pairs = parts.uri.query().unwrap_or_default().split('&');
        let is_kept = |pair: &&str| Params::parse(Some(pair)).is_ok_and(|it| !has_secret(&it));
        let kept: Vec<&str> = pairs.filter(is_kept).collect();
        format!("{}?{}", parts.uri.path(), kept.join("&"))
    }

    /// Runs a blocking query for as long as its client waits.
    async fn wait(
        &self,
        request: &LinkRequest,
        params: &Params<'_>,
        hold: Duration,
    ) -> Result<Response<LinkBody>, LinkError> {
        let Destination {
            links,
            shared,
            lists,
        } = self.destination;
        let freshness = params.freshness();
        let is_stale = freshness.is_ok_and(|freshness| freshness.mode == wire::ReadMode::Stale);
        let is_consistent = params.is_consistent();
        let answered = async {
            // A lock's monitor should not wait for a second request.
            Some(match is_consistent {
                true => self.destination.relay(request, hold).await,
                false => shared.exchange(links, lists, request, hold, is_stale).await,
            })
        };
        let gone = async {
            self.connection.ended().await;
            None
        };
        if let Some(answered) = answered.or(gone).await {
            let response = answered?;
            pacing::enter_result(response.body().complete().map(|it| it.len())).await;
            return Ok(response);
        }
        // The client may have closed only its sending side, and then gets the current result.
        let mut request = request.clone();
        request.wait_until = Some(Instant::now());
        curia_link::relay(&**links, &request, hold).await
    }

    /// Sends a request whose body is too long to be kept, and which therefore cannot be sent again.
    async fn upload(
        &self,
        mut request: LinkRequest,
        parts: &Parts,
        body: &mut Upload,
    ) -> Result<Response<LinkBody>, HttpError> {
        let deadline = Instant::now() + self.info.hold;
        let link = self.destination.links.link(deadline).await;
        let link = link.map_err(LinkError::NotActedOn)?;
        if let Some(length) = parts.headers.get(header::CONTENT_LENGTH)
            && parts.method == Method::PUT
        {
            (request.headers).insert(header::CONTENT_LENGTH, length.clone());
        }
        // `None` marks the end. A channel that closes without it must not pass for a complete body.
        let (mut pieces, received) = mpsc::channel::<Option<Bytes>>(0);
        let received = received
            .map(Ok)
            .chain(stream::once(Err(Broken("the upload ended early".into()))))
            .map_while(Result::transpose);
        let pump = async {
            loop {
                self.connection.enter(Phase::Body);
                let piece = body.next_piece(self.connection).await?;
                self.connection.enter(Phase::Serving);
                let is_last = piece.is_none();
                let is_open = poll_fn(|cx| pieces.poll_ready(cx)).await.is_ok();
                if !is_open || pieces.start_send(piece).is_err() || is_last {
                    return std::future::pending().await;
                }
            }
        };
        let sent = link.send_streamed(&request, LinkBody::streamed(received));
        let response = async { Ok(sent.await?) }.or(pump).await;
        self.connection.enter(Phase::Serving);
        response
    }
}

/// `request` as a command or query; `None` unless its header has the token that a server would take from it.
fn kv_request<'r>(
    op: KvOp,
    parts: &'r Parts,
    params: &Params<'_>,
    request: &'r LinkRequest,
) -> Option<KvRequest<'r>> {
    let token = match request.headers.get(X_CONSUL_TOKEN) {
        Some(token) => token.to_str().ok()?,
        None => "",
    };
    let is_only_token = params.all("token").all(|other| other == token);
    is_only_token.then(|| KvRequest {
        op,
        path: parts.uri.path(),
        token,
        value: &request.body,
    })
}

fn copy_headers(from: &HeaderMap, to: &mut HeaderMap) {
    for (name, value) in from {
        if FORWARDED_HEADERS.contains(&name.as_str()) {
            to.append(name, value.clone());
        }
    }
}

impl From<LinkError> for HttpError {
    fn from(error: LinkError) -> Self {
        let kind = match error {
            LinkError::NotActedOn(_) => FailureKind::NoLeader,
            LinkError::OutcomeUnknown(_) => FailureKind::OutcomeUnknown,
        };
        let failure = wire::Failure::from(error);
        Self {
            cause: Some(kind),
            code: Some(ErrorCode::of(&failure)),
            ..Self::internal(failure.message)
        }
    }
}
