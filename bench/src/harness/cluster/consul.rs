//! The flags of Consul's agents.
//!
//! Probes and load use the same HTTP requests as for curia, whose API is compatible.

/// What a benchmark asks for and Consul does not do by default: timing for machines that are not
/// shared, more than 200 connections from one address, and no request to the vendor for updates.
/// Autopilot keeps a killed server, which would otherwise return without its vote before the next kill.
const SETTINGS: &str = "performance { raft_multiplier = 1 } \
    autopilot { cleanup_dead_servers = false } \
    limits { http_max_conns_per_client = 16384 } disable_update_check = true";

/// What an agent gets besides the flags that curia's get.
pub fn flags() -> [String; 3] {
    [
        "-retry-interval=1s",
        &format!("-hcl={SETTINGS}"),
        "-log-level=warn",
    ]
    .map(String::from)
}
