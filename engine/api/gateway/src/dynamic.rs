//! A [`Gateway`] behind `dyn`, so that code which is not on a hot path is compiled once, in its own crate.
//!
//! Each request through it costs a virtual call and a boxed future.

use std::{collections::BTreeMap, pin::Pin, rc::Rc, sync::Arc};

use bytes::Bytes;
use curia_config::Changes;
use curia_fsm::replication::Kind;
use curia_membership::{
    clients::{ClientNodes, Standing},
    operator::Operation,
    readiness::NotReady,
    status::ClientAgent,
};
use curia_query::acl::Resolved;
use curia_registry::request::{AgentReply, AgentRequest};
use wire::{
    ClusterStatus, Failure, Index, KvRow, PeerSet, Query, ReadMode, ShardId,
    incarnation::Affiliation,
};

use crate::{
    AgentProcess, Answer, AnswerBody, ClusterRequests, ClusterView, Contacts, Gateway, GotKey,
    JoinError, RowBatch, RowStream, ServerInfo, ServerRequests, Written, auth::AccessState,
    metrics::Meter, txn_answer::TxnAnswer,
};

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

type Read = Result<Answer<DynRows>, Failure>;

/// Any [`Gateway`]. Cheap to clone.
#[derive(Clone)]
pub struct DynGateway(DynServer);

/// A [`DynGateway`] that is known to be a server.
#[derive(Clone)]
pub struct DynServer(Rc<dyn Object>);

/// Any [`RowStream`]. It copies the rows.
pub struct DynRows(Box<dyn RowsObject>);

impl DynGateway {
    /// Erases the type of `gateway`.
    pub fn new(gateway: impl Gateway) -> Self {
        Self(DynServer(Rc::new(gateway)))
    }

    fn object(&self) -> &dyn Object {
        self.0.object()
    }
}

impl DynServer {
    fn object(&self) -> &dyn Object {
        &*self.0
    }
}

/// Declares `Requests`, whose methods box the futures of their namesakes in the named traits.
macro_rules! requests {
    ($($trait:ident for |$gateway:ident| $receiver:expr => {
        $(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*
    })*) => {
        trait Requests {
            $($(fn $name<'a>(&'a self, $($argument: $type),*) -> Boxed<'a, $result>;)*)*
        }

        impl<G: Gateway> Requests for G {
            $($(fn $name<'a>(&'a self, $($argument: $type),*) -> Boxed<'a, $result> {
                let $gateway = self;
                Box::pin(async move { $trait::$name($receiver, $($argument),*).await })
            })*)*
        }
    };
}

requests! {
    ClusterRequests for |gateway| gateway => {
        fn access_state(kind: Kind) -> Result<AccessState, Failure>;
        fn resolve_in_primary(secret: &'a str) -> Option<Resolved>;
        fn is_unconfirmed_copy(secret: &'a str) -> bool;
    }
    ServerRequests for |gateway| gateway.server()? => {
        fn write(shard: ShardId, command: Bytes) -> Result<Written, Failure>;
        fn record(command: Bytes) -> Result<Written, Failure>;
        fn record_with_answer(command: Bytes) -> Result<(Index, Bytes), Failure>;
        fn txn(command: Bytes) -> Result<(Index, TxnAnswer), Failure>;
        fn operate(operation: Operation) -> Result<Bytes, Failure>;
    }
    AgentProcess for |gateway| gateway => {
        fn agent(request: AgentRequest) -> AgentReply;
        fn sync(command: Bytes, tokens: Vec<String>) -> Result<Written, Failure>;
        fn reload() -> Result<Changes, String>;
        fn join(address: &'a str) -> Result<(), JoinError>;
        fn leave() -> Result<(), Failure>;
        fn readiness() -> Result<(), NotReady>;
        fn auto_encrypt_authority() -> Option<String>;
        fn observe_client_agent() -> Option<ClientAgent>;
    }
}

/// [`Gateway`] in a dyn-compatible form.
trait Object: ClusterView + Requests {
    fn check_server(&self) -> Result<(), Failure>;
    fn read(&self, query: Query) -> Boxed<'_, Read>;
    fn read_shard(&self, shard: ShardId, query: Query) -> Boxed<'_, Read>;
    fn get_here(&self, key: Bytes, mode: ReadMode, done: GotKey);
    fn metrics(&self) -> BTreeMap<String, f64>;
}

impl<G: Gateway> Object for G {
    fn check_server(&self) -> Result<(), Failure> {
        self.server().map(|_| ())
    }

    fn read(&self, query: Query) -> Boxed<'_, Read> {
        Box::pin(async move { ClusterRequests::read(self, query).await.map(erase_rows) })
    }

    fn read_shard(&self, shard: ShardId, query: Query) -> Boxed<'_, Read> {
        Box::pin(async move {
            let answer = ServerRequests::read_shard(self.server()?, shard, query);
            answer.await.map(erase_rows)
        })
    }

    fn get_here(&self, key: Bytes, mode: ReadMode, done: GotKey) {
        match self.server() {
            Ok(server) => ServerRequests::get_here(server, key, mode, done),
            Err(_) => done(None),
        }
    }

    fn metrics(&self) -> BTreeMap<String, f64> {
        AgentProcess::metrics(self)
    }
}

/// Defines methods that call their namesakes in the [`Object`].
macro_rules! delegate {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> $result {
            self.object().$name($($argument),*)
        }
    )*};
    ($(async fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        async fn $name(&self, $($argument: $type),*) -> $result {
            self.object().$name($($argument),*).await
        }
    )*};
}

