//! Service and check definitions, as the configuration and the agent hold them.
//!
//! The format is that of Consul's `PUT /v1/agent/…/register`. A parsed definition is valid and needs no
//! further checks. `Debug` hides its token, so that a configuration may be printed.

use std::{collections::BTreeMap, fmt};

use serde_json::Value;

use super::{
    AgentError, DecodeError, Status, Thresholds,
    parser::{self, parse_or_refuse},
    render,
};
use crate::fields::Source;

/// Weights of a service's instance in DNS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Weights {
    /// While all its checks pass: 1 to 65535.
    pub passing: u16,
    /// While one of them warns.
    pub warning: u16,
}

impl Default for Weights {
    fn default() -> Self {
        Self {
            passing: 1,
            warning: 1,
        }
    }
}

/// A service to register. Consul: `structs.ServiceDefinition`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ServiceDefinition {
    /// Empty for an ordinary service.
    pub kind: String,
    /// Unique on this agent; the name where none was given.
    pub id: String,
    /// Never empty.
    pub name: String,
    /// In the order given.
    pub tags: Vec<String>,
    /// Empty for the node's.
    pub address: String,
    /// 0 for none.
    pub port: u16,
    /// Path of a Unix socket.
    pub socket_path: String,
    /// Address and port by name. A configuration lacks [the default ones](super::add_default_addresses).
    pub tagged_addresses: BTreeMap<String, (String, u16)>,
    /// Valid [metadata](curia_state::metadata), and the [locality](curia_state::locality).
    pub meta: BTreeMap<String, String>,
    /// In DNS.
    pub weights: Weights,
    /// Whether tags that were changed in the catalog stay.
    pub enable_tag_override: bool,
    /// Consul's `Proxy`, as it came.
    pub proxy: Option<Value>,
    /// Consul's `Connect`, as it came.
    pub connect: Option<Value>,
    /// With which the service is kept in the catalog; empty for the agent's.
    pub token: String,
    /// Each with an id.
    pub checks: Vec<CheckDefinition>,
}

/// A check to register. Consul: `structs.CheckDefinition`.
#[derive(Clone, PartialEq, Eq)]
pub struct CheckDefinition {
    /// Unique on this agent.
    pub id: String,
    /// Never empty.
    pub name: String,
    /// For people.
    pub notes: String,
    /// The service it is of; empty for one of the node.
    pub service_id: String,
    /// Before its first result.
    pub status: Status,
    /// What is done to find out.
    pub kind: CheckKind,
    /// Between two runs, ns; 0 for those that do not run.
    pub interval_ns: u64,
    /// How long a run may take, ns; 0 for the default.
    pub timeout_ns: u64,
    /// Results in a row that change the status.
    pub thresholds: Thresholds,
    /// Its service goes after so long in critical, ns; 0 for never.
    pub deregister_after_ns: u64,
    /// Output that is kept, bytes.
    pub output_bytes_max: usize,
    /// As the service's.
    pub token: String,
}

/// What a check does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckKind {
    /// The application reports its status, at least once in `ttl_ns`.
    Ttl {
        /// Longer than 0.
        ttl_ns: u64,
    },
    /// It asks by HTTP.
    Http(Box<HttpCheck>),
    /// It connects by TCP.
    Tcp(Box<TcpCheck>),
    /// It calls gRPC's health service.
    Grpc(Box<GrpcCheck>),
    /// It sends a datagram.
    Udp {
        /// `host:port`.
        address: String,
    },
    /// It connects by TCP, and sends an HTTP/2 PING frame.
    H2Ping(Box<TcpCheck>),
    /// It runs a program.
    Script {
        /// The program and its arguments; not empty.
        args: Vec<String>,
    },
    /// It is as another service of this agent, and the node, are.
    Alias {
        /// Id of that service; empty for the node alone.
        service_id: String,
    },
    /// It follows a node or an instance in the catalog.
    RemoteAlias(Box<AliasTarget>),
    /// It stands for maintenance and stays critical.
    Maintenance,
}

impl CheckKind {
    /// Consul's name for it (`Type`).
    pub fn name(&self) -> &'static str {
        match self {
            Self::Ttl { .. } => "ttl",
            Self::Http(_) => "http",
            Self::Tcp(_) => "tcp",
            Self::Grpc(_) => "grpc",
            Self::Udp { .. } => "udp",
            Self::H2Ping(_) => "h2ping",
            Self::Script { .. } => "script",
            Self::Alias { .. } | Self::RemoteAlias(_) => "alias",
            Self::Maintenance => "maintenance",
        }
    }
}

