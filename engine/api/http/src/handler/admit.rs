//! The admission of a request, and the record of its end.
//!
//! Every transport of the HTTP API calls [`admit`] once for a request, and [`Admitted::finish`] with its status:
//!
//! ```text
//! admit            audit log, head, web pages, http_config, rate limit
//! acquire          limit of the body, permit
//! principal_of     token
//! finish           audit log, metrics, access log
//! ```
//!
//! A command says what it asks for, so [`admit`] acquires its permit too. For HTTP the endpoint does: only the
//! parameters show whether a request blocks or belongs to another datacenter, and a malformed one is refused first.
//!
//! The rules are the methods of [`Context`] below, which [native requests](super::native::admit) pass too.
//!
//! Invariant: each request that reaches [`admit`] is recorded exactly once, also if it is refused or dropped.

use std::{cell::Cell, rc::Rc, time::Instant};

use curia_acl::ANONYMOUS_SECRET;
use curia_config::http_rules;
use curia_gateway::{
    Gateway, Written,
    audit::{Audited, AuditedRequest, Effect},
    auth::with_bootstrap_hint,
    metrics::Counted,
    rate_limit::Rated,
};
use curia_link::{KvRequest, check_rules};
use curia_runtime::{
    pacing::{self, Uncounted, Work},
    shares::{Owner, Rank},
};
use http::{Method, StatusCode, request::Parts};
use wire::Failure;

use super::{
    audit,
    context::{Context, Shared},
    rate_limit,
    route::{Audit, Family, Route, Target},
};
use crate::{
    auth::{self, AclResolver, Principal, Purpose},
    connection::{
        access_log::AccessLogLine,
        admission::{
            Demand, FORWARDED_QUERY_BYTES, LINK_QUERY_BYTES, Permit, RECORD_QUERY_BYTES,
            WAITER_BYTES,
        },
        socket::Connection,
    },
    error::HttpError,
    request::{body::BodyLimit, browser::Provenance, class::Class, command, head, params::Params},
    response::reply::Finished,
};

/// How many essential requests get a permit beyond a limit. That is one for each possible connection, so only links,
/// which carry many requests each, can exhaust the reserve.
const RESERVED_REQUESTS: usize = curia_config::http_limits::CONNECTIONS_MAX;

/// A callback that records the start of a request in the audit log.
pub type BeginAudit<'a> = &'a dyn Fn(&AuditedRequest<'_>) -> Audited;

/// The form in which a request has arrived.
#[derive(Clone, Copy)]
pub(crate) enum Form<'r> {
    /// As HTTP, on a connection or on a link.
    Http(&'r Parts),
    /// As a command or query for one key, on a link.
    Command(&'r KvRequest<'r>),
}

/// A request that a transport has received.
pub(crate) struct Incoming<'r> {
    pub(crate) form: Form<'r>,
    pub(crate) connection: &'r Connection,
    pub(crate) method: &'r Method,
    pub(crate) target: &'r Target<'r>,
    pub(crate) class: Class,
    pub(crate) begun: Instant,
}

/// A request that is being answered. Dropping it records that its client has gone.
pub struct Admitted {
    context: Rc<Shared>,
    class: Class,
    /// The request's permit, once it has one. [`Self::finish`] passes it on to the response.
    pub(super) permit: Cell<Option<Permit>>,
    /// Present while the request is not counted in its client's activity, because its token is not resolved or it may
    /// turn out to only read. A request that may block is counted as soon as its token is resolved.
    pub(super) uncounted: Cell<Option<Box<Uncounted>>>,
    begun: Instant,
    /// The index of its timer.
    timer: Option<usize>,
    is_server_error: bool,
    is_kv: bool,
    /// Whether the request is served only with a valid token, because of the name under which it has reached this agent.
    pub(crate) has_foreign_host: bool,
    /// Whether the request writes. The method decides this, unless a transaction turns out to only read.
    pub(crate) is_write: Cell<bool>,
    /// The client index of the command that it has applied; 0 if none was noted.
    pub(super) applied_index: Cell<u64>,
    pub(super) audited: Option<Audited>,
    line: Option<Box<AccessLogLine>>,
}

/// A request that was not admitted. It is finished already, and only needs its response.
pub(crate) struct Refusal {
    pub(crate) error: HttpError,
    pub(crate) finished: Finished,
}

