//! Tests of TLS and the cluster key.

mod auto_encrypt;
mod certificates;
mod https;
mod links;
mod server_port;
