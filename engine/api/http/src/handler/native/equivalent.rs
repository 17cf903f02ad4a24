//! The request of the HTTP API that a native request stands for.
//!
//! Invariant: only the kinds that are listed here are served at an HTTP address. The others can do more than any route,
//! such as writing a token with fields that the endpoint would choose.

use curia_fsm::{LogCommand, records::RecordOp, sessions::SessionVerb};
use curia_gateway::rate_limit::Rated;
use curia_query::{RecordQuery, SessionQuery, catalog::About};
use curia_runtime::pacing::Work;
use http::Method;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use wire::{Command, Failure, FailureKind, Query, QueryBody, RecordKind};

use super::request::{NativeContent, NativeRequest};
use crate::request::class::Class;

/// `http_config` decodes a path before it compares it.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

const STATUS_ROUTE: &str = "/v1/status/leader";
const TXN_ROUTE: &str = "/v1/txn";

/// What the rules of HTTP need to know of a native request.
#[derive(Debug)]
pub(super) struct Equivalent<'r> {
    /// `GET`, or `PUT` for every other.
    pub(super) method: Method,
    /// The fixed part of the path.
    route: &'static str,
    /// The rest of the path, not encoded.
    name: &'r [u8],
    /// The names of the further requests that it stands for.
    further_names: &'r [String],
    pub(super) rated: Option<Rated>,
    pub(super) class: Class,
}

impl<'r> Equivalent<'r> {
    fn new(method: Method, route: &'static str, name: &'r [u8]) -> Self {
        let rated = match method {
            Method::GET => Rated::Read,
            _ => Rated::Write,
        };
        Self {
            method,
            route,
            name,
            further_names: &[],
            rated: Some(rated),
            class: Class::NATIVE,
        }
    }

    fn essential(mut self) -> Self {
        self.class.is_essential = true;
        self
    }

    pub(super) fn path(&self) -> String {
        self.path_of(self.name)
    }

    pub(super) fn further_paths(&self) -> impl Iterator<Item = String> {
        let names = self.further_names.iter();
        names.map(|name| self.path_of(name.as_bytes()))
    }

    fn path_of(&self, name: &[u8]) -> String {
        format!("{}{}", self.route, percent_encode(name, ESCAPED))
    }

    pub(super) fn is_status(&self) -> bool {
        self.route == STATUS_ROUTE
    }

    pub(super) fn is_txn(&self) -> bool {
        self.route == TXN_ROUTE
    }

    /// Fails if the request is malformed, or is not served at an HTTP address.
    pub(super) fn of(request: &'r NativeRequest<'_>) -> Result<Self, Failure> {
        match request.content()? {
            NativeContent::Command(command) => Self::of_command(request, command),
            NativeContent::Query(query) => Self::of_query(request, query),
        }
    }

    fn of_command<'f>(
        request: &'r NativeRequest<'f>,
        command: &Command<'f>,
    ) -> Result<Self, Failure> {
        let put = |route| Self::new(Method::PUT, route, b"");
        match command {
            Command::Kv(kv) => Ok(Self::new(Method::PUT, "/v1/kv/", kv.key)),
            Command::Txn(_) => Ok(put(TXN_ROUTE)),
            Command::Record(record) => match record.kind {
                RecordKind::Register => Ok(put("/v1/catalog/register")),
                RecordKind::Deregister => Ok(put("/v1/catalog/deregister")),
                RecordKind::Txn => Ok(put(TXN_ROUTE)),
                RecordKind::Session => Self::of_session(request.record_command(*record)?),
                _ => Err(not_served()),
            },
            Command::DigestCheck { .. } | Command::Ignorable => Err(not_served()),
        }
    }

    fn of_session(command: &'r LogCommand<'_>) -> Result<Self, Failure> {
        let renewal = |id| Self::new(Method::PUT, "/v1/session/renew/", id).essential();
        let request = match command {
            LogCommand::Record(RecordOp::Session(request)) => request,
            LogCommand::Record(RecordOp::Renewals(renewals)) => {
                return Ok(Self {
                    further_names: &renewals.ids,
                    ..renewal(b"")
                });
            }
            _ => return Err(not_served()),
        };
        let id = request.session.id.as_bytes();
        Ok(match request.op {
            SessionVerb::Create => Self::new(Method::PUT, "/v1/session/create", b""),
            SessionVerb::Destroy => Self::new(Method::PUT, "/v1/session/destroy/", id),
            SessionVerb::Renew => renewal(id),
        })
    }

    fn of_query(request: &'r NativeRequest<'_>, query: &'r Query) -> Result<Self, Failure> {
        let of_keys = |key: &'r [u8]| Self::new(Method::GET, "/v1/kv/", key);
        let mut equivalent = match &query.body {
            QueryBody::KvGet { key } => of_keys(key).essential(),
            QueryBody::KvList { prefix, .. }
            | QueryBody::KvKeys { prefix, .. }
            | QueryBody::KvWatch { prefix, .. } => of_keys(prefix),
            QueryBody::KvRange(range) => of_keys(&range.prefix),
            QueryBody::Txn(_) => Self::read_only_txn(),
            QueryBody::Status => Self {
                rated: None,
                ..Self::new(Method::GET, STATUS_ROUTE, b"").essential()
            },
            QueryBody::Record(question) => Self::of_record(request.record_query(question)?)?,
        };
        if query.waits() {
            equivalent.class.work = Work::BlockingQuery;
        }
        Ok(equivalent)
    }

    fn read_only_txn() -> Self {
        Self {
            rated: Some(Rated::Read),
            ..Self::new(Method::PUT, TXN_ROUTE, b"")
        }
    }

    fn of_record(query: &'r RecordQuery) -> Result<Self, Failure> {
        let get = |route, name: &'r str| Self::new(Method::GET, route, name.as_bytes());
        Ok(match query {
            RecordQuery::Txn(_) => return Ok(Self::read_only_txn()),
            RecordQuery::Catalog(query) => match &query.about {
                About::Nodes => get("/v1/catalog/nodes", ""),
                About::Services => get("/v1/catalog/services", ""),
                About::Service(it) if it.connect => get("/v1/catalog/connect/", &it.service),
                About::Service(it) => get("/v1/catalog/service/", &it.service),
                About::Node { node } => get("/v1/catalog/node/", node),
                About::NodeServices { node } => get("/v1/catalog/node-services/", node),
                About::Health(it) if it.connect => get("/v1/health/connect/", &it.service),
                About::Health(it) => get("/v1/health/service/", &it.service),
                About::ChecksOfNode { node } => get("/v1/health/node/", node),
                About::ChecksOfService { service } => get("/v1/health/checks/", service),
                About::ChecksInState { status } => get("/v1/health/state/", status),
            },
            RecordQuery::Session(SessionQuery::Info { id }) => get("/v1/session/info/", id),
            RecordQuery::Session(SessionQuery::Node { node }) => get("/v1/session/node/", node),
            RecordQuery::Session(SessionQuery::List) => get("/v1/session/list", ""),
            _ => return Err(not_served()),
        })
    }
}

fn not_served() -> Failure {
    let why = "at an HTTP address, the native protocol serves only keys, transactions, sessions and the catalog; \
               use the HTTP API for this request";
    Failure::new(FailureKind::Invalid, why)
}
