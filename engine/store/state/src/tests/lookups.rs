//! Tests of index queries against a scan of the table.
//!
//! The conformance test queries each index with the keys that the index itself derived from its rows.
//! Here the tables that `records` does not cover are queried as the state machine queries them.

use wire::{Index, KvRowRef, Uuid};

use crate::{
    IndexRow, KvRow, RecordRow, Store,
    index::{Arg, Lookup},
    records::{
        AclPolicy, AclRole, AclToken, ConfigEntry, Coordinate, PolicyLink, PreparedQuery,
        QueryTemplate, Record, RoleLink, SessionCheck,
    },
    schema::*,
    table::{Table, TableDef},
    tree::Keyed,
};

/// Of different letters, and some with what ends and escapes names in keys.
const NAMES: [&str; 5] = ["a", "B", "a\0b", "\u{1}", "Ab"];

/// What is asked for: each name in every case, nothing, and what is not there.
fn asked() -> Vec<String> {
    let names = NAMES
        .into_iter()
        .flat_map(|name| [name.to_owned(), name.to_lowercase(), name.to_uppercase()]);
    names.chain([String::new(), "none".to_owned()]).collect()
}

fn same(a: &str, b: &str) -> bool {
    a.to_lowercase() == b.to_lowercase()
}

/// Ids whose text has letters.
fn uuid(n: u8) -> Uuid {
    Uuid([0xa0 + n; 16])
}

fn row<T: Record>(record: T) -> RecordRow<T> {
    RecordRow::new(record).expect("it is short")
}

/// A store with these rows in one of its tables.
fn with<D: InSchema>(rows: Vec<D::Row>) -> Store {
    let mut store = Store::new();
    let mut txn = store.begin();
    for row in rows {
        txn.put::<D>(row).expect("it fits its table");
    }
    txn.commit();
    store.tables().check();
    store
}

/// Primary keys of the rows that are wanted, in order.
fn searched<D: TableDef>(table: &Table<D>, wanted: impl Fn(&D::Row) -> bool) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let mut cursor = table.view().cursor();
    while cursor.scan(|row| {
        if wanted(row) {
            keys.push(row.key().to_vec());
        }
        true
    }) {}
    keys
}

fn finds<'q, D: TableDef, L: Lookup<D::Row>>(
    table: &Table<D>,
    index: &L,
    query: L::Query<'q>,
    wanted: impl Fn(&D::Row) -> bool,
) {
    let mut found = Vec::new();
    table
        .find(index, query, |row| {
            found.push(row.key().to_vec());
            true
        })
        .expect("a query that fits");
    let expected = searched(table, wanted);
    assert_eq!(found, expected, "{}.{}", D::NAME, index.def().name);
}

/// The same by the beginning of a key of the primary index.
fn finds_beginnings<'q, D: TableDef, L: Lookup<D::Row>>(
    table: &Table<D>,
    index: &L,
    query: L::Query<'q>,
    wanted: impl Fn(&D::Row) -> bool,
) {
    let mut found = Vec::new();
    table
        .find_prefix(index, query, |row| {
            found.push(row.key().to_vec());
            true
        })
        .expect("a query that fits");
    let expected = searched(table, wanted);
    assert_eq!(found, expected, "{}.{}", D::NAME, index.def().name);
}

#[test]
fn keys_and_tombstones() {
    let sessions: [&[u8]; 4] = [b"", &[1; 16], &[2; 16], &[3; 16]];
    let held = |(at, key): (usize, &str)| {
        let row = KvRowRef {
            key: key.as_bytes(),
            value: b"value",
            flags: 0,
            create_index: Index(1),
            modify_index: Index(1),
            lock_index: 0,
            session: sessions[at % 3],
        };
        KvRow::new(row, &mut Vec::new())
    };
    let store = with::<Kvs>(NAMES.into_iter().enumerate().map(held).collect());
    let kvs = &store.tables().kvs;
    for session in sessions {
        finds(kvs, &KVS_SESSION, session, |row| {
            !session.is_empty() && row.session() == session
        });
    }
    let deleted = |key: &str| IndexRow::new(key.as_bytes(), Index(1));
    let buried = with::<Tombstones>(NAMES.into_iter().map(deleted).collect());
    let tombstones = &buried.tables().tombstones;
    for name in asked() {
        let key = name.as_bytes();
        finds(kvs, &KVS_ID, key, |row| row.key() == key);
        finds_beginnings(kvs, &KVS_ID, key, |row| row.key().starts_with(key));
        finds(tombstones, &TOMBSTONES_ID, key, |row| row.key() == key);
        finds_beginnings(tombstones, &TOMBSTONES_ID, key, |row| {
            row.key().starts_with(key)
        });
    }
}

