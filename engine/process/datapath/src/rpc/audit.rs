//! Describes the requests of native clients for the audit log: their kind and their objects, never a value.

use std::{borrow::Cow, net::SocketAddr};

use curia_fsm::LogCommand;
use curia_gateway::audit::{Audited, AuditedRequest, Object, Protocol, text_of};
use curia_http::BeginAudit;
use curia_query::RecordQuery;
use wire::{Command, Frame, FrameKind, Query, QueryBody, Token};

/// Describes a request to `begin`. `own` is the connection's token.
pub(super) fn describe(
    frame: &Frame,
    own: &Token,
    client: Option<SocketAddr>,
    begin: BeginAudit<'_>,
) -> Audited {
    let described = match frame.kind == FrameKind::Propose {
        true => Command::decode(&frame.payload).ok().map(of_command),
        false => Query::decode(&frame.payload)
            .ok()
            .and_then(|it| of_query(&it.body)),
    };
    let (operation, endpoint, objects) = described.unwrap_or_else(|| bare("Invalid"));
    let beside = Token::read(&frame.blob).unwrap_or_default();
    let token = [&beside, own].into_iter().find(|token| !token.is_none());
    let audited = begin(&AuditedRequest {
        protocol: Protocol::Native,
        token: token.map(Token::expose),
        operation: &operation,
        endpoint: &endpoint,
        remote_addr: &client.map(|it| it.to_string()).unwrap_or_default(),
        ..AuditedRequest::default()
    });
    audited.name(objects);
    audited
}

/// The operation, the endpoint and the objects.
type Described = (Cow<'static, str>, String, Vec<Object>);

fn bare(operation: &'static str) -> Described {
    (operation.into(), String::new(), Vec::new())
}

fn of_key(operation: impl Into<Cow<'static, str>>, key: &[u8]) -> Described {
    (
        operation.into(),
        ["kv/", &text_of(key)].concat(),
        Vec::new(),
    )
}

fn of_txn(operation: &'static str, command: Command<'_>) -> Described {
    (operation.into(), "kv/".into(), objects(command))
}

fn objects(command: Command<'_>) -> Vec<Object> {
    match LogCommand::of(command) {
        Ok(LogCommand::KvTxn(ops)) => ops
            .iter()
            .map(|op| Object::of_key(op.verb, op.key))
            .collect(),
        Ok(LogCommand::Record(op)) => Object::of_record(&op),
        _ => Vec::new(),
    }
}

fn of_command(command: Command<'_>) -> Described {
    match command {
        Command::Kv(kv) => of_key(format!("{:?}", kv.verb), kv.key),
        Command::Txn(_) => of_txn("Txn", command),
        Command::Record(record) => (
            format!("{:?}", record.kind).into(),
            "records".into(),
            objects(command),
        ),
        Command::DigestCheck { .. } | Command::Ignorable => bare("Internal"),
    }
}

fn of_query(body: &QueryBody) -> Option<Described> {
    Some(match body {
        QueryBody::KvGet { key } => of_key("Get", key),
        QueryBody::KvList { prefix, .. } => of_key("List", prefix),
        QueryBody::KvKeys { prefix, .. } => of_key("Keys", prefix),
        QueryBody::KvWatch { prefix, .. } => of_key("Watch", prefix),
        QueryBody::Txn(txn) => of_txn("ReadTxn", Command::decode(txn).ok()?),
        QueryBody::Status => bare("Status"),
        QueryBody::Record(question) => {
            let mut objects = Vec::new();
            let operation = match RecordQuery::decode(question).ok()? {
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
