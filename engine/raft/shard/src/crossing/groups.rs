//! Lets the equal blocking queries and watches of one front share a call to their shard.
//!
//! Queries are equal if shard, mode, index and body are; a watch's cursor is part of its body. They form a *group*, which
//! has one call. Callers are authorized before and after, so a token plays no part here.
//!
//! The answer to that call may show a state from before a member arrived. So a later member is *unchecked* until a read
//! in its mode, sent after its arrival, has shown that it has missed nothing. One such check serves all that arrive
//! within [`CHECK_PAUSE_NS`]. If the check fails, or the answer comes first, they form a new group with a new call.
//!
//! A member whose wait ends before that of its group reads by itself. A watch cannot do that, because only the shard
//! knows that an old cursor has missed nothing. So the waits of watches are rounded up, and are equal within a group.
//!
//! Invariants: each member is answered once, unless it is cancelled. Its result was read or confirmed in its mode after
//! it arrived, except for the changes of a `stale` watch, which any state may supply. Each group has a member.

use std::collections::{BTreeSet, VecDeque};

use ahash::AHashMap;
use bytes::Bytes;
use curia_budget::ClientId;
use curia_query::ShardQuery;
use wire::{Cursor, Index, KvRange, Query, QueryBody, ReadMode, Select, ShardId, Wait, WatchFrom};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    blocking::{Topic, give_back},
    history::advance,
};

/// The time from the arrival of an unchecked member to its check, ns. The group's call reports a change meanwhile.
pub const CHECK_PAUSE_NS: u64 = 100_000_000;
/// Most members of a group. It bounds the work of one step.
pub const MEMBERS_MAX: usize = 4096;

/// The number of recent queries that a front recognizes.
const RECENT_SLOTS: usize = 1024;
/// The wait of a watch is rounded up by at most its length divided by this.
const ROUNDING_DIVISOR: u32 = 16;
/// Returns the present result. Unlike a read that does not wait, a slow follower keeps it.
const AT_ONCE: Wait = Wait {
    index: Index(1),
    ms: 1,
};
const NS_PER_MS: u64 = 1_000_000;

/// A front's id of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(u64);

/// A front's id of a query in a group. Ids rise in the order of arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(u64);

/// Admits a query to a group.
#[derive(Clone, Copy, Debug)]
pub struct GroupKey {
    digest: u64,
    deadline_ns: u64,
}

/// What the front must send, in order.
#[derive(Debug)]
pub enum Action {
    /// The call of a group, whose answer goes to [`QueryGroups::answered`].
    Ask(GroupId, ClientId, ShardId, Query),
    /// A check, whose answer goes to [`QueryGroups::checked`].
    Check(GroupId, ClientId, ShardId, Query),
    /// Nobody waits for the call of this group any longer.
    Cancel(GroupId),
}

/// How the call of a group has ended.
#[derive(Clone, Copy, Debug)]
pub enum Ending {
    /// With a failure, which all members get.
    Failure,
    /// With a result. For a watch, it names a cursor up to which the watched keys have not changed.
    Result(Option<Cursor>),
}

/// The members that get the answer to a call.
#[derive(Clone, Copy, Debug, Default)]
pub struct Receivers {
    /// Their number.
    pub count: usize,
    /// Whether they have waited for an earlier call. A refusal then counts as the release of a parked query.
    pub have_waited: bool,
}

#[derive(Debug)]
struct Member<R> {
    group: GroupId,
    client: ClientId,
    deadline_ns: u64,
    responder: R,
}

/// What a group asks for.
#[derive(Clone, Debug)]
struct Question {
    shard: ShardId,
    /// Its wait time is unused.
    query: Query,
    /// `None` if no further query may join.
    digest: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// All members are checked.
    Checked,
    CheckDue,
    /// The check is for the members before this one.
    CheckSent(MemberId),
    /// The remaining members get the answer.
    Answered,
}

#[derive(Debug)]
struct Group {
    question: Question,
    deadline_ns: u64,
    members: BTreeSet<MemberId>,
    first_unchecked: MemberId,
    stage: Stage,
    has_waited: bool,
}

