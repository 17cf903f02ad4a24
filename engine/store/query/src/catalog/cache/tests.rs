//! Tests of the catalog cache: its results are the uncached ones, it shares them, and it keeps its limits.

use curia_fsm::{
    Fsm,
    catalog::{DeregisterRequest, RegisterRequest},
    records::RecordOp,
};
use curia_state::{
    Store,
    records::{Coord, Coordinate},
    schema::Coordinates,
};
use proptest::prelude::*;
use wire::{Index, Term};

use super::{
    changes::{CHANGES_MAX, NODE_SERVICES_MAX},
    entries::{CACHE_BYTES_MAX, CACHE_ENTRIES_MAX},
    job::STEP_WORK,
    *,
};
use crate::{
    CatalogQuery,
    catalog::tests::{
        ask, node,
        properties::{command, questions},
        service, with_check, with_service,
    },
    catalog::{About, InventoryRow, address_filter, inventory::EXCERPT_BYTES_MAX},
    prepared::{Definition, Execution},
    shared::{Listing, RESULT_BYTES_MAX},
    work,
};

/// A state and its cache.
struct Cached {
    fsm: Fsm,
    cache: CatalogCache,
}

impl Cached {
    fn new() -> Self {
        let fsm = Fsm::new();
        let cache = CatalogCache::default();
        Self { fsm, cache }
    }

    /// The service `web` on so many nodes, each with a check that has this much output.
    fn web(nodes: usize, output_bytes: usize) -> Self {
        let mut cached = Self::new();
        (0..nodes).for_each(|number| cached.register(instance(number, "web", output_bytes)));
        cached
    }

    fn apply(&mut self, op: &RecordOp) {
        let run = [(Index(self.fsm.applied().0.0 + 1), Term(1), op.encode())];
        let mut changed = |_, changes: &[Change]| self.cache.changed(changes);
        self.fsm
            .apply_run_watched(&run, &mut Vec::new(), Some(&mut changed))
            .unwrap();
    }

    fn register(&mut self, request: RegisterRequest) {
        self.apply(&RecordOp::Register(request));
    }

    fn begin(&self, question: &CatalogQuery) -> Document {
        begin(&self.cache, question, self.fsm.store().tables())
    }

    fn uncached(&self, question: &CatalogQuery) -> Vec<u8> {
        question.answer(self.fsm.store().tables())
    }

    /// Reads, compares with the uncached result, and returns the counter that rose.
    fn read(&self, question: &CatalogQuery) -> &'static str {
        let before = self.cache.stats();
        assert!(self.begin(question).whole() == self.uncached(question));
        let after = self.cache.stats();
        match (after.hits - before.hits, after.updates - before.updates) {
            (1, 0) => "hit",
            (0, 1) => "update",
            _ => "miss",
        }
    }
}

fn begin(cache: &CatalogCache, question: &CatalogQuery, tables: &Tables) -> Document {
    let encoded = RecordQuery::Catalog(question.clone()).encode();
    cache
        .begin(&encoded, ShardQuery::decode(&encoded).unwrap(), tables)
        .unwrap()
}

/// The shared rows of a document; `None` if it is streamed.
fn listing(document: Document) -> Option<Listing> {
    let mut rest = document.rest?;
    while rest.is_pending() {
        assert_eq!(rest.next_piece(), (Bytes::new(), true));
    }
    rest.listing().cloned()
}

/// Where the first row of a document is in memory.
fn address_of(document: Document) -> *const u8 {
    listing(document).unwrap().row(0).text.as_ptr()
}

fn work_of<T>(task: impl FnOnce() -> T) -> u64 {
    let before = work::spent();
    task();
    work::spent() - before
}

fn instance(number: usize, name: &str, output_bytes: usize) -> RegisterRequest {
    let request = with_service(node(&format!("n{number:05}")), name, name, &["t"]);
    let mut request = with_check(request, name, name, "passing");
    request.check.as_mut().unwrap().output = "x".repeat(output_bytes);
    request
}

fn health() -> CatalogQuery {
    ask(About::Health(service("web")))
}

