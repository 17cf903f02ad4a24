//! One executor's HTTP service: reads the requests of each connection and sends the responses.
//!
//! hyper does the parsing and framing. [`answer`] handles one request: route, admit, parse, read the body,
//! call the gateway. Nothing of a request outlives its response.

use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    future::{Future, poll_fn},
    mem::MaybeUninit,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::{Instant, SystemTime},
};

use curia_config::{
    http_limits::{BUFFER_BYTES_MAX, HEADER_BYTES_MAX, HEADERS_MAX, HttpLimits, LINGER_BYTES_MAX},
    http_rules::{self, HttpRules},
    options::TelemetryOptions,
};
use curia_fsm::records::RecordOp;
use curia_gateway::{
    Gateway, RowStream,
    metrics::Counted,
    route_table::{ROUTES, TIMED_ROUTES},
};
use curia_link::{Links, LocalFuture, explain_refusal, wan::Wan};
use curia_runtime::stream::{Detached, Stream};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header, request::Parts};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use socket2::Socket;
use wire::{Command, Failure};

use crate::{
    auth::{AclResolver, SyncAuthorizer},
    connection::{
        access_log::AccessLogLine,
        admission::{Admitted, Load},
        socket::{Connection, HyperIo, Phase, Serving},
        timeouts::Connections,
    },
    dispatch,
    endpoints::{activity, kv, raft, txn, ui},
    error::HttpError,
    handler::{context::Context, datacenters, forward, rate_limit},
    request::{
        body::Upload,
        host,
        params::Params,
        path,
        path::{Endpoint, Route},
        routes, unsupported,
    },
    response::{
        gzip,
        gzip::Gzip,
        reply::{Content, Reply, ReplyBody, X_CONSUL_DEFAULT_ACL_POLICY, not_allowed},
    },
    validate,
};

/// One executor's HTTP service. Cheap to clone.
pub struct HttpService<G: Gateway>(pub(crate) Rc<Context<G>>);

impl<G: Gateway> Clone for HttpService<G> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<G: Gateway> HttpService<G> {
    /// A service that asks `gateway`, within `limits`. Call it on the executor it is for.
    pub fn new(gateway: G, limits: HttpLimits) -> Self {
        let load = Rc::new(Load::default());
        let info = gateway.info();
        let (datacenter, node) = (&info.datacenter, &info.node_name);
        let acl_resolver = match &info.tokens {
            Some(tokens) => {
                let lookups = Arc::clone(&info.token_lookups);
                AclResolver::with_tokens(&info.acl, Arc::clone(tokens), lookups, datacenter, node)
            }
            None => AclResolver::new(&info.acl, datacenter, node),
        };
        Self(Rc::new(Context {
            meter: gateway.meter(),
            acl_resolver,
            telemetry: RefCell::new(info.telemetry.clone()),
            info,
            gateway,
            links: Connections::new(&limits, load.clone()),
            limits: Cell::new(limits),
            rules: RefCell::default(),
            load,
            stopping: Rc::default(),
            gzip: Gzip::default(),
            date: Default::default(),
            acl_memo: Default::default(),
            verifier: crate::handler::verifier::Verifier::new(),
            other_routes: other_routes::<G>,
            upstream: Default::default(),
            wan: Default::default(),
        }))
    }

    /// Changes bounds, rules and the choice of metrics; requests from now on are held to them. Timeouts stay
    /// as they are.
    pub fn configure(&self, limits: HttpLimits, rules: HttpRules, telemetry: TelemetryOptions) {
        self.0.limits.set(limits);
        *self.0.telemetry.borrow_mut() = telemetry;
        *self.0.rules.borrow_mut() = Rc::new(rules);
    }

