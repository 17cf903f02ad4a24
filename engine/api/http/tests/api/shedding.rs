//! Tests of connections that move to another executor before or after a request.

use std::time::Duration;

use curia_config::http_limits::HttpLimits;
use curia_testing::{Server, eventually, get, put};

fn shedding(count: usize) -> Server {
    let server = Server::start();
    server.state().connections_to_shed = count;
    server
}

#[test]
fn a_connection_is_shed_after_a_response_and_its_client_does_not_notice() {
    let server = shedding(2);
    let mut client = server.client();
    for round in 1..=3 {
        assert_eq!(
            client.put("/v1/kv/key", round.to_string()).outcome(),
            (200, "true")
        );
        eventually("it is shed", || {
            server.state().connections_shed == round.min(2)
        });
    }
    assert_eq!(client.get("/v1/kv/key?raw").text(), "3");
    assert_eq!(server.state().connections_shed, 2);
}

#[test]
fn a_connection_with_part_of_its_next_request_stays() {
    let server = shedding(1);
    let mut client = server.client();
    let next = get("/v1/kv/key?raw");
    let (start, rest) = next.split_at(10);
    client.send(&[&put("/v1/kv/key", "value")[..], start].concat());
    assert_eq!(client.read().outcome(), (200, "true"));
    client.send(rest);
    assert_eq!(client.read().outcome(), (200, "value"));
}

const BLOCKING_QUERY: &str = "/v1/kv/missing?index=1&wait=1ms";

fn passing_on(count_to_shed: usize) -> Server {
    let server = shedding(count_to_shed);
    server.state().passes_on_lasting = true;
    server
}

#[test]
fn a_connection_leaves_only_for_a_lasting_request_and_takes_its_input_along() {
    let server = passing_on(0);
    let mut client = server.client();
    assert_eq!(client.get("/v1/kv/key").status, 404);
    assert_eq!(server.state().connections_shed, 0);

    // The value arrives after the move, and looks like a request line that needs escapes.
    let value = "GET /\"quoted\" HTTP/1.1\r\n";
    let requests = [get(BLOCKING_QUERY), put("/v1/kv/key", value)].concat();
    client.send(&requests[..requests.len() - value.len()]);
    assert_eq!(client.read().status, 404);
    assert_eq!(server.state().connections_shed, 1);
    client.send(value.as_bytes());
    assert_eq!(client.read().outcome(), (200, "true"));
    assert_eq!(client.get("/v1/kv/key?raw").text(), value);
}

#[test]
fn a_connection_that_has_left_for_a_lasting_request_does_not_return() {
    let server = passing_on(3);
    let mut client = server.client();
    for target in [BLOCKING_QUERY, "/v1/kv/missing", BLOCKING_QUERY] {
        assert_eq!(client.get(target).status, 404);
    }
    assert_eq!(server.state().connections_shed, 1);
}

#[test]
fn the_header_timeout_holds_after_a_move() {
    let limits = HttpLimits {
        header_timeout: Duration::from_millis(150),
        ..HttpLimits::default()
    };
    let server = Server::with(limits, |_| {});
    server.state().passes_on_lasting = true;
    let mut client = server.client();
    client.send(b"GET /v1/kv/a?index=1 HTTP/1.1\r\nX: ");
    assert_eq!(client.read().status, 408);
    assert_eq!(server.state().connections_shed, 1);
}

#[test]
fn a_relayed_connection_stays() {
    let server = passing_on(3);
    server.state().has_remote_clients = true;
    let mut client = server.client();
    for target in [BLOCKING_QUERY, "/v1/kv/missing", BLOCKING_QUERY] {
        assert_eq!(client.get(target).status, 404);
    }
}
