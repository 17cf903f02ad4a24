//! The parameters `start`, `end`, `reverse` and `count` of KV listings.
//!
//! Consul ignores them. A response that has honoured them therefore has the header [`HONOURED`].

use bytes::Bytes;
use curia_gateway::RowStream;
use http::HeaderName;
use wire::{KvRange, Select, limits::BOUND_BYTES_MAX};

use crate::{
    error::HttpError,
    request::params::Params,
    response::{
        json::{self, Style},
        reply::{Content, Reply},
    },
};

/// The parameters that make a listing a range.
pub(super) const PARAMETERS: [&str; 4] = ["start", "end", "reverse", "count"];

/// In every response to a range.
pub(super) const HONOURED: HeaderName = HeaderName::from_static("x-curia-range");

/// The range that the parameters ask for, without a prefix and a limit. `given` is one of them.
#[cold]
pub(super) fn parse(
    params: &Params<'_>,
    given: &str,
    start_after: &[u8],
) -> Result<Box<KvRange>, HttpError> {
    let is_set = |name| params.get(name).is_some() && !params.denies(name);
    let select = if is_set("count") {
        Select::Count
    } else if params.keys {
        Select::Names
    } else if params.recurse {
        Select::Rows
    } else {
        return Err(HttpError::bad(format!(
            "?{given} applies only to listings: add ?recurse or ?keys"
        )));
    };
    if select == Select::Count && (params.limit.is_some() || params.separator.is_some()) {
        return Err(HttpError::bad(
            "?count counts all keys within ?start and ?end: remove ?limit and ?separator",
        ));
    }
    let separator = params.separator.as_deref().filter(|_| params.keys);
    let mut range = Box::new(KvRange {
        start: bound(params, "start")?,
        end: bound(params, "end")?,
        reverse: is_set("reverse"),
        select,
        separator: Bytes::copy_from_slice(separator.unwrap_or_default().as_bytes()),
        ..KvRange::default()
    });
    range.continue_after(start_after);
    Ok(range)
}

fn bound(params: &Params<'_>, name: &str) -> Result<Bytes, HttpError> {
    let key = params.bytes(name);
    if key.len() > BOUND_BYTES_MAX {
        return Err(HttpError::bad(format!(
            "Invalid {name}: {} bytes exceed the limit of {BOUND_BYTES_MAX}",
            key.len()
        )));
    }
    Ok(key.into())
}

/// The response to `?count`.
pub(super) fn count_reply<R: RowStream>(count: u64, style: Style) -> Reply<R> {
    let mut out = Vec::new();
    json::number(&mut out, count);
    style.end(&mut out);
    Reply::json(Content::Whole(out.into()))
}
