//! Answers `default` and `consistent` reads on a follower (ReadIndex, Raft thesis §6.4).
//!
//! At the end of a turn the follower closes a group of reads, and asks the leader for its commit index. It answers
//! the group once it has applied that index. Each mode has one request in flight, and later reads form the next group.
//!
//! If a group takes too long, its reads are refused with `NotLeader`, so that their callers forward them. From then on
//! all reads of that mode are refused at once, until a group has completed in time.
//!
//! A blocking query makes its first read in the same way, and then parks on this server's state. Whatever it returns
//! later was the committed state at some moment of the request. To return promptly it needs a follower that is
//! *current*: one that has applied the index of a group that it closed recently. So while queries are parked, empty
//! groups follow at intervals. A heartbeat's commit index would not do, since it is capped at what the follower has.
//!
//! Invariants: a group's request leaves after its last read has arrived. The leader's answer is only a number to
//! wait for: this server's commit index advances by Raft's messages alone.

use std::collections::{BTreeSet, VecDeque};

use curia_consensus::Replica;
use curia_fault::mutant;
use curia_fsm::Feature;
use wire::{Index, Query, QueryBody, ReadMode, ServerId, ShardId};

use super::{
    Asked, ReadContext,
    index::{ReadIndex, ReadIndexId},
    not_leader,
};
use crate::event::{Effects, Ticket, Transfer};

/// Longest time from a group's request until its index is applied, ns. It allows for a log write, and for a few time
/// slices of a busy machine.
pub const GROUP_WAIT_NS_MAX: u64 = 20_000_000;
/// How long a completed group shows that the follower is current, from its request, ns. It is also the longest wait
/// of a blocking query for its group.
pub const BEHIND_NS_MAX: u64 = 300_000_000;
/// Longest interval between two groups while queries are parked, ns.
const CONFIRM_INTERVAL_NS: u64 = 100_000_000;

/// `RecordQuery::Archive`, encoded.
const ARCHIVE: &[u8] = b"\xa7Archive";

/// Whether a follower may answer this `default` or `consistent` read itself. False for a `stale` read, which needs
/// no leader.
///
/// The status and an archive are the leader's own.
pub fn follower_may_answer(query: &Query) -> bool {
    let reads_state = match &query.body {
        QueryBody::KvGet { .. }
        | QueryBody::KvList { .. }
        | QueryBody::KvKeys { .. }
        | QueryBody::KvWatch { .. }
        | QueryBody::Txn(_) => true,
        QueryBody::Record(question) => question != ARCHIVE,
        QueryBody::Status => false,
    };
    reads_state && query.mode != ReadMode::Stale
}

/// What became of the reads that [`follower_may_answer`], since the start. Blocking queries do not count.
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
    asked_ns: u64,
    /// It has taken more than [`GROUP_WAIT_NS_MAX`], and holds only blocking queries.
    is_late: bool,
}

impl Group {
    fn deadline_ns(&self) -> u64 {
        match self.is_late {
            true => self.asked_ns + BEHIND_NS_MAX,
            false => self.asked_ns + GROUP_WAIT_NS_MAX,
        }
    }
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
    /// Refuses the reads that do not block, and returns their number.
    fn refuse_urgent(&mut self, replica: &Replica, effects: &mut Effects) -> u64 {
        let (failure, mut count) = (not_leader(replica), 0);
        let closed = self.closed.iter_mut().map(|group| &mut group.reads);
        for reads in closed.chain([&mut self.open]) {
            for asked in reads.extract_if(.., |it| !it.query.waits()) {
                effects.fail(asked.ticket, failure.clone());
                count += 1;
            }
        }
        count
    }

    /// Refuses all reads, and returns the number of those that do not block.
    fn refuse(&mut self, replica: &Replica, effects: &mut Effects) -> u64 {
        let (failure, count) = (not_leader(replica), self.refuse_urgent(replica, effects));
        let closed = self.closed.drain(..).flat_map(|group| group.reads);
        for asked in closed.chain(self.open.drain(..)) {
            effects.fail(asked.ticket, failure.clone());
        }
        count
    }