#[test]
fn session_checks() {
    let mut rows = Vec::new();
    for node in NAMES {
        for check_id in NAMES {
            for session in ["s", "T"] {
                rows.push(row(SessionCheck {
                    node: node.to_owned(),
                    check_id: check_id.to_owned(),
                    session: session.to_owned(),
                }));
            }
        }
    }
    let store = with::<SessionChecks>(rows);
    let table = &store.tables().session_checks;
    for session in ["", "s", "S", "t", "T", "none"] {
        let query = &[Arg::Text(session)][..];
        finds(table, &SESSION_CHECKS_SESSION, query, |row| {
            same(&row.session, session)
        });
    }
    for node in &asked() {
        for check in &asked() {
            let both = &[Arg::Text(node), Arg::Text(check)][..];
            finds(table, &SESSION_CHECKS_NODE_CHECK, both, |row| {
                same(&row.node, node) && same(&row.check_id, check)
            });
            let all = &[Arg::Text(node), Arg::Text(check), Arg::Text("t")][..];
            finds(table, &SESSION_CHECKS_ID, all, |row| {
                same(&row.node, node) && same(&row.check_id, check) && same(&row.session, "t")
            });
        }
    }
}

#[test]
fn coordinates() {
    let mut rows = Vec::new();
    for node in NAMES {
        for segment in NAMES.into_iter().chain([""]) {
            rows.push(row(Coordinate {
                node: node.to_owned(),
                segment: segment.to_owned(),
                ..Coordinate::default()
            }));
        }
    }
    let store = with::<Coordinates>(rows);
    let table = &store.tables().coordinates;
    for node in &asked() {
        let text = &[Arg::Text(node)][..];
        finds(table, &COORDINATES_NODE, text, |row| same(&row.node, node));
        for segment in &asked() {
            let both = &[Arg::Text(node), Arg::Text(segment)][..];
            finds(table, &COORDINATES_ID, both, |row| {
                same(&row.node, node) && same(&row.segment, segment)
            });
        }
    }
}

#[test]
fn config_entries() {
    let mut rows = Vec::new();
    for kind in NAMES {
        for name in NAMES {
            rows.push(row(ConfigEntry {
                kind: kind.to_owned(),
                name: name.to_owned(),
                ..ConfigEntry::default()
            }));
        }
    }
    let store = with::<ConfigEntries>(rows);
    let table = &store.tables().config_entries;
    for kind in &asked() {
        for name in &asked() {
            let both = &[Arg::Text(kind), Arg::Text(name)][..];
            finds(table, &CONFIG_ENTRIES_ID, both, |row| {
                same(&row.kind, kind) && same(&row.name, name)
            });
        }
        let of_kind = &[Arg::Text(kind), Arg::Text("")][..];
        finds_beginnings(table, &CONFIG_ENTRIES_ID, of_kind, |row| {
            same(&row.kind, kind)
        });
    }
}

