//! Does each door of a server answer as it should? Without a cluster behind it.
//!
//! One program, for each costs ten seconds to link; `scripts/tests` runs its modules as if they were many.

mod cli_agent;
mod cli_files;
mod cli_formats;
mod cli_https;
mod cli_kv;
mod fake_server;
mod native_client;
mod repository;
mod tls_support;
