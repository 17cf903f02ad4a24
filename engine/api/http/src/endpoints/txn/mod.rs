//! `PUT /v1/txn`: turns a list of operations into a transaction, and its result into a response.
//!
//! An error in the request as a whole is a 400 or 413. Errors in single operations are a 409 that names each
//! of them, and nothing is changed. A read-only transaction does not enter the log; it honours `stale` and
//! `consistent` and reports how fresh its result is, also when it fails.

mod audit;
mod key_op;
mod results;
mod txn_catalog;
mod value;

use std::borrow::Cow;

pub(crate) use audit::name_forwarded;
use bytes::Bytes;
use curia_fsm::txn_catalog::{KvOp, MixedOp, MixedTxn};
use curia_gateway::{
    AnswerBody, Gateway, ServerRequests, audit::Effect, deletions::Deletions, metrics::Timed,
    rate_limit::Rated,
};
use http::StatusCode;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
pub(crate) use txn_catalog::check_service;
use value::KvValue;
use wire::{
    Command, QueryBody, ReadMode, TxnError, TxnOp, TxnOps, TxnVerb, limits::COMMAND_BYTES_MAX,
};

use crate::{
    auth,
    auth::{Narrowed, Principal},
    error::HttpError,
    handler::{
        context::Context,
        datacenters, rate_limit,
        request::{Outcome, Request},
    },
    request::{
        body::{BodyLimit, Upload},
        complexity::Complexity,
        json_text, lenient_json,
        params::Params,
        reads,
    },
    response::{
        json::{Style, document},
        reply::{Content, Meta, Reply, level},
    },
};

/// One element of the list. Exactly one kind is given.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct Item<'a> {
    #[serde(alias = "kv", alias = "Kv", rename = "KV", borrow)]
    kv: Option<KvItem<'a>>,
    #[serde(alias = "node", borrow)]
    node: Option<&'a RawValue>,
    #[serde(alias = "service", borrow)]
    service: Option<&'a RawValue>,
    #[serde(alias = "check", borrow)]
    check: Option<&'a RawValue>,
}

/// The aliases and the handling of `null` keep common clients off the slower path of [`parse`].
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase", default)]
#[derive(Default)]
struct KvItem<'a> {
    #[serde(alias = "verb", borrow, deserialize_with = "text")]
    verb: Cow<'a, str>,
    #[serde(alias = "key", borrow, deserialize_with = "text")]
    key: Cow<'a, str>,
    #[serde(alias = "value", borrow)]
    value: Option<KvValue<'a>>,
    #[serde(alias = "flags", deserialize_with = "number")]
    flags: u64,
    #[serde(alias = "index", deserialize_with = "number")]
    index: u64,
    #[serde(alias = "session", borrow, deserialize_with = "text")]
    session: Cow<'a, str>,
    /// Only the default namespace and partition exist, but clients send both fields.
    #[serde(alias = "namespace", borrow, deserialize_with = "text")]
    namespace: Cow<'a, str>,
    #[serde(alias = "partition", borrow, deserialize_with = "text")]
    partition: Cow<'a, str>,
    /// This field and the later ones are those that Consul lacks.
    #[serde(rename = "TTL", alias = "ttl", borrow, deserialize_with = "text")]
    ttl: Cow<'a, str>,
    delta: Option<i64>,
    min: Option<i64>,
    max: Option<i64>,
    #[serde(borrow, deserialize_with = "text")]
    start: Cow<'a, str>,
    #[serde(borrow, deserialize_with = "text")]
    end: Cow<'a, str>,
    reverse: Option<bool>,
    #[serde(deserialize_with = "number")]
    limit: u64,
}

/// Go treats `null` as absent, and some clients send it for every unset field.
fn text<'de, D: Deserializer<'de>>(from: D) -> Result<Cow<'de, str>, D::Error> {
    #[derive(Deserialize)]
    #[serde(transparent)]
    struct Text<'a>(#[serde(borrow)] Cow<'a, str>);
    let given = Option::<Text<'de>>::deserialize(from)?;
    Ok(given.map_or_else(Cow::default, |Text(text)| text))
}

