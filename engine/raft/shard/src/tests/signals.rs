//! Tests of the blocking queries that return as a signal, with an unchanged result.

use curia_fsm::{catalog::RegisterRequest, records::RecordOp};
use curia_query::{
    CatalogQuery, RecordQuery,
    catalog::{About, Narrow},
};
use curia_state::records::{Check, Service};

use super::{
    blocking::{get, set},
    *,
};
use crate::blocking::{PAUSE_NS, SPREAD_NS};

/// Steps in which a signalled query has returned, with time for its write to commit.
const SIGNAL_STEPS: usize = ((PAUSE_NS + SPREAD_NS) / MS) as usize + 100;

fn listing(prefix: &'static str) -> QueryBody {
    QueryBody::KvList {
        prefix: Bytes::from_static(prefix.as_bytes()),
        start_after: Bytes::new(),
        limit: 0,
    }
}

fn service_names() -> QueryBody {
    let query = CatalogQuery {
        about: About::Services,
        narrow: Narrow::default(),
    };
    QueryBody::Record(RecordQuery::Catalog(query).encode())
}

fn register(name: &str, port: u16, status: &str) -> Request {
    let request = RegisterRequest {
        node: "n".into(),
        address: "10.0.0.1".into(),
        service: Some(Service {
            id: name.into(),
            service: name.into(),
            port: port.into(),
            ..Service::default()
        }),
        check: Some(Check {
            check_id: name.into(),
            name: name.into(),
            service_id: name.into(),
            status: status.into(),
            ..Check::default()
        }),
        ..RegisterRequest::default()
    };
    Request::write(RecordOp::Register(request).encode())
}

fn delete(verb: KvVerb, key: &str) -> Request {
    let command = KvCommand {
        verb,
        key: key.as_bytes(),
        value: b"",
        flags: 0,
        index: 0,
        session: b"",
    };
    Request::write(Command::Kv(command).encode())
}

impl World {
    fn commit_write(&mut self, at: usize, request: Request) {
        let ticket = self.ask(at, request);
        let reply = self.answer(ticket);
        assert!(matches!(reply, Ok(Reply::Written { ok: true, .. })));
    }

    fn ask_after(&mut self, at: usize, body: &QueryBody, index: u64) -> Ticket {
        let query = Query {
            body: body.clone(),
            ..get("", ReadMode::Default, index, 600_000)
        };
        self.ask(at, Request::Read(query))
    }

    fn answered_index(&mut self, ticket: Ticket) -> u64 {
        match self.answer(ticket) {
            Ok(Reply::Read(answer)) => answer.index.0,
            other => panic!("not an answer: {other:?}"),
        }
    }

    fn current_index(&mut self, at: usize, body: &QueryBody) -> u64 {
        let ticket = self.ask_after(at, body, 0);
        self.answered_index(ticket)
    }

    /// Whether a query at `at` returns for `write`, which goes to `leader`.
    fn returns_for(&mut self, at: usize, body: &QueryBody, leader: usize, write: Request) -> bool {
        let seen = self.current_index(at, body);
        let ticket = self.ask_after(at, body, seen);
        self.steps(50);
        self.commit_write(leader, write);
        self.steps(SIGNAL_STEPS);
        let has_returned = self.is_answered(ticket);
        assert!(!has_returned || self.answered_index(ticket) > seen);
        has_returned
    }
}

#[test]
fn an_empty_listing_returns_for_changes_below_its_first_segment() {
    let (mut world, leader) = World::led(1);
    let follower = (leader + 1) % 3;
    for key in ["config/a", "config/b/1", "config/full/1", "config/gone/1"] {
        world.written(leader, key, b"1");
    }
    world.commit_write(leader, delete(KvVerb::Delete, "config/gone/1"));
    for (at, prefix, write, returns) in [
        (leader, "config/none/", set("config/a", b"2"), true),
        (follower, "config/none/", set("config/a", b"3"), true),
        (leader, "config/none/", set("config/a", b"3"), false),
        (leader, "config/none/", set("configs/a", b"1"), false),
        (leader, "config/none/", set("config", b"1"), false),
        (leader, "config/full/", set("config/a", b"4"), false),
        (leader, "config/gone/", set("config/a", b"5"), false),
        (leader, "configx", set("config/a", b"6"), false),
        (leader, "/config/none/", set("/config/a", b"1"), true),
        (
            leader,
            "config/none/",
            delete(KvVerb::Delete, "config/a"),
            true,
        ),
        (
            leader,
            "config/none/",
            delete(KvVerb::DeleteTree, "config/b"),
            true,
        ),
        (
            leader,
            "config/none/",
            delete(KvVerb::DeleteTree, "con"),
            true,
        ),
    ] {
        let case = format!("{prefix} after {write:?}");
        let has_returned = world.returns_for(at, &listing(prefix), leader, write);
        assert_eq!(has_returned, returns, "{case}");
    }
}

