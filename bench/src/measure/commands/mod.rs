//! The `curia-bench` subcommands that measure.

pub mod clients;
pub mod compare;
pub mod cores;
pub mod distance;
pub mod dns;
pub mod failover;
pub mod fleet;
pub mod floor;
pub mod hosts;
pub mod keys;
pub mod latency;
pub mod membership;
pub mod memory;
pub mod pairs;
pub mod plot;
pub mod prove;
pub mod smoke;
pub mod tls;
pub mod workloads;
