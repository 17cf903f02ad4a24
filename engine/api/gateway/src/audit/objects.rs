//! Names the objects that only a request's body shows: those of a transaction, and of a command on records.
//!
//! An object has names and ids, and never a value, a rule or a secret. What is given as the accessor of a token may be its
//! secret by mistake, so it is shown only after the write has taken effect.

use std::slice;

use curia_fsm::{
    catalog::{CatalogVerb, DeregisterRequest, RegisterRequest},
    config::ConfigVerb,
    login::LoginCommand,
    queries::{QueryRequest, QueryVerb},
    records::RecordOp,
    restore::RestoreStep,
    sessions::{SessionRequest, SessionVerb},
    txn_catalog::MixedOp,
};
use wire::{TxnVerb, limits::TXN_OPS_MAX};

use super::{
    STATUS_ABANDONED,
    text::{HIDDEN, abbreviated, string, text_of},
};

/// Most objects of one event; further ones are counted. No transaction has more.
const OBJECTS_MAX: usize = TXN_OPS_MAX;
/// Bytes of all names of one event. Beyond that each gets an equal share, so that long names cannot displace others.
const NAMES_BYTES_MAX: usize = 64 * 1024;

const ACCESSOR: &str = "accessor_id";
const SET: &str = "set";
const DELETE: &str = "delete";

