//! Tests of client agents and datacenters.

mod cached_results;
mod client_access;
pub mod client_agents;
mod client_cached;
mod client_costs;
mod client_dns;
mod client_identity;
mod client_kv;
mod datacenters;
mod default_token;
mod deltas;
mod large_fleet;
mod outages;
pub mod routes;
mod server_trouble;
mod survey;
