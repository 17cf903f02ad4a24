//! Turns a `PUT /v1/txn` with node, service or check operations into a command.
//!
//! Each kind has Consul's JSON, with field names in any case. As for keys, an error that does not depend on
//! the state (an unknown verb) fails the transaction before it is proposed.

use std::collections::BTreeMap;

use bytes::Bytes;
use curia_fsm::{
    catalog::CatalogVerb,
    records::RecordOp,
    txn_catalog::{MixedOp, MixedTxn},
};
use curia_gateway::{
    AnswerBody, Gateway, ServerRequests, audit::Effect, deletions::Deletions, metrics::Timed,
    rate_limit::Rated,
};
use curia_query::{
    RecordQuery,
    txn::{errors_of, is_failure},
};
use curia_state::records::{Node, Service};
use http::StatusCode;
use serde::Deserialize;
use serde_json::value::RawValue;
use wire::QueryBody;

use super::{Level, check_length};
use crate::{
    auth::{self, Filtered, Narrowed, Principal},
    endpoints::catalog::{CheckBody, LocalityBody, ServiceBody, check_reserved_meta, stored_meta},
    error::HttpError,
    handler::{rate_limit, request::Request},
    request::{lenient_json, params::Freshness, reads, tenant},
    response::{
        json,
        json::Style,
        reply::{Content, Meta, Reply},
    },
};

