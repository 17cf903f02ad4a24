//! Starts Consul servers.
//!
//! Probes and load use the same HTTP requests as for curia, whose API is compatible.

use std::{path::Path, process::Command};

use super::Node;

/// What a benchmark asks for and Consul does not do by default: timing for machines that are not
/// shared, more than 200 connections from one address, and no request to the vendor for updates.
const SETTINGS: &str = "performance { raft_multiplier = 1 } \
    limits { http_max_conns_per_client = 16384 } disable_update_check = true";

/// The command that starts one server, with the ports that it has by default.
pub fn command(binary: &Path, node: &Node, nodes: &[Node]) -> Command {
    let mut command = Command::new(binary);
    command
        .arg("agent")
        .arg("-server")
        .arg(format!("-bootstrap-expect={}", nodes.len()))
        .args(nodes.iter().map(|n| format!("-retry-join={}", n.ip)))
        .arg("-retry-interval=1s")
        .arg(format!("-node={}", node.name()))
        .arg(format!("-bind={}", node.ip))
        .arg(format!("-client={}", node.ip))
        .arg(format!("-data-dir={}", node.data_dir.display()))
        .arg(format!("-hcl={SETTINGS}"))
        .arg("-log-level=warn")
        .env("CHECKPOINT_DISABLE", "1");
    command
}
