//! Would curia keep its promises in a world where everything goes wrong?
//!
//! A deterministic simulator after FoundationDB's and TigerBeetle's: whole clusters of the shipped
//! shard loop, consensus, log, state machine and snapshots, in one thread and virtual time, under one
//! seed that decides everything. A run that fails fails again, for as long as it takes to
//! understand it: `curia-bench simulate --seed N`.
//!
//! | module | job |
//! |---|---|
//! | [`random`], [`queue`] | chance and time |
//! | [`plan`] | what the seed's world is like |
//! | [`world`] | servers, network, disks and clients go through time together |
//! | [`server`], [`restart`], [`network`] | one server and its disks; its ends and beginnings; the links between them |
//! | [`frames`] | whether what travels can be written and read |
//! | [`clients`], [`workload`] | what is asked for, and what clients are told |
//! | [`lockers`], [`session_checks`] | sessions and locks against time: what is asked for, and what is held |
//! | [`readers`] | listings and watches, and whether they are told the truth |
//! | [`restorers`] | archives, and whether they are restored whole or not at all |
//! | [`nemesis`], [`fault_atlas`], [`bit_rot`] | what goes wrong, and what may never be destroyed |
//! | [`repair`] | servers under repair |
//! | [`recorder`] | what is true of all servers together |
//! | [`checks`], [`raft_checks`], [`leases`] | what is true of each server by itself |
//! | [`replica_state`] | where those keep what they know of a server in a shard |
//! | [`trial`], [`shrink`] | one seed from its beginning to its verdict; the least that still fails |
//!
//! Invariants: nothing here reads a clock, a random source or a hash map in its own order; the code
//! under test is the one that ships, driven through `curia_shard` and `curia_io`.

mod bit_rot;
mod checks;
mod clients;
mod fault_atlas;
mod frames;
mod leases;
mod lockers;
mod nemesis;
mod network;
pub mod plan;
mod queue;
mod raft_checks;
pub mod random;
mod readers;
mod recorder;
mod repair;
mod replica_state;
mod restart;
mod restorers;
mod server;
mod session_checks;
pub mod shrink;
#[cfg(test)]
mod tests;
pub mod trial;
mod workload;
mod world;

pub use plan::{Fault, Plan, Wish};
pub use trial::{Outcome, run};
pub use world::Counts;
