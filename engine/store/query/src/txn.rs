//! Builds the `/v1/txn` response for a transaction on records and keys.
//!
//! The result is Consul's complete body: the rows in the order of the operations, each under the name
//! of its kind, or every failure and no rows.

use base64::Engine;
use curia_fsm::{TxnOutcome, TxnRow};
use curia_state::KvRow;
use curia_syntax::durations::print_duration;
use serde::{Deserialize, Serialize};
use wire::{TxnError, TxnErrorCode, limits, texts};

use crate::{
    catalog::{ShownCheck, ShownNode, ShownService},
    json,
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown<'s> {
    results: Option<Vec<ShownRow<'s>>>,
    errors: Option<Vec<ShownError<'s>>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownError<'s> {
    op_index: u32,
    what: &'s str,
}

#[derive(Serialize)]
enum ShownRow<'s> {
    #[serde(rename = "KV")]
    Kv(ShownKey<'s>),
    Node(ShownNode<'s>),
    Service(ShownService<'s>),
    Check(ShownCheck<'s>),
}

/// A key as `GET /v1/kv` shows it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownKey<'s> {
    lock_index: u64,
    key: std::borrow::Cow<'s, str>,
    flags: u64,
    value: Option<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    session: std::borrow::Cow<'s, str>,
    create_index: u64,
    modify_index: u64,
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
}

/// The body.
pub fn result(outcome: &TxnOutcome) -> Vec<u8> {
    if !outcome.errors.is_empty() {
        return failed(&outcome.errors);
    }
    json(&Shown {
        results: Some(outcome.rows().iter().map(row).collect()),
        errors: None,
    })
}

/// The body of a transaction that failed.
pub fn failed(errors: &[TxnError]) -> Vec<u8> {
    let errors = errors.iter().map(|error| ShownError {
        op_index: error.op,
        what: &error.what,
    });
    json(&Shown {
        results: None,
        errors: Some(errors.collect()),
    })
}

/// The errors in the body of a transaction that failed. The body is Consul's, so their texts give their codes.
pub fn errors_of(body: &[u8]) -> Option<Vec<TxnError>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Failed {
        errors: Vec<FailedOp>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct FailedOp {
        op_index: u32,
        what: String,
    }
    let Failed { errors } = serde_json::from_slice(body).ok()?;
    let with_code = |FailedOp { op_index: op, what }| TxnError {
        op,
        code: code_of(&what),
        what,
    };
    Some(errors.into_iter().map(with_code).collect())
}

fn code_of(what: &str) -> TxnErrorCode {
    if what.len() + char::MAX_LEN_UTF8 <= limits::MESSAGE_BYTES_MAX {
        return TxnErrorCode::of_text(what);
    }
    // A truncated text ends in a user's key, which must not decide the code.
    TxnErrorCode::of_text(&format!("{what}…"))
}

/// A key's remaining time to live as its row shows it, such as `29.5s`.
pub fn ttl_text(ttl_ms: u64) -> String {
    print_duration(i64::try_from(ttl_ms.saturating_mul(1_000_000)).unwrap_or(i64::MAX))
}

/// Whether a body is of a transaction that failed.
pub fn is_failure(body: &[u8]) -> bool {
    body.starts_with(texts::FAILED_TXN)
}

fn row(row: &TxnRow) -> ShownRow<'_> {
    match row {
        TxnRow::Kv {
            row,
            with_value,
            ttl_ms,
        } => ShownRow::Kv(key(row, *with_value, *ttl_ms)),
        TxnRow::Node(node) => ShownRow::Node(ShownNode::new(node)),
        TxnRow::Service(service) => ShownRow::Service(ShownService::in_txn(service)),
        TxnRow::Check(check) => ShownRow::Check(ShownCheck::in_txn(check)),
    }
}

fn key(row: &KvRow, with_value: bool, ttl_ms: u64) -> ShownKey<'_> {
    let shown = with_value && !row.value().is_empty();
    ShownKey {
        lock_index: row.lock_index(),
        key: String::from_utf8_lossy(row.key()),
        flags: row.flags(),
        value: shown.then(|| base64::engine::general_purpose::STANDARD.encode(row.value())),
        session: String::from_utf8_lossy(row.session()),
        create_index: row.create_index().0,
        modify_index: row.modify_index().0,
        ttl: (ttl_ms != 0).then(|| ttl_text(ttl_ms)),
    }
}

#[cfg(test)]
mod tests {
    use curia_fsm::{
        Fsm, Outcome,
        catalog::CatalogVerb,
        records::RecordOp,
        txn_catalog::{MixedOp, MixedTxn},
    };
    use curia_state::records::{Check, Node, Service};
    use wire::{Index, Term};

    use super::*;

    /// Missing tags are `null`, as in Consul 1.8.7. With `[]`, the check that Go's client finds in the
    /// result would differ from the one that it registered.
    #[test]
    fn tags_that_nobody_gave_are_null() {
        let verb = CatalogVerb::Set;
        let node = Box::new(Node {
            node: "n".into(),
            address: "10.0.0.1".into(),
            ..Node::default()
        });
        let service = Box::new(Service {
            node: "n".into(),
            id: "web".into(),
            service: "web".into(),
            ..Service::default()
        });
        let check = Box::new(Check {
            node: "n".into(),
            check_id: "c".into(),
            status: "passing".into(),
            ..Check::default()
        });
        let ops = vec![
            MixedOp::Node { verb, node },
            MixedOp::Service { verb, service },
            MixedOp::Check { verb, check },
        ];
        let command = RecordOp::Txn(MixedTxn { ops }).encode();
        let (mut fsm, mut outcomes) = (Fsm::new(), Vec::new());
        fsm.apply_run(&[(Index(1), Term(1), command)], &mut outcomes)
            .expect("a known command");
        let Outcome::Mixed(outcome) = outcomes.remove(0) else {
            panic!("no transaction");
        };
        let text = String::from_utf8(result(&outcome)).expect("JSON is text");
        for shown in [
            r#""Service":"web","Tags":null,"#,
            r#""ServiceName":"","ServiceTags":null,"#,
        ] {
            assert!(text.contains(shown), "{text}");
        }
    }

    /// The fields came in the order of the alphabet once, and a failure was answered as a success:
    /// its body did not begin as one.
    #[test]
    fn a_failure_is_known_by_its_body() {
        let mut outcome = TxnOutcome::default();
        assert_eq!(result(&outcome), br#"{"Results":[],"Errors":null}"#);
        assert!(!is_failure(&result(&outcome)));
        let what = "key \"a\" doesn't exist".to_owned();
        outcome.errors.push(TxnError {
            op: 1,
            what,
            code: TxnErrorCode::NotFound,
        });
        let failed = result(&outcome);
        let text = r#"{"Results":null,"Errors":[{"OpIndex":1,"What":"key \"a\" doesn't exist"}]}"#;
        assert_eq!(failed, text.as_bytes());
        assert!(is_failure(&failed));
        assert_eq!(errors_of(&failed), Some(outcome.errors));
    }

    fn run(fsm: &mut Fsm, ops: Vec<MixedOp>) -> TxnOutcome {
        let index = Index(fsm.applied().0.0 + 1);
        let bytes = RecordOp::Txn(MixedTxn { ops }).encode();
        let mut outcomes = Vec::new();
        fsm.apply_run(&[(index, Term(1), bytes)], &mut outcomes)
            .expect("a known command");
        match outcomes.remove(0) {
            Outcome::Mixed(outcome) => *outcome,
            other => panic!("no transaction: {other:?}"),
        }
    }

    /// Errors quote the state, of which a part may be as long as a record. Without a limit, a reply
    /// with many such errors exceeds a frame, which stops the server that sends it.
    #[test]
    fn what_errors_quote_is_bounded() {
        let mut fsm = Fsm::new();
        let named = |id: u8, address: &str| {
            let node = Box::new(Node {
                id: wire::Uuid([id; 16]).to_string(),
                node: "n".into(),
                address: address.into(),
                ..Node::default()
            });
            let verb = CatalogVerb::Set;
            MixedOp::Node { verb, node }
        };
        let alive = MixedOp::Check {
            verb: CatalogVerb::Set,
            check: Box::new(Check {
                node: "n".into(),
                check_id: "serfHealth".into(),
                status: "passing".into(),
                ..Check::default()
            }),
        };
        let long = "\u{1}\u{e4}".repeat(10_000);
        assert_eq!(run(&mut fsm, vec![named(1, &long), alive]).errors, []);
        let failed = run(&mut fsm, vec![named(2, "x"); limits::TXN_OPS_MAX]);
        assert_eq!(failed.errors.len(), limits::TXN_OPS_MAX);
        let document = result(&failed);
        assert!(document.len() < limits::FRAME_BYTES_MAX);
    }
}
