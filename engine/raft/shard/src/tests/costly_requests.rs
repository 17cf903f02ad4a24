//! Tests that a crowd of short requests is divided between turns, if each does much work and changes little.

use curia_fsm::{
    catalog::RegisterRequest,
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
};
use curia_state::records::{Check, Service, Session};
use wire::{TxnOp, TxnOps, TxnVerb};

use super::{
    blocking::{get, set},
    *,
};

const CROWD: usize = 12;

/// Sends `setup`, then the crowd at once. Asserts that no turn answers more than two of the crowd.
fn assert_divided(setup: impl IntoIterator<Item = Request>, request: impl Fn(usize) -> Request) {
    let mut world = World::new(7, 1, 0, u64::MAX);
    world.steps(600);
    // Enough for the whole crowd, if only its changes were counted.
    world.nodes[0].core.as_mut().unwrap().set_budget(512);
    let mut most_in_a_turn = |requests: Vec<Request>| {
        world.answers.clear();
        let count = requests.into_iter().map(|it| world.ask(0, it)).count();
        let mut most = 0;
        for _ in 0..1000 {
            let before = world.answers.len();
            world.step();
            most = most.max(world.answers.len() - before);
        }
        assert_eq!(world.answers.len(), count);
        assert!(world.answers.iter().all(|(_, result)| result.is_ok()));
        most
    };
    most_in_a_turn(Vec::from_iter(setup));
    let most = most_in_a_turn((0..CROWD).map(request).collect());
    assert!(most <= 2, "{most} in one turn");
}

fn register(service: Option<Service>, check: Option<Check>) -> Request {
    let request = RegisterRequest {
        node: "n".into(),
        address: "10.0.0.1".into(),
        service,
        check,
        ..RegisterRequest::default()
    };
    Request::write(RecordOp::Register(request).encode())
}

fn service(name: String, tags: usize) -> Request {
    let service = Service {
        service: name,
        tags: vec!["t".into(); tags],
        ..Service::default()
    };
    register(Some(service), None)
}

fn check(service_id: &str, status: &str) -> Request {
    let check = Check {
        node: "n".into(),
        check_id: "c".into(),
        service_id: service_id.into(),
        status: status.into(),
        ..Check::default()
    };
    register(None, Some(check))
}

fn keys(count: usize) -> impl Iterator<Item = Request> {
    (0..count).map(|number| set(&format!("dir/{number}"), b""))
}

/// A transaction that fails after `verb` on the keys.
fn failing(verb: TxnVerb) -> Bytes {
    let op = |verb| TxnOp::new(verb, b"dir/");
    Command::Txn(TxnOps::new(&[op(verb), op(TxnVerb::Get)])).encode()
}

#[test]
fn changes_of_a_check_on_a_node_with_many_services() {
    let services = (0..100).map(|number| service(format!("s{number}"), 0));
    assert_divided(services, |at| check("", ["passing", "warning"][at % 2]));
}

#[test]
fn unchanged_checks_of_a_large_service() {
    let setup = [service("s".into(), 10_000), check("s", "passing")];
    assert_divided(setup, |_| check("s", "passing"));
}

#[test]
fn removals_of_large_services() {
    let services = (0..CROWD).map(|at| service(format!("s{at}"), 10_000));
    assert_divided(services, |at| service(format!("s{at}"), 0));
}

#[test]
fn renewals_of_a_large_session() {
    let session = |op, checks| {
        let session = Session {
            id: "s".into(),
            node: "n".into(),
            ttl_ms: 60_000,
            node_checks: vec!["c".into(); checks],
            ..Session::default()
        };
        Request::write(RecordOp::Session(SessionRequest { op, session }).encode())
    };
    let setup = [check("", "passing"), session(SessionVerb::Create, 10_000)];
    assert_divided(setup, |_| session(SessionVerb::Renew, 0));
}

#[test]
fn recursive_deletes_that_are_rolled_back() {
    let command = failing(TxnVerb::Kv(KvVerb::DeleteTree));
    assert_divided(keys(1000), |_| Request::write(command.clone()));
}

#[test]
fn listings_in_transactions_that_fail() {
    assert_divided(keys(200), |_| {
        Request::Read(Query {
            body: QueryBody::Txn(failing(TxnVerb::GetTree)),
            ..get("", ReadMode::Default, 0, 0)
        })
    });
}
