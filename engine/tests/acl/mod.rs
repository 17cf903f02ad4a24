//! Tests of access control.

mod access_states;
mod audit;
mod audit_coverage;
mod audit_outcomes;
mod current_consul;
mod endpoints;
mod error_codes;
mod explain;
mod hidden_keys;
mod initial_token;
mod key_verbs;
mod login;
mod lost_leader;
mod management;
mod mode;
mod native;
mod renewals;
mod revocation;
mod safe_defaults;
mod token_cache;
