//! The `curia-bench` subcommands that verify.

pub mod check_history;
pub mod flips;
#[cfg(feature = "simulation")]
pub mod images;
#[cfg(feature = "simulation")]
pub mod mutants;
pub mod nemesis;
pub mod nth_fault;
#[cfg(feature = "simulation")]
pub mod simulate;
#[cfg(not(feature = "simulation"))]
pub mod simulation_build;
pub mod soak;
pub mod without_io_uring;

#[cfg(not(feature = "simulation"))]
pub use self::{
    simulation_build as images, simulation_build as mutants, simulation_build as simulate,
};
