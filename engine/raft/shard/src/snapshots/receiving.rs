//! Receives a snapshot from the leader.
//!
//! Several pieces are requested ahead, so that the leader's disk, the network and the local disk work at
//! the same time. Invariant: only a complete, verified, durable snapshot is given to raft.

use bytes::Bytes;
use curia_io::FileOp;
use curia_snapshot::{format::SnapshotLoader, names::SnapshotName};
use wire::{Index, RaftEnvelope, ServerId, SnapshotChunk, SnapshotFetch, Term, limits};

use super::{Loaded, Purpose, Receiving, Snapshots, Writing};
use crate::event::{Effects, Notice, Transfer};

/// Most pieces that are requested and have not arrived. Heartbeats queue behind them on the connection.
pub(super) const PIECES_REQUESTED_MAX: u64 = 3;
/// Pieces waiting for the disk at which no more are requested. Bounds memory and the background I/O queue.
pub(super) const PIECES_STORING_MAX: usize = 16;

/// An unanswered request is repeated so often before the transfer counts as interrupted.
const REPEATS_MAX: u64 = 5;

impl Snapshots {
    /// Whether a second state is being built from the leader's snapshot.
    pub(crate) fn is_receiving_any(&self) -> bool {
        self.receiving.is_some()
    }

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
        }
        self.interrupt();
        let stored = self.take_partial(name, effects);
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
            repeated_ns: now_ns,
            stored,
            requested: 0,
            piece_bytes: None,
            storing: 0,
        });
        self.reload(now_ns, effects);
    }

    /// Requests the next pieces, as far as the limits allow.
    pub(super) fn ask(&mut self, now_ns: u64, effects: &mut Effects) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        receiving.asked_ns = now_ns;
        // All shards may catch up at once, through one connection and one queue.
        let shards = self.shards;
        if receiving.storing >= PIECES_STORING_MAX.div_ceil(usize::from(shards)) {
            return;
        }
        let (step, pieces) = (receiving.piece_bytes).map_or((1, 1), |it| {
            (it, PIECES_REQUESTED_MAX.div_ceil(u64::from(shards)))
        });
        let end = receiving.total.min(receiving.offset + step * pieces);
        while receiving.requested < end {
            let fetch = fetch(receiving.name, receiving.requested);
            receiving.requested += step;
            effects
                .transfers
                .push((receiving.from, self.shard, Transfer::SnapshotFetch(fetch)));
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
        chunk: &SnapshotChunk,
        bytes: Bytes,
        effects: &mut Effects,
    ) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        let wanted = receiving.from == from
            && (receiving.name.index, receiving.name.term) == (chunk.index, chunk.term)
            && receiving.stored <= receiving.offset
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
                name,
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
                name,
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
                    name,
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
                self.remove(file, effects);
            }
        }
        self.loaded.take()
    }

    /// Discards a loaded snapshot that Raft did not accept (the replica caught up meanwhile).
    pub fn drop_loaded(&mut self, effects: &mut Effects) {
        if let Some(Loaded { name, .. }) = self.loaded.take() {
            self.remove(name.file_name(), effects);
        }
    }

    /// Repeats a request that a broken connection may have lost, and interrupts a transfer whose leader has fallen
    /// silent, so that another may begin.
    pub fn expire(&mut self, now_ns: u64, effects: &mut Effects) {
        let Some(receiving) = self.receiving.as_mut().filter(|_| self.loaded.is_none()) else {
            return;
        };
        let (shard, name, idle_ns_max) = (self.shard, receiving.name, self.config.idle_ns_max);
        if receiving.storing == 0 && now_ns > receiving.asked_ns + idle_ns_max {
            effects.notices.push(Notice::Warn(format!(
                "shard {shard}: the leader stopped sending its snapshot at byte {}; the transfer will resume there",
                receiving.offset
            )));
            return self.interrupt();
        }
        // While the stored bytes are read, a request tells the leader that the transfer is alive.
        let is_waiting = receiving.storing == 0 || receiving.offset < receiving.stored;
        let since_ns = receiving.asked_ns.max(receiving.repeated_ns);
        if is_waiting && now_ns > since_ns + idle_ns_max / REPEATS_MAX {
            let offset = receiving.offset.max(receiving.stored);
            receiving.repeated_ns = now_ns;
            (receiving.requested, receiving.piece_bytes) = (offset + 1, None);
            let fetch = Transfer::SnapshotFetch(fetch(name, offset));
            effects.transfers.push((receiving.from, shard, fetch));
        }
    }
}

fn fetch(name: SnapshotName, offset: u64) -> SnapshotFetch {
    SnapshotFetch {
        index: name.index,
        term: name.term,
        offset,
        length: limits::SNAPSHOT_CHUNK_BYTES_MAX as u32,
    }
}
