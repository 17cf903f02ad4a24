//! Locks with fencing tokens, by the conventions of Consul's Go client.
//!
//! ```text
//! create a session ─► wait until the key is free ─► acquire ─► hold ─► release ─► destroy the session
//!        ▲                        │ session lost                 │ lost: stop renewing, and
//!        └────────────────────────┘                              ▼ release only when the guard is dropped
//! ```
//!
//! Each attempt has a session of its own, since a session that holds a key may acquire it again. A cancellation
//! interrupts only reads and pauses: a release must not overtake the acquisition that it undoes. An ordered waiter
//! first waits for its turn in the [queue](crate::queue), and leaves that after the release.

use std::{
    pin::pin,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_client_core::requests;
use curia_wire::{Index, KvCommand, KvRow, KvVerb, QueryBody, TxnError, TxnErrorCode};
use tokio::{select, time::timeout};

use crate::{
    Client, Error, Lost, Result, Txn,
    client::Seen,
    error::unexpected_reply,
    lease::Lease,
    queue::Queue,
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
    value: Value,
}

/// The holder's value, which a release writes again.
#[derive(Clone, Debug)]
struct Value(Arc<Mutex<Bytes>>);

impl Value {
    fn get(&self) -> Bytes {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn set(&self, value: &[u8]) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Bytes::copy_from_slice(value);
    }
}

impl Client {
    /// Waits until this process holds the lock `key`, also through outages. To give up, drop the future, for example by
    /// `tokio::time::timeout`. Waiters have no order, unless they are [ordered](Self::with_ordered_waiters).
    ///
    /// `curia lock PREFIX` and `consul lock PREFIX` hold the key `PREFIX/.lock`.
    ///
    /// # Errors
    ///
    /// [`Error::NotALock`] if the key holds other data; [`Error::Refused`] or [`Error::Aborted`] if the token or the
    /// session's options are refused; [`Error::Invalid`] if the key begins with `/`, which other clients drop.
    pub async fn lock(&self, key: impl AsRef<[u8]>) -> Result<Lock> {
        self.campaign(key, []).await
    }

    /// Waits until this process leads the election `key`. That is a [lock](Self::lock) whose `value`, such as this
    /// process's address, others can [observe](Self::observe).
    pub async fn campaign(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<Lock> {
        check_lock_key(key.as_ref())?;
        let contender = Contender::new(self, key.as_ref(), value.as_ref(), true);
        Ok(contender
            .start()
            .await?
            .expect("a contender that waits gets the lock"))
    }

    /// Takes the lock `key` if that needs no waiting. `None` if it is held or in its lock-delay, or if this clone
    /// [orders waiters](Self::with_ordered_waiters) and there are some.
    ///
    /// # Errors
    ///
    /// As [`Self::lock`], and those of an outage. After any error, an acquisition is undone in the background.
    pub async fn try_lock(&self, key: impl AsRef<[u8]>) -> Result<Option<Lock>> {
        check_lock_key(key.as_ref())?;
        let mut contender = Contender::new(self, key.as_ref(), &[], false);
        // Reads cost no session.
        let is_taken = match (contender.wait_until_free("").await?, contender.queue.take()) {
            (Some(_), Some(queue)) => queue.has_waiters().await?,
            (free, _) => free.is_none(),
        };
        match is_taken {
            true => Ok(None),
            false => contender.start().await,
        }
    }
}

/// Refuses a key with a leading `/`. Other clients drop that, so they would lock another key.
pub(crate) fn check_lock_key(key: &[u8]) -> Result<()> {
    if !key.starts_with(b"/") {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "cannot lock {:?}: other clients drop a leading slash, so this lock would not exclude them; leave the slash out",
        String::from_utf8_lossy(key)
    )))
}

impl Lock {
    /// The `ModifyIndex` of the acquisition. Every later holder of this key gets a greater one.
    pub fn fencing_token(&self) -> u64 {
        self.held.row.modify_index.0
    }

