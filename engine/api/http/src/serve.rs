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
    Gateway,
    audit::{AuditLog, Audited, Auditor},
};
use curia_link::{Links, LocalFuture, lists::Lists, wan::Wan};
use curia_runtime::{
    pacing::{self, Work},
    requester,
};
use http::{HeaderValue, Method, Response, StatusCode, header, request::Parts};
use wire::{Command, Failure};

use crate::{
    auth::AclResolver,
    connection::{
        admission::Load,
        socket::{Connection, Phase, Serving},
        timeouts::Connections,
    },
    dispatch,
    endpoints::{kv, native, status, txn, ui},
    error::HttpError,
    handler::{
        admit::{BeginAudit, Form, Incoming, Refusal, admit},
        audit,
        context::{Context, Shared},
        forward::{self, Destination},
        native::{
            NativeCaller, NativeService,
            admit::{NativeAdmitted, admit as admit_native},
            request::NativeRequest,
        },
        request::{Outcome, Request},
        route::{CallHandler, Family, Handler, Rest, Route, ServedBy, Target},
        sweep::sweep_caches,
    },
    lookup,
    request::{body::Upload, class::Class, discovery, params::Params, path::Unserved, unsupported},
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
    /// A service on `gateway`, in which `admin` answers the routes of `curia-admin`. Call it on the executor that will
    /// run it.
    pub fn new(gateway: G, limits: HttpLimits, admin: CallHandler) -> Self {
        let meter = gateway.meter();
        let load = Rc::new(Load::of(&meter));
        let info = gateway.info();
        let acl_resolver = AclResolver::new(&info);
        let shared = Rc::new(Shared {
            meter,
            acl_resolver,
            auditor: Default::default(),
            telemetry: RefCell::new(info.telemetry.clone()),
            node_meta: RefCell::new(info.node_meta.clone()),
            info,
            connections: Connections::new(&limits, load.clone()),
            limits: Cell::new(limits),
            rules: RefCell::default(),
            load,
            stopping: Rc::default(),
            gzip: Gzip::default(),
            lists: Rc::default(),
            sent_lists: Default::default(),
            endpoints_filter: Default::default(),
            renewals: Default::default(),
            sender: Default::default(),
            admin,
            uses_only_hyper: Cell::new(false),
            verifier: crate::handler::verifier::Verifier::new(),
            upstream: Default::default(),
            wan: Default::default(),
        });
        let context = Rc::new(Context::new(gateway, shared));
        curia_runtime::spawn_local(sweep_caches(Rc::downgrade(&context))).detach();
        curia_runtime::shares::start();
        Self(context)
    }

    /// What its handlers share.
    pub fn context(&self) -> &Context {
        self.0.erased()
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
        let describe = |begin: BeginAudit<'_>| {
            let route = lookup::find_path(method, path.split('?').next().unwrap_or_default()).route;
            audit::of_command(method, route, path, token, peer, begin)
        };
        let audited = self.0.audit(!method.is_safe(), || true, describe);
        audited.inspect(Audited::admit)
    }

    /// Lets hyper parse all requests, and links carry only HTTP, for tests that compare that with the faster ways.
    pub fn use_only_hyper(&self) {
        self.0.uses_only_hyper.set(true);
    }

    /// Gives up the next `count` connections that complete a request, for another executor to serve.
    pub fn shed(&self, count: usize, is_to_front: bool) {
        self.0.load.connections_to_shed.set(count);
        self.0.load.sheds_to_front.set(is_to_front);
    }

    /// Sets whether connections are given up before a [lasting](crate::Lasting) request, for a front to serve.
    pub fn pass_on_lasting(&self, is_on: bool) {
        self.0.load.passes_on_lasting.set(is_on);
    }

    /// Applies the endpoints' validation to a native client's command.
    pub fn check_sent(&self, command: &Command<'_>, op: Option<&RecordOp>) -> Result<(), Failure> {
        validate::check(command, op, &self.0.limits.get())
    }

    /// The ACL resolver, which the native protocol uses too.
    pub fn acl_resolver(&self) -> Rc<AclResolver> {
        self.0.acl_resolver.clone()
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

/// Finds the route of a request at this agent.
#[inline]
pub(crate) fn target_of<'p>(context: &Shared, parts: &'p Parts) -> Target<'p> {
    let target = lookup::find(&parts.method, &parts.uri);
    if lookup::may_be_dashboard(&target)
        && let Some(ui_path) = &context.rules.borrow().ui_path
    {
        return lookup::relocate(&parts.method, parts.uri.path(), ui_path);
    }
    target
}

