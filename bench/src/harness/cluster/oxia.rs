//! Starts and probes Oxia's data servers and their coordinator, with one shard that all of them replicate.
//!
//! The coordinator elects the leader. It leaves a server that it could not reach alone for about 10 s, so it is started
//! only when the servers listen, and again after one has returned.

use std::{
    fs,
    net::{Ipv4Addr, TcpStream},
    time::Duration,
};

use curia_harness::Agent;
use serde_json::{Value, json};

use super::{Cluster, Location, Node, PROBE_MAX, Product, Server, Status};
use crate::{
    Context, Result,
    measure::load::{
        Sessions,
        oxia::{NAMESPACE, Oxia, OxiaSession},
        read_back::Reader,
    },
};

/// Port of the client API.
pub const CLIENT_PORT: u16 = 6648;
const INTERNAL_PORT: u16 = 6649;
const METRICS_PORT: u16 = 8080;
/// The last byte of the coordinator's address, beyond those of the servers.
const COORDINATOR_HOST: u8 = 251;

/// The arguments of one data server. By default it flushes each write.
pub fn arguments(node: &Node) -> Vec<String> {
    vec![
        "server".into(),
        format!("--public-addr={}", node.at(CLIENT_PORT)),
        format!("--internal-addr={}", node.at(INTERNAL_PORT)),
        format!("--metrics-addr={}", node.at(METRICS_PORT)),
        format!("--wal-dir={}", node.data_dir.join("wal").display()),
        format!("--data-dir={}", node.data_dir.join("db").display()),
    ]
}

/// Names the shard's leader, as the coordinator has told it to this server.
pub fn status(node: &Node, nodes: &[Node], timeout: Duration) -> Result<Status> {
    let address = node.at(CLIENT_PORT);
    let mut reader = Reader::open(address, Oxia.session(address), timeout)?;
    reader.call(OxiaSession::request_assignments)?;
    let leader = reader.session().leader();
    let leads = |other: &Node| Some(other.at(CLIENT_PORT)) == leader;
    Ok(Status {
        leader: nodes.iter().position(leads),
        ..Status::default()
    })
}

impl Cluster {
    /// Starts the coordinator if this is a cluster of Oxia without one. Fails while a running server does not listen.
    pub(super) fn start_coordinator(&mut self) -> Result<()> {
        let (Product::Oxia(binary), Location::Local(scratch), None) =
            (&self.product, &self.location, &self.coordinator)
        else {
            return Ok(());
        };
        for position in self.running() {
            let address = self.nodes[position].at(INTERNAL_PORT);
            TcpStream::connect_timeout(&address, PROBE_MAX)
                .context(|| format!("connect to {address}"))?;
        }
        let [a, b, c, _] = self.nodes[0].ip.octets();
        let ip = Ipv4Addr::new(a, b, c, COORDINATOR_HOST);
        let mut agent = Agent::new(binary, scratch.path(), "coordinator", ip.into(), Vec::new());
        let place = Node {
            position: self.nodes.len(),
            ip,
            data_dir: agent.data.clone(),
            token: None,
        };
        agent.program.truncate(1);
        agent.flags = configure_coordinator(&place, &self.nodes)?;
        agent.start()?;
        self.coordinator = Some(Server::Local(agent));
        Ok(())
    }
}

/// Writes the files of the coordinator at `place`, and returns its arguments. JSON is a subset of YAML.
fn configure_coordinator(place: &Node, nodes: &[Node]) -> Result<Vec<String>> {
    let dir = &place.data_dir;
    fs::create_dir_all(dir).context(|| format!("create {}", dir.display()))?;
    place.write_file("cluster.yaml", &layout(nodes).to_string())?;
    let bound = |port| json!({"bindAddress": place.at(port)});
    let settings = json!({
        "server": {"public": bound(CLIENT_PORT), "internal": bound(INTERNAL_PORT)},
        "observability": {"metric": bound(METRICS_PORT)},
        "metadata": {"providerName": "file", "file": {"dir": dir}},
    });
    let file = place.write_file("coordinator.yaml", &settings.to_string())?;
    Ok(vec!["coordinator".into(), format!("--sconfig={file}")])
}

fn layout(nodes: &[Node]) -> Value {
    let identity =
        |node: &Node| json!({"public": node.at(CLIENT_PORT), "internal": node.at(INTERNAL_PORT)});
    json!({
        "namespaces": [{"name": NAMESPACE, "initialShardCount": 1, "replicationFactor": nodes.len()}],
        "servers": Vec::from_iter(nodes.iter().map(identity)),
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::{super::own_network, *};

    #[test]
    fn the_coordinator_waits_for_the_servers_and_counts_with_them() {
        let dir = tempfile::tempdir().unwrap();
        let product = Product::Oxia("/bin/true".into());
        let mut cluster = Cluster::start(product, 3, own_network(), dir.path(), false).unwrap();
        assert!(cluster.start_coordinator().is_err());
        assert_eq!(cluster.pids().len(), 3);
        let listen = |node: &Node| TcpListener::bind(node.at(INTERNAL_PORT)).unwrap();
        let _listeners = Vec::from_iter(cluster.nodes().iter().map(listen));
        cluster.start_coordinator().unwrap();
        assert_eq!(cluster.pids().len(), 4);
        cluster.kill(0);
        assert_eq!(cluster.pids().len(), 3, "it stays for the election");
    }
}
