//! Tests of an agent's start, settings, checks and logs.

mod check_log;
mod checks;
mod child_processes;
mod consul_keys;
mod fronts;
mod journal;
mod kernels;
mod life_cycle;
mod log_messages;
mod metrics;
mod monitor;
mod network;
mod planted_faults;
mod probes;
mod registrations;
mod remote_aliases;
mod secrets;
mod settings;
mod starts;
mod system_calls;
