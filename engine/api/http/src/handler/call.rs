//! The request handling that all endpoints about records share.
//!
//! A [`Call`] is one request to such an endpoint. It acquires the permit, reads the body, runs a query with
//! Consul's headers or commits a command. A route's handler gets the
//! call once the permission that its path determines has been checked.

use std::{borrow::Cow, cell::Cell, ops::Deref, rc::Rc, time::Duration};

use bytes::Bytes;
use curia_budget::{Budget, Charge, Kind};
use curia_fsm::{records::RecordOp, sessions::SessionVerb};
use curia_gateway::{
    AnswerBody, Gateway, ServerRequests, Written,
    audit::Object,
    auth::sees_all,
    dynamic::{DynGateway, DynRows},
    json_stream::JsonStream,
    metrics::Timed,
};
use curia_query::{RecordQuery, catalog::EndpointsQuery, shared::Listing};
use curia_runtime::{timer::sleep, unsent};
use futures_lite::FutureExt;
use http::Method;
use wire::{Failure, FailureKind, QueryBody};

pub(crate) use super::request::Outcome;
use super::{request::Request, versions::Versioned};
use crate::{
    auth,
    auth::{Permission, Principal},
    connection::socket::Phase,
    error::HttpError,
    request::{
        body::{BodyLimit, Upload},
        complexity::Complexity,
        json_text, lenient_json,
        params::Params,
        reads,
        reads::ReadOptions,
        tenant,
    },
    response::{
        json,
        json_body::JsonBody,
        reply::{Content, Meta, Reply, WHOLE_BYTES_MAX, not_allowed},
        streams::Lifeline,
    },
};

/// Longest body of a request about records, bytes.
pub(crate) const RECORD_BODY_BYTES_MAX: usize = 512 * 1024;

/// How long a listing continues after its client has closed its sending side. The client may still be reading.
const GONE_GRACE: Duration = Duration::from_secs(1);

/// One request about records.
pub struct Call<'c> {
    pub(crate) request: &'c Request<'c>,
    /// Its query string.
    pub params: Params<'c>,
    pub(crate) body: &'c mut Upload,
    /// The permission that the endpoint requires.
    pub(crate) need: Permission<'c>,
    /// The caller, once resolved.
    pub principal: Option<Principal>,
    /// Set by the ACL filter: something was removed, and the response must say so.
    pub acl_filtered: Cell<Option<bool>>,
}

impl<'c> Deref for Call<'c> {
    type Target = Request<'c>;

    fn deref(&self) -> &Self::Target {
        self.request
    }
}

