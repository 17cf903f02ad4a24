//! Tests of the catalog, DNS and prepared queries.

mod cache;
mod dns;
mod http;
mod large_service;
mod max_stale;
mod named_ports;
mod prepared_queries;
mod statuses;
mod summaries;
mod usage;
