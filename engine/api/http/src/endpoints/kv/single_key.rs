//! The KV endpoint in two halves, for single-key requests: a client agent parses one, and its server runs it.
//!
//! Both halves call the functions of the whole endpoint, so a request has the same outcome either way.

use bytes::Bytes;
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_gateway::{AnswerBody, Gateway, RowBatch, RowStream};
use curia_link::{KvOp, KvOutcome, KvRequest, KvResult};
use http::{Method, request::Parts};
use wire::{Index, QueryBody};

use super::{
    check_key, modify_index, must_read, next_with_rows, one_row, parse_delete, parse_put, write,
};
use crate::{
    auth::{self, Principal},
    error::HttpError,
    handler::context::Context,
    request::{
        params::{self, Freshness, Params},
        reads,
    },
    response::{
        json::Style,
        kv_result,
        reply::{Meta, Reply},
        rows::RowFilter,
    },
};

/// The parameters that a single-key request may have.
const PARAMETERS: [&str; 9] = [
    "acquire",
    "cas",
    "consistent",
    "dc",
    "flags",
    "raw",
    "release",
    "stale",
    "token",
];

/// A result with the batch whose first row was found.
pub(crate) type Found<R> = KvResult<<R as RowStream>::Batch>;

/// What a request asks for, if it is a single-key request: valid, for one key of this datacenter, and with only [`PARAMETERS`].
pub(crate) fn op_of<G: Gateway>(context: &Context<G>, parts: &Parts, key: &[u8]) -> Option<KvOp> {
    let params = Params::of(parts, Some(&context.info.datacenter), params::OF_KEYS).ok()?;
    if params.dc.is_some() || !params.has_only(&PARAMETERS) {
        return None;
    }
    match parts.method {
        Method::PUT => parse_put(key, &params).ok().map(KvOp::Write),
        Method::DELETE => parse_delete(key, &params).ok().map(KvOp::Write),
        Method::GET => check_key(key, false).ok().and(Some(KvOp::Get {
            mode: params.freshness().ok()?.mode,
            is_raw: params.raw,
        })),
        _ => None,
    }
}

/// Authorizes and runs an admitted request for `key`.
pub(crate) async fn run<G: Gateway>(
    context: &Context<G>,
    principal: &Principal,
    request: &KvRequest<'_>,
    key: &[u8],
) -> Result<Found<G::Rows>, HttpError> {
    check_key(key, false)?;
    let (index, outcome) = match &request.op {
        KvOp::Write(asked) => {
            auth::must_change(principal, asked.verb, key)?;
            let written = write(context, key, asked, request.value).await?;
            match modify_index(context, asked.verb, &written) {
                Index(0) => (written.index, KvOutcome::Written(written.ok)),
                stored => (written.index, KvOutcome::Stored(stored)),
            }
        }
        KvOp::Get { mode, .. } => {
            must_read(context, principal, key, false)?;
            let freshness = Freshness {
                mode: *mode,
                max_stale_ms: None,
            };
            let key = Bytes::copy_from_slice(key);
            let answer =
                reads::fresh(&context.gateway, freshness, QueryBody::KvGet { key }).await?;
            let AnswerBody::Rows(mut rows) = answer.body else {
                return Err(HttpError::internal("internal error: no rows for a key"));
            };
            let found = next_with_rows(&mut rows, &RowFilter::new(principal, false)).await?;
            let outcome = KvOutcome::Read {
                known_leader: answer.known_leader,
                last_contact_ms: answer.last_contact_ms,
                row: found.map(|(batch, _)| batch),
            };
            (answer.index, outcome)
        }
    };
    Ok(result(context, index, outcome))
}

/// Whether [`run`] would get this key.
pub(crate) fn may_get<G: Gateway>(context: &Context<G>, principal: &Principal, key: &[u8]) -> bool {
    check_key(key, false).is_ok() && must_read(context, principal, key, false).is_ok()
}

pub(crate) fn result<G: Gateway, Row>(
    context: &Context<G>,
    index: Index,
    outcome: KvOutcome<Row>,
) -> KvResult<Row> {
    let resolver = context.acl_resolver.enabled();
    KvResult {
        index,
        denies_by_default: resolver.is_some_and(|it| it.default_policy() == "deny"),
        outcome,
    }
}

/// Whether a client agent may render a result at once. The frame of a result has no field for a TTL.
pub(crate) fn is_short(found: &KvResult<impl RowBatch>) -> bool {
    !matches!(
        &found.outcome,
        KvOutcome::Read { row: Some(batch), .. }
            if batch.row(0).value.len() > ANSWER_PIECE_BYTES || batch.ttl_ms(0) != 0
    )
}

/// Renders a result of any length.
pub(crate) fn reply<R: RowStream>(found: Found<R>, is_raw: bool, style: Style) -> Reply<R> {
    match found.outcome {
        KvOutcome::Read {
            known_leader,
            last_contact_ms,
            row: Some(batch),
        } => one_row(batch, 0, is_raw, style).meta(Meta {
            index: found.index.0,
            known_leader,
            last_contact_ms,
        }),
        _ => kv_result::reply(&found.map(|batch| batch.row(0)), is_raw, style),
    }
}