#[test]
fn prepared_queries() {
    // Some templates, one of which is for all names, and two queries without a name.
    let names = NAMES.into_iter().chain(["", "", ""]);
    let query = |(n, name): (u8, &str)| {
        let kind = match n {
            0 | 2 | 4 | 5 => "name_prefix_match",
            _ => "",
        };
        row(PreparedQuery {
            id: uuid(n).to_string(),
            name: name.to_owned(),
            session: ["", "s", "T"][usize::from(n % 3)].to_owned(),
            template: QueryTemplate {
                kind: kind.to_owned(),
            },
            ..PreparedQuery::default()
        })
    };
    let store = with::<PreparedQueries>((0..).zip(names).map(query).collect());
    let table = &store.tables().prepared_queries;
    for name in &asked() {
        let text = &[Arg::Text(name)][..];
        finds(table, &PREPARED_QUERIES_NAME, text, |row| {
            !name.is_empty() && same(&row.name, name)
        });
        finds(table, &PREPARED_QUERIES_TEMPLATE, name.as_str(), |row| {
            row.is_template() && same(&row.name, name)
        });
    }
    for session in ["", "s", "S", "t", "T", "none"] {
        let text = &[Arg::Text(session)][..];
        finds(table, &PREPARED_QUERIES_SESSION, text, |row| {
            !session.is_empty() && same(&row.session, session)
        });
    }
    for n in 0..9 {
        let (id, text) = (uuid(n), uuid(n).to_string());
        let whole = &[Arg::Uuid(&id.0)][..];
        finds(table, &PREPARED_QUERIES_ID, whole, |row| row.id == text);
        let first = &[Arg::Uuid(&id.0[..3])][..];
        finds_beginnings(table, &PREPARED_QUERIES_ID, first, |row| row.id == text);
    }
}

#[test]
fn policies_and_roles() {
    let policy = |(n, name): (u8, &str)| {
        row(AclPolicy {
            id: uuid(n).to_string(),
            name: name.to_owned(),
            ..AclPolicy::default()
        })
    };
    // Each role has two policies, and each policy but the ends is of two roles.
    let role = |(n, name): (u8, &str)| {
        let link = |n: u8| PolicyLink {
            id: uuid(n).to_string(),
            ..PolicyLink::default()
        };
        row(AclRole {
            id: uuid(n).to_string(),
            name: name.to_owned(),
            policies: vec![link(n), link(n + 1)],
            ..AclRole::default()
        })
    };
    let token = |(n, name): (u8, &str)| {
        let link = |n: u8| RoleLink {
            id: uuid(n).to_string(),
            ..RoleLink::default()
        };
        row(AclToken {
            accessor_id: uuid(n).to_string(),
            secret_id: name.to_owned(),
            roles: vec![link(n), link(n + 1)],
            ..AclToken::default()
        })
    };
    let of_policies = with::<AclPolicies>((0..).zip(NAMES).map(policy).collect());
    let of_roles = with::<AclRoles>((0..).zip(NAMES).map(role).collect());
    let of_tokens = with::<AclTokens>((0..).zip(NAMES).map(token).collect());
    let policies = &of_policies.tables().acl_policies;
    let roles = &of_roles.tables().acl_roles;
    let tokens = &of_tokens.tables().acl_tokens;
    for name in &asked() {
        let text = &[Arg::Text(name)][..];
        finds(policies, &ACL_POLICIES_NAME, text, |row| {
            same(&row.name, name)
        });
        finds(roles, &ACL_ROLES_NAME, text, |row| same(&row.name, name));
    }
    for n in 0..7 {
        let (id, text) = (uuid(n), uuid(n).to_string());
        let whole = &[Arg::Uuid(&id.0)][..];
        finds(policies, &ACL_POLICIES_ID, whole, |row| row.id == text);
        finds(roles, &ACL_ROLES_ID, whole, |row| row.id == text);
        let first = &[Arg::Uuid(&id.0[..3])][..];
        finds_beginnings(policies, &ACL_POLICIES_ID, first, |row| row.id == text);
        finds_beginnings(roles, &ACL_ROLES_ID, first, |row| row.id == text);
        finds(roles, &ACL_ROLES_POLICIES, whole, |row| {
            row.policies.iter().any(|link| link.id == text)
        });
        finds(tokens, &ACL_TOKENS_ROLES, whole, |row| {
            row.roles.iter().any(|link| link.id == text)
        });
    }
}
