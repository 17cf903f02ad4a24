//! Probes curia servers.
//!
//! Only Consul's flags and paths are used, so the same requests also work against Consul.

use std::{fmt, net::SocketAddr, str::FromStr, time::Duration};

use curia_harness::flags::CLUSTER_KEY;
pub use curia_harness::{HTTP_PORT, SERVER_PORT};
pub use curia_load::http::KvDialect;
use serde_json::Value;

use super::{Cluster, Node, Status};
use crate::{Error, Result, harness::http};

/// Flags that a server gets besides its addresses and its data directory.
///
/// The default is `-executors=1`, because all servers of a run share the cores. The text `default`
/// parses to no flags, which is how users run a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flags(pub Vec<String>);

impl Flags {
    /// The default, as text.
    pub const ONE_EXECUTOR: &str = "-executors=1";

    /// These flags, or a cluster key in the place of none. Outside loopback, servers need one by default.
    #[must_use]
    pub fn or_cluster_key(&self) -> Self {
        if self.0.is_empty() {
            return Self(vec![CLUSTER_KEY.into()]);
        }
        self.clone()
    }

    /// The flag that gives a cluster key.
    pub fn cluster_key(&self) -> Option<&String> {
        self.0.iter().find(|flag| flag.starts_with("-encrypt="))
    }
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

/// Asks `/v1/status/*` of the server at `position`.
pub(super) fn status(cluster: &Cluster, position: usize, timeout: Duration) -> Result<Status> {
    let mut connection = cluster.connect(position, timeout)?;
    let leader = json(&mut connection, "GET", "/v1/status/leader")?;
    let peers = json(&mut connection, "GET", "/v1/status/peers")?;
    let leader: Option<SocketAddr> = leader.as_str().and_then(|text| text.parse().ok());
    let addresses = cluster.server_addresses();
    Ok(Status {
        leader: addresses
            .iter()
            .position(|address| Some(*address) == leader),
        members: peers.as_array().map(Vec::len),
        term: metrics_over(&mut connection)
            .ok()
            .and_then(|m| m.get("curia.raft.term"))
            .map(|term| term as u64),
    })
}

/// Gauges of one server.
#[derive(Clone, Debug, Default)]
pub struct Metrics(pub Value);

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
    metrics_over(&mut http::Connection::open(host, timeout)?)
}

/// The same over an open connection.
pub fn metrics_over(connection: &mut http::Connection) -> Result<Metrics> {
    json(connection, "GET", "/v1/agent/metrics").map(Metrics)
}

/// Sends a request without a body, and returns the response's document. Any status but 200 is an error.
pub fn json(connection: &mut http::Connection, method: &str, path: &str) -> Result<Value> {
    let host = connection.address();
    let response = connection.exchange(&http::request(method, path, host, b""))?;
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
    fn only_the_default_flags_get_a_cluster_key() {
        let completed = |text: &str| text.parse::<Flags>().unwrap().or_cluster_key();
        assert_eq!(completed("default").cluster_key().unwrap(), CLUSTER_KEY);
        assert_eq!(completed("-a=1").cluster_key(), None);
        assert_eq!(
            completed("-a=1 -encrypt=k").cluster_key().unwrap(),
            "-encrypt=k"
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
