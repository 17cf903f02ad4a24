//! Tests of query groups against a model of a shard, whose calls and answers are delayed at random.

use std::collections::BTreeMap;

use curia_query::{
    CatalogQuery, RecordQuery,
    catalog::{About, Narrow},
};
use proptest::prelude::*;

use super::*;

const SHARD: ShardId = ShardId(0);

fn get(mode: ReadMode, index: u64, ms: u32) -> Query {
    Query {
        mode,
        min_index: Index(0),
        wait: Wait {
            index: Index(index),
            ms,
        },
        body: QueryBody::KvGet { key: "k".into() },
    }
}

fn watch(mode: ReadMode, after: u64, ms: u32) -> Query {
    Query {
        body: QueryBody::KvWatch {
            prefix: "k".into(),
            from: WatchFrom::Cursor(Cursor::behind(Index(after))),
            exact: false,
            of_shard: false,
        },
        ..get(mode, 1, ms)
    }
}

/// The index after which a query wants changes.
fn position(query: &Query) -> u64 {
    match query.body {
        QueryBody::KvWatch {
            from: WatchFrom::Cursor(after),
            ..
        } => after.index.0,
        _ => query.wait.index.0,
    }
}

#[derive(Clone, Debug)]
struct Read {
    mode: ReadMode,
    applied: u64,
    /// The last change of the key.
    index: u64,
    /// Those after the position of the call.
    changes: Vec<u64>,
}

struct Call {
    group: GroupId,
    is_check: bool,
    query: Query,
    deadline_ns: u64,
}

struct Client {
    member: MemberId,
    query: Query,
    applied_at_arrival: u64,
    deadline_ns: u64,
}

/// A front, a shard with one key, and the messages between them.
#[derive(Default)]
struct Model {
    groups: QueryGroups<u64>,
    clients: BTreeMap<u64, Client>,
    arrivals: u64,
    now_ns: u64,
    applied: u64,
    changes: Vec<u64>,
    parked: Vec<Call>,
    /// `None` for a failure.
    answers: VecDeque<(Call, Option<Read>)>,
    calls: usize,
    failures: usize,
}

impl Model {
    fn new() -> Self {
        Self {
            applied: 5,
            changes: vec![5],
            ..Self::default()
        }
    }

    fn index(&self) -> u64 {
        *self.changes.last().unwrap()
    }

    fn ask(&mut self, mut query: Query) {
        let deadline_ns = self.now_ns + u64::from(query.wait.ms) * NS_PER_MS;
        // The first of its kind has no group.
        self.groups.key(self.now_ns, SHARD, &mut query.clone());
        let key = self.groups.key(self.now_ns, SHARD, &mut query).unwrap();
        self.arrivals += 1;
        let id = ClientId::default();
        let client = Client {
            member: self
                .groups
                .join(self.now_ns, key, id, SHARD, &query, self.arrivals),
            query,
            applied_at_arrival: self.applied,
            deadline_ns,
        };
        self.clients.insert(self.arrivals, client);
    }

    fn write(&mut self, changes_key: bool) {
        self.applied += 1;
        self.changes.extend(changes_key.then_some(self.applied));
        self.answer_parked();
    }

    fn pass(&mut self, ms: u64) {
        self.now_ns += ms * NS_PER_MS;
        while self.groups.step(self.now_ns) {}
        assert!(self.groups.next_step_ns().is_none_or(|at| at > self.now_ns));
        self.answer_parked();
    }

    fn answer_parked(&mut self) {
        for call in std::mem::take(&mut self.parked) {
            let after = position(&call.query);
            if self.index() <= after && self.now_ns < call.deadline_ns {
                self.parked.push(call);
                continue;
            }
            let read = Read {
                mode: call.query.mode,
                applied: self.applied,
                index: self.index(),
                changes: self.changes_in(after, self.applied),
            };
            self.answers.push_back((call, Some(read)));
        }
    }

    fn changes_in(&self, after: u64, last: u64) -> Vec<u64> {
        let all = self.changes.iter().copied();
        all.filter(|at| (after + 1..=last).contains(at)).collect()
    }

