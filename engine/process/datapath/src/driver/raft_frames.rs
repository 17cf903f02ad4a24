//! Encodes a turn's Raft messages into the connections to the peers.

use curia_shard::Effects;
use wire::{RaftEnvelope, RaftFrameEncoder};

use crate::transport::peers::PeerPool;

/// Keeps its buffers from turn to turn.
#[derive(Default)]
pub(super) struct RaftFrames {
    encoder: RaftFrameEncoder,
    batch: Vec<RaftEnvelope>,
}

impl RaftFrames {
    /// One frame per peer and shard, holding all its messages of this turn.
    pub(super) fn send(&mut self, peers: &PeerPool, effects: &mut Effects) {
        let mut messages: Vec<_> = effects.raft.drain(..).collect();
        messages.sort_by_key(|(to, shard, _)| (*to, *shard));
        let mut messages = messages.into_iter().peekable();
        while let Some((to, shard, first)) = messages.next() {
            self.batch.clear();
            self.batch.push(first);
            while let Some((_, _, next)) = messages.next_if(|(t, s, _)| (*t, *s) == (to, shard)) {
                self.batch.push(next);
            }
            let (encoder, batch) = (&mut self.encoder, &self.batch);
            peers.send(to, |out| encoder.encode(shard, batch, out));
        }
    }
}
