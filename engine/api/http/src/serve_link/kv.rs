//! Serves the plain requests for keys that a client agent sends as commands and queries.
//!
//! They pass the checks of an HTTP request on a link, in the same order, and count in the same limits and metrics.
//! Only a short result goes back as such. Any failure is an ordinary HTTP response, so it has one rendering.
//!
//! A get that succeeds needs no task: the event loop sends its result, as it does for the native protocol.

use std::{borrow::Cow, rc::Rc, time::Instant};

use bytes::Bytes;
use curia_acl::ANONYMOUS_SECRET;
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_gateway::{Gateway, GotKey, RowBatch, metrics::Counted, route_table::TIMED_ROUTES};
use curia_link::{KvCall, KvHandler, KvOp, KvOutcome, KvRequest, LinkBody, LinkPeer};
use curia_runtime::pacing::{self, Work};
use http::{Method, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use wire::{KvRowRef, KvVerb, ReadMode, ReplyMeta};

use super::not_acted_on;
use crate::{
    auth::Principal,
    connection::{
        access_log::AccessLogLine,
        admission::{Demand, Permit},
        socket::{Connection, LinkOrigin, Serving},
    },
    endpoints::kv::plain::{self, Found},
    error::HttpError,
    handler::{audit, context::Context, rate_limit},
    request::{
        class::Class,
        path::{self, Route},
    },
    response::{
        json::Style,
        reply::{Hold, Reply},
    },
};

/// The characters of a session id that are escaped in the access log.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

/// The result of admission control.
type Admitted = Result<Permit, HttpError>;

/// What the requests of one link share.
struct KvLink<G: Gateway> {
    context: Rc<Context<G>>,
    peer: LinkPeer,
    connection: Rc<Connection>,
}

/// The handler of one link.
pub(super) fn handler<G: Gateway>(context: &Rc<Context<G>>, peer: &LinkPeer) -> KvHandler {
    let origin = LinkOrigin {
        address: peer.address,
        is_authenticated: peer.is_authenticated,
        node: None,
        body_timeout: context.limits().body_timeout,
    };
    let link = Rc::new(KvLink {
        context: Rc::clone(context),
        peer: peer.clone(),
        connection: Rc::new(Connection::of_link(origin, context.connections.clock())),
    });
    Rc::new(move |call| Rc::clone(&link).start(call))
}

impl<G: Gateway> KvLink<G> {
    fn start(self: Rc<Self>, call: KvCall) {
        let (Some(request), begun) = (call.request(), Instant::now()) else {
            return;
        };
        let Some((key, mode, admitted)) = self.admit_get(&request) else {
            return self.spawn(call, None, begun);
        };
        if admitted.is_err() {
            return self.spawn(call, Some(admitted), begun);
        }
        let context = Rc::clone(&self.context);
        let done: GotKey = Box::new(move |got| {
            if !got.is_some_and(|(meta, row)| self.send_row(&call, meta, row, begun)) {
                self.spawn(call, Some(admitted), begun);
            }
        });
        context.gateway.get_here(key, mode, done);
    }

    /// Admits a get that its token is known to allow, unless it is to be logged.
    fn admit_get(&self, request: &KvRequest<'_>) -> Option<(Bytes, ReadMode, Admitted)> {
        let (context, KvOp::Get { mode, .. }) = (&*self.context, &request.op) else {
            return None;
        };
        let is_logged =
            AccessLogLine::is_wanted() || context.auditor.get().is_some_and(|it| it.covers(false));
        if is_logged || context.stopping.has_begun() || context.style(false) != Style::Compact {
            return None;
        }
        let route = path::parse(&Method::GET, request.path);
        let Route::Kv(key) = &route else {
            return None;
        };
        let principal = match &context.acl_resolver {
            Some(resolver) => resolver
                .known(&context.gateway, secret_of(request.token))?
                .ok()?,
            None => Principal::ANYONE,
        };
        let admit = || {
            (
                Bytes::copy_from_slice(key),
                *mode,
                self.admit(request, &Method::GET, &route),
            )
        };
        plain::may_get(context, &principal, key).then(admit)
    }

    /// Sends the result of a get, and returns whether it was short enough for that.
    fn send_row(
        &self,
        call: &KvCall,
        meta: &ReplyMeta,
        row: Option<KvRowRef<'_>>,
        begun: Instant,
    ) -> bool {
        let (status, is_short) = match &row {
            Some(row) => (StatusCode::OK, row.value.len() <= ANSWER_PIECE_BYTES),
            None => (StatusCode::NOT_FOUND, true),
        };
        let outcome = KvOutcome::Read {
            known_leader: meta.known_leader,
            last_contact_ms: meta.last_contact_ms,
            row,
        };
        let is_sent = is_short && call.try_send(&plain::result(&self.context, meta.index, outcome));
        if is_sent {
            self.count(&Method::GET, status, begun);
        }
        is_sent
    }

    fn spawn(self: Rc<Self>, call: KvCall, admitted: Option<Admitted>, begun: Instant) {
        // Boxed, because the executor copies a task's future several times.
        pacing::spawn(
            Work::KeyRequest,
            Box::pin(self.answer(call, admitted, begun)),
        );
    }

    /// Answers one request in a task. It is admitted here, unless that is done.
    async fn answer(self: Rc<Self>, call: KvCall, admitted: Option<Admitted>, begun: Instant) {
        let context = &*self.context;
        if context.stopping.has_begun() {
            return Box::pin(call.respond(not_acted_on())).await;
        }
        let Some(request) = call.request() else {
            return;
        };
        let method = request.op.method();
        let (token, address) = (request.token, self.peer.address);
        let audited = audit::begin_command(context, &method, || url(&request), token, address);
        let route = path::parse(&method, request.path);
        let mut permit = None;
        let caller = match admitted.unwrap_or_else(|| self.admit(&request, &method, &route)) {
            Ok(admitted) => {
                permit = Some(admitted);
                self.principal(request.token).await
            }
            Err(refusal) => Err(refusal),
        };
        let result = match (&caller, &route) {
            (Ok(principal), Route::Kv(key)) => plain::run(context, principal, &request, key).await,
            (Ok(_), _) => Err(HttpError::bad("The path of a KV command names no key")),
            (Err(refusal), _) => Err(refusal.clone()),
        };
        let status = match &result {
            Ok(found) if matches!(found.outcome, KvOutcome::Read { row: None, .. }) => {
                StatusCode::NOT_FOUND
            }
            Ok(_) => StatusCode::OK,
            Err(refusal) => refusal.status,
        };
        if let Some(audited) = audited {
            audited.complete(status.as_u16());
        }
        self.count(&method, status, begun);
        let line = AccessLogLine::of(&method, || url(&request), &self.connection, begun, status);
        if let Ok(found) = &result
            && context.style(false) == Style::Compact
            && plain::is_short(found)
            && call.try_send(&found.map(|batch| batch.row(0)))
        {
            return;
        }
        let hold = (Serving(Rc::clone(&self.connection)), permit, line);
        // Boxed, because it is rare and would enlarge every task.
        Box::pin(call.respond(self.response(&request.op, result, hold))).await;
    }

    /// Applies `http_config`, the rate limit, the limit of a value and admission control.
    fn admit(&self, request: &KvRequest<'_>, method: &Method, route: &Route<'_>) -> Admitted {
        let context = &*self.context;
        (self.peer).admit(&context.rules.borrow(), method, request.path)?;
        if let Some(rated) = rate_limit::rated(method, route) {
            rate_limit::admit(context, rated)?;
        }
        let (value_bytes, max) = (request.value.len(), context.limits().value_bytes_max);
        if value_bytes > max {
            let refusal = HttpError::body_too_large(value_bytes as u64, max);
            return Err(refusal.limited_by("kv_max_value_size"));
        }
        context.permit(Class::of(method, route, None), Demand::Request(value_bytes))
    }

    async fn principal(&self, token: &str) -> Result<Principal, HttpError> {
        let Some(resolver) = &self.context.acl_resolver else {
            return Ok(Principal::ANYONE);
        };
        Ok(resolver
            .bearer_of(&self.context.gateway, secret_of(token))
            .await?)
    }

    fn count(&self, method: &Method, status: StatusCode, begun: Instant) {
        let Context { load, meter, .. } = &*self.context;
        load.kv_commands.update(|count| count + 1);
        if let Some(timer) = TIMED_ROUTES.name(TIMED_ROUTES.keys, method) {
            meter.answered(timer, begun.elapsed());
        }
        meter.count(Counted::Request);
        meter.count_many(Counted::RequestError, status.is_server_error().into());
    }

    fn response(
        &self,
        op: &KvOp,
        result: Result<Found<G::Rows>, HttpError>,
        hold: Hold,
    ) -> Response<LinkBody> {
        let context = &*self.context;
        let is_raw = matches!(op, KvOp::Get { is_raw: true, .. });
        let mut reply: Reply<G::Rows> = match result {
            Ok(found) => plain::reply(found, is_raw, context.style(false)),
            Err(refusal) => Reply::refusal(refusal),
        };
        let is_read = matches!(op, KvOp::Get { .. });
        if is_read && reply.status.is_server_error() && context.stopping.has_begun() {
            return not_acted_on();
        }
        if let Some(resolver) = &context.acl_resolver {
            (reply.common).set_acl_policy(resolver.default_policy(), &mut reply.headers);
        }
        reply.into_response(hold).map(LinkBody::of)
    }
}

/// Without a token the caller is anonymous: this server's default token never applies.
fn secret_of(token: &str) -> &str {
    if token.is_empty() {
        ANONYMOUS_SECRET
    } else {
        token
    }
}

/// The URL of a request for the access log and the audit log, with the parameters that have an effect.
fn url(request: &KvRequest<'_>) -> String {
    let mut pairs: Vec<Cow<'_, str>> = Vec::new();
    match &request.op {
        KvOp::Get { mode, is_raw } => {
            match mode {
                ReadMode::Default => {}
                ReadMode::Consistent => pairs.push("consistent".into()),
                ReadMode::Stale => pairs.push("stale".into()),
            }
            pairs.extend(is_raw.then_some("raw".into()));
        }
        KvOp::Write(write) => {
            let session = utf8_percent_encode(&write.session, ESCAPED);
            match write.verb {
                KvVerb::Cas | KvVerb::DeleteCas => {
                    pairs.push(format!("cas={}", write.index).into())
                }
                KvVerb::Lock => pairs.push(format!("acquire={session}").into()),
                KvVerb::Unlock => pairs.push(format!("release={session}").into()),
                KvVerb::Set | KvVerb::Delete | KvVerb::DeleteTree => {}
            }
            pairs.extend((write.flags != 0).then(|| format!("flags={}", write.flags).into()));
        }
    }
    match pairs.is_empty() {
        true => request.path.to_owned(),
        false => format!("{}?{}", request.path, pairs.join("&")),
    }
}
