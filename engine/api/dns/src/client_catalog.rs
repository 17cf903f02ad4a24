//! Reads the catalog on a client agent, as requests over its link.
//!
//! The server authorizes and filters each request, and forwards one for another datacenter.

use std::rc::Rc;

use curia_gateway::{
    Cluster,
    auth::{AccessState, AclResolver},
};
use curia_link::{Forwarder, LinkRequest, X_CURIA_VERSION};
use http::{HeaderValue, Method};

use crate::catalog::{Catalog, Document, Read, ReadError, Reading, Resolving, Subject, resolve};

/// The catalog as a client agent reads it.
pub struct ClientCatalog<G> {
    /// Where `acl_resolver` looks tokens up.
    pub gateway: G,
    /// `None` with ACLs disabled.
    pub acl_resolver: Option<Rc<AclResolver>>,
    /// The way to its servers.
    pub servers: Forwarder,
    /// Its node, for `Near = "_agent"` of a prepared query.
    pub node: String,
}

impl<G: Cluster> Catalog for ClientCatalog<G> {
    fn read<'a>(&'a self, read: Read<'a>) -> Reading<'a> {
        Box::pin(async move {
            let request = LinkRequest::new(Method::GET, read.http_target()?);
            let mut request = request.with_token(read.token).with_node(&self.node);
            if let Subject::Query { client, .. } = read.subject
                && let Ok(client) = HeaderValue::try_from(client.to_string())
            {
                request.headers.insert("x-forwarded-for", client);
            }
            if let Ok(known) = format!("{:x}", read.known.unwrap_or(0)).try_into() {
                request.headers.insert(X_CURIA_VERSION, known);
            }
            let response = (self.servers)(request).await;
            let response = response.map_err(|error| ReadError::Failed(error.to_string()))?;
            Document::from_response(response).await
        })
    }

    fn is_reachable(&self) -> bool {
        self.gateway.client_state() == Some(AccessState::ClientAttached)
    }

    fn principal<'a>(&'a self, token: &'a str) -> Resolving<'a> {
        resolve(self.acl_resolver.as_deref(), &self.gateway, token)
    }
}
