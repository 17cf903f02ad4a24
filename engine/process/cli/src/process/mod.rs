//! Child processes and signals.

pub(crate) mod child;
mod guard;
pub mod signals;
