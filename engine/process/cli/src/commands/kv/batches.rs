//! Groups the writes of many keys into transactions, each within one shard and a server's default limits.

use std::mem;

use wire::Placement;

use crate::error::CliError;

/// Most keys of a transaction: a server's default limit.
pub(super) const OPS_MAX: usize = 128;
/// Most bytes of its keys and values. Encoded, they stay below a server's default limit.
pub(super) const BYTES_MAX: usize = 256 * 1024;

/// The write of one key.
pub(super) trait Batched {
    fn key(&self) -> &[u8];

    /// What it counts towards [`BYTES_MAX`]. A write with more stands alone.
    fn bytes(&self) -> usize;
}

/// The batches of some writes. The writes of each shard keep their order, so the last one of a key wins.
pub(super) struct Batches<I, T> {
    writes: I,
    placement: Placement,
    /// The incomplete batch of each shard, with its bytes.
    open: Vec<(Vec<T>, usize)>,
}

impl<I: Iterator<Item = Result<T, CliError>>, T: Batched> Batches<I, T> {
    /// `writes` must stay at its end.
    pub(super) fn new(writes: I, placement: Placement) -> Self {
        Self {
            writes,
            open: (0..placement.shards()).map(|_| (Vec::new(), 0)).collect(),
            placement,
        }
    }

    /// The next batch, which is not empty.
    pub(super) fn take(&mut self) -> Result<Option<Vec<T>>, CliError> {
        for write in &mut self.writes {
            let write = write?;
            let more = write.bytes();
            let shard = self.placement.shard_of(write.key());
            let (batch, bytes) = &mut self.open[usize::from(shard.0)];
            if batch.len() == OPS_MAX || !batch.is_empty() && *bytes + more > BYTES_MAX {
                *bytes = more;
                return Ok(Some(mem::replace(batch, vec![write])));
            }
            *bytes += more;
            batch.push(write);
        }
        let mut rest = self.open.iter_mut().map(|(batch, _)| batch);
        Ok(rest.find(|batch| !batch.is_empty()).map(mem::take))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    impl Batched for (String, usize) {
        fn key(&self) -> &[u8] {
            self.0.as_bytes()
        }

        fn bytes(&self) -> usize {
            self.1
        }
    }

    proptest! {
        #[test]
        fn batches_keep_order_and_limits(
            sizes in prop::collection::vec(prop_oneof![99 => 0..64usize, 1 => 0..BYTES_MAX * 2], 0..600),
            shards in 1..4_u16,
        ) {
            let placement = Placement::new(shards);
            let shard_of = |write: &(String, usize)| placement.shard_of(write.key()).0;
            let numbered = sizes.into_iter().enumerate();
            let mut writes = Vec::from_iter(numbered.map(|(at, size)| (at.to_string(), size)));
            let mut batches = Batches::new(writes.clone().into_iter().map(Ok), placement.clone());
            let mut written = Vec::new();
            while let Some(batch) = batches.take().unwrap() {
                let bytes: usize = batch.iter().map(Batched::bytes).sum();
                prop_assert!(batch.len() <= OPS_MAX && (bytes <= BYTES_MAX || batch.len() == 1));
                prop_assert!(batch.iter().all(|write| shard_of(write) == shard_of(&batch[0])));
                written.extend(batch);
            }
            writes.sort_by_key(shard_of);
            written.sort_by_key(shard_of);
            prop_assert_eq!(written, writes);
        }
    }
}
