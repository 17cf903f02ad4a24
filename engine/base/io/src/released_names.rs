//! The former names of methods, which programs written against earlier releases call.

use std::task::{Context, Poll};

use crate::Ring;

impl Ring {
    /// The same as [`Self::lacks_single_issuer`].
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.lacks_single_issuer()
    }

    /// The same as [`Self::mark_busy`].
    #[inline]
    pub fn stir(&self) {
        self.mark_busy();
    }

    /// The same as [`Self::take_busy`].
    #[inline]
    pub fn take_stirred(&self) -> bool {
        self.take_busy()
    }

    /// The same as [`Self::set_eventfd_suppressed`].
    #[inline]
    pub fn quieten(&self, quiet: bool) {
        self.set_eventfd_suppressed(quiet);
    }

    /// The same as [`Self::mark_idle`].
    #[inline]
    pub fn rest(&self) {
        self.mark_idle();
    }

    /// The same as [`Self::poll_idle`].
    #[inline]
    pub fn poll_rest(&self, rests: &mut u64, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_idle(rests, cx)
    }
}
