//! Process tests: real `curia` servers, started as a user starts them, with one folder per subject.
//!
//! They are one program to save link time.

mod acl;
mod agent;
mod api;
mod backup;
mod catalog;
mod cli;
mod kv;
mod links;
mod overload;
mod raft;
mod releases;
mod rust_client;
mod shards;
mod storage;
mod tls;

// Support code.
mod cli_support;
mod cluster;
#[allow(dead_code, reason = "the other test program uses the rest")]
mod fake_server;
mod tls_support;