/// Answers a request that hyper has parsed, or that arrived over a link.
pub(crate) async fn respond<G: Gateway>(
    context: &Rc<Context<G>>,
    connection: &Rc<Connection>,
    parts: &Parts,
    target: &Target<'_>,
    body: &mut Upload,
) -> Response<ReplyBody<G::Rows>> {
    let (mut reply, guards) = reply_to(context, connection, parts, target, body).await;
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
    target: &Target<'_>,
    body: &mut Upload,
) -> (Reply<G::Rows>, ReplyGuards) {
    connection.enter(Phase::Serving);
    let serving = Serving(connection.clone());
    let begun = Instant::now();
    // An unread body would hide from a blocking query that its client has gone.
    let mut keeps_alive = parts.method != Method::GET || drain(body, connection).await;
    let rules = context.rules.borrow().clone();
    let class = Class::of(&parts.method, target.route.work, parts.uri.query());
    pacing::set_account(Some(context.account_of_http(connection, parts)));
    pacing::enter(class.work).await;
    let (mut reply, finished) = 'answered: {
        // Over a link, the agent that received the request has applied its own settings.
        let rewritten = if connection.origin().is_none() {
            discovery::apply_rules(parts, target.route.family == Family::Discovery, &rules)
        } else {
            None
        };
        let mut admitted = {
            let incoming = Incoming {
                form: Form::Http(parts),
                connection,
                method: &parts.method,
                target,
                class,
                begun,
            };
            match admit(context, &incoming) {
                Ok(admitted) => admitted,
                Err(Refusal { error, finished }) => {
                    break 'answered (Reply::refusal(error), finished);
                }
            }
        };
        let parts = rewritten.as_deref().unwrap_or(parts);
        let request = Request {
            context,
            connection,
            parts,
            target,
            admitted: &admitted,
        };
        let overtaken = context.stricter_acl_mode(target.route);
        let reply = futures_lite::future::or(overtaken, answer(context, &request, body)).await;
        let mut reply = reply.unwrap_or_else(|error| {
            request.admitted.note_error(&error);
            crate::handler::owner::refusal(&request, error)
        });
        request.note_reply(&mut reply);
        admitted.amend(target.route, parts, connection, reply.status);
        let finished = admitted.finish(reply.status);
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
    context: &Rc<Context<G>>,
    request: &Request<'_, G>,
    body: &mut Upload,
) -> Outcome<G> {
    let route = request.target.route;
    let method = &request.parts.method;
    if request.admitted.is_write.get() {
        begin_write(request.connection, route)?;
    }
    if request.admitted.has_foreign_host {
        Box::pin(request.check_foreign_host()).await?;
    }
    if route.family == Family::Coordinate
        && context.rules.borrow().refuses_coordinates
        && request.connection.origin().is_none()
    {
        let why = "Coordinate support disabled";
        return Err(HttpError::new(StatusCode::UNAUTHORIZED, why));
    }
    let allowed: &[Method] = match route.handler {
        // `kv::post` refuses a `POST` without its parameters.
        Handler::Key if method != Method::POST => kv::post::CONSULS_METHODS,
        Handler::Dashboard => &[Method::GET, Method::HEAD],
        Handler::Root | Handler::None => std::slice::from_ref(method),
        _ => route.methods,
    };
    if let Some(reply) = not_allowed(method, allowed) {
        return Ok(reply);
    }
    if let Some(servers) = context.upstream.get()
        && !route.is_local()
        && route.is_served()
        && (route.served_by != ServedBy::ServerOrAgent
            || Box::pin(servers.lists_members(context.erased(), request.parts)).await)
    {
        let reply = forward_to(servers, request.erased(), body).await;
        return reply.map(Reply::restored);
    }
    match (route.handler, request.target.key()) {
        (_, Some(key)) if method != Method::POST => kv::answer(request, body, key).await,
        (Handler::Call(handler), _) => {
            let reply = dispatch::answer(request.erased(), body, handler).await;
            reply.map(Reply::restored)
        }
        _ => other_routes(context, request, body).await,
    }
}

