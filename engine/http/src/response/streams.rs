//! Shared handling of open-ended responses: the log and metrics streams.
//!
//! Such a response ends when the client disconnects, when the caller loses the permission to read it, or when
//! the server stops. It counts towards the limit on watches, and a client that does not read is disconnected
//! as for a watch.

use std::{cell::Cell, rc::Rc};

use curia_acl::{Access, Resource};
use curia_gateway::Gateway;
use curia_runtime::notify::News;
use futures_lite::FutureExt;

use crate::{auth::Rights, connection::socket::Connection};

/// Whether a service is stopping, and who waits to hear of it.
#[derive(Default)]
pub(crate) struct Stopping {
    begun: Cell<bool>,
    news: News,
}

impl Stopping {
    /// It is.
    pub(crate) fn begin(&self) {
        self.begun.set(true);
        self.news.tell();
    }

    /// Whether it is.
    pub(crate) fn has_begun(&self) -> bool {
        self.begun.get()
    }

    async fn begun(&self) {
        while !self.begun.get() {
            self.news.next().await;
        }
    }
}

/// What an answer that goes on depends on.
pub(crate) struct Lifeline<G> {
    pub(crate) connection: Rc<Connection>,
    pub(crate) stopping: Rc<Stopping>,
    pub(crate) rights: Rights<G>,
    /// This server's.
    pub(crate) node: String,
}

impl<G: Gateway> Lifeline<G> {
    /// What `next` gives; `None` once the answer is over.
    pub(crate) async fn until<T>(&self, next: impl Future<Output = T>) -> Option<T> {
        let next = async { Some(next.await) };
        let over = async {
            self.connection.ended().or(self.stopping.begun()).await;
            None
        };
        let next = over.or(next).await?;
        self.may_go_on().await.then_some(next)
    }

    /// Whether whoever asked may still read what this agent says of itself.
    async fn may_go_on(&self) -> bool {
        let principal = self.rights.now().await;
        principal.is_ok_and(|principal| {
            principal.may(Resource::Agent, self.node.as_bytes(), Access::Read)
        })
    }
}
