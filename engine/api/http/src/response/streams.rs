//! Shared handling of open-ended responses: the log and metrics streams.
//!
//! Such a response ends when the client disconnects, when the caller loses the permission to read it, or when
//! the server stops. It counts towards the limit on watches, and a client that does not read is disconnected
//! as for a watch.

use std::{cell::Cell, rc::Rc};

use curia_acl::{Access, Resource};
use curia_gateway::Gateway;
use curia_runtime::notify::Notifier;
use futures_lite::FutureExt;

use crate::{auth::Rights, connection::socket::Connection};

/// Whether the service is stopping, and the tasks that wait for that.
#[derive(Default)]
pub struct Stopping {
    begun: Cell<bool>,
    news: Notifier,
}

impl Stopping {
    pub(crate) fn begin(&self) {
        self.begun.set(true);
        self.news.notify_all();
    }

    pub fn has_begun(&self) -> bool {
        self.begun.get()
    }

    async fn begun(&self) {
        while !self.begun.get() {
            self.news.next().await;
        }
    }
}

/// The conditions that end an open-ended response.
pub struct Lifeline<G> {
    pub(crate) connection: Rc<Connection>,
    /// Whether the service stops.
    pub stopping: Rc<Stopping>,
    pub(crate) rights: Rights<G>,
    /// This agent's node.
    pub(crate) node: String,
}

impl<G: Gateway> Lifeline<G> {
    /// The result of `next`; `None` if the client disconnects or the service stops first.
    pub async fn until<T>(&self, next: impl Future<Output = T>) -> Option<T> {
        let next = async { Some(next.await) };
        let over = async {
            self.connection.ended().or(self.stopping.begun()).await;
            None
        };
        let next = over.or(next).await?;
        self.may_go_on().await.then_some(next)
    }

    /// Whether the caller still has `agent:read` on this node.
    async fn may_go_on(&self) -> bool {
        let principal = self.rights.now().await;
        principal.is_ok_and(|principal| {
            principal.may(Resource::Agent, self.node.as_bytes(), Access::Read)
        })
    }
}
