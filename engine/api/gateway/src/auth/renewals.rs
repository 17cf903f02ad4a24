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
use curia_query::{AclQuery, RecordQuery, SessionQuery};
use serde::Deserialize;
use wire::{Index, Query, QueryBody, ReadMode, Wait};

use super::Principal;
use crate::{AnswerBody, Cluster};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Owner {
    node: String,
}

/// The response to a renewal, if this server's state has the session and lets `principal` renew it.
pub async fn renewable_here<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    id: &str,
) -> Option<Bytes> {
    let question = RecordQuery::from(SessionQuery::Info { id: id.to_owned() }).encode();
    let document = read_here(gateway, question).await?;
    let is_permitted = match principal.may_write_all(Resource::Session) {
        true => document != "[]",
        false => serde_json::from_slice(&document)
            .is_ok_and(|[owner]: [Owner; 1]| may_renew(principal, &owner.node)),
    };
    is_permitted.then_some(document)
}

/// As [`renewable_here`], for a caller that needs no response.
pub(super) async fn is_renewable_here<G: Cluster>(
    gateway: &G,
    principal: &Principal,
    id: &str,
) -> bool {
    let question = RecordQuery::from(AclQuery::SessionNode { id: id.to_owned() }).encode();
    let document = read_here(gateway, question).await;
    let node = document.and_then(|it| serde_json::from_slice::<String>(&it).ok());
    node.is_some_and(|node| may_renew(principal, &node))
}

fn may_renew(principal: &Principal, node: &str) -> bool {
    principal.may(Resource::Session, node.as_bytes(), Access::Write)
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
