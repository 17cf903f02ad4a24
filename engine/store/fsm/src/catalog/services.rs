//! Registers and deregisters the services of a node.

use curia_state::{
    RecordRow, Tables, Txn,
    index::{Arg, Key},
    records::Service,
    schema::{CHECKS_NODE_SERVICE, Services},
    tree::Keyed,
};
use wire::Index;

use super::{CatalogVerb, cas_holds, checks, delete_cas_holds, nodes, rows, same_name, validate};
use crate::{Refusal, rules};

/// A service by node and id.
pub fn get<'t>(tables: &'t Tables, node: &str, id: &str) -> Option<&'t RecordRow<Service>> {
    let mut key = Key::default();
    key.lower(node).lower(id);
    tables.services.get(key.as_bytes())
}

/// Whether two services are equal except for their indexes. Names every field, so that a new field is not
/// forgotten; the longest are compared last.
fn is_same(a: &Service, b: &Service) -> bool {
    let Service {
        node,
        id,
        service,
        kind,
        tags,
        address,
        tagged_addresses,
        meta,
        port,
        socket_path,
        weights,
        enable_tag_override,
        proxy,
        connect,
        create_index: _,
        modify_index: _,
    } = a;
    same_name(node, &b.node)
        && *id == b.id
        && *service == b.service
        && *kind == b.kind
        && *port == b.port
        && *weights == b.weights
        && *enable_tag_override == b.enable_tag_override
        && *address == b.address
        && *socket_path == b.socket_path
        && *tags == b.tags
        && *tagged_addresses == b.tagged_addresses
        && *meta == b.meta
        && *proxy == b.proxy
        && *connect == b.connect
}

/// Inserts or updates a service. Its node must exist.
pub(super) fn ensure(txn: &mut Txn<'_>, index: Index, mut service: Service) -> Result<(), Refusal> {
    if nodes::get(txn.tables(), &service.node).is_none() {
        return Err(Refusal::MissingNode);
    }
    let held = get(txn.tables(), &service.node, &service.id).cloned();
    if let Some(held) = &held
        && is_same(held, &service)
    {
        return Ok(());
    }
    service.create_index = held.as_ref().map_or(index.0, |held| held.create_index);
    service.modify_index = index.0;
    txn.put_record::<Services, _>(service.clone())?;
    txn.touch::<Services>(index);
    match held {
        Some(held) if same_name(&held.service, &service.service) => {
            rows::instance_changed(txn, index, &held, &service);
        }
        held => {
            if let Some(held) = held {
                rows::instance_went(txn, index, &held);
            }
            rows::instance_came(txn, index, &service);
        }
    }
    Ok(())
}

/// Deletes a service and its checks.
pub(super) fn delete(txn: &mut Txn<'_>, index: Index, node: &str, id: &str) {
    let Some(service) = get(txn.tables(), node, id).cloned() else {
        return;
    };
    let mut of_service = Vec::new();
    let query = [Arg::Text(node), Arg::Text(id)];
    txn.tables()
        .checks
        .find(&CHECKS_NODE_SERVICE, &query, |check| {
            of_service.push(check.check_id.clone());
            true
        })
        .expect("the query fits the index");
    for check in of_service {
        checks::delete(txn, index, node, &check);
    }
    txn.remove::<Services>(service.key());
    txn.touch::<Services>(index);
    rows::instance_went(txn, index, &service);
}

/// Looks up the service that an operation names, or returns Consul's error message.
pub fn find_service(tables: &Tables, service: &Service) -> Result<RecordRow<Service>, Refusal> {
    let (node, id) = (&service.node, &service.id);
    let found = get(tables, node, id).cloned();
    found.ok_or_else(|| format!("service {id:?} on node {node:?} doesn't exist").into())
}

/// Applies a service operation of a transaction. Returns the service, unless it was deleted.
pub fn service_op(
    txn: &mut Txn<'_>,
    index: Index,
    verb: CatalogVerb,
    service: &Service,
) -> Result<Option<RecordRow<Service>>, Refusal> {
    let (node, id) = (&service.node, &service.id);
    let held = get(txn.tables(), node, id);
    let held_index = held.map(|held| held.modify_index);
    match verb {
        CatalogVerb::Get => find_service(txn.tables(), service).map(Some),
        CatalogVerb::Cas if !cas_holds(service.modify_index, held_index) => {
            Err(format!("failed to set service {id:?} on node {node:?}, index is stale").into())
        }
        CatalogVerb::Set | CatalogVerb::Cas => {
            let mut service = service.clone();
            validate::service(&mut service, rules::meta_check(txn))?;
            let id = service.id.clone();
            ensure(txn, index, service)?;
            Ok(get(txn.tables(), node, &id).cloned())
        }
        CatalogVerb::DeleteCas if !delete_cas_holds(service.modify_index, held_index) => {
            Err(format!("failed to delete service {id:?} on node {node:?}, index is stale").into())
        }
        CatalogVerb::Delete | CatalogVerb::DeleteCas => {
            delete(txn, index, node, id);
            Ok(None)
        }
    }
}
