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
    changes::CHANGES_MAX,
    entries::{CACHE_BYTES_MAX, CACHE_ENTRIES_MAX, RESULT_BYTES_MAX},
    names::NAMES_BYTES_MAX,
    rendered::{UPDATE_BYTES_MAX, UPDATE_NODES_MAX, UPDATE_ROWS_MAX},
    *,
};
use crate::{
    RecordQuery,
    catalog::tests::{
        ask, node,
        properties::{command, questions},
        service, with_check, with_service,
    },
};

/// A state and its cache.
struct Cached {
    fsm: Fsm,
    cache: CatalogCache,
}

impl Cached {
    fn new() -> Self {
        let fsm = Fsm::new();
        let cache = CatalogCache::new(fsm.store().tables());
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
    cache.begin(&encoded, question.clone(), tables).unwrap()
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
    let nodes = prop::sample::select(&["a", "A", "aa", "b", "c"][..]);
    let tags = prop::collection::vec("[xy<]", 0..3);
    (command(), nodes, tags).prop_map(|(mut op, node, tags)| {
        match &mut op {
            RecordOp::Register(request) => {
                request.node = node.into();
                if let Some(service) = &mut request.service {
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
}

#[test]
fn unrelated_changes_keep_the_text_and_related_ones_update_it() {
    let mut cached = Cached::web(5, 0);
    assert_eq!(cached.read(&health()), "miss");
    let first = cached.begin(&health()).text;
    cached.register(instance(2, "db", 0));
    cached.register(instance(9, "db", 0));
    assert_eq!(cached.begin(&health()).text.as_ptr(), first.as_ptr());
    for number in [2, 7] {
        cached.register(instance(number, "web", 1));
        assert_eq!(cached.read(&health()), "update");
        assert_eq!(cached.read(&health()), "hit");
    }
}

#[test]
fn concurrent_readers_share_one_rendering() {
    let cached = Cached::web(9, 0);
    let mut rests = [(); 3].map(|()| cached.begin(&health()).rest.unwrap());
    let mut texts = Vec::new();
    for rest in &mut rests {
        let mut pieces = std::iter::repeat_with(|| rest.next_piece());
        texts.push(pieces.find(|(_, goes_on)| !goes_on).unwrap().0);
    }
    assert_eq!(texts[0], cached.uncached(&health()));
    assert!(texts.iter().all(|text| text.as_ptr() == texts[0].as_ptr()));
    assert_eq!(cached.cache.stats().misses, 1);
}

#[test]
fn lists_beyond_the_limit_of_renderings_are_not_cached() {
    let cached = Cached::web(9, 0);
    let begin_other = |number| {
        let mut question = health();
        question.narrow.filter = format!("Node.Node != \"other{number}\"");
        cached.begin(&question)
    };
    let mut unfinished: Vec<_> = (0..RENDERINGS_MAX).map(begin_other).collect();
    assert_eq!([(); 2].map(|()| cached.read(&health())), ["miss", "miss"]);
    unfinished.pop();
    assert_eq!([(); 2].map(|()| cached.read(&health())), ["miss", "hit"]);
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
    cached.cache.replaced(cached.fsm.store().tables());
    assert_eq!(unfinished.whole(), expected);
    let outcomes = [names, nodes, health()].map(|question| cached.read(&question));
    assert_eq!(outcomes, ["update", "miss", "miss"]);
}

#[test]
fn a_moved_node_changes_the_order_by_distance() {
    let mut store = Store::new();
    let mut cache = CatalogCache::new(store.tables());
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
fn names_are_rendered_only_when_a_name_or_tag_appears_or_disappears() {
    let mut cached = Cached::web(2, 0);
    let names = ask(About::Services);
    assert_eq!(cached.read(&names), "update");
    cached.register(instance(3, "web", 0));
    cached.apply(&RecordOp::Deregister(DeregisterRequest {
        node: "n00000".into(),
        ..DeregisterRequest::default()
    }));
    assert_eq!(cached.read(&names), "hit");
    // `"web":`, `"t",` and the tag's own quotes and comma.
    let fitting = NAMES_BYTES_MAX - 6 - 4 - 3;
    for (bytes, outcome) in [(fitting, "update"), (fitting + 1, "miss")] {
        let tag = "x".repeat(bytes);
        cached.register(with_service(node("long"), "web", "web", &[&tag]));
        assert_eq!(cached.read(&names), outcome);
        assert_eq!(cached.read(&names), "hit");
    }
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
        let mut nodes = (0..UPDATE_NODES_MAX + over).map(|n| instance(n, "web", 1));
        assert_eq!(after(&mut nodes), outcome);
        let long = instance(0, "web", UPDATE_BYTES_MAX - 2048 + over * 2048);
        assert_eq!(after(&mut std::iter::once(long)), outcome);
    }
    let mut cached = Cached::new();
    let mut tagged = service("web");
    tagged.tags.push("rare".into());
    let tagged = ask(About::Service(tagged));
    let on_node = |id: usize| with_service(node("n"), &id.to_string(), "web", &[]);
    (1..UPDATE_ROWS_MAX).for_each(|id| cached.register(on_node(id)));
    cached.read(&tagged);
    for (id, outcome) in [(0, "hit"), (UPDATE_ROWS_MAX, "miss")] {
        cached.register(on_node(id));
        assert_eq!(cached.read(&tagged), outcome);
    }
}

const LONG_OUTPUT_BYTES: usize = 256 * 1024 - 2048;

#[test]
fn a_long_result_comes_in_replies_and_a_longer_one_is_not_kept() {
    let fitting = RESULT_BYTES_MAX / (256 * 1024);
    let cached = Cached::web(fitting, LONG_OUTPUT_BYTES);
    assert_eq!([(); 2].map(|()| cached.read(&health())), ["miss", "hit"]);
    assert_eq!(cached.begin(&health()).text.len(), REPLY_BYTES_MAX);
    let cached = Cached::web(fitting + 3, LONG_OUTPUT_BYTES);
    for document in [(); 2].map(|()| cached.begin(&health())) {
        assert!(document.whole() == cached.uncached(&health()));
    }
    assert_eq!(cached.read(&health()), "miss");
    assert!(cached.cache.stats().bytes < 1024);
    // Later readers get the first slice at once.
    assert!(!cached.begin(&health()).text.is_empty());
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
