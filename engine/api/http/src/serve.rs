//! One executor's HTTP service, and the handling of one request: route, admit, call its endpoint.
//!
//! Every request that arrives as HTTP passes [`reply_to`], on a connection or on a link. Nothing of a request outlives
//! its response.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::Instant,
};

use curia_config::{http_limits::HttpLimits, http_rules::HttpRules, options::TelemetryOptions};
use curia_fsm::records::RecordOp;
use curia_gateway::{
    Gateway, RowStream,
    audit::{AuditLog, Audited, Auditor},
    route_table::ROUTES,
};
use curia_link::{Links, LocalFuture, lists::Lists, wan::Wan};
use curia_runtime::{
    pacing::{self, Work},
    requester,
};
use http::{HeaderValue, Method, Response, StatusCode, Uri, header, request::Parts};
use wire::{Command, Failure};

use crate::{
    auth::{AclResolver, SyncAuthorizer},
    connection::{
        admission::Load,
        socket::{Connection, Phase, Serving},
        timeouts::Connections,
    },
    dispatch,
    endpoints::{activity, agent, cluster_events, kv, native, raft, status, txn, ui},
    error::HttpError,
    handler::{
        admit::{BeginAudit, Form, Incoming, Refusal, admit},
        audit,
        context::Context,
        datacenters, forward,
        native::{
            NativeCaller, NativeService,
            admit::{NativeAdmitted, admit as admit_native},
            request::NativeRequest,
        },
        request::{Outcome, Request},
        sweep::sweep_caches,
    },
    request::{
        body::Upload,
        class::Class,
        discovery,
        params::Params,
        path,
        path::{Endpoint, Family, Route},
        routes, unsupported,
    },
    response::{
        gzip,
        gzip::Gzip,
        reply::{Content, Reply, ReplyBody, ReplyGuards, not_allowed},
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

impl<G: Gateway> NativeCaller<G> {
    /// The service that admits its requests.
    pub fn service(&self) -> HttpService<G> {
        HttpService(Rc::clone(&self.context))
    }
}

impl NativeRequest<'_> {
    /// Begins the record of this request from `address`, and applies the rules of its `caller`'s HTTP address. A client
    /// at the server port has no `caller`. A refusal is recorded already.
    pub fn admit<G: Gateway, P>(
        &mut self,
        service: &HttpService<G>,
        address: &str,
        caller: Option<&NativeCaller<G>>,
    ) -> Result<NativeAdmitted<P>, Failure> {
        admit_native(&service.0, self, address, caller)
    }

    /// On a server: refuses what no client may send, and applies the endpoints' validation.
    pub fn validate<G: Gateway>(&self, service: &HttpService<G>) -> Result<(), Failure> {
        validate::check_native(self, || service.0.limits())
    }
}

impl<G: Gateway> HttpService<G> {
    /// A service on `gateway`. Call it on the executor that will run it.
    pub fn new(gateway: G, limits: HttpLimits) -> Self {
        let meter = gateway.meter();
        let load = Rc::new(Load::of(&meter));
        let info = gateway.info();
        let acl_resolver = AclResolver::new(&info);
        let context = Rc::new(Context {
            meter,
            acl_resolver,
            auditor: Default::default(),
            telemetry: RefCell::new(info.telemetry.clone()),
            node_meta: RefCell::new(info.node_meta.clone()),
            info,
            gateway,
            connections: Connections::new(&limits, load.clone()),
            limits: Cell::new(limits),
            rules: RefCell::default(),
            load,
            stopping: Rc::default(),
            gzip: Gzip::default(),
            lists: Rc::default(),
            sent_lists: Default::default(),
            endpoints_filter: Default::default(),
            sender: Default::default(),
            uses_only_hyper: Cell::new(false),
            verifier: crate::handler::verifier::Verifier::new(),
            upstream: Default::default(),
            wan: Default::default(),
            native: Default::default(),
            answer_rare: dispatch::answer_rare,
        });
        curia_runtime::spawn_local(sweep_caches(Rc::downgrade(&context))).detach();
        curia_runtime::shares::start();
        Self(context)
    }

    /// Changes the limits, rules and metric settings for later requests. Timeouts do not change.
    pub fn configure(&self, limits: HttpLimits, rules: HttpRules, telemetry: TelemetryOptions) {
        self.0.limits.set(limits);
        *self.0.telemetry.borrow_mut() = telemetry;
        *self.0.rules.borrow_mut() = Rc::new(rules);
    }

    /// Changes the `node_meta` that `/v1/agent/self` reports.
    pub fn set_node_meta(&self, node_meta: BTreeMap<String, String>) {
        self.0.node_meta.replace(node_meta);
    }

    /// Makes this the service of a client agent, which forwards all requests except those about itself.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn forward_to(&self, servers: Rc<dyn Links>) {
        let upstream = forward::Destination::upstream(servers, self.lists());
        let is_first = self.0.upstream.set(upstream).is_ok();
        assert!(is_first, "the upstream is set once");
    }

    /// The servers of [`Self::forward_to`]; `None` on a server.
    pub fn upstream(&self) -> Option<Rc<dyn Links>> {
        Some(Rc::clone(&self.0.upstream.get()?.links))
    }

    /// The catalog lists that this service has received from servers, which DNS uses too.
    pub fn lists(&self) -> Rc<Lists> {
        Rc::clone(&self.0.lists)
    }

    /// Lets this service of a server forward requests to other datacenters.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn set_wan(&self, wan: Rc<Wan>) {
        assert!(self.0.wan.set(wan).is_ok(), "the WAN is set once");
    }

    /// Lets connections upgrade to the native protocol.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn serve_native_with(&self, native: NativeService<G>) {
        let is_first = self.0.native.set(native).is_ok();
        assert!(is_first, "the native service is set once");
    }

    /// Records the requests of this service, which runs on `executor`, in the audit log.
    ///
    /// # Panics
    /// If it is called twice.
    pub fn audit_to(&self, log: Arc<AuditLog>, executor: u16) {
        let auditor = Auditor::new(log, executor, self.acl_resolver(), self.0.gateway.clone());
        assert!(
            self.0.auditor.set(auditor).is_ok(),
            "the audit log is set once"
        );
    }

    /// Begins the audit entry of a command, or of a read of secrets, that an internal route of a link has received. It is
    /// recorded as the equivalent HTTP request.
    pub fn audit_command(
        &self,
        method: &Method,
        path: &str,
        token: &str,
        peer: Option<SocketAddr>,
    ) -> Option<Audited> {
        let describe = |begin: BeginAudit<'_>| audit::of_command(method, path, token, peer, begin);
        let audited = self.0.audit(!method.is_safe(), || true, describe);
        audited.inspect(Audited::admit)
    }

    /// Lets hyper parse all requests, and links carry only HTTP, for tests that compare that with the faster ways.
    pub fn use_only_hyper(&self) {
        self.0.uses_only_hyper.set(true);
    }

    /// Gives up the next `count` connections that complete a request, for another executor to serve.
    pub fn shed(&self, count: usize) {
        self.0.load.connections_to_shed.set(count);
    }

    /// Applies the endpoints' validation to a native client's command.
    pub fn check_sent(&self, command: &Command<'_>, op: Option<&RecordOp>) -> Result<(), Failure> {
        validate::check(command, op, &self.0.limits.get())
    }

    /// The ACL resolver, which the native protocol uses too.
    pub fn acl_resolver(&self) -> Rc<AclResolver> {
        self.0.acl_resolver.clone()
    }

    /// Authorizes the catalog writes of this server's agent.
    pub fn sync_authorizer(&self) -> SyncAuthorizer<G> {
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

    /// Closes idle connections now, and the others after their current response.
    pub fn stop(&self) {
        self.0.stopping.begin();
        self.0.connections.cut_idle();
    }
}

