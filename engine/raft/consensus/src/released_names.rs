//! The former names of methods, which programs written against earlier releases call.

use crate::Replica;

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
}
