//! Serves snapshots to followers and to peers under repair.
//!
//! raft-rs's snapshot message, or the answer to a damaged peer, names the snapshot; the peer pulls the pieces.

use bytes::Bytes;
use curia_fault::buggify;
use curia_io::FileOp;
use curia_snapshot::names::SnapshotName;
use wire::{ImageChunk, ImageFetch, ServerId, limits};

use super::{Purpose, SILENCES_MAX, Serving, Snapshots};
use crate::event::{Effects, Transfer};

impl Snapshots {
    /// Whether the newest snapshot may be damaged and should be rewritten.
    pub(super) fn is_in_doubt(&self) -> bool {
        let (image, times) = self.silences;
        let borne = SILENCES_MAX.saturating_pow(1 + self.rewrites);
        image.is_some() && image == self.newest() && times >= borne
    }

    /// A follower was sent a snapshot message, or a damaged peer the name of a snapshot.
    pub fn offered(&mut self, now_ns: u64, to: ServerId) {
        let serving = Serving {
            active_ns: now_ns,
            pulled: None,
        };
        let pulled = self
            .serving
            .insert(to, serving)
            .and_then(|before| before.pulled);
        // A peer under repair does not go idle: it requests an unusable snapshot again.
        if pulled.is_some() && pulled == self.newest() {
            self.gave_up();
        }
    }

    /// Records that a follower that still needs the newest snapshot abandoned its transfer.
    pub fn gave_up(&mut self) {
        let newest = self.newest();
        self.silences = match self.silences {
            (image, times) if image == newest => (image, times + 1),
            _ => (newest, 1),
        };
    }

    /// Serves the snapshot piece that a peer requested.
    pub fn serve(&mut self, now_ns: u64, to: ServerId, fetch: &ImageFetch, effects: &mut Effects) {
        let name = SnapshotName {
            shard: self.shard,
            index: fetch.index,
            term: fetch.term,
        };
        if let Some(serving) = self.serving.get_mut(&to) {
            (serving.active_ns, serving.pulled) = (now_ns, Some(name));
        }
        let mut chunk = ImageChunk {
            index: fetch.index,
            term: fetch.term,
            offset: fetch.offset,
            // Placeholder for an unknown length: the decoder rejects a piece beyond the end.
            total: fetch.offset,
            ..ImageChunk::default()
        };
        let Some((_, total)) = self.kept.iter().find(|(kept, _)| *kept == name) else {
            chunk.missing = true;
            effects
                .transfers
                .push((to, self.shard, Transfer::ImageChunk(chunk, Bytes::new())));
            return;
        };
        chunk.total = *total;
        let length_max = buggify!(PieceShort, 100, limits::IMAGE_CHUNK_BYTES_MAX);
        let length = (fetch.length as usize).min(length_max);
        let token = self.token(Purpose::Serve { to, chunk });
        effects.files.push(FileOp::Read {
            name: name.file_name(),
            offset: fetch.offset,
            length,
            token,
        });
    }

    /// Followers that stopped asking, to be reported to raft as failed.
    pub fn take_idle(&mut self, now_ns: u64) -> Vec<ServerId> {
        let idle_ns_max = self.config.idle_ns_max;
        let idle: Vec<ServerId> = self
            .serving
            .iter()
            .filter(|(_, serving)| now_ns > serving.active_ns + idle_ns_max)
            .map(|(server, _)| *server)
            .collect();
        for server in &idle {
            self.serving.remove(server);
        }
        idle
    }
}