    /// Resolves when the work under the lock must stop: when the key changes its holder, or one TTL after the last
    /// successful renewal was sent. A lost lock stays lost.
    ///
    /// The servers expire a session only after two TTLs, so the holder normally stops first. The clock stops while the
    /// machine is suspended, however, and only the [fencing token](Self::fencing_token) protects against such a holder.
    pub async fn lost(&self) -> Lost {
        self.held.lost().await
    }

    /// Whether [`Self::lost`] would still wait.
    pub fn is_held(&self) -> bool {
        self.held.lease.is_valid() && self.held.session.lease.is_valid()
    }

    /// Whether the servers refuse the requests that keep the lock, because the token was revoked or has lost a
    /// permission. After one TTL of that, the lock is [lost](Self::lost). The log has the refusal.
    pub fn is_denied(&self) -> bool {
        self.held.lease.is_denied() || self.held.session.lease.is_denied()
    }

    /// The id of the session that holds the lock.
    pub fn session_id(&self) -> &str {
        &self.held.session.id
    }

    /// Changes the value that others [observe](Client::observe). The fencing token stays.
    ///
    /// # Errors
    ///
    /// [`Error::Aborted`] if the key has another holder, or none.
    pub async fn set_value(&self, value: impl AsRef<[u8]>) -> Result<()> {
        let (Held { session, row, .. }, value) = (&self.held, value.as_ref());
        let txn = Txn::new().check_lock(self);
        (session
            .client
            .txn(txn.lock(&row.key, value, LOCK_FLAGS, &session.id)))
        .await?;
        self.held.value.set(value);
        Ok(())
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
    value: Value,
    /// Whether it waits for the lock, and through outages.
    waits: bool,
    queue: Option<Queue>,
}

/// How the contention of one session has ended.
enum Contention {
    Won(Box<Held>),
    /// Only for a contender that does not wait.
    Taken,
    /// The caller or the session is gone, or the place in the queue.
    Interrupted,
}

/// The result of one acquisition.
enum Attempt {
    Acquired(KvRow),
    /// The key has changed since it was read.
    Raced,
    /// A lock-delay is running.
    Delayed,
    SessionEnded,
}

/// What the backoff of a waiter logs.
const WAITING: &str = "the wait for a lock";

impl Contender {
    fn new(client: &Client, key: &[u8], value: &[u8], waits: bool) -> Self {
        let client = client.for_sessions();
        Self {
            queue: client.orders_waiters.then(|| Queue::of(&client, key)),
            client,
            key: Bytes::copy_from_slice(key),
            value: Value(Arc::new(Bytes::copy_from_slice(value).into())),
            waits,
        }
    }

    async fn start(self) -> Result<Option<Lock>> {
        let client = self.client.clone();
        let (held, task) = Task::start(&client, |ready, stop| self.run(ready, stop)).await?;
        Ok(held.map(|held| Lock { held, task }))
    }

    async fn run(self, ready: Ready<Option<Held>>, mut stop: Stop) -> Result<()> {
        let mut backoff = Backoff::default();
        loop {
            let session = match Live::create(&self.client).await {
                Ok(session) => session,
                Err(error) if self.waits && error.is_transient() => {
                    match stop.unless(backoff.after(WAITING, &error)).await {
                        Some(()) => continue,
                        None => return Ok(()),
                    }
                }
                Err(error) => return ready.fail(error),
            };
            let (mut renewing, mut has_tried) = (pin!(session.renew()), false);
            let contention = select! {
                biased;
                // It ends when the session is lost.
                () = &mut renewing => Ok(Contention::Interrupted),
                contention = self.acquire(&session, &mut stop, &mut has_tried) => contention,
            };
            match contention {
                Ok(Contention::Won(held)) => {
                    ready.send(Some(Held::clone(&held)));
                    self.hold(&held, renewing, &mut stop).await;
                    return self.clean_up(&session, true).await;
                }
                Ok(Contention::Interrupted) if self.waits => {
                    _ = self.clean_up(&session, has_tried).await
                }
                Ok(Contention::Interrupted) => {
                    let why = "the session has ended before the lock was acquired; try again";
                    let _ = ready.fail(Error::Unavailable(why.into()));
                    return self.clean_up(&session, has_tried).await;
                }
                Ok(Contention::Taken) => {
                    ready.send(None);
                    return self.clean_up(&session, has_tried).await;
                }
                // An outage would delay the error by the timeout.
                Err(error) if error.is_transient() => {
                    let _ = ready.fail(error);
                    return self.clean_up(&session, has_tried).await;
                }
                Err(error) => {
                    let _ = self.clean_up(&session, has_tried).await;
                    return ready.fail(error);
                }
            }
            if stop.unless(backoff.pause()).await.is_none() {
                return Ok(());
            }
        }
    }

