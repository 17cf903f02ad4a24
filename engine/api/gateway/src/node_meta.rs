//! The metadata that an agent gives its own node.

use std::collections::BTreeMap;

use curia_state::{locality, metadata::META_PAIRS_MAX, records::catalog::CONSUL_VERSION};

/// The key of the version that the agent reports.
pub const VERSION_KEY: &str = "consul-version";

/// The `configured` pairs and Consul's own. The version is left out if the catalog would refuse the node for that pair.
pub fn of_agent(configured: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut pairs = configured.clone();
    pairs.insert("consul-network-segment".to_owned(), String::new());
    if locality::without(&pairs).len() < META_PAIRS_MAX {
        pairs.insert(VERSION_KEY.to_owned(), CONSUL_VERSION.to_owned());
    }
    pairs
}