/// Answers a request that hyper has parsed, or that arrived over a link.
pub(crate) async fn respond<G: Gateway>(
    context: &Rc<Context<G>>,
    connection: &Rc<Connection>,
    parts: &Parts,
    body: &mut Upload,
) -> Response<ReplyBody<G::Rows>> {
    let (mut reply, guards) = reply_to(context, connection, parts, body).await;
    // Over a link, the agent that received the request adds the date.
    if connection.origin().is_none() {
        let date = reply.headers.entry(header::DATE);
        date.or_insert_with(|| context.sender.date());
    }
    reply.into_response(guards)
}

/// Handles one request. The second result must be kept until the reply's body has been produced.
pub(crate) async fn reply_to<G: Gateway>(
    context: &Rc<Context<G>>,
    connection: &Rc<Connection>,
    parts: &Parts,
    body: &mut Upload,
) -> (Reply<G::Rows>, ReplyGuards) {
    connection.enter(Phase::Serving);
    let serving = Serving(connection.clone());
    let begun = Instant::now();
    // An unread body would hide from a blocking query that its client has gone.
    let mut keeps_alive = parts.method != Method::GET || drain(body, connection).await;
    let rules = context.rules.borrow().clone();
    let mut route = path::parse_target(&parts.method, &parts.uri);
    if let Some(ui_path) = &rules.ui_path {
        route = ui::relocate(route, parts.uri.path(), ui_path);
    }
    let class = Class::of(&parts.method, &route, parts.uri.query());
    pacing::set_account(Some(context.account_of_http(connection, parts)));
    pacing::enter(class.work).await;
    let (mut reply, finished) = 'answered: {
        let served = routes::place_of(&route);
        // Over a link, the agent that received the request has applied its own settings.
        let rewritten = if connection.origin().is_none() {
            discovery::apply_rules(parts, &route, &rules)
        } else {
            None
        };
        let request = {
            let incoming = Incoming {
                form: Form::Http(parts),
                connection,
                method: &parts.method,
                route: &route,
                served,
                class,
                begun,
            };
            match admit(context, &incoming) {
                Ok(admitted) => Request {
                    context,
                    connection,
                    parts: rewritten.as_deref().unwrap_or(parts),
                    admitted,
                },
                Err(Refusal { error, finished }) => {
                    break 'answered (Reply::refusal(error), finished);
                }
            }
        };
        let overtaken = context.stricter_acl_mode(parts);
        let reply =
            futures_lite::future::or(overtaken, answer(&request, body, (route, served))).await;
        let mut reply = reply.unwrap_or_else(|error| {
            request.admitted.note_error(&error);
            crate::handler::owner::refusal(&request, error)
        });
        let finished = request.finish(&mut reply);
        (reply, finished)
    };
    if let Some(acl_resolver) = context.acl_resolver.enabled() {
        let policy = acl_resolver.default_policy();
        reply.common.set_acl_policy(policy, &mut reply.headers);
    }
    // Over a link, the agent that received the request adds its own configured headers.
    if connection.origin().is_none() {
        reply.headers.remove(header::DATE);
        for (name, value) in &rules.response_headers {
            reply.headers.insert(name.clone(), value.clone());
        }
    }
    // A body that was refused for its length is not read.
    keeps_alive &= !reply.ends_connection();
    let compresses = gzip::is_wanted(&reply, connection, &parts.headers);
    // Both steps share one boxed future. Keeping the reply across two `await`s would enlarge the task of every request.
    if compresses || keeps_alive && !body.is_over() {
        let finish = async {
            if compresses {
                if class.work == Work::KeyRequest && !gzip::is_quick(&reply) {
                    pacing::enter(Work::Read).await;
                }
                context.gzip.compress(&mut reply).await;
            }
            keeps_alive && drain(body, connection).await
        };
        keeps_alive = Box::pin(finish).await;
    }
    pacing::count_received(body.received_bytes);
    keeps_alive &= !connection.share.gives_way();
    if !keeps_alive || context.stopping.has_begun() {
        reply = reply.header(header::CONNECTION, HeaderValue::from_static("close"));
    }
    (reply, (serving, finished))
}

