//! A lock with one holder: the key `PREFIX/.lock`, acquired by a session as in Consul's library.
//!
//! The key carries [`FLAGS`], which tell contenders that it is a lock and not application data.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::{
    Cleanup,
    store::{Entry, ReadOptions, Store},
};
use crate::error::CliError;

/// Flags of a lock's key, Consul's `LockFlagValue`.
pub(super) const FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;
/// Longest wait of one look at the key.
pub(super) const WAIT: Duration = Duration::from_secs(15);
/// Between two tries while a lock-delay is in force.
pub(super) const RETRY: Duration = Duration::from_secs(5);

const CONFLICT: &str = "Existing key does not match lock use";

#[derive(Clone)]
pub(super) struct Mutex {
    pub(super) store: Store,
    pub(super) key: String,
    pub(super) session: String,
}

impl Mutex {
    fn entry(&self) -> Entry<'_> {
        Entry {
            key: &self.key,
            flags: FLAGS,
            value: b"",
        }
    }

    /// Waits until the lock is ours; `false` if `patience` ends before.
    pub(super) fn acquire(&self, patience: Option<Duration>) -> Result<bool, CliError> {
        let begun = Instant::now();
        let mut read_options = ReadOptions::default();
        for attempt in 0.. {
            read_options.wait = match left(patience, begun) {
                Some(Duration::ZERO) if attempt > 0 => return Ok(false),
                left => left.unwrap_or(WAIT).min(WAIT),
            };
            let (row, index) = self
                .store
                .get(&self.key, read_options)
                .map_err(|failure| failure.saying("failed to read lock"))?;
            match row {
                Some(row) if row.flags != FLAGS => return Err(CliError(CONFLICT.into())),
                Some(row) if row.session == self.session => return Ok(true),
                Some(row) if !row.session.is_empty() => {
                    read_options.index = index;
                    continue;
                }
                _ => {}
            }
            let acquired = self
                .store
                .acquire(self.entry(), &self.session)
                .map_err(|failure| failure.saying("failed to acquire lock"))?;
            if acquired {
                return Ok(true);
            }
            // Another was faster, and is waited for; or a lock-delay is in force, whose end nobody
            // announces.
            let (row, index) = self
                .store
                .get(
                    &self.key,
                    ReadOptions {
                        index: 0,
                        ..read_options
                    },
                )
                .map_err(|failure| failure.saying("failed to read lock"))?;
            read_options.index = 0;
            match row {
                Some(row) if !row.session.is_empty() => read_options.index = index,
                _ => thread::sleep(left(patience, begun).unwrap_or(RETRY).min(RETRY)),
            }
        }
        Ok(false)
    }

    /// The key's modify index while this session holds it. Every later holder gets a greater one.
    pub(super) fn fencing_token(&self) -> Result<u64, CliError> {
        let read_options = ReadOptions {
            consistent: true,
            ..ReadOptions::default()
        };
        let read = self.store.get(&self.key, read_options);
        let (row, _) = read.map_err(|failure| failure.saying("failed to read lock"))?;
        let own = row.filter(|row| row.session == self.session);
        let lost = || CliError("it is no longer held by this session".into());
        own.map(|row| row.modify_index).ok_or_else(lost)
    }

    /// Whether we hold the lock, once the read has returned; and the index for the next read.
    pub(super) fn held(
        &self,
        read_options: ReadOptions,
    ) -> Result<(bool, u64), super::store::Failure> {
        let (row, index) = self.store.get(&self.key, read_options)?;
        Ok((row.is_some_and(|row| row.session == self.session), index))
    }

    pub(super) fn release(&self) -> Result<(), CliError> {
        match self.store.release(self.entry(), &self.session) {
            Ok(_) => Ok(()),
            Err(failure) => Err(failure.saying("failed to release lock")),
        }
    }

    /// Deletes the key if nobody has taken it.
    pub(super) fn clean_up(&self) -> Result<Cleanup, CliError> {
        let (row, _) = self
            .store
            .get(&self.key, ReadOptions::default())
            .map_err(|failure| failure.saying("failed to read lock"))?;
        match row {
            None => Ok(Cleanup::Done),
            Some(row) if row.flags != FLAGS => Err(CliError(CONFLICT.into())),
            Some(row) if !row.session.is_empty() => Ok(Cleanup::InUse),
            Some(row) => match self.store.delete_cas(&self.key, row.modify_index) {
                Ok(true) => Ok(Cleanup::Done),
                Ok(false) => Ok(Cleanup::InUse),
                Err(failure) => Err(failure.saying("failed to remove lock")),
            },
        }
    }
}

/// What is left of one's patience; `None` if it is without end.
pub(super) fn left(patience: Option<Duration>, begun: Instant) -> Option<Duration> {
    patience.map(|patience| patience.saturating_sub(begun.elapsed()))
}
