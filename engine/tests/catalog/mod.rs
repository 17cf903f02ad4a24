//! Tests of the catalog, DNS and prepared queries.

mod cache;
mod dns;
mod http;
mod large_service;
mod prepared_queries;
mod statuses;
mod summaries;
mod usage;
