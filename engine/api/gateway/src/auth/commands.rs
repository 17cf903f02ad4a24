//! Authorizes commands on records.
//!
//! The check applies to the command as it enters the log, whichever protocol it came by, so the command that
//! is authorized is the command that is executed.
//!
//! When a command names something by id (a service to deregister), the name is [looked up](super::held) in the state. As in
//! Consul, the lookup and the change are not atomic. Each operation of a transaction is authorized
//! separately: the response names the denied ones, and nothing is changed. A service that the same
//! transaction registers counts with its new name.

use std::{collections::BTreeMap, slice};

use curia_acl::{Access, Resource};
use curia_fsm::{
    catalog::{CatalogVerb, RegisterRequest},
    queries::{QueryRequest, QueryVerb},
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
    txn_catalog::{KvOp, MixedOp},
};
use curia_query::{AclQuery, RecordQuery, renewable::RenewableQuery};
use curia_state::{
    locality,
    records::{Check, Service},
};
use wire::{Failure, FailureKind, ReadMode, TxnError};

use super::{
    bootstrap::check_bootstrap,
    config_entries::config_entry,
    denied_op, forbidden,
    held::{Held, Lookup},
    keys::check_key,
    own_reads::ask,
    principal::Principal,
    renewals::LocalSessions,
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
        RecordOp::Register(request) => {
            let held =
                Held::read(gateway, principal, registration_lookups(principal, request)).await?;
            register(&held, principal, request)
        }
        RecordOp::Deregister(request) => {
            let (node, service, check) = (&*request.node, &*request.service_id, &*request.check_id);
            if principal.may(Resource::Node, node.as_bytes(), Access::Write) {
                return Ok(());
            }
            let lookups = vec![Lookup::Service(node, service), Lookup::Check(node, check)];
            let held = Held::read(gateway, principal, lookups).await?;
            owner(&held, principal, node, service, check)
        }
        RecordOp::Coordinates(request) => {
            let mut updates = request.updates.iter();
            updates.try_for_each(|update| write(Resource::Node, &update.node))
        }
        RecordOp::Session(SessionRequest { op, session }) => match op {
            SessionVerb::Create => write(Resource::Session, &session.node),
            SessionVerb::Renew => renewals(gateway, principal, slice::from_ref(&session.id)).await,
            SessionVerb::Destroy => existing_session(gateway, principal, &session.id).await,
        },
        RecordOp::Renewals(request) => renewals(gateway, principal, &request.ids).await,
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

/// Authorizes renewals, from this server's own state as far as that permits them.
async fn renewals<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    ids: &[String],
) -> Result<(), Failure> {
    if principal.may_write_all(Resource::Session) {
        return Ok(());
    }
    let mut local = LocalSessions::read(gateway, &RenewableQuery(ids.to_vec())).await;
    for id in ids {
        if local.take_for(principal).is_none() {
            existing_session(gateway, principal, id).await?;
        }
    }
    Ok(())
}

/// Authorizes the renewal or the destruction of a session by a `default` read.
async fn existing_session<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    id: &str,
) -> Result<(), Failure> {
    if principal.may_write_all(Resource::Session) {
        return Ok(());
    }
    let query = RecordQuery::from(AclQuery::SessionNode { id: id.to_owned() });
    let node: Option<String> = ask(gateway, ReadMode::Default, &query).await?;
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
    if request.op != QueryVerb::Create && !principal.may_write_all(Resource::Query) {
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

/// A check's id, which defaults to its name.
fn check_id(check: &Check) -> &str {
    match &*check.check_id {
        "" => &check.name,
        id => id,
    }
}

/// What [`register`] looks up.
fn registration_lookups<'a>(
    principal: &Principal,
    request: &'a RegisterRequest,
) -> Vec<Lookup<'a>> {
    let node = &*request.node;
    let mut lookups = Vec::from_iter(
        request
            .service
            .iter()
            .map(|it| Lookup::Service(node, id_of(it))),
    );
    for check in request.check.iter().chain(&request.checks) {
        lookups.extend([
            Lookup::Check(node, check_id(check)),
            Lookup::Service(node, &check.service_id),
        ]);
    }
    if !request.id.is_empty() {
        lookups.push(Lookup::Node(&request.id, node));
    }
    if !principal.may(Resource::Node, node.as_bytes(), Access::Write) {
        lookups.push(Lookup::Node("", node));
    }
    lookups
}

/// Authorizes the registration of a node with its service and checks.
fn register<'a>(
    held: &Held<'a>,
    principal: &Principal,
    request: &'a RegisterRequest,
) -> Result<(), Failure> {
    let node = &request.node;
    let write = |resource, name: &str| principal.must(resource, name.as_bytes(), Access::Write);
    let service = request.service.as_ref();
    if let Some(service) = service {
        must_register(principal, service)?;
        // Replacing a service also requires write access to the old one.
        if let Some(old) = held.service(node, id_of(service))? {
            write(Resource::Service, &old)?;
        }
    }
    let mut checks = request.check.iter().chain(&request.checks).peekable();
    // A registration without a service or check concerns the node.
    let mut of_node = service.is_none() && checks.peek().is_none();
    for check in checks {
        // Replacing a check also requires write access to the old one.
        match held.check(node, check_id(check))? {
            None => {}
            Some(service) if service.is_empty() => of_node = true,
            Some(service) => write(Resource::Service, &service)?,
        }
        match &*check.service_id {
            "" => of_node = true,
            id if service.is_some_and(|service| id_of(service) == id) => {}
            id => check_owner(held, principal, node, id)?,
        }
    }
    must_rename(held, principal, &request.id, node)?;
    if principal.may(Resource::Node, node.as_bytes(), Access::Write)
        || !of_node && !changes_node(held, request)?
    {
        return Ok(());
    }
    write(Resource::Node, node)
}

