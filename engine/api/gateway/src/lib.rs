//! The interface from protocol handlers to the cluster, with authorization and metrics.
//!
//! These traits are the only way from the API crates to the layers below. A handler asks for what it needs:
//! [`Cluster`] on any agent, [`ServerRequests`] on a server, and [`Gateway`] if it runs on both and drives the agent.
//!
//! A server's implementation routes to the shard's executor, forwards to the leader, holds a request until there is a
//! leader (Consul's `rpc_hold_timeout`) and runs the lease or quorum check of a read.
//!
//! Internal to curia: this API may change in any release.

pub mod audit;
pub mod auth;
pub mod cluster_events;
pub mod deletions;
pub mod dynamic;
pub mod ended_sessions;
pub mod flow_control;
pub mod json_elements;
pub mod json_stream;
pub mod key_stream;
pub mod metrics;
pub mod node_meta;
pub mod open_views;
pub mod rate_limit;
pub mod renewal_batches;
pub mod restores;
pub mod session_outbox;
pub mod timed_rows;
pub mod txn_answer;
pub mod watermark;

use std::{collections::BTreeMap, future::Future, net::IpAddr, sync::Arc};

use auth::{AccessState, ReplicatedMode, TokenLookups};
use bytes::Bytes;
use curia_config::{Changes, options::TelemetryOptions};
use curia_fsm::replication::Kind;
use curia_membership::{
    clients::{ClientNodes, Standing},
    operator::Operation,
    readiness::NotReady,
    status::ClientAgent,
};
use curia_query::acl::Resolved;
use curia_registry::{
    request::{AgentReply, AgentRequest},
    tokens::Tokens,
};
use json_stream::JsonStream;
use key_stream::KeyStream;
use metrics::Meter;
use rate_limit::Buckets;
use txn_answer::TxnAnswer;
use wire::{
    ClusterStatus, Failure, Index, KvChanges, KvRow, KvRowRef, PeerSet, Query, ReadMode, ReplyMeta,
    ShardId,
};

/// A write that is durable on a quorum and applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// `false` for a cas, acquire or release that did not take effect.
    pub ok: bool,
    /// The write's client index.
    pub index: Index,
    /// The key's modify index if a put has changed nothing, and otherwise 0.
    pub kept_index: Index,
}

impl Written {
    /// The result of a command that is no put.
    pub fn new(ok: bool, index: Index) -> Self {
        Self {
            ok,
            index,
            kept_index: Index(0),
        }
    }
}

/// The last contact of a state that has not been current since its server's start, ms: a year.
pub const AGE_UNKNOWN_MS: u64 = 365 * 86_400 * 1_000;

/// Answer to a read: Consul's three meta headers, and the rows.
#[derive(Debug)]
pub struct Answer<S> {
    /// `X-Consul-Index`. It is 0 only for the queries of a client agent itself, whose server reports none.
    pub index: Index,
    /// `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// `X-Consul-LastContact`, milliseconds.
    pub last_contact_ms: u64,
    /// The result of a read.
    pub body: AnswerBody<S>,
}

/// The result of a read.
#[derive(Debug)]
pub enum AnswerBody<S> {
    /// KV rows, possibly very many.
    Rows(S),
    /// Key names, possibly very many.
    Keys(KeyStream),
    /// A number of keys.
    Count(u64),
    /// The cluster's status.
    Status(ClusterStatus),
    /// A transaction that only reads.
    Txn(TxnAnswer),
    /// The JSON answer to a query on records, possibly very long.
    Document(JsonStream),
    /// The changes for a watch.
    Changes(KvChanges),
}

/// Rows at one point in time, in pieces of bounded work.
pub trait RowStream: 'static {
    /// One piece.
    type Batch: RowBatch;
    /// The next piece, `None` at the end. An error is final: the answer is incomplete.
    fn next_batch(&mut self) -> impl Future<Output = Option<Result<Self::Batch, Failure>>>;
}

/// A piece of rows.
pub trait RowBatch {
    /// Number of rows.
    fn len(&self) -> usize;
    /// Whether it has none.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// The row at `at < len()`.
    fn row(&self, at: usize) -> KvRowRef<'_>;
    /// The remaining time to live of that row, ms; 0 for none.
    fn ttl_ms(&self, at: usize) -> u64;
    /// A copy of that row, with its TTL.
    fn to_row(&self, at: usize) -> KvRow {
        KvRow {
            ttl_ms: self.ttl_ms(at),
            ..self.row(at).to_row()
        }
    }
    /// About the bytes of its rows in a reply.
    fn bytes(&self) -> usize {
        (0..self.len()).map(|at| self.row(at).wire_bytes()).sum()
    }
}

