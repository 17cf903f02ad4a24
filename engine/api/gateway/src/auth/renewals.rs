//! Authorizes the renewal of a session from this server's own state, which saves a round trip to the leader.
//!
//! No command changes a visible field of a session, and the write proves that the session exists. An id names another
//! session only after a restore, or after a native client has used it again. That session's TTL has just begun, so a
//! renewal by the former owner adds no more than the age of the state. As for tokens, an old state is not used.
//!
//! Invariant: this state only permits. A session that is missing here may be new, and a denial may be out of date, so
//! both need a `default` read.

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_query::renewable::{Renewable, RenewableQuery};
use wire::{Index, Query, QueryBody, ReadMode, Wait};

use super::Principal;
use crate::{AnswerBody, Cluster};

/// Some sessions, as this server's own state has them.
pub(crate) struct LocalSessions(Bytes);

impl LocalSessions {
    /// Reads the sessions of `query`. All are missing if the state is old or cannot be read.
    pub(crate) async fn read<G: Cluster>(gateway: &G, query: &RenewableQuery) -> Self {
        Self(read_here(gateway, query.encode()).await.unwrap_or_default())
    }

    /// Takes the session of the query's next id. Returns the response to its renewal, if `principal` may renew it.
    pub(crate) fn take_for(&mut self, principal: &Principal) -> Option<Bytes> {
        let Renewable { node, response } = Renewable::take(&mut self.0)?;
        let is_permitted = principal.may(Resource::Session, &node, Access::Write);
        is_permitted.then_some(response)
    }
}

async fn read_here<G: Cluster>(gateway: &G, question: Bytes) -> Option<Bytes> {
    if gateway.is_behind() || gateway.is_stalled() {
        return None;
    }
    let query = Query {
        mode: ReadMode::Stale,
        min_index: Index(0),
        wait: Wait::default(),
        body: QueryBody::Record(question),
    };
    let AnswerBody::Document(text) = gateway.read(query).await.ok()?.body else {
        return None;
    };
    text.whole().await.ok()
}
