//! The endpoints: their [table](routes), and one module per family below `/v1/`.

pub(crate) mod acl;
pub(crate) mod activity;
pub(crate) mod agent;
pub(crate) mod autopilot;
pub(crate) mod catalog;
pub(crate) mod cluster_events;
pub(crate) mod config;
pub(crate) mod coordinates;
pub(crate) mod kv;
pub(crate) mod migration;
mod named_ports;
pub(crate) mod native;
pub(crate) mod operator_kv;
pub(crate) mod queries;
pub(crate) mod raft;
pub(crate) mod readiness;
pub(crate) mod replication;
pub(crate) mod routes;
pub(crate) mod sessions;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod summaries;
pub(crate) mod survey;
pub(crate) mod txn;
pub(crate) mod ui;
pub(crate) mod usage;
