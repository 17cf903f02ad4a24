//! Would the harness notice if this code were wrong?
//!
//! A test that cannot fail proves nothing, and neither does a simulator. So there are *mutants*:
//! faults that are planted at the very places where the code does the right thing, each a slip that
//! somebody could make. The simulator must find every one of them (`curia-bench mutants`).
//!
//! They exist only with the cargo feature `simulation`, which no release has: without it `mutant!` is
//! the constant `false`, and what stands behind it is not compiled. With it, a thread
//! chooses the one that is active on it, and none is unless it does.

#[cfg(feature = "simulation")]
mod planted;

#[cfg(feature = "simulation")]
pub use planted::Mutant;
#[cfg(feature = "simulation")]
pub use planted::active;
#[cfg(feature = "simulation")]
pub use planted::choose;

/// Whether a mutant is active on this thread.
#[cfg(feature = "simulation")]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        $crate::mutant::active($crate::mutant::Mutant::$name)
    };
}

/// `false`: this build has no mutants.
#[cfg(not(feature = "simulation"))]
#[macro_export]
macro_rules! mutant {
    ($name:ident) => {
        false
    };
}
