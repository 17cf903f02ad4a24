//! Tests of the command line and the native client against fake servers, with no cluster.
//!
//! They are one program to save link time; `scripts/tests` runs its modules in parallel.

mod cli_agent;
mod cli_files;
mod cli_formats;
mod cli_https;
mod cli_kv;
mod cli_membership;
mod fake_server;
mod native_client;
mod tls_support;
