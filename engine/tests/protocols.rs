//! Tests of the command line and the native client against fake servers, with no cluster.
//!
//! They are one program to save link time.

mod without_cluster;

// Support code.
mod fake_server;
mod tls_support;
