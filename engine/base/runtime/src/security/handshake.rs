//! Runs TLS handshakes.
//!
//! Anyone who reaches a port can make it compute a signature, which takes up to several milliseconds. So the
//! handshakes of incoming connections are computed on a worker thread, and the executor goes on sending
//! heartbeats however many there are.

use std::{cell::RefCell, io, rc::Rc, sync::Arc, time::Instant};

use curia_tls::Session;
use futures_lite::AsyncReadExt;

use super::callers::Callers;
use crate::{dial::DialError, stream::Stream};

/// Bytes that a handshake reads at a time.
const READ_BYTES: usize = 4096;

/// Completes a handshake, on the worker of the `port` that has accepted it, if any. The stream is encrypted afterwards.
pub(super) async fn handshake(
    stream: &mut Stream,
    mut session: Box<Session>,
    port: Option<&Callers>,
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
        (session, received) = match port {
            Some(port) => receive_on(port, session, bytes).await?,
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

async fn receive_on(port: &Callers, session: Box<Session>, bytes: Vec<u8>) -> io::Result<Received> {
    // The worker skips a handshake that has ended meanwhile, which bounds its backlog.
    let waiting = Arc::new(());
    let is_wanted = Arc::downgrade(&waiting);
    let job = move || {
        let begun = Instant::now();
        (is_wanted.strong_count() > 0).then(|| (receive(session, &bytes), begun.elapsed()))
    };
    let (received, took) = port
        .worker
        .run(job)
        .await?
        .expect("this handshake still waits");
    port.order.borrow_mut().note_step(took);
    Ok(received)
}
