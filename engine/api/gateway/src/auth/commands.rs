//! Authorizes commands on records.
//!
//! The check applies to the command as it enters the log, whichever protocol it came by, so the command that
//! is authorized is the command that is executed.
//!
//! When a command names something by id (a service to deregister), the name is looked up in the state. As in
//! Consul, the lookup and the change are not atomic. Each operation of a transaction is authorized
//! separately: the response names the denied ones, and nothing is changed. A service that the same
//! transaction registers counts with its new name.

use std::collections::BTreeMap;

use curia_acl::{Access, Resource};
use curia_fsm::{
    catalog::{CatalogVerb, RegisterRequest},
    queries::{QueryRequest, QueryVerb},
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
    txn_catalog::{KvOp, MixedOp, MixedTxn},
};
use curia_query::{AclQuery, RecordQuery};
use curia_state::records::{Check, Node, Service};
use curia_state::{locality, locality::Locality};
use serde::Deserialize;
use wire::{Failure, FailureKind, ReadMode, TxnError};

use super::{
    bootstrap::check_bootstrap,
    config_entries::config_entry,
    keys::check_key,
    resolver::{Principal, ask, forbidden},
};
use crate::Cluster;

/// Refuses a command that its sender may not run. For a transaction the error is that of the first denied operation;
/// [`wrong_ops`] lists all.
pub async fn check_command<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    op: &RecordOp,
) -> Result<(), Failure> {
    if principal.is_anyone() {
        return Ok(());
    }
    let write = |resource, name: &str| principal.must(resource, name.as_bytes(), Access::Write);
    match op {
        RecordOp::Register(request) => register(gateway, principal, request).await,
        RecordOp::Deregister(request) => {
            let (service, check) = (&request.service_id, &request.check_id);
            owner(gateway, principal, &request.node, service, check).await
        }
        RecordOp::Coordinates(request) => {
            let mut updates = request.updates.iter();
            updates.try_for_each(|update| write(Resource::Node, &update.node))
        }
        RecordOp::Session(request) => session(gateway, principal, request).await,
        RecordOp::ConfigEntry(request) => {
            let entry = &request.entry;
            match config_entry(&entry.kind, &entry.name, Access::Write) {
                Some((resource, name)) => write(resource, name),
                None => write(Resource::Operator, ""),
            }
        }
        RecordOp::PreparedQuery(request) => query(gateway, principal, request).await,
        // The first bootstrap needs no token. Another needs the reset file, which only the HTTP endpoint reads.
        RecordOp::AclBootstrap(request) if request.reset_index == 0 => {
            Box::pin(check_bootstrap(gateway, 0)).await.map(drop)
        }
        RecordOp::AclTokenDelete(request) => {
            write(Resource::Acl, "")?;
            principal.must_not_be(&request.ids)
        }
        RecordOp::AclBootstrap(_)
        | RecordOp::AclTokenSet(_)
        | RecordOp::AclPolicySet(_)
        | RecordOp::AclPolicyDelete(_)
        | RecordOp::AclRoleSet(_)
        | RecordOp::AclRoleDelete(_)
        | RecordOp::Restore(_) => write(Resource::Acl, ""),
        RecordOp::Txn(txn) => match wrong_ops(gateway, principal, &txn.ops).await?.first() {
            None => Ok(()),
            Some(wrong) => Err(forbidden(&*wrong.what)),
        },
        RecordOp::Autopilot(_) | RecordOp::Tombstone(_) | RecordOp::LeaseClock(_) => {
            write(Resource::Operator, "")
        }
    }
}

async fn session<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    request: &SessionRequest,
) -> Result<(), Failure> {
    let node = match request.op {
        SessionVerb::Create => Some(request.session.node.clone()),
        SessionVerb::Destroy | SessionVerb::Renew => {
            let id = request.session.id.clone();
            let query = RecordQuery::from(AclQuery::SessionNode { id });
            ask(gateway, ReadMode::Default, &query).await?
        }
    };
    match node {
        Some(node) => principal.must(Resource::Session, node.as_bytes(), Access::Write),
        // There is nothing to change.
        None => Ok(()),
    }
}

/// Requires write access to a query's old and new name. A query without a name is open to callers that know its id,
/// unless it is a catch-all template.
async fn query<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    request: &QueryRequest,
) -> Result<(), Failure> {
    let query = &request.query;
    let write = |name: &str| principal.must(Resource::Query, name.as_bytes(), Access::Write);
    if request.op != QueryVerb::Create {
        let id = query.id.clone();
        let question = RecordQuery::from(AclQuery::QueryName { id });
        let held: Option<String> = ask(gateway, ReadMode::Default, &question).await?;
        held.map_or(Ok(()), |name| write(&name))?;
    }
    match request.op {
        QueryVerb::Delete => Ok(()),
        _ if query.name.is_empty() && !query.is_template() => Ok(()),
        _ => write(&query.name),
    }
}

