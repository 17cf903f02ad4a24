//! Reports the [cluster events](curia_membership::events) that a shard sees.
//!
//! Every server applies a change, and again after a restart. So only a leader reports changes of the state, by
//! comparing it with what it saw after it had caught up.

use std::collections::BTreeMap;

use curia_fsm::restore;
use curia_membership::events::{EventKind, Occurrence};
use wire::{Index, Member, ServerId, Term, texts};

use super::Shard;
use crate::event::{Effects, Notice};

/// What a shard remembers between two observations.
#[derive(Debug, Default)]
pub(super) struct Observer {
    /// On the leader of the system shard.
    seen: Option<Seen>,
    /// The failed servers, and whether this one has reported them.
    failed: BTreeMap<ServerId, bool>,
    /// Whether this server has reported the loss of the quorum, and not yet its return.
    lacks_quorum: bool,
    /// The writes that were refused for lack of disk space, and of memory.
    refused: [u64; 2],
    /// The last order to campaign: its sender, its term, and whether the sender was stopping.
    takeover: Option<(ServerId, Term, bool)>,
}

#[derive(Debug)]
struct Seen {
    feature_level: u32,
    restored: Index,
    members: Vec<Member>,
}

fn report(effects: &mut Effects, what: Occurrence) {
    effects.notices.push(Notice::Event(Box::new(what)));
}

fn is_among(member: &Member, members: &[Member]) -> bool {
    members.iter().any(|it| it.raft_id == member.raft_id)
}

/// The later member of the same node, which an event about `member` would seem to be about.
fn successor<'m>(member: &Member, members: &'m [Member]) -> Option<&'m Member> {
    let latest = members.iter().rfind(|it| it.is_same_node(member));
    latest.filter(|it| it.raft_id != member.raft_id)
}

impl Shard {
    /// Once a turn: reports what has changed if that `is_due`. A new leader looks as soon as it has caught up.
    pub(super) fn observe(&mut self, is_due: bool, effects: &mut Effects) {
        if is_due {
            self.observe_refusals(effects);
        }
        if self.shard.0 == 0
            && (is_due || self.observer.seen.is_none() && self.replica.reads_ready())
        {
            self.observe_state(effects);
            self.observe_failures(effects);
            self.observe_quorum(effects);
        }
    }

    fn observe_state(&mut self, effects: &mut Effects) {
        let current = || Seen {
            feature_level: self.fsm.feature_level(),
            restored: restore::completed_index(self.fsm.store().tables()),
            members: self.replica.peer_set().members.clone(),
        };
        let seen = self.observer.seen.take();
        self.observer.seen = self.replica.reads_ready().then(current);
        let Some(before) = seen else { return };
        let now = current();
        if now.feature_level > before.feature_level {
            let text = format!(
                "The feature level rose from {} to {}",
                before.feature_level, now.feature_level
            );
            report(
                effects,
                Occurrence::of_cluster(EventKind::FeatureLevel, text),
            );
        }
        if now.restored != before.restored {
            let text = format!("A snapshot archive was restored at index {}", now.restored);
            report(effects, Occurrence::of_cluster(EventKind::Restore, text));
        }
        for member in now
            .members
            .iter()
            .filter(|it| !is_among(it, &before.members))
        {
            report(
                effects,
                Occurrence::of_server(EventKind::Join, &member.name, "joined"),
            );
        }
        for member in before
            .members
            .iter()
            .filter(|it| !is_among(it, &now.members))
        {
            let successor =
                successor(member, &before.members).filter(|it| is_among(it, &now.members));
            let is_new_instance =
                |it: &&Member| it.is_same_node(member) && !is_among(it, &before.members);
            let what = match successor.or_else(|| now.members.iter().find(is_new_instance)) {
                Some(new) => Occurrence::of_server(
                    EventKind::Join,
                    &new.name,
                    "has replaced its former instance",
                ),
                None => {
                    Occurrence::of_server(EventKind::Leave, &member.name, "left or was removed")
                }
            };
            report(effects, what);
        }
    }

