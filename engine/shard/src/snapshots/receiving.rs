//! Receives a snapshot from the leader.
//!
//! Several pieces are requested ahead, so that the leader's disk, the network and the local disk work at
//! the same time. Invariant: only a complete, verified, durable snapshot is given to raft.

use bytes::Bytes;
use curia_io::FileOp;
use curia_snapshot::{format::SnapshotLoader, names::SnapshotName};
use wire::{ImageChunk, ImageFetch, Index, RaftEnvelope, ServerId, Term, limits};

use super::{Loaded, Purpose, Receiving, Snapshots, Writing};
use crate::event::{Effects, Notice, Transfer};

/// Most pieces that are requested and have not arrived. Heartbeats queue behind them on the connection.
pub(super) const PIECES_REQUESTED_MAX: u64 = 3;
/// Pieces waiting for the disk at which no more are requested. Bounds memory and the background I/O queue.
pub(super) const PIECES_STORING_MAX: usize = 16;

impl Snapshots {
    /// Starts to pull the snapshot that `message` names, unless it is already being pulled.
    pub fn receive(
        &mut self,
        now_ns: u64,
        from: ServerId,
        message: RaftEnvelope,
        effects: &mut Effects,
    ) {
        let meta = message.message.get_snapshot().get_metadata();
        let name = SnapshotName {
            shard: self.shard,
            index: Index(meta.index),
            term: Term(meta.term),
        };
        if let Some(receiving) = &mut self.receiving {
            // A complete snapshot is being renamed. That operation completes, however slowly, and its
            // completion must not be mistaken for that of another snapshot.
            let whole = self.loaded.is_some();
            let alive = whole
                || receiving.storing > 0
                || now_ns < receiving.asked_ns + self.config.idle_ns_max;
            if alive && receiving.name == name && receiving.from == from {
                receiving.message = message;
                return;
            }
            if whole {
                return;
            }
            let old = receiving.name;
            let token = self.token(Purpose::Remove);
            effects.files.push(FileOp::Remove {
                name: old.temporary_name(),
                token,
            });
        }
        effects.notices.push(Notice::Info(format!(
            "shard {}: this server is behind the leader's log; fetching the snapshot at index {}",
            self.shard, name.index
        )));
        self.loaded = None;
        self.attempts += 1;
        self.receiving = Some(Receiving {
            attempt: self.attempts,
            from,
            message,
            name,
            loader: SnapshotLoader::new(),
            offset: 0,
            total: u64::MAX,
            asked_ns: now_ns,
            requested: 0,
            piece_bytes: None,
            storing: 0,
        });
        self.ask(now_ns, effects);
    }

