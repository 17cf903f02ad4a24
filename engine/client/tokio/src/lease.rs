//! The time until which a session or a lock is known to be held.
//!
//! Readers compare with the clock themselves, so a holder is told on time even if the task that renews does not run.
//! Invariant: a lease that has been seen to be lost stays lost.

use std::time::Instant;

use tokio::{select, sync::watch, time::sleep_until};

/// Why a session or a lock can no longer be relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Lost {
    /// One TTL has passed since the last successful renewal was sent. The session may still exist.
    #[error("the session was not renewed for one TTL")]
    NotRenewed,
    /// The session was destroyed, or has expired.
    #[error("the session has ended")]
    SessionEnded,
    /// The lock's key was released, deleted or restored.
    #[error("the key is no longer held by this session")]
    KeyChanged,
    /// The lock's key could not be read for one TTL, so its holder is unknown.
    #[error("the key could not be read for one TTL")]
    KeyUnreadable,
}

#[derive(Clone, Copy, Debug)]
struct Term {
    until: Instant,
    /// Why the lease is lost from `until` on.
    why: Lost,
    /// Whether the servers have refused the last attempt to extend it.
    is_denied: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Lease(watch::Sender<Term>);

impl Lease {
    pub(crate) fn new(until: Instant, why: Lost) -> Self {
        Self(watch::Sender::new(Term {
            until,
            why,
            is_denied: false,
        }))
    }

    /// Has no effect on a lease that is lost.
    pub(crate) fn extend(&self, until: Instant) {
        self.change(|term| (term.until, term.is_denied) = (term.until.max(until), false));
    }

    /// Notes that the servers have refused an attempt to extend it.
    pub(crate) fn deny(&self) {
        self.change(|term| term.is_denied = true);
    }

    pub(crate) fn is_denied(&self) -> bool {
        self.0.borrow().is_denied
    }

    pub(crate) fn end(&self, why: Lost) {
        self.change(|term| (term.until, term.why) = (Instant::now(), why));
    }

    fn change(&self, change: impl FnOnce(&mut Term)) {
        self.0.send_modify(|term| {
            if Instant::now() < term.until {
                change(term);
            }
        });
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.until().is_ok()
    }

    /// The clock is read under the lock that changes take.
    fn until(&self) -> Result<Instant, Lost> {
        let term = self.0.borrow();
        match Instant::now() < term.until {
            true => Ok(term.until),
            false => Err(term.why),
        }
    }

    pub(crate) async fn lost(&self) -> Lost {
        let mut changes = self.0.subscribe();
        loop {
            match self.until() {
                Err(why) => return why,
                Ok(until) => select! {
                    () = sleep_until(until.into()) => {}
                    _ = changes.changed() => {}
                },
            }
        }
    }

    /// The output of `work`, unless the lease is lost first.
    pub(crate) async fn within<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        select! {
            biased;
            _ = self.lost() => None,
            output = work => Some(output),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn a_late_renewal_does_not_revive_a_lease() {
        let lease = Lease::new(Instant::now() + Duration::from_millis(5), Lost::NotRenewed);
        assert_eq!(lease.lost().await, Lost::NotRenewed);
        lease.extend(Instant::now() + HOUR);
        lease.end(Lost::KeyChanged);
        assert!(!lease.is_valid());
        assert_eq!(lease.lost().await, Lost::NotRenewed);
    }

    #[tokio::test]
    async fn an_end_wakes_those_who_wait() {
        let lease = Lease::new(Instant::now() + HOUR, Lost::NotRenewed);
        let end = async { lease.end(Lost::SessionEnded) };
        let (why, ()) = tokio::join!(biased; lease.lost(), end);
        assert_eq!(why, Lost::SessionEnded);
    }
}