    /// Each server reports that it hears too few voters, and then that it knows a leader again.
    fn observe_quorum(&mut self, effects: &mut Effects) {
        let peers = self.replica.peer_set();
        let silent = self
            .contacts()
            .filter(|(id, is_alive)| !is_alive && peers.is_voter(*id))
            .count();
        let voters = peers.members.iter().filter(|it| it.voter).count();
        let what = match (self.observer.lacks_quorum, self.replica.leader()) {
            (false, None) if silent > 0 && 2 * silent >= voters => "reaches no quorum of voters",
            (true, Some(_)) => texts::QUORUM_AGAIN,
            _ => return,
        };
        self.observer.lacks_quorum = !self.observer.lacks_quorum;
        let text = format!("Server {} {what}", self.name_of(self.replica.id()));
        report(effects, Occurrence::of_cluster(EventKind::Quorum, text));
    }

    /// The leader reports failed servers, and without a leader every server does. One that has reported a failure
    /// also reports its end.
    fn observe_failures(&mut self, effects: &mut Effects) {
        let reports = self.replica.is_leader() || self.replica.leader().is_none();
        let mut before = std::mem::take(&mut self.observer.failed);
        let mut record = |id, kind, what| {
            let peers = self.replica.peer_set();
            if let Some(member) = peers
                .member(id)
                .filter(|it| successor(it, &peers.members).is_none())
            {
                report(effects, Occurrence::of_server(kind, &member.name, what));
            }
        };
        for id in self.membership.roster.failed() {
            let is_reported = before.remove(&id).unwrap_or_else(|| {
                if reports {
                    record(id, EventKind::NodeFailed, "does not respond");
                }
                reports
            });
            self.observer.failed.insert(id, is_reported);
        }
        for (id, is_reported) in before {
            if is_reported || self.replica.is_leader() {
                record(id, EventKind::NodeRecovered, "responds again");
            }
        }
    }

    fn observe_refusals(&mut self, effects: &mut Effects) {
        let refused = [self.writes_refused(), self.writes_refused_for_memory()];
        let before = std::mem::replace(&mut self.observer.refused, refused);
        let causes = [
            "disk space; delete keys or free disk space",
            "memory; delete data or give the servers more memory",
        ];
        for at in (0..causes.len()).filter(|at| refused[*at] > before[*at]) {
            let text = format!("Writes were refused for lack of {}", causes[at]);
            let mut what = Occurrence::of_cluster(EventKind::Refusal, text);
            what.count = refused[at] - before[at];
            report(effects, what);
        }
    }

    /// Notes that the leader of `term` has told this server to campaign.
    pub(super) fn note_takeover(&mut self, from: ServerId, term: Term) {
        self.observer.takeover = Some((from, term, self.membership.roster.is_gone(from)));
    }

    /// Reports this server's election, with its cause.
    pub(super) fn report_election(&mut self, effects: &mut Effects) {
        let takeover = self.observer.takeover.take();
        let takeover = takeover.filter(|(_, term, _)| term.0 + 1 == self.replica.term().0);
        let (former, cause) = match (takeover, self.replica.last_heard()) {
            (Some((from, _, true)), _) => (Some(from), "handed over before it stopped"),
            (Some((from, ..)), _) => (Some(from), "handed over"),
            (None, None) => (None, "knew of no leader since its start"),
            (None, Some((id, _))) if id == self.replica.id() => {
                (None, "had led before, and lost its quorum or stepped down")
            }
            (None, Some((id, _))) if self.membership.roster.is_gone(id) => {
                (Some(id), "had stopped or closed its connection")
            }
            (None, Some((id, _))) => (Some(id), "had gone silent"),
        };
        let subject = former.map_or("it".to_owned(), |id| {
            format!("the leader {}", self.name_of(id))
        });
        let mut what = self.leadership_event(&format!(
            "was elected{}: {subject} {cause}",
            self.in_shard()
        ));
        what.is_failover =
            self.shard.0 == 0 && takeover.is_none() && self.replica.last_heard().is_some();
        report(effects, what);
    }

    /// Reports that this leader gives way because of its disk.
    pub(super) fn report_step_down_for_disk(&self, effects: &mut Effects) {
        let what = format!(
            "gave up leadership{}: its disk is slow or full",
            self.in_shard()
        );
        report(effects, self.leadership_event(&what));
    }

    fn leadership_event(&self, what: &str) -> Occurrence {
        let text = format!("Server {} {what}", self.name_of(self.replica.id()));
        Occurrence::of_cluster(EventKind::Election, text)
    }

    fn in_shard(&self) -> String {
        match self.shard.0 {
            0 => String::new(),
            shard => format!(" in shard {shard}"),
        }
    }
}