    /// Gives up the reads that have waited too long, or for a former leader. Returns as [`Self::refuse`] does.
    fn expire(
        &mut self,
        has_parked: bool,
        read_context: ReadContext<'_>,
        effects: &mut Effects,
    ) -> u64 {
        let (now_ns, replica) = (read_context.now_ns, read_context.replica);
        let is_due = |group: &Group| group.deadline_ns() <= now_ns;
        let unanswered = self.closed.back().filter(|it| it.index.is_none());
        let is_orphaned = unanswered.is_some_and(|it| Some(it.leader) != replica.leader());
        if is_orphaned
            || self
                .closed
                .front()
                .is_some_and(|it| it.is_late && is_due(it))
        {
            return self.refuse(replica, effects);
        }
        if !self.closed.iter().any(is_due) {
            return 0;
        }
        self.is_suspended = true;
        let count = self.refuse_urgent(replica, effects);
        self.closed.retain_mut(|group| {
            group.is_late = true;
            has_parked || !group.reads.is_empty()
        });
        count
    }
}

const MODES: [ReadMode; 2] = [ReadMode::Default, ReadMode::Consistent];

/// The reads of one shard that wait for a read index.
#[derive(Debug)]
pub struct FollowerReads {
    /// The id of the last request.
    last: ReadIndexId,
    /// In the order of [`MODES`].
    queues: [Queue; 2],
    /// The emptied buffer of an answered group.
    spare: Vec<Asked>,
    /// Blocking queries that were cancelled since the last turn.
    gone: BTreeSet<Ticket>,
    /// When the last group was closed, ns.
    asked_ns: u64,
    /// The end of the time for which a group has shown this follower to be current, ns.
    current_until_ns: u64,
    /// Whether queries were parked in the last turn.
    has_parked: bool,
    stats: FollowerReadStats,
}

impl FollowerReads {
    /// `process` must differ at each start: the leader may still answer a request of the last one.
    pub fn new(process: u64) -> Self {
        Self {
            last: ReadIndexId { process, number: 0 },
            queues: Default::default(),
            spare: Vec::new(),
            gone: BTreeSet::new(),
            asked_ns: 0,
            current_until_ns: 0,
            has_parked: false,
            stats: FollowerReadStats::default(),
        }
    }

