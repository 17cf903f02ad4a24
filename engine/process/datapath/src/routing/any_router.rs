//! One gateway type for servers and client agents, so that the HTTP API is compiled once. It only delegates.

use std::sync::Arc;

use bytes::Bytes;
use curia_fsm::replication::Kind;
use curia_gateway::{
    Answer, ClusterRequests, ClusterView, Contacts, GotKey, Written, auth::AccessState,
    txn_answer::TxnAnswer,
};
use curia_membership::{
    clients::{ClientNodes, Standing},
    operator::Operation,
};
use curia_query::acl::Resolved;
use either::Either;
use wire::{ClusterStatus, Failure, Index, PeerSet, Query, ReadMode, ShardId};

use super::{client_router::ClientRouter, process::Process, router::Router};
use crate::reply::rows::Rows;

/// The [`Gateway`](curia_gateway::Gateway) of this agent, chosen at its start.
#[derive(Clone)]
pub enum AnyRouter {
    /// On a server.
    Server(Router),
    /// On a client agent.
    Client(ClientRouter),
}

/// Defines methods that call their namesakes in the variant.
macro_rules! delegate {
    ($($vis:vis fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        $vis fn $name(&self, $($argument: $type),*) -> $result {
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
        pub(super) fn process() -> &Process;
    }
}

impl ClusterRequests for AnyRouter {
    type Rows = Rows;

    delegate! {
        fn get_here(key: Bytes, mode: ReadMode, done: GotKey) -> ();
    }

    delegate! {
        async fn write(shard: ShardId, command: Bytes) -> Result<Written, Failure>;
        async fn record(command: Bytes) -> Result<Written, Failure>;
        async fn sync(command: Bytes, tokens: Vec<String>) -> Result<Written, Failure>;
        async fn record_with_answer(command: Bytes) -> Result<(Index, Bytes), Failure>;
        async fn txn(command: Bytes) -> Result<(Index, TxnAnswer), Failure>;
        async fn read(query: Query) -> Result<Answer<Rows>, Failure>;
        async fn read_shard(shard: ShardId, query: Query) -> Result<Answer<Rows>, Failure>;
        async fn operate(operation: Operation) -> Result<Bytes, Failure>;
        async fn access_state(kind: Kind) -> Result<AccessState, Failure>;
        async fn resolve_in_primary(secret: &str) -> Option<Resolved>;
        async fn is_unconfirmed_copy(secret: &str) -> bool;
    }
}

impl ClusterView for AnyRouter {
    delegate! {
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
    }
}
