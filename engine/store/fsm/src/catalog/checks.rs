//! Registers, updates and deregisters health checks.
//!
//! A service check carries the name and tags that its service had when the check was registered. A
//! check that is deregistered or becomes critical invalidates the sessions that are bound to it.

use std::collections::BTreeMap;

use curia_state::{
    RecordRow, Tables, Txn,
    ends::Cause,
    index::Key,
    records::{Check, catalog::SERF_HEALTH},
    schema::Checks,
    tree::Keyed,
    work,
};
use wire::Index;

use super::{CatalogVerb, cas_holds, delete_cas_holds, nodes, rows, same_name, services, validate};
use crate::{Refusal, rules, sessions};

/// Tags of a service from which their size is computed once for all its checks.
const MANY_TAGS: usize = 32;

/// A check by node and id.
pub fn get<'t>(tables: &'t Tables, node: &str, id: &str) -> Option<&'t RecordRow<Check>> {
    let mut key = Key::default();
    key.lower(node).lower(id);
    tables.checks.get(key.as_bytes())
}

/// Whether two checks are equal except for their indexes. Names every field, so that a new field is not
/// forgotten; the longest are compared last.
fn is_same(a: &Check, b: &Check) -> bool {
    let Check {
        node,
        check_id,
        name,
        status,
        notes,
        output,
        service_id,
        service_name,
        service_tags,
        kind,
        interval,
        timeout,
        exposed_port,
        definition,
        create_index: _,
        modify_index: _,
    } = a;
    same_name(node, &b.node)
        && *status == b.status
        && *check_id == b.check_id
        && *service_id == b.service_id
        && *exposed_port == b.exposed_port
        && *name == b.name
        && *kind == b.kind
        && *interval == b.interval
        && *timeout == b.timeout
        && *service_name == b.service_name
        && *service_tags == b.service_tags
        && *notes == b.notes
        && *definition == b.definition
        && *output == b.output
}

/// Bytes of service tags that these checks would copy. The caller limits this, so that a small request cannot
/// create a large state.
pub(super) fn tags_bytes<'a>(tables: &Tables, checks: impl Iterator<Item = &'a Check>) -> usize {
    let services = checks.filter(|check| !check.service_id.is_empty());
    let services =
        services.filter_map(|check| services::get(tables, &check.node, &check.service_id));
    let bytes =
        |tags: &[String]| -> usize { tags.iter().map(|tag| tag.len() + size_of::<String>()).sum() };
    let mut counted = BTreeMap::new();
    let each = services.map(|service| match service.tags.len() {
        0..MANY_TAGS => bytes(&service.tags),
        _ => *counted
            .entry(service.key())
            .or_insert_with(|| bytes(&service.tags)),
    });
    each.sum()
}

/// Inserts or updates a check of a node that exists. Fails if it names a missing service.
pub(super) fn ensure(txn: &mut Txn<'_>, index: Index, check: Check) -> Result<(), Refusal> {
    store(txn, index, check, true)
}

fn store(
    txn: &mut Txn<'_>,
    index: Index,
    mut check: Check,
    ends_sessions: bool,
) -> Result<(), Refusal> {
    let service = match &*check.service_id {
        "" => None,
        id => {
            let found = services::get(txn.tables(), &check.node, id).cloned();
            Some(
                found
                    .inspect(work::handled)
                    .ok_or("Missing service registration")?,
            )
        }
    };
    let copied = service
        .as_ref()
        .map(|it| (it.service.clone(), it.tags.clone()));
    (check.service_name, check.service_tags) = copied.unwrap_or_default();
    let held = get(txn.tables(), &check.node, &check.check_id).cloned();
    let invalidates = check.status == "critical" && ends_sessions;
    if invalidates {
        let cause = match check.check_id == SERF_HEALTH {
            true => Cause::NodeFailed,
            false => Cause::CheckCritical,
        };
        sessions::invalidate_for_check(txn, index, &check.node, &check.check_id, cause);
    }
    if let Some(held) = &held
        && is_same(held, &check)
    {
        return Ok(());
    }
    check.create_index = held.as_ref().map_or(index.0, |held| held.create_index);
    check.modify_index = index.0;
    let check = RecordRow::new(check)?;
    match invalidates {
        // The end of a session may have replaced `held`.
        true => txn.put::<Checks>(check.clone()),
        false => txn.put_over::<Checks>(held.clone(), check.clone()),
    }?;
    txn.touch::<Checks>(index);
    match service {
        Some(service) => rows::service(txn, index, &service),
        None => rows::services_of(txn, index, &check.node),
    }
    if let Some(held) = held
        && !same_name(&held.service_id, &check.service_id)
    {
        touch_services(txn, index, &held);
    }
    Ok(())
}

