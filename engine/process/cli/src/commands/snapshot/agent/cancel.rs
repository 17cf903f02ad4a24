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
    /// Whether the object is missing or forbidden. S3 tells these apart only for a caller that may list.
    pub(super) is_denied: bool,
    /// Whether the object exists, in a storage class from which it cannot be read.
    pub(super) is_archived: bool,
}

impl Failure {
    pub(super) fn transient(why: String) -> Self {
        Self {
            is_transient: true,
            ..why.into()
        }
    }

    /// Puts the step that failed before the cause.
    pub(super) fn during(self, step: &str) -> Self {
        Self {
            why: format!("{step}: {}", self.why),
            ..self
        }
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self {
            why,
            is_transient: false,
            is_denied: false,
            is_archived: false,
        }
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        failure.why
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
    ) -> Result<T, Failure> {
        let mut pauses = RETRY_PAUSES.iter();
        loop {
            self.check()?;
            let failure = match step() {
                Ok(done) => return Ok(done),
                Err(failure) => failure,
            };
            self.check()?;
            let Some(pause) = pauses.next().filter(|_| failure.is_transient) else {
                return Err(failure);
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
