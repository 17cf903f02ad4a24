//! Answers a shard's reads once their read index is applied, as the leader or as a follower.

use wire::ServerId;

use super::Shard;
use crate::{
    event::{Effects, Proof, Transfer},
    reads::{ReadContext, ReadIndex},
};

impl Shard {
    /// Handles a follower's request for a read index, or the leader's answer.
    pub fn read_index(
        &mut self,
        now_ns: u64,
        from: ServerId,
        message: ReadIndex,
        effects: &mut Effects,
    ) {
        match message {
            ReadIndex::Request(id, mode) => self.reads.take_index_request(now_ns, from, id, mode),
            ReadIndex::Answer(id, index) => {
                self.follower_reads.time_answer(now_ns, id);
                let age = &mut self.age;
                (self.follower_reads).take_answer(from, id, index, &mut self.replica, age, effects);
            }
        }
    }

    /// Answers the reads that are ready, and the woken and timed-out queries.
    pub(super) fn answer_reads(&mut self, now_ns: u64, effects: &mut Effects) {
        let needs_sample = self.age.update(now_ns, &self.replica);
        if needs_sample || !self.follower_reads.is_idle() {
            self.answer_as_follower(now_ns, needs_sample, effects);
        }
        let read_context = ReadContext::new(
            now_ns,
            &self.replica,
            &self.fsm,
            &self.age,
            &self.history,
            &self.catalog_cache,
        );
        let reads = &mut self.reads;
        let parked = &mut self.blocking_queries;
        let has_parked = parked.is_leader_needed() && !self.replica.is_leader();
        if self.is_refusing && !reads.is_releasing() {
            reads.release_all(parked);
        } else if has_parked && !self.age.keeps_queries() && !reads.is_releasing() {
            reads.release(parked);
        }
        reads.after_apply(read_context, parked, effects);
    }

    /// Answers the reads whose read index is applied, and asks for the next indexes.
    fn answer_as_follower(&mut self, now_ns: u64, needs_sample: bool, effects: &mut Effects) {
        let replica = &self.replica;
        let follower_reads = &mut self.follower_reads;
        let Some(leader) = replica.leader().filter(|_| !replica.is_leader()) else {
            return follower_reads.refuse_all(replica, effects);
        };
        let read_context = ReadContext::new(
            now_ns,
            replica,
            &self.fsm,
            &self.age,
            &self.history,
            &self.catalog_cache,
        );
        let parked = &mut self.blocking_queries;
        let mut answer = |asked, effects: &mut Effects| {
            (self.reads.ready).take(asked, Proof::ReadIndex, read_context, parked, effects);
        };
        if let Some(asked_ns) = follower_reads.after_apply(read_context, effects, &mut answer) {
            self.age.note_current(now_ns, asked_ns);
        }
        follower_reads.ask(now_ns, leader, needs_sample, |id, mode| {
            self.age.note_request(now_ns, id.number, replica.term());
            let request = Transfer::ReadIndex(ReadIndex::Request(id, mode));
            effects.transfers.push((leader, self.shard, request));
        });
    }
}
