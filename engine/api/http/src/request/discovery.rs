//! Applies `discovery_max_stale` to a read of the catalog or of health. Consul: `parseConsistency`.
//!
//! The agent that receives the request adds `?max_stale` to it, so the limit also reaches the servers of a client
//! agent and of another datacenter.

use std::time::Duration;

use http::{Method, Uri, request::Parts};
use wire::ReadMode;

use super::{
    params::Params,
    path::{Family, Route},
};

/// The head with `?max_stale`; `None` if the request is no such read, chooses its own mode or is malformed.
pub(crate) fn with_max_stale(
    parts: &Parts,
    route: &Route<'_>,
    max_stale: Duration,
) -> Option<Box<Parts>> {
    if parts.method != Method::GET
        || !matches!(route, Route::Family(Family::Catalog | Family::Health, _))
    {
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
    let mut uri = parts.uri.clone().into_parts();
    uri.path_and_query = Some(target.parse().ok()?);
    let mut head = Box::new(parts.clone());
    head.uri = Uri::from_parts(uri).ok()?;
    Some(head)
}
