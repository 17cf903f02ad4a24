//! What an HTTP request is to the rules of a standby.

use std::time::Duration;

use curia_migration::standby::Kind;
use curia_syntax::durations::parse_duration;
use http::{Method, Uri};
use percent_encoding::percent_decode_str;

/// The wait of a blocking query that names none.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);
/// The longest body of a [renewal](Kind::Renewal), which is kept so that it can be sent again; bytes.
const RENEWAL_BYTES_MAX: u64 = 64 * 1024;

fn pairs(uri: &Uri) -> impl Iterator<Item = &str> {
    uri.query().unwrap_or_default().split('&')
}

pub(super) fn parameter<'u>(uri: &'u Uri, name: &str) -> Option<&'u str> {
    let mut all = pairs(uri).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    all.find(|pair| pair.0 == name).map(|pair| pair.1)
}

/// The kind of a read; `None` for any other request.
pub(super) fn read_kind(method: &Method, uri: &Uri) -> Option<Kind> {
    method.is_safe().then(|| match parameter(uri, "stale") {
        Some(_) => Kind::StaleRead,
        None => Kind::Read,
    })
}

/// The session or check that a request renews. With a longer body, or one of unknown length, it is an ordinary write.
pub(super) fn renewed(method: &Method, uri: &Uri, body_bytes: Option<u64>) -> Option<String> {
    if method != Method::PUT || body_bytes? > RENEWAL_BYTES_MAX {
        return None;
    }
    let path = percent_decode_str(uri.path()).decode_utf8_lossy();
    if let Some(id) = path.strip_prefix("/v1/session/renew/") {
        return Some(format!("session/{id}"));
    }
    let (verb, id) = path.strip_prefix("/v1/agent/check/")?.split_once('/')?;
    matches!(verb, "pass" | "warn" | "fail" | "update").then(|| format!("check/{id}"))
}

pub(super) fn blocks(uri: &Uri) -> bool {
    with_wait_left(uri, Duration::ZERO).is_some()
}

/// The target of a blocking query that has waited for `waited`, so that it ends before its client gives up.
pub(super) fn with_wait_left(uri: &Uri, waited: Duration) -> Option<Uri> {
    parameter(uri, "index").or(parameter(uri, "hash"))?;
    let wait = match parameter(uri, "wait").filter(|it| !it.is_empty()) {
        Some(text) => parse_duration(&percent_decode_str(text).decode_utf8_lossy())?,
        None => 0,
    };
    let wait = u64::try_from(wait)
        .ok()
        .filter(|ns| *ns > 0)
        .map_or(WAIT_DEFAULT, Duration::from_nanos);
    let left_ms = wait.saturating_sub(waited).as_millis().max(1);
    let others = Vec::from_iter(pairs(uri).filter(|pair| !pair.starts_with("wait=")));
    format!("{}?{}&wait={left_ms}ms", uri.path(), others.join("&"))
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_renewals_and_updates_of_checks_have_a_subject() {
        let most = Some(RENEWAL_BYTES_MAX);
        for (target, bytes, expected) in [
            ("/v1/session/renew/s?dc=a", Some(0), Some("session/s")),
            ("/v1/agent/check/pass/a%3Ab/c", Some(0), Some("check/a:b/c")),
            ("/v1/agent/check/update/a:b/c", most, Some("check/a:b/c")),
            ("/v1/agent/check/update/a", most.map(|it| it + 1), None),
            ("/v1/agent/check/update/a", None, None),
            ("/v1/agent/check/deregister/a", Some(0), None),
            ("/v1/session/destroy/s", Some(0), None),
        ] {
            let subject = renewed(&Method::PUT, &Uri::from_static(target), bytes);
            assert_eq!(subject.as_deref(), expected, "{target}");
        }
    }

    #[test]
    fn a_blocking_query_that_is_sent_again_waits_for_the_rest_of_its_time() {
        for (target, expected) in [
            ("/k?wait=1m&index=7", Some("/k?index=7&wait=58000ms")),
            ("/k?index=7", Some("/k?index=7&wait=298000ms")),
            ("/k?hash=a&wait=1s", Some("/k?hash=a&wait=1ms")),
            ("/k?index=7&wait=soon", None),
            ("/k?wait=1m", None),
        ] {
            let uri = with_wait_left(&Uri::from_static(target), Duration::from_secs(2));
            assert_eq!(uri.map(|it| it.to_string()).as_deref(), expected);
        }
    }
}
