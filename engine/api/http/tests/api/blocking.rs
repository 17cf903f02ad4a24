//! Tests of blocking queries (`?index=`, `?wait=`) over real sockets.
//!
//! They check what the gateway is asked, and what happens when a client disconnects while it waits.

use curia_config::http_limits::HttpLimits;
use curia_testing::{Client, Server, eventually, fake::failure, get};
use wire::{FailureKind, Index, ReadMode, Wait, limits};

/// What the last read waited for.
fn last_wait(server: &Server) -> Wait {
    *server.state().waits.last().expect("a read")
}

/// Asks and does not wait for the answer.
fn asking(server: &Server, target: &str) -> Client {
    let before = server.state().waiting;
    let mut client = server.client();
    client.send(&get(target));
    eventually("it waits", || server.state().waiting == before + 1);
    client
}

#[test]
fn waits_are_cut_and_lengthened_at_random() {
    let server = Server::start();
    server.put("/v1/kv/k", "1");
    // The index is older than the answer: nothing really waits, and all is asked as if.
    for (query, ms) in [
        ("index=1", limits::WAIT_MS_DEFAULT),
        ("index=1&wait=20m", limits::WAIT_MS_MAX),
        ("index=1&wait=1m40s", 100_000),
        ("index=1&wait=0", limits::WAIT_MS_DEFAULT),
    ] {
        let mut seen = Vec::new();
        for _ in 0..40 {
            assert_eq!(server.get(&format!("/v1/kv/k?{query}")).status, 200);
            let wait = last_wait(&server);
            assert_eq!(wait.index, Index(1), "{query}");
            let most = ms + ms / limits::WAIT_JITTER_DIVISOR;
            assert!((ms..=most).contains(&wait.ms), "{query}: {} ms", wait.ms);
            seen.push(wait.ms);
        }
        seen.dedup();
        assert!(seen.len() > 1, "{query}: always {seen:?}");
    }
    for query in [
        "",
        "index=0",
        "index=0&wait=5s",
        "wait=5s",
        "index=",
        "recurse&wait=1s",
    ] {
        server.get(&format!("/v1/kv/k?{query}"));
        assert_eq!(last_wait(&server), Wait::default(), "{query}");
    }
    server.get("/v1/kv/k?index=1&stale&keys");
    let last = server.state().reads.last().cloned();
    assert_eq!(last.map(|(mode, _)| mode), Some(ReadMode::Stale));
    assert_eq!(last_wait(&server).index, Index(1));
}

/// `default_query_time` and `max_query_time` determine the wait.
#[test]
fn waits_are_as_configured() {
    let limits = HttpLimits {
        wait_ms_default: 10,
        wait_ms_max: 15,
        ..HttpLimits::default()
    };
    let server = Server::with(limits, |_| {});
    server.put("/v1/kv/k", "1");
    // So short that nothing is added at random.
    for (query, ms) in [
        ("", 10),
        ("&wait=10m", 15),
        ("&wait=0", 10),
        ("&wait=3ms", 3),
    ] {
        for path in ["/v1/kv/k", "/v1/session/list"] {
            server.get(&format!("{path}?index=1{query}"));
            assert_eq!(last_wait(&server).ms, ms, "{path} {query}");
        }
    }
}

#[test]
fn bad_waits_are_refused_before_anything_is_asked() {
    let server = Server::start();
    for (query, text) in [
        ("index=x", "Invalid index"),
        ("index=-1", "Invalid index"),
        ("index=18446744073709551616", "Invalid index"),
        ("index=1&wait=10", "Invalid wait time"),
        ("index=1&wait=soon", "Invalid wait time"),
        ("wait=", ""),
    ] {
        let answer = server.get(&format!("/v1/kv/k?{query}"));
        let expected = if text.is_empty() {
            (404, "")
        } else {
            (400, text)
        };
        assert_eq!(answer.outcome(), expected, "{query}");
        if !text.is_empty() {
            assert_eq!(
                answer.header("Content-Type"),
                Some("text/plain; charset=utf-8")
            );
        }
    }
    assert_eq!(server.state().reads.len(), 1);
    let configuration = server.get("/v1/operator/raft/configuration?index=x");
    assert_eq!(configuration.outcome(), (400, "Invalid index"));
}

