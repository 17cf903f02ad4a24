//! The objects in one of Consul's archives, and how they differ from those in a later one.
//!
//! Archives are compared instead of API listings, because they have every table, show deletions, and can be saved
//! from a server without a leader. A kind of row that is not known here is compared as a whole.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use curia_collections::Collect;
use curia_syntax::durations::parse_duration;
use serde_json::Value;

use crate::{names::named, registrations::Item};

const KEYS: &str = "keys";
const NODES: &str = "nodes";
const SESSIONS: &str = "sessions";
/// The tags of services with `EnableTagOverride`, which their agents do not sync.
const TAGS: &str = "tags";

/// The kinds of rows that Consul derives from others, or from gossip.
const DERIVED: [&str; 6] = [
    "ACLBootstrap",
    "ChunkingState",
    "CoordinateBatchUpdate",
    "Index",
    "KindServiceName",
    "SystemMetadata",
];

/// Kinds of rows, with their names in messages and the field that identifies a row.
const IDENTIFIED: [(&str, &str, &str); 8] = [
    ("ACLAuthMethod", "auth methods", "Name"),
    ("ACLBindingRule", "binding rules", "ID"),
    ("ACLPolicy", "policies", "Name"),
    ("ACLRole", "roles", "Name"),
    ("ACLToken", "tokens", "AccessorID"),
    ("Intention", "intentions", "ID"),
    ("PreparedQuery", "prepared queries", "ID"),
    ("Session", SESSIONS, "ID"),
];

/// Node names in lower case.
pub type Nodes = BTreeSet<String>;

/// A session of Consul's.
#[derive(Clone, Debug, Default)]
pub struct Session {
    /// Its node, in lower case.
    pub node: String,
    /// Its TTL, if it has one.
    pub ttl: Option<Duration>,
    /// Whether its end deletes its keys.
    pub deletes: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Row {
    digest: u64,
    /// The session that holds it; empty for none.
    session: String,
    /// The node whose agent syncs it, if that node has one; empty outside the catalog.
    node: String,
}

/// What an archive holds.
#[derive(Debug, Default)]
pub struct Inventory {
    /// By their kind and their name.
    rows: BTreeMap<String, BTreeMap<String, Row>>,
    /// By their IDs.
    sessions: BTreeMap<String, Session>,
    /// The index of the last deletion of each key or prefix, until Consul reaps it.
    tombstones: BTreeMap<String, u64>,
    /// The nodes of Consul's agents, which write their own addresses and metadata.
    agents: Nodes,
    /// The services and checks of each node, with their create indexes.
    items: BTreeMap<String, BTreeMap<Item, u64>>,
    /// The sessions that depend on the checks of each node, by the checks' IDs in lower case.
    dependents: BTreeMap<String, BTreeMap<String, Vec<String>>>,
    /// The proxies, gateways and native services of a mesh.
    mesh: BTreeSet<String>,
}

fn text<'v>(row: &'v Value, field: &str) -> &'v str {
    row[field].as_str().unwrap_or_default()
}

impl Inventory {
    /// Takes a row, as `curia snapshot decode` shows it.
    pub fn add(&mut self, kind: &str, row: &Value) {
        match kind {
            _ if DERIVED.contains(&kind) || curia_archive::is_routine(kind) => {}
            "Register" => self.register(row),
            "KVS" => {
                // Without the index, which the end of its session changes too.
                let content = ["Value", "Flags", "LockIndex"].map(|field| &row[field]);
                text(row, "Session")
                    .clone_into(&mut self.put(KEYS, text(row, "Key"), content).session);
            }
            "Tombstone" => {
                let index = row["ModifyIndex"].as_u64().unwrap_or_default();
                self.tombstones.insert(text(row, "Key").to_owned(), index);
            }
            "ConfigEntry" => {
                let name = ["Kind", "Name"].map(|field| text(&row["Entry"], field));
                self.put("config entries", &name.join("/"), row);
            }
            _ => {
                let stored = match IDENTIFIED.iter().find(|it| it.0 == kind) {
                    Some((_, kind, field)) => self.put(kind, text(row, field), row),
                    None => self.put("other tables", kind, row),
                };
                text(row, "Session").clone_into(&mut stored.session);
            }
        }
        if kind == "Session" {
            let ttl_ns = parse_duration(text(row, "TTL")).and_then(|ns| u64::try_from(ns).ok());
            let session = Session {
                node: text(row, "Node").to_lowercase(),
                ttl: ttl_ns.filter(|ns| *ns > 0).map(Duration::from_nanos),
                deletes: row["Behavior"] == "delete",
            };
            self.add_dependent(&session.node, row);
            self.sessions.insert(text(row, "ID").to_owned(), session);
        }
    }

