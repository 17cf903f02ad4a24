//! The simulator's seeded random number generator.
//!
//! One seed is split into a stream per purpose. The network's draws do not shift the workload's, so a
//! run with one fault disabled stays close to the run with it.

use std::hash::Hasher;

use curia_fault::Rng;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// A source of draws.
#[derive(Clone, Debug)]
pub struct Draw(Rng);

impl Draw {
    /// The draws of one purpose under a seed.
    pub fn new(seed: u64, purpose: u64) -> Self {
        let mut draw = Self(Rng(seed ^ purpose.wrapping_mul(0xD1B5_4A32_D192_ED03)));
        draw.next();
        draw
    }

    /// Any number.
    #[allow(
        clippy::should_implement_trait,
        reason = "it never ends, and is no iterator"
    )]
    pub fn next(&mut self) -> u64 {
        self.0.next()
    }

    /// A number below `bound`, which is not 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// A number from `from` to `to`, both included.
    pub fn within(&mut self, from: u64, to: u64) -> u64 {
        from + self.below(to - from + 1)
    }

    /// True so often in a thousand.
    pub fn chance(&mut self, per_mille: u32) -> bool {
        per_mille > 0 && self.below(1000) < u64::from(per_mille)
    }

    /// One of several.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }

    /// A number whose logarithm is spread evenly: small ones are as common as great ones.
    pub fn spread(&mut self, from: u64, to: u64) -> u64 {
        let octaves = (to / from.max(1)).max(1).ilog2() + 1;
        let octave = self.below(u64::from(octaves));
        let least = from << octave;
        self.within(least, (2 * least).min(to).max(least))
    }
}

/// A running digest of whatever happens: equal for two runs only if they were the same run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(pub u64);

impl Digest {
    /// Takes in a number.
    pub fn mix(&mut self, with: u64) {
        let mixed = (self.0 ^ with).wrapping_mul(0x9FB2_1C65_1E98_DF25);
        self.0 = mixed ^ (mixed >> 29);
    }

    /// Takes in bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.mix(Self::of(bytes));
    }

    /// Of bytes alone.
    pub fn of(bytes: &[u8]) -> u64 {
        xxh3_64(bytes)
    }
}

/// For what has no number of its own. Unlike a hash map's hasher it is the same in every build.
impl Hasher for Digest {
    fn write(&mut self, bytes: &[u8]) {
        self.bytes(bytes);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