#[test]
fn a_change_and_a_timeout_are_answered_as_any_read() {
    let server = Server::start();
    server.put("/v1/kv/k", "1");
    let mut changed = asking(&server, "/v1/kv/k?index=11&raw");
    // Too short a wait to be sure of seeing it under way.
    let begun = std::time::Instant::now();
    let answer = server.get("/v1/kv/gone?index=11&wait=50ms");
    assert!(begun.elapsed().as_millis() >= 50, "it came early");
    assert_eq!(answer.outcome(), (404, ""));
    assert_eq!(answer.header("X-Consul-Index"), Some("11"));
    server.put("/v1/kv/k", "2");
    let answer = changed.read();
    assert_eq!(answer.outcome(), (200, "2"));
    assert_eq!(answer.header("X-Consul-Index"), Some("12"));
    // The connection goes on.
    assert_eq!(changed.get("/v1/kv/k?raw").outcome(), (200, "2"));
    assert_eq!(server.metric("curia.http.requests_waiting"), 0.0);
}

#[test]
fn a_client_that_leaves_waits_no_longer() {
    let server = Server::start();
    server.put("/v1/kv/k", "1");
    for _ in 0..3 {
        let clients: Vec<Client> = (0..10)
            .map(|_| asking(&server, "/v1/kv/k?index=11"))
            .collect();
        assert_eq!(server.metric("curia.http.requests_waiting"), 10.0);
        drop(clients);
        eventually("all are gone", || server.state().waiting == 0);
    }
    eventually("their places are free", || {
        server.metric("curia.http.requests_waiting") == 0.0
    });
}

/// It cannot be told from one that has left, but it may still read its answer.
#[test]
fn a_half_closed_client_is_answered_with_what_there_is() {
    let server = Server::start();
    server.put("/v1/kv/k", "1");
    let mut client = asking(&server, "/v1/kv/k?index=11&raw");
    client.half_close();
    assert_eq!(client.read().outcome(), (200, "1"));
    assert!(client.is_closed());
}

/// What a client has sent before it is answered is neither lost nor taken for its end.
#[test]
fn a_pipelined_request_waits_its_turn() {
    let server = Server::start();
    server.put("/v1/kv/k", "1");
    let mut client = asking(&server, "/v1/kv/k?index=11&raw");
    client.send(&get("/v1/kv/other?raw"));
    std::thread::sleep(std::time::Duration::from_millis(50));
    assert_eq!(server.state().waiting, 1);
    server.put("/v1/kv/k", "2");
    assert_eq!(client.read().outcome(), (200, "2"));
    assert_eq!(client.read().status, 404);
}

#[test]
fn waiters_max_is_429_and_leaves_other_requests_alone() {
    let limits = HttpLimits {
        waiters_max: 3,
        requests_max: 1,
        ..HttpLimits::default()
    };
    let server = Server::with(limits, |_| {});
    server.put("/v1/kv/k", "1");
    let mut clients: Vec<Client> = (0..3)
        .map(|_| asking(&server, "/v1/kv/k?index=11&raw"))
        .collect();
    // A lock's holder watches one key, and is never refused.
    clients.push(asking(&server, "/v1/kv/k?index=11&raw"));
    let refused = server.get("/v1/kv/k?index=11&recurse");
    assert_eq!(refused.status, 429);
    assert_eq!(refused.header("Retry-After"), Some("1"));
    assert_eq!(server.get("/v1/kv/k?raw").outcome(), (200, "1"));
    server.put("/v1/kv/k", "2");
    for client in &mut clients {
        assert_eq!(client.read().outcome(), (200, "2"));
    }
    assert_eq!(server.get("/v1/kv/k?index=1&raw").outcome(), (200, "2"));
}

