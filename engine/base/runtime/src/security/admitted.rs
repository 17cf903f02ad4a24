//! Lists the open connections that rest on a certificate or a cluster key, and closes those whose CA or key is withdrawn.
//!
//! No request looks at this list. The executor that has admitted a connection shuts its socket down, which ends the task
//! that serves it on whichever executor.

use std::{
    cell::RefCell,
    net::Shutdown,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use curia_tls::{Proof, Withdrawal};
use socket2::Socket;

use crate::reactor::let_others_run;

/// The credentials of one connection, which owns this.
#[derive(Debug)]
pub(crate) struct Admitted {
    proof: Proof,
    /// A descriptor of its own would halve the connections that fit into the process's limit.
    socket: Mutex<Weak<Socket>>,
}

impl Admitted {
    pub(super) fn new(proof: Proof, socket: Weak<Socket>) -> Arc<Self> {
        let socket = Mutex::new(socket);
        Arc::new(Self { proof, socket })
    }

    /// Names the connection's new descriptor, before the former one is closed.
    pub(crate) fn follow(&self, socket: &Arc<Socket>) {
        *self.socket() = Arc::downgrade(socket);
    }

    fn socket(&self) -> MutexGuard<'_, Weak<Socket>> {
        self.socket.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn close(&self) {
        let socket = self.socket();
        if let Some(socket) = socket.upgrade() {
            // The remote side may have closed it already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

/// Values that their connections own, for as long as those are open.
pub(super) struct OpenList<T>(RefCell<Vec<Weak<T>>>);

impl<T> OpenList<T> {
    pub(super) fn new() -> Self {
        Self(RefCell::default())
    }

    pub(super) fn add(&self, value: &Arc<T>) {
        let mut listed = self.0.borrow_mut();
        if listed.len() == listed.capacity() {
            listed.retain(|value| value.strong_count() > 0);
            // The next sweep then follows as many connections again.
            let open = listed.len();
            listed.reserve(open);
        }
        listed.push(Arc::downgrade(value));
    }

    /// Those that are listed now, each unless its connection has ended when its turn comes.
    pub(super) fn values(&self) -> impl Iterator<Item = Arc<T>> + use<T> {
        let listed = self.0.borrow().clone();
        listed.into_iter().filter_map(|value| value.upgrade())
    }
}

/// Closes the connections that `withdrawal` ends. Other tasks run after each, because a fleet has thousands.
pub(super) async fn close_withdrawn(
    connections: impl Iterator<Item = Arc<Admitted>>,
    withdrawal: Withdrawal,
) {
    let mut closed = 0;
    for connection in connections {
        if withdrawal.ends(&connection.proof) {
            connection.close();
            closed += 1;
        }
        let_others_run().await;
    }
    if closed > 0 {
        log::info!(target: "agent.tls", "closed the connections of a removed CA or cluster key: count={closed}");
    }
}
