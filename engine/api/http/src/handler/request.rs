//! One admitted HTTP request, as its endpoint sees it.

use std::rc::Rc;

use bytes::Bytes;
use curia_gateway::{
    ClusterRequests, Gateway, RowStream,
    audit::{Audited, Effect},
    dynamic::{DynGateway, DynRows},
};
use http::{HeaderValue, StatusCode, request::Parts};

use super::{
    admit::Admitted,
    audit,
    context::Context,
    route::{Family, Target},
};
use crate::{
    auth::{Principal, Purpose, Rights, presented_token},
    connection::{
        admission::Demand,
        socket::{Connection, Phase},
    },
    error::HttpError,
    request::{
        body::{BodyLimit, Upload},
        browser::{self, Provenance},
        params::Params,
    },
    response::reply::{Content, Reply},
};

/// The result of a handler.
pub type Outcome<G = DynGateway> = Result<Reply<<G as ClusterRequests>::Rows>, HttpError>;

/// A request that is being handled. Its endpoint acquires a permit before it reads the body or asks the cluster.
pub struct Request<'r, G: Gateway = DynGateway> {
    pub context: &'r Context<G>,
    pub connection: &'r Rc<Connection>,
    pub parts: &'r Parts,
    pub target: &'r Target<'r>,
    pub admitted: &'r Admitted,
}

