//! Tests of response compression: when it applies, and that the content stays the same.

use std::io::Read;

use curia_http::GZIP_BYTES_MIN;
use curia_testing::{Client, Response, Server};

fn with_remote_clients() -> Server {
    Server::with(Default::default(), |state| state.has_remote_clients = true)
}

/// An answer for a client that takes gzip, unpacked, and whether it came compressed.
fn get(client: &mut Client, target: &str) -> (Response, bool) {
    let asked = [("Accept-Encoding", "gzip, deflate")];
    let mut answer = client.request("GET", target, &asked, b"");
    let is_pressed = answer.header("Content-Encoding") == Some("gzip");
    if is_pressed {
        let mut plain = Vec::new();
        let mut reader = flate2::read::GzDecoder::new(&answer.body[..]);
        reader.read_to_end(&mut plain).expect("it is gzip");
        answer.body = plain;
    }
    (answer, is_pressed)
}

#[test]
fn gzip_bytes_min_is_reached_and_others_see_no_difference() {
    let server = with_remote_clients();
    let mut client = server.client();
    client.put("/v1/kv/short", vec![b'x'; GZIP_BYTES_MIN - 1]);
    client.put("/v1/kv/long", vec![b'x'; GZIP_BYTES_MIN]);
    for (target, deflated) in [
        ("/v1/kv/short?raw", false),
        ("/v1/kv/long?raw", true),
        ("/v1/kv/long", true),
        ("/v1/kv/long?pretty", true),
        ("/v1/agent/self", true),
        ("/v1/status/leader", false),
    ] {
        let plain = server.get(target);
        assert_eq!(plain.header("Content-Encoding"), None, "{target}");
        let (answer, is_pressed) = get(&mut client, target);
        assert_eq!(is_pressed, deflated, "{target}");
        assert_eq!(answer.body, plain.body, "{target}");
        for header in ["Content-Type", "X-Consul-Index", "Vary"] {
            assert_eq!(answer.header(header), plain.header(header), "{target}");
        }
    }
}

/// Longer than what is compressed in one go; and many at once, of which some find the compressor
/// busy.
#[test]
fn long_answers_are_whole_however_many_want_them() {
    let server = with_remote_clients();
    let mut client = server.client();
    for at in 0..3_000 {
        client.put(
            &format!("/v1/kv/a-key-with-a-name-of-some-length/{at:06}"),
            "",
        );
    }
    let plain = server.get("/v1/kv/?keys");
    assert!(plain.body.len() > 100_000);
    let (answer, is_pressed) = get(&mut client, "/v1/kv/?keys");
    assert!(is_pressed && answer.body == plain.body);
    let address = server.address;
    std::thread::scope(|threads| {
        for _ in 0..8 {
            threads.spawn(|| {
                let mut client = Client::connect(address);
                for _ in 0..5 {
                    assert!(get(&mut client, "/v1/kv/?keys").0.body == plain.body);
                }
            });
        }
    });
}

#[test]
fn a_client_on_loopback_gets_nothing_compressed() {
    let server = Server::start();
    let mut client = server.client();
    client.put("/v1/kv/long", vec![b'x'; 100_000]);
    for target in ["/v1/kv/long", "/v1/kv/?recurse", "/v1/agent/self"] {
        let (answer, is_compressed) = get(&mut client, target);
        assert!(
            answer.body.len() > GZIP_BYTES_MIN && !is_compressed,
            "{target}"
        );
    }
}

#[test]
fn ciphertext_is_not_compressed() {
    let server = with_remote_clients();
    let mut client = server.client();
    let mut random = fastrand::Rng::with_seed(1);
    for bytes in [4_000, 100_000] {
        client.put(
            "/v1/kv/a",
            Vec::from_iter((0..bytes).map(|_| random.u8(..))),
        );
        for target in ["/v1/kv/a?raw", "/v1/kv/a", "/v1/kv/?recurse"] {
            let (answer, is_compressed) = get(&mut client, target);
            assert!(
                answer.body == server.get(target).body && !is_compressed,
                "{target}"
            );
        }
    }
}

#[test]
fn a_listing_that_only_begins_with_ciphertext_is_compressed() {
    let server = with_remote_clients();
    let mut client = server.client();
    let mut random = fastrand::Rng::with_seed(1);
    client.put("/v1/kv/a", Vec::from_iter((0..2000).map(|_| random.u8(..))));
    // The longer values are rendered as they are sent.
    for repeats in [1, 200] {
        for number in 0..100 {
            client.put(&format!("/v1/kv/b/{number}"), "setting".repeat(repeats));
        }
        assert!(get(&mut client, "/v1/kv/?recurse").1, "{repeats}");
    }
}

#[test]
fn a_listing_is_compressed_up_to_256_kib_and_streamed_beyond() {
    let server = with_remote_clients();
    let mut client = server.client();
    // The longer values are rendered as they are sent.
    for (prefix, value_bytes) in [("short", 300), ("long", 3000)] {
        let target = format!("/v1/kv/{prefix}/?recurse");
        let mut keys = 0;
        for (listing_bytes, is_whole) in [(240 << 10, true), (280 << 10, false)] {
            while server.get(&target).body.len() < listing_bytes {
                client.put(&format!("/v1/kv/{prefix}/{keys}"), vec![b'x'; value_bytes]);
                keys += 1;
            }
            let (answer, is_compressed) = get(&mut client, &target);
            assert!(answer.body == server.get(&target).body, "{prefix}");
            assert_eq!(is_compressed, is_whole, "{prefix}");
            assert_eq!(answer.header("Transfer-Encoding").is_none(), is_whole);
        }
    }
}
