//! The `curia-bench` subcommands that verify.

pub mod check_history;
pub mod flips;
pub mod images;
pub mod mutants;
pub mod nemesis;
pub mod nth_fault;
pub mod simulate;
