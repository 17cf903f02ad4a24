//! Sorts, collects and drops with little machine code.
//!
//! An optimised crate compiles its own copy of each generic function that it uses, unless the function is never
//! inlined and a lower crate has that instance. One copy of the standard sort takes about 6 KB.
//!
//! Internal to curia: this API may change in any release.

mod collect;
mod outlined;
mod sort;

pub use collect::Collect;
pub use outlined::Outlined;
pub use sort::ColdSort;
