//! Benchmarks: load generators, the hardware floor and cost counters.

pub mod commands;
pub mod counters;
pub mod dns;
pub mod first_commit;
pub mod fleet;
pub mod floor;
pub mod host;
pub mod load;
pub mod pauses;
pub mod plot;
pub mod run;
pub mod runner;
pub mod slice;
pub mod start;
pub mod subject;
pub mod threads;
pub mod workloads;