fn number<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Failed<'a> {
    results: Option<()>,
    errors: Vec<FailedOp<'a>>,
    #[serde(flatten)]
    read: Option<Level>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct FailedOp<'a> {
    op_index: u32,
    what: &'a str,
}

/// Answers one PUT of a transaction.
pub(crate) async fn answer<G: Gateway>(request: &Request<'_, G>, body: &mut Upload) -> Outcome<G> {
    let (context, parts) = (request.context, request.parts);
    let params = Params::of(parts, Some(&context.info.datacenter), &[])?;
    if let Some(datacenter) = &params.dc {
        name_forwarded(request, body).await?;
        return datacenters::forward(request, body, datacenter).await;
    }
    let limit = BodyLimit::of_txn(&context.limits());
    let body = request.read_body(body, limit).await?;
    let body = json_text::valid_utf8(body, limit.bytes_max).map_err(|it| limit.explain(it))?;
    let complexity = check_complexity(&body, context.limits().txn_ops_max)?;
    let token = auth::presented_token(&parts.headers, params.get("token"));
    let purpose = || match is_stale_read(context, &params, &body) {
        true => auth::Purpose::LocalRead,
        false => auth::Purpose::Cluster,
    };
    let principal = context.principal_of(token, purpose).await?;
    if let Some(complexity) = complexity.filter(|found| found.needs_writer(found.items)) {
        complexity.check_writer(&principal)?;
    }
    put(request, &principal, &params, &body).await
}

/// Enforces the limits on a long body before it is parsed.
fn check_complexity(body: &[u8], ops_max: usize) -> Result<Option<Complexity>, HttpError> {
    let complexity = Complexity::of_json(body);
    if let Some(complexity) = &complexity {
        check_count(complexity.items, ops_max)?;
        complexity.check()?;
    }
    Ok(complexity)
}

/// Whether a transaction needs no leader. `?stale` has no effect on one that writes.
fn is_stale_read<G: Gateway>(context: &Context<G>, params: &Params<'_>, body: &[u8]) -> bool {
    let reads = |item: &Item<'_>| match &item.kv {
        Some(kv) => kv.reads(),
        None => matches!(op_of(context, item), Ok(Ok(op)) if op.reads()),
    };
    params
        .freshness()
        .is_ok_and(|it| it.mode == ReadMode::Stale)
        && parse(body, context.limits().txn_ops_max).is_ok_and(|items| items.iter().all(reads))
}

