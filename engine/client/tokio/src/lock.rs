//! Locks with fencing tokens, by the conventions of Consul's Go client.
//!
//! ```text
//! create a session ─► wait until the key is free ─► acquire ─► hold ─► release ─► destroy the session
//!        ▲                        │ session lost                 │ lost: stop renewing, and
//!        └────────────────────────┘                              ▼ release only when the guard is dropped
//! ```
//!
//! Each attempt has a session of its own, since a session that holds a key may acquire it again. A cancellation
//! interrupts only reads and pauses: a release must not overtake the acquisition that it undoes.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_client_core::requests;
use curia_wire::{Index, KvCommand, KvRow, KvVerb, QueryBody, TxnError, texts};
use tokio::{select, time::timeout};

use crate::{
    Client, Error, Lost, Result, Txn,
    error::misfit,
    lease::Lease,
    session::{Live, Ready, Stop, Task},
    stream::{Backoff, WAIT},
};

/// The flags that mark a key as a lock, Consul's `LockFlagValue`.
const LOCK_FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;

/// The guard of a lock. Dropping it releases the lock in the background, which needs the runtime to go on running.
#[derive(Debug)]
#[must_use = "the lock is released when it is dropped"]
pub struct Lock {
    held: Held,
    task: Task,
}

#[derive(Clone, Debug)]
struct Held {
    session: Live,
    /// The key as it was acquired.
    row: KvRow,
    /// Until when the key is known to have this holder.
    lease: Lease,
}

impl Client {
    /// Waits until this process holds the lock `key`, also through outages. To give up, drop the future, for example by
    /// `tokio::time::timeout`. Waiters are served in no particular order.
    ///
    /// `curia lock PREFIX` and `consul lock PREFIX` hold the key `PREFIX/.lock`.
    ///
    /// # Errors
    ///
    /// [`Error::NotALock`] if the key holds other data; [`Error::Refused`] or [`Error::Aborted`] if the token or the
    /// session's options are refused.
    pub async fn lock(&self, key: impl AsRef<[u8]>) -> Result<Lock> {
        self.campaign(key, []).await
    }

    /// Waits until this process leads the election `key`. That is a [lock](Self::lock) whose `value`, such as this
    /// process's address, others can [observe](Self::observe).
    pub async fn campaign(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Lock> {
        let contender = Contender {
            client: self.for_sessions(),
            key: Bytes::copy_from_slice(key.as_ref()),
            value: Bytes::copy_from_slice(value.as_ref()),
        };
        let (held, task) = Task::start(self, |ready, stop| contender.run(ready, stop)).await?;
        Ok(Lock { held, task })
    }
}

impl Lock {
    /// The `ModifyIndex` of the acquisition. Every later holder of this key gets a greater one.
    pub fn fencing_token(&self) -> u64 {
        self.held.row.modify_index.0
    }

    /// Resolves when the work under the lock must stop: when the key changes its holder, or one TTL after the last
    /// successful renewal was sent. A lost lock stays lost.
    pub async fn lost(&self) -> Lost {
        self.held.lost().await
    }

    /// Whether [`Self::lost`] would still wait.
    pub fn is_held(&self) -> bool {
        self.held.lease.is_valid() && self.held.session.lease.is_valid()
    }

    /// The id of the session that holds the lock.
    pub fn session_id(&self) -> &str {
        &self.held.session.id
    }

    /// Releases the lock without a lock-delay, destroys its session, and waits for both. After an error the session
    /// expires by itself. It is no error if the lock was lost.
    pub async fn unlock(self) -> Result<()> {
        self.task.finish().await
    }

    /// Gives up the leadership, as [`Self::unlock`] does.
    pub async fn resign(self) -> Result<()> {
        self.unlock().await
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.held.row.key
    }
}

impl Held {
    async fn lost(&self) -> Lost {
        select! {
            biased;
            why = self.session.lease.lost() => why,
            why = self.lease.lost() => why,
        }
    }
}

struct Contender {
    client: Client,
    key: Bytes,
    value: Bytes,
}

/// The result of one acquisition.
enum Attempt {
    Acquired(KvRow),
    /// The key has changed since it was read.
    Raced,
    /// A lock-delay is running, or the outcome is unknown.
    Later,
    SessionEnded,
}

impl Contender {
    async fn run(self, ready: Ready<Held>, mut stop: Stop) -> Result<()> {
        let mut backoff = Backoff::default();
        loop {
            match Live::create(&self.client).await {
                Ok(session) => {
                    let (mut renewing, mut has_tried) = (pin!(session.renew()), false);
                    let acquired = select! {
                        biased;
                        // It ends when the session is lost.
                        () = &mut renewing => Ok(None),
                        acquired = self.acquire(&session, &mut stop, &mut has_tried) => acquired,
                    };
                    if let Ok(Some(held)) = acquired {
                        ready.send(held.clone());
                        select! {
                            () = stop.wait() => {}
                            () = renewing => {}
                            _ = held.lease.within(self.monitor(&held)) => {}
                        }
                        if let Some(why) = stop.unless(held.lost()).await {
                            held.lease.end(why);
                            session.lease.end(why);
                        }
                        // A release starts no lock-delay, so it must wait until the holder has stopped its work.
                        stop.wait().await;
                        return self.clean_up(&session, true).await;
                    }
                    let _ = self.clean_up(&session, has_tried).await;
                    if let Err(error) = acquired {
                        return ready.fail(error);
                    }
                }
                Err(error) if error.is_transient() => {}
                Err(error) => return ready.fail(error),
            }
            if stop.unless(backoff.pause()).await.is_none() {
                return Ok(());
            }
        }
    }