/// The groups of one front; `R` waits for an answer.
#[derive(Debug)]
pub struct QueryGroups<R> {
    groups: AHashMap<GroupId, Group>,
    members: AHashMap<MemberId, Member<R>>,
    /// The groups that take further members, by digest.
    open: AHashMap<u64, GroupId>,
    /// Digests of recent queries. A query without an equal one needs no group, and so no memory here.
    recent: Vec<u64>,
    /// Of the members whose wait ends before that of their group.
    deadlines: BTreeSet<(u64, MemberId)>,
    /// In the order of their times. A group may have ended since.
    checks: VecDeque<(u64, GroupId)>,
    actions: VecDeque<Action>,
    next_id: u64,
}

impl<R> Default for QueryGroups<R> {
    fn default() -> Self {
        Self {
            groups: AHashMap::new(),
            members: AHashMap::new(),
            open: AHashMap::new(),
            recent: Vec::new(),
            deadlines: BTreeSet::new(),
            checks: VecDeque::new(),
            actions: VecDeque::new(),
            next_id: 0,
        }
    }
}

impl<R> QueryGroups<R> {
    /// The key with which a blocking query [joins](Self::join); `None` if it goes to the shard by itself. In both cases
    /// the wait of a watch is rounded up, so that equal watches also have equal cursors after it.
    pub fn key(&mut self, now_ns: u64, shard: ShardId, query: &mut Query) -> Option<GroupKey> {
        if query.min_index != Index(0) || check_of(&query.body).is_none() {
            return None;
        }
        let mut deadline_ns = now_ns + u64::from(query.wait.ms) * NS_PER_MS;
        let mut seed = u64::from(shard.0);
        if is_watch(query) {
            let step_ms = 1_u64 << (query.wait.ms / ROUNDING_DIVISOR).max(1).ilog2();
            deadline_ns = deadline_ns.next_multiple_of(step_ms * NS_PER_MS);
            query.wait.ms = wait_ms(now_ns, deadline_ns);
            seed ^= deadline_ns;
        }
        let own_wait_ms = std::mem::take(&mut query.wait.ms);
        let digest = xxh3_64_with_seed(&query.encode(), seed);
        query.wait.ms = own_wait_ms;
        self.recent.resize(RECENT_SLOTS, 0);
        let slot = &mut self.recent[digest as usize % RECENT_SLOTS];
        let is_repeated = std::mem::replace(slot, digest) == digest;
        let joins = self.open.contains_key(&digest) || is_repeated && !is_signal(&query.body);
        joins.then_some(GroupKey {
            digest,
            deadline_ns,
        })
    }

    /// Adds a query to the group of its key, or starts one.
    pub fn join(
        &mut self,
        now_ns: u64,
        key: GroupKey,
        client: ClientId,
        shard: ShardId,
        query: &Query,
        responder: R,
    ) -> MemberId {
        let id = MemberId(self.take_id());
        let open = self.open.get(&key.digest).copied();
        let open = open.filter(|group| self.groups[group].takes(key, shard, query));
        let member = Member {
            group: open.unwrap_or(GroupId(self.next_id)),
            client,
            deadline_ns: key.deadline_ns,
            responder,
        };
        self.members.insert(id, member);
        let Some(group_id) = open else {
            let question = Question {
                shard,
                query: query.detached(),
                digest: Some(key.digest),
            };
            self.start(now_ns, question, BTreeSet::from([id]), false);
            return id;
        };
        let group = self.groups.get_mut(&group_id).expect("it is open");
        group.members.insert(id);
        if key.deadline_ns < group.deadline_ns {
            self.deadlines.insert((key.deadline_ns, id));
        }
        if is_watch(query) && query.mode == ReadMode::Stale {
            group.first_unchecked = MemberId(self.next_id);
        } else if group.stage == Stage::Checked {
            self.schedule_check(now_ns, group_id);
        }
        id
    }

    /// Removes a query that nobody waits for. `None` if it has been answered.
    pub fn cancel(&mut self, id: MemberId) -> Option<R> {
        let member = self.members.remove(&id)?;
        give_back(&mut self.members);
        self.deadlines.remove(&(member.deadline_ns, id));
        self.leave(member.group, id);
        Some(member.responder)
    }

