//! What endpoints share: routes, the executor context, admission, the request, calls about records, rate limits and cached reads.

mod account;
pub(crate) mod admit;
pub(crate) mod audit;
pub(crate) mod cached;
pub(crate) mod call;
pub(crate) mod context;
pub(crate) mod datacenters;
mod fallbacks;
pub(crate) mod forward;
pub(crate) mod native;
mod outgoing_token;
pub(crate) mod owner;
pub(crate) mod rate_limit;
mod refused_tokens;
pub(crate) mod request;
pub(crate) mod route;
pub(crate) mod shared_queries;
pub(crate) mod sweep;
pub(crate) mod verifier;
pub(crate) mod versions;