    /// Serves one connection to its end: spawn it as a task of its own. Returns the socket instead if the
    /// connection is [shed](Self::shed).
    pub fn serve_connection(
        &self,
        stream: Stream,
    ) -> impl Future<Output = Option<Detached>> + 'static {
        connection(self.0.clone(), stream)
    }

    /// Makes this the service of a client agent, which forwards all requests except those about itself.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn forward_to(&self, servers: Rc<dyn Links>) {
        let is_first = (self.0.upstream.set(forward::Destination::new(servers))).is_ok();
        assert!(is_first, "the upstream is set once");
    }

    /// Lets this service of a server forward requests to other datacenters.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn set_wan(&self, wan: Rc<Wan>) {
        assert!(self.0.wan.set(wan).is_ok(), "the WAN is set once");
    }

    /// Gives up the next `count` connections that complete a request, for another executor to serve.
    pub fn shed(&self, count: usize) {
        self.0.load.connections_to_shed.set(count);
    }

    /// Tells a client that it has too many connections, and ends this one.
    pub fn turn_away(&self, stream: Stream) -> impl Future<Output = ()> + 'static {
        let context = self.0.clone();
        async move {
            let link = Rc::new(Connection::new(stream, context.links.clock()));
            let Some(_registered) = context.links.register(&link) else {
                return;
            };
            refuse_connection(&context, &link, CROWDED).await;
        }
    }

    /// Tells a client whose connection ends at once that there are too many. Does not wait.
    pub fn refuse_at_once(&self, socket: &Socket) {
        let refused = &self.0.load.connections_refused;
        refused.set(refused.get() + 1);
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        // Were its request left unread, a reset would overtake the answer. One that does not hear it
        // sees its connection end.
        let _ = socket.recv_with_flags(&mut [MaybeUninit::uninit(); 4096], flags);
        let _ = socket.send_with_flags(FULL, flags);
    }

    /// Holds what a native client sent to the bounds of the endpoints.
    pub fn check_sent(&self, command: &Command<'_>, op: Option<&RecordOp>) -> Result<(), Failure> {
        validate::check(command, op, &self.0.limits.get())
    }

    /// The ACL resolver, which the native protocol uses too; `None` with ACLs disabled.
    pub fn acl_resolver(&self) -> Option<Rc<AclResolver>> {
        self.0.acl_resolver.clone()
    }

    /// Authorizes the catalog writes of this server's agent.
    pub fn judge(&self) -> SyncAuthorizer<G> {
        SyncAuthorizer::new(self.0.acl_resolver.clone(), self.0.gateway.clone())
    }

    /// Number of blocking queries that wait or are being answered, and of watches.
    pub fn waiting(&self) -> usize {
        self.0.load.waiters.get() + self.0.load.watchers.get()
    }

    /// Number of open connections.
    pub fn connections(&self) -> usize {
        self.0.load.connections.get()
    }

    /// Ends idle connections now and the others after the answer they wait for.
    pub fn stop(&self) {
        self.0.stopping.begin();
        self.0.links.cut_idle();
    }

    /// Counters and gauges of this executor's service by name.
    pub fn metrics(&self) -> Vec<(&'static str, f64)> {
        self.0.metrics()
    }
}

const FULL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\n\
    Content-Type: text/plain; charset=utf-8\r\nRetry-After: 1\r\nConnection: close\r\n\
    Content-Length: 63\r\n\r\n\
    Too many connections to this server, try again or elsewhere now";

/// In the words of Consul's connection limit.
const CROWDED: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\n\
    Content-Type: text/plain\r\nConnection: close\r\nContent-Length: 81\r\n\r\n\
    Your IP is issuing too many concurrent connections, please rate limit your calls\n";

const LATE: &str = "HTTP/1.1 408 Request Timeout\r\n\
    Content-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\
    Content-Length: 40\r\n\r\n\
    Request header was not received in time.";

/// The whole answer to a request that hyper could not read, for a reason in its words.
fn unreadable(status: u16, why: &str) -> String {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    let text = match status {
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => format!(
            "Request header too large: at most {HEADER_BYTES_MAX} bytes, request line included, and \
             {HEADERS_MAX} headers"
        ),
        _ => format!("Malformed request: {why}"),
    };
    let length = text.len();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\
         Content-Length: {length}\r\n\r\n{text}"
    )
}

