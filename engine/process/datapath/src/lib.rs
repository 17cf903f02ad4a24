//! The code that an executor runs for each request: event loop, peer transport, routing and the server port.
//!
//! A future is compiled in the crate that polls it. The tasks of the request path are therefore spawned or boxed
//! here, so that `curia-server`, which starts them, need not be optimised for speed.
//!
//! Internal to curia: this API may change in any release.

pub mod driver;
pub mod link_routes;
pub mod reply;
pub mod routing;
pub mod rpc;
pub mod services;
pub mod transport;