    /// The shard takes the front's next message, if there is one.
    fn send(&mut self, fails: bool) -> bool {
        let Some(action) = self.groups.next_action() else {
            return false;
        };
        let is_check = matches!(action, Action::Check(..));
        match action {
            Action::Cancel(group) => self.parked.retain(|call| call.group != group),
            Action::Ask(group, .., query) | Action::Check(group, .., query) => {
                assert!(query.waits());
                self.calls += 1;
                let call = Call {
                    group,
                    is_check,
                    deadline_ns: self.now_ns + u64::from(query.wait.ms) * NS_PER_MS,
                    query,
                };
                if fails {
                    self.answers.push_back((call, None));
                } else {
                    self.parked.push(call);
                    self.answer_parked();
                }
            }
        }
        true
    }

    /// The front takes the shard's next answer, if there is one.
    fn receive(&mut self, is_too_long: bool) -> bool {
        let Some((call, read)) = self.answers.pop_front() else {
            return false;
        };
        if call.is_check {
            let index = read.map(|read| Index(read.index));
            self.groups.checked(self.now_ns, call.group, index);
            return true;
        }
        let ending = read.as_ref().map_or(Ending::Failure, |read| {
            let quiet = read.changes.first().map_or(read.applied, |first| first - 1);
            Ending::Result(is_watch(&call.query).then_some(Cursor::behind(Index(quiet))))
        });
        let count = self.groups.answered(self.now_ns, call.group, ending).count;
        let is_scattered = is_too_long && count > 1 && read.is_some() && !is_watch(&call.query);
        for _ in 0..count {
            if is_scattered {
                assert!(self.groups.detach_receiver(self.now_ns, call.group));
                continue;
            }
            let number = self.groups.next_receiver(call.group).unwrap();
            let client = self.clients.remove(&number).expect("it is answered once");
            match &read {
                Some(read) => self.check(&client, read),
                None => self.failures += 1,
            }
        }
        assert_eq!(self.groups.next_receiver(call.group), None);
        true
    }

    fn check(&self, client: &Client, read: &Read) {
        let query = &client.query;
        let after = position(query);
        assert_eq!(read.mode, query.mode);
        assert!(
            read.index > after || self.now_ns >= client.deadline_ns,
            "it returns only with news, or after its wait"
        );
        if is_watch(query) {
            assert_eq!(read.changes, self.changes_in(after, read.applied));
        }
        if !is_watch(query) || query.mode != ReadMode::Stale {
            let missed = self.changes_in(read.applied, client.applied_at_arrival);
            assert!(missed.is_empty(), "it lacks the earlier writes {missed:?}");
        }
    }

