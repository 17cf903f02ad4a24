//! Switches from the live state to the staged one.
//!
//! The time that this takes depends on the number of servers, sessions and locks, not on keys or the catalog.

use curia_fault::mutant;
use curia_state::{
    RecordRow, Tables, Txn,
    ends::Cause,
    records::{Node, Session},
    schema::{
        AclAuthMethods, AclBindingRules, AclPolicies, AclRoles, AclTokens, AutopilotConfigs,
        Checks, ConfigEntries, Coordinates, Kvs, Nodes, PreparedQueries, Services, SessionChecks,
        Sessions,
    },
    table::TableDef,
    tree::Keyed,
};
use wire::Index;

use super::Staged;
use crate::{
    catalog::{
        agents::{agent_health, client_health},
        nodes,
    },
    index_gap,
    restore::{
        RestoreError,
        records::{depends_on_gossip, rows},
    },
    rules, sessions,
    system::{LastRestore, ReplacedIndex},
};

/// The tables that a restore replaces and that have a row in the index table.
const REPLACED_TABLES: [&str; 13] = [
    Kvs::NAME,
    Nodes::NAME,
    Services::NAME,
    Checks::NAME,
    Coordinates::NAME,
    Sessions::NAME,
    SessionChecks::NAME,
    ConfigEntries::NAME,
    PreparedQueries::NAME,
    AutopilotConfigs::NAME,
    AclTokens::NAME,
    AclPolicies::NAME,
    AclRoles::NAME,
];

/// The last index that a client may have from a state that was replaced: by a restore that kept the archive's indexes,
/// or by an outage recovery. Its result may now have a lower index. The indexes of their [gaps](index_gap) are included.
pub fn replaced_index(tables: &Tables) -> Index {
    let switch_index = tables.system_index(ReplacedIndex).unwrap_or_default();
    Index(switch_index.max(index_gap::end(tables)).0.saturating_sub(1))
}

/// Completes the staged state for a switch at `index`, and returns the index that the switch gets instead. On an
/// error nothing is changed.
pub(super) fn prepare(
    live: &Tables,
    ours: &mut Staged,
    index: Index,
    servers: &[String],
) -> Result<Index, RestoreError> {
    let to = match ours.progress.keeps_indexes {
        true => index.max(Index(ours.progress.index + 1)),
        false => Index(ours.progress.index),
    };
    let mut txn = ours.store.begin();
    for server in servers.iter().filter_map(|id| nodes::by_id(live, id)) {
        keep_server(&mut txn, to, &server)?;
    }
    for table in REPLACED_TABLES {
        txn.touch_named(table, to);
    }
    // Only where these tables are in use: below their feature level the index table must not get their rows.
    let restored = txn.tables().acl_auth_methods.len() + txn.tables().acl_binding_rules.len();
    if restored > 0 || crate::login::tables_index(live).0 > 0 {
        txn.touch::<AclAuthMethods>(to);
        txn.touch::<AclBindingRules>(to);
    }
    if mutant!(RestoreKeepsKeys) {
        for row in rows(&live.kvs.view(), |row| txn.get::<Kvs>(row.key()).is_none()) {
            txn.put::<Kvs>(row)?;
        }
    }
    txn.commit();
    Ok(to)
}

/// Keeps a server's id and addresses if the archive has another node with its name, typically the machine that
/// it replaces. Otherwise that node would reserve the name while it appears alive.
fn keep_server(
    staged: &mut Txn<'_>,
    modify_index: Index,
    server: &RecordRow<Node>,
) -> Result<(), RestoreError> {
    let named = staged.get::<Nodes>(server.key()).cloned();
    let Some(other) = named.filter(|node| !node.id.eq_ignore_ascii_case(&server.id)) else {
        return Ok(());
    };
    // The archive may hold this id under an earlier node name, and ids must be unique.
    let former = nodes::by_id(staged.tables(), &server.id).map(|former| Node {
        id: String::new(),
        ..Node::clone(&former)
    });
    let node = Node {
        id: server.id.clone(),
        address: server.address.clone(),
        tagged_addresses: server.tagged_addresses.clone(),
        ..Node::clone(&other)
    };
    for mut node in former.into_iter().chain([node]) {
        node.modify_index = modify_index.0;
        let put = staged.put_record::<Nodes, _>(node);
        put.map_err(|error| RestoreError::Rows(format!("node {:?}: {error}", server.node)))?;
    }
    Ok(())
}

/// Switches to a prepared state. The entry gets the index `to` instead of `from`.
pub(super) fn switch(txn: &mut Txn<'_>, ours: Staged, from: Index, to: Index, servers: &[String]) {
    let Staged { store, progress } = ours;
    let earlier = txn.tables().sessions.view();
    let awaits_servers = rules::awaits_former_servers(txn, &progress.id);
    sessions::ends::note_dropped(txn, to, store.tables());
    rules::switch_state(txn, store, from, to);

    let tables = txn.tables();
    let is_endless = |session: &RecordRow<Session>| {
        depends_on_gossip(session)
            && earlier.get(session.key()).is_none()
            && !is_watched(tables, &session.node, servers, awaits_servers)
    };
    let endless = rows(&tables.sessions.view(), is_endless);
    let first = txn.changes().len();
    let ids = endless.iter().map(|session| &session.id);
    sessions::invalidate(txn, to, ids, Cause::Restore.into());
    sessions::locks::release_ended(txn, to, first, &mut |txn| txn.flush_switch());
    sessions::shards::after_switch(txn, to, &progress.id);
    if progress.keeps_indexes {
        txn.set_system(ReplacedIndex, &(from.0 - 1), to);
    }
    txn.set_system(LastRestore, &progress.id.as_str(), to);
    txn.settle();
}

/// Whether the leader fails this node's `serfHealth` if its agent stays silent.
fn is_watched(tables: &Tables, node: &str, servers: &[String], awaits_servers: bool) -> bool {
    let (services, checks) = (tables.services.view(), tables.checks.view());
    nodes::get(tables, node).is_some_and(|node| {
        let health = match awaits_servers {
            true => agent_health(node, &checks),
            false => client_health(node, &services, &checks),
        };
        health.is_some_and(|check| check.status != "critical")
            || servers.iter().any(|id| id.eq_ignore_ascii_case(&node.id))
    })
}
