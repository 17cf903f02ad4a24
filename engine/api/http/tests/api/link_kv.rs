//! Tests that an application cannot tell whether its request for a key has crossed a link as HTTP or as a command.

use curia_config::http_limits::{ANSWER_PIECE_BYTES, HttpLimits};
use curia_gateway::metrics::{Counted, Meter};
use curia_testing::{
    Client, Server, State, differential::Pair, eventually, fake::failure, get, put, request,
};
use proptest::{prelude::*, sample::select, test_runner::TestRunner};
use wire::{
    Failure, FailureKind,
    limits::{KEY_BYTES_MAX, SESSION_BYTES_MAX},
};

const SESSION: &str = "0191f3ab-00ff-4c2d-9e7a-000000000001";
const METHODS: &[&str] = &["GET", "GET", "GET", "PUT", "PUT", "PUT", "DELETE", "POST"];
const KEYS: &[&str] = &[
    "a",
    "a",
    "a",
    "a",
    "a",
    "a/b",
    "%61",
    "a%2Fb",
    "%3C%ff%22",
    "ü",
    "%00",
    "a//b",
    "",
];
const PARAMETERS: &[&str] = &[
    "raw",
    "raw",
    "stale",
    "consistent",
    "cas=0",
    "cas=11",
    "cas=x",
    "flags=18446744073709551615",
    "acquire=0191f3ab-00ff-4c2d-9e7a-000000000001",
    "release=0191f3ab-00ff-4c2d-9e7a-000000000001",
    "acquire=0191f3ab-00ff-4c2d-9e7a-000000000002",
    "acquire=%C3%BC",
    "release",
    "token=t",
    "token=",
    "dc=dc1",
    "dc=other",
    "pretty",
    "recurse",
    "max_stale=1ms",
    "Cas=1",
];
const HEADERS: &[(&str, &str)] = &[
    ("Accept-Encoding", "gzip"),
    ("X-Consul-Token", "h"),
    ("Authorization", "Bearer b"),
    ("X-Consul-Namespace", "other"),
];

/// A request with a body of less than 8 KiB, so that a few fit the buffers of a socket.
fn a_request() -> impl Strategy<Value = Vec<u8>> {
    let line = (
        select(METHODS),
        select(KEYS),
        prop::collection::vec(select(PARAMETERS), 0..3),
    );
    let headers = prop::collection::vec(select(HEADERS), 0..2);
    let value = (select(&[0, 0, 1, 3, 1500, 5000][..]), any::<bool>());
    (line, headers, value).prop_map(|((method, key, query), headers, (length, is_text))| {
        let target = format!("/v1/kv/{key}?{}", query.join("&"));
        let value = vec![if is_text { b'v' } else { 0xff }; length];
        request(method, target.trim_end_matches('?'), &headers, &value)
    })
}

fn pair() -> Pair {
    Pair::behind_client_agents(HttpLimits::default(), |_| {})
}

/// Compares the responses to one request, and returns them with the number of commands that have crossed the link.
fn compare(pair: &Pair, set_up: impl Fn(&mut State), input: &[u8]) -> (String, f64) {
    let before = pair.kv_commands()[0];
    let responses = pair.compare_from(set_up, input);
    let [after, of_http] = pair.kv_commands();
    assert_eq!(of_http, 0.0);
    (responses, after - before)
}

#[test]
fn random_requests_get_the_same_responses() {
    let pair = pair();
    let cases = (prop::collection::vec(a_request(), 1..12), any::<bool>());
    let run = TestRunner::default().run(&cases, |(requests, has_leader)| {
        let set_up = |state: &mut State| {
            state.sessions.insert(SESSION.to_owned());
            (state.known_leader, state.last_contact_ms) = (has_leader, 7);
        };
        pair.compare_from(set_up, &requests.concat());
        Ok(())
    });
    run.unwrap();
    assert!(pair.kv_commands()[0] > 100.0);
}

#[test]
fn only_single_key_requests_cross_as_commands() {
    let pair = pair();
    let long_key = "k".repeat(KEY_BYTES_MAX + 1);
    let long_session = format!("a?acquire={}", "s".repeat(SESSION_BYTES_MAX + 1));
    for (method, target, commands) in [
        ("GET", "a", 1.0),
        ("GET", "a%20b?raw&stale&dc=dc1&token=t", 1.0),
        ("GET", &long_key[1..], 1.0),
        ("PUT", "a?cas=0&flags=1", 1.0),
        ("PUT", "a?acquire=s", 1.0),
        ("DELETE", "a?cas=1", 1.0),
        ("GET", &long_key, 0.0),
        ("GET", "a?index=1", 0.0),
        ("GET", "a?keys", 0.0),
        ("GET", "a?cached", 0.0),
        ("GET", "a?unknown", 0.0),
        ("GET", "a?dc=other", 0.0),
        ("GET", "a?token=t&token=u", 0.0),
        ("GET", "a?stale&consistent", 0.0),
        ("PUT", &long_session, 0.0),
        ("DELETE", "a?recurse", 0.0),
    ] {
        let input = request(method, &format!("/v1/kv/{target}"), &[], b"");
        assert_eq!(compare(&pair, |_| {}, &input).1, commands, "{target}");
        let needs_no_task = method == "GET" && commands == 1.0;
        assert_eq!(
            pair.gets_here(),
            [usize::from(needs_no_task), 0],
            "{target}"
        );
    }
}

