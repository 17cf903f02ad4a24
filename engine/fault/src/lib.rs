//! Planted faults and rare choices for the simulator.
//!
//! Internal to curia: this API may change in any release. Programs use the `engine` package.

pub mod buggify;
pub mod mutant;
pub mod process;

/// Whether this build contains planted faults and rare choices (cargo feature `simulation`).
pub const COMPILED_IN: bool = cfg!(feature = "simulation");