    /// Acquires the key; `None` if the caller or the session is gone. Sets `has_tried` before the first write.
    async fn acquire(
        &self,
        session: &Live,
        stop: &mut Stop,
        has_tried: &mut bool,
    ) -> Result<Option<Held>> {
        let mut backoff = Backoff::default();
        loop {
            let Some(index) = stop.unless(self.wait_until_free(session)).await else {
                return Ok(None);
            };
            let (index, sent) = (index?, Instant::now());
            *has_tried = true;
            match self.attempt(session, index).await? {
                // Another shard may not know yet that the session has ended.
                Attempt::Acquired(row) if session.lease.is_valid() => {
                    let lease = Lease::new(sent + self.ttl(), Lost::KeyUnreadable);
                    // After a slow answer, the holder acquires again.
                    if sent.elapsed() < self.ttl() / 2 {
                        let session = session.clone();
                        return Ok(Some(Held {
                            session,
                            row,
                            lease,
                        }));
                    }
                }
                Attempt::Acquired(_) | Attempt::SessionEnded => return Ok(None),
                Attempt::Raced => {}
                Attempt::Later => drop(stop.unless(backoff.pause()).await),
            }
        }
    }

    /// Waits until no other session holds the key, and returns its modify index, or 0.
    async fn wait_until_free(&self, session: &Live) -> Result<Index> {
        let (mut seen, mut backoff) = (Index(0), Backoff::default());
        loop {
            match self.read(seen, WAIT).await {
                Ok((None, _)) => return Ok(Index(0)),
                Ok((Some(row), _)) if row.flags != LOCK_FLAGS => {
                    return Err(Error::NotALock(String::from_utf8_lossy(&self.key).into()));
                }
                Ok((Some(row), _)) if row.session.is_empty() || row.session == session.id => {
                    return Ok(row.modify_index);
                }
                Ok((Some(_), index)) => seen = index,
                Err(error) if error.is_transient() => backoff.pause().await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Acquires the key if its modify index is still `index`, so that no other data is overwritten. A transaction
    /// returns the fencing token in the same step.
    async fn attempt(&self, session: &Live, index: Index) -> Result<Attempt> {
        let txn = Txn::new().check(&self.key, index);
        let txn = txn.lock(&self.key, &self.value, LOCK_FLAGS, &session.id);
        match self.client.txn(txn).await {
            Ok(mut rows) => rows.pop().map(Attempt::Acquired).ok_or_else(misfit),
            Err(Error::Aborted(errors)) => refused(&errors).ok_or(Error::Aborted(errors)),
            Err(error) if error.is_transient() => Ok(Attempt::Later),
            Err(error) => Err(error),
        }
    }

    /// Extends the key's lease while the key names the session. Renewals alone would miss a deletion or a restore.
    async fn monitor(&self, held: &Held) {
        let (mut seen, mut backoff) = (held.row.modify_index, Backoff::default());
        let wait = WAIT.min(self.ttl() / 6);
        loop {
            let sent = Instant::now();
            let waited = if seen == Index(0) {
                Duration::ZERO
            } else {
                wait
            };
            // A reconnect starts the wait again, so a read that does not wait follows a late one.
            let read = timeout(self.ttl() / 3, self.read(seen, wait)).await;
            match read.ok().and_then(Result::ok) {
                Some((Some(row), index))
                    if row.session == held.row.session
                        && row.create_index == held.row.create_index =>
                {
                    // An unchanged key was read at the end of the wait. An answer may have been under way for long.
                    let read = if index == seen { sent + waited } else { sent };
                    held.lease.extend(read.min(Instant::now()) + self.ttl());
                    (seen, backoff) = (index, Backoff::default());
                }
                Some(_) => return held.lease.end(Lost::KeyChanged),
                None => {
                    seen = Index(0);
                    backoff.pause().await;
                }
            }
        }
    }

    /// Releases the key if the session may hold it, and then destroys the session. The other order would start a
    /// lock-delay.
    async fn clean_up(&self, session: &Live, may_hold: bool) -> Result<()> {
        let release = KvCommand {
            verb: KvVerb::Unlock,
            key: &self.key,
            value: &self.value,
            flags: LOCK_FLAGS,
            index: 0,
            session: session.id.as_bytes(),
        };
        let released = match may_hold {
            true => session
                .repeat(|| self.client.write(release))
                .await
                .map(drop),
            false => Ok(()),
        };
        match released {
            Err(error) if error.is_transient() => Err(error),
            released => released.and(session.destroy().await),
        }
    }

    async fn read(&self, seen: Index, wait: Duration) -> Result<(Option<KvRow>, Index)> {
        let key = self.key.clone();
        let reply = self
            .client
            .wait(QueryBody::KvGet { key }, seen, wait)
            .await?;
        let read = requests::row(reply)?;
        Ok((read.value, read.index))
    }

    fn ttl(&self) -> Duration {
        self.client.sessions.ttl
    }
}

/// What the errors of an acquisition mean; `None` if they will not pass.
/// Only Consul's texts tell them apart, and no read shows a lock-delay.
fn refused(errors: &[TxnError]) -> Option<Attempt> {
    let of_lock = errors.iter().find(|error| error.op == 1);
    match of_lock.map(|error| &*error.what) {
        None => Some(Attempt::Raced),
        Some(what) if what.ends_with(texts::LOCK_HELD) => Some(Attempt::Raced),
        Some(what) if what.ends_with(texts::LOCK_DELAYED) => Some(Attempt::Later),
        Some(what) if what.starts_with(texts::INVALID_SESSION) => Some(Attempt::SessionEnded),
        Some(_) => None,
    }
}