/// One operation, or Consul's error text for it.
pub(crate) type Parsed = Result<MixedOp, String>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeItem {
    verb: String,
    node: NodeBody,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeBody {
    id: String,
    node: String,
    address: String,
    datacenter: String,
    taggedaddresses: BTreeMap<String, String>,
    meta: BTreeMap<String, String>,
    locality: Option<LocalityBody>,
    modifyindex: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServiceItem {
    verb: String,
    node: String,
    service: ServiceBody,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct CheckItem {
    verb: String,
    check: CheckBody,
}

fn read<T: serde::de::DeserializeOwned>(raw: &RawValue) -> Result<T, HttpError> {
    tenant::only_in(raw.get().as_bytes())?;
    lenient_json::from_slice(raw.get().as_bytes())
        .map_err(|error| HttpError::bad(format!("Failed to parse body: {error}")))
}

/// Consul's verbs of nodes, services and checks.
fn verb(kind: &str, verb: &str) -> Result<CatalogVerb, String> {
    Ok(match verb {
        "get" => CatalogVerb::Get,
        "set" => CatalogVerb::Set,
        "cas" => CatalogVerb::Cas,
        "delete" => CatalogVerb::Delete,
        "delete-cas" => CatalogVerb::DeleteCas,
        other => return Err(format!("unknown {kind} operation: {other}")),
    })
}

pub(crate) fn node(raw: &RawValue, datacenter: &str) -> Result<Parsed, HttpError> {
    let NodeItem {
        verb: name,
        node: body,
    } = read(raw)?;
    let mut node = Node {
        id: body.id,
        node: body.node,
        address: body.address,
        datacenter: match body.datacenter {
            given if given.is_empty() => datacenter.to_owned(),
            given => given,
        },
        tagged_addresses: body.taggedaddresses,
        modify_index: body.modifyindex,
        ..Node::default()
    };
    Ok(verb("Node", &name).and_then(|verb| {
        // `get` also accepts an id; the other verbs need the name.
        if node.node.is_empty() && verb != CatalogVerb::Get {
            return Err("Must provide node".to_owned());
        }
        node.meta = stored_meta("Node", body.meta, body.locality)?;
        let node = Box::new(node);
        Ok(MixedOp::Node { verb, node })
    }))
}

pub(crate) fn service(raw: &RawValue) -> Result<Parsed, HttpError> {
    let ServiceItem {
        verb: name,
        node,
        service: body,
    } = read(raw)?;
    Ok(verb("Service", &name).and_then(|verb| {
        let mut service = body.record()?;
        service.node = node;
        // The id defaults to the name, as in a registration.
        if service.id.is_empty() && verb != CatalogVerb::Get {
            service.id.clone_from(&service.service);
        }
        check_service(verb, &service)?;
        let service = Box::new(service);
        Ok(MixedOp::Service { verb, service })
    }))
}

/// Whether an operation on a service may be proposed. Only what is written is checked, so that a stored
/// service can be deleted with the fields that were read.
pub(crate) fn check_service(verb: CatalogVerb, service: &Service) -> Result<(), String> {
    match verb {
        CatalogVerb::Set | CatalogVerb::Cas => check_reserved_meta(&service.node, service),
        CatalogVerb::Get | CatalogVerb::Delete | CatalogVerb::DeleteCas => Ok(()),
    }
}

pub(crate) fn check(raw: &RawValue) -> Result<Parsed, HttpError> {
    let CheckItem {
        verb: name,
        check: body,
    } = read(raw)?;
    let mut check = body.record();
    Ok(verb("Check", &name).map(|verb| {
        if check.check_id.is_empty() && verb != CatalogVerb::Get {
            check.check_id.clone_from(&check.name);
        }
        MixedOp::Check {
            verb,
            check: Box::new(check),
        }
    }))
}

/// Commits a transaction, or runs a read-only one as a query.
pub(crate) async fn put<G: Gateway>(
    request: &Request<'_, G>,
    principal: &Principal,
    freshness: Freshness,
    txn: MixedTxn,
    narrowed: Option<&Narrowed>,
    style: Style,
) -> Result<Reply<G::Rows>, HttpError> {
    let context = request.context;
    let ops = narrowed.map_or(txn, Narrowed::mixed);
    rate_limit::take(context, Rated::of_txn(ops.reads_only()))?;
    if ops.reads_only() {
        let question = QueryBody::Record(RecordQuery::Txn(ops).encode());
        let answer = reads::fresh(&context.gateway, freshness, question).await?;
        let meta = Meta::of(&answer);
        let AnswerBody::Document(document) = answer.body else {
            return Err(HttpError::internal(
                "internal error: no document for a transaction",
            ));
        };
        let (document, is_filtered) = seen(principal, narrowed, document.whole().await?)?;
        let document = Level::new(&meta, freshness.mode).after(&document);
        return Ok(reply(document, style).meta(meta).filtered(is_filtered));
    }
    let _stopwatch = context.meter.begin(Timed::TxnApply);
    let mut deletions = Deletions::of_mixed(&ops.ops, || request.connection.client_ip());
    let command = RecordOp::Txn(ops).encode();
    check_length(&command)?;
    let server = context.gateway.server()?;
    deletions.begin(&context.info.events, principal.accessor());
    let applied = server.record_with_answer(command).await;
    deletions.finish(|| applied.as_ref().map(|(_, it)| !is_failure(it)));
    let (index, document) = applied?;
    request
        .admitted
        .note(Effect::of(!is_failure(&document), index.0));
    let (document, is_filtered) = seen(principal, narrowed, document)?;
    let reply = reply(document, style).filtered(is_filtered);
    Ok(match reply.status {
        StatusCode::OK => reply.index(index.0),
        _ => reply,
    })
}

/// What the caller may see of a result, and whether the response says that it was filtered.
fn seen(
    principal: &Principal,
    narrowed: Option<&Narrowed>,
    document: Bytes,
) -> Result<(Bytes, bool), HttpError> {
    if principal.is_anyone() {
        return Ok((document, false));
    }
    let Filtered { json, filtered } = auth::filter_results(principal, narrowed, document)?;
    Ok((json, filtered))
}

fn reply<R: curia_gateway::RowStream>(document: Bytes, style: Style) -> Reply<R> {
    let errors = is_failure(&document).then(|| errors_of(&document).unwrap_or_default());
    let reply = Reply::json(Content::Whole(json::styled(document, style)));
    match errors {
        Some(errors) => reply.failed_txn(&errors),
        None => reply,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(text: &str) -> Box<RawValue> {
        RawValue::from_string(text.to_owned()).unwrap()
    }

    #[test]
    fn operations_are_read_in_consuls_json_and_any_case() {
        let text = r#"{"Verb":"cas","Node":{"Node":"n","address":"10.0.0.1","ModifyIndex":7,"Meta":{"K":"v"}}}"#;
        let Ok(Ok(MixedOp::Node { verb, node: read })) = node(&raw(text), "dc1") else {
            panic!("a node");
        };
        assert_eq!(
            (verb, &*read.node, read.modify_index),
            (CatalogVerb::Cas, "n", 7)
        );
        assert_eq!((&*read.datacenter, &*read.meta["K"]), ("dc1", "v"));
        let text = r#"{"verb":"set","Node":"n","Service":{"ID":"web","Service":"web","Port":80}}"#;
        let Ok(Ok(MixedOp::Service { service: read, .. })) = service(&raw(text)) else {
            panic!("a service");
        };
        assert_eq!((&*read.node, &*read.id, read.port), ("n", "web", 80));
        let text = r#"{"Verb":"delete-cas","Check":{"Node":"n","CheckID":"c","ModifyIndex":3}}"#;
        let Ok(Ok(MixedOp::Check { check: read, .. })) = check(&raw(text)) else {
            panic!("a check");
        };
        assert_eq!((&*read.check_id, read.modify_index), ("c", 3));
        let bad = service(&raw(r#"{"Verb":"lock"}"#)).unwrap();
        assert_eq!(bad, Err("unknown Service operation: lock".to_owned()));
        let bad = check(&raw(r#"{"Verb":1}"#)).unwrap_err();
        assert!(bad.text.starts_with("Failed to parse body: "));
    }

    #[test]
    fn a_node_keeps_its_locality() {
        let text = r#"{"Verb":"set","Node":{"Node":"n","Locality":{"Region":"eu"}}}"#;
        let Ok(Ok(MixedOp::Node { node: read, .. })) = node(&raw(text), "dc1") else {
            panic!("a node");
        };
        assert_eq!(curia_state::locality::of(&read.meta).unwrap().region, "eu");
    }

    /// Deleting a node by its id alone is rejected, not acknowledged without effect.
    #[test]
    fn a_node_is_changed_by_its_name() {
        let by_id = |verb: &str| {
            let text = format!(r#"{{"Verb":"{verb}","Node":{{"ID":"x"}}}}"#);
            node(&raw(&text), "dc1").unwrap()
        };
        assert!(by_id("get").is_ok());
        for verb in ["set", "cas", "delete", "delete-cas"] {
            assert_eq!(by_id(verb), Err("Must provide node".to_owned()), "{verb}");
        }
    }

    /// The id defaults to the name before the row is looked up, so `delete` and `cas` by name find the row.
    #[test]
    fn a_service_or_check_is_known_by_its_name_where_it_has_no_id() {
        for (verb, id) in [("cas", "web"), ("delete", "web"), ("get", "")] {
            let text = format!(r#"{{"Verb":"{verb}","Node":"n","Service":{{"Service":"web"}}}}"#);
            let Ok(Ok(MixedOp::Service { service: read, .. })) = service(&raw(&text)) else {
                panic!("a service");
            };
            assert_eq!(read.id, id, "{verb}");
            let text = format!(r#"{{"Verb":"{verb}","Check":{{"Node":"n","Name":"web"}}}}"#);
            let Ok(Ok(MixedOp::Check { check: read, .. })) = check(&raw(&text)) else {
                panic!("a check");
            };
            assert_eq!(read.check_id, id, "{verb}");
        }
    }

    #[test]
    fn a_result_that_was_read_says_how_fresh_it_is() {
        let meta = Meta {
            index: 9,
            known_leader: true,
            last_contact_ms: 0,
        };
        let level = Level::new(&meta, wire::ReadMode::Stale);
        let document = Bytes::from_static(br#"{"Results":[],"Errors":null}"#);
        let read: serde_json::Value = serde_json::from_slice(&level.after(&document)).unwrap();
        assert_eq!(
            (&read["Index"], &read["ConsistencyLevel"]),
            (&9.into(), &"stale".into())
        );
        let failure = Bytes::from_static(br#"{"Results":null,"Errors":[]}"#);
        assert!(is_failure(&level.after(&failure)));
    }
}
