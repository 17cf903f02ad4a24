//! Starts and probes NATS servers with one KV bucket, which all of them replicate.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Node, Status};
use crate::{
    Error, Result,
    measure::load::{
        Sessions,
        nats::{KEY_PREFIX, Nats, STREAM},
        read_back::Reader,
    },
};

/// Port of the client protocol.
pub const CLIENT_PORT: u16 = 4222;
const ROUTE_PORT: u16 = 6222;

/// Whether the server that prints this `--version` can flush each write, as 2.10 and later can.
pub fn can_flush(version: &str) -> bool {
    let numbers = version.rsplit(" v").next().unwrap_or_default().split('.');
    Vec::from_iter(numbers.map_while(|it| it.parse::<u32>().ok())) >= vec![2, 10]
}

/// Writes the configuration of one server, and returns its arguments. By default NATS flushes every two minutes.
pub fn configure(node: &Node, nodes: &[Node]) -> Result<Vec<String>> {
    let mut settings = json!({
        "server_name": node.name(),
        "listen": node.at(CLIENT_PORT),
        "jetstream": {"store_dir": node.data_dir, "sync_interval": "always"},
    });
    if nodes.len() > 1 {
        let routes = Vec::from_iter(
            nodes
                .iter()
                .map(|it| format!("nats://{}", it.at(ROUTE_PORT))),
        );
        settings["cluster"] =
            json!({"name": "bench", "listen": node.at(ROUTE_PORT), "routes": routes});
    }
    Ok(vec![
        "-c".into(),
        node.write_file("nats.conf", &format!("{settings:#}"))?,
    ])
}

/// Names the leader of the bucket's stream. A cluster without the bucket is asked to create it.
pub fn status(node: &Node, nodes: &[Node], timeout: Duration) -> Result<Status> {
    let address = node.at(CLIENT_PORT);
    let mut reader = Reader::open(address, Nats.session(address), timeout)?;
    let mut call = |verb: &str, body: &str| -> Result<Value> {
        let subject = format!("$JS.API.STREAM.{verb}.{STREAM}");
        let answer =
            reader.call(|it, out| it.request(0, &[subject.as_bytes()], body.as_bytes(), out))?;
        Ok(serde_json::from_slice(answer).unwrap_or_default())
    };
    let mut stream = call("INFO", "")?;
    if stream["error"]["code"] == 404 {
        stream = call("CREATE", &bucket(nodes.len()).to_string())?;
    }
    if stream["config"].is_null() {
        return Err(Error::Server(format!("{address} has no bucket: {stream}")));
    }
    let leads = |it: &Node| nodes.len() == 1 || stream["cluster"]["leader"] == it.name();
    Ok(Status {
        leader: nodes.iter().position(leads),
        members: Some(1 + stream["cluster"]["replicas"].as_array().map_or(0, Vec::len)),
        term: None,
    })
}

/// The stream that NATS's clients create for a bucket with default settings.
fn bucket(replicas: usize) -> Value {
    json!({
        "name": STREAM,
        "subjects": [format!("{KEY_PREFIX}>")],
        "storage": "file",
        "num_replicas": replicas,
        "max_msgs_per_subject": 1,
        "discard": "new",
        "allow_direct": true,
        "allow_rollup_hdrs": true,
        "deny_delete": true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        let versions = ["v2.9.10", "v2.10.0", "v2.15.0-dev", "v3.0.0", "no answer"];
        let found = versions.map(|it| can_flush(&format!("nats-server: {it}")));
        assert_eq!(found, [false, true, true, true, false]);
    }
}
