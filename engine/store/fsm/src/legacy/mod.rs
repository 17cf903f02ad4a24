//! Superseded rules, which still apply to the entries of a log before its feature level was raised.
//!
//! [`crate::rules`] selects them. They never change, even where they are known to be wrong: a server that replays
//! an old log must reach the state that its peers have.

pub(crate) mod level_1;
pub(crate) mod locks;
pub(crate) mod restore;
pub(crate) mod upgrade;
