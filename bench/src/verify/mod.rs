//! Verification: the simulator, fault injection on real servers, storage fault tests and history checkers.

pub mod checker;
pub mod commands;
pub mod nemesis;
#[cfg(feature = "simulation")]
pub mod sim;
pub mod soak;
pub mod storage;
