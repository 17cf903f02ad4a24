//! Child processes and signals.

pub(crate) mod child;
pub mod signals;
