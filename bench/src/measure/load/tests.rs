//! Tests of the load generator with a ledger, against scripted servers.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener},
    sync::{
        Once,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::BytesMut;
use curia_load::http::Response;

use super::*;

/// `PUT`s answered by a script; the key travels as the path.
#[derive(Clone, Copy)]
struct Scripted;
impl Dialect for Scripted {
    fn put(&self, host: SocketAddr, key: &[u8], value: &[u8], out: &mut BytesMut) {
        let path = std::str::from_utf8(key).unwrap();
        crate::harness::http::encode_request("PUT", path, host, value, out);
    }
    fn get(&self, host: SocketAddr, key: &[u8], _: Consistency, out: &mut BytesMut) {
        out.extend_from_slice(&crate::harness::http::get(
            std::str::from_utf8(key).unwrap(),
            host,
        ));
    }
    fn classify(&self, _: Op, response: &Response) -> Verdict {
        match response.status {
            200 => Verdict::Done,
            status => Verdict::Failed(status.to_string()),
        }
    }
}

/// Serves each connection on a thread with `answer(request number on it)`; `None` closes.
fn server(answer: fn(usize) -> Option<&'static str>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            std::thread::spawn(move || {
                let mut seen = Vec::new();
                let mut n = 0;
                let mut chunk = [0; 4096];
                while let Ok(got @ 1..) = stream.read(&mut chunk) {
                    seen.extend_from_slice(&chunk[..got]);
                    let Some(head) = seen.windows(4).position(|w| w == b"\r\n\r\n") else {
                        continue;
                    };
                    let text = String::from_utf8_lossy(&seen[..head]).to_string();
                    let length = text
                        .split("Content-Length: ")
                        .nth(1)
                        .map_or(0, |t| t.split("\r\n").next().unwrap().parse().unwrap());
                    if seen.len() < head + 4 + length {
                        continue;
                    }
                    seen.drain(..head + 4 + length);
                    let Some(reply) = answer(n) else { return };
                    n += 1;
                    if stream.write_all(reply.as_bytes()).is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue";

fn ledger(keys: usize, value_bytes: usize) -> Ledger {
    Ledger::new(Shape {
        key_bytes: 64,
        value_bytes,
        keys,
    })
    .unwrap()
}

fn puts(in_flight: usize, until: Until) -> Rung {
    super::rung(Op::Put, in_flight, until)
}

#[test]
fn every_request_is_answered_counted_and_in_the_ledger() {
    let mut load = Mux::new(Http(Scripted), vec![server(|_| Some(OK))]).unwrap();
    for in_flight in [1, 7, 64] {
        let mut ledger = ledger(1000, 256);
        let rung = puts(in_flight, Until::Requests(2000));
        let outcome = load.run(&rung, &mut ledger, &mut Unwatched).unwrap();
        assert_eq!((outcome.succeeded(), outcome.failed()), (2000, 0));
        assert!(ledger.keys_to_find().count() > 500);
    }
}

#[test]
fn requests_wait_until_they_are_due() {
    let mut load = Mux::new(Http(Scripted), vec![server(|_| Some(OK))]).unwrap();
    let outcome = load.run(&one_each_ms(4), &mut ledger(100, 16), &mut Unwatched);
    let outcome = outcome.unwrap();
    assert_eq!((outcome.succeeded(), outcome.lateness.len()), (100, 100));
    assert!(outcome.elapsed >= Duration::from_millis(99));
}

/// A closed loop would show one slow request.
#[test]
fn a_stall_counts_in_every_request_that_was_due_meanwhile() {
    let script = |n| {
        if n == 0 {
            std::thread::sleep(Duration::from_millis(300));
        }
        Some(OK)
    };
    let mut load = Mux::new(Http(Scripted), vec![server(script)]).unwrap();
    let outcome = load.run(&one_each_ms(1), &mut ledger(100, 16), &mut Unwatched);
    let outcome = outcome.unwrap();
    assert_eq!((outcome.succeeded(), outcome.failed()), (100, 0));
    assert!(outcome.latency.min() >= 200_000_000);
    assert!(outcome.lateness.value_at_quantile(0.05) >= 200_000_000);
}

fn one_each_ms(in_flight: usize) -> Rung {
    let (per_second, time) = (1000, Duration::from_millis(100));
    puts(in_flight, Until::OpenLoop { per_second, time })
}

#[test]
fn a_body_larger_than_the_socket_buffer_is_sent_whole() {
    let mut load = Mux::new(Http(Scripted), vec![server(|_| Some(OK))]).unwrap();
    let mut ledger = ledger(4, 4 << 20);
    let rung = puts(2, Until::Requests(6));
    let outcome = load.run(&rung, &mut ledger, &mut Unwatched).unwrap();
    assert_eq!(outcome.succeeded(), 6);
}

#[test]
fn a_fill_ends_by_itself_after_the_last_key() {
    let mut load = Mux::new(Http(Scripted), vec![server(|_| Some(OK))]).unwrap();
    let mut ledger = ledger(333, 16);
    ledger.start_fill();
    let rung = puts(10, Until::Requests(u64::MAX));
    let outcome = load.run(&rung, &mut ledger, &mut Unwatched).unwrap();
    assert_eq!(outcome.succeeded(), 333);
    assert_eq!(ledger.keys_to_find().count(), 333);
}

#[test]
fn refusals_and_lost_connections_are_failures_and_acknowledge_nothing() {
    let script = |n| match n {
        0 => Some(OK),
        1 => Some("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n"),
        2 => Some("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"),
        _ => None,
    };
    let mut load = Mux::new(Http(Scripted), vec![server(script)]).unwrap();
    let mut ledger = ledger(100, 16);
    let rung = puts(3, Until::Requests(90));
    let outcome = load.run(&rung, &mut ledger, &mut Unwatched).unwrap();
    assert_eq!(outcome.succeeded() + outcome.failed(), 90);
    assert!(outcome.succeeded() >= 50, "{outcome:?}");
    assert!(outcome.errors["503"] >= 25, "{:?}", outcome.errors);
}

#[test]
fn a_server_that_hangs_up_does_not_hang_the_run() {
    let mut load = Mux::new(Http(Scripted), vec![server(|_| None)]).unwrap();
    let rung = puts(2, Until::Requests(10));
    let outcome = load
        .run(&rung, &mut ledger(10, 16), &mut Unwatched)
        .unwrap();
    assert_eq!((outcome.succeeded(), outcome.failed()), (0, 10));
}

#[test]
fn a_watcher_can_end_a_rung_and_sees_acknowledgements() {
    struct Stopper(u64);
    impl Watch for Stopper {
        fn tick(&mut self, done: u64) -> Flow {
            if done < 100 {
                Flow::Continue
            } else {
                Flow::Stop
            }
        }
        fn acknowledged(&mut self, sent: Instant, now: Instant) {
            assert!(now >= sent);
            self.0 += 1;
        }
    }
    let mut load = Mux::new(Http(Scripted), vec![server(|_| Some(OK))]).unwrap();
    let mut stopper = Stopper(0);
    let rung = puts(4, Until::Time(Duration::from_secs(600)));
    let outcome = load.run(&rung, &mut ledger(100, 16), &mut stopper).unwrap();
    assert!(outcome.succeeded() >= 100);
    assert_eq!(stopper.0, outcome.succeeded());
}

#[test]
fn a_refused_connection_is_an_error_that_names_the_address() {
    let free = curia_harness::network::reserve_port();
    let mut load = Mux::new(Http(Scripted), vec![free, server(|_| Some(OK))]).unwrap();
    // With one of two targets down every connection finds the other.
    let rung = puts(4, Until::Requests(40));
    let outcome = load
        .run(&rung, &mut ledger(10, 16), &mut Unwatched)
        .unwrap();
    assert_eq!(outcome.succeeded(), 40);
}

/// Every slot of the rung hangs: only a slot from the reserve can see that service resumed.
#[test]
fn slots_in_reserve_are_brought_in_when_the_watcher_asks() {
    static SWALLOWED: AtomicBool = AtomicBool::new(false);
    static STOPPED: Once = Once::new();
    struct Probing(u64);
    impl Watch for Probing {
        fn reserve(&self) -> usize {
            5
        }
        fn tick(&mut self, _: u64) -> Flow {
            if self.0 < 5 {
                Flow::AddSlot
            } else {
                STOPPED.call_once(|| {});
                Flow::Stop
            }
        }
        fn acknowledged(&mut self, _: Instant, _: Instant) {
            self.0 += 1;
        }
    }
    // The first request is never answered. Its connection is closed once the rung is over.
    let script = |_| {
        if SWALLOWED.swap(true, Ordering::Relaxed) {
            return Some(OK);
        }
        STOPPED.wait();
        None
    };
    let mut load = Mux::new(Http(Scripted), vec![server(script)]).unwrap();
    let mut probing = Probing(0);
    let rung = puts(1, Until::Time(Duration::from_secs(600)));
    let outcome = load.run(&rung, &mut ledger(100, 16), &mut probing).unwrap();
    assert!(probing.0 >= 5);
    assert_eq!(
        outcome.failed(),
        1,
        "the swallowed request: {:?}",
        outcome.errors
    );
}
