//! Validates and normalizes the definitions that users write and curia stores as JSON.
//!
//! The HTTP API, configuration files and snapshot archives all accept them by the same rules.
//!
//! Internal to curia: this API may change in any release. Programs use the `engine` package.

pub mod config_entry;
pub mod prepared;
pub mod service_fields;
