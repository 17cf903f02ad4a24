//! Validates catalog registrations and fills in their defaults.
//!
//! Rules and messages are Consul's. A service's id defaults to its name, a check's id to its name, and
//! a check's node to the request's node.

use std::{borrow::Cow, collections::BTreeMap};

pub use curia_state::metadata::{META_KEY_BYTES_MAX, META_PAIRS_MAX, META_VALUE_BYTES_MAX};
use curia_state::{
    locality,
    metadata::{self, MetadataError, ReservedKeys},
    records::{Check, Node, Service},
};
use wire::Uuid;

use super::{RegisterRequest, same_name};

/// Longest output of a check that an agent reports, bytes (Consul `check_output_max_size`). Output that is
/// registered directly with the catalog is not truncated, as in Consul.
pub const CHECK_OUTPUT_BYTES_MAX: usize = 4096;
/// Longest name or id of a node, service or check, bytes, so that any two fit in a key. Consul has no limit;
/// DNS names have at most 253.
pub const CATALOG_NAME_BYTES_MAX: usize = 2048;
/// Longest status of a check, bytes. It is part of the keys of an index.
const CHECK_STATUS_BYTES_MAX: usize = 64;

/// A request that would fail in any state. The text is Consul's where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRequest(pub(crate) String);

impl From<MetadataError> for InvalidRequest {
    fn from(error: MetadataError) -> Self {
        Self(error.to_string())
    }
}

/// Validates a registration and fills in its defaults.
pub(super) fn registration(
    request: &mut RegisterRequest,
    meta: MetaCheck,
    status: StatusCheck,
) -> Result<(), InvalidRequest> {
    if request.node.is_empty() {
        return Err(InvalidRequest("Must provide node".to_owned()));
    }
    name("Node name", &request.node)?;
    node_id(&request.id)?;
    if request.address.is_empty() && !request.skip_node_update {
        return Err(InvalidRequest(
            "Must provide address if SkipNodeUpdate is not set".to_owned(),
        ));
    }
    meta("Node", &request.node_meta)?;
    if let Some(given) = &mut request.service {
        given.node.clone_from(&request.node);
        service(given, meta)?;
    }
    for given in request.checks.iter_mut().chain(&mut request.check) {
        if given.node.is_empty() {
            given.node.clone_from(&request.node);
        }
        check(given, status)?;
        if !same_name(&given.node, &request.node) {
            return Err(InvalidRequest(format!(
                "check node {:?} does not match node {:?}",
                given.node, request.node
            )));
        }
    }
    Ok(())
}

/// Validates the node of a transaction operation.
pub(super) fn node(node: &Node, meta: MetaCheck) -> Result<(), InvalidRequest> {
    if node.node.is_empty() {
        return Err(InvalidRequest("Must provide node".to_owned()));
    }
    name("Node name", &node.node)?;
    node_id(&node.id)?;
    Ok(meta("Node", &node.meta)?)
}

/// Validates a service and fills in its defaults.
pub(super) fn service(service: &mut Service, meta: MetaCheck) -> Result<(), InvalidRequest> {
    if service.service.is_empty() {
        return Err(InvalidRequest(
            "Must provide service name (Service.Service) when service ID is provided".to_owned(),
        ));
    }
    if service.id.is_empty() {
        service.id.clone_from(&service.service);
    }
    name("Service name", &service.service)?;
    name("Service ID", &service.id)?;
    // The kind becomes part of a key in the index table.
    name("Service kind", &service.kind)?;
    if ["0.0.0.0", "::", "[::]"].contains(&&*service.address) {
        return Err(InvalidRequest("Invalid service address".to_owned()));
    }
    meta("Service", &service.meta).map_err(|why| {
        InvalidRequest(format!(
            "Invalid Service Meta for node {} and serviceID {}: {why}",
            service.node, service.id
        ))
    })
}

/// Validates a check and fills in its defaults.
pub(super) fn check(check: &mut Check, status: StatusCheck) -> Result<(), InvalidRequest> {
    if check.check_id.is_empty() {
        check.check_id.clone_from(&check.name);
    }
    if check.check_id.is_empty() {
        return Err(InvalidRequest(
            "Must provide check ID or name (Check.CheckID, Check.Name)".to_owned(),
        ));
    }
    name("Check ID", &check.check_id)?;
    if check.status.is_empty() {
        check.status = "critical".to_owned();
    }
    status(&check.status)
}

/// Validates the status of a check.
pub(crate) type StatusCheck = fn(&str) -> Result<(), InvalidRequest>;

/// A [`StatusCheck`] that takes any word, as Consul's catalog does.
pub(crate) fn any_status(status: &str) -> Result<(), InvalidRequest> {
    match status.len() {
        0..=CHECK_STATUS_BYTES_MAX => Ok(()),
        bytes => Err(InvalidRequest(format!(
            "Check status is too long: {bytes} bytes (limit: {CHECK_STATUS_BYTES_MAX} bytes)"
        ))),
    }
}

fn name(what: &str, name: &str) -> Result<(), InvalidRequest> {
    if name.len() > CATALOG_NAME_BYTES_MAX {
        return Err(InvalidRequest(format!(
            "{what} is too long: {} bytes (limit: {CATALOG_NAME_BYTES_MAX} bytes)",
            name.len()
        )));
    }
    Ok(())
}

fn node_id(id: &str) -> Result<(), InvalidRequest> {
    match id.len() {
        0 => Ok(()),
        36 if Uuid::parse(id).is_some() => Ok(()),
        36 => Err(InvalidRequest(
            "Bad node ID: uuid is improperly formatted".to_owned(),
        )),
        _ => Err(InvalidRequest(
            "Bad node ID: uuid string is wrong length".to_owned(),
        )),
    }
}

/// Validates the metadata of a record. The first argument names the record in errors.
pub(crate) type MetaCheck = fn(&str, &BTreeMap<String, String>) -> Result<(), MetadataError>;

/// A [`MetaCheck`] that allows a locality.
pub(crate) fn meta_with_locality(
    of: &str,
    pairs: &BTreeMap<String, String>,
) -> Result<(), MetadataError> {
    check_meta(of, &locality::without(pairs))
}

/// Validates node or service metadata, or a filter on it. `of` names the object in errors.
pub fn check_meta(of: &str, pairs: &BTreeMap<String, String>) -> Result<(), MetadataError> {
    metadata::check(of, pairs, ReservedKeys::Allow)
}

/// Truncates a check's output to [`CHECK_OUTPUT_BYTES_MAX`], noting the original length if it was longer.
pub fn cut_output(output: &str) -> Cow<'_, str> {
    if output.len() <= CHECK_OUTPUT_BYTES_MAX {
        return Cow::Borrowed(output);
    }
    let end = output.floor_char_boundary(CHECK_OUTPUT_BYTES_MAX);
    Cow::Owned(format!(
        "{} ... (captured {CHECK_OUTPUT_BYTES_MAX} of {} bytes)",
        &output[..end],
        output.len()
    ))
}