/// A service's id, which defaults to its name.
fn id_of(service: &Service) -> &str {
    match &*service.id {
        "" => &service.service,
        id => id,
    }
}

/// Refuses a service that `principal` may not register. A proxy is discovered as an instance of its
/// destination, so it also needs `service:write` on that.
pub fn must_register(principal: &Principal, service: &Service) -> Result<(), Failure> {
    let write = |name: &str| principal.must(Resource::Service, name.as_bytes(), Access::Write);
    write(&service.service)?;
    match &*service.kind {
        "connect-proxy" => write(&service.connect_name()),
        _ => Ok(()),
    }
}

/// Authorizes the registration of a node with its service and checks.
async fn register<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    request: &RegisterRequest,
) -> Result<(), Failure> {
    let node = &request.node;
    let write = |resource, name: &str| principal.must(resource, name.as_bytes(), Access::Write);
    let service = request.service.as_ref();
    if let Some(service) = service {
        must_register(principal, service)?;
        // Replacing a service also requires write access to the old one.
        if let Some(held) = service_of(gateway, node, id_of(service), "").await? {
            write(Resource::Service, &held)?;
        }
    }
    let mut checks = request.check.iter().chain(&request.checks).peekable();
    // A registration without a service or check concerns the node.
    let mut of_node = service.is_none() && checks.peek().is_none();
    for check in checks {
        // Replacing a check also requires write access to the old one.
        match held_check(gateway, node, check).await? {
            None => {}
            Some(service) if service.is_empty() => of_node = true,
            Some(service) => write(Resource::Service, &service)?,
        }
        match &*check.service_id {
            "" => of_node = true,
            id if service.is_some_and(|service| id_of(service) == id) => {}
            id => check_owner(gateway, principal, node, id).await?,
        }
    }
    must_rename(gateway, principal, &request.id, node).await?;
    if principal.may(Resource::Node, node.as_bytes(), Access::Write)
        || !of_node && !changes_node(gateway, request).await?
    {
        return Ok(());
    }
    write(Resource::Node, node)
}

/// A node as the catalog has it.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Held {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    datacenter: String,
    tagged_addresses: Option<BTreeMap<String, String>>,
    meta: Option<BTreeMap<String, String>>,
    locality: Locality,
}

/// A row of a transaction's result.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Found {
    node: Held,
}

/// The node with this UUID or, if `id` is empty, with this name. A transaction's `get` keeps the two
/// apart; a catalog query would take one for the other.
async fn held_node<G: Cluster>(gateway: &G, id: &str, name: &str) -> Result<Option<Held>, Failure> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Outcome {
        results: Option<Vec<Found>>,
    }
    let node = Box::new(Node {
        id: id.to_owned(),
        node: name.to_owned(),
        ..Node::default()
    });
    let verb = CatalogVerb::Get;
    let ops = vec![MixedOp::Node { verb, node }];
    let query = RecordQuery::Txn(MixedTxn { ops });
    let outcome: Outcome = ask(gateway, ReadMode::Default, &query).await?;
    let found = outcome.results.unwrap_or_default().pop();
    Ok(found.map(|found| found.node))
}

/// A node registered with the UUID of another replaces it, which needs `node:write` on that other.
async fn must_rename<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    id: &str,
    name: &str,
) -> Result<(), Failure> {
    if id.is_empty() {
        return Ok(());
    }
    match held_node(gateway, id, name).await? {
        Some(held) if held.node.to_lowercase() != name.to_lowercase() => {
            principal.must(Resource::Node, held.node.as_bytes(), Access::Write)
        }
        _ => Ok(()),
    }
}

/// Whether a registration would create or change its node. As in Consul, repeating a node's fields needs no
/// `node:write`. A missing node is created even with `SkipNodeUpdate`.
async fn changes_node<G: Cluster>(gateway: &G, request: &RegisterRequest) -> Result<bool, Failure> {
    let Some(held) = held_node(gateway, "", &request.node).await? else {
        return Ok(true);
    };
    if request.skip_node_update {
        return Ok(false);
    }
    let mut meta = held.meta.unwrap_or_default();
    locality::set(&mut meta, held.locality);
    Ok(request.id != held.id
        || request.address != held.address
        || request.datacenter != held.datacenter
        || request.tagged_addresses != held.tagged_addresses.unwrap_or_default()
        || request.node_meta != meta)
}