/// Begins the record of a request, and decides whether it is served.
pub(crate) fn admit<G: Gateway>(
    context: &Context<G>,
    request: &Incoming<'_>,
) -> Result<Admitted, Refusal> {
    let route = request.target.route;
    context.load.requests_total.update(|count| count + 1);
    let uncounted = Uncounted {
        route: if route.is_served() {
            route.pattern
        } else {
            "unknown"
        },
        is_write: !request.method.is_safe(),
        bytes: match request.form {
            Form::Http(_) => 0,
            Form::Command(command) => command.value.len(),
        },
    };
    // A transaction may turn out to only read.
    let is_unknown = context.awaits_token() || route.family == Family::Txn;
    let mut admitted = Admitted {
        context: Rc::clone(&context.shared),
        class: request.class,
        permit: Cell::new(None),
        uncounted: Cell::new(uncounted.defer_if(is_unknown)),
        begun: request.begun,
        timer: request.target.timer,
        is_server_error: false,
        is_kv: route.family == Family::Key,
        has_foreign_host: false,
        is_write: Cell::new(!request.method.is_safe()),
        applied_index: Cell::new(0),
        audited: context.audit(
            !request.method.is_safe(),
            || request.reveals_secrets(&context.acl_resolver),
            |begin| request.audit(begin),
        ),
        line: request.access_log_line(),
    };
    match admitted.check(context, request) {
        Ok(()) => {
            if let Some(audited) = &admitted.audited
                && !admitted.has_foreign_host
            {
                audited.admit();
            }
            Ok(admitted)
        }
        Err(error) => Err(Refusal {
            finished: admitted.finish(error.status),
            error,
        }),
    }
}

impl Incoming<'_> {
    fn path(&self) -> &str {
        match self.form {
            Form::Http(parts) => parts.uri.path(),
            Form::Command(command) => command.path,
        }
    }

    /// Whether its response may have a secret that its sender has not brought.
    fn reveals_secrets(&self, resolver: &AclResolver) -> bool {
        let Form::Http(parts) = self.form else {
            return false;
        };
        let reads_default_token = || {
            let params = Params::parse(parts.uri.query()).unwrap_or_default();
            auth::presented_token(&parts.headers, params.get("token")).is_none()
                && resolver.token_of(None) != ANONYMOUS_SECRET
        };
        self.target.reveals_secrets(self.method)
            || self.target.route.audit == Audit::OwnToken && reads_default_token()
    }

    fn audit(&self, begin: BeginAudit<'_>) -> Audited {
        match self.form {
            Form::Http(parts) => audit::of_http(parts, self.connection, self.target.route, begin),
            Form::Command(command) => {
                let peer = self.connection.origin().and_then(|origin| origin.address);
                let target = command::target(command);
                audit::of_command(
                    self.method,
                    self.target.route,
                    &target,
                    command.token,
                    peer,
                    begin,
                )
            }
        }
    }

    fn access_log_line(&self) -> Option<Box<AccessLogLine>> {
        let (connection, begun) = (self.connection, self.begun);
        match self.form {
            Form::Http(parts) => AccessLogLine::new(parts, connection, begun),
            Form::Command(command) => {
                AccessLogLine::of(self.method, || command::target(command), connection, begun)
            }
        }
    }
}

impl Admitted {
    fn check<G: Gateway>(
        &mut self,
        context: &Context<G>,
        request: &Incoming<'_>,
    ) -> Result<(), HttpError> {
        if let Form::Http(parts) = request.form {
            head::check(parts)?;
            // A link carries none of these headers: the agent that received the request has judged it.
            let rules = &context.rules.borrow();
            match Provenance::of(parts, rules, || request.connection.reached_at()) {
                Provenance::Allowed => {}
                Provenance::ForeignHost => self.has_foreign_host = true,
                refused @ (Provenance::CrossSite | Provenance::CrossSitePost) => {
                    return Err(refused.error(parts, rules));
                }
            }
        }
        let rated = rate_limit::rated(request.method, request.target.route);
        context.check_request(request.connection, request.method, request.path(), rated)?;
        if let Form::Command(command) = request.form {
            let limit = BodyLimit::of_value(&context.limits());
            self.acquire(
                Demand::Request(limit.check(command.value.len() as u64)?),
                None,
            )?;
        }
        Ok(())
    }