    /// Keeps the lock until it is lost, and returns when its guard is gone.
    async fn hold(&self, held: &Held, renewing: impl Future<Output = ()>, stop: &mut Stop) {
        select! {
            () = stop.wait() => {}
            () = renewing => {}
            _ = held.lease.within(self.monitor(held)) => {}
        }
        if let Some(why) = stop.unless(held.lost()).await {
            log::warn!(
                "the lock {:?} is lost: {why}",
                String::from_utf8_lossy(&self.key)
            );
            held.lease.end(why);
            held.session.lease.end(why);
        }
        // A release starts no lock-delay, so it must wait until the holder has stopped its work.
        stop.wait().await;
    }

    /// Acquires the key. Sets `has_tried` before the first write to it.
    async fn acquire(
        &self,
        session: &Live,
        stop: &mut Stop,
        has_tried: &mut bool,
    ) -> Result<Contention> {
        if let Some(queue) = &self.queue
            && !(queue.join(session).await?
                && (stop.unless(queue.wait_until_first(session)).await).unwrap_or(Ok(false))?)
        {
            return Ok(Contention::Interrupted);
        }
        let mut backoff = Backoff::default();
        loop {
            let Some(free) = stop.unless(self.wait_until_free(&session.id)).await else {
                return Ok(Contention::Interrupted);
            };
            let (Some(index), sent) = (free?, Instant::now()) else {
                return Ok(Contention::Taken);
            };
            *has_tried = true;
            match self.attempt(session, index).await {
                // Another shard may not know yet that the session has ended.
                Ok(Attempt::Acquired(row)) if session.lease.is_valid() => {
                    // After a slow answer, the holder acquires again.
                    if sent.elapsed() < self.ttl() / 2 {
                        return Ok(Contention::Won(Box::new(Held {
                            session: session.clone(),
                            row,
                            lease: Lease::new(sent + self.ttl(), Lost::KeyUnreadable),
                            value: self.value.clone(),
                        })));
                    }
                }
                Ok(Attempt::Acquired(_) | Attempt::SessionEnded) => {
                    return Ok(Contention::Interrupted);
                }
                Ok(Attempt::Raced) => {}
                Ok(Attempt::Delayed) if self.waits => drop(stop.unless(backoff.pause()).await),
                Ok(Attempt::Delayed) => return Ok(Contention::Taken),
                Err(error) if self.waits && error.is_transient() => {
                    stop.unless(backoff.after(WAITING, &error)).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until no session other than `own` holds the key, and returns its modify index, or 0. `None` if one does,
    /// and this contender does not wait.
    async fn wait_until_free(&self, own: &str) -> Result<Option<Index>> {
        let (mut seen, mut backoff) = (Seen::default(), Backoff::default());
        loop {
            match self.read(&mut seen, WAIT).await {
                Ok(None) => return Ok(Some(Index(0))),
                Ok(Some(row)) if row.flags != LOCK_FLAGS => {
                    return Err(Error::NotALock(String::from_utf8_lossy(&self.key).into()));
                }
                Ok(Some(row)) if row.session.is_empty() || row.session == own => {
                    return Ok(Some(row.modify_index));
                }
                Ok(Some(_)) if self.waits => backoff = Backoff::default(),
                Ok(Some(_)) => return Ok(None),
                Err(error) if self.waits && error.is_transient() => {
                    backoff.after(WAITING, &error).await
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Acquires the key if its modify index is still `index`, so that no other data is overwritten. A transaction
    /// returns the fencing token in the same step.
    async fn attempt(&self, session: &Live, index: Index) -> Result<Attempt> {
        let txn = Txn::new().check(&self.key, index);
        let txn = txn.lock(&self.key, &self.value.get(), LOCK_FLAGS, &session.id);
        match self.client.txn(txn).await {
            Ok(mut rows) => rows
                .pop()
                .map(Attempt::Acquired)
                .ok_or_else(unexpected_reply),
            Err(Error::Aborted(errors)) => refused(&errors).ok_or(Error::Aborted(errors)),
            Err(error) => Err(error),
        }
    }

    /// Extends the key's lease while the key names the session. Renewals alone would miss a deletion or a restore.
    async fn monitor(&self, held: &Held) {
        let (mut seen, mut backoff) = (self.client.at(held.row.modify_index), Backoff::default());
        let wait = WAIT.min(self.ttl() / 6);
        loop {
            let (sent, before) = (Instant::now(), seen);
            // A reconnect starts the wait again, so a read that does not wait follows a late one.
            let read = timeout(self.ttl() / 3, self.read(&mut seen, wait)).await;
            match read.unwrap_or_else(|_| Err(Error::Unavailable("no answer in time".into()))) {
                Ok(Some(row))
                    if row.session == held.row.session
                        && row.create_index == held.row.create_index =>
                {
                    // An unchanged key was read at the end of the wait. An answer may have been under way for long.
                    let read = if seen == before { sent + wait } else { sent };
                    held.lease.extend(read.min(Instant::now()) + self.ttl());
                    backoff = Backoff::default();
                }
                Ok(_) => return held.lease.end(Lost::KeyChanged),
                Err(error) => {
                    if error.is_denial() {
                        held.lease.deny();
                    }
                    seen = Seen::default();
                    backoff.after("the read of a lock's key", &error).await;
                }
            }
        }
    }

    /// Releases the key if the session may hold it, leaves the queue, and then destroys the session. The other
    /// order would start a lock-delay.
    async fn clean_up(&self, session: &Live, may_hold: bool) -> Result<()> {
        let release = KvCommand {
            verb: KvVerb::Unlock,
            key: &self.key,
            value: &self.value.get(),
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
        if released.as_ref().is_err_and(Error::is_transient) {
            return released;
        }
        let left = match &self.queue {
            Some(queue) => queue.leave(session).await,
            None => Ok(()),
        };
        released.and(left).and(session.destroy().await)
    }

    async fn read(&self, seen: &mut Seen, wait: Duration) -> Result<Option<KvRow>> {
        let key = self.key.clone();
        let reply = (self.client.wait(QueryBody::KvGet { key }, seen, wait)).await?;
        Ok(requests::row(reply)?.value)
    }

    fn ttl(&self) -> Duration {
        self.client.sessions.lease()
    }
}

/// What the errors of an acquisition mean; `None` if they will not pass.
fn refused(errors: &[TxnError]) -> Option<Attempt> {
    let of_lock = errors.iter().find(|error| error.op == 1);
    match of_lock.map(|error| error.code) {
        None | Some(TxnErrorCode::Conflict) => Some(Attempt::Raced),
        Some(TxnErrorCode::LockDelay) => Some(Attempt::Delayed),
        Some(TxnErrorCode::InvalidSession) => Some(Attempt::SessionEnded),
        Some(_) => None,
    }
}