async fn put<G: Gateway>(
    request: &Request<'_, G>,
    principal: &Principal,
    params: &Params<'_>,
    body: &[u8],
) -> Outcome<G> {
    let context = request.context;
    let style = context.style(params.pretty);
    let items = parse(body, context.limits().txn_ops_max)?;
    audit::name(request, &items);
    if items.iter().any(|item| item.kv.is_none()) {
        let reply = mixed(request, principal, params, &items, style).await?;
        if reply.status == StatusCode::OK && items.iter().any(|item| item.service.is_some()) {
            super::named_ports::warn_of_lost(body);
        }
        return Ok(reply);
    }
    let items: Vec<_> = items.into_iter().filter_map(|item| item.kv).collect();
    let mut errors = Vec::new();
    let mut values = Vec::with_capacity(items.len());
    for item in &items {
        values.push(decode_value(item, context.limits().value_bytes_max)?);
    }
    let mut ops = Vec::with_capacity(items.len());
    for (at, (item, value)) in items.iter().zip(&values).enumerate() {
        let checked = key_op::of(item, value).map_err(|what| invalid(at, what));
        let checked = checked.map(TxnOp::from).and_then(|op| {
            auth::check_key(principal, op.verb, op.key)
                .map_err(|what| curia_gateway::auth::denied_op(at as u32, what))?;
            Ok(op)
        });
        match checked {
            Ok(op) => ops.push(op),
            Err(error) => errors.push(error),
        }
    }
    if !errors.is_empty() {
        let reads_only = items.iter().all(KvItem::reads);
        request.admitted.is_write.set(!reads_only);
        return refused(context, params, &errors, reads_only, style).await;
    }
    let ops = TxnOps::new(&ops);
    let narrowed = match Narrowed::of_keys(&context.gateway, principal, &ops) {
        Ok(narrowed) => narrowed,
        Err(error) => {
            request.admitted.is_write.set(!ops.reads_only());
            return refused(context, params, &[error], ops.reads_only(), style).await;
        }
    };
    let narrowed = narrowed.as_deref();
    let command = narrowed.map_or_else(|| Command::Txn(ops).encode(), Narrowed::key_command);
    rate_limit::take(context, Rated::of_txn(ops.reads_only()))?;
    if ops.reads_only() {
        request.admitted.is_write.set(false);
        let _stopwatch = context.meter.begin(Timed::TxnRead);
        return read(context, principal, params, command, narrowed, style).await;
    }
    check_length(&command)?;
    let doing = context.meter.begin(Timed::TxnApply);
    let server = context.gateway.server()?;
    let mut deletions = Deletions::of(&Command::Txn(ops), || request.connection.client_ip());
    deletions.begin(&context.info.events, principal.accessor());
    let applied = server.txn(command).await;
    deletions.finish(|| applied.as_ref().map(|(_, it)| it.errors.is_empty()));
    let (index, mut result) = applied?;
    drop(doing);
    request
        .admitted
        .note(Effect::of(result.errors.is_empty(), index.0));
    let is_filtered = narrowed.is_some_and(|narrowed| narrowed.finish(principal, &mut result));
    let reply = match result.errors.is_empty() {
        true => Reply::json(results::content(result, None, style)).index(index.0),
        false => failed(&result.errors, None, style),
    };
    Ok(reply.filtered(is_filtered))
}

/// The error of an operation that is wrong in any state. An overlong session has the text of one that does not exist.
fn invalid(at: usize, what: String) -> TxnError {
    let code = if what.starts_with(wire::texts::INVALID_SESSION) {
        wire::TxnErrorCode::InvalidSession
    } else {
        wire::TxnErrorCode::Other
    };
    TxnError {
        op: at as u32,
        code,
        what,
    }
}

/// Whether a transaction fits into one entry of the log; its body may be longer.
pub(crate) fn check_length(command: &[u8]) -> Result<(), HttpError> {
    let length = command.len();
    match length <= COMMAND_BYTES_MAX {
        true => Ok(()),
        false => Err(HttpError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("Transaction is too large ({length} > {COMMAND_BYTES_MAX} bytes)"),
        )),
    }
}

async fn read<G: Gateway>(
    context: &Context<G>,
    principal: &Principal,
    params: &Params<'_>,
    command: Bytes,
    narrowed: Option<&Narrowed>,
    style: Style,
) -> Outcome<G> {
    let freshness = params.freshness()?;
    let answer = reads::fresh(&context.gateway, freshness, QueryBody::Txn(command)).await?;
    let meta = Meta::of(&answer);
    let AnswerBody::Txn(mut result) = answer.body else {
        return Err(HttpError::internal(
            "internal error: rows for a transaction",
        ));
    };
    let is_filtered = narrowed.is_some_and(|narrowed| narrowed.finish(principal, &mut result));
    let level = Some(Level::new(&meta, freshness.mode));
    let reply = match result.errors.is_empty() {
        true => Reply::json(results::content(result, level, style)),
        false => failed(&result.errors, level, style),
    };
    Ok(reply.meta(meta).filtered(is_filtered))
}

/// The response to operations that were refused before they ran.
async fn refused<G: Gateway>(
    context: &Context<G>,
    params: &Params<'_>,
    errors: &[TxnError],
    reads_only: bool,
    style: Style,
) -> Outcome<G> {
    if !reads_only {
        return Ok(failed(errors, None, style));
    }
    rate_limit::take(context, Rated::of_txn(true))?;
    // An empty transaction reads nothing but the index and the state of the leader.
    let empty = QueryBody::Txn(Command::Txn(TxnOps::new(&[])).encode());
    let freshness = params.freshness()?;
    let meta = Meta::of(&reads::fresh(&context.gateway, freshness, empty).await?);
    let level = Level::new(&meta, freshness.mode);
    Ok(failed(errors, Some(level), style).meta(meta))
}