impl<'r, G: Gateway> Request<'r, G> {
    /// The same request with the gateway behind `dyn`.
    pub(crate) fn erased(&self) -> Request<'r> {
        Request {
            context: self.context.erased(),
            connection: self.connection,
            parts: self.parts,
            target: self.target,
            admitted: self.admitted,
        }
    }

    /// Resolves the request's token.
    pub fn resolve_token<'a>(
        &'a self,
        params: &'a Params<'_>,
    ) -> impl Future<Output = Result<Principal, HttpError>> {
        let presented = |_| presented_token(&self.parts.headers, params.get("token"));
        let token = self.context.acl_resolver.enabled().and_then(presented);
        self.context.principal_of(token, || self.purpose(params))
    }

    /// The caller's permissions, for a response that must check them again while it streams.
    pub(crate) fn rights(&self, params: &Params<'_>) -> Rights<G> {
        let token = presented_token(&self.parts.headers, params.get("token"));
        let Context {
            gateway, shared, ..
        } = self.context;
        Rights::new(&shared.acl_resolver, gateway, token, self.purpose(params))
    }

    fn purpose(&self, params: &Params<'_>) -> Purpose {
        (self.context).purpose(self.target.route.leader, self.parts, params)
    }

    /// The request's entry in the audit log, if it is audited.
    pub fn audited(&self) -> Option<&Audited> {
        self.admitted.audited.as_ref()
    }

    /// Acquires a permit for `demand`, in place of any that the request holds.
    pub fn acquire_for(&self, demand: Demand) -> Result<(), HttpError> {
        self.admitted.acquire(demand, Some(self.connection))
    }

    /// Acquires the permit of a blocking query, or else that of a request without a body unless it holds one already.
    pub fn acquire(&self, blocks: bool) -> Result<(), HttpError> {
        if blocks {
            return self.acquire_for(Demand::BlockingQuery);
        }
        match self.admitted.permit.take() {
            None => self.acquire_for(Demand::Request(0)),
            held => {
                self.admitted.permit.set(held);
                Ok(())
            }
        }
    }

    /// Acquires the permit for the announced length of the body. One that is too long is refused before it is read,
    /// and before `100 Continue` is sent.
    pub(crate) fn acquire_for_body(
        &self,
        body: &Upload,
        limit: BodyLimit,
    ) -> Result<(), HttpError> {
        self.acquire_for(Demand::Request(limit.check(body.announced())?))
    }

    /// The caller of a request that holds its permit already.
    pub(crate) async fn caller(&self, params: &Params<'_>) -> Result<Principal, HttpError> {
        let principal = self.resolve_token(params).await?;
        self.admitted.uncounted.take();
        let mut permit = self.admitted.permit.take();
        permit
            .iter_mut()
            .for_each(|it| it.recount_watcher(self.connection));
        self.admitted.permit.set(permit);
        Ok(principal)
    }

    /// Refuses a request with a foreign `Host`, unless it has brought a valid token, which no web page knows.
    pub(crate) async fn check_foreign_host(&self) -> Result<(), HttpError> {
        let rules = Rc::clone(&self.context.rules.borrow());
        // The dashboard must load before its user can log in.
        if self.context.acl_resolver.is_enabled() && browser::opens_dashboard(self.parts, &rules) {
            return Ok(());
        }
        let params = Params::parse(self.parts.uri.query())?;
        if let Some(token) = presented_token(&self.parts.headers, params.get("token")) {
            let principal = self
                .context
                .principal_of(Some(token), || Purpose::LocalRead);
            // Neither the anonymous token counts, nor one that only `acl.down_policy` has let in.
            if !matches!(
                principal.await?.accessor(),
                "" | curia_acl::ANONYMOUS_ACCESSOR
            ) {
                return Ok(());
            }
        }
        Err(Provenance::ForeignHost.error(self.parts, &rules))
    }

    /// Releases the request's permit.
    pub fn release(&self) {
        self.admitted.permit.set(None);
    }

    /// Acquires the permit for the body, and reads it.
    pub(crate) async fn read_body(
        &self,
        body: &mut Upload,
        limit: BodyLimit,
    ) -> Result<Bytes, HttpError> {
        self.acquire_for_body(body, limit)?;
        self.read_permitted_body(body, limit).await
    }

    /// Reads the body of a request that holds its permit. A chunked one is charged as it arrives.
    pub(crate) async fn read_permitted_body(
        &self,
        body: &mut Upload,
        limit: BodyLimit,
    ) -> Result<Bytes, HttpError> {
        let charge = |bytes| {
            let mut permit = self.admitted.permit.take();
            let grown = permit.as_mut().map(|it| {
                it.grow_to(&self.context.limits(), bytes)?;
                self.admitted.count_for_client(it, Some(self.connection));
                Ok(())
            });
            self.admitted.permit.set(permit);
            grown.unwrap_or(Ok(()))
        };
        self.connection.enter(Phase::Body);
        let body = body.read(self.connection, limit.bytes_max, charge).await;
        let body = body.map_err(|error| limit.explain(error))?;
        self.connection.enter(Phase::Serving);
        Ok(body)
    }

    /// Whether this is a write to keys with `?audited`. Each agent on its way that records it says so.
    fn asks_if_audited(&self) -> bool {
        let query = self.parts.uri.query().unwrap_or_default();
        query.split('&').any(|pair| pair == "audited")
            && !self.parts.method.is_safe()
            && self.target.route.family == Family::Key
    }

    /// Notes the effect that `reply` shows. It gives the response to a write its index, which the audit log of a client
    /// agent needs.
    pub(crate) fn note_reply(&self, reply: &mut Reply<G::Rows>) {
        let status = reply.status;
        if let (index @ 1.., StatusCode::OK) = (self.admitted.applied_index.get(), status) {
            reply.common.index.get_or_insert(index);
        }
        if let Some(audited) = self.audited().filter(|it| it.lacks_effect()) {
            audited.note(audit::effect_in(reply));
        }
        if self.audited().is_some() && status == StatusCode::OK && self.asks_if_audited() {
            reply
                .headers
                .insert("x-curia-audited", HeaderValue::from_static("true"));
        }
        if let Some(mut uncounted) = self.admitted.uncounted.take() {
            uncounted.is_write &= audit::effect_in(reply) != Effect::Read;
        }
    }
}

impl Reply<DynRows> {
    /// The response to an [erased](Request::erased) request, as one to the original.
    pub(crate) fn restored<R: RowStream>(self) -> Reply<R> {
        Reply {
            status: self.status,
            common: self.common,
            headers: self.headers,
            content: match self.content {
                Content::Empty => Content::Empty,
                Content::Whole(bytes) => Content::Whole(bytes),
                Content::Shared(text) => Content::Shared(text),
                Content::Deferred(text) => Content::Deferred(text),
                Content::Text(body) => Content::Text(body),
                Content::Events(body) => Content::Events(body),
                Content::Forwarded(body) => Content::Forwarded(body),
                Content::Rows(_) => unreachable!("only the handler of keys streams rows"),
            },
        }
    }
}
