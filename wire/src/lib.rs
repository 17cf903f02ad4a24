//! The wire format of curia's native protocol, under its released name.
//!
//! The code is the package `curia-wire` in the folder `frames`, because the name `wire` cannot be published.

#[cfg(test)]
mod tests;

pub use curia_wire::*;
