//! Tests of connections that move to another executor between two requests.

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
