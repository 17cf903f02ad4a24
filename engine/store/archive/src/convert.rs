//! Converts parts of Consul's structures into parts of curia's records.

use curia_collections::Collect;
use curia_definitions::service_fields::single_port;
use curia_fsm::catalog::CATALOG_NAME_BYTES_MAX;
use curia_state::records::{
    Check, NodeIdentity, PolicyLink, Service, ServiceAddress, ServiceIdentity, TemplateVariables,
    TemplatedPolicy, Weights,
};

use super::{consul, losses::Losses, shapes};

const PORT: &str = "port";

/// Names are parts of keys, and name rows of the index table: a longer one could not be read back.
pub(super) fn fits(name: &str) -> bool {
    name.len() <= CATALOG_NAME_BYTES_MAX
}

/// `None` if a name is too long, or its JSON is nested too deeply.
pub(super) fn service_of(
    node: String,
    given: consul::Service,
    losses: &mut Losses,
) -> Option<Service> {
    if !(fits(&given.service) && fits(&given.id) && fits(&given.kind)) {
        return None;
    }
    let weights = given.weights.unwrap_or(consul::Weights {
        passing: 1.into(),
        warning: 1.into(),
    });
    let addresses = given.tagged_addresses.into_iter();
    let named = given
        .ports
        .iter()
        .filter_map(|it| Some((it["Port"].as_u64()?, it["Default"] == true)));
    Some(Service {
        node,
        id: given.id,
        service: given.service,
        kind: given.kind,
        tags: given.tags,
        address: given.address,
        tagged_addresses: addresses
            .map(|(tag, place)| {
                let (address, port) = (place.address, losses.unsigned(PORT, place.port));
                (tag, ServiceAddress { address, port })
            })
            .collect_map(),
        meta: given.meta,
        port: single_port(losses.unsigned(PORT, given.port), named),
        socket_path: given.socket_path,
        weights: Weights {
            passing: losses.unsigned("service weight", weights.passing),
            warning: losses.unsigned("service weight", weights.warning),
        },
        enable_tag_override: given.enable_tag_override,
        proxy: shapes::from_go(given.proxy).ok()?,
        connect: shapes::from_go(given.connect).ok()?,
        create_index: given.create_index,
        modify_index: given.modify_index,
    })
}

/// `None` if its id is too long, or its JSON is nested too deeply.
pub(super) fn check_of(node: String, given: consul::Check, losses: &mut Losses) -> Option<Check> {
    if !fits(&given.check_id) {
        return None;
    }
    Some(Check {
        node,
        check_id: given.check_id,
        name: given.name,
        status: given.status,
        notes: given.notes,
        output: given.output,
        service_id: given.service_id,
        service_name: given.service_name,
        service_tags: given.service_tags,
        kind: given.kind,
        interval: given.interval,
        timeout: given.timeout,
        exposed_port: losses.unsigned(PORT, given.exposed_port),
        definition: shapes::from_go(given.definition).ok()?,
        create_index: given.create_index,
        modify_index: given.modify_index,
    })
}

/// The id counts; the name is filled in when it is read.
pub(super) fn policy_links(links: Vec<consul::Link>) -> Vec<PolicyLink> {
    let links = links.into_iter();
    links
        .map(|link| PolicyLink {
            id: link.id,
            name: String::new(),
        })
        .collect()
}

pub(super) fn service_identities(given: Vec<consul::ServiceIdentity>) -> Vec<ServiceIdentity> {
    let given = given.into_iter();
    given
        .map(|identity| ServiceIdentity {
            service_name: identity.service_name,
            datacenters: identity.datacenters,
        })
        .collect()
}

pub(super) fn node_identities(given: Vec<consul::NodeIdentity>) -> Vec<NodeIdentity> {
    let given = given.into_iter();
    given
        .map(|identity| NodeIdentity {
            node_name: identity.node_name,
            datacenter: identity.datacenter,
        })
        .collect()
}

pub(super) fn templated_policies(given: Vec<consul::TemplatedPolicy>) -> Vec<TemplatedPolicy> {
    let given = given.into_iter();
    given
        .map(|policy| TemplatedPolicy {
            template_id: policy.template_id,
            template_name: policy.template_name,
            template_variables: TemplateVariables {
                name: policy.template_variables.name,
            },
            datacenters: policy.datacenters,
        })
        .collect()
}
