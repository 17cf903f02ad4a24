//! Would what hardly ever happens go well if it happened all the time?
//!
//! Much of this code decides by bounds that a short run never comes to: a batch is full, a cache
//! forgets, a queue has no room. So at some places the simulator may make the rare choice, one that
//! the code could have made by itself (FoundationDB's `BUGGIFY`). Whatever is chosen here must
//! be *right*, only unusual; what is wrong is a mutant (`crate::mutant`).
//!
//! Which points are armed, and the draws, come from the simulator's seed, thread by thread. They
//! exist only with the feature `simulation`: without it `buggify!` is the constant `false`.

#[cfg(feature = "simulation")]
mod points;

#[cfg(feature = "simulation")]
pub use points::Point;
#[cfg(feature = "simulation")]
pub use points::arm;
#[cfg(feature = "simulation")]
pub use points::strikes;
#[cfg(feature = "simulation")]
pub use points::struck;

/// Whether the rare choice is made here and now; with two values, the rare or the usual one.
#[cfg(feature = "simulation")]
#[macro_export]
macro_rules! buggify {
    ($name:ident) => {
        $crate::buggify::strikes($crate::buggify::Point::$name)
    };
    ($name:ident, $rare:expr, $usual:expr) => {
        if $crate::buggify!($name) {
            $rare
        } else {
            $usual
        }
    };
}

/// `false`, or the usual value: this is no simulator's build.
#[cfg(not(feature = "simulation"))]
#[macro_export]
macro_rules! buggify {
    ($name:ident) => {
        false
    };
    ($name:ident, $rare:expr, $usual:expr) => {
        $usual
    };
}