    /// Takes the answer to a group's call. Members that must not get it ask again. The others stay until they are
    /// [taken](Self::next_receiver).
    pub fn answered(&mut self, now_ns: u64, id: GroupId, ending: Ending) -> Receivers {
        self.close(id);
        let Some(group) = self.groups.get_mut(&id) else {
            return Receivers::default();
        };
        group.stage = Stage::Answered;
        let mut question = group.question.clone();
        let mut others = BTreeSet::new();
        if let Ending::Result(quiet_until) = ending {
            others = group.members.split_off(&group.first_unchecked);
            if now_ns >= group.deadline_ns {
                let waits_on = |member: &MemberId| self.members[member].deadline_ns > now_ns;
                others.extend(group.members.extract_if(.., waits_on));
            }
            if let Some(cursor) = quiet_until {
                advance(&mut question.query, cursor);
            }
        }
        let receivers = Receivers {
            count: group.members.len(),
            have_waited: group.has_waited,
        };
        self.end_if_empty(id);
        self.start(now_ns, question, others, true);
        receivers
    }

    /// Removes the next member of a group that has its answer.
    pub fn next_receiver(&mut self, id: GroupId) -> Option<R> {
        self.cancel(*self.groups.get(&id)?.members.first()?)
    }

    /// Lets the next member read by itself, because the result of its group cannot be shared. Returns whether there was one.
    pub fn detach_receiver(&mut self, now_ns: u64, id: GroupId) -> bool {
        let first = self.groups.get(&id).and_then(|group| group.members.first());
        let Some(&member) = first else {
            return false;
        };
        self.read_alone(now_ns, member);
        true
    }

    /// Takes the index of the answer to a check; `None` if the check has failed.
    pub fn checked(&mut self, now_ns: u64, id: GroupId, index: Option<Index>) {
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let Stage::CheckSent(first_unchecked) = group.stage else {
            return;
        };
        group.stage = Stage::Checked;
        let query = &group.question.query;
        // The answers to watches arrive in order, so the group's is later than that of its check.
        if index.is_some_and(|index| is_watch(query) || index == query.wait.index) {
            group.first_unchecked = first_unchecked;
            if group.members.last() >= Some(&first_unchecked) {
                self.schedule_check(now_ns, id);
            }
            return;
        }
        let unchecked = group.members.split_off(&group.first_unchecked);
        let question = group.question.clone();
        self.end_if_empty(id);
        self.start(now_ns, question, unchecked, false);
    }

    /// When [`Self::step`] has work, ns.
    pub fn next_step_ns(&self) -> Option<u64> {
        let deadline_ns = self.deadlines.first().map(|(at_ns, _)| *at_ns);
        let check_ns = self.checks.front().map(|(at_ns, _)| *at_ns);
        deadline_ns.into_iter().chain(check_ns).min()
    }

    /// Starts one check or ends one wait, if any is due. Returns whether one was.
    pub fn step(&mut self, now_ns: u64) -> bool {
        if let Some((_, id)) = self.checks.pop_front_if(|(at_ns, _)| *at_ns <= now_ns) {
            self.send_check(id);
            return true;
        }
        let due = self.deadlines.first().filter(|(at_ns, _)| *at_ns <= now_ns);
        let Some(&(_, member)) = due else {
            return false;
        };
        self.read_alone(now_ns, member);
        true
    }

    /// Takes the next thing to send.
    pub fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// The number of waiting queries that have no call of their own.
    pub fn saved_calls(&self) -> usize {
        self.members.len() - self.groups.len()
    }

    fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    /// Makes a group of `members`, if there are any. Its call waits as long as the most patient one.
    fn start(
        &mut self,
        now_ns: u64,
        question: Question,
        members: BTreeSet<MemberId>,
        has_waited: bool,
    ) {
        let all = members.iter().map(|member| &self.members[member]);
        let Some(last) = all.max_by_key(|member| member.deadline_ns) else {
            return;
        };
        let client = last.client;
        let deadline_ns = last.deadline_ns;
        let id = GroupId(self.take_id());
        for member_id in &members {
            let member = self.members.get_mut(member_id).expect("it waits");
            member.group = id;
            if member.deadline_ns < deadline_ns {
                self.deadlines.insert((member.deadline_ns, *member_id));
            } else {
                self.deadlines.remove(&(member.deadline_ns, *member_id));
            }
        }
        let mut query = question.query.clone();
        query.wait.ms = wait_ms(now_ns, deadline_ns);
        let call = Action::Ask(id, client, question.shard, query);
        self.actions.push_back(call);
        self.open.extend(question.digest.map(|digest| (digest, id)));
        let group = Group {
            question,
            deadline_ns,
            members,
            first_unchecked: MemberId(self.next_id),
            stage: Stage::Checked,
            has_waited,
        };
        self.groups.insert(id, group);
    }

