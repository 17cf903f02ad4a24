//! Lets the simulator force rare but correct choices (FoundationDB's `BUGGIFY`).
//!
//! Many code paths depend on limits that a short run never reaches: a full batch, a cache eviction, a
//! full queue. At marked points the simulator may therefore make a rare choice that the code could have
//! made by itself. Every such choice must be *correct*, only unusual; incorrect behaviour is a mutant
//! (`crate::mutant`).
//!
//! The armed points and the random draws come from the simulator's seed, per thread. They exist only with
//! the feature `simulation`: without it `buggify!` is the constant `false`.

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