/// The queries of the wake-up tests, and the same with a filter and with an order.
fn all_questions() -> Vec<CatalogQuery> {
    let mut all = questions();
    for mut question in questions() {
        question.narrow.near = "b".into();
        all.push(question.clone());
        question.narrow.near.clear();
        for filter in ["Checks.Status == passing", "Port == 1", "ServicePort == 1"] {
            question.narrow.filter = filter.into();
            all.extend(question.check().is_ok().then(|| question.clone()));
        }
    }
    all
}

/// Commands on more nodes, in either case, and with tags.
fn varied_command() -> impl Strategy<Value = RecordOp> {
    let nodes = prop::sample::select(&["a", "A", "aa", "b", "C", "É", "é"][..]);
    let tags = prop::collection::vec("[xy<]", 0..3);
    (command(), nodes, tags).prop_map(|(mut op, node, tags)| {
        match &mut op {
            RecordOp::Register(request) => {
                request.node = node.into();
                if let Some(service) = &mut request.service {
                    if tags.len() == 2 {
                        service.service.make_ascii_uppercase();
                        service.id.make_ascii_uppercase();
                    }
                    service.tags = tags;
                }
            }
            RecordOp::Deregister(request) => request.node = node.into(),
            _ => {}
        }
        op
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]
    /// After each command a random subset of the queries is read. Some readers finish only after later commands.
    #[test]
    fn cached_results_are_the_uncached_ones(
        steps in prop::collection::vec((varied_command(), any::<u64>(), any::<u64>()), 1..40),
    ) {
        let mut cached = Cached::new();
        let questions = all_questions();
        let mut readers = Vec::new();
        for (op, reads, finishes) in steps {
            cached.apply(&op);
            let is_set = |bits: u64, at: usize| bits >> (at % 64) & 1 == 1;
            for (at, question) in questions.iter().enumerate().filter(|(at, _)| is_set(reads, *at)) {
                readers.push((at, cached.begin(question), cached.uncached(question)));
            }
            for (at, document, expected) in readers.extract_if(.., |reader| is_set(finishes, reader.0)) {
                let text = String::from_utf8(document.whole()).unwrap();
                prop_assert_eq!(text, String::from_utf8(expected).unwrap(), "{:?}", questions[at]);
            }
        }
    }

    #[test]
    fn the_cached_inventory_is_the_uncached_one(
        steps in prop::collection::vec((varied_command(), any::<bool>()), 1..40),
    ) {
        let mut cached = Cached::new();
        for (op, reads) in steps {
            cached.apply(&op);
            if reads {
                let uncached = InventoryQuery::Brief.begin(cached.fsm.store().tables());
                prop_assert!(inventory(&cached) == uncached.unwrap().whole());
            }
        }
    }
}

fn inventory(cached: &Cached) -> Vec<u8> {
    let (encoded, tables) = (InventoryQuery::Brief.encode(), cached.fsm.store().tables());
    let query = ShardQuery::decode(&encoded).unwrap();
    let document = cached.cache.begin(&encoded, query, tables);
    document.unwrap().whole()
}

#[test]
fn a_failing_check_updates_one_node_of_the_inventory_and_is_cut_at_excerpt_bytes_max() {
    let mut cached = Cached::web(100, 0);
    let whole = work_of(|| inventory(&cached));
    let mut failing = with_check(node("n00007"), "alive", "", "critical");
    failing.check.as_mut().unwrap().output = "€".repeat(EXCERPT_BYTES_MAX);
    cached.register(failing);
    let mut text = Vec::new();
    assert!(work_of(|| text = inventory(&cached)) < whole / 4);
    let rows: Vec<InventoryRow<'_, serde_json::Value>> = serde_json::from_slice(&text).unwrap();
    let InventoryRow::Node(_, _, health, _) = &rows[2 * 7] else {
        panic!("each node has two rows");
    };
    let output = &health.1.as_ref().unwrap().output;
    assert_eq!(*output, "€".repeat(EXCERPT_BYTES_MAX / 3));
}

#[test]
fn unrelated_changes_keep_the_text_and_related_ones_update_it() {
    let mut cached = Cached::web(5, 0);
    assert_eq!(cached.read(&health()), "miss");
    let first = listing(cached.begin(&health())).unwrap();
    cached.register(instance(2, "db", 0));
    cached.register(instance(9, "db", 0));
    assert_eq!(
        address_of(cached.begin(&health())),
        first.row(0).text.as_ptr()
    );
    for number in [2, 7] {
        cached.register(instance(number, "web", 1));
        assert_eq!(cached.read(&health()), "update");
        assert_eq!(cached.read(&health()), "hit");
    }
}

#[test]
fn concurrent_readers_share_one_rendering() {
    let cached = Cached::web(9, 0);
    let [first, second] = [(); 2].map(|()| cached.begin(&health()));
    assert_eq!(address_of(second), address_of(first));
    assert_eq!(cached.cache.stats().misses, 1);
}

#[test]
fn a_result_that_changes_during_its_rendering_is_rendered_once() {
    let mut cached = Cached::web(100, 0);
    let whole = work_of(|| cached.uncached(&health()));
    let mut readers = Vec::new();
    for number in 0..10 {
        cached.register(instance(number * 9, "web", 1));
        readers.push((cached.begin(&health()), cached.uncached(&health())));
    }
    let finish = |(document, expected): (Document, Vec<u8>)| assert!(document.whole() == expected);
    assert!(work_of(|| readers.into_iter().rev().for_each(finish)) < whole * 3 / 2);
    assert_eq!(cached.read(&health()), "hit");
}

#[test]
fn no_step_of_any_query_grows_with_the_catalog() {
    let mut cached = Cached::web(100, 0);
    (0..100).for_each(|id| cached.register(with_service(node("a"), &id.to_string(), "web", &[])));
    let questions = all_questions().into_iter().map(RecordQuery::Catalog);
    let all: Vec<_> = questions
        .map(|it| it.encode())
        .chain([execution(0, 0)])
        .chain([InventoryQuery::Brief, InventoryQuery::Full].map(InventoryQuery::encode))
        .collect();
    for output_bytes in 1..3 {
        (0..50).for_each(|number| cached.register(instance(number, "web", output_bytes)));
        for encoded in &all {
            let (tables, mut rest) = (cached.fsm.store().tables(), None);
            let question = ShardQuery::decode(encoded).unwrap();
            let begin = || cached.cache.begin(encoded, question.clone(), tables);
            let mut longest = work_of(|| rest = begin().unwrap().rest);
            while rest.is_some() {
                longest = longest.max(work_of(|| rest.take_if(|it| !it.next_piece().1)));
            }
            assert!(longest <= 5 * STEP_WORK, "{longest}: {question:?}");
        }
    }
}

fn execution(seed: u64, limit: u64) -> Bytes {
    let mut query = Definition::default();
    query.service.service = "web".into();
    query.service.near = "n00003".into();
    let how = Execution {
        seed,
        limit,
        ..Execution::default()
    };
    WanQuery::Execute(Box::new((query, how))).encode()
}

#[test]
fn executions_share_their_rows_and_draw_their_own() {
    let mut cached = Cached::web(6, 0);
    let mut drawn = std::collections::BTreeSet::new();
    for seed in 0..60 {
        let encoded = execution(seed, 2);
        let question = ShardQuery::decode(&encoded).unwrap();
        let document = (cached.cache).begin(&encoded, question, cached.fsm.store().tables());
        let two = listing(document.unwrap()).unwrap();
        assert_eq!((two.len(), two.row(0).node), (2, "n00003"));
        match seed {
            0 => cached.register(with_check(node("n00001"), "alive", "", "critical")),
            _ => drop(drawn.insert(two.row(1).node.to_owned())),
        }
    }
    assert!(drawn.iter().eq(["n00000", "n00002", "n00004", "n00005"]));
    let stats = cached.cache.stats();
    assert_eq!((stats.misses, stats.updates), (1, 1));
}

#[test]
fn a_reverse_lookup_finds_every_spelling_without_a_scan() {
    let mut cached = Cached::web(100, 0);
    let addresses = [
        "10.1.2.3",
        "::FFFF:a01:203",
        "2001:db8::1",
        "2001:0DB8:0:0::01",
    ];
    for (number, address) in addresses.into_iter().enumerate() {
        for name in ["Web", "db"] {
            let mut request = instance(number, name, 0);
            request.address = address.into();
            request.service.as_mut().unwrap().address = address.into();
            cached.register(request);
        }
    }
    for (ip, count) in [
        ("10.1.2.3", 2),
        ("2001:db8::1", 2),
        ("192.0.2.1", 0),
        ("::", 0),
    ] {
        for (about, field) in [
            (About::Nodes, "Address"),
            (About::Services, "ServiceAddress"),
            (About::Service(service("web")), "ServiceAddress"),
        ] {
            let mut question = ask(about);
            question.narrow.filter = address_filter(field, ip.parse().unwrap());
            assert!(work_of(|| cached.begin(&question).whole()) < 20);
            assert_eq!(
                listing(cached.begin(&question)).map_or(0, |it| it.len()),
                count
            );
            let indexed = cached.uncached(&question);
            // The same expression, which is no longer recognised.
            question.narrow.filter.push(' ');
            assert_eq!(indexed, cached.uncached(&question));
        }
    }
}

#[test]
fn an_abandoned_rendering_is_not_kept() {
    let cached = Cached::web(9, 0);
    drop(cached.begin(&health()));
    assert_eq!(cached.read(&health()), "miss");
}

#[test]
fn nothing_survives_a_replaced_state() {
    let mut cached = Cached::web(9, 0);
    let (names, nodes) = (ask(About::Services), ask(About::Nodes));
    cached.read(&names);
    cached.read(&nodes);
    let (unfinished, expected) = (cached.begin(&health()), cached.uncached(&health()));
    let mut other = Cached::new();
    other.register(instance(0, "db", 0));
    cached.fsm = other.fsm;
    cached.cache.replaced();
    assert_eq!(unfinished.whole(), expected);
    let outcomes = [names, nodes, health()].map(|question| cached.read(&question));
    assert_eq!(outcomes, ["miss"; 3]);
}

#[test]
fn a_moved_node_changes_the_order_by_distance() {
    let mut store = Store::new();
    let mut cache = CatalogCache::default();
    let mut question = ask(About::Nodes);
    question.narrow.near = "a".into();
    let mut texts = Vec::new();
    for (name, at) in [("a", 0.0), ("b", 1.0), ("c", 2.0), ("b", 3.0)] {
        let coord = Coord {
            vec: vec![at],
            ..Coord::default()
        };
        let place = Coordinate {
            node: name.into(),
            segment: String::new(),
            coord,
        };
        let mut txn = store.begin();
        curia_fsm::catalog::register(&mut txn, Index(1), &node(name)).unwrap();
        txn.put_record::<Coordinates, _>(place).unwrap();
        cache.changed(txn.changes());
        txn.commit();
        texts.push(begin(&cache, &question, store.tables()).whole());
        assert_eq!(texts.last(), Some(&question.answer(store.tables())));
    }
    assert_ne!(texts[2], texts[3]);
}

#[test]
fn only_the_names_that_may_have_changed_are_rendered() {
    let mut cached = Cached::web(100, 0);
    let (names, long) = (ask(About::Services), "x".repeat(300_000));
    for name in ["a", "z"] {
        cached.register(with_service(node("long"), name, name, &[&long]));
    }
    assert_eq!(cached.read(&names), "miss");
    for number in 0..=CHANGES_MAX {
        let mut request = instance(0, "web", number);
        request.service.as_mut().unwrap().port = number as u64;
        cached.register(request);
    }
    assert_eq!(work_of(|| cached.begin(&names)), 0);
    cached.register(instance(200, "db", 0));
    assert!(work_of(|| cached.begin(&names).whole()) < 20);
    assert_eq!(cached.read(&names), "hit");
    cached.apply(&RecordOp::Deregister(DeregisterRequest {
        node: "n00200".into(),
        ..DeregisterRequest::default()
    }));
    assert_eq!(cached.read(&names), "update");
}

#[test]
fn a_result_is_rendered_again_beyond_the_limits_of_an_update() {
    let after = |requests: &mut dyn Iterator<Item = RegisterRequest>| {
        let mut cached = Cached::web(1, 0);
        cached.read(&health());
        requests.for_each(|request| cached.register(request));
        cached.read(&health())
    };
    for (over, outcome) in [(0, "update"), (1, "miss")] {
        let mut changes = (0..CHANGES_MAX + over).map(|n| instance(0, "web", n + 1));
        assert_eq!(after(&mut changes), outcome);
        let mut nodes = (0..UPDATE_OWNERS_MAX + over).map(|n| instance(n, "web", 1));
        assert_eq!(after(&mut nodes), outcome);
    }
}

const LONG_OUTPUT_BYTES: usize = 256 * 1024 - 2048;

#[test]
fn a_result_beyond_result_bytes_max_is_streamed() {
    let fitting = RESULT_BYTES_MAX / (256 * 1024);
    let mut cached = Cached::web(fitting, LONG_OUTPUT_BYTES);
    let first = address_of(cached.begin(&health()));
    assert_eq!(address_of(cached.begin(&health())), first);
    (fitting..fitting + 3).for_each(|n| cached.register(instance(n, "web", LONG_OUTPUT_BYTES)));
    cached.cache.replaced();
    let [first, second] = [(); 2].map(|()| cached.begin(&health()));
    assert!(listing(first).is_none());
    assert!(second.whole() == cached.uncached(&health()));
    assert_eq!(cached.cache.memory.bytes(), 0);
    // Later readers get the first slice at once.
    assert!(!cached.begin(&health()).text.is_empty());
}

#[test]
fn long_results_are_streamed_while_readers_hold_rows_bytes_max() {
    let cached = Cached::web(9, 0);
    let begun = cached.begin(&health());
    let mut held = crate::shared::RowsBuilder::counted(*b"[]", &cached.cache.memory);
    held.push(crate::shared::Row {
        node: "",
        service: "",
        text: &vec![0; 2 * CACHE_BYTES_MAX],
    });
    held.count_bytes();
    assert_eq!(begun.whole(), cached.uncached(&health()));
    assert_eq!([(); 2].map(|()| cached.read(&health())), ["miss", "miss"]);
    drop(held);
    assert_eq!([(); 2].map(|()| cached.read(&health())), ["miss", "hit"]);
}

#[test]
fn the_least_recently_used_results_are_evicted_at_both_limits() {
    let numbered = |number: usize| {
        let mut question = health();
        question.narrow.filter = format!("Service.Port != {}", number + 1);
        question
    };
    let by_bytes = (Cached::web(16, LONG_OUTPUT_BYTES), CACHE_BYTES_MAX >> 22);
    for (cached, fitting) in [(Cached::new(), CACHE_ENTRIES_MAX), by_bytes] {
        (0..fitting).for_each(|number| drop(cached.begin(&numbered(number)).whole()));
        assert_eq!(cached.read(&numbered(0)), "hit");
        assert_eq!(cached.read(&numbered(fitting)), "miss");
        let stats = cached.cache.stats();
        assert!(stats.entries == fitting && stats.bytes <= CACHE_BYTES_MAX);
        assert_eq!([0, 1].map(|n| cached.read(&numbered(n))), ["hit", "miss"]);
    }
}

#[test]
fn a_new_result_replaces_one_that_the_change_log_has_passed() {
    for (over, entries) in [(0, 2), (1, 1)] {
        let mut cached = Cached::web(1, 0);
        cached.read(&health());
        (0..CHANGES_MAX + over).for_each(|n| cached.register(instance(0, "web", n + 1)));
        cached.read(&ask(About::Health(service("db"))));
        assert_eq!(cached.cache.stats().entries, entries);
    }
}

#[test]
fn nodes_without_the_service_do_not_count_towards_update_owners_max() {
    let mut cached = Cached::web(1, 0);
    for (output_bytes, outcome) in [(0, "miss"), (1, "update")] {
        (1..=UPDATE_OWNERS_MAX + 1).for_each(|n| cached.register(instance(n, "db", output_bytes)));
        assert_eq!(cached.read(&health()), outcome);
    }
    // The names of this node are not all remembered.
    for number in 0..=NODE_SERVICES_MAX {
        let name = format!("a{number}");
        cached.register(with_service(node("n00000"), &name, &name, &[]));
    }
    cached.read(&health());
    cached.register(instance(0, "web", 1));
    assert_eq!(cached.read(&health()), "update");
}

#[test]
fn the_size_follows_the_memory_limit_and_outlasts_a_restore() {
    let mut cache = CatalogCache::default();
    for (limit, size) in [(0, CACHE_BYTES_MAX), (16 << 30, 512 << 20)] {
        cache.size_for(limit);
        cache.replaced();
        assert_eq!(cache.entries.borrow().bytes_max(), size);
    }
}
