//! Tests of TLS and the cluster key.

mod auto_encrypt;
mod callers;
mod certificates;
mod checks;
mod defaults;
mod https;
mod links;
mod refusals;
mod server_port;
mod withdrawal;