    fn settle(&mut self) {
        while self.send(false) || self.receive(false) {}
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// A watch or a get, its mode, by how many changes it lags, and its wait in ms.
    Ask(bool, ReadMode, usize, u32),
    Cancel(usize),
    Write(bool),
    Pass(u64),
    Send(bool),
    Receive(bool),
    LoseLeader,
}

fn step() -> impl Strategy<Value = Step> {
    let mode = prop_oneof![6 => Just(ReadMode::Default), 1 => Just(ReadMode::Consistent), 2 => Just(ReadMode::Stale)];
    let wait_ms = prop_oneof![1 => 1..300_u32, 3 => 5000..5100_u32];
    let ask = (any::<bool>(), mode, 0..2_usize, wait_ms);
    prop_oneof![
        12 => ask.prop_map(|(watches, mode, lag, ms)| Step::Ask(watches, mode, lag, ms)),
        1 => any::<usize>().prop_map(Step::Cancel),
        3 => any::<bool>().prop_map(Step::Write),
        4 => prop_oneof![8 => 0..150_u64, 1 => Just(5000)].prop_map(Step::Pass),
        10 => prop::bool::weighted(0.1).prop_map(Step::Send),
        5 => prop::bool::weighted(0.2).prop_map(Step::Receive),
        1 => Just(Step::LoseLeader),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]
    #[test]
    fn each_query_gets_once_what_it_could_have_got_by_itself(steps in prop::collection::vec(step(), 1..200)) {
        let mut model = Model::new();
        for step in steps {
            match step {
                Step::Ask(watches, mode, lag, ms) => {
                    let seen = model.changes[model.changes.len().saturating_sub(1 + lag)];
                    model.ask(if watches { watch(mode, seen, ms) } else { get(mode, seen, ms) });
                }
                Step::Cancel(at) => {
                    let number = model.clients.keys().nth(at % model.clients.len().max(1));
                    if let Some(&number) = number {
                        let member = model.clients.remove(&number).unwrap().member;
                        prop_assert_eq!(model.groups.cancel(member), Some(number));
                        prop_assert_eq!(model.groups.cancel(member), None);
                    }
                }
                Step::Write(changes_key) => model.write(changes_key),
                Step::Pass(ms) => model.pass(ms),
                Step::Send(fails) => _ = model.send(fails),
                Step::Receive(is_too_long) => _ = model.receive(is_too_long),
                Step::LoseLeader => model.answers.extend(model.parked.drain(..).map(|call| (call, None))),
            }
        }
        model.settle();
        for client in model.clients.values() {
            prop_assert!(model.index() <= position(&client.query), "a change is not reported");
        }
        for ms in [6000, 1] {
            model.pass(ms);
            model.settle();
        }
        let groups = &model.groups;
        prop_assert!(model.clients.is_empty() && model.parked.is_empty());
        prop_assert!(groups.groups.is_empty() && groups.members.is_empty());
        prop_assert!(groups.open.is_empty() && groups.deadlines.is_empty());
    }
}

#[test]
fn a_thousand_equal_queries_make_two_calls_and_stale_watches_one() {
    let check_ms = CHECK_PAUSE_NS / NS_PER_MS;
    for (query, calls) in [
        (get(ReadMode::Consistent, 5, 60_000), 2),
        (watch(ReadMode::Default, 5, 60_000), 2),
        (watch(ReadMode::Stale, 5, 60_000), 1),
    ] {
        // The change comes before the check, or after it.
        for pause_ms in [0, check_ms] {
            let mut model = Model::new();
            for _ in 0..1000 {
                model.ask(query.clone());
                model.settle();
            }
            assert_eq!(model.groups.saved_calls(), 999);
            model.pass(pause_ms);
            model.settle();
            model.write(true);
            model.settle();
            assert_eq!((model.clients.len(), model.calls), (0, calls), "{query:?}");
        }
    }
}

#[test]
fn a_query_whose_check_fails_gets_no_result_of_the_group() {
    let mut model = Model::new();
    for _ in 0..3 {
        model.ask(get(ReadMode::Consistent, 5, 60_000));
        model.settle();
    }
    model.pass(CHECK_PAUSE_NS / NS_PER_MS);
    while model.send(true) || model.receive(false) {}
    assert_eq!((model.clients.len(), model.failures), (1, 2));
}

#[test]
fn each_wait_ends_at_its_own_time() {
    let mut model = Model::new();
    for ms in [500, 200, 900, 700] {
        model.ask(get(ReadMode::Default, 5, ms));
    }
    let mut ends = Vec::new();
    for ms in 1..=1000 {
        let before = model.clients.len();
        model.settle();
        model.pass(1);
        model.settle();
        ends.extend((model.clients.len() < before).then_some(ms));
    }
    assert_eq!(ends, [200, 500, 700, 900]);
}

#[test]
fn a_watch_that_asks_again_skips_the_quiet_part_of_the_history() {
    let mut model = Model::new();
    for _ in 0..2 {
        model.ask(watch(ReadMode::Default, 5, 60_000));
    }
    model.settle();
    for changes_key in [false, false, true] {
        model.write(changes_key);
    }
    model.receive(false);
    let Some(Action::Ask(.., query)) = model.groups.next_action() else {
        panic!("the unchecked watch does not ask again");
    };
    assert_eq!(position(&query), 7);
}

#[test]
fn a_full_group_is_followed_by_another() {
    let mut model = Model::new();
    for _ in 0..=MEMBERS_MAX {
        model.ask(watch(ReadMode::Stale, 5, 60_000));
    }
    model.settle();
    assert_eq!(model.calls, 2);
}

#[test]
fn a_first_query_a_signal_and_one_with_a_minimum_index_have_no_group() {
    let keys = |mut query: Query| {
        let mut groups = QueryGroups::<()>::default();
        [(); 2].map(|()| groups.key(0, SHARD, &mut query).is_some())
    };
    let plain = get(ReadMode::Default, 5, 1000);
    let about = |about| {
        let narrow = Narrow::default();
        let question = RecordQuery::Catalog(CatalogQuery { about, narrow });
        Query {
            body: QueryBody::Record(question.encode()),
            ..plain.clone()
        }
    };
    assert_eq!(keys(about(About::Nodes)), [false, true]);
    assert_eq!(keys(about(About::Services)), [false, false]);
    let min_index = Index(3);
    assert_eq!(keys(Query { min_index, ..plain }), [false, false]);
}
