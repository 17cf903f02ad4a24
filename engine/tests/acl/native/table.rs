//! Every kind of command of the native protocol, with its HTTP equivalent; reads are in [`questions`].

use bytes::Bytes;
use curia_fsm::{
    acl::{Bootstrap, PolicyDelete, PolicySet, RoleDelete, RoleSet, TokenDelete, TokenSet},
    autopilot::AutopilotRequest,
    catalog::{CatalogVerb, CoordinatesRequest, DeregisterRequest, RegisterRequest},
    config::{ConfigRequest, ConfigVerb},
    queries::{QueryRequest, QueryVerb},
    records::RecordOp,
    restore::RestoreStep,
    sessions::{Renewals, SessionRequest, SessionVerb, Tick},
    tombstones::Reap,
    txn_catalog::{MixedOp, MixedTxn},
};
use curia_query::prepared::{Definition, ServiceQuery};
use curia_state::records::{
    AclPolicy, AclRole, AclToken, AutopilotConfig, ConfigEntry, Coordinate, JsonText, NodeIdentity,
    PolicyLink, Service, Session,
};
use serde_json::{Value, json};
use wire::{
    Command, Index, KvCommand, KvVerb, QueryBody, RecordCommand, RecordKind, TxnOp, TxnOps, TxnVerb,
};

use super::questions;

/// A request.
pub enum Ask {
    Command(Bytes),
    Read(QueryBody),
}

/// By whom, and in what words, it must be refused.
pub enum Twin {
    /// As this is over HTTP.
    Http {
        method: &'static str,
        path: String,
        body: &'static str,
    },
    /// There is no such endpoint: it is the operator's alone.
    Operator,
    /// Nobody's: only leaders say it, or this build does not know it.
    Nobody,
    /// Anyone's.
    Anyone,
}

pub struct Row {
    pub ask: Ask,
    pub twin: Twin,
    /// Grants it; `$A` is how much.
    pub rule: &'static str,
    /// It can be done only once.
    pub once: bool,
}

pub const HELD: &str = "d0000000-0000-4000-8000-000000000001";
const ENDED: &str = "d0000000-0000-4000-8000-000000000002";
const MADE: &str = "d0000000-0000-4000-8000-000000000003";
pub const QUERY: &str = "e0000000-0000-4000-8000-000000000001";
const NEW_QUERY: &str = "e0000000-0000-4000-8000-000000000002";
const NOBODY: &str = "f0000000-0000-4000-8000-000000000001";
const NEW: &str = "f0000000-0000-4000-8000-000000000002";
const NEW_SECRET: &str = "f0000000-0000-4000-8000-000000000003";
pub const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";
pub const MANAGEMENT: &str = "00000000-0000-0000-0000-000000000001";

/// What is there before anything is asked.
pub const BEFORE: &[(&str, &str, &str)] = &[
    ("PUT", "/v1/kv/hidden", "1"),
    ("PUT", "/v1/kv/m/a", "1"),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web"},
            "Check": {"Name": "up", "Status": "passing", "ServiceID": "web"}}"#,
    ),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node": "n2", "Address": "10.0.0.2", "Service": {"Service": "db"}}"#,
    ),
    (
        "PUT",
        "/v1/coordinate/update",
        r#"{"Node": "n1", "Segment": "", "Coord": {"Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1, "Adjustment": 0, "Height": 0}}"#,
    ),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}"#,
    ),
];

/// The same, with ids that the rows know.
pub fn made() -> Vec<Ask> {
    vec![
        session(SessionVerb::Create, HELD),
        session(SessionVerb::Create, ENDED),
        prepared(QueryVerb::Create, QUERY, "q"),
    ]
}

pub fn http(method: &'static str, path: impl Into<String>, body: &'static str) -> Twin {
    let path = path.into();
    Twin::Http { method, path, body }
}

pub fn get(path: impl Into<String>) -> Twin {
    http("GET", path, "")
}

pub fn row(ask: Ask, twin: Twin, rule: &'static str) -> Row {
    let once = false;
    Row {
        ask,
        twin,
        rule,
        once,
    }
}

fn once(row: Row) -> Row {
    Row { once: true, ..row }
}

fn kv(verb: KvVerb, key: &str) -> Ask {
    let session = match verb {
        KvVerb::Lock | KvVerb::Unlock => HELD,
        _ => "",
    };
    Ask::Command(
        Command::Kv(KvCommand {
            verb,
            key: key.as_bytes(),
            value: b"1",
            flags: 0,
            index: 1,
            session: session.as_bytes(),
        })
        .encode(),
    )
}

