//! Benchmarks of renewals and of updates of checks, on three servers.

use curia_fsm::{
    catalog::RegisterRequest,
    records::RecordOp,
    sessions::{Renewals, SessionRequest, SessionVerb, next_end_ms, sessions_are_to_begin},
};
use curia_query::renewable::{Renewable, RenewableQuery};
use curia_shard::{ReadBody, Reply, Request, SnapshotConfig};
use curia_state::{
    records::{Check, Service, Session},
    schema::CHECKS_FAILING,
};
use wire::{QueryBody, ReadMode, Uuid};

use super::{
    BATCH,
    cluster::Cluster,
    kv::{body, read},
};
use crate::counters::{Measured, measure};

/// Each node has an instance with a check, and may have a session.
const NODES: usize = 2048;
const SERVICES: usize = 100;
/// Renewals that arrive together.
const RENEWED_TOGETHER: usize = 32;

/// Consecutive numbers are far apart in key order.
fn node(number: usize) -> String {
    format!("node-{:04}", number * 1237 % NODES)
}

fn session_id(number: usize) -> String {
    let scattered = (number as u128).wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835);
    Uuid(scattered.to_be_bytes()).to_string()
}

fn registration(number: usize, service: Option<Service>, status: &str) -> RecordOp {
    RecordOp::Register(RegisterRequest {
        datacenter: "dc1".into(),
        node: node(number),
        address: "10.0.0.1".into(),
        service,
        check: Some(Check {
            check_id: "service:web".into(),
            name: "Health of web".into(),
            status: status.into(),
            output: format!("HTTP GET /health: {status}"),
            service_id: "web".into(),
            ..Check::default()
        }),
        skip_node_update: true,
        ..RegisterRequest::default()
    })
}

/// Encodes, classifies and commits the commands, and lets the followers apply them.
fn write(cluster: &mut Cluster, ops: &[RecordOp]) {
    for batch in ops.chunks(BATCH as usize) {
        let requests = batch.iter().map(|op| Request::write(op.encode()));
        cluster.ask(requests, |reply| {
            assert!(matches!(reply, Reply::Written { ok: true, .. }))
        });
    }
    (0..2).for_each(|_| cluster.tick());
}

fn for_each_node<T>(make: impl Fn(usize) -> T) -> Vec<T> {
    (0..NODES).map(make).collect()
}

fn filled() -> Cluster {
    let mut cluster = Cluster::start(SnapshotConfig::default());
    let registrations = for_each_node(|number| {
        let service = Service {
            id: "web".into(),
            service: format!("web-{}", number % SERVICES),
            tags: vec!["http".into(), "v1".into()],
            ..Service::default()
        };
        registration(number, Some(service), "passing")
    });
    write(&mut cluster, &registrations);
    cluster
}

/// Changes the status and the output of each check.
pub fn check_update() -> Measured {
    let mut cluster = filled();
    let updates = for_each_node(|number| registration(number, None, "warning"));
    let measured = measure(NODES as u64, || write(&mut cluster, &updates));
    assert!(
        cluster
            .tables()
            .all(|it| it.checks.len_of(&CHECKS_FAILING) == NODES)
    );
    measured
}

/// Waits until all TTLs have started. Returns the first deadline, ms.
fn start_ttls(cluster: &mut Cluster) -> u64 {
    while cluster.tables().any(sessions_are_to_begin) {
        cluster.tick();
    }
    cluster
        .tables()
        .map(next_end_ms)
        .min()
        .flatten()
        .expect("a session")
}

/// Reads and renews each session, as the HTTP endpoint does, and starts its TTL.
pub fn renewal() -> Measured {
    let command = |op, session| RecordOp::Session(SessionRequest { op, session });
    let named = |number| Session {
        id: session_id(number),
        ..Session::default()
    };
    let creations = for_each_node(|number| {
        let session = Session {
            node: node(number),
            ttl: "10s".into(),
            ttl_ms: 10_000,
            node_checks: vec!["service:web".into()],
            ..named(number)
        };
        command(SessionVerb::Create, session)
    });
    let ids = for_each_node(session_id);
    let batches = || ids.chunks(RENEWED_TOGETHER).map(<[String]>::to_vec);
    let queries = Vec::from_iter(batches().map(RenewableQuery));
    let renewals = Vec::from_iter(batches().map(|ids| RecordOp::Renewals(Renewals { ids })));
    let mut cluster = filled();
    write(&mut cluster, &creations);
    let deadline_ms = start_ttls(&mut cluster);
    measure(NODES as u64, || {
        let reads = queries
            .iter()
            .map(|query| read(ReadMode::Stale, QueryBody::Record(query.encode())));
        cluster.ask(reads, |reply| {
            let ReadBody::Document(mut result) = body(reply) else {
                panic!("the lookup has no document");
            };
            assert!((0..RENEWED_TOGETHER).all(|_| Renewable::take(&mut result.text).is_some()));
        });
        write(&mut cluster, &renewals);
        assert!(start_ttls(&mut cluster) > deadline_ms);
    })
}
