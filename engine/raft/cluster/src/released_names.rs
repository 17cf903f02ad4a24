//! The former names of methods, which programs written against earlier releases call.

use wire::{Bootstrap, BootstrapAnswer};

use crate::bootstrap::{Own, Promise};

impl Promise {
    /// The same as [`Self::answer_proposal`].
    #[inline]
    pub fn judge(&mut self, own: &Own, proposal: &Bootstrap) -> BootstrapAnswer {
        self.answer_proposal(own, proposal)
    }
}
