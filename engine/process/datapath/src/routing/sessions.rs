//! Carries the sessions of shard 0 to the other shards, and answers their creation and destruction after that.
//!
//! [`OutboxSender`] decides what is sent. A cluster of one shard uses nothing of this file.

use std::{cell::RefCell, rc::Rc, time::Duration};

use curia_fsm::{
    command::{ClassifiedCommand, CommandClass},
    sessions::{
        SessionVerb::{Create, Destroy},
        shards::outbox::BATCH_SESSIONS_MAX,
    },
};
use curia_gateway::{AnswerBody, session_outbox::delivered};
use curia_runtime::timer::{sleep, sleep_aligned};
use curia_shard::{
    Request,
    leader_tasks::outbox::{Call, CallOutcome, OutboxSender},
};
use wire::{Failure, FailureKind, ShardId};

use super::router::Router;
use crate::reply::forwarded::WriteResult;

/// Between two checks of leadership, and the pause after a failed call.
const POLL: Duration = Duration::from_millis(50);
/// Between two reads of an idle shard's cursor, ms.
const IDLE_WAIT_MS: u32 = 5_000;

/// The sender of one term of leadership; `None` once that has ended.
type SharedSender = Rc<RefCell<Option<OutboxSender>>>;

impl Router {
    /// Whether the answer to a command must wait for the other shards.
    pub(crate) fn awaits_shards(&self, shard: ShardId, command: &ClassifiedCommand) -> bool {
        self.shards() > 1
            && shard == ShardId(0)
            && matches!(command.class(), CommandClass::Session(Create | Destroy))
    }

    /// Commits a command that [awaits the shards](Self::awaits_shards).
    pub(super) async fn change_session(
        &self,
        command: ClassifiedCommand,
    ) -> Result<WriteResult, Failure> {
        let attempt = || self.try_write(ShardId(0), command.clone());
        let written = self.hold(ShardId(0), attempt).await?;
        let known = delivered(self, self.0.hold).await;
        known.map(|()| written).map_err(|failure| {
            let why = format!(
                "the session's change is committed, and may not have reached every shard: {}",
                failure.message
            );
            Failure::new(FailureKind::OutcomeUnknown, why)
        })
    }

    /// Sends the session outbox whenever this server leads shard 0. Returns at once with one shard.
    pub async fn send_session_outbox(self) {
        while self.shards() > 1 {
            if let Some(epoch) = self.epoch_to_send_in() {
                let sender =
                    OutboxSender::new(self.shards(), epoch, BATCH_SESSIONS_MAX, IDLE_WAIT_MS);
                let sender = Rc::new(RefCell::new(Some(sender)));
                self.start_calls(&sender);
                while self.epoch_to_send_in() == Some(epoch) {
                    sleep_aligned(POLL).await;
                }
                sender.take();
            }
            sleep_aligned(POLL).await;
        }
    }

    /// The recovery epoch, if this server is to send. An unconfirmed recovery may be repeated with the same epoch.
    fn epoch_to_send_in(&self) -> Option<u64> {
        if !self.leads_here(ShardId(0)) {
            return None;
        }
        self.0.event_loop.directory().with(|directory| {
            let peers = directory.system().filter(|it| !it.is_recovering());
            peers.map(|it| it.epoch)
        })
    }

    fn start_calls(&self, sender: &SharedSender) {
        let calls = sender.borrow_mut().as_mut().map(OutboxSender::calls);
        for Call { about, to, request } in calls.into_iter().flatten() {
            let (router, sender) = (self.clone(), Rc::clone(sender));
            let call = async move {
                let outcome = router.call_shard(to, request).await;
                let outcome = outcome.unwrap_or_else(|failure| {
                    log::debug!(target: "agent.server", "session outbox: shard {to}: {}", failure.message);
                    CallOutcome::Failed
                });
                if matches!(outcome, CallOutcome::Failed) {
                    sleep(POLL).await;
                }
                if let Some(sender) = &mut *sender.borrow_mut() {
                    sender.answered(about, outcome);
                }
                router.start_calls(&sender);
            };
            curia_runtime::spawn_local(call).detach();
        }
    }

    async fn call_shard(&self, shard: ShardId, request: Request) -> Result<CallOutcome, Failure> {
        Ok(match request {
            Request::Write(command) => {
                CallOutcome::Written(self.write_classified(shard, command).await?.ok)
            }
            Request::Read(query) => {
                let answer = self.hold_read(shard, &query).await?;
                match answer.body {
                    AnswerBody::Document(json) => {
                        CallOutcome::Document(answer.index, json.whole().await?)
                    }
                    _ => CallOutcome::Failed,
                }
            }
            Request::Operator(_) => unreachable!("the sender changes no peer set"),
        })
    }
}
