//! Data directory identity and cluster bootstrap rules.
//!
//! The identity of a data directory, and the decision of empty servers to form one cluster.
//!
//! Internal to curia: this API may change in any release. Programs use the `engine` package.

pub mod bootstrap;
pub mod identity;