/// The node or instance that an alias check with `AliasNode` follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AliasTarget {
    /// The node's name; not empty.
    pub node: String,
    /// The id of an instance on that node; empty for the node alone.
    pub service_id: String,
}

/// The connection of a TCP or H2PING check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TcpCheck {
    /// `host:port`.
    pub address: String,
    /// With TLS on it (`TCPUseTLS`, `H2PingUseTLS`).
    pub tls: Option<TlsOptions>,
}

/// The call of a gRPC check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrpcCheck {
    /// `host:port`, or `host:port/service`.
    pub target: String,
    /// Set with `GRPCUseTLS`.
    pub tls: Option<TlsOptions>,
}

impl GrpcCheck {
    /// `host:port`, and the service to ask about, which is empty for the server as a whole.
    pub fn address_and_service(&self) -> (&str, &str) {
        self.target.split_once('/').unwrap_or((&self.target, ""))
    }
}

/// How a check speaks TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// `TLSServerName`: whom the certificate must name; empty for the host.
    pub server_name: String,
    /// `TLSSkipVerify`: any certificate is taken.
    pub skip_verify: bool,
}

/// The request of an HTTP check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpCheck {
    /// `http://…` or `https://…`.
    pub url: String,
    /// `GET` where none was given.
    pub method: String,
    /// Values by name.
    pub headers: BTreeMap<String, Vec<String>>,
    /// Of the request.
    pub body: String,
    /// Whether a redirection is an answer like any other.
    pub disable_redirects: bool,
    /// Where the URL, or one that it leads to, is of `https`.
    pub tls: TlsOptions,
}

type Checked<T> = Result<T, AgentError>;

/// Reads a body as Go's decoder does: the first JSON value, with invalid UTF-8 replaced.
fn parse(body: &[u8]) -> Checked<Value> {
    let text = String::from_utf8_lossy(body);
    match serde_json::Deserializer::from_str(&text).into_iter().next() {
        Some(value) => value.map_err(|error| DecodeError(error.to_string()).into()),
        None => Err(DecodeError("EOF".into()).into()),
    }
}

impl ServiceDefinition {
    /// Reads the body of a registration.
    ///
    /// # Errors
    /// [`AgentError::Invalid`], in Consul's words where it has some.
    pub fn from_json(body: &[u8]) -> Checked<Self> {
        parse_or_refuse(&parse(body)?, Source::Request, parser::service)
    }

    /// Reads what [`from_json`](Self::from_json) reads, and what was registered with an earlier version.
    ///
    /// # Errors
    /// The same.
    pub fn from_value(value: &Value) -> Checked<Self> {
        parse_or_refuse(value, Source::Stored, parser::service)
    }

    /// What names no token of its own is kept in the catalog with the one of its request.
    pub fn bring(&mut self, token: &str) {
        if self.token.is_empty() {
            self.token = token.to_owned();
        }
        self.checks.iter_mut().for_each(|check| check.bring(token));
    }
}

impl CheckDefinition {
    /// Reads the body of a registration.
    ///
    /// # Errors
    /// [`AgentError::Invalid`], in Consul's words where it has some.
    pub fn from_json(body: &[u8]) -> Checked<Self> {
        parse_or_refuse(&parse(body)?, Source::Request, parser::check)
    }

    /// As [`from_json`](Self::from_json).
    ///
    /// # Errors
    /// The same.
    pub fn from_value(value: &Value) -> Checked<Self> {
        parse_or_refuse(value, Source::Stored, parser::check)
    }

    /// As [`ServiceDefinition::bring`].
    pub fn bring(&mut self, token: &str) {
        if self.token.is_empty() {
            self.token = token.to_owned();
        }
    }
}

impl fmt::Debug for ServiceDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = hide_token(render::stored_service(self));
        write!(f, "ServiceDefinition({service}, {:?})", self.checks)
    }
}

impl fmt::Debug for CheckDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let check = hide_token(render::stored_check(self));
        write!(f, "CheckDefinition({check})")
    }
}

fn hide_token(mut document: Value) -> Value {
    if document["Token"] != "" {
        document["Token"] = "hidden".into();
    }
    document
}
