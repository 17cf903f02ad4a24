//! Serves snapshots to followers and to peers under repair.
//!
//! raft-rs's snapshot message, or the answer to a damaged peer, names the snapshot; the peer pulls the pieces.
//! The sender limits the rate by delaying its answers, which works with peers of any version.

use std::collections::VecDeque;

use bytes::Bytes;
use curia_fault::buggify;
use curia_io::FileOp;
use curia_snapshot::names::SnapshotName;
use wire::{ServerId, SnapshotChunk, SnapshotFetch, limits};

use super::{Purpose, SILENCES_MAX, Serving, Snapshots};
use crate::event::{Effects, Transfer};

/// Unused time that a throttled transfer may make up for, ns. Waiting requests are looked at only once a tick.
const BURST_NS: u64 = 500_000_000;
/// A throttled piece takes at most this fraction of a second, so that no peer takes the sender for silent.
const PIECES_PER_SECOND_MIN: u64 = 16;
/// Most requests of one peer that wait for the throttle. The peer repeats one that is dropped.
const WAITING_PER_PEER_MAX: usize = 8;
/// Idle timeouts for which the log is kept after a transfer was interrupted, so that it can resume.
const AWAITED_TIMEOUTS: u64 = 12;

/// The limit on the rate of one shard's transfers.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// 0 for no limit.
    bytes_per_second: u64,
    /// When the next piece may be read, ns.
    next_ns: u64,
    waiting: VecDeque<(ServerId, SnapshotFetch)>,
    bytes_sent: u64,
}

impl Snapshots {
    /// Limits the transfers of all shards together to `bytes_per_second`; 0 for no limit.
    pub fn throttle(&mut self, bytes_per_second: u64) {
        self.throttle.bytes_per_second = bytes_per_second.div_ceil(u64::from(self.shards));
    }

    /// Bytes that were read for peers since the start.
    pub fn bytes_sent(&self) -> u64 {
        self.throttle.bytes_sent
    }

    /// Whether a follower needs the log after the newest snapshot, for a transfer under way or one that may resume.
    pub(crate) fn keeps_log(&self) -> bool {
        !self.serving.is_empty() || !self.awaited.is_empty()
    }

    /// Whether the newest snapshot may be damaged and should be rewritten.
    pub(super) fn is_in_doubt(&self) -> bool {
        let (snapshot, times) = self.silences;
        let borne = SILENCES_MAX.saturating_pow(1 + self.rewrites);
        self.scrub.damaged || snapshot.is_some() && snapshot == self.newest() && times >= borne
    }

    /// A follower was sent a snapshot message, or a damaged peer the name of a snapshot.
    pub fn offered(&mut self, now_ns: u64, to: ServerId) {
        let serving = Serving {
            active_ns: now_ns,
            pulled: None,
            midway: false,
        };
        self.awaited.remove(&to);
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
            (snapshot, times) if snapshot == newest => (snapshot, times + 1),
            _ => (newest, 1),
        };
    }

    /// Serves the snapshot piece that a peer requested, as soon as the throttle allows.
    pub fn serve(
        &mut self,
        now_ns: u64,
        to: ServerId,
        fetch: &SnapshotFetch,
        effects: &mut Effects,
    ) {
        let name = self.name_in(fetch);
        if let Some(serving) = self.serving.get_mut(&to) {
            if serving.pulled.is_none() && fetch.offset > 0 {
                // The peer resumes, so it had no fault to find with the snapshot.
                self.silences = (None, 0);
            }
            (serving.active_ns, serving.pulled) = (now_ns, Some(name));
        }
        let waiting = &mut self.throttle.waiting;
        let of_peer = || waiting.iter().filter(|(peer, _)| *peer == to);
        if of_peer().count() < WAITING_PER_PEER_MAX && of_peer().all(|(_, other)| other != fetch) {
            waiting.push_back((to, fetch.clone()));
        }
        self.serve_waiting(now_ns, effects);
    }

    /// Serves the requests whose time has come.
    pub fn serve_waiting(&mut self, now_ns: u64, effects: &mut Effects) {
        while now_ns >= self.throttle.next_ns
            && let Some((to, fetch)) = self.throttle.waiting.pop_front()
        {
            let bytes = self.read_piece(to, &fetch, effects);
            let throttle = &mut self.throttle;
            throttle.bytes_sent += bytes;
            if let Some(takes_ns) = (bytes * 1_000_000_000).checked_div(throttle.bytes_per_second) {
                throttle.next_ns = throttle.next_ns.max(now_ns.saturating_sub(BURST_NS)) + takes_ns;
            }
        }
    }

    fn name_in(&self, fetch: &SnapshotFetch) -> SnapshotName {
        SnapshotName {
            shard: self.shard,
            index: fetch.index,
            term: fetch.term,
        }
    }

    /// Starts to read a piece for a peer, and returns its length.
    fn read_piece(&mut self, to: ServerId, fetch: &SnapshotFetch, effects: &mut Effects) -> u64 {
        let name = self.name_in(fetch);
        let mut chunk = SnapshotChunk {
            index: fetch.index,
            term: fetch.term,
            offset: fetch.offset,
            // Placeholder for an unknown length: the decoder rejects a piece beyond the end.
            total: fetch.offset,
            ..SnapshotChunk::default()
        };
        let mut kept = self.kept.iter();
        let Some(&(_, total)) = kept.find(|it| it.0 == name && fetch.offset < it.1) else {
            chunk.missing = true;
            effects
                .transfers
                .push((to, self.shard, Transfer::SnapshotChunk(chunk, Bytes::new())));
            return 0;
        };
        chunk.total = total;
        let length_max = match self.throttle.bytes_per_second {
            0 => usize::MAX,
            rate => rate.div_ceil(PIECES_PER_SECOND_MIN) as usize,
        };
        let length_max =
            length_max.min(buggify!(PieceShort, 100, limits::SNAPSHOT_CHUNK_BYTES_MAX));
        let length = (fetch.length as usize).min(length_max);
        let left = total - fetch.offset;
        if let Some(serving) = self.serving.get_mut(&to) {
            serving.midway = left > length as u64;
        }
        let token = self.token(Purpose::Serve { to, chunk });
        effects.files.push(FileOp::Read {
            name: name.file_name(),
            offset: fetch.offset,
            length,
            token,
        });
        left.min(length as u64)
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
            if self.serving.remove(server).is_some_and(|it| it.midway) {
                (self.awaited).insert(*server, now_ns + AWAITED_TIMEOUTS * idle_ns_max);
            }
        }
        self.awaited.retain(|_, until_ns| now_ns < *until_ns);
        idle
    }
}