    /// Ends the wait of a member, which then gets the present result by a call of its own.
    fn read_alone(&mut self, now_ns: u64, id: MemberId) {
        let member = self.members.get_mut(&id).expect("it waits");
        self.deadlines.remove(&(member.deadline_ns, id));
        member.deadline_ns = now_ns;
        let group = member.group;
        let mut question = self.groups[&group].question.clone();
        question.query.wait = AT_ONCE;
        question.digest = None;
        self.leave(group, id);
        self.start(now_ns, question, BTreeSet::from([id]), true);
    }

    fn schedule_check(&mut self, now_ns: u64, id: GroupId) {
        self.groups.get_mut(&id).expect("it has members").stage = Stage::CheckDue;
        self.checks.push_back((now_ns + CHECK_PAUSE_NS, id));
    }

    fn send_check(&mut self, id: GroupId) {
        let group = self.groups.get_mut(&id);
        let Some(group) = group.filter(|group| group.stage == Stage::CheckDue) else {
            return;
        };
        group.stage = Stage::CheckSent(MemberId(self.next_id));
        let Question { shard, query, .. } = &group.question;
        let check = Query {
            wait: AT_ONCE,
            body: check_of(&query.body).expect("it has a group"),
            ..*query
        };
        let client = self.members[group.members.last().expect("a group has a member")].client;
        let check = Action::Check(id, client, *shard, check);
        self.actions.push_back(check);
    }

    fn leave(&mut self, id: GroupId, member: MemberId) {
        let group = self.groups.get_mut(&id).expect("a member has a group");
        group.members.remove(&member);
        self.end_if_empty(id);
    }

    fn end_if_empty(&mut self, id: GroupId) {
        if !self.groups[&id].members.is_empty() {
            return;
        }
        self.close(id);
        if self.groups.remove(&id).expect("it exists").stage != Stage::Answered {
            self.actions.push_back(Action::Cancel(id));
        }
        give_back(&mut self.groups);
    }

    /// Lets no further query join a group.
    fn close(&mut self, id: GroupId) {
        if let Some(digest) = self.groups.get(&id).and_then(|group| group.question.digest)
            && self.open.get(&digest) == Some(&id)
        {
            self.open.remove(&digest);
            give_back(&mut self.open);
        }
    }
}

impl Group {
    /// An equal digest does not suffice: the hash is not cryptographic, and a new group's cursor may have advanced.
    fn takes(&self, key: GroupKey, shard: ShardId, query: &Query) -> bool {
        let own = &self.question.query;
        self.members.len() < MEMBERS_MAX
            && self.question.shard == shard
            && own.mode == query.mode
            && own.wait.index == query.wait.index
            && own.body == query.body
            && (!is_watch(query) || self.deadline_ns == key.deadline_ns)
    }
}

fn is_watch(query: &Query) -> bool {
    matches!(query.body, QueryBody::KvWatch { .. })
}

/// Whether the shard spreads the returns of such queries over time, which a group would undo.
fn is_signal(body: &QueryBody) -> bool {
    matches!(body, QueryBody::Record(question)
        if ShardQuery::decode(question).is_ok_and(|query| Topic::of_record(&query).is_some()))
}

/// The cheapest read that has the index of `body`; `None` for a query that no group takes.
fn check_of(body: &QueryBody) -> Option<QueryBody> {
    let count = |prefix: &Bytes| {
        QueryBody::KvRange(Box::new(KvRange {
            prefix: prefix.clone(),
            select: Select::Count,
            ..KvRange::default()
        }))
    };
    match body {
        QueryBody::KvGet { .. } | QueryBody::Record(_) => Some(body.clone()),
        QueryBody::KvList { prefix, .. } | QueryBody::KvKeys { prefix, .. } => Some(count(prefix)),
        QueryBody::KvRange(range) => Some(count(&range.prefix)),
        QueryBody::KvWatch {
            prefix,
            from: WatchFrom::Cursor(_),
            exact,
            of_shard,
        } => Some(QueryBody::KvWatch {
            prefix: prefix.clone(),
            from: WatchFrom::Now,
            exact: *exact,
            of_shard: *of_shard,
        }),
        QueryBody::KvWatch { .. } | QueryBody::Status | QueryBody::Txn(_) => None,
    }
}

fn wait_ms(now_ns: u64, deadline_ns: u64) -> u32 {
    let left_ms = deadline_ns.saturating_sub(now_ns).div_ceil(NS_PER_MS);
    left_ms.max(1) as u32
}

#[cfg(test)]
mod tests;
