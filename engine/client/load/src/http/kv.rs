//! Puts and gets in Consul's KV API.

use std::{
    fmt::{Display, Write},
    net::SocketAddr,
};

use bytes::BytesMut;

use super::{Dialect, Response};
use crate::{Consistency, Op, Verdict};

/// Consul's KV API.
#[derive(Clone, Copy, Debug, Default)]
pub struct KvDialect;

impl Dialect for KvDialect {
    fn put(&self, host: SocketAddr, key: &[u8], value: &[u8], out: &mut BytesMut) {
        Head::plain(format_args!("Host: {host}\r\n")).put(key, value, out);
    }

    fn get(&self, host: SocketAddr, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        Head::plain(format_args!("Host: {host}\r\n")).get(key, consistency, out);
    }

    fn classify(&self, op: Op, response: &Response) -> Verdict {
        match (op, response.status) {
            // With `-dev`, an answer ends with a newline.
            (Op::Put, 200) if response.body.trim_ascii_end() == b"true" => Verdict::Done,
            (Op::Get, 200) if !response.body.is_empty() => Verdict::Done,
            (_, 429) => Verdict::Refused,
            (_, status) => {
                let body = String::from_utf8_lossy(&response.body);
                let reason: String = body.chars().take(80).collect();
                Verdict::Failed(format!("{status} {reason}"))
            }
        }
    }
}

/// What all requests to one agent have in common.
pub(crate) struct Head<'a, H> {
    /// What a proxy has put before the API's paths.
    pub(crate) base_path: &'a str,
    /// Escaped, and without `?`.
    pub(crate) query: &'a str,
    /// Whole lines.
    pub(crate) headers: H,
}

impl<H: Display> Head<'_, H> {
    fn plain(headers: H) -> Self {
        Self {
            base_path: "",
            query: "",
            headers,
        }
    }

    pub(crate) fn put(&self, key: &[u8], value: &[u8], out: &mut BytesMut) {
        self.begin("PUT ", key, "", out);
        let _ = write!(out, "Content-Length: {}\r\n\r\n", value.len());
        out.extend_from_slice(value);
    }

    pub(crate) fn get(&self, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        let mode = match consistency {
            Consistency::Default => "",
            Consistency::Consistent => "consistent",
            Consistency::Stale => "stale",
        };
        self.begin("GET ", key, mode, out);
        out.extend_from_slice(b"\r\n");
    }

    fn begin(&self, method: &str, key: &[u8], mode: &str, out: &mut BytesMut) {
        for part in [
            method.as_bytes(),
            self.base_path.as_bytes(),
            b"/v1/kv/",
            key,
        ] {
            out.extend_from_slice(part);
        }
        let pairs = [self.query, mode].into_iter().filter(|it| !it.is_empty());
        for (pair, separator) in pairs.zip([b"?", b"&"]) {
            out.extend_from_slice(separator);
            out.extend_from_slice(pair.as_bytes());
        }
        // Writing into a buffer that grows cannot fail.
        let _ = write!(out, " HTTP/1.1\r\n{}", self.headers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_what_consul_clients_send() {
        let host = "127.0.0.1:8500".parse().unwrap();
        let mut out = BytesMut::new();
        KvDialect.put(host, b"a/b", b"value", &mut out);
        assert_eq!(
            String::from_utf8(out.to_vec()).unwrap(),
            "PUT /v1/kv/a/b HTTP/1.1\r\nHost: 127.0.0.1:8500\r\nContent-Length: 5\r\n\r\nvalue"
        );
        let mut out = BytesMut::new();
        KvDialect.get(host, b"a", Consistency::Stale, &mut out);
        assert_eq!(
            &out[..],
            b"GET /v1/kv/a?stale HTTP/1.1\r\nHost: 127.0.0.1:8500\r\n\r\n"
        );
    }

    #[test]
    fn a_proxys_path_and_a_query_surround_the_key() {
        let head = Head {
            base_path: "/p",
            query: "dc=b",
            headers: "Host: h\r\n",
        };
        let mut out = BytesMut::new();
        head.get(b"a", Consistency::Consistent, &mut out);
        assert_eq!(
            out,
            "GET /p/v1/kv/a?dc=b&consistent HTTP/1.1\r\nHost: h\r\n\r\n"
        );
    }

    #[test]
    fn only_a_plain_yes_is_a_commit() {
        let answer = |status, body: &[u8]| Response {
            status,
            body: body.to_vec(),
            close: false,
            index: 0,
        };
        for body in [&b"true"[..], b"true\n"] {
            assert_eq!(
                KvDialect.classify(Op::Put, &answer(200, body)),
                Verdict::Done
            );
        }
        for (status, body) in [
            (200, &b"false"[..]),
            (200, b""),
            (500, b"No cluster leader"),
            (204, b""),
        ] {
            assert_ne!(
                KvDialect.classify(Op::Put, &answer(status, body)),
                Verdict::Done
            );
        }
        assert_ne!(
            KvDialect.classify(Op::Get, &answer(404, b"")),
            Verdict::Done
        );
    }
}
