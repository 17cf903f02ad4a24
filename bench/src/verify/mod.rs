//! Verification: the simulator, fault injection on real servers, storage fault tests and history checkers.

pub mod commands;
pub mod nemesis;
pub mod soak;
pub mod storage;

pub use curia_checker as checker;
#[cfg(feature = "simulation")]
pub use curia_sim as sim;
