//! Cancels a running backup, and retries its steps after transient failures.

use std::{
    io,
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use super::LOG;

/// The pauses before the second and the third try of a step.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(2)];

/// Why a step failed.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) why: String,
    /// Whether another try may succeed.
    pub(super) is_transient: bool,
}

impl Failure {
    pub(super) fn transient(why: String) -> Self {
        let is_transient = true;
        Self { why, is_transient }
    }
}

/// Set by the main thread, and checked by the backup between its steps and at each read.
#[derive(Clone, Default)]
pub(super) struct Cancel(Arc<AtomicBool>);

impl Cancel {
    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(super) fn check(&self) -> Result<(), String> {
        match self.0.load(Ordering::Relaxed) {
            true => Err("the backup was cancelled".into()),
            false => Ok(()),
        }
    }

    /// A reader that fails once the backup is cancelled.
    pub(super) fn reader<'a>(&'a self, from: &'a mut dyn Read) -> Cancellable<'a> {
        Cancellable(self, from)
    }

    /// Runs `step` until it succeeds, fails for good, or has used up [`RETRY_PAUSES`].
    pub(super) fn retry<T>(
        &self,
        mut step: impl FnMut() -> Result<T, Failure>,
    ) -> Result<T, String> {
        let mut pauses = RETRY_PAUSES.iter();
        loop {
            self.check()?;
            let failure = match step() {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            self.check()?;
            let Some(pause) = pauses.next().filter(|_| failure.is_transient) else {
                return Err(failure.why);
            };
            log::debug!(target: LOG, "Retrying: {}", failure.why);
            thread::sleep(*pause);
        }
    }
}

/// See [`Cancel::reader`].
pub(super) struct Cancellable<'a>(&'a Cancel, &'a mut dyn Read);

impl Read for Cancellable<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.check().map_err(io::Error::other)?;
        self.1.read(buf)
    }
}
