//! Decides whether a connection beyond a limit may carry one request.
//!
//! A new connection counts by its address, which all applications of a machine share. Only its request shows whether a
//! lock or a health check depends on it, so the refusal waits for that.

use std::{future::poll_fn, sync::Arc, time::Duration};

use curia_runtime::{
    pacing::{Account, Work},
    shares::{self, Limit, Rank},
    timer,
};
use http::{Method, request::Parts};

use crate::{
    connection::socket::Connection,
    lookup,
    request::{class::Class, params::Params, plain::Parser},
};

/// How long such a connection may be silent.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// A request on which a lock or a health check depends.
#[derive(Debug, PartialEq, Eq)]
enum Vital {
    Short,
    /// The blocking query of a lock or a semaphore.
    Monitor,
}

fn vital(parts: &Parts) -> Option<Vital> {
    let target = lookup::find(&parts.method, &parts.uri);
    let class = Class::of(&parts.method, target.route.work, parts.uri.query());
    let params = Params::parse(parts.uri.query()).ok()?;
    let is_vital = if parts.method != Method::PUT {
        class.is_essential
            && !params.watch
            && params.freshness().ok()?.mode == wire::ReadMode::Consistent
    } else if target.key().is_some() {
        params.acquire.is_some() || params.release.is_some()
    } else {
        target.route.is_vital
    };
    is_vital.then_some(match class.work {
        Work::KeyWatch | Work::BlockingQuery => Vital::Monitor,
        _ => Vital::Short,
    })
}

/// Whether the first request of a connection beyond `limit` is served. If so, the connection yields it again.
pub(crate) async fn admits(connection: &Connection, account: Arc<Account>, limit: Limit) -> bool {
    // As an idle one it would be the first to give way.
    connection.share.set_rank(Rank::Session);
    let decide = |bytes: &[u8]| {
        let is_admitted = match Parser::default()
            .parse(bytes)
            .and_then(|(it, _)| vital(&it.parts))
        {
            Some(Vital::Short) => true,
            // It gets the current result, and its next query finds room.
            Some(Vital::Monitor) if shares::make_room(limit, &account, Rank::Lock, 1) => {
                connection.share.give_way();
                true
            }
            _ => false,
        };
        (is_admitted, if is_admitted { 0 } else { bytes.len() })
    };
    let decided = poll_fn(|cx| connection.poll_read_with(cx, usize::MAX, decide));
    matches!(
        timer::timeout(REQUEST_TIMEOUT, decided).await,
        Some(Ok(true))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requests_of_locks_and_checks_are_vital() {
        for (line, expected) in [
            ("PUT /v1/session/renew/a", Some(Vital::Short)),
            ("PUT /v1/agent/check/update/a", Some(Vital::Short)),
            ("PUT /v1/kv/a?release=b", Some(Vital::Short)),
            ("GET /v1/kv/a?consistent=", Some(Vital::Short)),
            ("GET /v1/kv/a?consistent=&index=7", Some(Vital::Monitor)),
            ("GET /v1/kv/a?consistent=&recurse=", None),
            ("GET /v1/kv/a?index=7", None),
            ("PUT /v1/kv/a", None),
            ("PUT /v1/agent/check/register", None),
        ] {
            let head = format!("{line} HTTP/1.1\r\n\r\n");
            let (request, _) = Parser::default().parse(head.as_bytes()).unwrap();
            assert_eq!(vital(&request.parts), expected, "{line}");
        }
    }
}
