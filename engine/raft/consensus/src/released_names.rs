//! The former names of methods, which programs written against earlier releases call.

use raft::eraftpb::ConfState;
use wire::{Index, ServerId, Term};

use crate::{EntryStore, Replica, SnapshotDescriptor};

impl Replica {
    /// The same as [`Self::broadcast_commit`].
    #[inline]
    pub fn tell_commit(&mut self) {
        self.broadcast_commit();
    }

    /// The same as [`Self::has_commit_to_broadcast`].
    #[inline]
    pub fn has_commit_to_tell(&self) -> bool {
        self.has_commit_to_broadcast()
    }

    /// The same as [`Self::report_snapshot`].
    #[inline]
    pub fn report_image(&mut self, peer: ServerId, installed: bool) {
        self.report_snapshot(peer, installed);
    }

    /// The same as [`Self::snapshot_entry`].
    #[inline]
    pub fn image_entry(&self) -> (Index, Term) {
        self.snapshot_entry()
    }

    /// The same as [`Self::has_pending_snapshot`].
    #[inline]
    pub fn has_pending_image(&self) -> bool {
        self.has_pending_snapshot()
    }
}

impl EntryStore {
    /// The same as [`Self::offer_snapshot`].
    #[inline]
    pub fn offer_image(&mut self, image: SnapshotDescriptor, conf_state: ConfState) {
        self.offer_snapshot(image, conf_state);
    }

    /// The same as [`Self::snapshot_entry`].
    #[inline]
    pub fn image_entry(&self) -> (Index, Term) {
        self.snapshot_entry()
    }

    /// The same as [`Self::want_snapshot`].
    #[inline]
    pub fn want_image(&self) {
        self.want_snapshot();
    }

    /// The same as [`Self::take_snapshot_wanted`].
    #[inline]
    pub fn take_image_wanted(&self) -> bool {
        self.take_snapshot_wanted()
    }
}
