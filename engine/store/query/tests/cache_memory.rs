//! Tests that the catalog cache is charged what it allocates, and frees all of it when it is idle.

use curia_budget::{Budget, Kind};
use curia_fsm::catalog::{RegisterRequest, register};
use curia_query::{
    CatalogCache, ShardQuery,
    catalog::{EndpointsQuery, InventoryQuery},
};
use curia_state::{
    Store,
    records::{Check, Service},
};
use curia_testkit::counting::{self, Counting};
use wire::Index;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

struct Counted {
    store: Store,
    cache: CatalogCache,
    budget: Budget,
    live_bytes: isize,
}

impl Counted {
    fn new() -> Self {
        let budget = Budget::default();
        Self {
            store: Store::new(),
            cache: CatalogCache::new(&budget),
            budget,
            live_bytes: 0,
        }
    }

    /// Registers an instance, and a check of its node with this output.
    fn register(&mut self, node: usize, service: usize, output: usize) {
        let request = RegisterRequest {
            node: format!("ip-10-0-0-{node}.eu-central-1.compute.internal"),
            address: "10.0.0.1".into(),
            service: Some(Service {
                service: service.to_string(),
                tags: vec![format!("tag-{}", node % 100)],
                ..Service::default()
            }),
            check: Some(Check {
                name: "load".into(),
                output: output.to_string(),
                ..Check::default()
            }),
            ..RegisterRequest::default()
        };
        let mut txn = self.store.begin();
        register(&mut txn, Index(1), &request).unwrap();
        let (count, ()) = counting::counted(|| {
            self.cache.changed(txn.changes());
            self.cache.applied(txn.tables());
        });
        self.live_bytes += count.live;
        txn.commit();
    }

    fn read(&mut self, encoded: &[u8]) {
        let (count, ()) = counting::counted(|| {
            let query = ShardQuery::decode(encoded).unwrap();
            drop(
                self.cache
                    .begin(encoded, query, self.store.tables())
                    .unwrap()
                    .whole(),
            );
        });
        self.live_bytes += count.live;
    }

    #[track_caller]
    fn compare(&self) {
        let ratio = self.budget.used_bytes(Kind::Views) as f64 / self.live_bytes as f64;
        // The count leaves out the allocator's rounding.
        assert!((1.0..1.7).contains(&ratio), "{ratio}");
    }

    fn expire(mut self) {
        let (count, _) =
            counting::counted(|| [0, u64::MAX / 2].map(|now_ns| self.cache.trim(now_ns)));
        assert_eq!(self.budget.used_bytes(Kind::Views), 0);
        assert!(
            self.live_bytes + count.live < 4096,
            "{} and {count:?}",
            self.live_bytes
        );
    }
}

#[test]
fn small_results_and_their_logs() {
    let mut counted = Counted::new();
    for service in 0..200 {
        (0..2).for_each(|node| counted.register(node, service, 0));
        let query = EndpointsQuery {
            service: service.to_string(),
            connect: false,
        };
        counted.read(&query.encode());
    }
    for output in 1..300 {
        counted.compare();
        counted.register(output % 2, 0, output);
    }
    counted.expire();
}

#[test]
fn the_blocks_of_a_large_service() {
    let mut counted = Counted::new();
    (0..2000).for_each(|node| counted.register(node, 0, 0));
    for output in 1..4 {
        counted.read(&InventoryQuery::ServiceSummaries { is_brief: true }.encode());
        counted.compare();
        counted.register(output * 300, 0, output);
    }
    counted.expire();
}
