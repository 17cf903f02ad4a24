//! Finds the account of a request's client, which decides its turn in all queues.
//!
//! A client is a token at an address. A request counts by its address alone until its token is known to be valid.

use std::sync::Arc;

use curia_gateway::Gateway;
use curia_query::shared::digest;
use curia_runtime::pacing::Account;
use http::request::Parts;

use super::context::Context;
use crate::{auth, connection::socket::Connection, request::params::Params};

impl<G: Gateway> Context<G> {
    /// The account for an HTTP request.
    pub(crate) fn account_of_http(&self, connection: &Connection, parts: &Parts) -> Arc<Account> {
        if self.acl_resolver.is_none() {
            return self.account_of(connection, None);
        }
        let query = parts.uri.query().filter(|it| it.contains("token="));
        let params = query.and_then(|query| Params::parse(Some(query)).ok());
        let param = params.as_ref().and_then(|it| it.get("token"));
        self.account_of(connection, auth::presented_token(&parts.headers, param))
    }

    /// The account for a request with this token.
    pub(crate) fn account_of(&self, connection: &Connection, token: Option<&str>) -> Arc<Account> {
        let token_digest = token.map_or(0, |token| digest(token.as_bytes()) as u64);
        let mut last = connection.account.borrow_mut();
        if let Some((_, account)) = last.as_ref().filter(|(known, _)| *known == token_digest) {
            return Arc::clone(account);
        }
        let secret = (self.acl_resolver.as_ref()).map(|resolver| resolver.token_of(token));
        let principal = self.known_principal_of(secret.as_deref().unwrap_or_default());
        let accessor = principal.as_ref().map_or("", |it| it.accessor());
        let account = self.meter.account(accessor, connection.client_ip());
        *last = principal
            .is_some()
            .then(|| (token_digest, Arc::clone(&account)));
        account
    }
}