/// Answers a connection that is one too many, and ends it.
async fn refuse_connection<G: Gateway>(context: &Context<G>, link: &Connection, answer: &[u8]) {
    let refused = &context.load.connections_refused;
    refused.set(refused.get() + 1);
    if link.send(answer).await.is_ok() {
        link.close(LINGER_BYTES_MAX).await;
    }
}

async fn connection<G: Gateway>(context: Rc<Context<G>>, stream: Stream) -> Option<Detached> {
    let link = Rc::new(Connection::new(stream, context.links.clock()));
    let _registered = context.links.register(&link)?;
    if context.load.connections.get() > context.limits().connections_max {
        refuse_connection(&context, &link, FULL).await;
        return None;
    }
    let to_shed = &context.load.connections_to_shed;
    let ended = loop {
        let service = service_fn(|request: Request<Incoming>| {
            let (parts, body) = request.into_parts();
            respond(context.clone(), link.clone(), parts, body)
        });
        // hyper's own limit is the same. Setting it would move two arrays to the heap for each request.
        const _: () = assert!(HEADERS_MAX == 100);
        let mut served = http1::Builder::new()
            .title_case_headers(true)
            .auto_date_header(false)
            // A client that has sent its request may close its sending side and still get its answer.
            .half_close(true)
            .max_buf_size(BUFFER_BYTES_MAX)
            .max_header_size(HEADER_BYTES_MAX)
            .header_read_timeout(None)
            .serve_connection(HyperIo(link.clone()), service);
        let ended = poll_fn(|cx| match Pin::new(&mut served).poll(cx) {
            Poll::Pending if to_shed.get() > 0 && link.is_at_rest() => Poll::Ready(None),
            polled => polled.map(Some),
        });
        if let Some(ended) = ended.await {
            break ended;
        }
        to_shed.set(to_shed.get() - 1);
        let unparsed = served.into_parts().read_buf;
        match unparsed.is_empty().then(|| link.detach()).flatten() {
            Some(socket) => return Some(socket),
            None => link.unread(&unparsed),
        }
    };
    end_connection(&link, ended).await;
    None
}

/// Explains to the client why hyper ended its connection, if there is a reason, and closes it.
async fn end_connection(link: &Connection, ended: hyper::Result<()>) {
    let mut why = String::new();
    if let Err(error) = ended {
        log::debug!(target: "agent.http", "connection ended: error={error}");
        why = error.to_string();
    }
    let answer = match (link.late_in(), link.unreadable()) {
        (Some(Phase::Header), _) => Some(LATE.into()),
        (_, Some(status)) => Some(unreadable(status, &why)),
        _ => None,
    };
    if let Some(answer) = answer
        && link.send(answer.as_bytes()).await.is_err()
    {
        return;
    }
    link.close(LINGER_BYTES_MAX).await;
}

