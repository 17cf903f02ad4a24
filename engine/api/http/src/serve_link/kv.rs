//! Serves the single-key requests that a client agent sends as commands and queries.
//!
//! They pass [`admit`] as an HTTP request on a link does. Only a short result goes back as such. Any failure is an
//! ordinary HTTP response, so it has one rendering.
//!
//! A get that succeeds needs no task: the event loop sends its result, as it does for the native protocol.

use std::{rc::Rc, time::Instant};

use bytes::Bytes;
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_gateway::{Gateway, GotKey, RowBatch, ServerRequests, audit::Effect};
use curia_link::{KvCall, KvHandler, KvOp, KvOutcome, KvRequest, KvResult, LinkBody, LinkPeer};
use curia_runtime::pacing::{self, Account, Work};
use http::{Response, StatusCode};
use wire::{KvRowRef, ReadMode, ReplyMeta};

use super::{connection_of, not_acted_on};
use crate::{
    auth::{Purpose, token_on_link},
    connection::socket::{Connection, Serving},
    endpoints::kv::single_key::{self, Found},
    error::HttpError,
    handler::{
        admit::{Admitted, Form, Incoming, Refusal, admit},
        context::Context,
        route::Target,
    },
    lookup,
    request::class::Class,
    response::{
        json::Style,
        reply::{Finished, Reply},
    },
};

type Admission = Result<Admitted, Refusal>;

/// How far a request has come when it gets a task.
enum Progress {
    Received(Instant),
    /// A get that was refused, or that the event loop has not answered.
    Decided(Admission),
}

/// What the requests of one link share.
struct KvLink<G: Gateway> {
    context: Rc<Context<G>>,
    connection: Rc<Connection>,
}

/// The handler of one link.
pub(super) fn handler<G: Gateway>(context: &Rc<Context<G>>, peer: &LinkPeer) -> KvHandler {
    let link = Rc::new(KvLink {
        context: Rc::clone(context),
        connection: connection_of(context, peer, None),
    });
    Rc::new(move |call| {
        let token = call.request().map(|request| token_on_link(request.token));
        let of_link = pacing::set_account(Some(link.context.account_of(&link.connection, token)));
        Rc::clone(&link).start(call);
        pacing::set_account(of_link);
    })
}

impl<G: Gateway> KvLink<G> {
    fn start(self: Rc<Self>, call: KvCall) {
        let (Some(request), begun) = (call.request(), Instant::now()) else {
            return;
        };
        let context = Rc::clone(&self.context);
        let Ok(server) = context.gateway.server() else {
            return self.spawn(call, Progress::Received(begun));
        };
        match self.admit_get(&request, begun) {
            Some((key, mode, Ok(admitted))) => {
                // The event loop has no account.
                let account = pacing::account();
                let done: GotKey = Box::new(move |got| {
                    match got.and_then(|(meta, row)| self.send_row(&call, &account, meta, row)) {
                        Some(status) => drop(admitted.finish(status)),
                        None => self.spawn(call, Progress::Decided(Ok(admitted))),
                    }
                });
                server.get_here(key, mode, done);
            }
            Some((.., refused)) => self.spawn(call, Progress::Decided(refused)),
            None => self.spawn(call, Progress::Received(begun)),
        }
    }

    fn admit(&self, request: &KvRequest<'_>, target: &Target<'_>, begun: Instant) -> Admission {
        self.context.load.kv_commands.update(|count| count + 1);
        let method = &request.op.method();
        let incoming = Incoming {
            form: Form::Command(request),
            connection: &self.connection,
            method,
            target,
            class: Class::of(method, target.route.work, None),
            begun,
        };
        admit(&self.context, &incoming)
    }

    /// Decides on a get that its token is known to allow. Any other request needs a task first.
    fn admit_get(
        &self,
        request: &KvRequest<'_>,
        begun: Instant,
    ) -> Option<(Bytes, ReadMode, Admission)> {
        let (context, KvOp::Get { mode, .. }) = (&*self.context, &request.op) else {
            return None;
        };
        if context.stopping.has_begun() || context.style(false) != Style::Compact {
            return None;
        }
        let target = lookup::find_path(&request.op.method(), request.path);
        let key = target.key()?;
        let principal = context.known_principal_of(token_on_link(request.token))?;
        single_key::may_get(context, &principal, key).then(|| {
            let admission = self.admit(request, &target, begun);
            (Bytes::copy_from_slice(key), *mode, admission)
        })
    }

