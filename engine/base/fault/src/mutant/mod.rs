//! Mutants: planted faults that show whether the simulator detects bugs.
//!
//! A simulator that cannot fail proves nothing. Each *mutant* is a plausible programming mistake, planted
//! at the place where the code does the correct thing. The simulator must detect every one of them
//! (`curia-bench mutants`). Each is also *pinned* by a script or a unit test that fails with it.
//!
//! Mutants exist only with the cargo feature `simulation`, which no release has: without it `mutant!` is
//! the constant `false`, and the faulty code is not in the binary. With it, each thread selects its
//! active mutant; by default none is active.

#[cfg(feature = "simulation")]
mod pins;
#[cfg(feature = "simulation")]
mod planted;

#[cfg(feature = "simulation")]
pub use self::{
    pins::assert_detects,
    planted::{Mutant, active, any_active, choose},
};

/// `false`: this build has no mutants.
#[cfg(not(feature = "simulation"))]
#[inline]
pub fn any_active() -> bool {
    false
}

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
