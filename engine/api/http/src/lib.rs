//! Consul's HTTP API.
//!
//! HTTP/1.1, with one service per executor and one task per connection. Its only interface to the cluster is a
//! [`Gateway`](curia_gateway::Gateway); tests substitute a map. Connections, keys, transactions and the native protocol
//! are generic over it. All other endpoints use it behind `dyn`, and the rare ones are in `curia-admin`.
//! Each folder imports only from the folders listed before it:
//!
//! ```text
//! connection/   TCP and Unix listeners, sockets, timeouts, permits, the access log
//! request/      path, parameters, body, read options, tenants
//! auth/         the request's token, and the permissions that routes require
//! response/     headers, JSON, streamed listings, server-sent events, gzip
//! handler/      what endpoints share: routes, executor context, admission, calls about records, forwarding, cached reads
//! endpoints/    the route table, and one module per family below /v1/
//!
//! serve              the service; one request -> its reply
//! serve_connection   connection -> requests -> responses
//! serve_link         the same for the requests of a link
//! lookup             a path -> its route
//! dispatch           a request -> the rules and the handler of its route
//! error              status codes and error texts
//! validate           the endpoints' validation, applied to commands of native clients
//! support            what the handlers of `curia-admin` use
//! fuzz               entry points for fuzzers
//! ```
//!
//! Invariants: a request is admitted, and has its permit, before its body is read; nothing of a request outlives its response; a
//! slow or broken client costs other clients nothing but its bounded memory.
//!
//! Internal to curia: this API may change in any release.

mod connection;
mod endpoints;
mod handler;
mod request;
mod response;

mod auth;
mod beyond_limit;
mod dispatch;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzz;
mod lookup;
mod serve;
mod serve_connection;
mod serve_link;
pub mod support;
mod validate;

pub use connection::{
    detached::{DetachedConnection, Lasting},
    listen::{ListenError, bind_after_others, bind_after_predecessor, bind_exclusive},
    request_target::escaped as escaped_target,
    unix::{UnixListenError, UnixSocketFile, listen_after_predecessor},
};
pub use endpoints::{kv::pages::PAGE_BYTES_MAX, routes::ROUTES};
pub use error::{is_rejection, status_of};
pub use handler::{
    admit::BeginAudit,
    audit::effect_of,
    native::{
        NativeCaller, NativeService,
        admit::{NativeAdmitted, NativePermit},
        request::{NativeContent, NativeRequest},
    },
    route::Route,
};
pub use request::{browser::Provenance, complexity::check_packed};
pub use response::gzip::GZIP_BYTES_MIN;
pub use serve::HttpService;
pub use serve_connection::Accepted;
