//! Describes the requests of native clients for the audit log: their kind and their objects, never a value.

use std::borrow::Cow;

use curia_fsm::{LogCommand, records::RecordOp, sessions::SessionVerb};
use curia_gateway::{
    audit::{Audited, AuditedRequest, Object, Protocol, text_of},
    auth::has_secrets,
};
use curia_query::RecordQuery;
use wire::{Command, KvVerb, Query, QueryBody, RecordKind, TxnOps};

use super::request::{NativeContent, NativeRequest};
use crate::handler::admit::BeginAudit;

/// Describes a request to `begin`.
pub(super) fn describe(
    request: &NativeRequest<'_>,
    address: &str,
    begin: BeginAudit<'_>,
) -> Audited {
    let described = match request.content() {
        Ok(NativeContent::Command(command)) => Some(of_command(request, command)),
        Ok(NativeContent::Query(query)) => of_query(request, &query.body),
        Err(_) => None,
    };
    let (operation, endpoint, objects) = described.unwrap_or_else(|| bare("Invalid"));
    let audited = begin(&AuditedRequest {
        protocol: Protocol::Native,
        token: request.token().unwrap_or(request.connection_token),
        operation: &operation,
        is_renewal: is_renewal(request),
        needs_no_rule: needs_no_rule(request),
        endpoint: &endpoint,
        remote_addr: address,
        ..AuditedRequest::default()
    });
    audited.name(objects);
    audited
}

/// Whether its result may have the secrets of others.
pub(super) fn reveals_secrets(request: &NativeRequest<'_>) -> bool {
    match request.content() {
        Ok(NativeContent::Query(Query {
            body: QueryBody::Record(question),
            ..
        })) => request.record_query(question).is_ok_and(has_secrets),
        _ => false,
    }
}

fn needs_no_rule(request: &NativeRequest<'_>) -> bool {
    let Ok(NativeContent::Command(Command::Record(record))) = request.content() else {
        return false;
    };
    matches!(
        record.kind,
        RecordKind::AclBootstrap | RecordKind::PreparedQuery
    )
}

fn is_renewal(request: &NativeRequest<'_>) -> bool {
    let Ok(NativeContent::Command(Command::Record(record))) = request.content() else {
        return false;
    };
    match request.record_command(*record) {
        Ok(LogCommand::Record(RecordOp::Session(request))) => request.op == SessionVerb::Renew,
        command => matches!(command, Ok(LogCommand::Record(RecordOp::Renewals(_)))),
    }
}

/// The operation, the endpoint and the objects.
type Described = (Cow<'static, str>, String, Vec<Object>);

fn bare(operation: &'static str) -> Described {
    (operation.into(), String::new(), Vec::new())
}

fn of_key(operation: &'static str, key: &[u8]) -> Described {
    let key = text_of(key);
    let mut endpoint = String::with_capacity("kv/".len() + key.len());
    endpoint.push_str("kv/");
    endpoint.push_str(&key);
    (operation.into(), endpoint, Vec::new())
}

/// The endpoint has the key if there is only one, as for a counter, an append or a put with a TTL.
fn of_txn(operation: &'static str, ops: &TxnOps<'_>) -> Described {
    let mut keys = ops.iter().map(|op| op.key);
    let only = keys.next().filter(|first| keys.all(|key| key == *first));
    let (operation, endpoint, _) = of_key(operation, only.unwrap_or_default());
    let objects = ops.iter().map(|op| Object::of_key(op.verb, op.key));
    (operation, endpoint, objects.collect())
}

fn name_of(verb: KvVerb) -> &'static str {
    match verb {
        KvVerb::Set => "Set",
        KvVerb::Delete => "Delete",
        KvVerb::DeleteCas => "DeleteCas",
        KvVerb::DeleteTree => "DeleteTree",
        KvVerb::Cas => "Cas",
        KvVerb::Lock => "Lock",
        KvVerb::Unlock => "Unlock",
    }
}

fn of_command<'f>(request: &NativeRequest<'f>, command: &Command<'f>) -> Described {
    match command {
        Command::Kv(kv) => of_key(name_of(kv.verb), kv.key),
        Command::Txn(ops) => of_txn("Txn", ops),
        Command::Record(record) => {
            let objects = match request.record_command(*record) {
                Ok(LogCommand::Record(op)) => Object::of_record(op),
                Ok(LogCommand::Login(command)) => vec![Object::of_login(command)],
                _ => Vec::new(),
            };
            (
                format!("{:?}", record.kind).into(),
                "records".into(),
                objects,
            )
        }
        Command::DigestCheck { .. } | Command::Ignorable => bare("Internal"),
    }
}

fn of_query(request: &NativeRequest<'_>, body: &QueryBody) -> Option<Described> {
    Some(match body {
        QueryBody::KvGet { key } => of_key("Get", key),
        QueryBody::KvList { prefix, .. } => of_key("List", prefix),
        QueryBody::KvKeys { prefix, .. } => of_key("Keys", prefix),
        QueryBody::KvRange(range) => match range.select {
            wire::Select::Rows => of_key("List", &range.prefix),
            wire::Select::Names => of_key("Keys", &range.prefix),
            wire::Select::Count => of_key("Count", &range.prefix),
        },
        QueryBody::KvWatch { prefix, .. } => of_key("Watch", prefix),
        QueryBody::Txn(txn) => match Command::decode(txn) {
            Ok(Command::Txn(ops)) => of_txn("ReadTxn", &ops),
            _ => return None,
        },
        QueryBody::Status => bare("Status"),
        QueryBody::Record(question) => {
            let mut objects = Vec::new();
            let operation = match request.record_query(question).ok()? {
                RecordQuery::Acl(_) => "ReadAcl",
                RecordQuery::Agent(_) | RecordQuery::Catalog(_) => "ReadCatalog",
                RecordQuery::Archive => "ReadArchive",
                RecordQuery::Autopilot => "ReadAutopilot",
                RecordQuery::Txn(txn) => {
                    objects.extend(txn.ops.iter().map(Object::of_operation));
                    "ReadTxn"
                }
                RecordQuery::Config(_) => "ReadConfigEntry",
                RecordQuery::Coordinates(_) => "ReadCoordinates",
                RecordQuery::Queries(_) => "ReadPreparedQuery",
                RecordQuery::Session(_) => "ReadSession",
                RecordQuery::Usage(_) => "ReadUsage",
            };
            (operation.into(), "records".into(), objects)
        }
    })
}
