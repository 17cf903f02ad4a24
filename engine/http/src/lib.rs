//! Consul's HTTP API.
//!
//! hyper's HTTP/1.1 on glommio's sockets, one service per executor, one task per connection.
//! The layer is generic over [`Gateway`](curia_gateway::Gateway), which is all it knows of the
//! cluster; tests put a map in its place.
//!
//! ```text
//! listen    a port that nobody else can take   unix      a socket of the file system
//! serve     connection -> requests -> answers
//!   link      the socket under hyper; phases      sweep     cuts off who is late
//!   rules     who is let in at all
//!   path      which endpoint, which key           params    what the query string asks
//!   routes    all that is served
//!   rates     do clients ask too often
//!   admission is there room                       body      the request's body
//!   kv, txn, agent, sessions  the endpoints       call      what those about records share
//!   shown     when the catalog has this server    cached    what may come from a cache
//!   typed     parts that are kept as JSON         membership  who belongs to the cluster
//!   reply     headers and body                    rows      listings, a piece at a time
//!   texts     long documents, likewise
//!   watch     changes as they come                pages     listings, a page at a time
//!   events    what a watch says                 streams   what goes on until somebody leaves
//!   monitor   the log as it is written            metrics   figures, in Consul's shapes
//!   json      rows as Consul writes them          failure   statuses and texts
//!   gzip      shorter answers                     journal   a line in the log for each
//! ```
//!
//! Invariants: a request is admitted before its body is read; nothing of a request outlives its
//! answer; a slow or broken client costs others nothing but its bounded memory.
//!
//! Internal to curia: this API may change in any release. Programs use the `engine` package.

mod connection;
mod endpoints;
mod handler;
mod request;
mod response;

mod auth;
mod dispatch;
mod error;
#[doc(hidden)]
pub mod fuzz;
mod serve;
mod validate;

pub use connection::{
    listen::{ListenError, bind_after_others, bind_after_predecessor, bind_exclusive},
    unix::{UnixListenError, UnixSocketFile, listen_after_predecessor},
};
pub use endpoints::{acl::management_token, autopilot::health_seen, kv::pages::PAGE_BYTES_MAX};
pub use response::gzip::GZIP_BYTES_MIN;
pub use serve::HttpService;
