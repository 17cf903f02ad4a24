//! Serves `?cached` reads from this server's own state.
//!
//! Consul's agents cache the results of `?cached` reads and refresh most of them. A server needs no such
//! cache, because the leader updates its state continuously. So the read is served like a `?stale` one, with
//! Consul's headers: `X-Cache: HIT`, and in `Age` the seconds since the last contact with the leader.
//!
//! If `Cache-Control` does not allow that age (`max-age`, `must-revalidate`), the read is as fresh as any
//! other and is a `MISS`. If that read fails, `stale-if-error` says how old the local result may be. While a
//! server catches up after a partition, its state is older than its `Age`, so a request with an age limit is
//! then served by the leader.
//!
//! This applies to the endpoints that Consul caches; elsewhere `?cached` has no effect.

use curia_gateway::{RowStream, json_stream::JsonStream};
use curia_query::RecordQuery;
use http::{HeaderMap, HeaderName, HeaderValue, header};

use super::call::Call;
use crate::{
    error::HttpError,
    request::reads::ReadOptions,
    response::reply::{Meta, Reply},
};

pub(super) const X_CACHE: HeaderName = HeaderName::from_static("x-cache");

/// Whether a `?cached` read was served from the local state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cache {
    /// The request has no `?cached`.
    Unasked,
    Miss,
    Hit {
        age_ms: u64,
    },
}

impl Cache {
    /// Adds `X-Cache` and `Age`.
    pub(crate) fn add_headers<R: RowStream>(self, reply: Reply<R>) -> Reply<R> {
        match self {
            Self::Unasked => reply,
            Self::Miss => reply.header(X_CACHE, HeaderValue::from_static("MISS")),
            Self::Hit { age_ms } => reply
                .header(X_CACHE, HeaderValue::from_static("HIT"))
                .header(header::AGE, HeaderValue::from(age_ms / 1_000)),
        }
    }
}

/// A result, the options with which it was finally read, and its cache status.
type Found = (Meta, JsonStream, ReadOptions, Cache);

/// Runs a query on this server's state, or on the leader if that state is too old.
pub(crate) async fn ask(
    call: &mut Call<'_>,
    asked: ReadOptions,
    question: RecordQuery,
) -> Result<Found, HttpError> {
    let limits = AgeLimits::parse(&call.parts.headers)?;
    let mut fresh = asked;
    let mut is_young = limits.max_age_ms > 0;
    if is_young && limits.max_age_ms < u64::MAX && asked.waits() {
        // A state that is too old now would be older after a wait, so the leader does the waiting.
        let now = here(call, asked.at_once(), question.clone(), limits.max_age_ms).await?;
        is_young = now.is_some();
    }
    if is_young {
        let found = here(call, asked, question.clone(), limits.max_age_ms).await?;
        if let Some(found) = found {
            return Ok(found);
        }
        // The blocking query has waited already.
        fresh = asked.at_once();
    }
    match call.ask_list(fresh, question.clone()).await {
        Ok((meta, text)) => Ok((meta, text, fresh, Cache::Miss)),
        Err(refusal) if refusal.status.is_server_error() && limits.stale_if_error_ms > 0 => {
            let found = here(call, asked.at_once(), question, limits.stale_if_error_ms).await?;
            found.ok_or(refusal)
        }
        Err(refusal) => Err(refusal),
    }
}

/// The local result, unless it is too old.
async fn here(
    call: &mut Call<'_>,
    asked: ReadOptions,
    question: RecordQuery,
    age_ms_max: u64,
) -> Result<Option<Found>, HttpError> {
    let asked = asked.stale();
    let (meta, text) = call.ask_list(asked, question).await?;
    let age_ms = meta.last_contact_ms;
    Ok((age_ms <= age_ms_max).then_some((meta, text, asked, Cache::Hit { age_ms })))
}

/// The age limits in `Cache-Control`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AgeLimits {
    /// 0 requires a fresh result.
    pub(super) max_age_ms: u64,
    /// The limit if a fresh read fails.
    pub(super) stale_if_error_ms: u64,
}

impl AgeLimits {
    pub(super) fn parse(headers: &HeaderMap) -> Result<Self, HttpError> {
        let mut limits = Self {
            max_age_ms: u64::MAX,
            stale_if_error_ms: 0,
        };
        let given = headers.get(header::CACHE_CONTROL);
        let given = given.map_or_else(String::new, |given| {
            String::from_utf8_lossy(given.as_bytes()).to_lowercase()
        });
        for directive in given.split(',').map(str::trim) {
            let (name, seconds) = directive.split_once('=').unwrap_or((directive, ""));
            let ms = || match seconds.parse::<u64>() {
                Ok(seconds) => Ok(seconds.saturating_mul(1_000)),
                Err(_) => Err(HttpError::bad("Invalid Cache-Control header.")),
            };
            match name {
                "must-revalidate" => limits.max_age_ms = 0,
                "max-age" => limits.max_age_ms = limits.max_age_ms.min(ms()?),
                "stale-if-error" => limits.stale_if_error_ms = ms()?,
                _ => {}
            }
        }
        Ok(limits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_control_says_how_old_an_answer_may_be() {
        let limits = |given: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(given));
            AgeLimits::parse(&headers)
                .map(|limits| (limits.max_age_ms, limits.stale_if_error_ms))
                .map_err(|refusal| refusal.text)
        };
        for (given, ages) in [
            ("no-store", (u64::MAX, 0)),
            ("max-age=10, Stale-If-Error=60", (10_000, 60_000)),
            ("max-age=0", (0, 0)),
            ("must-revalidate,max-age=10", (0, 0)),
        ] {
            assert_eq!(limits(given), Ok(ages), "{given}");
        }
        for given in ["max-age=x", "max-age", "stale-if-error=-1"] {
            let text = limits(given).unwrap_err();
            assert_eq!(text, "Invalid Cache-Control header.", "{given}");
        }
    }
}
