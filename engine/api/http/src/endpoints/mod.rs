//! The endpoints: their [table](routes), and one module per family below `/v1/`.

pub(crate) mod agent;
pub(crate) mod catalog;
pub(crate) mod kv;
mod named_ports;
pub(crate) mod native;
pub(crate) mod queries;
pub(crate) mod routes;
pub(crate) mod sessions;
pub(crate) mod status;
pub(crate) mod txn;
pub(crate) mod ui;