/// The body of [`ClusterRequests`], which both types implement.
macro_rules! cluster_requests {
    () => {
        type Rows = DynRows;

        // An `async fn` would keep room for the query in each blocking query's future.
        delegate! {
            fn read(query: Query) -> impl Future<Output = Read>;
        }
        delegate! {
            async fn access_state(kind: Kind) -> Result<AccessState, Failure>;
            async fn resolve_in_primary(secret: &str) -> Option<Resolved>;
            async fn is_unconfirmed_copy(secret: &str) -> bool;
        }
    };
}

impl Gateway for DynGateway {
    type Server = DynServer;

    fn server(&self) -> Result<&DynServer, Failure> {
        self.object().check_server().map(|()| &self.0)
    }
}

impl ClusterRequests for DynGateway {
    cluster_requests!();
}

impl ClusterRequests for DynServer {
    cluster_requests!();
}

impl ServerRequests for DynServer {
    delegate! {
        async fn write(shard: ShardId, command: Bytes) -> Result<Written, Failure>;
        async fn record(command: Bytes) -> Result<Written, Failure>;
        async fn record_with_answer(command: Bytes) -> Result<(Index, Bytes), Failure>;
        async fn txn(command: Bytes) -> Result<(Index, TxnAnswer), Failure>;
        async fn read_shard(shard: ShardId, query: Query) -> Read;
        async fn operate(operation: Operation) -> Result<Bytes, Failure>;
    }
    delegate! {
        fn get_here(key: Bytes, mode: ReadMode, done: GotKey) -> ();
    }
}

impl ClusterView for DynGateway {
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

impl AgentProcess for DynGateway {
    delegate! {
        async fn agent(request: AgentRequest) -> AgentReply;
        async fn sync(command: Bytes, tokens: Vec<String>) -> Result<Written, Failure>;
        async fn reload() -> Result<Changes, String>;
        async fn join(address: &str) -> Result<(), JoinError>;
        async fn leave() -> Result<(), Failure>;
        async fn readiness() -> Result<(), NotReady>;
        async fn auto_encrypt_authority() -> Option<String>;
        async fn observe_client_agent() -> Option<ClientAgent>;
    }
    delegate! {
        fn metrics() -> BTreeMap<String, f64>;
    }
}

/// [`RowStream`] in a dyn-compatible form.
trait RowsObject {
    fn next_rows(&mut self) -> Boxed<'_, Option<Result<Vec<KvRow>, Failure>>>;
}

impl<R: RowStream> RowsObject for R {
    fn next_rows(&mut self) -> Boxed<'_, Option<Result<Vec<KvRow>, Failure>>> {
        let copy = |batch: R::Batch| (0..batch.len()).map(|at| batch.to_row(at)).collect();
        Box::pin(async move { Some(self.next_batch().await?.map(copy)) })
    }
}

impl RowStream for DynRows {
    type Batch = Vec<KvRow>;

    async fn next_batch(&mut self) -> Option<Result<Vec<KvRow>, Failure>> {
        self.0.next_rows().await
    }
}

fn erase_rows(answer: Answer<impl RowStream>) -> Answer<DynRows> {
    Answer {
        index: answer.index,
        known_leader: answer.known_leader,
        last_contact_ms: answer.last_contact_ms,
        body: match answer.body {
            AnswerBody::Rows(rows) => AnswerBody::Rows(DynRows(Box::new(rows))),
            AnswerBody::Keys(keys) => AnswerBody::Keys(keys),
            AnswerBody::Count(count) => AnswerBody::Count(count),
            AnswerBody::Status(status) => AnswerBody::Status(status),
            AnswerBody::Txn(answer) => AnswerBody::Txn(answer),
            AnswerBody::Document(text) => AnswerBody::Document(text),
            AnswerBody::Changes(changes) => AnswerBody::Changes(changes),
        },
    }
}