/// Changes the status and output of a stored check. The caller invalidates the sessions that are bound to it.
///
/// The end of a session cannot be refused. So a check that would exceed the size limit of a record loses its
/// output, and stays unchanged if that is not enough.
pub(crate) fn set_status(
    txn: &mut Txn<'_>,
    index: Index,
    held: &Check,
    status: &str,
    output: String,
) {
    let stored = [output, String::new()].into_iter().any(|output| {
        let check = Check {
            status: status.to_owned(),
            output,
            modify_index: index.0,
            ..held.clone()
        };
        txn.put_record::<Checks, _>(check).is_ok()
    });
    if !stored {
        return;
    }
    txn.touch::<Checks>(index);
    touch_services(txn, index, held);
}

/// Raises the indexes of the services that a check affects: its own, or all on the node for a node check.
fn touch_services(txn: &mut Txn<'_>, index: Index, check: &Check) {
    if check.service_id.is_empty() {
        return rows::services_of(txn, index, &check.node);
    }
    if let Some(service) = services::get(txn.tables(), &check.node, &check.service_id).cloned() {
        rows::service(txn, index, &service);
    }
}

/// Deletes a check and invalidates the sessions bound to it.
pub(super) fn delete(txn: &mut Txn<'_>, index: Index, node: &str, id: &str) {
    let Some(check) = get(txn.tables(), node, id).cloned() else {
        return;
    };
    txn.remove::<Checks>(check.key());
    txn.touch::<Checks>(index);
    touch_services(txn, index, &check);
    sessions::invalidate_for_check(txn, index, node, id, Cause::CheckRemoved);
}

/// Looks up the check that an operation names, or returns Consul's error message.
pub fn find_check(tables: &Tables, check: &Check) -> Result<RecordRow<Check>, Refusal> {
    let (node, id) = (&check.node, &check.check_id);
    let found = get(tables, node, id).cloned();
    found.ok_or_else(|| format!("check {id:?} on node {node:?} doesn't exist").into())
}

/// Applies a check operation of a transaction. Returns the check, unless it was deleted.
pub fn check_op(
    txn: &mut Txn<'_>,
    index: Index,
    verb: CatalogVerb,
    check: &Check,
) -> Result<Option<RecordRow<Check>>, Refusal> {
    operate(txn, index, verb, check, true)
}

/// As [`check_op`]. Unless it `ends_sessions`, a critical check leaves them alone, which only a dry run may ask for.
pub(crate) fn operate(
    txn: &mut Txn<'_>,
    index: Index,
    verb: CatalogVerb,
    check: &Check,
    ends_sessions: bool,
) -> Result<Option<RecordRow<Check>>, Refusal> {
    let (node, id) = (&check.node, &check.check_id);
    let held = get(txn.tables(), node, id);
    let held_index = held.map(|held| held.modify_index);
    match verb {
        CatalogVerb::Get => find_check(txn.tables(), check).map(Some),
        CatalogVerb::Cas if !cas_holds(check.modify_index, held_index) => {
            Err(format!("failed to set check {id:?} on node {node:?}, index is stale").into())
        }
        CatalogVerb::Set | CatalogVerb::Cas => {
            let mut check = check.clone();
            validate::check(&mut check, rules::status_check(txn))?;
            if nodes::get(txn.tables(), node).is_none() {
                return Err(Refusal::MissingNode);
            }
            let id = check.check_id.clone();
            store(txn, index, check, ends_sessions)?;
            Ok(get(txn.tables(), node, &id).cloned())
        }
        CatalogVerb::DeleteCas if !delete_cas_holds(check.modify_index, held_index) => {
            Err(format!("failed to delete check {id:?} on node {node:?}, index is stale").into())
        }
        CatalogVerb::Delete | CatalogVerb::DeleteCas => {
            delete(txn, index, node, id);
            Ok(None)
        }
    }
}