    /// Sends the result of a get and returns its status, unless it is too long for that.
    fn send_row(
        &self,
        call: &KvCall,
        account: &Account,
        meta: &ReplyMeta,
        row: Option<KvRowRef<'_>>,
    ) -> Option<StatusCode> {
        let is_short = (row.as_ref()).is_none_or(|row| row.value.len() <= ANSWER_PIECE_BYTES);
        let outcome = KvOutcome::Read {
            known_leader: meta.known_leader,
            last_contact_ms: meta.last_contact_ms,
            row,
        };
        let result = single_key::result(&self.context, meta.index, outcome);
        (is_short && try_send(call, &result, |bytes| account.count_sent(bytes)))
            .then(|| status_of(&result.outcome))
    }

    fn spawn(self: Rc<Self>, call: KvCall, progress: Progress) {
        pacing::spawn(Work::KeyRequest, self.answer(call, progress));
    }

    /// Answers one request in a task.
    async fn answer(self: Rc<Self>, call: KvCall, progress: Progress) {
        let context = &*self.context;
        if context.stopping.has_begun() {
            let response = not_acted_on();
            if let Progress::Decided(Ok(admitted)) = progress {
                admitted.finish(response.status());
            }
            return Box::pin(call.respond(response)).await;
        }
        let Some(request) = call.request() else {
            return;
        };
        let target = lookup::find_path(&request.op.method(), request.path);
        let admission = match progress {
            Progress::Received(begun) => self.admit(&request, &target, begun),
            Progress::Decided(admission) => {
                // A task that the event loop has spawned inherits no account.
                let token = Some(token_on_link(request.token));
                pacing::set_account(Some(context.account_of(&self.connection, token)));
                admission
            }
        };
        let (result, finished) = match admission {
            Ok(admitted) => {
                let purpose = match request.op {
                    KvOp::Get { mode, .. } => Purpose::of_read(mode),
                    KvOp::Write(_) => {
                        call.attend().await;
                        Purpose::Cluster
                    }
                };
                let caller = context.principal_of(Some(token_on_link(request.token)), || purpose);
                let result = match (caller.await, target.key()) {
                    (Ok(principal), Some(key)) => {
                        single_key::run(context, &principal, &request, key).await
                    }
                    (Ok(_), _) => Err(HttpError::bad("The path of a KV command names no key")),
                    (Err(error), _) => Err(error),
                };
                match result.as_ref().map(|found| (&found.outcome, found.index)) {
                    Ok((KvOutcome::Written(ok), index)) => admitted.note(Effect::of(*ok, index.0)),
                    Ok((KvOutcome::Stored(_), index)) => admitted.note(Effect::of(true, index.0)),
                    Ok(_) => {}
                    Err(error) => admitted.note_error(error),
                }
                let finished = admitted.finish(match &result {
                    Ok(found) => status_of(&found.outcome),
                    Err(error) => error.status,
                });
                (result, finished)
            }
            Err(Refusal { error, finished }) => (Err(error), finished),
        };
        if let Ok(found) = &result
            && context.style(false) == Style::Compact
            && single_key::is_short(found)
            && try_send(&call, &found.map(|batch| batch.row(0)), pacing::count_sent)
        {
            return;
        }
        // Boxed, because it is rare and would enlarge every task.
        Box::pin(call.respond(self.response(&request.op, result, finished))).await;
    }

    fn response(
        &self,
        op: &KvOp,
        result: Result<Found<G::Rows>, HttpError>,
        finished: Finished,
    ) -> Response<LinkBody> {
        let context = &*self.context;
        let is_raw = matches!(op, KvOp::Get { is_raw: true, .. });
        let mut reply: Reply<G::Rows> = match result {
            Ok(found) => single_key::reply(found, is_raw, context.style(false)),
            Err(refusal) => Reply::refusal(refusal),
        };
        let is_read = matches!(op, KvOp::Get { .. });
        if is_read && reply.status.is_server_error() && context.stopping.has_begun() {
            return not_acted_on();
        }
        if let Some(resolver) = context.acl_resolver.enabled() {
            (reply.common).set_acl_policy(resolver.default_policy(), &mut reply.headers);
        }
        let hold = (Serving(Rc::clone(&self.connection)), finished);
        reply.into_response(hold).map(LinkBody::of)
    }
}

/// As [`KvCall::try_send`]. It passes the length of a row that it has sent to `count`.
fn try_send(call: &KvCall, result: &KvResult<KvRowRef<'_>>, count: impl FnOnce(usize)) -> bool {
    let is_sent = call.try_send(result);
    if is_sent && let KvOutcome::Read { row: Some(row), .. } = &result.outcome {
        count(row.wire_bytes());
    }
    is_sent
}

/// The HTTP status of a request that has succeeded.
fn status_of<Row>(outcome: &KvOutcome<Row>) -> StatusCode {
    match outcome {
        KvOutcome::Read { row: None, .. } => StatusCode::NOT_FOUND,
        KvOutcome::Read { .. } | KvOutcome::Written(_) | KvOutcome::Stored(_) => StatusCode::OK,
    }
}