/// Requires write access to the node, or to the service concerned.
async fn owner<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    node: &str,
    service_id: &str,
    check_id: &str,
) -> Result<(), Failure> {
    if principal.may(Resource::Node, node.as_bytes(), Access::Write) {
        return Ok(());
    }
    let named = !service_id.is_empty() || !check_id.is_empty();
    let service = match named {
        true => service_of(gateway, node, service_id, check_id).await?,
        false => None,
    };
    match service.filter(|name| !name.is_empty()) {
        Some(name) => principal.must(Resource::Service, name.as_bytes(), Access::Write),
        None => principal.must(Resource::Node, node.as_bytes(), Access::Write),
    }
}

/// Setting a check needs `service:write` on its service, or `node:write` if it has none.
async fn check_owner<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    node: &str,
    service_id: &str,
) -> Result<(), Failure> {
    let service = match service_id {
        "" => None,
        id => service_of(gateway, node, id, "").await?,
    };
    match service {
        Some(name) => principal.must(Resource::Service, name.as_bytes(), Access::Write),
        None => principal.must(Resource::Node, node.as_bytes(), Access::Write),
    }
}

async fn service_of<G: Cluster>(
    gateway: &G,
    node: &str,
    service_id: &str,
    check_id: &str,
) -> Result<Option<String>, Failure> {
    let query = RecordQuery::from(AclQuery::ServiceOf {
        node: node.to_owned(),
        service_id: service_id.to_owned(),
        check_id: check_id.to_owned(),
    });
    ask(gateway, ReadMode::Default, &query).await
}

/// The errors of a transaction's denied operations. `Err` if a lookup fails.
pub async fn wrong_ops<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    ops: &[MixedOp],
) -> Result<Vec<TxnError>, Failure> {
    let mut wrong = Vec::new();
    if principal.is_anyone() {
        return Ok(wrong);
    }
    let mut put = BTreeMap::new();
    for (op, at) in ops.iter().zip(0..) {
        match check_op(gateway, principal, op, &mut put).await {
            Ok(()) => {}
            Err(failure) if failure.kind == FailureKind::Forbidden => wrong.push(TxnError {
                op: at,
                what: failure.message,
            }),
            Err(failure) => return Err(failure),
        }
    }
    Ok(wrong)
}

/// The service of the check that this one would replace; empty for a node check.
async fn held_check<G: Cluster>(
    gateway: &G,
    node: &str,
    check: &Check,
) -> Result<Option<String>, Failure> {
    let id = match &*check.check_id {
        "" => &*check.name,
        id => id,
    };
    match id {
        "" => Ok(None),
        id => service_of(gateway, node, "", id).await,
    }
}

/// The names of the services that a transaction registers, by node and id.
type Put = BTreeMap<(String, String), String>;

async fn check_op<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    op: &MixedOp,
    put: &mut Put,
) -> Result<(), Failure> {
    let write = |name: &str| principal.must(Resource::Service, name.as_bytes(), Access::Write);
    let puts = |verb: &CatalogVerb| matches!(verb, CatalogVerb::Set | CatalogVerb::Cas);
    match op {
        MixedOp::Kv(KvOp { verb, key, .. }) => check_key(principal, *verb, key).map_err(forbidden),
        MixedOp::Node { verb, .. }
        | MixedOp::Service { verb, .. }
        | MixedOp::Check { verb, .. }
            if *verb == CatalogVerb::Get =>
        {
            Ok(())
        }
        MixedOp::Node { verb, node } => {
            principal.must(Resource::Node, node.node.as_bytes(), Access::Write)?;
            match puts(verb) {
                true => must_rename(gateway, principal, &node.id, &node.node).await,
                false => Ok(()),
            }
        }
        MixedOp::Service { verb, service } => {
            let id = id_of(service);
            let place = (service.node.to_lowercase(), id.to_lowercase());
            let held = service_of(gateway, &service.node, id, "").await?;
            if puts(verb) {
                put.insert(place, service.service.clone());
                must_register(principal, service)?;
            }
            held.map_or(Ok(()), |name| write(&name))
        }
        MixedOp::Check { verb, check } => {
            let node = &check.node;
            let place = (node.to_lowercase(), check.service_id.to_lowercase());
            if !puts(verb) {
                return owner(gateway, principal, node, "", &check.check_id).await;
            }
            match held_check(gateway, node, check).await? {
                Some(service) if !service.is_empty() => write(&service)?,
                Some(_) => principal.must(Resource::Node, node.as_bytes(), Access::Write)?,
                None => {}
            }
            match put.get(&place) {
                Some(name) => write(name),
                None => check_owner(gateway, principal, node, &check.service_id).await,
            }
        }
    }
}