/// Discards the rest of a body. False if the connection cannot go on afterwards.
async fn drain(body: &mut Upload, connection: &Connection) -> bool {
    // Boxed, because it is rare and would enlarge every task.
    body.is_over() || Box::pin(body.discard(connection)).await
}

async fn answer<G: Gateway>(
    request: &Request<'_, G>,
    body: &mut Upload,
    (route, served): (Route<'_>, Option<usize>),
) -> Outcome<G> {
    let (context, method) = (request.context, &request.parts.method);
    if request.admitted.is_write.get() {
        begin_write(request.connection, &route)?;
    }
    if request.admitted.has_foreign_host {
        Box::pin(request.check_foreign_host()).await?;
    }
    let only;
    let allowed: &[Method] = match &route {
        // `kv::post` refuses one without its parameters.
        Route::Kv(_) if method == Method::POST => &[Method::POST],
        Route::Kv(_) => kv::post::CONSULS_METHODS,
        Route::Txn => &[Method::PUT],
        Route::Ui(_) => &[Method::GET, Method::HEAD],
        Route::Fixed(endpoint) => {
            only = [endpoint.method()];
            &only
        }
        // `dispatch` checks the methods of the other routes.
        _ => std::slice::from_ref(method),
    };
    if let Some(reply) = not_allowed(method, allowed) {
        return Ok(reply);
    }
    if matches!(route, Route::Family(Family::Coordinate, _))
        && context.rules.borrow().refuses_coordinates
        && request.connection.origin().is_none()
    {
        let why = "Coordinate support disabled";
        return Err(HttpError::new(StatusCode::UNAUTHORIZED, why));
    }
    if let Some(servers) = context.upstream.get()
        && !route.is_local()
        && served.is_some_and(|at| ROUTES[at].methods.contains(method))
        && (!forward::is_members(&route)
            || Box::pin(servers.lists_members(context, request.parts)).await)
    {
        if route == Route::Txn && request.audited().is_some() {
            Box::pin(txn::name_forwarded(request, body)).await?;
        }
        if matches!(route, Route::Family(Family::Status, _)) {
            return Box::pin(status::at_client_agent(request, body, servers)).await;
        }
        let op = kv::single_key::op_of(context, request.parts, &route);
        if op.is_none() && matches!(route, Route::Kv(_)) && method != Method::GET {
            // A server of 0.10 would ignore some of them.
            kv::post::refuse_its_parameters(method, &Params::parse(request.parts.uri.query())?)?;
        }
        return Box::pin(forward::relay(request, request.parts, body, servers, op)).await;
    }
    match route {
        Route::Kv(key) if method != Method::POST => kv::answer(request, body, key).await,
        route => other_routes(request, body, (route, served)).await,
    }
}

/// Refuses a write whose client is gone, and lets the router do the same after any wait.
fn begin_write(connection: &Connection, route: &Route<'_>) -> Result<(), HttpError> {
    if let Some(requester) = connection.requester() {
        pacing::set_requester(Some(Rc::clone(requester)));
    }
    if pacing::is_abandoned() {
        return Err(requester::abandoned().into());
    }
    // These take several steps, and must finish or undo what they have begun.
    if route.is_local() || matches!(route, Route::Family(Family::Snapshot, _)) {
        pacing::set_requester(None);
    }
    Ok(())
}

/// Answers every request but Consul's for keys. Each future is boxed, so that its size does not add to the others'.
#[inline(never)]
fn other_routes<'a, G: Gateway>(
    request: &'a Request<'a, G>,
    body: &'a mut Upload,
    (route, served): (Route<'a>, Option<usize>),
) -> LocalFuture<'a, Outcome<G>> {
    let (context, parts) = (request.context, request.parts);
    match route {
        Route::Kv(key) => Box::pin(kv::post::answer(request, body, key)),
        Route::Txn => Box::pin(txn::answer(request, body)),
        Route::Family(family, rest) => {
            Box::pin(async move { dispatch::answer(request, body, (family, &rest, served)).await })
        }
        Route::Fixed(endpoint) => Box::pin(fixed(request, body, endpoint)),
        route => Box::pin(std::future::ready(match route {
            Route::Ui(rest) => ui::answer(&context.rules.borrow(), &rest, &parts.headers),
            Route::Root if context.rules.borrow().ui && ui::is_from_browser(&parts.headers) => {
                Ok(ui::redirect(context.rules.borrow().ui_path()))
            }
            route => other(&parts.method, route, &parts.uri),
        })),
    }
}

