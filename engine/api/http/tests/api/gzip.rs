//! Tests of response compression: when it applies, and that the content stays the same.

use std::io::Read;

use curia_http::GZIP_BYTES_MIN;
use curia_testing::{Client, Response, Server};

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
    let server = Server::start();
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
    let server = Server::start();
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
fn what_does_not_get_shorter_and_what_is_streamed_leave_as_they_are() {
    let server = Server::start();
    let mut client = server.client();
    let mut seed = 1u64;
    let noise: Vec<u8> = (0..20_000)
        .map(|_| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 56) as u8
        })
        .collect();
    for at in 0..4 {
        client.put(&format!("/v1/kv/noise/{at}"), &noise);
    }
    let (raw, is_pressed) = get(&mut client, "/v1/kv/noise/0?raw");
    assert!(!is_pressed && raw.body == noise);
    let (listing, is_pressed) = get(&mut client, "/v1/kv/noise/?recurse");
    assert_eq!(listing.header("Transfer-Encoding"), Some("chunked"));
    assert!(!is_pressed && listing.json().as_array().unwrap().len() == 4);
}
