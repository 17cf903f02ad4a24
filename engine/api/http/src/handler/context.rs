//! The state that all HTTP handlers of one executor share.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    ops::Deref,
    rc::Rc,
};

use curia_config::{http_limits::HttpLimits, http_rules::HttpRules, options::TelemetryOptions};
use curia_gateway::{
    AnswerBody, Gateway, ServerInfo, audit::Auditor, auth::EndpointsFilter, dynamic::DynGateway,
    metrics::Meter, renewal_batches::RenewalBatches,
};
use curia_link::{
    lists::{Lists, SentLists},
    wan::Wan,
};
use http::{Method, StatusCode, request::Parts};
use wire::QueryBody;

use super::{
    forward::Destination,
    native::NativeService,
    route::{Audit, CallHandler, Family, Leader, Route, Target},
};
use crate::{
    auth::{AclResolver, Purpose},
    connection::{admission::Load, timeouts::Connections},
    error::HttpError,
    request::{
        params::{Freshness, Params},
        reads,
    },
    response::{gzip::Gzip, json::Style, send::Sender, streams::Stopping},
};

/// The shared state with a gateway: of its own type on the hot paths, and otherwise behind `dyn`.
pub struct Context<G: Gateway = DynGateway> {
    /// The way to the cluster.
    pub gateway: G,
    pub(super) shared: Rc<Shared>,
    /// Serves the connections that upgrade to the native protocol.
    pub(crate) native: OnceCell<NativeService<G>>,
    erased: OnceCell<Box<Context>>,
}

impl<G: Gateway> Deref for Context<G> {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

/// The state that does not depend on the gateway's type.
pub struct Shared {
    pub info: ServerInfo,
    /// These may change while the server runs.
    pub(crate) limits: Cell<HttpLimits>,
    pub(crate) rules: RefCell<Rc<HttpRules>>,
    pub telemetry: RefCell<TelemetryOptions>,
    pub node_meta: RefCell<BTreeMap<String, String>>,
    pub(crate) load: Rc<Load>,
    pub meter: Meter,
    pub(crate) connections: Rc<Connections>,
    pub acl_resolver: Rc<AclResolver>,
    /// Set in every agent, because a reload can enable the audit log.
    pub auditor: OnceCell<Rc<Auditor>>,
    pub(crate) stopping: Rc<Stopping>,
    pub(crate) gzip: Gzip,
    /// Shared with DNS. A server has only the results that DNS keeps for an outage in it.
    pub(crate) lists: Rc<Lists>,
    pub(crate) sent_lists: SentLists,
    pub(crate) endpoints_filter: EndpointsFilter,
    pub(crate) renewals: RenewalBatches,
    pub(crate) sender: Sender,
    /// Answers the routes whose handler is in `curia-admin`.
    pub(crate) admin: CallHandler,
    /// Set by tests only.
    pub(crate) uses_only_hyper: Cell<bool>,
    pub verifier: super::verifier::Verifier,
    /// On a client agent: the servers that answer all requests except local ones.
    pub(crate) upstream: OnceCell<Destination>,
    /// On a server: the other datacenters.
    pub wan: OnceCell<Rc<Wan>>,
}

/// In a request's extensions: a client agent answers a DNS query with it.
#[derive(Clone, Copy)]
pub(crate) struct ForDns;

impl Shared {
    #[inline]
    /// The limits that apply now.
    pub fn limits(&self) -> HttpLimits {
        self.limits.get()
    }
}

impl<G: Gateway> Context<G> {
    pub(crate) fn new(gateway: G, shared: Rc<Shared>) -> Self {
        Self {
            gateway,
            shared,
            native: OnceCell::new(),
            erased: OnceCell::new(),
        }
    }

    /// The same context with the gateway behind `dyn`.
    pub(crate) fn erased(&self) -> &Context {
        self.erased.get_or_init(|| {
            let gateway = DynGateway::new(self.gateway.clone());
            Box::new(Context::new(gateway, Rc::clone(&self.shared)))
        })
    }

    pub(super) fn purpose(&self, leader: Leader, parts: &Parts, params: &Params<'_>) -> Purpose {
        let is_read = parts.method.is_safe();
        if leader.is_needed(&parts.method, params) {
            if is_read && params.is_consistent() {
                Purpose::ConsistentRead
            } else {
                Purpose::Cluster
            }
        } else if !is_read {
            Purpose::LocalWrite
        } else if parts.extensions.get::<ForDns>().is_some() || self.is_from_owner(parts, params) {
            Purpose::Own
        } else {
            Purpose::LocalRead
        }
    }

    /// Fails once this server's ACL mode is stricter than now, as when it joins a cluster. It wakes no task: poll it
    /// before each step of a request, whose body may arrive long after its authorization.
    pub(crate) fn stricter_acl_mode<T>(
        &self,
        route: &Route,
    ) -> impl Future<Output = Result<T, HttpError>> {
        const WHY: &str =
            "this server has learned of a stricter ACL mode during the request; repeat the request";
        let admitted_under = self.acl_resolver.mode();
        std::future::poll_fn(move |_| {
            let has_risen = self.acl_resolver.mode() > admitted_under && !self.info.is_client;
            // That request is what brings the mode.
            if has_risen && route.family != Family::Join {
                return std::task::Poll::Ready(Err(HttpError::internal(WHY)));
            }
            std::task::Poll::Pending
        })
    }

    /// Tells a client agent's resolver what the response to a forwarded request shows about a token.
    pub(crate) async fn note_revocation(
        &self,
        target: &Target<'_>,
        parts: &Parts,
        status: StatusCode,
    ) {
        let (Some(resolver), Some(_)) = (self.acl_resolver.enabled(), self.upstream.get()) else {
            return;
        };
        if status == StatusCode::FORBIDDEN
            && let Ok(params) = Params::parse(parts.uri.query())
        {
            let secret = self.token(parts, &params);
            Box::pin(resolver.note_refused(&self.gateway, &secret)).await;
        } else if status == StatusCode::OK
            && parts.method == Method::DELETE
            && target.route.audit == Audit::Token
            && let Some(accessor) = target.argument()
        {
            resolver.note_deleted(accessor);
        } else if status == StatusCode::OK
            && target.route.audit == Audit::Logout
            && let Ok(params) = Params::parse(parts.uri.query())
        {
            resolver.note_logout(&self.token(parts, &params));
        }
    }

    /// Indented when asked for, and always with `-dev`.
    pub fn style(&self, pretty: bool) -> Style {
        match pretty || self.info.dev_mode {
            true => Style::Pretty,
            false => Style::Compact,
        }
    }

    /// The status of the cluster, as fresh as asked.
    pub async fn status(&self, freshness: Freshness) -> Result<wire::ClusterStatus, HttpError> {
        let answer = reads::fresh(&self.gateway, freshness, QueryBody::Status).await?;
        match answer.body {
            AnswerBody::Status(status) => Ok(status),
            _ => Err(HttpError::internal("internal error: rows for a status")),
        }
    }
}
