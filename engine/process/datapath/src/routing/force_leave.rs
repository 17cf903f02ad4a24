//! Removes a client agent that only the grace period of a restore keeps alive.
//!
//! The catalog does not show whether the agent has attached since, so the leader is asked.

use std::time::Instant;

use bytes::Bytes;
use curia_gateway::ServerRequests;
use curia_io::random::random_u64;
use curia_membership::{
    clients::{FAILED_AFTER, TICK, Verdict, admission::removal_claim},
    events::Occurrence,
};
use curia_runtime::timer::sleep;
use wire::{Failure, FailureKind};

use super::router::Router;

impl Router {
    /// On the first executor. An agent that runs stays, as it does after the grace period.
    pub(super) async fn force_leave_client(&self, name: &str) -> Result<Bytes, Failure> {
        let (clients, began, nonce) = (self.client_agents(), Instant::now(), random_u64());
        while let Some((id, client)) = clients.catalog().named(name) {
            match clients.claim(removal_claim(id, client, nonce)).await {
                Some(Ok(())) => {
                    let removal = Verdict::Reap(client.clone()).command().encode();
                    if !curia_query::txn::is_failure(&self.record_with_answer(removal).await?.1) {
                        self.events().record(Occurrence::force_left(&client.name));
                    }
                    break;
                }
                // After a restore or an election, the leader counts silence from zero.
                _ if began.elapsed() < FAILED_AFTER => sleep(TICK).await,
                Some(Err(_)) => return Ok(Bytes::from_static(b"true")),
                None => return Err(Failure::new(FailureKind::NoLeader, wire::texts::NO_LEADER)),
            }
        }
        Ok(Bytes::new())
    }
}
