//! `POST /v1/kv/<key>`: puts with a TTL, changes of a TTL, counters and sequences.
//!
//! Consul ignores unknown parameters, so it would take `PUT ?add=1` for a put of an empty value. It
//! refuses a `POST`. For the same reason, a `POST` refuses every parameter that does not apply to it.
//!
//! Each request is a transaction of one operation.

use std::borrow::Cow;

use bytes::Bytes;
use curia_gateway::{
    Gateway, RowBatch, RowStream, ServerRequests, audit::Effect, auth::forbidden, metrics::Timed,
    txn_answer::TxnAnswer,
};
use curia_syntax::go_compat::{parse_bool, quote};
use http::{Method, StatusCode};
use wire::{
    Addition, Command, Index, InvalidOp, KeyOp, KvPair, Part, Ttl, TxnErrorCode, TxnOp, TxnOps,
    TxnVerb,
    limits::{KEY_BYTES_MAX, SEQUENCE_SUFFIX_BYTES},
    verb::Field,
};

use super::check_key;
use crate::{
    auth,
    error::HttpError,
    handler::{
        datacenters,
        request::{Outcome, Request},
    },
    request::{
        body::{BodyLimit, Upload},
        params::{Decisive, OF_KEYS, Params},
        ttl,
    },
    response::{
        error_codes,
        json::{Style, document},
        reply::{Content, Reply, not_allowed},
    },
};

/// The methods that `Allow` lists, as in Consul.
pub(crate) const CONSULS_METHODS: &[Method] = &[Method::GET, Method::PUT, Method::DELETE];

/// The parameters that choose a write. The first that a request has applies.
const WRITES: Decisive = &["add", "append", "expire", "ttl", "keep-ttl"];
/// The bounds of an addition.
const BOUNDS: &[&str] = &["min", "max"];
/// The parameters that narrow a read. A write that ignored one would change more than its caller has named.
const OF_READS: &[&str] = &[
    "count",
    "end",
    "exact",
    "limit",
    "reverse",
    "start",
    "start-after",
    "watch",
];
/// Names that callers guess for narrowing the deletion of a prefix.
const GUESSED_BOUNDS: &[&str] = &["after", "before", "end-before", "prefix", "range-end"];
/// The parameters that clients send with any request.
const COMMON: [&str; 10] = [
    "audited",
    "consistent",
    "datacenter",
    "dc",
    "ns",
    "partition",
    "pretty",
    "stale",
    "token",
    "unprintable",
];

/// Refuses a `PUT` or `DELETE` with a parameter of a `POST` or of a listing, or with its misspelling.
#[inline]
pub(crate) fn refuse_its_parameters(method: &Method, params: &Params<'_>) -> Result<(), HttpError> {
    let is_unusual = params.has_others() || params.separator.is_some();
    if is_unusual && matches!(*method, Method::PUT | Method::DELETE) {
        return refuse_write(method, params);
    }
    Ok(())
}

#[cold]
fn refuse_write(method: &Method, params: &Params<'_>) -> Result<(), HttpError> {
    if let Some(name) = write_of(params) {
        return Err(HttpError::bad(format!(
            "?{name} needs the method POST, because Consul would ignore it in a {method}"
        )));
    }
    params.refuse_misspellings(WRITES)?;
    let is_ttl = |name: &str| name.to_ascii_lowercase().starts_with("ttl");
    if let Some(given) = params.names().find(|name| is_ttl(name)) {
        return Err(HttpError::bad(format!(
            "Unknown query parameter {}: a POST with ?ttl=30s sets a TTL",
            quote(&given)
        )));
    }
    if let Some((given, _)) = params.first_like(BOUNDS) {
        return Err(HttpError::bad(format!(
            "Query parameter {} does not go with a {method}: ?min and ?max bound a POST with ?add",
            quote(given)
        )));
    }
    if let Some((given, meant)) = params.first_like(OF_READS) {
        if OF_READS.contains(&given) {
            return Err(for_reading(given));
        }
        return Err(HttpError::bad(format!(
            "Unknown query parameter {}, and ?{meant} is for reading only: nothing was changed",
            quote(given)
        )));
    }
    // Consul would delete the whole prefix.
    if method == Method::DELETE && params.recurse && !params.denies("recurse") {
        if let Some((given, _)) = params.first_like(GUESSED_BOUNDS) {
            return Err(HttpError::bad(format!(
                "Unknown query parameter {}: ?recurse deletes all keys that begin with the path, so nothing was changed",
                quote(given)
            )));
        }
        for (name, value) in [
            ("filter", params.get("filter")),
            ("separator", params.separator.as_deref()),
        ] {
            if value.is_some_and(|value| !value.is_empty()) {
                return Err(for_reading(name));
            }
        }
    }
    Ok(())
}