impl RowBatch for Vec<KvRow> {
    fn len(&self) -> usize {
        self.len()
    }
    fn row(&self, at: usize) -> KvRowRef<'_> {
        self[at].borrow()
    }
    fn ttl_ms(&self, at: usize) -> u64 {
        self[at].ttl_ms
    }
}

/// An agent's configuration and identity.
#[derive(Clone, Debug, Default)]
pub struct ServerInfo {
    /// `-node`.
    pub node_name: String,
    /// Node id text.
    pub node_id: String,
    /// What its configuration leaves unprotected.
    pub protection: curia_membership::status::Protection,
    /// `-datacenter`.
    pub datacenter: String,
    /// `primary_datacenter`.
    pub primary_datacenter: String,
    /// Server address `ip:port`.
    pub server_address: String,
    /// `bind_addr`.
    pub bind_ip: Option<IpAddr>,
    /// `advertise_addr_wan`, if it is set.
    pub wan_advertise: Option<IpAddr>,
    /// `node_meta`.
    pub node_meta: BTreeMap<String, String>,
    /// HTTP address `ip:port`.
    pub http_address: String,
    /// Where HTTPS is served.
    pub https_addresses: Vec<std::net::SocketAddr>,
    /// Where DNS is served.
    pub dns_addresses: Vec<std::net::SocketAddr>,
    /// `domain`, then `alt_domain` if it is set, without a final dot.
    pub dns_domains: Arc<[String]>,
    /// `-bootstrap` or `-bootstrap-expect`.
    pub bootstrap: curia_config::BootstrapMode,
    /// Version of this build.
    pub version: String,
    /// Commit this build was made from; empty where unknown.
    pub revision: String,
    /// Number of shards.
    pub shards: u16,
    /// The depths of the cluster.
    pub depths: wire::Depths,
    /// Number of executors.
    pub executors: u16,
    /// How long a request waits for a leader (`performance.rpc_hold_timeout`).
    pub hold: std::time::Duration,
    /// `acl`.
    pub acl: curia_config::acl::AclOptions,
    /// The ACL mode of its datacenter, which it enforces if that is stricter than `acl`.
    pub replicated_acl_mode: Arc<ReplicatedMode>,
    /// On a server: the key by which a caller proves access to the data directory.
    pub owner_key: Option<curia_registry::owner_key::OwnerKey>,
    /// The initial autopilot configuration.
    pub autopilot: curia_config::AutopilotOptions,
    /// Whether it is a client agent, and not a server.
    pub is_client: bool,
    /// Whether it is configured never to vote (`read_replica`).
    pub read_replica: bool,
    /// Its reloadable tokens; without them, those of `acl` apply.
    pub tokens: Option<Arc<Tokens>>,
    /// The latest lookup of each token, on any executor.
    pub token_lookups: Arc<TokenLookups>,
    /// The data directory.
    pub data_dir: std::path::PathBuf,
    /// Started with `-dev`: answers are indented, as Consul's.
    pub dev_mode: bool,
    /// `telemetry`.
    pub telemetry: TelemetryOptions,
    /// The token buckets of `limits.request_limits`, shared by all executors.
    pub buckets: Arc<Buckets>,
    /// The cluster events that this server has recorded.
    pub events: Arc<cluster_events::ClusterEvents>,
}

impl ServerInfo {
    /// The cluster's placement; that of one shard on a client agent, and until a server knows its cluster.
    pub fn placement(&self) -> wire::Placement {
        wire::Placement::with_depths(self.shards, self.depths.clone())
    }

    /// The ACL mode that this agent enforces now.
    #[inline]
    pub fn acl_mode(&self) -> curia_state::AclMode {
        self.acl.mode().max(self.replicated_acl_mode.get())
    }

    /// Whether this agent enforces ACLs now.
    pub fn has_acls(&self) -> bool {
        self.acl.enabled || self.replicated_acl_mode.is_enabled()
    }
}

