//! One HTTP request, and its admission permit.

use std::{cell::Cell, rc::Rc};

use bytes::Bytes;
use curia_gateway::{ClusterRequests, Gateway};
use curia_runtime::pacing::Work;
use http::request::Parts;

use super::context::Context;
use crate::{
    connection::{
        admission::{Demand, Permit},
        socket::{Connection, Phase},
    },
    error::HttpError,
    request::{body::Upload, class::Class},
    response::reply::Reply,
};

/// Essential requests that are admitted beyond a limit: one for each connection. Only links can bring more.
const RESERVED_REQUESTS: usize = curia_config::http_limits::CONNECTIONS_MAX;

/// The result of a handler.
pub(crate) type Outcome<G> = Result<Reply<<G as ClusterRequests>::Rows>, HttpError>;

impl<G: Gateway> Context<G> {
    /// Admits a request of this class, or refuses it with status 429.
    pub(crate) fn permit(&self, class: Class, demand: Demand) -> Result<Permit, HttpError> {
        let mut limits = self.limits();
        if class.is_essential {
            limits.waiters_max = limits.waiters_max.saturating_add(RESERVED_REQUESTS);
        }
        // A blocking query counts as a request while it is authorized.
        if class.is_essential || class.work == Work::BlockingQuery {
            limits.requests_max = limits.requests_max.saturating_add(RESERVED_REQUESTS);
        }
        Permit::acquire(&self.load, &limits, demand)
    }
}

/// A request that is being handled. It holds at most one permit, which passes to its response.
pub(crate) struct Request<'r, G: Gateway> {
    pub(crate) context: &'r Context<G>,
    pub(crate) connection: &'r Rc<Connection>,
    pub(crate) parts: &'r Parts,
    class: Class,
    permit: Cell<Option<Permit>>,
}

impl<'r, G: Gateway> Request<'r, G> {
    /// A request that is not admitted yet.
    pub(crate) fn new(
        context: &'r Context<G>,
        connection: &'r Rc<Connection>,
        parts: &'r Parts,
        class: Class,
    ) -> Self {
        Self {
            context,
            connection,
            parts,
            class,
            permit: Cell::new(None),
        }
    }

    /// Acquires a permit for `demand`, in place of any that the request holds.
    pub(crate) fn admit_as(&self, demand: Demand) -> Result<(), HttpError> {
        self.permit.set(None);
        let permit = self.context.permit(self.class, demand)?;
        self.permit.set(Some(permit));
        Ok(())
    }

    /// Admits a blocking query, or else a request without a body unless it holds a permit already.
    pub(crate) fn admit(&self, blocks: bool) -> Result<(), HttpError> {
        if blocks {
            return self.admit_as(Demand::BlockingQuery);
        }
        match self.take_permit() {
            None => self.admit_as(Demand::Request(0)),
            held => {
                self.permit.set(held);
                Ok(())
            }
        }
    }

    /// Takes the permit. Dropping it releases the request's share.
    pub(crate) fn take_permit(&self) -> Option<Permit> {
        self.permit.take()
    }

    /// Admits the request with the length of its body, and reads a body of at most `max` bytes.
    pub(crate) async fn read_body(
        &self,
        body: &mut Upload,
        max: usize,
    ) -> Result<Bytes, HttpError> {
        self.admit_as(Demand::Request(body.announced(max)?))?;
        self.read_admitted_body(body, max).await
    }

    /// Reads the body of an admitted request. A chunked one is charged as it arrives.
    pub(crate) async fn read_admitted_body(
        &self,
        body: &mut Upload,
        max: usize,
    ) -> Result<Bytes, HttpError> {
        let admit = |bytes| {
            let mut permit = self.take_permit();
            let grown = permit
                .as_mut()
                .map(|it| it.grow_to(&self.context.limits(), bytes));
            self.permit.set(permit);
            grown.unwrap_or(Ok(()))
        };
        self.connection.enter(Phase::Body);
        let body = body.read(self.connection, max, admit).await?;
        self.connection.enter(Phase::Serving);
        Ok(body)
    }
}
