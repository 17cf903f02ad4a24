//! The `curia-bench` subcommands that measure.

pub mod clients;
pub mod compare;
pub mod cores;
pub mod curve;
pub mod discovery;
pub mod dns;
pub mod failover;
pub mod fleet;
pub mod floor;
pub mod latency;
pub mod logins;
pub mod membership;
pub mod memory;
pub mod pairs;
pub mod plot;
pub mod prove;
pub mod restore;
pub mod rust_client;
pub mod scale;
pub mod smoke;
pub mod stalls;
pub mod starts;
pub mod throughput;
pub mod tls;
pub mod waiters;
pub mod workloads;