/// `?cached` is served from this server's state and sets `X-Cache`, as in Consul 1.8.7. Go's client derives
/// `CacheHit` from that header.
#[test]
fn a_cached_read_is_answered_from_what_this_server_has() {
    let server = Server::with(HttpLimits::default(), |state| state.last_contact_ms = 3_400);
    let ask = |target: &str, bears: &str| {
        let headers = [("Cache-Control", bears)];
        let answer = server.client().request("GET", target, &headers, b"");
        let said = ["X-Cache", "Age"].map(|name| answer.header(name).unwrap_or("").to_owned());
        (answer.status, said.join(" "))
    };
    let service = "/v1/health/service/web?cached";
    for (bears, said) in [
        ("", "HIT 3"),
        ("max-age=4", "HIT 3"),
        ("max-age=3", "MISS "),
        ("must-revalidate", "MISS "),
    ] {
        assert_eq!(ask(service, bears), (200, said.to_owned()), "{bears}");
        let mode = server.state().reads.last().map(|(mode, _)| *mode);
        let fresh = said.starts_with("MISS");
        assert_eq!(mode == Some(ReadMode::Default), fresh, "{bears}");
    }
    for (target, said) in [
        ("/v1/catalog/service/web?cached", "HIT 3"),
        ("/v1/catalog/services?cached", "HIT 3"),
        ("/v1/catalog/datacenters?cached", "HIT 0"),
        ("/v1/catalog/nodes?cached", " "),
        ("/v1/health/service/web", " "),
    ] {
        assert_eq!(ask(target, ""), (200, said.to_owned()), "{target}");
    }
    server.state().failure = Some(failure(FailureKind::NoLeader, ""));
    for (bears, status) in [
        ("", 200),
        ("max-age=1", 500),
        ("max-age=1, stale-if-error=2", 500),
        ("max-age=1, stale-if-error=4", 200),
        ("max-age=soon", 400),
    ] {
        assert_eq!(ask(service, bears).0, status, "{bears}");
    }
}

/// With `max-age`, a server that has lost its leader does not wait on its own state before it asks the
/// leader.
#[test]
fn a_cached_read_waits_where_it_is_answered() {
    let server = Server::with(HttpLimits::default(), |state| state.last_contact_ms = 9_000);
    let ask = |bears: &str| {
        let target = "/v1/health/service/web?cached&index=1&wait=10ms";
        let headers = [("Cache-Control", bears)];
        let answer = server.client().request("GET", target, &headers, b"");
        let mut state = server.state();
        let modes = std::mem::take(&mut state.reads).into_iter();
        let modes: Vec<ReadMode> = modes.map(|(mode, _)| mode).collect();
        let waits = std::mem::take(&mut state.waits).into_iter();
        let waits: Vec<u32> = waits.map(|wait| wait.ms).collect();
        let cache = answer.header("X-Cache").unwrap_or("").to_owned();
        (cache, modes, waits)
    };
    let hit =
        |modes: &[ReadMode], waits: &[u32]| ("HIT".to_owned(), modes.to_vec(), waits.to_vec());
    let miss = (
        "MISS".to_owned(),
        vec![ReadMode::Stale, ReadMode::Default],
        vec![0, 10],
    );
    assert_eq!(ask("max-age=8"), miss);
    assert_eq!(ask("max-age=9"), hit(&[ReadMode::Stale; 2], &[0, 10]));
    assert_eq!(ask(""), hit(&[ReadMode::Stale], &[10]));
}

/// A stale answer that is too old is asked of the leader, for what is left of the wait.
#[test]
fn max_stale_waits_once_for_both() {
    let server = Server::with(HttpLimits::default(), |state| state.last_contact_ms = 9_000);
    server.put("/v1/kv/k", "1");
    let answer = server.get("/v1/kv/k?index=11&wait=200ms&max_stale=1s&raw");
    assert_eq!(answer.outcome(), (200, "1"));
    let state = server.state();
    let modes: Vec<ReadMode> = state.reads.iter().map(|(mode, _)| *mode).collect();
    assert_eq!(modes, [ReadMode::Stale, ReadMode::Default]);
    assert_eq!(
        state.waits[1].ms, 0,
        "the first took all the time there was"
    );
}
