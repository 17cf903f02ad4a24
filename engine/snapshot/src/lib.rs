//! The file format of Raft snapshots.
//!
//! As an [`format`]: all rows of all tables, verified to the last bit, written from a view
//! in slices while the state moves on, and read back in slices. [`names`] say which file
//! is which, and [`stored`] reads one back. The same bytes are the snapshot behind which the log is cut, what a follower that
//! fell behind is sent, and (later) what a user archives.
//!
//! Internal to curia: this API may change in any release. Programs use the `engine` package.

#[doc(hidden)]
pub mod fault_tests;
pub mod format;
pub mod names;
pub mod stored;