/// Why [`AgentProcess::join`] failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinError {
    /// No server answered at the address.
    Unreachable(String),
    /// The two servers cannot join each other.
    Refused(String),
}

/// What an agent knows of other agents at first hand.
#[derive(Clone, Debug, Default)]
pub struct Contacts {
    /// The members of its peer set for which its own contact overrides the catalog's health.
    pub is_alive: BTreeMap<wire::ServerId, bool>,
    /// While it has no cluster: the servers that it has found.
    pub discovered: Vec<wire::Member>,
    /// Whether [`ClusterView::client_nodes`] is about to follow a change of the catalog's nodes.
    pub is_scan_pending: bool,
    /// On a client agent: the servers that its server has named; 0 while it has none.
    pub known_servers: usize,
}

/// What a server and a client agent both have of the cluster. Authorization, DNS and links need no more.
///
/// One per executor, cheap to clone. No method of the traits here has a default: an implementation that omits one must
/// not compile.
pub trait Cluster: ClusterRequests + ClusterView + Clone + 'static {}

impl<C: ClusterRequests + ClusterView + Clone + 'static> Cluster for C {}

/// The interface of the HTTP API and of anti-entropy, which run on servers and on client agents.
pub trait Gateway: Cluster + AgentProcess {
    /// What only a server can do.
    type Server: ServerRequests<Rows = Self::Rows>;

    /// This agent as a server.
    ///
    /// # Errors
    /// `NotMember` on a client agent, which forwards the requests that need one.
    fn server(&self) -> Result<&Self::Server, Failure>;
}