#[test]
fn the_service_names_return_for_a_registration_but_not_for_a_check() {
    let (mut world, leader) = World::led(2);
    let names = service_names();
    world.commit_write(leader, register("web", 80, "passing"));
    for (at, write, returns) in [
        (leader, register("web", 81, "passing"), true),
        ((leader + 1) % 3, register("web", 82, "passing"), true),
        (leader, register("web", 82, "critical"), false),
        (leader, set("k", b"1"), false),
    ] {
        let case = format!("{write:?}");
        let has_returned = world.returns_for(at, &names, leader, write);
        assert_eq!(has_returned, returns, "{case}");
    }
}

#[test]
fn a_crowd_returns_evenly_within_a_second() {
    const CROWD: usize = 2_000;
    let (mut world, leader) = World::led(3);
    let body = listing("config/none/");
    let seen = world.current_index(leader, &body);
    for _ in 0..CROWD {
        world.ask_after(leader, &body, seen);
    }
    world.steps(SIGNAL_STEPS);
    assert_eq!(world.waiters(leader), CROWD);
    world.written(leader, "config/a", b"1");
    for _ in 0..10 {
        let waiting = world.waiters(leader);
        world.steps((SPREAD_NS / MS / 10) as usize);
        let returned = waiting - world.waiters(leader);
        assert!((CROWD / 20..CROWD / 5).contains(&returned), "{returned}");
    }
    world.steps(50);
    assert_eq!(world.waiters(leader), 0);
}

#[test]
fn steady_writes_return_a_query_about_once_a_second() {
    const SECONDS: u16 = 8;
    let key = |number: u16| set("config/a", &number.to_be_bytes());
    let port = |number: u16| register("web", number, "passing");
    let cases: [(QueryBody, &dyn Fn(u16) -> Request); 2] =
        [(listing("config/none/"), &key), (service_names(), &port)];
    for (body, write) in cases {
        let (mut world, leader) = World::led(4);
        world.commit_write(leader, write(0));
        let seen = world.current_index(leader, &body);
        let mut ticket = world.ask_after(leader, &body, seen);
        let (mut returns, mut next_index) = (0, None);
        for number in 1..=SECONDS * 100 {
            world.ask(leader, write(number));
            world.steps(10);
            // The client asks again only after another write, so its index is always outdated.
            if let Some(index) = next_index.take() {
                ticket = world.ask_after(leader, &body, index);
            } else if world.is_answered(ticket) {
                next_index = Some(world.answered_index(ticket));
                returns += 1;
            }
        }
        assert!((SECONDS - 2..=SECONDS + 2).contains(&returns), "{returns}");
    }
}

#[test]
fn a_changed_result_or_an_old_index_is_answered_at_once() {
    let (mut world, leader) = World::led(5);
    let empty = listing("config/b/");
    world.written(leader, "config/b/1", b"1");
    world.commit_write(leader, register("web", 80, "passing"));
    for (body, write, steps_before) in [
        (&service_names(), register("db", 80, "passing"), 0),
        (&empty, delete(KvVerb::DeleteTree, "config/"), 0),
        (&empty, set("config/a", b"1"), 2 * SIGNAL_STEPS),
    ] {
        let seen = world.current_index(leader, body);
        world.steps(steps_before);
        world.commit_write(leader, write);
        let ticket = world.ask_after(leader, body, seen);
        world.steps(50);
        assert!(world.is_answered(ticket), "{body:?}");
    }
}

/// A client brings such an index to a follower that lags.
#[test]
fn a_query_with_an_index_ahead_of_the_state_returns_for_the_first_change_after_it() {
    let (mut world, leader) = World::led(6);
    let ahead = world.written(leader, "k", b"1") + 20;
    let ticket = world.ask_after(leader, &service_names(), ahead);
    world.steps(50);
    for port in [80, 81] {
        world.commit_write(leader, register("web", port, "passing"));
    }
    for number in 0..20u8 {
        world.written(leader, "k", &[number]);
    }
    world.steps(SIGNAL_STEPS);
    assert!(!world.is_answered(ticket));
    world.commit_write(leader, register("web", 82, "passing"));
    assert!(world.answered_index(ticket) > ahead);
}
