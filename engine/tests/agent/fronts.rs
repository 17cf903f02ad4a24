//! Tests that watchers leave the shard's executor of a server with default flags on a large machine.

use std::{thread, time::Duration};

use crate::cluster::{
    check,
    group::Group,
    http::{Connection, get},
    server::Server,
    wait_for,
};

const CHANGES: u32 = 50;

fn on_large_machine() -> Group {
    let mut group = Group::new(1, &[]);
    group.use_large_machine();
    group.form();
    group
}

/// Calls `follow` with the number of each change. Each must make a call cross from a front.
fn assert_served_by_front(server: &Server, follow: impl FnMut(u32)) {
    let crossed = || server.metric("curia.crossing.calls");
    let before = crossed();
    (0..CHANGES).for_each(follow);
    wait_for("a call for each change", || {
        let calls = crossed() - before;
        check(calls >= f64::from(CHANGES), || format!("{calls} calls"))
    });
}

#[test]
fn a_watch_moves_to_a_front_with_the_first_part_of_its_request() {
    let group = on_large_machine();
    let server = &group[0];
    let mut watch = Connection::connect(server.http_address());
    let request = get("/v1/kv/app/?watch");
    let (first, rest) = request.split_at(request.len() - 8);
    watch.send(first);
    thread::sleep(Duration::from_millis(50));
    watch.send(rest);
    assert_eq!(watch.read_head().status, 200);
    assert_eq!(watch.event().unwrap().name, "synced");
    assert_served_by_front(server, |number| {
        let key = format!("app/{number}");
        server.put_true(&format!("/v1/kv/{key}"), "");
        let mut events = std::iter::from_fn(|| watch.event());
        let change = events.find(|event| event.name != "progress").unwrap();
        assert_eq!(change.data["Key"], key);
    });
}

#[test]
fn a_connection_moves_to_a_front_for_its_blocking_queries() {
    let group = on_large_machine();
    let server = &group[0];
    server.put_true("/v1/kv/key", "first");
    let mut connection = Connection::connect(server.http_address());
    let mut index = connection.get("/v1/kv/key").index();
    assert_served_by_front(server, |number| {
        connection.send(&get(&format!("/v1/kv/key?raw&index={index}")));
        server.put_true("/v1/kv/key", number.to_string());
        let response = connection.read();
        assert_eq!(response.text(), number.to_string());
        index = response.index();
    });
}
