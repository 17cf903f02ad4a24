//! Replaces the records of the state with those of a snapshot archive.
//!
//! In each table, identical rows stay and all others are removed before the archive's rows are
//! inserted, because those may reuse the names of removed rows. Derived data is rebuilt afterwards.

use std::{any::Any, collections::BTreeMap};

use curia_state::{
    RecordRow, Tables, Txn,
    records::Node,
    row::Row,
    schema::{
        AclAuthMethods, AclBindingRules, AclPolicies, AclRoles, AclTokens, AutopilotConfigs,
        Checks, ConfigEntries, Coordinates, InSchema, Nodes, PreparedQueries, Services, Sessions,
    },
    table::TableDef,
    tree::Keyed,
};
use wire::{Index, limits};

use crate::{
    catalog::{nodes, rows},
    restore::{
        RestoreError,
        records::{Restored, depends_on_gossip, is_same},
    },
    sessions,
};

/// Rows of one table by their primary keys. Their type is erased, so that all tables share the code of one map.
type Wanted = BTreeMap<Vec<u8>, Box<dyn Any>>;

fn row_of<D: TableDef>(row: &Box<dyn Any>) -> &D::Row {
    row.downcast_ref().expect("a row of this table")
}

macro_rules! records {
    ($($field:ident: $Def:ident,)*) => {
        /// The records of an archive.
        #[derive(Default)]
        pub(super) struct Records { $($field: Wanted,)* }

        impl Records {
            pub(super) fn take(&mut self, table: u16, bytes: &[u8]) -> Result<(), RestoreError> {
                match table {
                    $($Def::ID => take::<$Def>(&mut self.$field, bytes),)*
                    other => Err(RestoreError::Rows(format!("table {other} is not restored"))),
                }
            }

            /// Replaces the record tables with the archive's.
            pub(super) fn replace(
                mut self,
                txn: &mut Txn<'_>,
                index: Index,
                servers: &[String],
            ) -> Result<(), RestoreError> {
                end_others(txn, index, &self.sessions);
                keep_servers(txn.tables(), servers, &mut self.nodes)?;
                $(replace::<$Def, _>(txn, index, self.$field)?;)*
                Ok(())
            }
        }
    };
}

records! {
    nodes: Nodes,
    services: Services,
    checks: Checks,
    coordinates: Coordinates,
    sessions: Sessions,
    config_entries: ConfigEntries,
    prepared_queries: PreparedQueries,
    autopilot_config: AutopilotConfigs,
    acl_tokens: AclTokens,
    acl_policies: AclPolicies,
    acl_roles: AclRoles,
    acl_auth_methods: AclAuthMethods,
    acl_binding_rules: AclBindingRules,
}

fn take<D: TableDef>(wanted: &mut Wanted, bytes: &[u8]) -> Result<(), RestoreError> {
    let row = D::Row::decode(bytes)?;
    D::primary().keys_of(&row, &mut Default::default())?;
    wanted.insert(row.key().to_vec(), Box::new(row));
    Ok(())
}

