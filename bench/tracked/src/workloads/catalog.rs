//! Benchmarks of catalog reads, from the query to its JSON, without any cache of answers.

use bytes::Bytes;
use curia_fsm::{Fsm, catalog::RegisterRequest, records::RecordOp};
use curia_query::{
    CatalogQuery, RecordQuery,
    catalog::{About, Instances, Narrow},
};
use curia_state::records::{Check, Service};
use serde::de::IgnoredAny;
use wire::{Index, Term};

use crate::counters::{Measured, measure};

/// Each node has an instance of `web`, and one of another service.
const NODES: usize = 200;
const OTHER_SERVICES: usize = 50;
/// The filter keeps the instances of one zone.
const ZONES: usize = 20;

fn register(number: usize, name: &str) -> Bytes {
    let node = format!("node-{number:04}");
    let check = |check_id: String, service_id: &str| Check {
        node: node.clone(),
        name: format!("Health of {check_id}"),
        check_id,
        status: "passing".into(),
        output: "HTTP GET /health: 200 OK".into(),
        service_id: service_id.into(),
        ..Check::default()
    };
    let request = RegisterRequest {
        datacenter: "dc1".into(),
        node: node.clone(),
        address: format!("10.0.{}.{}", number / 256, number % 256),
        node_meta: [("rack".into(), format!("r{}", number % 8))].into(),
        service: Some(Service {
            node: node.clone(),
            id: name.into(),
            service: name.into(),
            tags: vec!["http".into(), format!("v{}", number % 3)],
            meta: [("zone".into(), format!("z{}", number % ZONES))].into(),
            port: 8000,
            ..Service::default()
        }),
        checks: vec![
            check("node".into(), ""),
            check(format!("service:{name}"), name),
        ],
        ..RegisterRequest::default()
    };
    RecordOp::Register(request).encode()
}

/// Measures one query, and returns its JSON too.
fn read(about: About, filter: &str) -> (Measured, Vec<u8>) {
    let commands = (0..NODES).flat_map(|number| {
        let other = format!("service-{}", number % OTHER_SERVICES);
        [register(number, "web"), register(number, &other)]
    });
    let entry = |(index, command)| (Index(index), Term(1), command);
    let entries: Vec<_> = (1..).zip(commands).map(entry).collect();
    let mut fsm = Fsm::new();
    let applied = fsm.apply_run(&entries, &mut Vec::new());
    applied.expect("known commands");
    let narrow = Narrow {
        filter: filter.into(),
        ..Narrow::default()
    };
    let query = RecordQuery::Catalog(CatalogQuery { about, narrow });
    let mut json = Vec::new();
    let measured = measure(1, || {
        json = query.answer(fsm.store().tables()).expect("a list");
    });
    (measured, json)
}

fn passing(filter: &str, expected: usize) -> Measured {
    let instances = Instances {
        service: "web".into(),
        passing: true,
        ..Instances::default()
    };
    let (measured, json) = read(About::Health(instances), filter);
    let rows: Vec<IgnoredAny> = serde_json::from_slice(&json).expect("a JSON array");
    assert_eq!(rows.len(), expected);
    measured
}

/// `GET /v1/health/service/web?passing`.
pub fn health() -> Measured {
    passing("", NODES)
}

/// The same with a filter.
pub fn health_with_filter() -> Measured {
    passing(r#"Service.Meta.zone == "z7""#, NODES / ZONES)
}

/// `GET /v1/catalog/services`.
pub fn services() -> Measured {
    let (measured, json) = read(About::Services, "");
    let names: serde_json::Map<_, _> = serde_json::from_slice(&json).expect("a JSON object");
    assert_eq!(names.len(), OTHER_SERVICES + 1);
    measured
}
