//! One gateway type for servers and client agents, so that the HTTP API is compiled once.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use bytes::Bytes;
use curia_fsm::replication::Kind;
use curia_gateway::{
    AgentProcess, Answer, ClusterRequests, ClusterView, Contacts, Gateway, JoinError, ServerInfo,
    ServerRequests, Written, auth::AccessState, metrics::Meter,
};
use curia_membership::{
    clients::{ClientNodes, Standing},
    readiness::NotReady,
    status::ClientAgent,
};
use curia_query::acl::Resolved;
use curia_registry::request::{AgentReply, AgentRequest};
use either::Either;
use wire::{
    ClusterStatus, Failure, FailureKind, PeerSet, Query, ShardId, incarnation::Affiliation,
};

use super::{client_router::ClientRouter, process::Process, router::Router};
use crate::{driver::event_loop::EventLoop, reply::rows::Rows};

/// The [`Gateway`] of this agent, chosen at its start.
#[derive(Clone)]
pub enum AnyRouter {
    /// On a server.
    Server(Router),
    /// On a client agent.
    Client(ClientRouter),
}

/// Defines methods that call their namesakes in the variant.
macro_rules! delegate {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> $result {
            match self {
                Self::Server(router) => router.$name($($argument),*),
                Self::Client(router) => router.$name($($argument),*),
            }
        }
    )*};
    // An `async fn` would store its arguments twice, and an unboxed client's future would enlarge a server's.
    ($(async fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> impl Future<Output = $result> {
            match self {
                Self::Server(router) => Either::Left(router.$name($($argument),*)),
                Self::Client(router) => Either::Right(Box::pin(router.$name($($argument),*))),
            }
        }
    )*};
}

impl AnyRouter {
    delegate! {
        fn process() -> &Process;
    }
}

impl Gateway for AnyRouter {
    type Server = Router;

    fn server(&self) -> Result<&Router, Failure> {
        match self {
            Self::Server(router) => Ok(router),
            Self::Client(_) => {
                let why = "a client agent has no state of its own";
                Err(Failure::new(FailureKind::NotMember, why))
            }
        }
    }
}

impl ClusterRequests for AnyRouter {
    type Rows = Rows;

    delegate! {
        async fn read(query: Query) -> Result<Answer<Rows>, Failure>;
        async fn access_state(kind: Kind) -> Result<AccessState, Failure>;
        async fn resolve_in_primary(secret: &str) -> Option<Resolved>;
        async fn is_unconfirmed_copy(secret: &str) -> bool;
    }
}

impl ClusterView for AnyRouter {
    delegate! {
        fn info() -> ServerInfo;
        fn meter() -> Meter;
        fn shard_of(key: &[u8]) -> ShardId;
        fn status() -> ClusterStatus;
        fn shard_status(shard: ShardId) -> ClusterStatus;
        fn peer_set() -> PeerSet;
        fn standing() -> Standing;
        fn client_state() -> Option<AccessState>;
        fn client_nodes() -> Arc<ClientNodes>;
        fn contacts() -> Contacts;
        fn feature_level() -> u32;
        fn acl_index() -> u64;
        fn token_stamp(secret: &str) -> u64;
        fn is_behind() -> bool;
        fn is_replayed() -> bool;
        fn is_stalled() -> bool;
        fn is_outdated() -> bool;
        fn affiliation() -> Option<Affiliation>;
    }
}

impl AgentProcess for AnyRouter {
    async fn agent(&self, request: AgentRequest) -> AgentReply {
        self.process().calls.ask(request).await
    }

    async fn sync(&self, command: Bytes, tokens: Vec<String>) -> Result<Written, Failure> {
        match self {
            Self::Server(router) => router.record(command).await,
            Self::Client(router) => router.upstream().sync(command, tokens).await,
        }
    }

    async fn reload(&self) -> Result<curia_config::Changes, String> {
        self.process().control().reload().await
    }

    async fn join(&self, address: &str) -> Result<(), JoinError> {
        self.process().control().join(address.to_owned()).await
    }

    async fn leave(&self) -> Result<(), Failure> {
        self.process().control().leave().await
    }

    async fn readiness(&self) -> Result<(), NotReady> {
        let event_loop = &self.process().event_loop;
        if event_loop.status_cache.is_stopping() || event_loop.directory().is_leaving() {
            return Err(NotReady::Stopping);
        }
        match self {
            Self::Server(router) => router.readiness().await,
            Self::Client(router) => router.readiness(),
        }
    }

    async fn auto_encrypt_authority(&self) -> Option<String> {
        let channels = &self.process().event_loop.channels;
        let asked = channels.ask(0, |first: Rc<EventLoop>| {
            Box::pin(async move { first.peers.greeter().security.auto_encrypt_authority() })
        });
        asked.await?
    }

    async fn observe_client_agent(&self) -> Option<ClientAgent> {
        match self {
            Self::Server(_) => None,
            Self::Client(router) => Some(router.observe().await),
        }
    }

    fn metrics(&self) -> BTreeMap<String, f64> {
        self.process().metrics()
    }
}
