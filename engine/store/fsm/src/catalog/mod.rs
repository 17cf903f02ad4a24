//! Applies catalog registrations and deregistrations.
//!
//! As in Consul's state store, a registration writes a node, with a service and checks, in one step;
//! what is unchanged raises no index and wakes no query. A deregistration removes a service, else a
//! check, else the entire node, each with its dependents: a node's services, checks and coordinates, a
//! service's checks, and the sessions that are bound to a check or a node.
//!
//! Invariant, on which the index of a read relies ([`rows`]): a change to anything that a catalog query
//! covers raises a row of the index table from which that query's index is taken.
//!
//! There is one file per kind of row: [`nodes`], [`services`], [`checks`]. Requests are checked in
//! `validate`, here and not only in the API layer, so that every path to the log is covered.

pub mod agents;
pub mod checks;
pub(crate) mod coordinates;
pub mod nodes;
pub mod rows;
pub mod services;
pub(crate) mod validate;

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, mem::take};

pub use checks::{check_op, find_check};
pub use coordinates::{CoordinatesRequest, DIMENSIONS};
use curia_state::{
    Txn, canonical_struct, locality,
    records::{Check, Node, Service},
};
pub use nodes::{find_node, node_op};
use serde::{Deserialize, Serialize};
pub use services::{find_service, service_op};
pub use validate::{
    CATALOG_NAME_BYTES_MAX, CHECK_OUTPUT_BYTES_MAX, InvalidRequest, META_KEY_BYTES_MAX,
    META_PAIRS_MAX, META_VALUE_BYTES_MAX, check_meta, cut_output,
};
use wire::{Index, limits};

use crate::{
    Feature, Refusal,
    command::{Described, Properties, Sender, growth::Growth, need::Need},
    rules,
};

/// Registers a node, optionally with a service and checks. Consul: `structs.RegisterRequest`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct RegisterRequest {
    /// The node's datacenter.
    pub datacenter: String,
    /// The node's UUID; empty for none.
    #[serde(rename = "ID")]
    pub id: String,
    /// The node's name.
    pub node: String,
    /// The node's address.
    pub address: String,
    /// The node's additional addresses, by tag.
    pub tagged_addresses: BTreeMap<String, String>,
    /// The node's metadata.
    pub node_meta: BTreeMap<String, String>,
    /// A service to register on this node.
    pub service: Option<Service>,
    /// A check.
    pub check: Option<Check>,
    /// Further checks.
    pub checks: Vec<Check>,
    /// Leaves the node unchanged if it already exists.
    pub skip_node_update: bool,
}

canonical_struct!(RegisterRequest {
    datacenter: "Datacenter",
    id: "ID",
    node: "Node",
    address: "Address",
    tagged_addresses: "TaggedAddresses",
    node_meta: "NodeMeta",
    service: "Service",
    check: "Check",
    checks: "Checks",
    skip_node_update: "SkipNodeUpdate",
});

/// Deregisters a service, a check or a node. Consul: `structs.DeregisterRequest`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct DeregisterRequest {
    /// The node's name.
    pub node: String,
    /// The service to deregister, if any.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The check to deregister if `service_id` is empty. If both are empty, the node is deregistered.
    #[serde(rename = "CheckID")]
    pub check_id: String,
}

/// What a transaction's operation does to a node, service or check (`/v1/txn`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CatalogVerb {
    /// Returns the object.
    Get,
    /// Writes the object.
    Set,
    /// Writes the object if its modify index matches (0: only if it does not exist).
    Cas,
    /// Deletes the object if it exists.
    Delete,
    /// Deletes the object if its modify index matches.
    DeleteCas,
}

/// Rejects, with Consul's message, a registration that would fail in any state. The API layer calls
/// this to keep such commands out of the log.
pub fn check(request: &RegisterRequest) -> Result<(), InvalidRequest> {
    let request = &mut request.clone();
    validate::registration(request, validate::meta_with_locality, validate::any_status)
}