    /// Requests the next pieces, as far as the limits allow.
    pub(super) fn ask(&mut self, now_ns: u64, effects: &mut Effects) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        receiving.asked_ns = now_ns;
        // All shards may catch up at once, through one connection and one queue.
        let shards = self.shards.max(1);
        if receiving.storing >= PIECES_STORING_MAX.div_ceil(usize::from(shards)) {
            return;
        }
        let (step, pieces) = (receiving.piece_bytes).map_or((1, 1), |it| {
            (it, PIECES_REQUESTED_MAX.div_ceil(u64::from(shards)))
        });
        let end = receiving.total.min(receiving.offset + step * pieces);
        while receiving.requested < end {
            let fetch = ImageFetch {
                index: receiving.name.index,
                term: receiving.name.term,
                offset: receiving.requested,
                length: limits::IMAGE_CHUNK_BYTES_MAX as u32,
            };
            receiving.requested += step;
            effects
                .transfers
                .push((receiving.from, self.shard, Transfer::ImageFetch(fetch)));
        }
    }

    /// Requests the first missing piece again, and no other until it has arrived.
    fn ask_again(&mut self, now_ns: u64, effects: &mut Effects) {
        if let Some(receiving) = &mut self.receiving {
            (receiving.requested, receiving.piece_bytes) = (receiving.offset, None);
        }
        self.ask(now_ns, effects);
    }

    /// Handles a received piece. A damaged piece is requested again; a damaged snapshot is abandoned, and the
    /// leader will offer a snapshot again.
    pub fn chunk(
        &mut self,
        now_ns: u64,
        from: ServerId,
        chunk: &ImageChunk,
        bytes: Bytes,
        effects: &mut Effects,
    ) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        let wanted = receiving.from == from
            && (receiving.name.index, receiving.name.term) == (chunk.index, chunk.term)
            && receiving.offset <= chunk.offset
            && chunk.offset < receiving.total;
        if !wanted {
            return;
        }
        if chunk.offset > receiving.offset {
            // An earlier piece was lost, or is being requested again.
            if receiving.piece_bytes.is_some() {
                self.ask_again(now_ns, effects);
            }
            return;
        }
        let name = receiving.name;
        if chunk.missing {
            self.receiving = None;
            return self.give_up(
                now_ns,
                Some(name),
                "the leader no longer has the snapshot it offered",
                effects,
            );
        }
        if crc32c::crc32c(&bytes) != chunk.crc {
            return self.ask_again(now_ns, effects);
        }
        if let Err(error) = receiving.loader.push(&bytes) {
            self.receiving = None;
            return self.give_up(
                now_ns,
                Some(name),
                &format!("the offered snapshot is damaged: {error}"),
                effects,
            );
        }
        receiving.total = chunk.total;
        receiving.storing += 1;
        let (offset, length) = (receiving.offset, bytes.len() as u64);
        receiving.offset += length;
        if receiving.piece_bytes != Some(length) {
            // The leader chooses the length; requests that assumed another one are void.
            receiving.piece_bytes = Some(length).filter(|length| *length > 0);
            receiving.requested = receiving.offset;
        }
        let whole = receiving.offset >= receiving.total;
        let attempt = receiving.attempt;
        let token = self.token(Purpose::Receive(attempt));
        effects.files.push(FileOp::Write {
            name: name.temporary_name(),
            offset,
            bytes,
            token,
        });
        match whole {
            true => self.finish_receiving(now_ns, effects),
            false => self.ask(now_ns, effects),
        }
    }

    fn finish_receiving(&mut self, now_ns: u64, effects: &mut Effects) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        let (name, bytes, attempt) = (receiving.name, receiving.total, receiving.attempt);
        let loaded = std::mem::take(&mut receiving.loader).finish();
        let checked = loaded
            .map_err(|error| error.to_string())
            .and_then(|(fsm, meta)| {
                let right = (meta.cluster_id, meta.shard, meta.index, meta.term)
                    == (self.cluster_id, name.shard, name.index, name.term);
                right
                    .then_some((fsm, meta))
                    .ok_or_else(|| "it is not the one that was offered".to_owned())
            });
        match checked {
            Ok((fsm, meta)) => {
                self.loaded = Some(Loaded {
                    fsm,
                    meta,
                    name,
                    bytes,
                });
                let token = self.token(Purpose::PublishReceived(attempt));
                let (from, to) = (name.temporary_name(), name.file_name());
                effects.files.push(FileOp::Publish { from, to, token });
            }
            Err(why) => {
                self.receiving = None;
                self.give_up(
                    now_ns,
                    Some(name),
                    &format!("the offered snapshot is damaged: {why}"),
                    effects,
                );
            }
        }
    }

    /// The state built from a received snapshot, once raft has accepted its message. A snapshot that is
    /// being written is given up: it may be older than the one that came.
    pub fn take_loaded(&mut self, effects: &mut Effects) -> Option<Loaded> {
        (self.applied_bytes, self.applied_entries) = (0, 0);
        if let Some(Writing { name, .. }) = self.writing.take() {
            // The file may have either name by now; operations run in order. A snapshot that is rewritten
            // under its own name is still the checkpoint's, and stays.
            let is_kept = self.kept.iter().any(|(kept, _)| *kept == name);
            let named = (!is_kept).then(|| name.file_name());
            for file in [Some(name.temporary_name()), named].into_iter().flatten() {
                let token = self.token(Purpose::Remove);
                effects.files.push(FileOp::Remove { name: file, token });
            }
        }
        self.loaded.take()
    }

    /// Discards a loaded snapshot that Raft did not accept (the replica caught up meanwhile).
    pub fn drop_loaded(&mut self, effects: &mut Effects) {
        if let Some(Loaded { name, .. }) = self.loaded.take() {
            let token = self.token(Purpose::Remove);
            effects.files.push(FileOp::Remove {
                name: name.file_name(),
                token,
            });
        }
    }

    /// Gives up a transfer whose leader has fallen silent, so that another may begin.
    pub fn expire(&mut self, now_ns: u64, effects: &mut Effects) {
        let idle = |receiving: &Receiving| {
            receiving.storing == 0 && now_ns > receiving.asked_ns + self.config.idle_ns_max
        };
        if self.loaded.is_none() && self.receiving.as_ref().is_some_and(idle) {
            let name = self.receiving.take().map(|receiving| receiving.name);
            self.give_up(
                now_ns,
                name,
                "the leader stopped sending its snapshot",
                effects,
            );
        }
    }
}