    /// Acquires a permit for `demand`, in place of any that the request has, or refuses it with status 429.
    /// `connection` is `None` if other requests share it.
    #[inline]
    pub(super) fn acquire(
        &self,
        demand: Demand,
        connection: Option<&Rc<Connection>>,
    ) -> Result<(), HttpError> {
        self.permit.set(None);
        let waiting =
            connection.filter(|_| matches!(demand, Demand::BlockingQuery | Demand::Watch));
        let set_rank = |rank| waiting.iter().for_each(|it| it.share.set_rank(rank));
        // The rank is set before room is made for the permit. Otherwise the query that monitors a lock could cause its
        // own connection to be closed as idle.
        set_rank(self.class.rank());
        let more_bytes = waiting.map_or(0, |it| self.more_bytes(demand, it));
        let permit = self.context.permit(self.class, demand, more_bytes);
        let mut permit = permit.inspect_err(|_| set_rank(Rank::Idle))?;
        self.count_for_client(&mut permit, connection);
        self.permit.set(Some(permit));
        Ok(())
    }

    /// The memory of a blocking query or watch beyond [`WAITER_BYTES`], bytes.
    #[inline]
    fn more_bytes(&self, demand: Demand, connection: &Connection) -> usize {
        match demand {
            Demand::Watch => 0,
            _ if self.context.upstream.get().is_some() => FORWARDED_QUERY_BYTES,
            _ => {
                usize::from(!self.is_kv) * RECORD_QUERY_BYTES
                    + usize::from(connection.origin().is_some()) * LINK_QUERY_BYTES
            }
        }
    }

    /// Counts the request for its client, if a shared limit may have to choose among clients. A session's renewal is not
    /// counted, so it is never ended in favour of another request.
    #[inline]
    pub(super) fn count_for_client(
        &self,
        permit: &mut Permit,
        connection: Option<&Rc<Connection>>,
    ) {
        match connection {
            Some(connection) if self.class.work == Work::Renewal => {
                connection.share.set_rank(Rank::Session)
            }
            _ if !permit.needs_counting(self.context.limits().requests_max) => {}
            Some(connection) => permit.count_on_connection(self.class.rank(), connection),
            None => permit.count_for_client(self.class.rank(), Owner::default()),
        }
    }

    /// Notes what a write has done.
    #[inline]
    pub fn note(&self, effect: Effect) {
        if let Effect::Applied(index) = effect {
            self.applied_index.set(index);
        }
        if let Some(audited) = &self.audited {
            audited.note(effect);
        }
    }

    /// Notes the result of a command.
    pub fn note_result(&self, result: &Result<Written, Failure>) {
        self.note(audit::effect_of(result));
    }

    /// Notes the error that a request ends with. Only a rejected request for a key is audited as having had no effect:
    /// any other request may have applied an earlier command.
    pub(crate) fn note_error(&self, error: &HttpError) {
        if let Some(kind) = error.cause.filter(|_| self.is_write.get()) {
            self.context.meter.count_failed_write(kind);
        }
        if self.is_kv && error.is_rejection {
            self.note(Effect::Rejected(0));
        }
    }

    /// Adds to the record of an HTTP request what was not known at its start.
    #[inline]
    pub(crate) fn amend(
        &mut self,
        route: &Route,
        parts: &Parts,
        connection: &Connection,
        status: StatusCode,
    ) {
        if let Some(audited) = &mut self.audited {
            audit::amend(audited, route, parts, connection, status);
        }
        // The log level may have changed while a blocking query has waited.
        if self.line.is_none() {
            self.line = AccessLogLine::new(parts, connection, self.begun);
        }
    }

    /// Records the end of the request. The result must be kept until the response's body has been produced.
    #[inline]
    pub(crate) fn finish(mut self, status: StatusCode) -> Finished {
        self.is_server_error = status.is_server_error();
        if let Some(audited) = self.audited.take() {
            audited.complete(status.as_u16());
        }
        if let Some(line) = &mut self.line {
            line.set_status(status);
        }
        (self.permit.take(), self.line.take())
    }
}

impl Drop for Admitted {
    /// Counts the request. If it is not finished, its audit entry and its line record that when they are dropped.
    #[inline]
    fn drop(&mut self) {
        let meter = &self.context.meter;
        if let Some(timer) = self.timer {
            meter.answered(timer, self.begun.elapsed());
        }
        meter.count(Counted::Request);
        if self.is_server_error {
            meter.count(Counted::RequestError);
        }
    }
}

