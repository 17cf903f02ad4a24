//! A connection on its way to another executor, and the reasons for which it moves.
//!
//! A stream cannot move once it has begun. So a connection leaves before such a request is served, and takes the
//! request's bytes along.

use std::{cell::Cell, io, net::SocketAddr, rc::Rc};

use curia_runtime::stream::Detached;

use super::socket::{Connection, Phase, Tick};

/// A request that keeps its connection for long, and causes work with each change or frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasting {
    /// A watch, or an upgrade to the native protocol.
    Stream,
    /// A blocking query, after which the connection can move again.
    BlockingQuery,
}

/// Where a connection may move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mobility {
    /// To any executor.
    Free,
    /// It has left a shard's executor for a [`Lasting`] request. If it returned, the next one would move it again.
    BetweenFronts,
    /// Nowhere.
    Fixed,
}

/// An HTTP connection that belongs to no executor.
#[derive(Debug)]
pub struct DetachedConnection {
    socket: Detached,
    unread: Box<[u8]>,
    relayed_for: Option<Box<SocketAddr>>,
    mobility: Mobility,
    /// The request for which it moves; `None` if it is new, or moves with the load.
    pub lasting: Option<Lasting>,
}

impl From<Detached> for DetachedConnection {
    fn from(socket: Detached) -> Self {
        Self {
            socket,
            unread: Box::default(),
            relayed_for: None,
            mobility: Mobility::Free,
            lasting: None,
        }
    }
}

impl DetachedConnection {
    /// The connection on the executor that this runs on.
    pub(crate) fn attach(self, clock: Rc<Cell<Tick>>) -> io::Result<Connection> {
        let mut connection = Connection::new(self.socket.attach()?, clock);
        connection.relayed_for = self.relayed_for;
        connection.mobility.set(self.mobility);
        connection.unread(&self.unread);
        // What follows the unread bytes may be a body, which must not be escaped as a request line.
        connection.begun.set(!self.unread.is_empty());
        // Its request has begun, and the rest of the head may never come.
        if self.lasting.is_some() {
            connection.enter(Phase::Header);
        }
        Ok(connection)
    }
}

impl Connection {
    /// Takes the connection for another executor; `None` if the process has no descriptor left.
    pub(crate) fn detach(&self, lasting: Option<Lasting>) -> Option<DetachedConnection> {
        Some(DetachedConnection {
            socket: self.stream().borrow_mut().detach().ok()?,
            unread: self.take_unread(),
            relayed_for: self.relayed_for.clone(),
            mobility: self.mobility.get(),
            lasting,
        })
    }
}
