//! Generates the catalog that the discovery benchmark reads, as bodies for `/v1/catalog/register`.
//!
//! Instances are numbered: first those of [`LARGE`], then those of [`WATCHED`], then those of all other
//! names in turn. Instance `i` runs on node `i` modulo the number of nodes. A larger scale adds nodes and
//! instances of the other names only, so the answers that are measured keep their size.

use serde_json::{Value, json};

/// A service that is read.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    /// Its name.
    pub name: &'static str,
    /// The number of its first instance.
    pub first: usize,
    /// How many instances it has.
    pub instances: usize,
}

/// The service of the health reads.
pub const LARGE: Service = Service {
    name: "svc-web",
    first: 0,
    instances: 1000,
};
/// The service of the blocking queries.
pub const WATCHED: Service = Service {
    name: "svc-api",
    first: LARGE.instances,
    instances: 200,
};
/// Service names at every scale.
pub const NAMES: usize = 900;
/// What every generated service name begins with; the servers register a service of their own too.
pub const NAME_PREFIX: &str = "svc-";
/// One in this many instances is a canary.
pub const CANARY_EVERY: usize = 20;
/// The filter that keeps the canaries, percent-encoded.
pub const CANARY_FILTER: &str = "Service.Meta.track%20%3D%3D%20%22canary%22";

/// A catalog of some size.
#[derive(Clone, Copy, Debug)]
pub struct Catalog {
    /// Nodes.
    pub nodes: usize,
    /// Service instances.
    pub instances: usize,
}

impl Catalog {
    /// `scale` times 2,000 nodes and 10,000 instances.
    pub fn new(scale: usize) -> Self {
        Self {
            nodes: 2000 * scale,
            instances: 10_000 * scale,
        }
    }

    /// Registers an instance with its check, and its node with the node's check.
    pub fn registration(&self, instance: usize) -> Value {
        let node = instance % self.nodes;
        let (name, address) = (name(instance), address(node));
        let zone = ["eu-west-1a", "eu-west-1b", "eu-west-1c"][node % 3];
        let track = match instance.is_multiple_of(CANARY_EVERY) {
            true => "canary",
            false => "stable",
        };
        json!({
            "ID": format!("{node:08x}-7c1e-4b5a-9d3f-2a6e8c0b4d17"),
            "Node": node_name(node),
            "Address": address,
            "TaggedAddresses": {"lan": address, "wan": address},
            "NodeMeta": {"zone": zone, "rack": format!("r{:02}", node % 40), "os": "linux"},
            "Service": {
                "ID": format!("{name}-{instance:06}"),
                "Service": name,
                "Tags": ["http", "production", track],
                "Address": address,
                "Port": 20_000 + instance / self.nodes,
                "Meta": {"version": format!("1.{}.0", instance % 4), "track": track},
            },
            "Checks": [
                {
                    "Node": node_name(node),
                    "CheckID": "node-alive",
                    "Name": "Node is alive",
                    "Status": "passing",
                    "Output": "Agent alive and reachable",
                },
                self.check(instance, 0),
            ],
        })
    }

    /// The `serial`-th change of `service`, from 1: a new output for the check of one of its canaries, in
    /// turn. It alters the filtered answer as well as the whole one, and the length of neither.
    pub fn change(&self, service: Service, serial: usize) -> Value {
        let instance = service.first + serial * CANARY_EVERY % service.instances;
        let node = instance % self.nodes;
        json!({
            "Node": node_name(node),
            "Address": address(node),
            "SkipNodeUpdate": true,
            "Check": self.check(instance, serial),
        })
    }

    fn check(&self, instance: usize, serial: usize) -> Value {
        let id = format!("{}-{instance:06}", name(instance));
        json!({
            "Node": node_name(instance % self.nodes),
            "CheckID": format!("service:{id}"),
            "Name": "HTTP health endpoint",
            "Status": "passing",
            "Output": format!("HTTP GET /health: 200 OK, probe {serial:09}"),
            "ServiceID": id,
        })
    }
}

fn name(instance: usize) -> String {
    let has = |service: &Service| instance < service.first + service.instances;
    match [LARGE, WATCHED].into_iter().find(has) {
        Some(service) => service.name.into(),
        None => format!("{NAME_PREFIX}{:03}", instance % (NAMES - 2)),
    }
}

fn node_name(node: usize) -> String {
    format!("host-{node:06}")
}

fn address(node: usize) -> String {
    std::net::Ipv4Addr::from_bits(0x0a00_0001 + node as u32).to_string()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_services_that_are_read_have_the_same_size_at_every_scale() {
        for scale in [1, 10] {
            let mut sizes = BTreeMap::new();
            for instance in 0..Catalog::new(scale).instances {
                *sizes.entry(name(instance)).or_insert(0) += 1;
            }
            assert_eq!(sizes.len(), NAMES);
            assert_eq!((sizes[LARGE.name], sizes[WATCHED.name]), (1000, 200));
        }
    }

    #[test]
    fn a_change_alters_only_the_check_output_of_a_canary_of_its_service() {
        let catalog = Catalog::new(1);
        for (service, serial) in [(LARGE, 1), (LARGE, 50), (WATCHED, 9), (WATCHED, 10)] {
            let mut check = catalog.change(service, serial)["Check"].take();
            let id = check["ServiceID"].as_str().unwrap();
            let registered = catalog.registration(id[id.len() - 6..].parse().unwrap());
            assert_eq!(registered["Service"]["Service"], service.name);
            assert_eq!(registered["Service"]["Meta"]["track"], "canary");
            let old = &registered["Checks"][1];
            assert_ne!(check["Output"], old["Output"]);
            check["Output"] = old["Output"].clone();
            assert_eq!(&check, old);
        }
    }
}