/// Writes a key.
pub fn set(key: &str) -> Bytes {
    match kv(KvVerb::Set, key) {
        Ask::Command(command) => command,
        Ask::Read(_) => unreachable!(),
    }
}

/// Makes a token that ends at a time, ns since 1970.
pub fn token(secret: &str, policy: &str, expiration_time: u64) -> Bytes {
    let token = AclToken {
        accessor_id: NOBODY.to_owned(),
        secret_id: secret.to_owned(),
        policies: vec![PolicyLink {
            id: policy.to_owned(),
            name: String::new(),
        }],
        expiration_time,
        ..AclToken::default()
    };
    let set = TokenSet {
        tokens: vec![token],
        create: true,
        ..TokenSet::default()
    };
    RecordOp::AclTokenSet(set).encode()
}

pub fn txn(ops: &[(TxnVerb, &str)]) -> Bytes {
    let ops: Vec<_> = ops
        .iter()
        .map(|(verb, key)| TxnOp {
            verb: *verb,
            key: key.as_bytes(),
            value: if verb.takes(wire::verb::Field::Value) {
                b"1"
            } else {
                b""
            },
            flags: 0,
            index: 0,
            session: b"",
            args: wire::TxnArgs::None,
        })
        .collect();
    Command::Txn(TxnOps::new(&ops)).encode()
}

fn record(op: RecordOp) -> Ask {
    Ask::Command(op.encode())
}

fn session(op: SessionVerb, id: &str) -> Ask {
    let session = Session {
        id: id.to_owned(),
        node: "n1".to_owned(),
        ..Session::default()
    };
    record(RecordOp::Session(SessionRequest { op, session }))
}

fn prepared(op: QueryVerb, id: &str, name: &str) -> Ask {
    let query = Definition {
        id: id.to_owned(),
        name: name.to_owned(),
        service: ServiceQuery {
            service: "web".to_owned(),
            ..ServiceQuery::default()
        },
        ..Definition::default()
    };
    let query = query.record();
    record(RecordOp::PreparedQuery(QueryRequest { op, query }))
}

pub const KEYS: &str = "key_prefix \"m/\" { policy = \"$A\" }";
pub const WEB: &str = "service \"web\" { policy = \"$A\" }";
pub const NODE: &str = "node \"n1\" { policy = \"$A\" }";
pub const BOTH: &str = "node \"n1\" { policy = \"$A\" } service \"web\" { policy = \"$A\" }";
pub const SESSION: &str = "session \"n1\" { policy = \"$A\" }";
pub const NAMED: &str = "query_prefix \"q\" { policy = \"$A\" }";
pub const ACL: &str = "acl = \"$A\"";
pub const OPERATOR: &str = "operator = \"$A\"";

/// Every row.
pub fn rows() -> Vec<Row> {
    let mut all = keys();
    all.extend(commands());
    all.extend(acl_commands());
    all.extend(questions::rows());
    all
}

fn keys() -> Vec<Row> {
    let held = |how: &str| format!("/v1/kv/m/l?{how}={HELD}");
    let set = r#"[{"KV": {"Verb": "set", "Key": "m/a", "Value": "MQ=="}},
        {"KV": {"Verb": "get", "Key": "hidden"}}]"#;
    let ops = [(TxnVerb::Kv(KvVerb::Set), "m/a"), (TxnVerb::Get, "hidden")];
    vec![
        row(kv(KvVerb::Set, "m/a"), http("PUT", "/v1/kv/m/a", "1"), KEYS),
        row(
            kv(KvVerb::Cas, "m/a"),
            http("PUT", "/v1/kv/m/a?cas=1", "1"),
            KEYS,
        ),
        row(
            kv(KvVerb::Lock, "m/l"),
            http("PUT", held("acquire"), "1"),
            KEYS,
        ),
        row(
            kv(KvVerb::Unlock, "m/l"),
            http("PUT", held("release"), "1"),
            KEYS,
        ),
        row(
            kv(KvVerb::Delete, "m/d"),
            http("DELETE", "/v1/kv/m/d", ""),
            KEYS,
        ),
        row(
            kv(KvVerb::DeleteCas, "m/d"),
            http("DELETE", "/v1/kv/m/d?cas=1", ""),
            KEYS,
        ),
        row(
            kv(KvVerb::DeleteTree, "m/t/"),
            http("DELETE", "/v1/kv/m/t/?recurse", ""),
            KEYS,
        ),
        row(Ask::Command(txn(&ops)), http("PUT", "/v1/txn", set), KEYS),
    ]
}