pub(crate) async fn respond<G: Gateway>(
    context: Rc<Context<G>>,
    link: Rc<Connection>,
    parts: Parts,
    body: Incoming,
) -> Result<Response<ReplyBody<G::Rows>>, Infallible> {
    link.enter(Phase::Serving);
    let serving = Serving(link.clone());
    let begun = Instant::now();
    let mut body = Upload::new(body, &parts.headers);
    // Nobody wants what comes with a GET; and while it is unread, nobody hears its client leave.
    let mut goes_on = parts.method != Method::GET || read_to_its_end(&mut body, &link).await;
    let mut admitted = None;
    let rules = context.rules.borrow().clone();
    let let_in = host::check(&parts).and_then(|()| {
        http_rules::admit(&rules, &parts.method, parts.uri.path(), || link.client_ip())
            .or_else(|text| match link.origin() {
                Some(origin) if origin.is_authenticated => Ok(()),
                Some(_) => Err(explain_refusal(
                    &rules,
                    parts.uri.path(),
                    link.client_ip(),
                    text,
                )),
                None => Err(text.to_owned()),
            })
            .map_err(|text| HttpError::new(StatusCode::FORBIDDEN, text))
    });
    let route = path::parse(&parts.method, parts.uri.path());
    let served = routes::place_of(&route);
    let answered = match let_in {
        Ok(()) => {
            answer(
                &context,
                &link,
                &parts,
                &mut body,
                &mut admitted,
                (route, served),
            )
            .await
        }
        Err(refusal) => Err(refusal),
    };
    let mut reply = match answered {
        Ok(reply) => reply,
        Err(HttpError {
            datacenter: Some(to),
            ..
        }) => {
            let forward =
                datacenters::forward(&context, to, &link, &parts, &mut body, &mut admitted);
            Box::pin(forward).await.unwrap_or_else(Reply::refusal)
        }
        Err(refusal) => Reply::refusal(refusal),
    };
    if let Some(name) = served.and_then(|served| TIMED_ROUTES.name(served, &parts.method)) {
        context.meter.answered(name, begun.elapsed());
    }
    context.meter.count(Counted::Request);
    if reply.status.is_server_error() {
        context.meter.count(Counted::RequestError);
    }
    if let Some(acl_resolver) = &context.acl_resolver {
        let policy = HeaderValue::from_static(acl_resolver.default_policy());
        reply = reply.header(X_CONSUL_DEFAULT_ACL_POLICY, policy);
    }
    // Over a link, the agent that received the request adds its own.
    if link.origin().is_none() {
        reply = reply.header(header::DATE, context.date.at(SystemTime::now()));
        for (name, value) in &rules.response_headers {
            reply.headers.insert(name.clone(), value.clone());
        }
    }
    if gzip::is_wanted(&reply, &parts.headers) {
        Box::pin(context.gzip.press(&mut reply)).await;
    }
    // One that was refused for its body does not want to read on.
    goes_on = goes_on
        && !reply.headers.contains_key(header::CONNECTION)
        && read_to_its_end(&mut body, &link).await;
    if !goes_on || context.stopping.has_begun() {
        reply = reply.header(header::CONNECTION, HeaderValue::from_static("close"));
    }
    let line = AccessLogLine::new(&parts, &link, begun, reply.status);
    Ok(reply.into_response((serving, admitted, line)))
}

/// Takes in what a client sends and nobody wants. False if the connection cannot go on afterwards.
async fn read_to_its_end(body: &mut Upload, link: &Connection) -> bool {
    // In a box, so that connections keep no room for what is rare.
    body.is_over() || Box::pin(body.discard(link)).await
}

pub(crate) async fn answer<G: Gateway>(
    context: &Context<G>,
    link: &Rc<Connection>,
    parts: &Parts,
    body: &mut Upload,
    admitted: &mut Option<Admitted>,
    (route, served): (Route<'_>, Option<usize>),
) -> Result<Reply<G::Rows>, HttpError> {
    let method = &parts.method;
    let only;
    let allowed: &[Method] = match &route {
        Route::Kv(_) => &[Method::GET, Method::PUT, Method::DELETE],
        Route::Txn => &[Method::PUT],
        Route::Ui(_) => &[Method::GET],
        Route::Fixed(endpoint) => {
            only = [endpoint.method()];
            &only
        }
        // Their endpoints know more methods, and each its own.
        _ => std::slice::from_ref(method),
    };
    if let Some(reply) = not_allowed(method, allowed) {
        return Ok(reply);
    }
    if let Some(rated) = rate_limit::rated(method, &route) {
        rate_limit::admit(context, rated)?;
    }
    if let Some(servers) = context.upstream.get()
        && !route.is_local()
        && served.is_some_and(|at| ROUTES[at].methods.contains(method))
        && Box::pin(servers.takes(context, parts, &route)).await
    {
        let relay = forward::relay(context, servers, link, parts, body, admitted);
        return Box::pin(relay).await;
    }
    match route {
        Route::Kv(key) => kv::answer(context, link, parts, body, admitted, key).await,
        route => {
            (context.other_routes)(context, link, parts, body, admitted, (route, served)).await
        }
    }
}

/// Answers every route but those of keys. Each future is boxed, so that none keeps room for another.
fn other_routes<'a, G: Gateway>(
    context: &'a Context<G>,
    link: &'a Rc<Connection>,
    parts: &'a Parts,
    body: &'a mut Upload,
    admitted: &'a mut Option<Admitted>,
    (route, served): (Route<'a>, Option<usize>),
) -> LocalFuture<'a, Result<Reply<G::Rows>, HttpError>> {
    match route {
        Route::Txn => Box::pin(txn::answer(context, link, parts, body, admitted)),
        Route::Family(family, rest) => Box::pin(async move {
            dispatch::answer(
                context,
                link,
                parts,
                body,
                admitted,
                (family, &rest, served),
            )
            .await
        }),
        Route::Fixed(endpoint) => Box::pin(fixed(context, parts, admitted, endpoint)),
        route => Box::pin(std::future::ready(match route {
            Route::Ui(rest) => ui::answer(context.rules.borrow().ui, &rest, &parts.headers),
            Route::Root if context.rules.borrow().ui && ui::is_from_browser(&parts.headers) => {
                Ok(ui::redirect())
            }
            route => other(&parts.method, route, &parts.uri),
        })),
    }
}