fn for_reading(name: &str) -> HttpError {
    HttpError::bad(format!("?{name} is for reading only: nothing was changed"))
}

fn write_of(params: &Params<'_>) -> Option<&'static str> {
    let mut names = WRITES.iter().copied();
    names.find(|name| params.get(name).is_some())
}

/// Answers one `POST` about a key or prefix.
pub(crate) async fn answer<G: Gateway>(
    request: &Request<'_, G>,
    body: &mut Upload,
    key: Cow<'_, [u8]>,
) -> Outcome<G> {
    let context = request.context;
    let parts = request.parts;
    let params = Params::of(parts, Some(&context.info.datacenter), OF_KEYS)?;
    if let Some(datacenter) = &params.dc {
        return datacenters::forward(request, body, datacenter).await;
    }
    params.refuse_misspellings(WRITES)?;
    let Some(write) = write_of(&params) else {
        return Ok(not_allowed(&parts.method, CONSULS_METHODS).expect("Consul has no POST"));
    };
    let op = parse(write, &key, &params)?;
    let limit = BodyLimit::of_value(&context.limits());
    request.acquire_for_body(body, limit)?;
    let principal = request.resolve_token(&params).await?;
    // Write access includes read access, so the result needs no filter.
    auth::check_key(&principal, op.verb, &key).map_err(forbidden)?;
    let value = request.read_permitted_body(body, limit).await?;
    if !op.verb.takes(Field::Value) && !value.is_empty() {
        return Err(HttpError::bad(format!(
            "?{write} takes no value: send the request without a body"
        )));
    }
    let command = Command::Txn(TxnOps::new(&[TxnOp {
        value: &value,
        ..op
    }]))
    .encode();
    let stopwatch = context.meter.begin(Timed::KvsApply);
    let (index, result) = context.gateway.server()?.txn(command).await?;
    drop(stopwatch);
    let effect = Effect::of(result.errors.is_empty(), index.0);
    request.admitted.note(effect);
    Ok(reply(op.verb, index, result, context.style(params.pretty)))
}

/// The operation that the parameter `write` chooses, without its value.
fn parse<'k>(write: &str, key: &'k [u8], params: &Params<'_>) -> Result<TxnOp<'k>, HttpError> {
    check_key(key, false)?;
    let takes = |names: &[&str]| check_names(write, names, params);
    let ttl = |name: &str, verb, default| match params.get(name) {
        Some(text) => ttl::parse(name, text, verb).map_err(HttpError::bad),
        None => Ok(default),
    };
    let pair = || {
        let value = b"";
        number("flags", params.flags.as_deref(), 0).map(|flags| KvPair { key, value, flags })
    };
    let op = TxnOp::from(match write {
        "add" => {
            takes(&["min", "max", "ttl", "keep-ttl"])?;
            let addition = Addition {
                ttl: ttl("ttl", TxnVerb::Add, Ttl::Keep)?,
                delta: number("add", params.get("add"), 0)?,
                min: number("min", params.get("min"), i64::MIN)?,
                max: number("max", params.get("max"), i64::MAX)?,
            };
            KeyOp::Add { key, addition }
        }
        "append" => {
            takes(&["flags", "ttl"])?;
            KeyOp::Append {
                ttl: ttl("ttl", TxnVerb::Append, Ttl::None)?,
                pair: pair()?,
            }
        }
        "expire" => {
            takes(&[])?;
            let ttl = ttl("expire", TxnVerb::Expire, Ttl::None)?;
            KeyOp::Expire { key, ttl }
        }
        _ => {
            takes(&["cas", "flags"])?;
            let index = |text| number("cas", Some(text), 0).map(Index);
            KeyOp::PutWithTtl {
                ttl: ttl("ttl", TxnVerb::SetTtl, Ttl::Keep)?,
                pair: pair()?,
                expected: params.cas.as_deref().map(index).transpose()?,
            }
        }
    });
    match op.check() {
        Ok(_) => Ok(op),
        Err(InvalidOp::TooLong(Part::AppendedKey, _)) => {
            let text = format!(
                "Prefix of {} bytes is too long for ?append, max size: {} bytes",
                key.len(),
                KEY_BYTES_MAX - SEQUENCE_SUFFIX_BYTES
            );
            Err(HttpError::new(StatusCode::URI_TOO_LONG, text))
        }
        Err(invalid) => Err(HttpError::bad(invalid.to_string())),
    }
}

/// Refuses the parameters that `write` would ignore, which are all but those that it `takes`.
fn check_names(write: &str, takes: &[&str], params: &Params<'_>) -> Result<(), HttpError> {
    let applies = |name: &str| name == write || takes.contains(&name) || COMMON.contains(&name);
    if let Some(name) = params.names().find(|name| !applies(name)) {
        let takes = match takes {
            [] => "no other".to_owned(),
            names => format!("only {}", names.join(", ")),
        };
        return Err(HttpError::bad(format!(
            "Query parameter {} does not go with ?{write}, which takes {takes}",
            quote(&name)
        )));
    }
    for name in takes.iter().chain([&write]) {
        if params.names().filter(|given| given == name).count() > 1 {
            return Err(HttpError::bad(format!(
                "?{name} is given more than once: keep one"
            )));
        }
    }
    for switch in ["append", "keep-ttl"] {
        if let Some(value) = params.get(switch)
            && !value.is_empty()
            && parse_bool(value) != Some(true)
        {
            return Err(HttpError::bad(format!(
                "?{switch} takes no value, and has {}: remove that, or the parameter",
                quote(value)
            )));
        }
    }
    params.exclusive(&["ttl", "keep-ttl"].map(|name| params.get(name).is_some()))
}

fn number<N: std::str::FromStr>(
    name: &str,
    text: Option<&str>,
    default: N,
) -> Result<N, HttpError> {
    let Some(text) = text else {
        return Ok(default);
    };
    // The plus of `add=+1` is decoded as a space.
    text.trim_start().parse().map_err(|_| {
        let is_signed = "-1".parse::<N>().is_ok();
        let sign = if is_signed { "" } else { ", without a minus" };
        HttpError::bad(format!(
            "Invalid {name} {}: give a decimal integer of 64 bits{sign}",
            quote(text)
        ))
    })
}

fn reply<R: RowStream>(
    verb: TxnVerb,
    index: Index,
    mut result: TxnAnswer,
    style: Style,
) -> Reply<R> {
    if let Some(error) = result.errors.pop() {
        let status = match error.code {
            TxnErrorCode::Conflict if verb == TxnVerb::CasTtl => {
                return Reply::written(false, index.0, style);
            }
            TxnErrorCode::NotFound => StatusCode::NOT_FOUND,
            _ => StatusCode::CONFLICT,
        };
        let mut reply = Reply::text(status, error.what.into());
        error_codes::set(&mut reply.headers, error.code.name());
        return reply;
    }
    let row = (!result.is_empty()).then(|| result.row(0));
    let json = |text: Bytes| Reply::json(Content::Whole(text)).index(index.0);
    let reply = match (verb, &row) {
        (TxnVerb::Add, Some(row)) => {
            let mut number = row.value.to_vec();
            style.end(&mut number);
            json(number.into())
        }
        (TxnVerb::Append, Some(row)) => json(document(&String::from_utf8_lossy(row.key), style)),
        _ => Reply::written(true, index.0, style),
    };
    reply.modify_index(row.map_or(Index(0), |row| row.modify_index))
}
