//! Checks that indexes keep rising across an [outage recovery](super::outage).
//!
//! Every later write has a greater index than all that its shard acknowledged before. The index of an acquisition is its
//! fencing token.

use std::collections::BTreeMap;

use wire::{Index, ShardId};

use super::recorder::Broken;

/// The greatest acknowledged index of each shard.
#[derive(Default)]
pub struct Fencing {
    greatest: BTreeMap<ShardId, Index>,
    before_outage: BTreeMap<ShardId, Index>,
}

impl Fencing {
    /// An outage begins. `has_gap` says whether a shard's feature level lets its recovery leave a gap.
    pub fn outage(&mut self, has_gap: impl Fn(ShardId) -> bool) {
        self.before_outage.clone_from(&self.greatest);
        self.before_outage.retain(|shard, _| has_gap(*shard));
    }

    /// A write is acknowledged.
    pub fn written(&mut self, shard: ShardId, index: Index) -> Result<(), Broken> {
        let greatest = self.greatest.entry(shard).or_default();
        *greatest = index.max(*greatest);
        match self.before_outage.get(&shard) {
            Some(before) if index <= *before => Err(format!(
                "fencing tokens: shard {shard} gives out {index} after an outage recovery, and gave out {before} before"
            )),
            _ => Ok(()),
        }
    }
}
