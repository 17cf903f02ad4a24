//! Tests of TLS and the cluster key.

mod auto_encrypt;
mod certificates;
mod checks;
mod https;
mod links;
mod server_port;
