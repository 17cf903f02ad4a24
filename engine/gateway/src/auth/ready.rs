//! Waits until the built-in ACL policies exist.
//!
//! The first leader creates them just after its election (`engine/server/src/leader/acl.rs`), and the ACL
//! bootstrap token links to one of them. A bootstrap request that arrives earlier waits, at most as long as a
//! request waits for a leader, instead of failing on the missing policy.

use std::time::{Duration, Instant};

use curia_acl::GLOBAL_MANAGEMENT;
use curia_query::{AclQuery, RecordQuery};
use wire::{Failure, Index, Query, QueryBody, ReadMode, Wait};

use super::resolver::internal;
use crate::{AnswerBody, Gateway};

/// Waits for the policy that gives all rights, at most `hold`.
pub async fn wait<G: Gateway>(gateway: &G, hold: Duration) -> Result<(), Failure> {
    let begun = Instant::now();
    let mut wait = Wait::default();
    loop {
        let (index, is_there) = look(gateway, wait).await?;
        if is_there {
            return Ok(());
        }
        let left = hold.saturating_sub(begun.elapsed());
        let ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        if ms == 0 {
            return Err(internal(
                "the built-in policies are not there yet: the leader is still creating them, try again",
            ));
        }
        wait = Wait { index, ms };
    }
}

/// The index of the policies, and whether that one is among them.
async fn look<G: Gateway>(gateway: &G, wait: Wait) -> Result<(Index, bool), Failure> {
    let question = RecordQuery::from(AclQuery::Policy {
        id: GLOBAL_MANAGEMENT.id.to_owned(),
    });
    let answer = gateway
        .read(Query {
            mode: ReadMode::Default,
            min_index: Index(0),
            wait,
            body: QueryBody::Record(question.encode()),
        })
        .await?;
    match answer.body {
        AnswerBody::Document(text) => Ok((answer.index, text.whole().await? != "null")),
        _ => Err(internal("internal error: no document for a question")),
    }
}
