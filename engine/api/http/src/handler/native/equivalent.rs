//! The request of the HTTP API that a native request stands for.
//!
//! Invariant: only the kinds that are listed here are served at an HTTP address. The others can do more than any route,
//! such as writing a token with fields that the endpoint would choose.

use std::borrow::Cow;

use curia_fsm::{records::RecordOp, sessions::SessionVerb};
use curia_gateway::rate_limit::Rated;
use curia_query::{RecordQuery, SessionQuery, catalog::About};
use curia_runtime::pacing::Work;
use http::Method;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use wire::{Command, Failure, FailureKind, Query, QueryBody, RecordCommand, RecordKind, WireError};

use crate::request::class::Class;

/// `http_config` decodes a path before it compares it.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// What the rules of HTTP need to know of a native request.
#[derive(Debug)]
pub(super) struct Equivalent<'r> {
    /// `GET`, or `PUT` for every other.
    pub(super) method: Method,
    /// The fixed part of the path.
    route: &'static str,
    /// The rest of the path, not encoded.
    name: Cow<'r, [u8]>,
    pub(super) rated: Option<Rated>,
    pub(super) class: Class,
}

impl<'r> Equivalent<'r> {
    fn new(method: Method, route: &'static str, name: impl Into<Cow<'r, [u8]>>) -> Self {
        let rated = match method {
            Method::GET => Rated::Read,
            _ => Rated::Write,
        };
        let (work, is_essential) = (Work::Native, false);
        Self {
            method,
            route,
            name: name.into(),
            rated: Some(rated),
            class: Class { work, is_essential },
        }
    }

    fn essential(mut self) -> Self {
        self.class.is_essential = true;
        self
    }

    pub(super) fn path(&self) -> String {
        format!("{}{}", self.route, percent_encode(&self.name, ESCAPED))
    }

    pub(super) fn of_command(command: &Command<'r>) -> Result<Self, Failure> {
        let put = |route| Self::new(Method::PUT, route, &b""[..]);
        match command {
            Command::Kv(kv) => Ok(Self::new(Method::PUT, "/v1/kv/", kv.key)),
            Command::Txn(_) => Ok(put("/v1/txn")),
            Command::Record(record) => match record.kind {
                RecordKind::Register => Ok(put("/v1/catalog/register")),
                RecordKind::Deregister => Ok(put("/v1/catalog/deregister")),
                RecordKind::Txn => Ok(put("/v1/txn")),
                RecordKind::Session => Self::of_session(record),
                _ => Err(not_served()),
            },
            Command::DigestCheck { .. } | Command::Ignorable => Err(not_served()),
        }
    }

    fn of_session(record: &RecordCommand<'_>) -> Result<Self, Failure> {
        let RecordOp::Session(request) = RecordOp::decode(record).map_err(invalid)? else {
            return Err(not_served());
        };
        let (put, id) = (Method::PUT, request.session.id.into_bytes());
        Ok(match request.op {
            SessionVerb::Create => Self::new(put, "/v1/session/create", Vec::new()),
            SessionVerb::Destroy => Self::new(put, "/v1/session/destroy/", id),
            SessionVerb::Renew => Self::new(put, "/v1/session/renew/", id).essential(),
        })
    }

    pub(super) fn of_query(query: &'r Query) -> Result<Self, Failure> {
        let of_keys = |key: &'r [u8]| Self::new(Method::GET, "/v1/kv/", key);
        let mut equivalent = match &query.body {
            QueryBody::KvGet { key } => of_keys(key).essential(),
            QueryBody::KvList { prefix, .. }
            | QueryBody::KvKeys { prefix, .. }
            | QueryBody::KvWatch { prefix, .. } => of_keys(prefix),
            QueryBody::Txn(_) => Self::read_only_txn(),
            QueryBody::Status => Self {
                rated: None,
                ..Self::new(Method::GET, "/v1/status/leader", Vec::new()).essential()
            },
            QueryBody::Record(question) => {
                Self::of_record(RecordQuery::decode(question).map_err(invalid)?)?
            }
        };
        if query.waits() {
            equivalent.class.work = Work::BlockingQuery;
        }
        Ok(equivalent)
    }

    fn read_only_txn() -> Self {
        Self {
            rated: Some(Rated::Read),
            ..Self::new(Method::PUT, "/v1/txn", Vec::new())
        }
    }

    fn of_record(query: RecordQuery) -> Result<Self, Failure> {
        let (route, name) = match query {
            RecordQuery::Txn(_) => return Ok(Self::read_only_txn()),
            RecordQuery::Catalog(query) => match query.about {
                About::Nodes => ("/v1/catalog/nodes", String::new()),
                About::Services => ("/v1/catalog/services", String::new()),
                About::Service(it) if it.connect => ("/v1/catalog/connect/", it.service),
                About::Service(it) => ("/v1/catalog/service/", it.service),
                About::Node { node } => ("/v1/catalog/node/", node),
                About::NodeServices { node } => ("/v1/catalog/node-services/", node),
                About::Health(it) if it.connect => ("/v1/health/connect/", it.service),
                About::Health(it) => ("/v1/health/service/", it.service),
                About::ChecksOfNode { node } => ("/v1/health/node/", node),
                About::ChecksOfService { service } => ("/v1/health/checks/", service),
                About::ChecksInState { status } => ("/v1/health/state/", status),
            },
            RecordQuery::Session(SessionQuery::Info { id }) => ("/v1/session/info/", id),
            RecordQuery::Session(SessionQuery::Node { node }) => ("/v1/session/node/", node),
            RecordQuery::Session(SessionQuery::List) => ("/v1/session/list", String::new()),
            _ => return Err(not_served()),
        };
        Ok(Self::new(Method::GET, route, name.into_bytes()))
    }
}

pub(super) fn invalid(error: WireError) -> Failure {
    Failure::new(FailureKind::Invalid, error.to_string())
}

fn not_served() -> Failure {
    let why = "at an HTTP address, the native protocol serves only keys, transactions, sessions and the catalog; \
               use the HTTP API for this request";
    Failure::new(FailureKind::Invalid, why)
}
