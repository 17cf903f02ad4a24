//! The status of alias checks that follow a node or an instance in the catalog (`AliasNode`).
//!
//! The agent reads the catalog, and the rules here judge what it has read. Outputs match Consul's.

use std::collections::BTreeMap;

use curia_syntax::go_compat::quote;
use serde::Deserialize;

use super::{AliasTarget, CheckKind, Local, Status, status::trimmed};

/// A row of `/v1/health/node/<node>`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CatalogCheck {
    #[serde(rename = "CheckID")]
    check_id: String,
    name: String,
    /// The catalog accepts any word. As in Consul, only `warning` and `critical` fail an alias.
    status: String,
    output: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
}

/// The response of `/v1/health/node/<node>`, by the id of each check's instance; the empty id stands for the node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(from = "Vec<CatalogCheck>")]
pub struct NodeChecks(BTreeMap<String, Vec<CatalogCheck>>);

impl From<Vec<CatalogCheck>> for NodeChecks {
    fn from(rows: Vec<CatalogCheck>) -> Self {
        let mut checks = Self::default();
        for row in rows {
            checks
                .0
                .entry(row.service_id.clone())
                .or_default()
                .push(row);
        }
        checks
    }
}

impl NodeChecks {
    /// Whether the instance with this id has a check.
    pub fn has_any(&self, service_id: &str) -> bool {
        self.0.contains_key(service_id)
    }
}

/// A registered alias check that names a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteAlias {
    id: String,
    generation: u64,
    /// Whether the target is on the agent's own node, whose checks include the alias itself.
    is_on_own_node: bool,
    /// What it follows.
    pub target: AliasTarget,
}

impl RemoteAlias {
    /// The status and output that the `checks` of the target's node give; `None` for a target that does not exist.
    /// `is_listed` says whether the catalog has the instance, which matters only if it has no check.
    pub fn judge(&self, checks: &NodeChecks, is_listed: bool) -> Option<(Status, String)> {
        let service_id = &self.target.service_id;
        if !checks.has_any(service_id) && !is_listed {
            return None;
        }
        let relevant = ["", service_id.as_str()]
            .into_iter()
            .filter_map(|id| checks.0.get(id))
            .flatten()
            .filter(|check| !self.is_on_own_node || check.check_id != self.id);
        let status = |check: &CatalogCheck| Status::parse(&check.status).unwrap_or(Status::Passing);
        // Reversed, so that the first of equally bad checks is named.
        Some(match relevant.rev().max_by_key(|check| status(check)) {
            None => (Status::Passing, "No checks found.".into()),
            Some(check) if status(check) == Status::Passing => {
                (Status::Passing, "All checks passing.".into())
            }
            Some(check) => {
                let name = quote(&check.name);
                let output = format!("Aliased check {name} failing: {}", check.output);
                (status(check), output)
            }
        })
    }

    /// The output for a target that does not exist. Consul counts a node without any check of its own as such.
    pub fn not_found(&self) -> String {
        let AliasTarget { node, service_id } = &self.target;
        if service_id.is_empty() {
            format!("Node {node} could not be found, or has no check")
        } else {
            format!("Service {service_id} could not be found on node {node}")
        }
    }
}

impl Local {
    /// The alias checks that name a node, each with the token of its registration.
    pub fn remote_aliases(&self) -> Vec<(RemoteAlias, String)> {
        let aliases = self.checks.iter().filter_map(|(id, check)| {
            let CheckKind::RemoteAlias(target) = &check.definition.kind else {
                return None;
            };
            let alias = RemoteAlias {
                id: id.clone(),
                generation: check.generation,
                is_on_own_node: target.node.eq_ignore_ascii_case(&self.node),
                target: AliasTarget::clone(target),
            };
            Some((alias, check.definition.token.clone()))
        });
        aliases.collect()
    }

    /// Sets the status of an alias, unless it has been replaced. Thresholds do not apply, since an alias has no runs.
    pub fn set_alias_status(
        &mut self,
        now_ms: u64,
        alias: &RemoteAlias,
        status: Status,
        output: String,
    ) {
        let check = self.checks.get(&alias.id);
        if let Some(check) = check.filter(|check| check.generation == alias.generation) {
            let output = trimmed(output, self.output_bytes_max(&check.definition));
            self.set_status(now_ms, &alias.id, status, output);
        }
    }
}