/// An object, and what a request does with it.
#[derive(Debug)]
pub struct Object {
    kind: &'static str,
    operation: &'static str,
    names: Vec<(&'static str, String)>,
}

impl Object {
    fn new(kind: &'static str, operation: &'static str, names: &[(&'static str, &str)]) -> Self {
        let given = names.iter().filter(|(_, name)| !name.is_empty());
        let names = given.map(|(field, name)| (*field, text_of(name.as_bytes()).into_owned()));
        Self {
            kind,
            operation,
            names: names.collect(),
        }
    }

    /// An ACL object that is written. `kind` is its name in the API's paths, and `id` the accessor of a token.
    pub fn written(kind: &'static str, id: &str, name: &str) -> Self {
        match kind {
            "token" => Self::new(kind, SET, &[(ACCESSOR, id)]),
            _ => Self::new(kind, SET, &[("id", id), ("name", name)]),
        }
    }

    fn deleted(kind: &'static str, id: &str, name: &str) -> Self {
        Self {
            operation: DELETE,
            ..Self::written(kind, id, name)
        }
    }

    /// The key or prefix of a transaction's operation, whose verb has its name in the API.
    pub fn of_key(verb: TxnVerb, key: &[u8]) -> Self {
        Self {
            kind: "kv",
            operation: verb.spec().name,
            names: vec![("key", text_of(key).into_owned())],
        }
    }

    /// The object of any operation of a transaction.
    pub fn of_operation(op: &MixedOp) -> Self {
        let (kind, verb, node, id) = match op {
            MixedOp::Kv(op) => return Self::of_key(op.verb, &op.key),
            MixedOp::Node { verb, node } => ("node", verb, &node.node, &node.id),
            MixedOp::Service { verb, service } => ("service", verb, &service.node, &service.id),
            MixedOp::Check { verb, check } => ("check", verb, &check.node, &check.check_id),
        };
        let operation = match verb {
            CatalogVerb::Get => "get",
            CatalogVerb::Set => SET,
            CatalogVerb::Cas => "cas",
            CatalogVerb::Delete => DELETE,
            CatalogVerb::DeleteCas => "delete-cas",
        };
        Self::new(kind, operation, &[("node", node), ("id", id)])
    }

    /// The objects of a command; none if its kind says all.
    pub fn of_record(op: &RecordOp) -> Vec<Self> {
        let tokens = |tokens: &[curia_state::records::AclToken]| {
            let token = |id: &String| Self::written("token", id, "");
            tokens.iter().map(|it| token(&it.accessor_id)).collect()
        };
        let deleted =
            |kind, ids: &[String]| ids.iter().map(|id| Self::deleted(kind, id, "")).collect();
        match op {
            RecordOp::Txn(txn) => txn.ops.iter().map(Self::of_operation).collect(),
            RecordOp::AclBootstrap(it) => tokens(slice::from_ref(&it.token)),
            RecordOp::AclTokenSet(it) => tokens(&it.tokens),
            RecordOp::AclTokenDelete(it) => deleted("token", &it.ids),
            RecordOp::AclPolicySet(it) => (it.policies.iter())
                .map(|policy| Self::written("policy", &policy.id, &policy.name))
                .collect(),
            RecordOp::AclPolicyDelete(it) => deleted("policy", &it.ids),
            RecordOp::AclRoleSet(it) => (it.roles.iter())
                .map(|role| Self::written("role", &role.id, &role.name))
                .collect(),
            RecordOp::AclRoleDelete(it) => deleted("role", &it.ids),
            RecordOp::Register(request) => Self::of_registration(request),
            RecordOp::Deregister(request) => vec![Self::of_deregistration(request)],
            RecordOp::Coordinates(request) => (request.updates.iter())
                .map(|update| Self::new("coordinate", SET, &[("node", &update.node)]))
                .collect(),
            RecordOp::Session(request) => vec![Self::of_session(request)],
            RecordOp::Renewals(renewals) => (renewals.ids.iter())
                .map(|id| Self::new("session", "renew", &[("id", id)]))
                .collect(),
            RecordOp::ConfigEntry(request) => {
                let operation = match request.op {
                    ConfigVerb::Upsert => SET,
                    ConfigVerb::UpsertCas => "cas",
                    ConfigVerb::Delete => DELETE,
                    ConfigVerb::DeleteCas => "delete-cas",
                };
                let entry = &request.entry;
                let names = [("entry_kind", &*entry.kind), ("name", &entry.name)];
                vec![Self::new("config-entry", operation, &names)]
            }
            RecordOp::PreparedQuery(request) => vec![Self::of_query(request)],
            RecordOp::Restore(step) => {
                let (operation, id) = match step {
                    RestoreStep::Begin { id } => ("begin", id),
                    RestoreStep::Stage { id, .. } => ("stage", id),
                    RestoreStep::Commit { id, .. } => ("commit", id),
                    RestoreStep::Abort { id } => ("abort", id),
                };
                vec![Self::new("restore", operation, &[("id", id)])]
            }
            RecordOp::Autopilot(_) | RecordOp::Tombstone(_) | RecordOp::LeaseClock(_) => Vec::new(),
        }
    }

    fn of_registration(request: &RegisterRequest) -> Vec<Self> {
        let set = |kind, id: &str| Self::new(kind, SET, &[("node", &request.node), ("id", id)]);
        let mut objects = vec![set("node", &request.id)];
        objects.extend(
            request
                .service
                .iter()
                .map(|service| set("service", &service.id)),
        );
        let checks = request.check.iter().chain(&request.checks);
        objects.extend(checks.map(|check| set("check", &check.check_id)));
        objects
    }

    fn of_deregistration(request: &DeregisterRequest) -> Self {
        let (kind, id) = match (&*request.service_id, &*request.check_id) {
            ("", "") => ("node", ""),
            ("", check) => ("check", check),
            (service, _) => ("service", service),
        };
        Self::new(kind, DELETE, &[("node", &request.node), ("id", id)])
    }

    fn of_session(request: &SessionRequest) -> Self {
        let operation = match request.op {
            SessionVerb::Create => "create",
            SessionVerb::Destroy => "destroy",
            SessionVerb::Renew => "renew",
        };
        let session = &request.session;
        Self::new(
            "session",
            operation,
            &[("id", &session.id), ("node", &session.node)],
        )
    }

    fn of_query(request: &QueryRequest) -> Self {
        let operation = match request.op {
            QueryVerb::Create => "create",
            QueryVerb::Update => "update",
            QueryVerb::Delete => DELETE,
        };
        // The whole id permits the query's execution.
        let mut object = Self::new("query", operation, &[("name", &request.query.name)]);
        object.names.push(("id", abbreviated(&request.query.id)));
        object
    }

    /// The auth method or binding rule of a write, or the token that a login creates.
    pub fn of_login(command: &LoginCommand) -> Self {
        match command {
            LoginCommand::SetMethod(method) => Self::written("auth-method", "", &method.name),
            LoginCommand::DeleteMethod(name) => Self::deleted("auth-method", "", name),
            LoginCommand::SetRule { rule, .. } => Self::written("binding-rule", &rule.id, ""),
            LoginCommand::DeleteRule(id) => Self::deleted("binding-rule", id, ""),
            LoginCommand::Login { token, .. } => Self::written("token", &token.accessor_id, ""),
        }
    }
}

/// The fields `objects` and `objects_omitted`, each after a comma; empty without objects.
pub(super) fn json(objects: &[Object], secret: &str, status: u16, has_effect: bool) -> Vec<u8> {
    if objects.is_empty() {
        return Vec::new();
    }
    let (shown, omitted) = objects.split_at(objects.len().min(OBJECTS_MAX));
    let names = || shown.iter().flat_map(|object| &object.names);
    let bytes_max = match names().map(|(_, name)| name.len()).sum() {
        0..=NAMES_BYTES_MAX => NAMES_BYTES_MAX,
        _ => NAMES_BYTES_MAX / names().count(),
    };
    let mut out = Vec::with_capacity(128 * shown.len());
    for object in shown {
        let start = if out.is_empty() {
            r#","objects":["#
        } else {
            ","
        };
        let (kind, operation) = (object.kind, object.operation);
        for part in [
            start,
            r#"{"kind":""#,
            kind,
            r#"","operation":""#,
            operation,
            "\"",
        ] {
            out.extend_from_slice(part.as_bytes());
        }
        // A deletion of several tokens has an effect if one of them exists.
        let is_proven = has_effect && (operation != DELETE || objects.len() == 1);
        for (field, name) in &object.names {
            for part in [",\"", field, "\":"] {
                out.extend_from_slice(part.as_bytes());
            }
            match (*field, status) {
                (ACCESSOR, 200) if is_proven => string(&mut out, name, secret, bytes_max),
                (ACCESSOR, 200 | STATUS_ABANDONED) if has_effect => {
                    string(&mut out, &abbreviated(name), "", bytes_max);
                }
                (ACCESSOR, _) => string(&mut out, HIDDEN, "", bytes_max),
                _ => string(&mut out, name, secret, bytes_max),
            }
        }
        out.push(b'}');
    }
    out.push(b']');
    if !omitted.is_empty() {
        out.extend_from_slice(format!(r#","objects_omitted":{}"#, omitted.len()).as_bytes());
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ID: &str = "8f246b77-f3e1-ff88-5b48-8ec93abf3e05";

    fn rendered(objects: &[Object], status: u16, has_effect: bool) -> Value {
        let fields = super::json(objects, "the-secret", status, has_effect);
        serde_json::from_slice(&[&b"{\"a\":0"[..], &fields, b"}"].concat()).unwrap()
    }

    #[test]
    fn an_accessor_is_shown_only_once_the_write_has_proven_it() {
        for (count, status, has_effect, expected) in [
            (1, 200, true, ID),
            (1, 200, false, HIDDEN),
            (1, 404, true, HIDDEN),
            (1, 500, true, HIDDEN),
            (1, STATUS_ABANDONED, true, "8f246b77<hidden>"),
            (2, 200, true, "8f246b77<hidden>"),
        ] {
            let objects = Vec::from_iter((0..count).map(|_| Object::deleted("token", ID, "")));
            assert_eq!(
                rendered(&objects, status, has_effect)["objects"][0],
                json!({"kind": "token", "operation": "delete", "accessor_id": expected})
            );
        }
    }

    #[test]
    fn objects_max_and_names_bytes_max_bound_an_event_and_padding_hides_no_key() {
        let key = |key: &str| Object::of_key(TxnVerb::Get, key.as_bytes());
        let long = "k".repeat(NAMES_BYTES_MAX);
        assert_eq!(
            rendered(&[key(&long)], 200, true)["objects"][0]["key"],
            long
        );
        let mut objects = Vec::from_iter((1..OBJECTS_MAX).map(|_| key(&long[..1000])));
        objects.extend([key("last/the-secret"), key("omitted")]);
        let event = rendered(&objects, 200, true);
        let share = &long[..NAMES_BYTES_MAX / OBJECTS_MAX];
        assert_eq!(event["objects"][0]["key"], format!("{share}<cut>"));
        assert_eq!(event["objects"][OBJECTS_MAX - 1]["key"], "last/<hidden>");
        assert_eq!(event["objects_omitted"], 1);
    }
}