/// Answers a request at a client agent with the response of a server.
fn forward_to<'a>(
    servers: &'a Destination,
    request: Request<'a>,
    body: &'a mut Upload,
) -> LocalFuture<'a, Outcome> {
    Box::pin(async move {
        let (request, parts, target) = (&request, request.parts, request.target);
        if target.route.family == Family::Txn && request.audited().is_some() {
            Box::pin(txn::name_forwarded(request, body)).await?;
        }
        if target.route.family == Family::Status {
            return Box::pin(status::at_client_agent(request, body, servers)).await;
        }
        let op = (target.key()).and_then(|key| kv::single_key::op_of(request.context, parts, key));
        if op.is_none() && target.key().is_some() && parts.method != Method::GET {
            // A server of 0.10 would ignore some of them.
            kv::post::refuse_its_parameters(&parts.method, &Params::parse(parts.uri.query())?)?;
        }
        forward::relay(request, parts, body, servers, op).await
    })
}

/// Refuses a write whose client is gone, and lets the router do the same after any wait.
fn begin_write(connection: &Connection, route: &Route) -> Result<(), HttpError> {
    if let Some(requester) = connection.requester() {
        pacing::set_requester(Some(Rc::clone(requester)));
    }
    if pacing::is_abandoned() {
        return Err(requester::abandoned().into());
    }
    // These take several steps, and must finish or undo what they have begun.
    if route.is_local() || route.family == Family::Snapshot {
        pacing::set_requester(None);
    }
    Ok(())
}

/// Answers the routes that have no [`Handler::Call`], except Consul's requests for keys. Each future is boxed, so that its
/// size does not add to the others'.
#[inline(never)]
fn other_routes<'a, G: Gateway>(
    context: &'a Rc<Context<G>>,
    request: &'a Request<'a, G>,
    body: &'a mut Upload,
) -> LocalFuture<'a, Outcome<G>> {
    match (request.target.route.handler, request.target.key()) {
        (_, Some(key)) => Box::pin(kv::post::answer(request, body, key.into())),
        (Handler::Txn, _) => Box::pin(txn::answer(request, body)),
        (Handler::Native, _) => Box::pin(native::upgrade(context, request)),
        _ => {
            let reply = outside_api(&context.rules.borrow(), request.parts, request.target);
            Box::pin(std::future::ready(reply.map(Reply::restored)))
        }
    }
}

/// Answers a request for `/`, for the dashboard, or for a path that is not served.
fn outside_api(rules: &HttpRules, parts: &Parts, target: &Target<'_>) -> Outcome {
    let uri = &parts.uri;
    Err(match (target.route.handler, &target.rest) {
        (Handler::Dashboard, _) => return ui::answer(rules, target.argument(), &parts.headers),
        (Handler::Root, _) if rules.ui && ui::is_from_browser(&parts.headers) => {
            return Ok(ui::redirect(rules.ui_path()));
        }
        (Handler::Root, _) if parts.method == Method::GET => {
            return Ok(Reply::text(StatusCode::OK, "curia agent\n".into()));
        }
        (_, Rest::Unserved(Unserved::Moved(path))) => {
            let location = match uri.query() {
                Some(query) => format!("{path}?{query}"),
                None => path.clone(),
            };
            let location = HeaderValue::try_from(location.into_bytes())
                .map_err(|_| HttpError::bad("Request path cannot be redirected"))?;
            return Ok(Reply::new(StatusCode::MOVED_PERMANENTLY, Content::Empty)
                .header(header::LOCATION, location));
        }
        (_, Rest::Unserved(Unserved::Unprintable)) => HttpError::bad(""),
        (_, Rest::Unserved(Unserved::NotText)) => HttpError::bad("Path is not UTF-8"),
        (_, Rest::Unserved(Unserved::BadEscape(text))) => {
            HttpError::bad(format!("Invalid URL escape {text:?} in the path"))
        }
        (_, Rest::Unserved(Unserved::Unknown { v1: true })) => unsupported::refusal(uri.path()),
        _ => HttpError::new(
            StatusCode::NOT_FOUND,
            "Invalid URL path: if attempting to target the HTTP API, ensure the path starts with '/v1/'\n",
        ),
    })
}
