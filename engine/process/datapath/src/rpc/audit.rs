//! Describes the requests of native clients for the audit log: their kind and their key, never a value.

use std::{borrow::Cow, net::SocketAddr};

use curia_gateway::audit::{Audited, AuditedRequest, Protocol};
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
        true => Command::decode(&frame.payload)
            .ok()
            .map(|it| of_command(&it)),
        false => Query::decode(&frame.payload)
            .ok()
            .and_then(|it| of_query(&it.body)),
    };
    let (operation, endpoint) = described.unwrap_or(("Invalid".into(), String::new()));
    let beside = Token::read(&frame.blob).unwrap_or_default();
    let token = [&beside, own].into_iter().find(|token| !token.is_none());
    begin(&AuditedRequest {
        protocol: Protocol::Native,
        token: token.map(Token::expose),
        operation: &operation,
        endpoint: &endpoint,
        remote_addr: &client.map(|it| it.to_string()).unwrap_or_default(),
        ..AuditedRequest::default()
    })
}

/// The operation and the endpoint.
type Described = (Cow<'static, str>, String);

fn of_key(operation: impl Into<Cow<'static, str>>, key: &[u8]) -> Described {
    (
        operation.into(),
        ["kv/", &String::from_utf8_lossy(key)].concat(),
    )
}

fn of_command(command: &Command<'_>) -> Described {
    match command {
        Command::Kv(kv) => of_key(format!("{:?}", kv.verb), kv.key),
        Command::Txn(_) => of_key("Txn", b""),
        Command::Record(record) => (format!("{:?}", record.kind).into(), "records".into()),
        Command::DigestCheck { .. } | Command::Ignorable => ("Internal".into(), String::new()),
    }
}

fn of_query(body: &QueryBody) -> Option<Described> {
    Some(match body {
        QueryBody::KvGet { key } => of_key("Get", key),
        QueryBody::KvList { prefix, .. } => of_key("List", prefix),
        QueryBody::KvKeys { prefix, .. } => of_key("Keys", prefix),
        QueryBody::KvWatch { prefix, .. } => of_key("Watch", prefix),
        QueryBody::Txn(_) => of_key("ReadTxn", b""),
        QueryBody::Status => ("Status".into(), String::new()),
        QueryBody::Record(question) => {
            let operation = match RecordQuery::decode(question).ok()? {
                RecordQuery::Acl(_) => "ReadAcl",
                RecordQuery::Agent(_) | RecordQuery::Catalog(_) => "ReadCatalog",
                RecordQuery::Archive => "ReadArchive",
                RecordQuery::Autopilot => "ReadAutopilot",
                RecordQuery::Txn(_) => "ReadTxn",
                RecordQuery::Config(_) => "ReadConfigEntry",
                RecordQuery::Coordinates(_) => "ReadCoordinates",
                RecordQuery::Queries(_) => "ReadPreparedQuery",
                RecordQuery::Session(_) => "ReadSession",
                RecordQuery::Usage(_) => "ReadUsage",
            };
            (operation.into(), "records".into())
        }
    })
}
