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

use super::{changes::CHANGES_MIN, job::STEP_WORK, *};
use crate::{
    CatalogQuery,
    catalog::tests::{
        ask, node,
        properties::{command, questions},
        service, with_check, with_service,
    },
    catalog::{
        About, EndpointsQuery, InventoryQuery, InventoryRow, address_filter,
        inventory::EXCERPT_BYTES_MAX,
    },
    prepared::{Definition, Execution},
    shared::{Listing, Row, Selection},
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
        self.cache.applied(self.fsm.store().tables());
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
        budget_bytes in prop::sample::select(&[usize::MAX, 64 << 10, 2 << 10][..]),
    ) {
        let mut cached = Cached::new();
        cached.cache = CatalogCache::new(&Budget::new(budget_bytes));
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
    fn the_cached_results_for_summaries_and_dns_are_the_uncached_results(
        steps in prop::collection::vec((varied_command(), any::<u8>()), 1..40),
    ) {
        let mut cached = Cached::new();
        for (op, reads) in steps {
            cached.apply(&op);
            for (_, encoded) in internal_queries().iter().enumerate().filter(|(at, _)| reads >> at & 1 == 1) {
                let uncached = ShardQuery::decode(encoded).unwrap().begin(cached.fsm.store().tables());
                prop_assert!(read_encoded(&cached, encoded) == uncached.unwrap().whole(), "{:?}", encoded);
            }
        }
    }
}

/// The queries with cached results that only servers send.
fn internal_queries() -> Vec<Bytes> {
    let summaries = [true, false].map(|is_brief| InventoryQuery::ServiceSummaries { is_brief });
    let inventories = [
        InventoryQuery::Brief,
        InventoryQuery::Full,
        InventoryQuery::NodeSummaries,
    ];
    let service = || "web".to_owned();
    let endpoints = [true, false].map(|connect| {
        EndpointsQuery {
            service: service(),
            connect,
        }
        .encode()
    });
    let lists = summaries.into_iter().chain(inventories);
    lists.map(InventoryQuery::encode).chain(endpoints).collect()
}

fn read_encoded(cached: &Cached, encoded: &[u8]) -> Vec<u8> {
    let (query, tables) = (
        ShardQuery::decode(encoded).unwrap(),
        cached.fsm.store().tables(),
    );
    cached.cache.begin(encoded, query, tables).unwrap().whole()
}

