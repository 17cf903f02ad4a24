//! Turns a request that a replayed state could answer into one that needs a leader.
//!
//! It is for the agents that must get no result from such a state. A refusal would also fail the requests that arrive just
//! after an ordinary restart; this way they wait for the leader.

use http::{HeaderValue, header, request::Parts};
use wire::ReadMode;

use crate::request::params::Params;

/// Changes a request, unless it is for another datacenter than `own`.
#[cold]
pub(super) fn require(parts: &mut Parts, own: &str) {
    let Ok(params) = Params::parse(parts.uri.query()) else {
        return;
    };
    if (params.dc.as_deref()).is_some_and(|dc| !dc.is_empty() && dc != own) {
        return;
    }
    if params.cached {
        (parts.headers).insert(
            header::CACHE_CONTROL,
            HeaderValue::from_static("must-revalidate"),
        );
    }
    let is_stale = |params: Params<'_>| {
        params
            .freshness()
            .is_ok_and(|it| it.mode == ReadMode::Stale)
    };
    if is_stale(params) {
        let pairs = parts.uri.query().unwrap_or_default().split('&');
        let kept =
            Vec::from_iter(pairs.filter(|pair| !Params::parse(Some(pair)).is_ok_and(is_stale)));
        let target = format!("{}?{}", parts.uri.path(), kept.join("&"));
        parts.uri = target.parse().unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_read_stale_in_this_datacenter_is_removed() {
        for (given, wanted, revalidates) in [
            ("/k?stale&raw", "/k?raw", false),
            ("/k?dc=dc1&%73tale=&max_stale=9000h", "/k?dc=dc1", false),
            ("/k?cached&stale", "/k?cached", true),
            ("/k?cached&stale&dc=dc2", "/k?cached&stale&dc=dc2", false),
            ("/k?stale&consistent", "/k?stale&consistent", false),
        ] {
            let (mut parts, ()) = http::Request::get(given).body(()).unwrap().into_parts();
            require(&mut parts, "dc1");
            assert_eq!(parts.uri, wanted);
            assert_eq!(
                parts.headers.contains_key(header::CACHE_CONTROL),
                revalidates
            );
        }
    }
}
