//! Runs TLS handshakes.
//!
//! Anyone who reaches a port can make it compute a signature, which takes up to several milliseconds. So the
//! handshakes of incoming connections are computed on a worker thread, and the executor goes on sending
//! heartbeats however many there are. At [`HANDSHAKES_MAX`] the oldest gives way, so that stalled
//! handshakes cannot lock out an agent that completes its own at once.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io,
    rc::Rc,
    sync::Arc,
};

use curia_tls::Session;
use futures_lite::{AsyncReadExt, FutureExt};

use crate::{dial::DialError, notify::Signal, stream::Stream, worker_thread::WorkerThread};

/// Incoming handshakes in progress on one kind of port.
pub const HANDSHAKES_MAX: usize = 1024;
/// Bytes that a handshake reads at a time.
const READ_BYTES: usize = 4096;

/// The incoming handshakes of one kind of port.
pub(super) struct Handshakes {
    worker: Rc<WorkerThread>,
    /// By arrival. Ringing a signal ends that handshake.
    running: RefCell<BTreeMap<u64, Signal>>,
    arrivals: Cell<u64>,
}

/// A handshake's place among the running ones; dropping it makes room.
struct Place<'a>(&'a Handshakes, u64);

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.running.borrow_mut().remove(&self.1);
    }
}

impl Handshakes {
    pub(super) fn new(thread_name: &'static str) -> Self {
        Self {
            worker: WorkerThread::new(thread_name),
            running: RefCell::default(),
            arrivals: Cell::new(0),
        }
    }

    /// Completes the handshake of an incoming connection.
    pub(super) async fn accept(
        &self,
        stream: &mut Stream,
        session: Box<Session>,
    ) -> Result<(), DialError> {
        handshake(stream, session, Some(&self.worker)).await
    }

    /// Runs `work` as one of at most [`HANDSHAKES_MAX`].
    pub(super) async fn bounded<T>(
        &self,
        work: impl Future<Output = Result<T, DialError>>,
    ) -> Result<T, DialError> {
        let evicted = Signal::default();
        let _place = self.enter(evicted.clone());
        let evicted = async {
            evicted.notified().await;
            Err(DialError::Refused(format!(
                "more than {HANDSHAKES_MAX} TLS handshakes are in progress: the oldest are closed"
            )))
        };
        evicted.or(work).await
    }

    fn enter(&self, evicted: Signal) -> Place<'_> {
        let arrival = self.arrivals.replace(self.arrivals.get() + 1);
        let mut running = self.running.borrow_mut();
        running.insert(arrival, evicted);
        if running.len() > HANDSHAKES_MAX
            && let Some((_, oldest)) = running.pop_first()
        {
            oldest.notify();
        }
        Place(self, arrival)
    }
}

/// Completes a handshake, on `worker` if there is one. The stream is encrypted afterwards.
pub(super) async fn handshake(
    stream: &mut Stream,
    mut session: Box<Session>,
    worker: Option<&Rc<WorkerThread>>,
) -> Result<(), DialError> {
    stream.flush_session(&mut session).await?;
    while session.is_handshaking() {
        let mut bytes = vec![0; READ_BYTES];
        let count = stream.read(&mut bytes).await?;
        if count == 0 || session.has_ended() {
            return Err(DialError::Closed);
        }
        bytes.truncate(count);
        let received;
        (session, received) = match worker {
            Some(worker) => receive_on(worker, session, bytes).await?,
            None => receive(session, &bytes),
        };
        // After a failure this sends the alert that explains it.
        let flushed = stream.flush_session(&mut session).await;
        received.and(flushed)?;
    }
    stream.encrypt_with(Rc::new(RefCell::new(session)));
    Ok(())
}

type Received = (Box<Session>, io::Result<()>);

fn receive(mut session: Box<Session>, bytes: &[u8]) -> Received {
    let result = session.receive(bytes);
    (session, result)
}

async fn receive_on(
    worker: &Rc<WorkerThread>,
    session: Box<Session>,
    bytes: Vec<u8>,
) -> io::Result<Received> {
    // The worker skips a handshake that has ended meanwhile, which bounds its backlog.
    let waiting = Arc::new(());
    let is_wanted = Arc::downgrade(&waiting);
    let job = move || (is_wanted.strong_count() > 0).then(|| receive(session, &bytes));
    Ok(worker.run(job).await?.expect("this handshake still waits"))
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, pending, poll_once};

    use super::*;

    #[test]
    fn the_oldest_gives_way_at_handshakes_max() {
        let handshakes = Handshakes::new("test");
        let stalled = || Box::pin(handshakes.bounded(pending::<Result<(), DialError>>()));
        let mut all: Vec<_> = (0..=HANDSHAKES_MAX).map(|_| stalled()).collect();
        assert!(all.iter_mut().all(|it| block_on(poll_once(it)).is_none()));
        assert!(matches!(block_on(poll_once(&mut all[0])), Some(Err(_))));
        assert!(block_on(poll_once(&mut all[1])).is_none());
        drop(all);
        assert!(handshakes.running.borrow().is_empty());
    }
}