fn inventory(cached: &Cached) -> Vec<u8> {
    read_encoded(cached, &InventoryQuery::Brief.encode())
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
        .chain(internal_queries())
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
        cache.applied(store.tables());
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
    for number in 0..=CHANGES_MIN {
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
fn a_cached_result_is_rendered_again_once_its_log_has_passed() {
    for (over, outcome) in [(0, "update"), (1, "miss")] {
        let mut cached = Cached::web(2, 0);
        cached.read(&health());
        // The request's service and check are in one run, and count as one change.
        (0..CHANGES_MIN + over).for_each(|n| cached.register(instance(n % 2, "web", n + 1)));
        assert_eq!(cached.read(&health()), outcome);
    }
}

#[test]
fn other_services_and_missing_names_cost_a_cached_result_nothing() {
    let mut cached = Cached::web(3, 0);
    cached.read(&health());
    for number in 0..2 * CHANGES_MIN {
        cached.register(instance(number % 5, "db", number + 1));
        cached.read(&ask(About::Health(service(&format!("gone-{number}")))));
    }
    assert_eq!(cached.cache.stats().entries, 1);
    assert_eq!(work_of(|| cached.begin(&health())), 0);
}

#[test]
fn a_filtered_list_of_names_and_a_summary_follow_the_changed_services() {
    let mut cached = Cached::new();
    (0..400).for_each(|n| cached.register(instance(n, &format!("s{}", n % 40), 0)));
    let mut filtered = ask(About::Services);
    filtered.narrow.filter = "Address != nowhere".into();
    let summaries = InventoryQuery::ServiceSummaries { is_brief: true };
    for (round, encoded) in [RecordQuery::Catalog(filtered).encode(), summaries.encode()]
        .iter()
        .enumerate()
    {
        let whole = work_of(|| read_encoded(&cached, encoded));
        let mut moved = instance(7, "s7", round + 1);
        moved.address = format!("10.0.0.{}", round + 7);
        cached.register(moved);
        let update = work_of(|| read_encoded(&cached, encoded));
        assert!((1..whole / 10).contains(&update), "{update} of {whole}");
    }
}

const OUTPUT_BYTES: usize = 10_000;

/// The service `web` with about 100 KB of rows, under a budget of which cached results may take half.
fn limited(budget_bytes: usize) -> (Cached, Budget) {
    let (mut cached, budget) = (Cached::web(10, OUTPUT_BYTES), Budget::new(budget_bytes));
    cached.cache = CatalogCache::new(&budget);
    (cached, budget)
}

#[test]
fn a_cached_result_beyond_its_share_is_rendered_once_for_those_who_wait_together() {
    let (cached, budget) = limited(16 * OUTPUT_BYTES);
    let [first, second] = [(); 2].map(|()| cached.begin(&health()));
    let first = listing(first).unwrap();
    assert_eq!(address_of(second), first.row(0).text.as_ptr());
    drop(first);
    assert_eq!(
        (cached.cache.stats().entries, budget.used_bytes(Kind::Views)),
        (0, 0)
    );
}

#[test]
fn a_result_beyond_the_budget_is_streamed() {
    let (mut cached, budget) = limited(6 * OUTPUT_BYTES);
    let [first, second] = [(); 2].map(|()| cached.begin(&health()));
    assert!(listing(first).is_none());
    assert!(second.whole() == cached.uncached(&health()));
    assert!(budget.used_bytes(Kind::Views) < OUTPUT_BYTES);
    // Later readers get the first slice at once.
    assert!(!cached.begin(&health()).text.is_empty());

    budget.set_bytes(80 * OUTPUT_BYTES);
    for (now_ns, is_shared) in [(0, false), (UNFIT_NS_MAX - 1, false), (UNFIT_NS_MAX, true)] {
        cached.cache.trim(now_ns);
        assert_eq!(listing(cached.begin(&health())).is_some(), is_shared);
    }
}

#[test]
fn the_least_recently_used_cached_result_is_evicted_and_an_idle_one_dropped() {
    let numbered = |number: usize| {
        let mut question = health();
        question.narrow.filter = format!("Service.Port != {}", number + 1);
        question
    };
    let (mut cached, budget) = limited(80 * OUTPUT_BYTES);
    let outcomes = [0, 1, 2, 0, 3, 0, 1].map(|n| cached.read(&numbered(n)));
    assert_eq!(
        outcomes,
        ["miss", "miss", "miss", "hit", "miss", "hit", "miss"]
    );

    cached.cache.trim(0);
    let second_copy = budget.charge(Kind::SecondCopy, 65 * OUTPUT_BYTES);
    cached.cache.trim(IDLE_NS_MAX - 1);
    assert_eq!(cached.cache.stats().entries, 1);
    drop(second_copy);
    cached.cache.trim(IDLE_NS_MAX);
    assert_eq!(budget.used_bytes(Kind::Views), 0);
}

#[test]
fn a_change_of_one_instance_counts_one_block_of_its_service() {
    // Blocks have two instances here. With many tags, an instance costs much more than a block's sum.
    let heavy = |number, tag: &str| {
        let mut request = instance(number, "web", 0);
        request.service.as_mut().unwrap().tags = vec![tag.to_owned(); 400];
        request
    };
    let mut cached = Cached::new();
    (0..100).for_each(|number| cached.register(heavy(number, "t")));
    let summaries = InventoryQuery::ServiceSummaries { is_brief: true };
    for encoded in [
        summaries.encode(),
        RecordQuery::Catalog(ask(About::Services)).encode(),
    ] {
        let whole = work_of(|| read_encoded(&cached, &encoded));
        let [_, update] = ["u", "v"].map(|tag| {
            cached.register(heavy(50, tag));
            work_of(|| read_encoded(&cached, &encoded))
        });
        assert!((1..whole / 10).contains(&update), "{update} of {whole}");
    }
}

#[test]
fn a_change_renders_only_its_node_of_the_full_inventory() {
    let mut cached = Cached::web(200, 0);
    let encoded = InventoryQuery::Full.encode();
    let whole = work_of(|| read_encoded(&cached, &encoded));
    cached.register(instance(50, "web", 1));
    let update = work_of(|| read_encoded(&cached, &encoded));
    assert!((1..whole / 4).contains(&update), "{update} of {whole}");
}

/// Filters a cached result with a selection.
fn selected(
    cached: &Cached,
    selection: &mut Selection,
    keeps: impl FnMut(Row<'_>) -> bool,
) -> Option<Bytes> {
    let mut rows = listing(cached.begin(&health()))?;
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let hidden = Box::pin(selection.apply(&mut rows, keeps, async || ()))
        .as_mut()
        .poll(&mut context);
    matches!(hidden, std::task::Poll::Ready(Some(_))).then(|| rows.into_text())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    #[test]
    fn blocks_and_selections_follow_a_service_on_many_nodes(
        steps in prop::collection::vec((0..24usize, 0..6usize, any::<bool>()), 1..60),
        visible in any::<u32>(),
    ) {
        let mut cached = Cached::web(25, 0);
        let mut selection = Selection::default();
        let keeps = |row: Row<'_>| visible >> row.node[1..].parse::<u32>().unwrap() & 1 == 1;
        for (number, change, reads) in steps {
            let name = format!("n{number:05}");
            cached.apply(&match change {
                0 => RecordOp::Register(with_check(node(&name), "alive", "", "critical")),
                1 => RecordOp::Register(with_service(node(&name), "second", "web", &[&name])),
                2 => RecordOp::Register(with_service(node(&name), "web", "WEB", &[])),
                3 => RecordOp::Register(instance(number, "web", 1)),
                _ => RecordOp::Deregister(DeregisterRequest { node: name, ..Default::default() }),
            });
            if reads {
                let query = InventoryQuery::ServiceSummaries { is_brief: false };
                let uncached = query.begin(cached.fsm.store().tables()).unwrap().whole();
                prop_assert!(read_encoded(&cached, &query.encode()) == uncached);
                cached.read(&ask(About::Services));
                let mut expected = listing(cached.begin(&health())).unwrap();
                expected.retain(keeps);
                prop_assert_eq!(selected(&cached, &mut selection, keeps), Some(expected.into_text()));
            }
        }
    }
}

#[test]
fn a_selection_filters_only_changed_chunks_and_copies_nothing_without_room() {
    let mut cached = Cached::web(100, 0);
    let mut selection = Selection::default();
    let mut is_kept = false;
    let mut filtered = |cached: &Cached, selection: &mut Selection| {
        let mut rows = 0;
        let text = selected(cached, selection, |_| {
            rows += 1;
            is_kept = !is_kept;
            is_kept
        });
        text.map(|_| rows)
    };
    assert_eq!(filtered(&cached, &mut selection), Some(100));
    assert_eq!(filtered(&cached, &mut selection), Some(0));
    cached.register(instance(50, "web", 1));
    assert!(matches!(filtered(&cached, &mut selection), Some(1..10)));
    cached.cache.budget().set_bytes(1);
    assert_eq!(filtered(&cached, &mut Selection::default()), None);
}

#[test]
fn growing_logs_evict_results_at_once() {
    let (mut cached, budget) = limited(20 * OUTPUT_BYTES);
    for name in (0..20).map(|it| format!("s{it}")) {
        (0..2).for_each(|number| cached.register(instance(number, &name, 0)));
        cached.read(&ask(About::Service(service(&name))));
    }
    assert_eq!(cached.cache.stats().entries, 20);
    for round in 0..CHANGES_MIN {
        let status = ["passing", "warning"][round / 2 % 2];
        cached.register(with_check(
            node(&format!("n{:05}", round % 2)),
            "load",
            "",
            status,
        ));
        assert!(budget.has_room(Kind::Views));
    }
    assert!(cached.cache.stats().entries < 10);
}

#[test]
fn changes_of_nodes_and_of_their_agents_are_named_up_to_changed_nodes_max() {
    let mut cached = Cached::web(1, 0);
    assert_eq!(cached.cache.take_changed_nodes(), None);
    for (request, changes) in [
        (instance(0, "db", 1), false),
        (with_check(node("n00000"), "load", "", "critical"), false),
        (
            with_check(node("n00000"), "SerfHealth", "", "passing"),
            true,
        ),
        (instance(0, "consul", 0), true),
    ] {
        cached.register(request);
        let names = changes.then(|| "n00000".to_owned()).into_iter().collect();
        assert_eq!(cached.cache.take_changed_nodes(), Some(names));
    }
    let max = super::changed_nodes::CHANGED_NODES_MAX;
    for (count, named) in [(max, Some(max)), (max + 1, None)] {
        for number in 0..count {
            cached.register(node(&format!("n{count}-{number}")));
        }
        assert_eq!(cached.cache.take_changed_nodes().map(|it| it.len()), named);
    }
    cached.cache.replaced();
    assert_eq!(cached.cache.take_changed_nodes(), None);
}
