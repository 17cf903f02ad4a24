//! Answers `default` and `consistent` reads on a follower (ReadIndex, Raft thesis §6.4).
//!
//! At the end of a turn the follower closes a group of reads, and asks the leader for its commit index. It answers
//! the group once it has applied that index. Each mode has one request in flight, and later reads form the next group.
//!
//! A group that takes too long is refused with `NotLeader`, so that its callers forward the reads. From then on
//! all reads of that mode are refused at once, until an empty group has completed in time.
//!
//! Invariants: a group's request leaves after its last read has arrived. The leader's answer is only a number to
//! wait for: this server's commit index advances by Raft's messages alone.

use std::collections::VecDeque;

use curia_consensus::Replica;
use curia_fault::mutant;
use curia_fsm::Feature;
use wire::{Index, Query, QueryBody, ReadMode, ServerId, ShardId};

use super::{
    Asked, ReadContext,
    index::{ReadIndex, ReadIndexId},
    not_leader,
};
use crate::event::{Effects, Transfer};

/// Longest time from a group's request until its index is applied, ns. It allows for a log write, and for a few time
/// slices of a busy machine.
pub const GROUP_WAIT_NS_MAX: u64 = 20_000_000;

/// `RecordQuery::Archive`, encoded.
const ARCHIVE: &[u8] = b"\xa7Archive";

/// Whether a follower may answer this `default` or `consistent` read itself. False for a `stale` read, which needs
/// no leader.
///
/// A blocking query would miss changes on a follower that is cut off. A watch continues in the leader's history,
/// and the status and an archive are the leader's own.
pub fn follower_may_answer(query: &Query) -> bool {
    let reads_state = match &query.body {
        QueryBody::KvGet { .. }
        | QueryBody::KvList { .. }
        | QueryBody::KvKeys { .. }
        | QueryBody::Txn(_) => true,
        QueryBody::Record(question) => question != ARCHIVE,
        QueryBody::Status | QueryBody::KvWatch { .. } => false,
    };
    reads_state && query.mode != ReadMode::Stale && !query.waits()
}

/// What became of the reads that [`follower_may_answer`], since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerReadStats {
    /// Answered from this server's state.
    pub answered: u64,
    /// Refused, for the caller to forward.
    pub forwarded: u64,
}

#[derive(Debug)]
struct Group {
    reads: Vec<Asked>,
    leader: ServerId,
    number: u64,
    /// The leader's answer.
    index: Option<Index>,
    deadline_ns: u64,
}

/// The reads of one mode.
#[derive(Debug, Default)]
struct Queue {
    /// The next group.
    open: Vec<Asked>,
    /// Oldest first. Only the last may lack its index.
    closed: VecDeque<Group>,
    /// The last group was too slow.
    is_suspended: bool,
    /// A read was refused for that reason in this turn.
    wants_probe: bool,
}

impl Queue {
    /// Refuses all reads, and returns their number.
    fn refuse(&mut self, replica: &Replica, effects: &mut Effects) -> u64 {
        let (failure, mut count) = (not_leader(replica), 0);
        let closed = self.closed.drain(..).flat_map(|group| group.reads);
        for asked in closed.chain(self.open.drain(..)) {
            effects.fail(asked.ticket, failure.clone());
            count += 1;
        }
        count
    }
}

const MODES: [ReadMode; 2] = [ReadMode::Default, ReadMode::Consistent];

/// The reads of one shard that wait for a read index. None is a blocking query, so none is cancelled.
#[derive(Debug)]
pub struct FollowerReads {
    /// The id of the last request.
    last: ReadIndexId,
    /// In the order of [`MODES`].
    queues: [Queue; 2],
    /// The emptied buffer of an answered group.
    spare: Vec<Asked>,
    stats: FollowerReadStats,
}

impl FollowerReads {
    /// `process` must differ at each start: the leader may still answer a request of the last one.
    pub fn new(process: u64) -> Self {
        Self {
            last: ReadIndexId { process, number: 0 },
            queues: Default::default(),
            spare: Vec::new(),
            stats: FollowerReadStats::default(),
        }
    }

    /// Takes a read that [`follower_may_answer`], on a server that does not lead.
    pub fn take(&mut self, asked: Asked, read_context: ReadContext<'_>, effects: &mut Effects) {
        let replica = read_context.replica;
        assert!(
            !replica.is_leader() && !asked.query.waits(),
            "a follower takes only reads that do not block"
        );
        if replica.leader().is_none() {
            return effects.fail(asked.ticket, not_leader(replica));
        }
        let queue = &mut self.queues[asked.query.mode as usize];
        if queue.is_suspended || !Feature::FollowerReads.is_on(read_context.feature_level) {
            queue.wants_probe = queue.is_suspended;
            self.stats.forwarded += 1;
            return effects.fail(asked.ticket, not_leader(replica));
        }
        match queue.closed.back_mut() {
            Some(group) if mutant!(LateReadJoinsGroup) => group.reads.push(asked),
            _ => queue.open.push(asked),
        }
    }

