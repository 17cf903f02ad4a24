//! An empty package that gives a test build of one crate the features of a workspace build.
//!
//! Cargo unifies features over the selected packages only, so `cargo test -p A` and `cargo test -p B` each compile
//! their own copy of what they share. `scripts/quick` selects this package too. It has no test target, so nothing
//! is built for it, and its dependencies still decide the features.

fn main() {}