    fn add_dependent(&mut self, node: &str, session: &Value) {
        // Consul before 1.7 has only `Checks`.
        let lists = ["NodeChecks", "ServiceChecks", "Checks"].map(|name| session[name].as_array());
        let of_node = self.dependents.entry(node.to_owned()).or_default();
        for check in lists.into_iter().flatten().flatten() {
            let id = check.as_str().unwrap_or_else(|| text(check, "ID"));
            let sessions = of_node.entry(id.to_lowercase()).or_default();
            sessions.push(text(session, "ID").to_owned());
        }
    }

    fn add_item(&mut self, node: &str, item: Item, row: &Value) {
        let of_node = self.items.entry(node.to_lowercase()).or_default();
        of_node.insert(item, row["CreateIndex"].as_u64().unwrap_or_default());
    }

    /// Rows with the same name count as one.
    fn put(&mut self, kind: &str, name: &str, content: impl Hash) -> &mut Row {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        let of_kind = self.rows.entry(kind.to_owned()).or_default();
        let row = of_kind.entry(name.to_owned()).or_default();
        row.digest = row.digest.wrapping_add(hasher.finish());
        row
    }

    fn register(&mut self, row: &Value) {
        let (node, service, check) = (text(row, "Node"), &row["Service"], &row["Check"]);
        // A restore skips what peers have sent.
        if !text(row, "PeerName").is_empty() {
            return;
        }
        if check["CheckID"] == "serfHealth" {
            self.agents.insert(node.to_lowercase());
            return;
        }
        let stored = if check.is_object() {
            let name = format!("{node}/{}", text(check, "CheckID"));
            self.add_item(node, Item::Check(text(check, "CheckID").to_owned()), check);
            self.put("checks", &name, check)
        } else if service.is_object() {
            let name = format!("{node}/{}", text(service, "ID"));
            if !text(service, "Kind").is_empty() || service["Connect"]["Native"] == true {
                self.mesh.insert(name.clone());
            }
            if service["EnableTagOverride"] == true {
                self.put(TAGS, &name, &service["Tags"]);
            }
            self.add_item(node, Item::Service(text(service, "ID").to_owned()), service);
            self.put("services", &name, service)
        } else {
            self.put(NODES, node, row)
        };
        stored.node = node.to_lowercase();
    }