impl Shared {
    /// Acquires a permit for a request of any protocol, or refuses it with status 429.
    /// A blocking query or watch is charged `more_bytes` beyond [`WAITER_BYTES`].
    #[inline]
    pub(super) fn permit(
        &self,
        class: Class,
        demand: Demand,
        more_bytes: usize,
    ) -> Result<Permit, HttpError> {
        let mut limits = self.limits();
        if class.is_essential {
            limits.waiters_max = limits.waiters_max.saturating_add(RESERVED_REQUESTS);
        }
        // A blocking query counts as a request while it is authorized.
        if class.is_essential || class.work == Work::BlockingQuery {
            limits.requests_max = limits.requests_max.saturating_add(RESERVED_REQUESTS);
        }
        if matches!(demand, Demand::BlockingQuery | Demand::Watch) {
            let bytes = WAITER_BYTES + more_bytes;
            self.load.check_waiter(class.rank(), bytes)?;
            let permit = Permit::acquire(&self.load, &limits, demand, class.rank())?;
            return Ok(permit.charge_waiter(bytes));
        }
        Permit::acquire(&self.load, &limits, demand, class.rank())
    }
}

impl<G: Gateway> Context<G> {
    /// Applies `http_config` and then the rate limit to a request of any protocol.
    pub(super) fn check_request(
        &self,
        connection: &Connection,
        method: &Method,
        path: &str,
        rated: Option<Rated>,
    ) -> Result<(), HttpError> {
        self.check_rules(connection, method, path)?;
        rated.map_or(Ok(()), |rated| rate_limit::take(self, rated))
    }

    pub(super) fn check_rules(
        &self,
        connection: &Connection,
        method: &Method,
        path: &str,
    ) -> Result<(), HttpError> {
        let rules = &self.rules.borrow();
        match connection.origin() {
            Some(link) => Ok(check_rules(
                rules,
                method,
                path,
                link.address,
                link.is_authenticated,
            )?),
            None => http_rules::admit(rules, method, path, || connection.client_ip())
                .map_err(|text| HttpError::new(StatusCode::FORBIDDEN, text)),
        }
    }

    /// Whether the running task may get another account when its token is resolved. A client agent leaves that to its server.
    pub(super) fn awaits_token(&self) -> bool {
        self.acl_resolver.is_enabled() && self.upstream.get().is_none() && !pacing::is_identified()
    }

    /// Begins the audit entry of a request of any protocol. `describe` is called only if such requests are audited.
    /// A read that reveals secrets is audited whenever writes are.
    pub(crate) fn audit(
        &self,
        is_write: bool,
        reveals_secrets: impl FnOnce() -> bool,
        describe: impl FnOnce(BeginAudit<'_>) -> Audited,
    ) -> Option<Audited> {
        let auditor = self.auditor.get().filter(|auditor| auditor.covers(true))?;
        if !is_write && !auditor.covers(false) && !reveals_secrets() {
            return None;
        }
        Some(describe(&|request| auditor.begin(request, is_write)))
    }

    /// Resolves a request's token, or the default token if it has none. With ACLs disabled, everything is allowed.
    pub(crate) async fn principal_of(
        &self,
        token: Option<&str>,
        purpose: impl FnOnce() -> Purpose,
    ) -> Result<Principal, HttpError> {
        let Some(resolver) = self.acl_resolver.enabled() else {
            return Ok(Principal::ANYONE);
        };
        let secret = resolver.token_of(token);
        let refusal = match resolver.bearer_for(&self.gateway, &secret, purpose).await {
            Ok(principal) => {
                let application = pacing::client().application();
                pacing::identify(|address| {
                    (self.meter).account_of_application(principal.accessor(), address, application)
                });
                return Ok(principal);
            }
            // Boxed, so that it does not enlarge every request's future.
            Err(failure) => Box::pin(with_bootstrap_hint(&self.gateway, failure)),
        };
        Err(refusal.await.into())
    }

    /// The result of [`Self::principal_of`] for a valid token that needs no lookup.
    pub(crate) fn known_principal_of(&self, token: &str) -> Option<Principal> {
        match self.acl_resolver.enabled() {
            Some(resolver) => resolver.known_current(&self.gateway, token)?.ok(),
            None => Some(Principal::ANYONE),
        }
    }
}
