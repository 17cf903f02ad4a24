//! One HTTP request, and its admission permit.

use std::{cell::Cell, rc::Rc};

use bytes::Bytes;
use curia_gateway::{ClusterRequests, Gateway};
use http::request::Parts;

use super::context::Context;
use crate::{
    connection::{
        admission::{Demand, Permit},
        socket::{Connection, Phase},
    },
    error::HttpError,
    request::body::Upload,
    response::reply::Reply,
};

/// The result of a handler.
pub(crate) type Outcome<G> = Result<Reply<<G as ClusterRequests>::Rows>, HttpError>;

/// A request that is being handled. It holds at most one permit, which passes to its response.
pub(crate) struct Request<'r, G: Gateway> {
    pub(crate) context: &'r Context<G>,
    pub(crate) connection: &'r Rc<Connection>,
    pub(crate) parts: &'r Parts,
    permit: Cell<Option<Permit>>,
}

impl<'r, G: Gateway> Request<'r, G> {
    /// A request that is not admitted yet.
    pub(crate) fn new(
        context: &'r Context<G>,
        connection: &'r Rc<Connection>,
        parts: &'r Parts,
    ) -> Self {
        Self {
            context,
            connection,
            parts,
            permit: Cell::new(None),
        }
    }

    /// Acquires a permit for `demand`, in place of any that the request holds.
    pub(crate) fn admit_as(&self, demand: Demand) -> Result<(), HttpError> {
        self.permit.set(None);
        let permit = Permit::acquire(&self.context.load, &self.context.limits(), demand)?;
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
        self.connection.enter(Phase::Body);
        let body = body.read(self.connection, max).await?;
        self.connection.enter(Phase::Serving);
        Ok(body)
    }
}
