//! Reads the catalog on a client agent, as requests over its link.
//!
//! The server authorizes and filters each request, and forwards one for another datacenter.

use std::{rc::Rc, time::Duration};

use curia_link::{LinkRequest, Links, exchange};
use http::{HeaderValue, Method};

use crate::catalog::{Catalog, Document, Read, ReadError, Reading, Subject};

/// The catalog as a client agent reads it.
pub struct ClientCatalog {
    /// The links to its servers.
    pub servers: Rc<dyn Links>,
    /// Its node, for `Near = "_agent"` of a prepared query.
    pub node: String,
    /// How long a read waits for a server.
    pub hold: Duration,
}

impl Catalog for ClientCatalog {
    fn read<'a>(&'a self, read: Read<'a>) -> Reading<'a> {
        let request = LinkRequest::new(Method::GET, read.http_target());
        let mut request = request.with_token(read.token).with_node(&self.node);
        if let Subject::Query { client, .. } = read.subject
            && let Ok(client) = HeaderValue::try_from(client.to_string())
        {
            request.headers.insert("x-forwarded-for", client);
        }
        Box::pin(async move {
            let response = exchange(&*self.servers, &request, self.hold).await;
            let response = response.map_err(|error| ReadError::Failed(error.to_string()))?;
            Document::from_response(response).await
        })
    }
}
