//! Probes curia servers, and encodes HTTP requests for them.
//!
//! Only Consul's flags and paths are used, so the same requests also work against Consul.

use std::{fmt, net::SocketAddr, str::FromStr, time::Duration};

use bytes::BytesMut;
pub use curia_harness::{HTTP_PORT, SERVER_PORT};
use serde_json::Value;

use super::{Node, Status};
use crate::{
    Error, Result,
    harness::{http, http::Response},
    measure::load::{Consistency, Dialect, Op, Verdict},
};

/// Flags that a server gets besides its addresses and its data directory.
///
/// The default is `-executors=1`, because all servers of a run share the cores. The text `default`
/// parses to no flags, which is how users run a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flags(pub Vec<String>);

impl Flags {
    /// The default, as text.
    pub const ONE_EXECUTOR: &str = "-executors=1";
}

impl Default for Flags {
    fn default() -> Self {
        Self(vec![Self::ONE_EXECUTOR.into()])
    }
}

impl FromStr for Flags {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        match text.trim() {
            "default" => Ok(Self(Vec::new())),
            flags if flags.starts_with('-') => {
                Ok(Self(flags.split_whitespace().map(Into::into).collect()))
            }
            _ => Err(
                "pass `default`, or flags of `curia agent` such as \"-executors=2 -shards=2\""
                    .into(),
            ),
        }
    }
}

impl fmt::Display for Flags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.is_empty() {
            true => f.write_str("default flags"),
            false => f.write_str(&self.0.join(" ")),
        }
    }
}

/// Asks `/v1/status/*`.
pub fn status(node: &Node, nodes: &[Node], timeout: Duration) -> Result<Status> {
    let host = node.at(HTTP_PORT);
    let leader = json(host, "/v1/status/leader", timeout)?;
    let peers = json(host, "/v1/status/peers", timeout)?;
    let leader: Option<SocketAddr> = leader.as_str().and_then(|text| text.parse().ok());
    Ok(Status {
        leader: nodes.iter().position(|n| Some(n.at(SERVER_PORT)) == leader),
        members: peers.as_array().map(Vec::len),
        term: metrics(node, timeout)
            .ok()
            .and_then(|m| m.get("curia.raft.term"))
            .map(|term| term as u64),
    })
}

/// Gauges of one server.
#[derive(Clone, Debug, Default)]
pub struct Metrics(Value);

impl Metrics {
    /// The value of the gauge or counter `name`; `None` if the server has none of that name.
    pub fn get(&self, name: &str) -> Option<f64> {
        let kinds = ["Gauges", "Counters"].into_iter();
        let mut all = kinds.filter_map(|kind| self.0[kind].as_array()).flatten();
        all.find(|metric| metric["Name"] == name)?["Value"].as_f64()
    }
}

/// Reads `/v1/agent/metrics`.
pub fn metrics(node: &Node, timeout: Duration) -> Result<Metrics> {
    metrics_at(node.at(HTTP_PORT), timeout)
}

/// The same of the server at this HTTP address.
pub fn metrics_at(host: SocketAddr, timeout: Duration) -> Result<Metrics> {
    json(host, "/v1/agent/metrics", timeout).map(Metrics)
}

fn json(host: SocketAddr, path: &str, timeout: Duration) -> Result<Value> {
    let response = http::fetch(host, &http::get(path, host), timeout)?;
    if response.status != 200 {
        let body = String::from_utf8_lossy(&response.body).into_owned();
        return Err(Error::Server(format!(
            "{host}{path}: {} {body}",
            response.status
        )));
    }
    serde_json::from_slice(&response.body)
        .map_err(|e| Error::Server(format!("{host}{path}: not JSON: {e}")))
}

/// Consul's KV API.
#[derive(Clone, Copy, Debug, Default)]
pub struct KvDialect;

impl Dialect for KvDialect {
    fn put(&self, host: SocketAddr, key: &[u8], value: &[u8], out: &mut BytesMut) {
        encode("PUT", host, key, "", Some(value), out);
    }

    fn get(&self, host: SocketAddr, key: &[u8], consistency: Consistency, out: &mut BytesMut) {
        let query = match consistency {
            Consistency::Default => "",
            Consistency::Consistent => "?consistent",
            Consistency::Stale => "?stale",
        };
        encode("GET", host, key, query, None, out);
    }

    fn classify(&self, op: Op, response: &Response) -> Verdict {
        match (op, response.status) {
            (Op::Put, 200) if response.body == b"true" => Verdict::Done,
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

/// Keys of the ledger are URL-safe, so that nothing needs escaping.
fn encode(
    method: &str,
    host: SocketAddr,
    key: &[u8],
    query: &str,
    body: Option<&[u8]>,
    out: &mut BytesMut,
) {
    use std::fmt::Write;
    out.extend_from_slice(method.as_bytes());
    out.extend_from_slice(b" /v1/kv/");
    out.extend_from_slice(key);
    // Writing into a buffer that grows cannot fail.
    let _ = write!(out, "{query} HTTP/1.1\r\nHost: {host}\r\n");
    if let Some(body) = body {
        let _ = write!(out, "Content-Length: {}\r\n", body.len());
    }
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(body.unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_words_or_the_default() {
        let parsed = |text: &str| text.parse::<Flags>().map(|flags| flags.0);
        assert_eq!(parsed("default"), Ok(Vec::new()));
        assert_eq!(parsed(Flags::ONE_EXECUTOR), Ok(Flags::default().0));
        assert_eq!(parsed("-a=1  -b 2").unwrap(), ["-a=1", "-b", "2"]);
        assert!(parsed("executors=1").is_err() && parsed("").is_err());
    }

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
    fn only_a_plain_yes_is_a_commit() {
        let answer = |status, body: &[u8]| Response {
            status,
            body: body.to_vec(),
            close: false,
            index: 0,
        };
        assert_eq!(
            KvDialect.classify(Op::Put, &answer(200, b"true")),
            Verdict::Done
        );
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

    #[test]
    fn gauges_are_found_by_name_and_missing_ones_are_not_zero() {
        let text = r#"{"Gauges":[{"Name":"curia.raft.term","Value":7,"Labels":{}},{"Name":"x","Value":1.5}]}"#;
        let metrics = Metrics(serde_json::from_str(text).unwrap());
        assert_eq!(metrics.get("curia.raft.term"), Some(7.0));
        assert_eq!(metrics.get("curia.log.batches"), None);
        assert_eq!(Metrics::default().get("x"), None);
    }
}