/// Takes the result of [`ServerRequests::get_here`]. It runs inside the event loop, so it must not wait.
pub type GotKey = Box<dyn FnOnce(Option<(&ReplyMeta, Option<KvRowRef<'_>>)>)>;

/// The requests to the replicated state that every agent can make. They may wait for a leader, or for another server.
pub trait ClusterRequests {
    /// Rows of a read.
    type Rows: RowStream;

    /// Runs a query in its consistency mode. A blocking query returns when the result's index exceeds its own or its
    /// wait ends; dropping the future cancels it. A watch or transaction that spans shards fails with `SpansShards`.
    fn read(&self, query: Query) -> impl Future<Output = Result<Answer<Self::Rows>, Failure>>;

    /// The state of this datacenter for one kind of object, or that of this client agent.
    fn access_state(&self, kind: Kind) -> impl Future<Output = Result<AccessState, Failure>>;

    /// In a secondary datacenter: a global token that has not been replicated yet, if the primary has it.
    fn resolve_in_primary(&self, secret: &str) -> impl Future<Output = Option<Resolved>>;

    /// In a secondary datacenter: whether its token with this secret is a copy that the primary does not confirm now.
    fn is_unconfirmed_copy(&self, secret: &str) -> impl Future<Output = bool>;
}

/// The requests that only a server can make, because they need its shards.
pub trait ServerRequests: ClusterRequests {
    /// Commits and applies an encoded [`wire::Command`] in `shard`, or in all shards if it is a recursive delete of a
    /// prefix that spans them.
    fn write(
        &self,
        shard: ShardId,
        command: Bytes,
    ) -> impl Future<Output = Result<Written, Failure>>;

    /// As [`write`](Self::write), for an encoded command about records, which live in the system
    /// shard. With several shards, the creation or destruction of a session returns once all have applied it.
    fn record(&self, command: Bytes) -> impl Future<Output = Result<Written, Failure>>;

    /// As [`record`](Self::record), for a command that answers with a document.
    fn record_with_answer(
        &self,
        command: Bytes,
    ) -> impl Future<Output = Result<(Index, Bytes), Failure>>;

    /// As [`write`](Self::write), for an encoded transaction; one that failed was applied too, and
    /// changed nothing.
    fn txn(&self, command: Bytes) -> impl Future<Output = Result<(Index, TxnAnswer), Failure>>;

    /// Gets one key from this server's state, without a task, and passes the result to `done`. That is `None` where
    /// the read needs [`ClusterRequests::read`], which forwards it, repeats it, or tells its failure or the key's TTL.
    fn get_here(&self, key: Bytes, mode: ReadMode, done: GotKey);

    /// As [`ClusterRequests::read`], for a query that every shard answers for itself: its status, or its part of a
    /// snapshot archive.
    fn read_shard(
        &self,
        shard: ShardId,
        query: Query,
    ) -> impl Future<Output = Result<Answer<Self::Rows>, Failure>>;

    /// Runs an operation on the leader. Returns its JSON result, which is empty if it has none. If the leader does not
    /// know the operation, the failure is of kind `Invalid`.
    fn operate(&self, operation: Operation) -> impl Future<Output = Result<Bytes, Failure>>;
}

/// What this agent knows of itself and of the cluster now. No method waits or asks another server.
pub trait ClusterView {
    /// This agent's configuration and identity.
    fn info(&self) -> ServerInfo;

    /// This executor's timers and counters.
    fn meter(&self) -> Meter;

    /// Which shard a key belongs to.
    fn shard_of(&self, key: &[u8]) -> ShardId;

    /// This server's view of the system shard's cluster.
    fn status(&self) -> ClusterStatus;

    /// This server's view of any shard.
    fn shard_status(&self, shard: ShardId) -> ClusterStatus;

    /// The newest peer set of the system shard that this server knows; empty before it has a cluster.
    fn peer_set(&self) -> PeerSet;

    /// Whether the servers have admitted this agent's node. A server is always admitted.
    fn standing(&self) -> Standing;

    /// The state of this client agent; `None` on a server.
    fn client_state(&self) -> Option<AccessState>;

    /// The client agents in this server's catalog. They may be a moment out of date.
    fn client_nodes(&self) -> Arc<ClientNodes>;

    /// What this server knows of other agents at first hand.
    fn contacts(&self) -> Contacts;

    /// The cluster's feature level, as far as this server has applied the log.
    fn feature_level(&self) -> u32;

    /// The index of the last change of a token, policy or role that this agent knows of.
    fn acl_index(&self) -> u64;

    /// A number that changes whenever this agent learns of a change that may concern the token with this secret.
    /// [`acl_index`](Self::acl_index) is a valid one.
    fn token_stamp(&self, secret: &str) -> u64;

    /// Whether this server's state of the system shard is too old to show that a token is still valid.
    fn is_behind(&self) -> bool;

    /// Whether a shard of this server, or of this client agent's server, has had no leader since its start.
    fn is_replayed(&self) -> bool;

    /// Whether this server reaches a shard's leader, but has stopped applying its entries.
    fn is_stalled(&self) -> bool;

    /// Whether this server serves nothing, because it has met a newer cluster.
    fn is_outdated(&self) -> bool;

    /// What this server tells clients about its cluster; `None` on a client agent.
    fn affiliation(&self) -> Option<wire::incarnation::Affiliation> {
        None
    }
}

/// This agent's own process: its registrations, configuration, lifecycle and metrics.
pub trait AgentProcess {
    /// Sends a request to this process's agent.
    fn agent(&self, request: AgentRequest) -> impl Future<Output = AgentReply>;

    /// As [`ServerRequests::record`], for anti-entropy. A client agent sends along `tokens`, those of the
    /// registrations in the command, because its server authorizes the command again.
    fn sync(
        &self,
        command: Bytes,
        tokens: Vec<String>,
    ) -> impl Future<Output = Result<Written, Failure>>;

    /// Reloads the configuration. It fails for an invalid one, which changes nothing, or if a protection waits for a restart.
    fn reload(&self) -> impl Future<Output = Result<Changes, String>>;

    /// Contacts the server at `host[:port]`, so that the one of the two that has no cluster joins the other.
    /// Succeeds without a change if both are in one cluster.
    fn join(&self, address: &str) -> impl Future<Output = Result<(), JoinError>>;

    /// Removes this server from the peer set, and stops it shortly after this returns.
    fn leave(&self) -> impl Future<Output = Result<(), Failure>>;

    /// Whether this agent is [ready](curia_membership::readiness). It waits for at most a second.
    fn readiness(&self) -> impl Future<Output = Result<(), NotReady>>;

    /// The certificate of the CA of `auto_encrypt` in PEM, once this agent has it.
    fn auto_encrypt_authority(&self) -> impl Future<Output = Option<String>>;

    /// Measures this client agent for the status; `None` on a server.
    fn observe_client_agent(&self) -> impl Future<Output = Option<ClientAgent>>;

    /// Counters and gauges by name (`curia.log.batches` …), for `/v1/agent/metrics` and the bench.
    fn metrics(&self) -> BTreeMap<String, f64>;
}
