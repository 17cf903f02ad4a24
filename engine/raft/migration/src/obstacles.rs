//! What stands in the way of a switch. Each obstacle is a sentence with its remedy.

use std::time::Duration;

use curia_collections::Collect;
use serde::Deserialize;

use crate::{Attempt, Report};

/// The default timeout of a switch.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Longest timeout of a switch.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// The settings in which the two clusters must agree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Settings {
    /// The datacenter's name.
    pub datacenter: String,
    /// `allow` or `deny`; `None` with ACLs off.
    pub default_policy: Option<String>,
}

/// curia's side: the result of `GET /v1/operator/migration/status`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Status {
    /// The last attempt.
    pub attempt: Attempt,
    /// The listed standbys.
    pub standbys: Vec<Report>,
    /// The names of the servers.
    pub servers: Vec<String>,
    /// The cluster's settings.
    #[serde(flatten)]
    pub settings: Settings,
}

/// A live client agent of Consul.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// Its node's name.
    pub node: String,
    /// Its node ID.
    pub node_id: String,
    /// The address that it advertises.
    pub address: String,
}

/// Compares Consul's settings with curia's.
pub fn of_settings(consul: &Settings, curia: &Settings) -> Vec<String> {
    let mut found = Vec::new();
    if consul.datacenter != curia.datacenter {
        found.push(format!(
            "Consul's datacenter is {:?} and curia's {:?}; start curia's cluster with Consul's name",
            consul.datacenter, curia.datacenter
        ));
    }
    if consul.default_policy != curia.default_policy {
        let [theirs, ours] = [consul, curia].map(|it| match &it.default_policy {
            Some(policy) => format!("ACLs with the default policy {policy:?}"),
            None => "no ACLs".to_owned(),
        });
        found.push(format!(
            "Consul has {theirs}, and curia {ours}; give curia's servers Consul's acl.enabled and \
             acl.default_policy, which is \"allow\" in Consul and \"deny\" in curia unless it is set"
        ));
    }
    found
}

/// Why the standbys are not ready for the attempt `number`, or do not cover Consul's clients.
pub fn of_standbys(number: u64, status: &Status, clients: &[Client]) -> Vec<String> {
    let mut found = Vec::new();
    let live = clients
        .iter()
        .map(|entry| entry.node.to_lowercase())
        .collect_set();
    if status.standbys.is_empty() {
        found.push(
            "no standby is listed; without client agents, move by the manual procedure".into(),
        );
    }
    for Report {
        node,
        attempt,
        problem,
        ..
    } in &status.standbys
    {
        if *attempt != number {
            found.push(format!(
                "the standby {node:?} does not answer; start it, or if its machine is gone, run `curia migrate remove`"
            ));
        } else if !problem.is_empty() {
            found.push(format!("the standby {node:?} is not ready: {problem}"));
        } else if !live.contains(&node.to_lowercase()) {
            // The archive would come from another cluster than the one that this standby's applications use.
            found.push(format!(
                "the standby {node:?} is no live client of the cluster at -consul-addr; correct that address, or its node_name"
            ));
        }
    }
    let by_name = (status.standbys.iter()).map(|it| (it.node.to_lowercase(), it));
    let by_name = by_name.collect_map();
    for Client {
        node,
        node_id,
        address,
    } in clients
    {
        if status
            .servers
            .iter()
            .any(|it| it.eq_ignore_ascii_case(node))
        {
            found.push(format!(
                "Consul's client {node:?} has the name of a curia server; rename that server"
            ));
        }
        let Some(standby) = by_name.get(&node.to_lowercase()) else {
            found.push(format!(
                "Consul's client {node:?} has no standby; start one on its machine, or read the log of that standby"
            ));
            continue;
        };
        if standby.confirms(number) && !standby.node_id.eq_ignore_ascii_case(node_id) {
            found.push(format!(
                "the standby {node:?} has the node ID {:?}, and Consul's client {node_id:?}; correct its \
                 standby.consul_data_dir or node_id",
                standby.node_id
            ));
        }
        if standby.address != *address {
            found.push(format!(
                "the standby {node:?} advertises {:?}, and Consul's client {address:?}; set its advertise_addr",
                standby.address
            ));
        }
    }
    found
}

/// A timeout that is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("-timeout must be from 1ms to {TIMEOUT_MAX:?}")]
pub struct InvalidTimeout;

/// The timeout of a switch: the one that is `asked` for, or else the default.
pub fn timeout(asked: Option<Duration>) -> Result<Duration, InvalidTimeout> {
    let timeout = asked.unwrap_or(TIMEOUT_DEFAULT);
    if timeout < Duration::from_millis(1) || timeout > TIMEOUT_MAX {
        return Err(InvalidTimeout);
    }
    Ok(timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_difference_between_a_client_and_its_standby_is_named() {
        let client = |node: &str| Client {
            node: node.into(),
            node_id: "id".into(),
            address: "a".into(),
        };
        let standby = |node: &str, attempt, problem: &str, node_id: &str, address: &str| Report {
            node: node.into(),
            node_id: node_id.into(),
            address: address.into(),
            attempt,
            problem: problem.into(),
            shortest_ttl_ms: 0,
        };
        let status = Status {
            standbys: vec![
                standby("READY", 2, "", "ID", "a"),
                standby("silent", 1, "", "", "a"),
                standby("unable", 2, "why", "", "a"),
                standby("stranger", 2, "", "id", "a"),
                standby("other", 2, "", "x", "b"),
            ],
            servers: vec!["server".into()],
            ..Status::default()
        };
        let clients = ["ready", "silent", "unable", "other", "server"].map(client);
        let expected = [
            r#""silent" does not answer"#,
            r#""unable" is not ready: why"#,
            r#""stranger" is no live client"#,
            r#""other" has the node ID "x""#,
            r#""other" advertises "b""#,
            "has the name of a curia server",
            r#""server" has no standby"#,
        ];
        let found = of_standbys(2, &status, &clients);
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.contains(expected), "{found}");
        }
        assert_eq!(of_standbys(2, &Status::default(), &[]).len(), 1);
    }

    #[test]
    fn settings_must_agree() {
        let open = Settings::default();
        let guarded = Settings {
            datacenter: "dc2".into(),
            default_policy: Some("deny".into()),
        };
        assert_eq!(of_settings(&guarded, &open).len(), 2);
        assert!(of_settings(&guarded, &guarded).is_empty());
    }

    #[test]
    fn the_timeout_is_from_1_ms_to_timeout_max() {
        assert_eq!(timeout(None), Ok(TIMEOUT_DEFAULT));
        assert_eq!(timeout(Some(TIMEOUT_MAX)), Ok(TIMEOUT_MAX));
        for ms in [0, 60_001] {
            assert!(timeout(Some(Duration::from_millis(ms))).is_err());
        }
    }
}
