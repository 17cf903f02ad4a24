//! The sans-io core that the glommio, blocking and tokio clients of the native protocol share.
//!
//! | file | purpose |
//! |---|---|
//! | `session` | frames in and out, requests in flight, which of them may be retried |
//! | `route` | selects the next server |
//! | `clusters` | keeps a client with its cluster |
//! | `requests` | encodes requests as frames, converts replies to results |
//! | `tls` | the [`ClientTls`] settings; encrypts a connection |
//!
//! Internal to curia: this API may change in any release.

#[doc(hidden)]
pub mod clusters;
#[doc(hidden)]
pub mod error;
mod options;
#[doc(hidden)]
pub mod requests;
#[doc(hidden)]
pub mod route;
#[doc(hidden)]
pub mod session;
#[doc(hidden)]
pub mod tls;

pub use error::ClientError;
pub use options::ClientOptions;
pub use requests::{PutOptions, Read, Written};
pub use tls::ClientTls;