async fn fixed<G: Gateway>(
    context: &Context<G>,
    parts: &Parts,
    admitted: &mut Option<Admitted>,
    endpoint: Endpoint,
) -> Result<Reply<G::Rows>, HttpError> {
    let datacenter = (endpoint != Endpoint::Reload).then_some(&*context.info.datacenter);
    let params = Params::of(parts, datacenter, &[])?;
    *admitted = Some(Admitted::new(&context.load, &context.limits(), 0)?);
    context.check(endpoint, parts, &params).await?;
    let style = context.style(params.pretty);
    let document = match endpoint {
        Endpoint::Reload => {
            let reloaded = context.gateway.reload().await;
            reloaded.map_err(HttpError::internal)?;
            return Ok(Reply::new(StatusCode::OK, Content::Empty));
        }
        Endpoint::StatusLeader => raft::leader(&context.gateway.status(), style),
        Endpoint::StatusPeers => raft::peers(&context.gateway.status(), style),
        Endpoint::RaftActivity => activity::answer(context, &params).await?,
        Endpoint::RaftConfiguration => {
            params.wait()?;
            let status = context.status(params.freshness()?).await?;
            raft::configuration(&status, context.gateway.peer_set().index, style)
        }
        Endpoint::RaftPeer => {
            raft::remove_peer(&context.gateway, &params).await?;
            return Ok(Reply::new(StatusCode::OK, Content::Empty));
        }
        Endpoint::TransferLeader => raft::transfer_leader(&context.gateway, &params, style).await?,
    };
    Ok(Reply::json(Content::Whole(document)))
}

fn other<R: RowStream>(
    method: &Method,
    route: Route<'_>,
    uri: &Uri,
) -> Result<Reply<R>, HttpError> {
    Err(match route {
        Route::Moved(path) => {
            let location = match uri.query() {
                Some(query) => format!("{path}?{query}"),
                None => path,
            };
            let location = HeaderValue::try_from(location)
                .map_err(|_| HttpError::bad("Request path cannot be redirected"))?;
            return Ok(Reply::new(StatusCode::MOVED_PERMANENTLY, Content::Empty)
                .header(header::LOCATION, location));
        }
        Route::Unprintable => HttpError::bad(""),
        Route::NotText => HttpError::bad("Path is not UTF-8"),
        Route::BadEscape(text) => {
            HttpError::bad(format!("Invalid URL escape {text:?} in the path"))
        }
        Route::Root if *method == Method::GET => HttpError::new(StatusCode::OK, "curia agent\n"),
        Route::Unknown { v1: true } => unsupported::refusal(uri.path()),
        _ => HttpError::new(
            StatusCode::NOT_FOUND,
            "Invalid URL path: if attempting to target the HTTP API, ensure the path starts with '/v1/'\n",
        ),
    })
}
