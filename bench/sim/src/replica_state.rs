//! The checks' state for each server in each shard.
//!
//! It is looked up after every turn, so it is stored in an array instead of a hash map.

use std::ops::{Index, IndexMut};

use wire::ShardId;

use super::plan::{PLACES_MAX, SHARDS_MAX};

/// A value for each server and shard, the default at first.
#[derive(Default)]
pub struct Seats<T>([[T; SHARDS_MAX]; PLACES_MAX]);

impl<T> Index<(usize, ShardId)> for Seats<T> {
    type Output = T;

    fn index(&self, (server, shard): (usize, ShardId)) -> &T {
        &self.0[server][usize::from(shard.0)]
    }
}

impl<T> IndexMut<(usize, ShardId)> for Seats<T> {
    fn index_mut(&mut self, (server, shard): (usize, ShardId)) -> &mut T {
        &mut self.0[server][usize::from(shard.0)]
    }
}
