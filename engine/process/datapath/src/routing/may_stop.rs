//! Collects what [`confirm_stop`] needs.
//!
//! The server that is asked does so, because the leader may run an earlier release. The servers probe each other for
//! this request, since their periodic probes would miss a path that has just been cut.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use curia_link::wan::parse;
use curia_membership::{
    operator::{ClusterState, Operation, StopVerdict},
    status::{Reach, Response, confirm_stop},
    survey::Topic,
};
use curia_query::json;
use futures_lite::future::zip;
use wire::{Failure, ShardId};

use super::{
    router::{Router, stopping},
    survey::{Asked, SURVEY_TIMEOUT},
};

/// How long a server waits for its probes, so that its report still arrives within [`SURVEY_TIMEOUT`].
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

impl Router {
    /// Runs an [`Operation::MayStop`], and confirms an approval.
    pub(super) async fn may_stop(&self, operation: &Operation) -> Result<Bytes, Failure> {
        let mut verdict: StopVerdict = parse(&self.run_operation(ShardId(0), operation).await?)?;
        if verdict.safe {
            let state: ClusterState =
                parse(&self.run_operation(ShardId(0), &Operation::State).await?)?;
            let executor = self.0.event_loop.executor_of(ShardId(0));
            let surveys = self.channels().ask(executor, |inner| {
                let router = Self(inner);
                Box::pin(async move { zip(router.observe_members(), router.survey_reach()).await })
            });
            let (members, reach) = surveys.await.ok_or_else(stopping)?;
            verdict = confirm_stop(verdict, &state, &members, &reach);
        }
        Ok(json(&verdict).into())
    }

    /// The report on [`Topic::Reach`].
    pub(super) async fn reached(&self) -> BTreeSet<u64> {
        let probes = self.ask_others(Topic::Probe, PROBE_TIMEOUT).await;
        let responses = probes.into_iter().map(|it| self.response_of(it));
        responses
            .filter(|(_, it)| !matches!(it, Response::Silent))
            .map(|(id, _)| id)
            .collect()
    }

    async fn survey_reach(&self) -> Reach {
        let (own, others) = zip(
            self.reached(),
            self.ask_others(Topic::Reach, SURVEY_TIMEOUT),
        )
        .await;
        let responses = others.into_iter().map(|it| self.response_of(it));
        let reports = responses.map(|(id, response)| (id, response.decoded()));
        reports
            .chain([(self.raft_id().0, Response::Report(own))])
            .collect()
    }

    /// A server of release 0.1 is never asked, so only the leader's view of it counts.
    fn response_of(&self, asked: Asked) -> (u64, Response<Bytes>) {
        let id = asked.server.raft_id;
        if self.peers().is_first_release(id) {
            return (id.0, Response::Unsupported);
        }
        (id.0, asked.response)
    }
}