/// Parses the list of operations. An error concerns the request as a whole.
fn parse(body: &[u8], ops_max: usize) -> Result<Vec<Item<'_>>, HttpError> {
    // The strict parser takes one pass and copies nothing. What it accepts, the lenient one reads alike.
    let items: Vec<Item<'_>> = serde_json::from_slice(body)
        .or_else(|_| lenient_json::from_slice(body))
        .map_err(|error| HttpError::bad(format!("Failed to parse body: {}", go_error(&error))))?;
    check_count(items.len(), ops_max)?;
    let kinds = |item: &Item<'_>| {
        let records = [&item.node, &item.service, &item.check];
        usize::from(item.kv.is_some()) + records.iter().filter(|kind| kind.is_some()).count()
    };
    match items.iter().all(|item| kinds(item) == 1) {
        true => Ok(items),
        false => Err(HttpError::bad(
            "Failed to parse body: an operation is one of KV, Node, Service and Check",
        )),
    }
}

/// Enforces the limit on operations.
pub(crate) fn check_count(ops: usize, ops_max: usize) -> Result<(), HttpError> {
    if ops <= ops_max {
        return Ok(());
    }
    let text = format!("Transaction contains too many operations ({ops} > {ops_max})");
    Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text))
}

/// A transaction with catalog operations.
async fn mixed<G: Gateway>(
    request: &Request<'_, G>,
    principal: &Principal,
    params: &Params<'_>,
    items: &[Item<'_>],
    style: Style,
) -> Outcome<G> {
    let context = request.context;
    let (mut ops, mut errors) = (Vec::with_capacity(items.len()), Vec::new());
    let mut reads_only = true;
    for (at, item) in items.iter().enumerate() {
        let parsed = op_of(context, item)?;
        reads_only &= match &parsed {
            Ok(op) => op.reads(),
            Err(_) => item.kv.as_ref().is_some_and(KvItem::reads),
        };
        match parsed {
            Ok(op) => ops.push(op),
            Err(what) => errors.push(invalid(at, what)),
        }
    }
    request.admitted.is_write.set(!reads_only);
    if errors.is_empty() {
        errors = auth::wrong_ops(&context.gateway, principal, &ops).await?;
    }
    if errors.is_empty() {
        let txn = MixedTxn { ops };
        match Narrowed::of_mixed(&context.gateway, principal, &txn) {
            Ok(narrowed) => {
                let freshness = params.freshness()?;
                return txn_catalog::put(
                    request,
                    principal,
                    freshness,
                    txn,
                    narrowed.as_deref(),
                    style,
                )
                .await;
            }
            Err(error) => errors.push(error),
        }
    }
    refused(context, params, &errors, reads_only, style).await
}

/// The operation of an item of any kind, or why it is invalid.
fn op_of<G: Gateway>(
    context: &Context<G>,
    item: &Item<'_>,
) -> Result<txn_catalog::Parsed, HttpError> {
    Ok(match item {
        Item {
            node: Some(node), ..
        } => txn_catalog::node(node, &context.info.datacenter)?,
        Item {
            service: Some(service),
            ..
        } => txn_catalog::service(service)?,
        Item {
            check: Some(check), ..
        } => txn_catalog::check(check)?,
        Item { kv, .. } => {
            let item = kv.as_ref().expect("one of the kinds is given");
            let value = decode_value(item, context.limits().value_bytes_max)?;
            mixed_op(item, &value)
        }
    })
}

/// Go's text for a JSON error, where clients may match on it.
fn go_error(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match text.split_once("unknown field `") {
        Some((_, rest)) => {
            let field = rest.split('`').next().unwrap_or_default();
            format!("json: unknown field \"{field}\"")
        }
        None => text,
    }
}

fn decode_value(item: &KvItem<'_>, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    let value = item
        .value
        .as_ref()
        .map_or(Ok(Vec::new()), KvValue::decode)
        .map_err(|error| {
            let key = &item.key;
            HttpError::bad(format!(
                "Failed to parse body: value of key {key:?}: {error} Give it in Base64."
            ))
        })?;
    check_value(item.key.as_bytes(), &value, bytes_max)?;
    Ok(value)
}

/// Enforces the limit on a value's size.
pub(crate) fn check_value(key: &[u8], value: &[u8], bytes_max: usize) -> Result<(), HttpError> {
    if value.len() <= bytes_max {
        return Ok(());
    }
    let text = format!(
        "Value for key {:?} is too large ({} > {bytes_max} bytes)",
        String::from_utf8_lossy(key),
        value.len()
    );
    Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text))
}