    /// Takes a read that [`follower_may_answer`], on a server that does not lead.
    pub fn take(&mut self, asked: Asked, read_context: ReadContext<'_>, effects: &mut Effects) {
        let replica = read_context.replica;
        assert!(!replica.is_leader(), "a leader needs no read index");
        let is_watch = matches!(asked.query.body, QueryBody::KvWatch { .. });
        if replica.leader().is_none() || is_watch && !read_context.history.is_on() {
            return effects.fail(asked.ticket, not_leader(replica));
        }
        let queue = &mut self.queues[asked.query.mode as usize];
        let is_urgent = !asked.query.waits();
        if queue.is_suspended && is_urgent
            || !Feature::FollowerReads.is_on(read_context.feature_level)
        {
            queue.wants_probe = queue.is_suspended;
            self.stats.forwarded += u64::from(is_urgent);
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
                    if mutant!(CurrentWithoutApplying) {
                        self.current_until_ns = group.asked_ns + BEHIND_NS_MAX;
                    }
                    if mutant!(ReadIndexAsCommit) {
                        replica.plant_commit(index);
                    }
                }
                None => self.stats.forwarded += queue.refuse(replica, effects),
            }
        }
    }

    /// Marks these blocking queries as cancelled.
    pub fn cancel(&mut self, tickets: &[Ticket]) {
        if !self.is_idle() {
            self.gone.extend(tickets);
        }
    }

    /// Whether queries may stay parked on this server, which does not lead.
    pub fn is_current(&self, now_ns: u64) -> bool {
        now_ns < self.current_until_ns || mutant!(ParkedWhileBehind)
    }

    /// Whether [`Self::after_apply`] has nothing to do, unless queries are parked.
    pub fn is_idle(&self) -> bool {
        let is_idle = |it: &Queue| it.open.is_empty() && it.closed.is_empty() && !it.wants_probe;
        !self.has_parked && self.gone.is_empty() && self.queues.iter().all(is_idle)
    }

    /// Once a turn, after the apply step: passes the reads whose index is applied to `answer`, refuses those that are
    /// late, and closes the next groups. `has_parked`: queries that need a leader are parked here.
    pub fn after_apply(
        &mut self,
        shard: ShardId,
        has_parked: bool,
        read_context: ReadContext<'_>,
        effects: &mut Effects,
        answer: &mut impl FnMut(Asked, &mut Effects),
    ) {
        let (now_ns, replica) = (read_context.now_ns, read_context.replica);
        self.forget_gone();
        self.has_parked = has_parked && !replica.is_leader() && now_ns < self.current_until_ns;
        let Some(leader) = replica.leader().filter(|_| !replica.is_leader()) else {
            return self.refuse_all(replica, effects);
        };
        for mode in MODES {
            self.answer_groups(mode, read_context, effects, answer);
            let queue = &mut self.queues[mode as usize];
            self.stats.forwarded += queue.expire(self.has_parked, read_context, effects);
            let wants_probe = std::mem::take(&mut queue.wants_probe) && queue.is_suspended;
            let probes = wants_probe && queue.closed.is_empty();
            let confirms = self.has_parked
                && mode == ReadMode::Default
                && now_ns >= self.asked_ns + CONFIRM_INTERVAL_NS;
            let is_answered = queue.closed.back().is_none_or(|it| it.index.is_some());
            if probes || is_answered && (confirms || !queue.open.is_empty()) {
                self.last.number += 1;
                self.asked_ns = now_ns;
                queue.closed.push_back(Group {
                    reads: std::mem::replace(&mut queue.open, std::mem::take(&mut self.spare)),
                    leader,
                    number: self.last.number,
                    index: None,
                    asked_ns: now_ns,
                    is_late: false,
                });
                let request = Transfer::ReadIndex(ReadIndex::Request(self.last, mode));
                effects.transfers.push((leader, shard, request));
            }
        }
    }

    /// Drops all queries cancelled in a turn in one pass.
    fn forget_gone(&mut self) {
        let gone = std::mem::take(&mut self.gone);
        for queue in self.queues.iter_mut().filter(|_| !gone.is_empty()) {
            let closed = queue.closed.iter_mut().map(|group| &mut group.reads);
            for reads in closed.chain([&mut queue.open]) {
                reads.retain(|it| !gone.contains(&it.ticket));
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
            queue.is_suspended &= group.is_late;
            self.current_until_ns = self.current_until_ns.max(group.asked_ns + BEHIND_NS_MAX);
            for asked in group.reads.drain(..) {
                let counts = u64::from(!asked.query.waits());
                // The leader waits for an index that is not committed yet.
                if read_context.client_index(applied) < asked.query.min_index {
                    self.stats.forwarded += counts;
                    effects.fail(asked.ticket, not_leader(replica));
                } else {
                    self.stats.answered += counts;
                    answer(asked, effects);
                }
            }
            self.spare = group.reads;
        }
    }

    /// Refuses all pending reads with `NotLeader`.
    pub fn refuse_all(&mut self, replica: &Replica, effects: &mut Effects) {
        self.forget_gone();
        for queue in &mut self.queues {
            self.stats.forwarded += queue.refuse(replica, effects);
            queue.wants_probe = false;
        }
    }

    /// When the next reads are given up, ns. Ticks are frequent enough for the groups that only confirm.
    pub fn deadline_ns(&self) -> Option<u64> {
        let groups = self.queues.iter().flat_map(|queue| &queue.closed);
        let parked = self.has_parked.then_some(self.current_until_ns);
        groups.map(Group::deadline_ns).chain(parked).min()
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