fn commands() -> Vec<Row> {
    let unknown = |kind| {
        let body = b"\x80";
        Ask::Command(Command::Record(RecordCommand { kind, body }).encode())
    };
    let digest = Command::DigestCheck {
        index: Index(1),
        digest: 1,
    };
    let service = Service {
        service: "web".to_owned(),
        ..Service::default()
    };
    let on_node = Service {
        node: "n1".to_owned(),
        id: "web".to_owned(),
        ..service.clone()
    };
    let entry = ConfigEntry {
        kind: "service-defaults".to_owned(),
        name: "web".to_owned(),
        body: JsonText::parse(r#"{"Kind":"service-defaults","Name":"web","Protocol":"http"}"#)
            .expect("JSON"),
        ..ConfigEntry::default()
    };
    let coordinate = Coordinate {
        node: "n1".to_owned(),
        ..Coordinate::default()
    };
    vec![
        row(Ask::Command(digest.encode()), Twin::Nobody, OPERATOR),
        row(
            Ask::Command(Command::Ignorable.encode()),
            Twin::Nobody,
            OPERATOR,
        ),
        row(
            record(RecordOp::Tombstone(Reap::default())),
            Twin::Nobody,
            OPERATOR,
        ),
        row(
            record(RecordOp::LeaseClock(Tick::default())),
            Twin::Nobody,
            OPERATOR,
        ),
        row(
            record(RecordOp::Restore(RestoreStep::Begin { id: "r".into() })),
            Twin::Nobody,
            ACL,
        ),
        row(unknown(RecordKind::Autopilot), Twin::Nobody, OPERATOR),
        row(unknown(RecordKind::SystemMetadata), Twin::Nobody, OPERATOR),
        row(
            record(RecordOp::Register(RegisterRequest {
                datacenter: "dc1".to_owned(),
                node: "n1".to_owned(),
                address: "10.0.0.1".to_owned(),
                service: Some(service),
                ..RegisterRequest::default()
            })),
            http(
                "PUT",
                "/v1/catalog/register",
                r#"{"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web"}}"#,
            ),
            WEB,
        ),
        row(
            record(RecordOp::Deregister(DeregisterRequest {
                node: "n1".to_owned(),
                service_id: "gone".to_owned(),
                ..DeregisterRequest::default()
            })),
            http(
                "PUT",
                "/v1/catalog/deregister",
                r#"{"Node": "n1", "ServiceID": "gone"}"#,
            ),
            NODE,
        ),
        row(
            record(RecordOp::Coordinates(CoordinatesRequest {
                updates: vec![coordinate],
            })),
            http(
                "PUT",
                "/v1/coordinate/update",
                r#"{"Node": "n1", "Segment": "", "Coord": {"Vec": [], "Error": 0, "Adjustment": 0, "Height": 0}}"#,
            ),
            NODE,
        ),
        once(row(
            session(SessionVerb::Create, MADE),
            http(
                "PUT",
                "/v1/session/create",
                r#"{"Node": "n1", "Checks": []}"#,
            ),
            SESSION,
        )),
        row(
            session(SessionVerb::Renew, HELD),
            http("PUT", format!("/v1/session/renew/{HELD}"), ""),
            SESSION,
        ),
        row(
            record(RecordOp::Renewals(Renewals {
                ids: vec![NOBODY.to_owned(), HELD.to_owned()],
            })),
            http("PUT", format!("/v1/session/renew/{HELD}"), ""),
            SESSION,
        ),
        row(
            session(SessionVerb::Destroy, ENDED),
            http("PUT", format!("/v1/session/destroy/{ENDED}"), ""),
            SESSION,
        ),
        once(row(
            prepared(QueryVerb::Create, NEW_QUERY, "q-new"),
            http(
                "POST",
                "/v1/query",
                r#"{"Name": "q-new", "Service": {"Service": "web"}}"#,
            ),
            NAMED,
        )),
        row(
            prepared(QueryVerb::Update, QUERY, "q"),
            http(
                "PUT",
                format!("/v1/query/{QUERY}"),
                r#"{"Name": "q", "Service": {"Service": "web"}}"#,
            ),
            NAMED,
        ),
        row(
            record(RecordOp::Autopilot(AutopilotRequest {
                cas: false,
                config: AutopilotConfig::default(),
            })),
            http("PUT", "/v1/operator/autopilot/configuration", "{}"),
            OPERATOR,
        ),
        row(
            record(RecordOp::ConfigEntry(ConfigRequest {
                op: ConfigVerb::Upsert,
                entry,
            })),
            http(
                "PUT",
                "/v1/config",
                r#"{"Kind": "service-defaults", "Name": "web", "Protocol": "http"}"#,
            ),
            WEB,
        ),
        row(
            record(RecordOp::Txn(MixedTxn {
                ops: vec![MixedOp::Service {
                    verb: CatalogVerb::Set,
                    service: Box::new(on_node),
                }],
            })),
            http(
                "PUT",
                "/v1/txn",
                r#"[{"Service": {"Verb": "set", "Node": "n1", "Service": {"Service": "web", "ID": "web"}}}]"#,
            ),
            BOTH,
        ),
    ]
}

fn acl_commands() -> Vec<Row> {
    let token = AclToken {
        accessor_id: NEW.to_owned(),
        secret_id: NEW_SECRET.to_owned(),
        ..AclToken::default()
    };
    let policy = AclPolicy {
        id: NEW.to_owned(),
        name: "native".to_owned(),
        ..AclPolicy::default()
    };
    let identity = NodeIdentity {
        node_name: "n1".to_owned(),
        datacenter: "dc1".to_owned(),
    };
    let role = AclRole {
        id: NEW.to_owned(),
        name: "native".to_owned(),
        node_identities: vec![identity],
        ..AclRole::default()
    };
    let ids = vec![NOBODY.to_owned()];
    let (create, reset_index) = (true, 0);
    let bootstrap = Bootstrap {
        token: token.clone(),
        reset_index,
    };
    let set = TokenSet {
        tokens: vec![token],
        create,
        ..TokenSet::default()
    };
    let policies = vec![policy];
    let roles = vec![role];
    vec![
        row(record(RecordOp::AclBootstrap(bootstrap)), Twin::Nobody, ACL),
        once(row(
            record(RecordOp::AclTokenSet(set)),
            http("PUT", "/v1/acl/token", "{}"),
            ACL,
        )),
        row(
            record(RecordOp::AclTokenDelete(TokenDelete { ids: ids.clone() })),
            http("DELETE", format!("/v1/acl/token/{NOBODY}"), ""),
            ACL,
        ),
        once(row(
            record(RecordOp::AclPolicySet(PolicySet { policies, create })),
            http("PUT", "/v1/acl/policy", r#"{"Name": "http"}"#),
            ACL,
        )),
        row(
            record(RecordOp::AclPolicyDelete(PolicyDelete { ids: ids.clone() })),
            http("DELETE", format!("/v1/acl/policy/{NOBODY}"), ""),
            ACL,
        ),
        once(row(
            record(RecordOp::AclRoleSet(RoleSet { roles, create })),
            http(
                "PUT",
                "/v1/acl/role",
                r#"{"Name": "http", "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}]}"#,
            ),
            ACL,
        )),
        row(
            record(RecordOp::AclRoleDelete(RoleDelete { ids })),
            http("DELETE", format!("/v1/acl/role/{NOBODY}"), ""),
            ACL,
        ),
    ]
}

/// The part of a response that both protocols return: no freshness metadata, and for a transaction,
/// which rows.
pub fn common(answer: Value) -> Value {
    let row = |row: &Value| match &row["KV"]["Key"] {
        Value::String(key) => key.clone().into(),
        _ => json!(
            row.as_object()
                .map(|row| row.keys().cloned().collect::<Vec<_>>())
        ),
    };
    match &answer {
        Value::Array(all) if all.iter().any(|row| row["Key"].is_string()) => {
            all.iter().map(|row| row["Key"].clone()).collect()
        }
        Value::Object(fields) if fields.contains_key("Results") => match &answer["Results"] {
            Value::Array(rows) => rows.iter().map(row).collect(),
            _ => json!({ "Errors": answer["Errors"] }),
        },
        Value::Object(fields) if fields.contains_key("Usage") => answer["Usage"].clone(),
        // Its durations are texts over HTTP and nanoseconds here.
        Value::Object(fields) if fields.contains_key("MaxTrailingLogs") => {
            fields.keys().cloned().collect()
        }
        Value::Object(fields) if fields.contains_key("Failovers") => answer["Nodes"].clone(),
        Value::Object(fields) if fields.contains_key("Query") => match &answer["Query"]["Executed"]
        {
            Value::Null => answer["Query"].clone(),
            executed => common(executed.clone()),
        },
        _ => answer,
    }
}
