//! Applies Consul's `limits.request_limits` to HTTP requests.

use std::time::{Duration, Instant};

use curia_config::http_limits::RateMode;
use curia_gateway::{Gateway, metrics::Counted, rate_limit::Rated};
use curia_runtime::{
    clock::boottime_ns,
    log_throttle::{LogThrottle, left_out},
    pacing,
};
use http::{Method, StatusCode};

use super::{context::Context, route::Route};
use crate::error::HttpError;

const ELSEWHERE: &str = "rate limit exceeded, try again later or against a different server";
const LATER: &str =
    "rate limit exceeded for operation that can only be performed by the leader, try again later";

/// Between two warnings of one executor.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

thread_local! {
    static WARNINGS: LogThrottle = LogThrottle::new(WARNING_INTERVAL);
}

/// The rate limit that applies to a request on its admission.
pub(crate) fn rated(method: &Method, route: &Route) -> Option<Rated> {
    match *method {
        _ if !route.is_rated => None,
        Method::GET => Some(Rated::Read),
        Method::PUT | Method::POST | Method::DELETE => Some(Rated::Write),
        _ => None,
    }
}

/// Takes a token from the rate limit's bucket, or refuses the request.
pub(crate) fn take<G: Gateway>(context: &Context<G>, rated: Rated) -> Result<(), HttpError> {
    let limits = context.limits().requests;
    if limits.mode == RateMode::Disabled
        || context
            .info
            .buckets
            .take(&limits, rated, pacing::client(), boottime_ns())
    {
        return Ok(());
    }
    context.meter.count(Counted::RateExceeded);
    let is_enforced = limits.mode == RateMode::Enforcing;
    let limit = match rated {
        Rated::Read => "global/read",
        Rated::Write => "global/write",
    };
    log::debug!(
        target: "agent.http",
        "request exceeded allowed rate limit: limit_type={limit} limit_enforced={is_enforced}"
    );
    if !is_enforced {
        return Ok(());
    }
    if let Some(others) = WARNINGS.with(|it| it.admit(Instant::now())) {
        log::warn!(
            target: "agent.http",
            "request refused at limits.request_limits; find the client with `curia operator top`, or raise the rate: \
             limit_type={limit}{}",
            left_out(others)
        );
    }
    let refused = &context.load.requests_refused;
    refused.set(refused.get() + 1);
    // Another server would only forward the write to this leader.
    let is_leader = || context.gateway.status().leader == context.info.server_address;
    Err(match rated {
        Rated::Write if is_leader() => HttpError {
            retry_after_s: Some(1),
            ..HttpError::new(StatusCode::SERVICE_UNAVAILABLE, LATER)
        },
        _ => HttpError::busy(ELSEWHERE),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup;

    #[test]
    fn requests_are_counted_as_consul_counts_them() {
        for (method, path, rated) in [
            (Method::GET, "/v1/kv/a", Some(Rated::Read)),
            (Method::DELETE, "/v1/kv/a", Some(Rated::Write)),
            (Method::GET, "/v1/health/service/web", Some(Rated::Read)),
            (Method::PUT, "/v1/session/renew/x", Some(Rated::Write)),
            (Method::PUT, "/v1/event/fire/x", Some(Rated::Write)),
            (Method::GET, "/v1/event/list", None),
            (Method::PUT, "/v1/agent/service/register", None),
            (Method::GET, "/v1/status/leader", None),
            (Method::GET, "/v1/operator/raft/configuration", None),
            (Method::PUT, "/v1/operator/autopilot/configuration", None),
            (Method::OPTIONS, "/v1/kv/a", None),
            (Method::POST, "/v1/kv/a", Some(Rated::Write)),
        ] {
            let route = lookup::find_path(&method, path).route;
            assert_eq!(super::rated(&method, route), rated, "{method} {path}");
        }
    }
}