/// Replaces a table with the archive's. Deleted and changed rows are removed first, because new rows may
/// reuse their unique names.
fn replace<D, T>(txn: &mut Txn<'_>, index: Index, mut wanted: Wanted) -> Result<(), RestoreError>
where
    D: InSchema<Row = RecordRow<T>>,
    T: Restored,
{
    // Below their feature level the index table must not get the rows of these tables.
    if matches!(D::ID, AclAuthMethods::ID | AclBindingRules::ID)
        && wanted.is_empty()
        && D::of(txn.tables()).is_empty()
    {
        return Ok(());
    }
    let mut gone: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
    let mut held = D::of(txn.tables()).view().cursor();
    while held.scan(|old| {
        let new = wanted.get(old.key()).map(row_of::<D>);
        match new.is_some_and(|new| is_same::<T>(new, old)) {
            true => drop(wanted.remove(old.key())),
            false => drop(gone.insert(old.key().to_vec(), old.create_index())),
        }
        true
    }) {}
    for key in gone.keys() {
        txn.remove::<D>(key);
    }
    for (key, row) in wanted {
        let row = row_of::<D>(&row);
        let created = gone.get(&key).copied().unwrap_or(index.0);
        let record = row.with_indexes(created, index.0);
        txn.put_record::<D, _>(record).map_err(|error| {
            RestoreError::Rows(format!("{:?} of table '{}': {error}", row.shown(), D::NAME))
        })?;
    }
    txn.touch::<D>(index);
    Ok(())
}

/// Invalidates the sessions that the archive lacks. Their holders do not know yet, so the usual lock-delay
/// applies to their keys.
fn end_others(txn: &mut Txn<'_>, index: Index, wanted: &Wanted) {
    let mut ended = Vec::new();
    let mut held = txn.tables().sessions.view().cursor();
    while held.scan(|session| {
        if !wanted.contains_key(session.key()) {
            ended.push(session.clone());
        }
        true
    }) {}
    sessions::end(txn, index, ended.iter().map(|session| &session.id));
}

/// Keeps the ids and addresses of this cluster's servers where the archive has other nodes with their names,
/// typically machines that ran Consul before. Otherwise those nodes would reserve the names while they appear
/// alive.
fn keep_servers(
    tables: &Tables,
    servers: &[String],
    wanted: &mut Wanted,
) -> Result<(), RestoreError> {
    for server in servers.iter().filter_map(|id| nodes::by_id(tables, id)) {
        let has_its_id = |node: &Node| node.id.eq_ignore_ascii_case(&server.id);
        let other = wanted.get(server.key()).map(row_of::<Nodes>);
        let Some(other) = other.filter(|row| !has_its_id(row)) else {
            continue;
        };
        let node = Node {
            id: server.id.clone(),
            address: server.address.clone(),
            tagged_addresses: server.tagged_addresses.clone(),
            ..Node::clone(other)
        };
        // The archive may hold this id under an earlier node name, and ids must be unique.
        for row in wanted
            .values_mut()
            .filter(|row| has_its_id(row_of::<Nodes>(row)))
        {
            let former = Node {
                id: String::new(),
                ..Node::clone(row_of::<Nodes>(row))
            };
            *row = Box::new(RecordRow::new(former)?);
        }
        let row = RecordRow::new(node)?;
        wanted.insert(row.key().to_vec(), Box::new(row));
    }
    Ok(())
}

/// Invalidates, with their lock-delays, the restored sessions that would never end: those without a TTL that
/// are bound only to the `serfHealth` check of a node that is not a server of this cluster. In Consul, gossip
/// would fail that check.
pub(super) fn end_endless(txn: &mut Txn<'_>, index: Index, servers: &[String]) {
    let tables = txn.tables();
    let is_server = |name: &str| {
        let node = nodes::get(tables, name);
        node.is_some_and(|node| servers.iter().any(|id| id.eq_ignore_ascii_case(&node.id)))
    };
    let mut endless = Vec::new();
    let mut held = tables.sessions.view().cursor();
    while held.scan(|session| {
        // A session that predates the restore was created in this cluster, by a client that maintains
        // that check.
        let is_new = session.create_index == index.0;
        if is_new && depends_on_gossip(session) && !is_server(&session.node) {
            endless.push(session.clone());
        }
        true
    }) {}
    sessions::end(txn, index, endless.iter().map(|session| &session.id));
}

/// Raises the index table's rows for nodes and services, and deletes the rows of those that were removed.
pub(super) fn raise_names(txn: &mut Txn<'_>, index: Index) -> Result<(), RestoreError> {
    let tables = txn.tables();
    // Maps each row name to whether its node or service exists.
    let mut named: BTreeMap<String, bool> = BTreeMap::new();
    let mut held = tables.indexes.view().cursor();
    while held.scan(|row| {
        let name = String::from_utf8_lossy(row.key()).into_owned();
        if name.starts_with("service_kind.") {
            named.insert(name, true);
        } else if name.starts_with("service.") || name.starts_with("node.") {
            named.insert(name, false);
        }
        true
    }) {}
    let mut nodes = tables.nodes.view().cursor();
    while nodes.scan(|node| {
        named.insert(rows::node_row(&node.node), true);
        true
    }) {}
    let mut services = tables.services.view().cursor();
    while services.scan(|service| {
        named.insert(rows::service_row(&service.service), true);
        named.insert(rows::kind_row(&service.kind), true);
        true
    }) {}
    for (name, is_there) in named {
        if name.len() > limits::KEY_BYTES_MAX {
            return Err(RestoreError::Rows(
                "a node or service has too long a name".to_owned(),
            ));
        }
        if is_there {
            txn.touch_named(name, index);
            continue;
        }
        txn.touch_named(
            match name.starts_with("node.") {
                true => rows::NODE_LAST_EXTINCTION,
                false => rows::SERVICE_LAST_EXTINCTION,
            },
            index,
        );
        txn.forget_named(name);
    }
    Ok(())
}