#[test]
fn every_failure_gets_the_same_response_and_no_write_is_repeated() {
    use FailureKind::*;
    let pair = pair();
    let delete = request("DELETE", "/v1/kv/a", &[], b"");
    let input = [put("/v1/kv/a", "v"), get("/v1/kv/a"), delete].concat();
    for kind in [
        NoLeader,
        NotLeader,
        OutcomeUnknown,
        Invalid,
        DiskFull,
        NotMember,
        ShuttingDown,
        SpansShards,
        Refused,
        Internal,
        Forbidden,
        TooLarge,
        Busy,
    ] {
        for (message, retry_after_ms) in [("", 0), ("why", 1500)] {
            let failure = Some(Failure {
                retry_after_ms,
                ..failure(kind, message)
            });
            let (responses, commands) = compare(&pair, |it| it.failure = failure.clone(), &input);
            assert!(
                !responses.contains(" 200 OK") && commands == 3.0,
                "{responses}"
            );
            let (_, commands) = compare(&pair, |it| it.failure_after = failure.clone(), &input);
            assert_eq!(commands, 3.0);
        }
    }
}

#[test]
fn values_on_both_sides_of_each_limit_get_the_same_responses() {
    const VALUE_BYTES_MAX: usize = 40_000;
    let limits = HttpLimits {
        value_bytes_max: VALUE_BYTES_MAX,
        ..HttpLimits::default()
    };
    let gzip = [("Accept-Encoding", "gzip")];
    let reads = [
        get("/v1/kv/a"),
        get("/v1/kv/a?raw"),
        request("GET", "/v1/kv/a", &gzip, b""),
    ];
    for is_dev in [false, true] {
        let pair = Pair::behind_client_agents(limits, |state| state.info.dev_mode = is_dev);
        for length in [0, 4096, ANSWER_PIECE_BYTES, VALUE_BYTES_MAX] {
            for length in [length, length + 1] {
                let input = [put("/v1/kv/a", "v".repeat(length)), reads.concat()].concat();
                let (responses, commands) = compare(&pair, |_| {}, &input);
                assert_eq!(responses.contains(" 413 "), length > VALUE_BYTES_MAX);
                assert_eq!(commands, 4.0);
                assert_eq!(pair.gets_here(), [if is_dev { 0 } else { 3 }, 0]);
            }
        }
    }
}

#[test]
fn each_request_on_a_link_is_counted_once_however_it_ends() {
    let meter = Meter::default();
    let server = Server::with(HttpLimits::default(), |state| {
        (state.has_client_agent, state.meter) = (true, Some(meter.clone()));
    });
    let counts = || {
        let counts = meter.meters().totals().counts;
        [Counted::Request, Counted::RequestError].map(|it| counts[it as usize])
    };
    let mut client = Client::connect(server.agent_address.unwrap());
    eventually("a get needs no task", || {
        client.get("/v1/kv/a");
        server.state().gets_here > 0
    });
    let [mut requests, mut errors] = counts();
    let long = "v".repeat(ANSWER_PIECE_BYTES + 1);
    for (input, has_leader, status) in [
        (get("/v1/kv/a"), true, 404),
        (put("/v1/kv/a", long), true, 200),
        // The event loop leaves these two to a task.
        (get("/v1/kv/a"), true, 200),
        (get("/v1/kv/a"), false, 500),
        (get("/v1/kv/?keys"), true, 200),
    ] {
        server.state().failure = (!has_leader).then(|| failure(FailureKind::NoLeader, ""));
        client.send(&input);
        assert_eq!(client.read().status, status);
        (requests, errors) = (requests + 1, errors + u64::from(!has_leader));
        assert_eq!(counts(), [requests, errors]);
    }

    client.send(&get("/v1/kv/a?index=99&consistent"));
    eventually("it waits", || server.state().waiting == 1);
    drop(client);
    // The agent cancels the query, and asks for the current result in case its client still reads.
    eventually("both are counted", || counts() == [requests + 2, errors]);
}