impl KvItem<'_> {
    fn reads(&self) -> bool {
        TxnVerb::from_name(&self.verb).is_some_and(TxnVerb::reads)
    }
}

/// The operation of a KV item in a transaction with catalog operations, or why it is invalid.
fn mixed_op(item: &KvItem<'_>, value: &[u8]) -> txn_catalog::Parsed {
    let op = TxnOp::from(key_op::of(item, value)?);
    Ok(MixedOp::Kv(KvOp::from(&op)))
}

/// The command for a body, with the default limits.
#[cfg(feature = "fuzzing")]
pub(crate) fn command(body: &[u8]) -> Result<Bytes, String> {
    use curia_fsm::records::RecordOp;

    let text = |refusal: HttpError| refusal.text.into_owned();
    let items = parse(body, curia_config::http_limits::TXN_OPS_DEFAULT).map_err(text)?;
    let mut ops = Vec::with_capacity(items.len());
    for item in &items {
        let parsed = match (item.node, item.service, item.check, &item.kv) {
            (Some(node), ..) => txn_catalog::node(node, "dc1"),
            (_, Some(service), ..) => txn_catalog::service(service),
            (_, _, Some(check), _) => txn_catalog::check(check),
            (.., kv) => {
                let item = kv.as_ref().expect("one of the kinds is given");
                decode_value(item, wire::limits::VALUE_BYTES_MAX)
                    .map(|value| mixed_op(item, &value))
            }
        };
        ops.push(parsed.map_err(text)??);
    }
    Ok(RecordOp::Txn(MixedTxn { ops }).encode())
}

fn failed<R: curia_gateway::RowStream>(
    errors: &[TxnError],
    read: Option<Level>,
    style: Style,
) -> Reply<R> {
    let shown = errors.iter().map(|error| FailedOp {
        op_index: error.op,
        what: &error.what,
    });
    let failed = Failed {
        results: None,
        errors: shown.collect(),
        read,
    };
    Reply::json(Content::Whole(document(&failed, style))).failed_txn(errors)
}

/// The fields of Consul's `QueryMeta` that responses include.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Level {
    index: u64,
    /// Nanoseconds.
    last_contact: u64,
    known_leader: bool,
    consistency_level: &'static str,
    not_modified: bool,
    backend: u8,
    #[serde(
        rename = "ResultsFilteredByACLs",
        skip_serializing_if = "Option::is_none"
    )]
    results_filtered: Option<bool>,
}

impl Level {
    /// The fields for a read in `mode`.
    pub fn new(meta: &Meta, mode: ReadMode) -> Self {
        Self {
            index: meta.index.max(1),
            last_contact: meta.last_contact_ms * 1_000_000,
            known_leader: meta.known_leader,
            consistency_level: level(mode),
            not_modified: false,
            backend: 0,
            results_filtered: None,
        }
    }

    /// Sets whether the response says that results were filtered.
    pub fn filtered(self, filtered: bool) -> Self {
        Self {
            results_filtered: Some(filtered),
            ..self
        }
    }

    /// Appends these fields to a compact JSON object.
    pub fn after(&self, object: &[u8]) -> Bytes {
        let level = serde_json::to_vec(self).expect("plain numbers");
        [&object[..object.len() - 1], b",", &level[1..]]
            .concat()
            .into()
    }
}
