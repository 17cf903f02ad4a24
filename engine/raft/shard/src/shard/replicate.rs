//! Drains the replica: its new entries go to the log and to peers, and its committed entries are [applied](super::apply).

use curia_consensus::{Output, RoleChange};
use curia_wal::Log;
use raft::eraftpb::MessageType;
use wire::Index;

use super::Shard;
use crate::{
    digests::Digests,
    event::{Effects, Notice},
};

impl Shard {
    /// Puts new entries into the log and into messages. [`Self::advance`] must follow before any other call.
    pub fn replicate(&mut self, now_ns: u64, log: &mut Log, effects: &mut Effects) {
        self.replica.campaign_if_due(now_ns);
        self.reads
            .before_drain(now_ns, self.shard, &mut self.replica, effects);
        self.drain(now_ns, log, effects);
    }

    fn drain(&mut self, now_ns: u64, log: &mut Log, effects: &mut Effects) {
        let mut output = std::mem::take(&mut self.output);
        self.replica.drain(now_ns, log, &mut output);
        self.perform(now_ns, &mut output, log, effects);
        self.output = output;
    }

    /// Whether [`Self::advance`] has entries to apply.
    pub fn has_committed(&self) -> bool {
        !self.output.committed.is_empty()
    }

    /// Applies committed entries and answers the requests that are ready, within the turn's budget.
    ///
    /// Entries come in runs of bounded size. Unless the shard is far behind, it applies one run and asks for another
    /// turn, so that answers leave and disk completions arrive between the runs.
    pub fn advance(&mut self, now_ns: u64, log: &mut Log, effects: &mut Effects) {
        if let Some(fork) = self.replica.fork() {
            effects.fatal = Some(self.describe_fork(fork));
        }
        loop {
            let has_run = self.has_committed();
            if has_run {
                self.apply_committed(now_ns, effects);
            }
            self.advance_transfer(now_ns);
            if self.has_committed() {
                effects.again = true;
                break;
            }
            if !self.replica.has_ready() || effects.fatal.is_some() {
                break;
            }
            if has_run && self.replica.unapplied() > 0 && !self.replica.is_far_behind() {
                effects.again = true;
                break;
            }
            self.drain(now_ns, log, effects);
        }
        self.announce_peer_set(effects);
        effects.again |= self.membership_is_due(now_ns);
        self.answer_reads(now_ns, effects);
        if let Some(index) = self.digests.undecided(&self.fsm) {
            effects.notices.push(Notice::Warn(format!(
                "shard {}: the states of two servers differ at index {index}; the next write tells which is wrong \
                 if most servers agree, otherwise start the others",
                self.shard
            )));
        }
        self.fetch_entries(log, effects);
        self.release_rows(effects);
    }

    /// Acts on the role changes, messages and snapshot in `output`. Its committed entries stay for [`Self::advance`].
    fn perform(&mut self, now_ns: u64, output: &mut Output, log: &mut Log, effects: &mut Effects) {
        for role in output.roles.drain(..) {
            let leads = matches!(role, RoleChange::Elected(_));
            match leads {
                true => self.leader_tasks.elected(now_ns),
                false => self.leader_tasks.role_changed(),
            }
            self.reap_index = Index(0);
            self.reconciler.role_changed();
            self.admission.memory.role_changed();
            self.membership.role_changed(now_ns, &self.replica);
            if !leads {
                self.proposals.deposed(effects);
                self.reads.release(&self.blocking_queries);
            }
            effects.notices.push(Notice::Leader {
                shard: self.shard,
                leads,
            });
            if leads {
                self.report_election(effects);
            }
        }
        for mut outgoing in output.send.drain(..) {
            let message = &mut outgoing.envelope.message;
            match message.get_msg_type() {
                MessageType::MsgSnapshot => self.snapshots.offered(now_ns, outgoing.to),
                MessageType::MsgHeartbeat => {
                    self.reads.note_heartbeat(now_ns);
                    self.digests.ask(&self.fsm, message);
                }
                MessageType::MsgHeartbeatResponse => Digests::answer(&self.fsm, message),
                _ => {}
            }
            effects.send(self.shard, outgoing, log.durable_lsn());
        }
        if std::mem::take(&mut output.install) {
            self.install(log, effects);
        }
    }
}