/// A node registered with the UUID of another replaces it, which needs `node:write` on that other.
fn must_rename<'a>(
    held: &Held<'a>,
    principal: &Principal,
    id: &'a str,
    name: &'a str,
) -> Result<(), Failure> {
    if id.is_empty() {
        return Ok(());
    }
    match held.node(id, name)? {
        Some(old) if old.node.to_lowercase() != name.to_lowercase() => {
            principal.must(Resource::Node, old.node.as_bytes(), Access::Write)
        }
        _ => Ok(()),
    }
}

/// Whether a registration would create or change its node. As in Consul, repeating a node's fields needs no
/// `node:write`. A missing node is created even with `SkipNodeUpdate`.
fn changes_node<'a>(held: &Held<'a>, request: &'a RegisterRequest) -> Result<bool, Failure> {
    let Some(old) = held.node("", &request.node)? else {
        return Ok(true);
    };
    if request.skip_node_update {
        return Ok(false);
    }
    let mut meta = old.meta.unwrap_or_default();
    locality::set(&mut meta, old.locality);
    Ok(request.id != old.id
        || request.address != old.address
        || request.datacenter != old.datacenter
        || request.tagged_addresses != old.tagged_addresses.unwrap_or_default()
        || request.node_meta != meta)
}

/// Requires write access to the node, or to the service concerned.
fn owner<'a>(
    held: &Held<'a>,
    principal: &Principal,
    node: &'a str,
    service_id: &'a str,
    check_id: &'a str,
) -> Result<(), Failure> {
    if principal.may(Resource::Node, node.as_bytes(), Access::Write) {
        return Ok(());
    }
    let service = match service_id {
        "" => held.check(node, check_id)?,
        id => held.service(node, id)?,
    };
    match service.filter(|name| !name.is_empty()) {
        Some(name) => principal.must(Resource::Service, name.as_bytes(), Access::Write),
        None => principal.must(Resource::Node, node.as_bytes(), Access::Write),
    }
}

/// Setting a check needs `service:write` on its service, or `node:write` if it has none.
fn check_owner<'a>(
    held: &Held<'a>,
    principal: &Principal,
    node: &'a str,
    service_id: &'a str,
) -> Result<(), Failure> {
    match held.service(node, service_id)? {
        Some(name) => principal.must(Resource::Service, name.as_bytes(), Access::Write),
        None => principal.must(Resource::Node, node.as_bytes(), Access::Write),
    }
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
    let lookups = ops.iter().flat_map(op_lookups).flatten().collect();
    let (held, mut put) = (Held::read(gateway, principal, lookups).await?, Put::new());
    for (op, at) in ops.iter().zip(0..) {
        match check_op(&held, principal, op, &mut put) {
            Ok(()) => {}
            Err(failure) if failure.kind == FailureKind::Forbidden => {
                wrong.push(denied_op(at, failure.message))
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(wrong)
}

/// The names of the services that a transaction registers, by node and id.
type Put = BTreeMap<(String, String), String>;

fn puts(verb: &CatalogVerb) -> bool {
    matches!(verb, CatalogVerb::Set | CatalogVerb::Cas)
}

/// What [`check_op`] looks up.
fn op_lookups(op: &MixedOp) -> [Option<Lookup<'_>>; 2] {
    match op {
        MixedOp::Node { verb, node } if puts(verb) && !node.id.is_empty() => {
            [Some(Lookup::Node(&node.id, &node.node)), None]
        }
        MixedOp::Service { verb, service } if *verb != CatalogVerb::Get => {
            [Some(Lookup::Service(&service.node, id_of(service))), None]
        }
        MixedOp::Check { verb, check } if puts(verb) => [
            Some(Lookup::Check(&check.node, check_id(check))),
            Some(Lookup::Service(&check.node, &check.service_id)),
        ],
        MixedOp::Check { verb, check } if *verb != CatalogVerb::Get => {
            [Some(Lookup::Check(&check.node, &check.check_id)), None]
        }
        _ => [None, None],
    }
}

fn check_op<'a>(
    held: &Held<'a>,
    principal: &Principal,
    op: &'a MixedOp,
    put: &mut Put,
) -> Result<(), Failure> {
    let write = |name: &str| principal.must(Resource::Service, name.as_bytes(), Access::Write);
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
                true => must_rename(held, principal, &node.id, &node.node),
                false => Ok(()),
            }
        }
        MixedOp::Service { verb, service } => {
            let id = id_of(service);
            let place = (service.node.to_lowercase(), id.to_lowercase());
            let old = held.service(&service.node, id)?;
            if puts(verb) {
                put.insert(place, service.service.clone());
                must_register(principal, service)?;
            }
            old.map_or(Ok(()), |name| write(&name))
        }
        MixedOp::Check { verb, check } => {
            let node = &check.node;
            let place = (node.to_lowercase(), check.service_id.to_lowercase());
            if !puts(verb) {
                return owner(held, principal, node, "", &check.check_id);
            }
            match held.check(node, check_id(check))? {
                Some(service) if !service.is_empty() => write(&service)?,
                Some(_) => principal.must(Resource::Node, node.as_bytes(), Access::Write)?,
                None => {}
            }
            match put.get(&place) {
                Some(name) => write(name),
                None => check_owner(held, principal, node, &check.service_id),
            }
        }
    }
}
