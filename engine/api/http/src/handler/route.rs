//! A row of the [route table](crate::endpoints::routes), and a request's path as it has matched one.
//!
//! Admission, authorization, forwarding and the audit log read the row, and never the path: a path has many spellings
//! (`/v%31/…`), and matching it twice could give two results.

use std::borrow::Cow;

use curia_fsm::replication::Kind;
use curia_link::LocalFuture;
use curia_runtime::pacing::Work;
use http::Method;
use wire::ReadMode;

use super::call::{Call, Outcome};
use crate::{
    auth::Need,
    request::{
        params::{Decisive, Params},
        path::Unserved,
    },
};

/// An HTTP route.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// Its path. `{name}` stands for one segment, or at the end for the rest of the path, which may be empty.
    pub pattern: &'static str,
    /// Its methods; none if it stands for the paths that are not served.
    pub methods: &'static [Method],
    pub(crate) need: Need,
    pub(crate) handler: Handler,
    pub(crate) family: Family,
    /// Its queue, unless the request blocks or lists keys. [`Work::Read`] holds only for a `GET`.
    pub(crate) work: Work,
    pub(crate) served_by: ServedBy,
    pub(crate) leader: Leader,
    pub(crate) audit: Audit,
    /// The parameters that decide what a write changes.
    pub(crate) decisive: Decisive,
    /// What it writes, if a secondary datacenter replicates that.
    pub(crate) replicated: Option<Replicated>,
    /// Whether a read gives a management token the secrets of others.
    pub(crate) reveals_secrets: bool,
    /// Whether `limits.request_limits` applies on admission.
    pub(crate) is_rated: bool,
    /// Whether it is about the agent itself, and ignores the `?dc=` that Consul's client sends with every request.
    pub(crate) ignores_dc: bool,
    /// Whether it responds with 401 while ACLs are disabled.
    pub(crate) needs_acls: bool,
    /// Whether a lock or a health check depends on its `PUT`, which is then served beyond the limits of connections.
    pub(crate) is_vital: bool,
    /// Whether its `PUT` removes what the path names, which may then be unprintable.
    pub(crate) removes: bool,
}

/// A function that answers a [`Call`].
pub type CallHandler = for<'a, 'c> fn(&'a mut Call<'c>) -> LocalFuture<'a, Outcome>;

/// What answers a route. The first three are hot, and are compiled for the gateway's own type.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Handler {
    Key,
    Txn,
    Native,
    Call(CallHandler),
    Root,
    Dashboard,
    /// The path is not served.
    None,
}

/// The groups of routes that some rule singles out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Key,
    Txn,
    Session,
    /// The catalog and health.
    Discovery,
    Coordinate,
    Query,
    Snapshot,
    Status,
    Acl,
    Join,
    Other,
}

/// Which agent answers a request that a client agent has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServedBy {
    /// The receiving agent. A link cannot reach the route.
    Agent,
    Server,
    /// A server, or the client agent while it has none.
    ServerOrAgent,
}

/// Which requests fail without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leader {
    Never,
    /// Only writes. The reads show what this server knows, and are needed most in an outage.
    ForWrites,
    /// All but `?stale` reads.
    UnlessStale,
    /// All but `?stale` and `?cached` reads.
    UnlessCached,
}

impl Leader {
    pub(crate) fn is_needed(self, method: &Method, params: &Params<'_>) -> bool {
        let is_stale = || {
            params
                .freshness()
                .is_ok_and(|asked| asked.mode == ReadMode::Stale)
        };
        match self {
            Self::Never => false,
            _ if method != Method::GET => true,
            Self::ForWrites => false,
            Self::UnlessStale => !is_stale(),
            Self::UnlessCached => !is_stale() && !params.cached,
        }
    }
}

/// How the audit log records a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audit {
    Plain,
    /// A `PUT` renews a session.
    Renewal,
    /// A UUID in the path may be a secret.
    HideUuids,
    /// A write's response names an ACL object of this kind.
    Object(&'static str),
    /// The path names a token, perhaps by its secret, and so does the response to a write.
    Token,
    /// It reads the caller's token, which may be the agent's default one.
    OwnToken,
    /// It creates a token, and needs no ACL rule.
    NewToken,
    /// It deletes the caller's token.
    Logout,
    /// It may need no ACL rule, and the id in the path permits the query's execution.
    Query,
    /// The name in the path may be such an id.
    QueryByName,
}

/// A write that belongs to the primary datacenter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replicated {
    Object(Kind),
    /// It copies the token in the path, and leaves that unchanged.
    TokenClone,
}

impl Route {
    #[inline]
    pub(crate) fn is_served(&self) -> bool {
        !self.methods.is_empty()
    }

    pub(crate) fn reads_own_token(&self) -> bool {
        self.audit == Audit::OwnToken
    }

    /// Whether only the agent that receives the request can answer it.
    #[inline]
    pub(crate) fn is_local(&self) -> bool {
        self.served_by == ServedBy::Agent
    }
}

/// A request's path, matched with the route table.
#[derive(Debug)]
pub struct Target<'p> {
    pub route: &'static Route,
    pub(crate) rest: Rest<'p>,
    /// The index of the request's timer; `None` for an unknown path or method.
    pub(crate) timer: Option<usize>,
}

/// What a path says beside its route.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rest<'p> {
    /// The route has no placeholder, or the path ends before it.
    Absent,
    /// The decoded key, which may be empty.
    Key(Cow<'p, [u8]>),
    /// The decoded text in the placeholder.
    Argument(Cow<'p, str>),
    Unserved(Unserved),
}

impl Target<'_> {
    #[inline]
    pub(crate) fn key(&self) -> Option<&[u8]> {
        match &self.rest {
            Rest::Key(key) => Some(key),
            _ => None,
        }
    }

    pub(crate) fn argument(&self) -> Option<&str> {
        match &self.rest {
            Rest::Argument(argument) => Some(argument),
            _ => None,
        }
    }

    /// Whether the response gives a management token the secrets of others.
    pub(crate) fn reveals_secrets(&self, method: &Method) -> bool {
        // The execution of a query with a slash in its name has the route of an id.
        let executes = |argument: &str| argument.ends_with("/execute");
        self.route.reveals_secrets
            && method.is_safe()
            && !(self.route.family == Family::Query && self.argument().is_some_and(executes))
    }
}
