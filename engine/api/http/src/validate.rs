//! Applies the HTTP endpoints' validation to commands from native clients.
//!
//! An endpoint builds its command from a body that it has validated. A native client sends a finished
//! command, so it is checked here by the same rules and with the same error texts. What depends on the state
//! is left to the state machine, which accepts any command in the log.

use curia_config::http_limits::HttpLimits;
use curia_fsm::{
    LogCommand,
    command::Sender,
    queries::{QueryRequest, QueryVerb},
    records::{self, RecordOp},
    sessions::SessionVerb,
    txn_catalog::{MixedOp, MixedTxn},
};
use curia_query::{RecordQuery, prepared::Definition};
use curia_state::records::Session;
use http::StatusCode;
use wire::{Command, Failure, FailureKind, QueryBody, TxnOp};

use crate::{
    endpoints::{
        catalog::{check_copies, check_reserved_meta},
        queries, sessions,
        txn::{check_count, check_service, check_value},
    },
    error::HttpError,
    handler::native::request::{NativeContent, NativeRequest, invalid},
    request::complexity::Complexity,
};

/// Refuses a native request that no client may send, or that no endpoint would produce. Most reads need no `limits`.
pub(crate) fn check_native(
    request: &NativeRequest<'_>,
    limits: impl FnOnce() -> HttpLimits,
) -> Result<(), Failure> {
    match request.content()? {
        NativeContent::Command(command) => check(command, sent_op(request, command)?, &limits()),
        NativeContent::Query(query) => match &query.body {
            QueryBody::Txn(txn) => {
                let command = Command::decode(txn).map_err(|error| invalid(&error))?;
                check(&command, None, &limits())
            }
            QueryBody::Record(question) => match request.record_query(question)? {
                RecordQuery::Txn(txn) => mixed_txn(txn, &limits()).map_err(failure),
                // An archive would pin the state for as long as the client takes to read it.
                RecordQuery::Archive => {
                    let why = "archives are made over HTTP only (GET /v1/snapshot)";
                    Err(Failure::new(FailureKind::Invalid, why))
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        },
    }
}

/// As [`records::check_sent`], which decodes `command` again only if it is not for clients.
fn sent_op<'r, 'f>(
    request: &'r NativeRequest<'f>,
    command: &Command<'f>,
) -> Result<Option<&'r RecordOp>, Failure> {
    match command {
        Command::Kv(_) | Command::Txn(_) => return Ok(None),
        Command::Record(record) => {
            let body = request.record_command(*record)?;
            if let (Sender::Client, LogCommand::Record(op)) = (body.sender(), body) {
                return Ok(Some(op));
            }
        }
        Command::DigestCheck { .. } | Command::Ignorable => {}
    }
    records::check_sent(&request.frame.payload).map_err(|error| invalid(&error))?;
    Ok(None)
}

/// Refuses a command that no endpoint would produce. `op` is the decoded form of a record command.
pub(crate) fn check(
    command: &Command<'_>,
    op: Option<&RecordOp>,
    limits: &HttpLimits,
) -> Result<(), Failure> {
    check_command(command, op, limits).map_err(failure)
}

fn failure(refusal: HttpError) -> Failure {
    let kind = match refusal.status {
        StatusCode::PAYLOAD_TOO_LARGE => FailureKind::TooLarge,
        _ => FailureKind::Invalid,
    };
    Failure::new(kind, refusal.text)
}

fn check_command(
    command: &Command<'_>,
    op: Option<&RecordOp>,
    limits: &HttpLimits,
) -> Result<(), HttpError> {
    let value_max = limits.value_bytes_max;
    match (command, op) {
        (Command::Kv(kv), _) => check_value(kv.key, kv.value, value_max),
        (Command::Txn(ops), _) => {
            check_count(ops.len(), limits.txn_ops_max)?;
            ops.with_dropped_args()
                .try_for_each(|(op, dropped)| key_op(&op, dropped, value_max))
        }
        (_, Some(RecordOp::Txn(txn))) => mixed_txn(txn, limits),
        (_, Some(RecordOp::Register(request))) => {
            check_copies(request).map_err(HttpError::bad)?;
            let mut service = request.service.iter();
            let checked =
                service.try_for_each(|service| check_reserved_meta(&request.node, service));
            checked.map_err(HttpError::bad)
        }
        (_, Some(RecordOp::Session(request))) if request.op == SessionVerb::Create => {
            session(&request.session, limits)
        }
        (_, Some(RecordOp::PreparedQuery(request))) if request.op != QueryVerb::Delete => {
            query(request)
        }
        _ => Ok(()),
    }
}

/// `dropped` names an argument that was lost in decoding `op`.
#[inline]
fn key_op(op: &TxnOp<'_>, dropped: Option<&str>, value_max: usize) -> Result<(), HttpError> {
    if let Some(field) = dropped.or(op.ignored_field()) {
        return Err(ignored(op, field));
    }
    check_value(op.key, op.value, value_max)
}

#[cold]
fn ignored(op: &TxnOp<'_>, field: &str) -> HttpError {
    HttpError::bad(format!(
        "The operation {:?} on key {:?} takes no {field}: leave that out, or use a verb that takes it",
        op.verb,
        String::from_utf8_lossy(op.key)
    ))
}

fn mixed_txn(txn: &MixedTxn, limits: &HttpLimits) -> Result<(), HttpError> {
    check_count(txn.ops.len(), limits.txn_ops_max)?;
    txn.ops.iter().try_for_each(|op| match op {
        MixedOp::Kv(op) => key_op(&op.op(), None, limits.value_bytes_max),
        MixedOp::Service { verb, service } => check_service(*verb, service).map_err(HttpError::bad),
        _ => Ok(()),
    })
}

/// A session has its TTL twice: as the text that clients see, and as the effective milliseconds.
fn session(given: &Session, limits: &HttpLimits) -> Result<(), HttpError> {
    let mut session = Session {
        ttl_ms: 0,
        ..given.clone()
    };
    sessions::validate(&mut session, limits.session_ttl_min)?;
    if session.ttl != given.ttl {
        let why = format!("Session TTL '{}': give days as hours", given.ttl);
        return Err(HttpError::bad(why));
    }
    match session.ttl_ms == given.ttl_ms {
        true => Ok(()),
        false => Err(HttpError::bad(format!(
            "Session TTL '{}' is {} ms, not {}",
            given.ttl, session.ttl_ms, given.ttl_ms
        ))),
    }
}

/// The indexed fields are stored beside the query's body.
fn query(request: &QueryRequest) -> Result<(), HttpError> {
    let given = &request.query;
    // To the scan of the command, this document is one string.
    if let Some(complexity) = Complexity::of_json(given.body.as_str().as_bytes()) {
        complexity.check()?;
    }
    let definition = Definition::of(given)
        .map_err(|error| HttpError::bad(format!("Invalid prepared query: {error}")))?;
    queries::check(&definition)?;
    let meant = definition.record();
    let found_by = [
        (&given.id, &meant.id),
        (&given.name, &meant.name),
        (&given.session, &meant.session),
        (&given.template.kind, &meant.template.kind),
    ];
    match found_by.iter().find(|(given, meant)| given != meant) {
        None => Ok(()),
        Some((given, meant)) => Err(HttpError::bad(format!(
            "Invalid prepared query: its body has '{meant}' but the command has '{given}'"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use curia_fsm::{
        catalog::{CatalogVerb, RegisterRequest},
        records::check_sent,
        sessions::SessionRequest,
    };
    use curia_query::prepared::ServiceQuery;
    use curia_state::records::{Check, JsonText, Service};
    use wire::{KvCommand, KvVerb, TxnOps, TxnVerb};

    use super::*;

    fn checked(command: &[u8]) -> Result<(), String> {
        let (command, op) = check_sent(command).expect("a client may send it");
        let limits = HttpLimits {
            value_bytes_max: 4,
            txn_ops_max: 2,
            session_ttl_min: Duration::from_secs(10),
            ..HttpLimits::default()
        };
        check(&command, op.as_ref(), &limits).map_err(|failure| failure.message)
    }

    /// `limits.kv_max_value_size` applies to native clients too.
    #[test]
    fn values_are_as_long_as_over_http_at_most() {
        for (value, fits) in [(&b"1234"[..], true), (b"12345", false)] {
            let set = KvVerb::Set;
            let kv = KvCommand {
                verb: set,
                key: b"k",
                value,
                flags: 0,
                index: 0,
                session: b"",
            };
            let op = TxnOp {
                value,
                ..TxnOp::new(TxnVerb::Kv(set), b"k")
            };
            let txn = Command::Txn(TxnOps::new(&[op])).encode();
            for command in [Command::Kv(kv).encode(), txn] {
                let checked = checked(&command);
                assert_eq!(checked.is_ok(), fits, "{checked:?}");
                if let Err(why) = checked {
                    assert_eq!(why, "Value for key \"k\" is too large (5 > 4 bytes)");
                }
            }
        }
    }

    #[test]
    fn transactions_have_as_many_operations_as_over_http_at_most() {
        let set = TxnOp::new(TxnVerb::Kv(KvVerb::Set), b"k");
        let txn = |count: usize| checked(&Command::Txn(TxnOps::new(&vec![set; count])).encode());
        assert_eq!(txn(2), Ok(()));
        let said = txn(3).unwrap_err();
        assert_eq!(said, "Transaction contains too many operations (3 > 2)");
    }

    /// A native client cannot create a session whose displayed TTL differs from the effective one, or whose
    /// TTL is below `session_ttl_min`.
    #[test]
    fn sessions_have_the_ttl_that_they_show() {
        let made = |ttl: &str, ttl_ms, behavior: &str| {
            let session = Session {
                id: "11111111-2222-3333-4444-555555555555".into(),
                node: "n1".into(),
                ttl: ttl.into(),
                behavior: behavior.into(),
                ttl_ms,
                ..Session::default()
            };
            let op = SessionVerb::Create;
            checked(&RecordOp::Session(SessionRequest { op, session }).encode())
        };
        assert_eq!(made("", 0, ""), Ok(()));
        assert_eq!(made("10s", 10_000, "delete"), Ok(()));
        for (ttl, ttl_ms, behavior, why) in [
            ("10s", 1, "", "Session TTL '10s' is 10000 ms, not 1"),
            ("", 1, "", "Session TTL '' is 0 ms, not 1"),
            ("1s", 1000, "", "Invalid Session TTL '1000000000'"),
            ("x", 0, "", "Session TTL 'x' invalid"),
            ("", 0, "keep", "Invalid Behavior setting 'keep'"),
        ] {
            let said = made(ttl, ttl_ms, behavior).unwrap_err();
            assert!(said.starts_with(why), "{said}");
        }
    }

    #[test]
    fn reserved_service_meta_is_refused() {
        for (kind, key, fits) in [
            ("", "consul-x", false),
            ("", "consul-wan-federation", false),
            ("mesh-gateway", "consul-x", false),
            ("mesh-gateway", "consul-wan-federation", true),
            ("", "Consul-x", true),
            ("", "consul_x", true),
        ] {
            let service = Service {
                service: "web".into(),
                kind: kind.into(),
                meta: [(key.to_owned(), "1".to_owned())].into(),
                ..Service::default()
            };
            let txn = |verb| {
                let service = Box::new(service.clone());
                let ops = vec![MixedOp::Service { verb, service }];
                RecordOp::Txn(MixedTxn { ops })
            };
            let register = RecordOp::Register(RegisterRequest {
                node: "n".into(),
                service: Some(service.clone()),
                ..RegisterRequest::default()
            });
            for op in [register, txn(CatalogVerb::Set), txn(CatalogVerb::Cas)] {
                assert_eq!(checked(&op.encode()).is_ok(), fits, "{kind} {key}");
            }
            assert_eq!(checked(&txn(CatalogVerb::Delete).encode()), Ok(()));
        }
    }

    #[test]
    fn a_command_builds_no_more_than_a_body_may() {
        let register = RecordOp::Register(RegisterRequest {
            node: "n".repeat(10_000),
            checks: vec![Check::default(); 1000],
            ..RegisterRequest::default()
        });
        let said = checked(&register.encode()).unwrap_err();
        assert!(said.starts_with("Too many checks"), "{said}");
        let mut query = Definition::default().record();
        query.body = JsonText::parse(&format!("[{}0]", "{},".repeat(100_000))).unwrap();
        let op = QueryVerb::Create;
        let create = RecordOp::PreparedQuery(QueryRequest { op, query });
        let said = checked(&create.encode()).unwrap_err();
        assert!(said.contains("too many objects and lists"), "{said}");
    }

    /// A prepared query that cannot be executed is refused from a native client too.
    #[test]
    fn prepared_queries_can_be_executed() {
        let named = |name: &str, service: &str| Definition {
            name: name.into(),
            service: ServiceQuery {
                service: service.into(),
                ..ServiceQuery::default()
            },
            ..Definition::default()
        };
        let sent =
            |op, query| checked(&RecordOp::PreparedQuery(QueryRequest { op, query }).encode());
        assert_eq!(sent(QueryVerb::Create, named("q", "web").record()), Ok(()));
        assert_eq!(sent(QueryVerb::Delete, named("", "").record()), Ok(()));
        let said = sent(QueryVerb::Update, named("q", "").record()).unwrap_err();
        assert!(said.contains("Must provide a Service name"), "{said}");
        let mut other = named("q", "web").record();
        other.name = "p".into();
        let said = sent(QueryVerb::Create, other).unwrap_err();
        assert!(said.contains("'q' but the command has 'p'"), "{said}");
    }
}