impl<'c> Call<'c> {
    /// The decoded text in the placeholder of the route; empty if it has none.
    pub fn argument(&self) -> &'c str {
        self.request.target.argument().unwrap_or_default()
    }

    /// The response to a method that is not in `allowed`.
    pub fn refuse_other_methods(&self, allowed: &[Method]) -> Option<Reply<DynRows>> {
        not_allowed(&self.parts.method, allowed)
    }

    /// The node of the agent that received the request, which may have forwarded it to this server.
    pub(crate) fn agent_node(&self) -> &str {
        self.connection.origin_node(&self.context.info.node_name)
    }

    /// Reads a JSON body.
    pub async fn body(&mut self) -> Result<Bytes, HttpError> {
        self.body_within(RECORD_BODY_BYTES_MAX).await
    }

    /// The same for a body of at most `max` bytes.
    pub async fn body_within(&mut self, max: usize) -> Result<Bytes, HttpError> {
        let limit = BodyLimit::fixed(max);
        let body = json_text::valid_utf8(self.request.read_body(self.body, limit).await?, max)?;
        if let Some(complexity) = Complexity::of_json(&body) {
            complexity.check()?;
            if complexity.needs_writer(0) {
                complexity.check_writer(&Box::pin(self.principal()).await?)?;
            }
        }
        tenant::only_in(&body)?;
        Ok(body)
    }

    /// Reads a body of any content.
    pub(crate) async fn payload(&mut self) -> Result<Bytes, HttpError> {
        (self.request)
            .read_body(self.body, BodyLimit::fixed(RECORD_BODY_BYTES_MAX))
            .await
    }

    /// Refuses a body whose announced length exceeds `max` bytes.
    pub fn announced(&self, max: usize) -> Result<(), HttpError> {
        BodyLimit::fixed(max).check(self.body.announced()).map(drop)
    }

    /// The next piece of a streamed body; `None` at its end. The body timeout applies to each piece.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, HttpError> {
        self.connection.enter(Phase::Body);
        let piece = self.body.next_piece(self.request.connection).await;
        self.connection.enter(Phase::Serving);
        piece
    }

    /// Checks the permission that the path alone determines.
    pub async fn check_path(&mut self) -> Result<(), HttpError> {
        if !self.context.acl_resolver.is_enabled() || self.need == Permission::Nothing {
            return Ok(());
        }
        self.acquire(false)?;
        let principal = self.principal().await?;
        let context = self.context;
        let node = &context.info.node_name;
        let checked = auth::check_path(&context.gateway, &principal, &self.need, node).await;
        // The handler acquires a permit for its own body or wait.
        self.release();
        Ok(checked?)
    }

    /// Has the leader confirm a caller who would get secrets, unless that caller can read them from the data directory.
    pub(crate) async fn confirm_for_secrets(&mut self) -> Result<(), HttpError> {
        let context = self.context;
        if !context.acl_resolver.is_enabled() || context.is_from_owner(self.parts, &self.params) {
            return Ok(());
        }
        self.acquire(false)?;
        let mode = self.params.freshness()?.mode;
        let principal = self.principal().await?;
        let secret = self.secret().into_owned();
        let resolver = &context.acl_resolver;
        let confirmed = resolver.confirm_for_secrets(&context.gateway, &secret, principal, mode);
        let principal = confirmed.await?;
        let node = &context.info.node_name;
        auth::check_path(&context.gateway, &principal, &self.need, node).await?;
        self.principal = Some(principal);
        self.release();
        Ok(())
    }

    /// The caller, resolved once.
    pub async fn principal(&mut self) -> Result<Principal, HttpError> {
        if let Some(principal) = &self.principal {
            return Ok(principal.clone());
        }
        let principal = self.resolve_token(&self.params).await?;
        self.admitted.uncounted.take();
        self.principal = Some(principal.clone());
        Ok(principal)
    }

    /// The caller, resolved again after a wait.
    pub async fn principal_now(&mut self) -> Result<Principal, HttpError> {
        self.principal = None;
        self.principal().await
    }

    /// The token in the request; empty with ACLs disabled.
    pub fn presented_token(&self) -> &str {
        match self.context.acl_resolver.enabled() {
            Some(_) => {
                auth::presented_token(&self.parts.headers, self.params.get("token")).unwrap_or("")
            }
            None => "",
        }
    }

    /// The request's token, else the default or anonymous one; empty with ACLs disabled.
    pub fn secret(&self) -> Cow<'_, str> {
        let presented_token = auth::presented_token(&self.parts.headers, self.params.get("token"));
        match self.context.acl_resolver.enabled() {
            Some(acl_resolver) => acl_resolver.token_of(presented_token),
            None => Cow::Borrowed(""),
        }
    }

    /// Applies the ACL filter to a result. After a wait the caller is authorized again, because its permissions may
    /// have changed. `question` is the query of a result that may be long.
    pub async fn acl_filtered(
        &mut self,
        waited: bool,
        mut text: JsonStream,
        question: Option<&RecordQuery>,
    ) -> Result<JsonStream, HttpError> {
        if !self.context.acl_resolver.is_enabled() {
            return Ok(text);
        }
        if waited && self.need != Permission::Nothing {
            let principal = self.principal_now().await?;
            let (gateway, node) = (&self.context.gateway, &self.context.info.node_name);
            auth::check_path(gateway, &principal, &self.need, node).await?;
        }
        let Permission::Filter(acl_filter) = self.need else {
            return Ok(text);
        };
        let principal = self.principal().await?;
        if question.is_some_and(|question| auth::sees_none(&principal, question)) {
            self.acl_filtered.set(Some(principal.reports_filtering()));
            return Ok(Bytes::from_static(b"[]").into());
        }
        let sees_all = question.is_some_and(|question| sees_all(&principal, question));
        let is_whole_text = !acl_filter.hides_nothing(&principal, sees_all)
            && self.listing(&mut text).await?.is_none()
            && self.gather(&mut text).await?;
        let (text, filtered) = if is_whole_text {
            let json = text.whole().await?;
            let outcome = acl_filter.apply_acls(&principal, json)?;
            (outcome.json.into(), outcome.filtered)
        } else {
            let filtering = acl_filter.apply_acls_to_stream(&principal, text, sees_all);
            filtering.await?
        };
        let is_filtered = filtered && principal.reports_filtering();
        self.acl_filtered.set(Some(is_filtered));
        Ok(text)
    }

    /// Reads and decodes a JSON body.
    pub async fn json<T: serde::de::DeserializeOwned>(&mut self) -> Result<T, HttpError> {
        decode(&self.body().await?)
    }

    /// Runs a query with the request's consistency mode and wait.
    pub async fn read(&mut self, question: RecordQuery) -> Outcome {
        let asked = ReadOptions::parse(&self.params)?;
        let (meta, text) = self.ask_list(asked, question).await?;
        Ok(Reply::json(self.content(text).await?).meta(meta))
    }

    /// Runs a query, and returns its metadata and its whole compact result.
    pub async fn ask(
        &mut self,
        asked: ReadOptions,
        question: RecordQuery,
    ) -> Result<(Meta, Bytes), HttpError> {
        let (meta, text) = self.ask_list(asked, question).await?;
        Ok((meta, text.whole().await?))
    }

    /// As [`Self::ask`], for a result of any length.
    pub async fn ask_list(
        &mut self,
        asked: ReadOptions,
        question: RecordQuery,
    ) -> Result<(Meta, JsonStream), HttpError> {
        self.acquire(asked.waits())?;
        let body = QueryBody::Record(question.encode());
        let answer = reads::read(&self.context.gateway, self.connection, asked, &body).await?;
        let meta = Meta::of(&answer);
        match answer.body {
            AnswerBody::Document(text) => {
                let text = self
                    .acl_filtered(asked.waits(), text, Some(&question))
                    .await?;
                Ok((meta, text))
            }
            _ => Err(HttpError::internal(
                "internal error: no document for a question",
            )),
        }
    }

    /// The endpoints of a service that the caller may read, without a wait. `None` if it has to get the health result.
    pub(crate) async fn ask_endpoints(
        &mut self,
        asked: ReadOptions,
        query: EndpointsQuery,
    ) -> Result<Option<(Meta, JsonStream)>, HttpError> {
        self.acquire(false)?;
        let (context, body) = (self.context, QueryBody::Record(query.encode()));
        let answer = reads::read(&context.gateway, self.connection, asked, &body).await?;
        let (meta, principal) = (Meta::of(&answer), self.principal().await?);
        let AnswerBody::Document(text) = answer.body else {
            return Ok(None);
        };
        let visible = context.endpoints_filter.apply(&principal, &query, text);
        let visible = visible.await?;
        // The filter for a whole response cannot read endpoints.
        self.acl_filtered.set(visible.as_ref().map(|_| false));
        Ok(visible.map(|text| (meta, text)))
    }

    /// Commits and applies a command. `prefix` precedes the reason of a refusal; Consul's endpoints differ in it.
    pub async fn write(
        &mut self,
        op: &RecordOp,
        prefix: &'static str,
    ) -> Result<Written, HttpError> {
        let applied = self.apply(op).await?;
        applied.map_err(|failure| HttpError::refused(prefix, failure))
    }

    /// As [`Self::write`]. The inner error is the state machine's refusal.
    pub async fn apply(&mut self, op: &RecordOp) -> Result<Result<Written, Failure>, HttpError> {
        self.begin_write(op)?;
        self.authorize(op).await?;
        self.commit(op).await
    }

    /// The first step of [`Self::apply`]: acquires the permit, and names the command's object in the audit log.
    pub(crate) fn begin_write(&self, op: &RecordOp) -> Result<(), HttpError> {
        self.acquire(false)?;
        if let Some(audited) = self.audited() {
            audited.name(Object::of_record(op));
        }
        Ok(())
    }

    /// The second step: refuses a command that the caller may not run.
    pub(crate) async fn authorize(&mut self, op: &RecordOp) -> Result<(), HttpError> {
        if self.need == Permission::Command {
            let principal = self.principal().await?;
            auth::check_command(&self.context.gateway, &principal, op).await?;
        }
        Ok(())
    }

    /// The last step, for a command that is authorized.
    pub(crate) async fn commit(
        &self,
        op: &RecordOp,
    ) -> Result<Result<Written, Failure>, HttpError> {
        let _timer = timed(op).map(|what| self.context.meter.begin(what));
        let written = self.context.gateway.server()?.record(op.encode()).await;
        self.admitted.note_result(&written);
        match written {
            Err(failure) if failure.kind == FailureKind::Refused => Ok(Err(failure)),
            written => Ok(Ok(written?)),
        }
    }

    /// A result in the requested style. A short or cached one is sent whole, a longer one is streamed.
    pub async fn content(&self, mut text: JsonStream) -> Result<Content<DynRows>, HttpError> {
        let listing = self.listing(&mut text).await?;
        let style = self.context.style(self.params.pretty);
        if let Some(shared) = listing.and_then(|it| it.shared_text())
            && style == json::Style::Compact
        {
            return Ok(Content::Shared(shared));
        }
        Ok(match self.gather(&mut text).await? {
            true => Content::Whole(self.styled(text.whole().await?)),
            false => Content::Text(JsonBody::new(text, style)),
        })
    }

    /// The response with a result, unless the caller has its version.
    pub(crate) async fn versioned(&self, text: JsonStream, version: Option<Versioned>) -> Outcome {
        let reply = match version.as_ref().and_then(Versioned::not_modified) {
            Some(reply) => reply,
            None => Reply::json(self.content(text).await?),
        };
        Ok(match version {
            Some(version) => version.add_header(reply),
            None => reply,
        })
    }

    /// As [`JsonStream::listing`].
    pub async fn listing<'t>(
        &self,
        text: &'t mut JsonStream,
    ) -> Result<Option<&'t mut Listing>, HttpError> {
        match text.is_pending() {
            true => Box::pin(self.unless_gone(text.listing())).await,
            false => Ok(text.listing().await),
        }
    }

    /// Buffers up to `WHOLE_BYTES_MAX` of a result, or one piece if memory is short. Returns whether that is all.
    pub async fn gather(&self, text: &mut JsonStream) -> Result<bool, HttpError> {
        if text.is_whole() {
            return Ok(true);
        }
        // Boxed, because it would enlarge every blocking query's future.
        let gathering = async {
            let charge = (!unsent::is_crowded())
                .then(|| Budget::process().charge(Kind::Responses, WHOLE_BYTES_MAX));
            let bytes = charge.as_ref().map_or(1, Charge::bytes);
            self.unless_gone(text.gather(bytes)).await
        };
        Ok(Box::pin(gathering).await??)
    }

    /// Stops `work` when the client disconnects: a filter that matches nothing scans every row before the response.
    pub async fn unless_gone<T>(&self, work: impl Future<Output = T>) -> Result<T, HttpError> {
        let gone = async {
            self.connection.ended().await;
            sleep(GONE_GRACE).await;
            Err(HttpError::internal("the client has gone"))
        };
        async { Ok(work.await) }.or(gone).await
    }

    /// A compact document in the requested style.
    pub fn styled(&self, compact: Bytes) -> Bytes {
        json::styled(compact, self.context.style(self.params.pretty))
    }

    /// What a streamed response depends on.
    pub fn lifeline(&self) -> Lifeline<DynGateway> {
        Lifeline {
            connection: Rc::clone(self.connection),
            stopping: Rc::clone(&self.context.stopping),
            rights: self.rights(&self.params),
            node: self.context.info.node_name.clone(),
        }
    }
}

/// The timer of a command.
fn timed(op: &RecordOp) -> Option<Timed> {
    Some(match op {
        RecordOp::Register(_) => Timed::CatalogRegister,
        RecordOp::Deregister(_) => Timed::CatalogDeregister,
        RecordOp::AclBootstrap(_)
        | RecordOp::AclTokenSet(_)
        | RecordOp::AclTokenDelete(_)
        | RecordOp::AclPolicySet(_)
        | RecordOp::AclPolicyDelete(_)
        | RecordOp::AclRoleSet(_)
        | RecordOp::AclRoleDelete(_) => Timed::AclApply,
        RecordOp::Session(request) => match request.op {
            SessionVerb::Renew => Timed::SessionRenew,
            _ => Timed::SessionApply,
        },
        _ => return None,
    })
}

/// Decodes a JSON body, with Consul's error text.
pub fn decode<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, HttpError> {
    lenient_json::from_slice(body)
        .map_err(|error| HttpError::bad(format!("Request decode failed: {error}")))
}