    /// All sessions.
    pub fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.sessions.values()
    }

    /// The services and checks of a node that were created up to an index, without `serfHealth`.
    pub(crate) fn items(&self, node: &str, up_to: u64) -> impl Iterator<Item = &Item> {
        let all = self.items.get(node).into_iter().flatten();
        all.filter_map(move |(item, created)| (*created <= up_to).then_some(item))
    }

    /// The IDs of the sessions that depend on a check among these items of a node.
    pub(crate) fn dependent_sessions(&self, node: &str, items: &[&Item]) -> BTreeSet<&str> {
        let sessions = items.iter().filter_map(|item| match item {
            Item::Check(id) => self.dependents.get(node)?.get(&id.to_lowercase()),
            Item::Service(_) => None,
        });
        sessions.flatten().map(String::as_str).collect()
    }

    /// The keys that these sessions hold.
    pub(crate) fn keys_held_by(&self, sessions: &BTreeSet<&str>) -> Vec<&String> {
        let keys = self.rows.get(KEYS).into_iter().flatten();
        let held = keys.filter(|(_, row)| sessions.contains(&*row.session));
        held.map(|(key, _)| key).collect()
    }

    /// Refuses a mesh that is in use.
    pub fn mesh_obstacle(&self) -> Option<String> {
        (!self.mesh.is_empty()).then(|| {
            format!(
                "Consul's service mesh is in use, and curia has none, so these services would get no certificates or \
                 routes; deregister them, or stay on Consul: {}",
                named(&self.mesh)
            )
        })
    }

    /// Names, by kind, what has been created, changed or deleted in `later`. It leaves out what the agents of
    /// `standbys` sync again, and the end of their sessions, which Consul no longer sees renewed.
    pub fn changes(&self, later: &Self, standbys: &Nodes) -> Vec<String> {
        let ended = |id: &str| {
            let session = self.sessions.get(id);
            session.filter(|it| standbys.contains(&it.node) && !later.sessions.contains_key(id))
        };
        let is_lost = |kind: &str, name: &str, rows: [Option<&Row>; 2]| match rows {
            [before, after] if before == after => false,
            _ if rows.iter().flatten().any(|it| standbys.contains(&it.node)) => false,
            _ if kind == NODES && self.agents.contains(&name.to_lowercase()) => false,
            [None, _] | [_, None] if kind == TAGS => false,
            [_, None] if kind == SESSIONS => ended(name).is_none(),
            [Some(before), None] => {
                !ended(&before.session).is_some_and(|it| it.deletes || kind != KEYS)
            }
            [Some(before), Some(after)] if before.digest == after.digest => {
                !after.session.is_empty() || ended(&before.session).is_none()
            }
            _ => true,
        };
        let none = BTreeMap::new();
        let kinds = self.rows.keys().chain(later.rows.keys()).collect_set();
        let of_kind = |kind: &String| {
            let both = [self, later].map(|it| it.rows.get(kind).unwrap_or(&none));
            let names = both.iter().flat_map(|rows| rows.keys());
            let lost = names.filter(|name| is_lost(kind, name, both.map(|it| it.get(*name))));
            let lost = lost.collect_set();
            (!lost.is_empty()).then(|| {
                format!(
                    "these {kind} have changed in Consul after the copy; repeat the changes in curia: {}",
                    named(lost)
                )
            })
        };
        let changed = kinds.into_iter().filter_map(of_kind);
        changed.chain(self.transient_keys(later)).collect()
    }

    /// Names the keys whose changes only a new tombstone shows, as after a short `consul lock`.
    fn transient_keys(&self, later: &Self) -> Option<String> {
        let is_transient = |(key, index): &(&String, &u64)| {
            let [before, after] = [self, later].map(|it| it.rows.get(KEYS)?.get(*key));
            before == after && self.tombstones.get(*key) < Some(*index)
        };
        let keys = Vec::from_iter(later.tombstones.iter().filter(is_transient).map(|it| it.0));
        (!keys.is_empty()).then(|| {
            format!(
                "these keys or prefixes were used and deleted in Consul after the copy; a lock among them may have \
                 had two holders, so check the work that it guards: {}",
                named(keys)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    type Rows = Vec<(&'static str, Value)>;

    fn inventory(rows: &Rows) -> Inventory {
        let mut inventory = Inventory::default();
        rows.iter().for_each(|(kind, row)| inventory.add(kind, row));
        inventory
    }

    /// The kind and the names of each change. Only the node `app` has a standby.
    fn changes(before: Rows, after: Rows) -> Vec<String> {
        let found = inventory(&before).changes(&inventory(&after), &["app".to_owned()].into());
        let shorten = |line: &String| {
            let words = " have changed in Consul after the copy; repeat the changes in curia";
            line.replace(words, "").replace("these ", "")
        };
        found.iter().map(shorten).collect()
    }

    fn key(value: &str, session: &str) -> (&'static str, Value) {
        let row = json!({"Key": "k", "Value": value, "Session": session});
        ("KVS", row)
    }

    fn session(node: &str, behavior: &str) -> (&'static str, Value) {
        let row = json!({"ID": "s", "Node": node, "Behavior": behavior});
        ("Session", row)
    }

    fn service(node: &str, service: Value) -> (&'static str, Value) {
        ("Register", json!({"Node": node, "Service": service}))
    }

    #[test]
    fn a_creation_change_or_deletion_in_any_table_is_named() {
        let check = json!({"Node": "n", "Check": {"CheckID": "c"}});
        let entry = json!({"Entry": {"Kind": "mesh", "Name": "m"}});
        let token = json!({"AccessorID": "a", "SecretID": "secret"});
        for (row, expected) in [
            (key("1", ""), r#"keys: ["k"]"#),
            (session("server", ""), r#"sessions: ["s"]"#),
            (("Register", json!({"Node": "n"})), r#"nodes: ["n"]"#),
            (service("n", json!({"ID": "db"})), r#"services: ["n/db"]"#),
            (("Register", check), r#"checks: ["n/c"]"#),
            (("ConfigEntry", entry), r#"config entries: ["mesh/m"]"#),
            (("ACLToken", token), r#"tokens: ["a"]"#),
            (("Autopilot", json!({})), r#"other tables: ["Autopilot"]"#),
        ] {
            assert_eq!(changes(vec![], vec![row.clone()]), [expected]);
            assert_eq!(changes(vec![row.clone()], vec![]), [expected]);
            assert!(changes(vec![row.clone()], vec![row]).is_empty());
        }
        assert_eq!(changes(vec![key("1", "")], vec![key("2", "")]).len(), 1);
    }

    #[test]
    fn what_agents_sync_again_and_what_consul_derives_is_no_change() {
        let health = json!({"Node": "server", "Check": {"CheckID": "serfHealth"}});
        let tagged = |tag| {
            let row = json!({"ID": "db", "EnableTagOverride": true, "Tags": [tag]});
            service("App", row)
        };
        let routine = ["Index", "FederationState"].map(|kind| (kind, json!({})));
        let server = |address| ("Register", json!({"Node": "server", "Address": address}));
        let later = [&routine[..], &[server("b"), tagged("a")]].concat();
        assert!(changes(vec![server("a"), ("Register", health)], later).is_empty());
        assert_eq!(
            changes(vec![tagged("a")], vec![tagged("b")]),
            [r#"tags: ["App/db"]"#]
        );
    }

    #[test]
    fn only_the_end_of_a_standbys_session_explains_a_released_lock() {
        let locked = |node, behavior| vec![session(node, behavior), key("1", "s")];
        for (before, after, count) in [
            (locked("app", "release"), vec![key("1", "")], 0),
            (locked("app", "delete"), vec![], 0),
            (locked("app", "release"), vec![], 1),
            (locked("app", "release"), vec![key("2", "")], 1),
            (locked("app", "release"), vec![key("1", "other")], 1),
            (locked("app", ""), vec![session("app", ""), key("1", "")], 1),
            (locked("server", "release"), vec![key("1", "")], 2),
            (vec![], vec![session("app", "")], 1),
        ] {
            let found = changes(before, after);
            assert_eq!(found.len(), count, "{found:?}");
        }
    }

    #[test]
    fn a_key_that_has_left_only_a_tombstone_is_named() {
        let deleted = |index: u64| ("Tombstone", json!({"Key": "k", "ModifyIndex": index}));
        for (before, after, is_named) in [
            (vec![], vec![deleted(9)], true),
            (vec![deleted(5)], vec![deleted(9)], true),
            (vec![key("1", "")], vec![key("1", ""), deleted(9)], true),
            (vec![deleted(5)], vec![deleted(5)], false),
            (vec![deleted(5)], vec![], false),
            (
                vec![session("app", "delete"), key("1", "s")],
                vec![deleted(9)],
                false,
            ),
        ] {
            let found = changes(before, after);
            assert_eq!(found.len(), usize::from(is_named), "{found:?}");
            assert!(found.iter().all(|it| it.ends_with(r#"guards: ["k"]"#)));
        }
    }

    #[test]
    fn a_mesh_is_refused_only_if_services_use_it() {
        let obstacle = |row| inventory(&vec![("ConnectCA", json!({})), row]).mesh_obstacle();
        assert_eq!(
            obstacle(service("n", json!({"ID": "db", "Kind": ""}))),
            None
        );
        for row in [
            json!({"ID": "db", "Kind": "connect-proxy"}),
            json!({"ID": "db", "Connect": {"Native": true}}),
        ] {
            assert!(obstacle(service("n", row)).unwrap().contains("n/db"));
        }
    }
}