    /// Takes the leader's answer, unless its group has been given up.
    pub fn take_answer(
        &mut self,
        from: ServerId,
        id: ReadIndexId,
        index: Option<Index>,
        replica: &mut Replica,
        effects: &mut Effects,
    ) {
        // A repeated answer must not replace the first.
        let is_asked = |group: &&mut Group| {
            (group.leader, group.number, group.index) == (from, id.number, None)
        };
        for queue in (self.queues.iter_mut()).filter(|_| id.process == self.last.process) {
            let Some(group) = queue.closed.back_mut().filter(is_asked) else {
                continue;
            };
            match index {
                Some(_) if mutant!(ReadIndexIgnored) => group.index = Some(Index(0)),
                Some(index) => {
                    group.index = Some(index);
                    if mutant!(ReadIndexAsCommit) {
                        replica.plant_commit(index);
                    }
                }
                None => self.stats.forwarded += queue.refuse(replica, effects),
            }
        }
    }

    /// Whether [`Self::after_apply`] has nothing to do.
    pub fn is_idle(&self) -> bool {
        let is_idle = |it: &Queue| it.open.is_empty() && it.closed.is_empty() && !it.wants_probe;
        self.queues.iter().all(is_idle)
    }

    /// Once a turn, after the apply step: passes the reads whose index is applied to `answer`, refuses the groups
    /// that are late, and closes the next.
    pub fn after_apply(
        &mut self,
        shard: ShardId,
        read_context: ReadContext<'_>,
        effects: &mut Effects,
        answer: &mut impl FnMut(Asked, &mut Effects),
    ) {
        let (now_ns, replica) = (read_context.now_ns, read_context.replica);
        let Some(leader) = replica.leader().filter(|_| !replica.is_leader()) else {
            return self.refuse_all(replica, effects);
        };
        for mode in MODES {
            self.answer_groups(mode, read_context, effects, answer);
            let queue = &mut self.queues[mode as usize];
            let is_late = (queue.closed.front()).is_some_and(|it| it.deadline_ns <= now_ns);
            let unanswered = queue.closed.back().filter(|it| it.index.is_none());
            if is_late || unanswered.is_some_and(|it| it.leader != leader) {
                queue.is_suspended |= is_late;
                self.stats.forwarded += queue.refuse(replica, effects);
            }
            let wants_probe = std::mem::take(&mut queue.wants_probe) && queue.is_suspended;
            let probes = wants_probe && queue.closed.is_empty();
            let is_answered = queue.closed.back().is_none_or(|it| it.index.is_some());
            if probes || is_answered && !queue.open.is_empty() {
                self.last.number += 1;
                queue.closed.push_back(Group {
                    reads: std::mem::replace(&mut queue.open, std::mem::take(&mut self.spare)),
                    leader,
                    number: self.last.number,
                    index: None,
                    deadline_ns: now_ns + GROUP_WAIT_NS_MAX,
                });
                let request = Transfer::ReadIndex(ReadIndex::Request(self.last, mode));
                effects.transfers.push((leader, shard, request));
            }
        }
    }

    fn answer_groups(
        &mut self,
        mode: ReadMode,
        read_context: ReadContext<'_>,
        effects: &mut Effects,
        answer: &mut impl FnMut(Asked, &mut Effects),
    ) {
        let (replica, queue) = (read_context.replica, &mut self.queues[mode as usize]);
        let applied = replica.applied_index();
        let is_applied = |group: &mut Group| group.index.is_some_and(|index| index <= applied);
        while let Some(mut group) = queue.closed.pop_front_if(is_applied) {
            queue.is_suspended = false;
            for asked in group.reads.drain(..) {
                // The leader waits for an index that is not committed yet.
                if read_context.client_index(applied) < asked.query.min_index {
                    self.stats.forwarded += 1;
                    effects.fail(asked.ticket, not_leader(replica));
                } else {
                    self.stats.answered += 1;
                    answer(asked, effects);
                }
            }
            self.spare = group.reads;
        }
    }

    /// Refuses all pending reads with `NotLeader`.
    pub fn refuse_all(&mut self, replica: &Replica, effects: &mut Effects) {
        for queue in &mut self.queues {
            self.stats.forwarded += queue.refuse(replica, effects);
            queue.wants_probe = false;
        }
    }

    /// When the oldest group is given up, ns.
    pub fn deadline_ns(&self) -> Option<u64> {
        let oldest = self.queues.iter().filter_map(|queue| queue.closed.front());
        oldest.map(|group| group.deadline_ns).min()
    }

    /// Number of pending reads.
    pub fn len(&self) -> usize {
        let closed = |queue: &Queue| queue.closed.iter().map(|it| it.reads.len()).sum::<usize>();
        (self.queues.iter().map(|it| it.open.len() + closed(it))).sum()
    }

    /// The counters.
    pub fn stats(&self) -> FollowerReadStats {
        self.stats
    }
}