impl Described for RegisterRequest {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |request| {
            let is_located = locality::is_in(&request.node_meta)
                || request
                    .service
                    .as_ref()
                    .is_some_and(|service| locality::is_in(&service.meta));
            is_located.then_some(Feature::Locality)
        },
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Grows,
        need: |request, classifier| classifier.registration(request),
        expansion: |request, estimate| estimate.registration(request),
    };
}

/// Applies a registration at `index`. On an error (Consul's message) the caller must roll back.
pub fn register(txn: &mut Txn<'_>, index: Index, request: &RegisterRequest) -> Result<(), Refusal> {
    register_parts(txn, index, &mut request.clone())
}

/// As [`register`], and moves the parts of `request` into the state.
pub(crate) fn register_parts(
    txn: &mut Txn<'_>,
    index: Index,
    request: &mut RegisterRequest,
) -> Result<(), Refusal> {
    validate::registration(request, rules::meta_check(txn), rules::status_check(txn))?;
    let node = Node {
        id: take(&mut request.id),
        node: take(&mut request.node),
        address: take(&mut request.address),
        datacenter: take(&mut request.datacenter),
        tagged_addresses: take(&mut request.tagged_addresses),
        meta: take(&mut request.node_meta),
        ..Node::default()
    };
    let held = nodes::get(txn.tables(), &node.node);
    let differs = |held: &Node| !request.skip_node_update && !nodes::is_same(held, &node);
    if held.is_none_or(|held| differs(held)) {
        nodes::ensure(txn, index, node).map_err(|why| format!("failed inserting node: {why}"))?;
    }
    if let Some(mut service) = request.service.take() {
        // A decoder leaves spare capacity in a long list.
        service.tags.shrink_to_fit();
        services::ensure(txn, index, service)
            .map_err(|why| format!("failed inserting service: {why}"))?;
    }
    let tags_bytes = checks::tags_bytes(txn.tables(), request.checks.iter().chain(&request.check));
    if tags_bytes > limits::RECORD_BYTES_MAX {
        return Err(format!(
            "failed inserting checks: each repeats the tags of its service, {tags_bytes} bytes in all (limit: {} bytes)",
            limits::RECORD_BYTES_MAX
        ).into());
    }
    for check in request.checks.drain(..).chain(request.check.take()) {
        let node = check.node.clone();
        checks::ensure(txn, index, check)
            .map_err(|why| format!("failed inserting check: {why} on node {node:?}"))?;
    }
    Ok(())
}

impl Described for DeregisterRequest {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Shrinks,
        need: |_, _| Need::Nothing,
        expansion: |_, _| {},
    };
}

/// Applies a deregistration at `index`. Deregistering a missing object succeeds.
pub fn deregister(
    txn: &mut Txn<'_>,
    index: Index,
    request: &DeregisterRequest,
) -> Result<(), Refusal> {
    if request.node.is_empty() {
        return Err("Must provide node".into());
    }
    if !request.service_id.is_empty() {
        services::delete(txn, index, &request.node, &request.service_id);
    } else if !request.check_id.is_empty() {
        checks::delete(txn, index, &request.node, &request.check_id);
    } else {
        nodes::delete(txn, index, &request.node);
    }
    Ok(())
}

/// Applies a coordinate update at `index`.
pub fn coordinates(
    txn: &mut Txn<'_>,
    index: Index,
    request: &CoordinatesRequest,
) -> Result<bool, Refusal> {
    coordinates::update(txn, index, request)
}

/// Whether a check-and-set write may proceed. An `asked` of 0 requires that the object does not exist.
fn cas_holds(asked: u64, held: Option<u64>) -> bool {
    match held {
        None => asked == 0,
        Some(held) => asked != 0 && asked == held,
    }
}

/// Whether a check-and-set delete may proceed.
pub(crate) fn delete_cas_holds(asked: u64, held: Option<u64>) -> bool {
    held == Some(asked)
}

/// Whether two names are equal, ignoring case.
fn same_name(a: &str, b: &str) -> bool {
    a == b || rows::lower(a) == rows::lower(b)
}
