//! Applies `discovery_max_stale` and `http_config.use_cache` to a read. Consul: `parseConsistency`.
//!
//! The agent that receives the request adds `?max_stale` to it or removes `?cached`, so the setting also reaches the
//! servers of a client agent and of another datacenter.

use std::time::Duration;

use curia_config::http_rules::HttpRules;
use http::{Method, Uri, request::Parts};
use wire::ReadMode;

use super::params::Params;

/// The head as `rules` change it; `None` if they do not. `is_discovery` holds for the catalog and health.
#[inline]
pub(crate) fn apply_rules(
    parts: &Parts,
    is_discovery: bool,
    rules: &HttpRules,
) -> Option<Box<Parts>> {
    if rules.ignores_cached
        && let Some(head) = without_cached(parts)
    {
        return Some(head);
    }
    with_max_stale(parts, rules.discovery_max_stale.filter(|_| is_discovery)?)
}

/// The head without `?cached`; `None` if it has none or is malformed.
fn without_cached(parts: &Parts) -> Option<Box<Parts>> {
    let query = parts.uri.query()?;
    let is_cached = |query: &str| Params::parse(Some(query)).is_ok_and(|params| params.cached);
    if !is_cached(query) {
        return None;
    }
    let kept: Vec<&str> = query.split('&').filter(|pair| !is_cached(pair)).collect();
    with_target(parts, &format!("{}?{}", parts.uri.path(), kept.join("&")))
}

/// The head with `?max_stale`; `None` if the request is no read, chooses its own mode or is malformed.
fn with_max_stale(parts: &Parts, max_stale: Duration) -> Option<Box<Parts>> {
    if parts.method != Method::GET {
        return None;
    }
    let params = Params::parse(parts.uri.query()).ok()?;
    if params.freshness().ok()?.mode != ReadMode::Default
        || params.cached
        || params.get("leader").is_some()
    {
        return None;
    }
    // It comes first, so that it overrides a `max_stale` that is empty or 0.
    let mut target = format!("{}?max_stale={}ns", parts.uri.path(), max_stale.as_nanos());
    target.extend(parts.uri.query().into_iter().flat_map(|query| ["&", query]));
    with_target(parts, &target)
}

fn with_target(parts: &Parts, target: &str) -> Option<Box<Parts>> {
    let mut uri = parts.uri.clone().into_parts();
    uri.path_and_query = Some(target.parse().ok()?);
    let mut head = Box::new(parts.clone());
    head.uri = Uri::from_parts(uri).ok()?;
    Some(head)
}