async fn fixed<G: Gateway>(
    request: &Request<'_, G>,
    body: &mut Upload,
    endpoint: Endpoint,
) -> Outcome<G> {
    let (context, parts) = (request.context, request.parts);
    let datacenter = (!endpoint.is_local()).then_some(&*context.info.datacenter);
    let params = Params::of(parts, datacenter, &[])?;
    if let Some(datacenter) = &params.dc {
        return datacenters::forward(request, body, datacenter).await;
    }
    request.acquire(false)?;
    context.check(endpoint, parts, &params).await?;
    let style = context.style(params.pretty);
    let document = match endpoint {
        Endpoint::Reload => return agent::reload(&context.gateway).await,
        Endpoint::Native => return native::upgrade(request, &params).await,
        Endpoint::StatusLeader => return raft::leader(&context.gateway, style),
        Endpoint::StatusPeers => raft::peers(&context.gateway.status(), style),
        Endpoint::ClusterEvents => return cluster_events::answer(request, &params).await,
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
            let location = HeaderValue::try_from(location.into_bytes())
                .map_err(|_| HttpError::bad("Request path cannot be redirected"))?;
            return Ok(Reply::new(StatusCode::MOVED_PERMANENTLY, Content::Empty)
                .header(header::LOCATION, location));
        }
        Route::Unprintable => HttpError::bad(""),
        Route::NotText => HttpError::bad("Path is not UTF-8"),
        Route::BadEscape(text) => {
            HttpError::bad(format!("Invalid URL escape {text:?} in the path"))
        }
        Route::Root if *method == Method::GET => {
            return Ok(Reply::text(StatusCode::OK, "curia agent\n".into()));
        }
        Route::Unknown { v1: true } => unsupported::refusal(uri.path()),
        _ => HttpError::new(
            StatusCode::NOT_FOUND,
            "Invalid URL path: if attempting to target the HTTP API, ensure the path starts with '/v1/'\n",
        ),
    })
}
