//! Limits concurrent check runs and name lookups by the file descriptors that the process can spare.
//!
//! With a fixed limit, checks that hang would delay all others. With none, they could take the WAL's descriptors.

use std::os::{fd::OwnedFd, unix::net::UnixDatagram};

use curia_runtime::{
    fd_limit::suffice_for_client,
    sync::{Permit, Semaphore},
};
use rustix::process::{Resource, getrlimit};

/// Runs of checks that are under way at once while file descriptors are short.
pub const RUNS_IN_FLIGHT_MAX: u64 = 64;

/// There is one slot for this many descriptors of the process. A run holds up to four.
const DESCRIPTORS_PER_SLOT: u64 = 8;

pub(crate) struct Slots {
    /// Available even when clients have taken all descriptors that they may.
    reserved: Semaphore,
    spare: Semaphore,
}

impl Slots {
    pub(crate) fn new() -> Self {
        Self::for_descriptors(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
    }

    fn for_descriptors(limit: u64) -> Self {
        Self {
            reserved: Semaphore::new(RUNS_IN_FLIGHT_MAX),
            spare: Semaphore::new(
                (limit / DESCRIPTORS_PER_SLOT).saturating_sub(RUNS_IN_FLIGHT_MAX),
            ),
        }
    }

    /// Waits for a slot.
    pub(crate) async fn take(&self) -> Permit<'_> {
        let has_descriptors = UnixDatagram::unbound()
            .is_ok_and(|probe| suffice_for_client(&OwnedFd::from(probe).into()));
        match self.spare.try_acquire_permit(1) {
            Ok(permit) if has_descriptors => return permit,
            _ => {}
        }
        let permit = self.reserved.acquire_permit(1).await;
        permit.expect("the semaphore is never closed")
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn slots_grow_with_the_descriptor_limit() {
        for (limit, expected) in [(100, RUNS_IN_FLIGHT_MAX as usize), (4096, 512)] {
            let slots = Slots::for_descriptors(limit);
            let mut taken = Vec::new();
            while let Some(slot) = block_on(poll_once(slots.take())) {
                taken.push(slot);
            }
            assert_eq!(taken.len(), expected);
        }
    }
}
