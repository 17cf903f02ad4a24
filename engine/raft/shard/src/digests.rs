//! Compares state digests between servers, so that a server whose state has diverged stops.
//!
//! Every server records digests of its state at the same indexes (`engine/store/fsm/src/digests.rs`). The
//! leader asks the others for theirs, and only a digest that a majority reports goes into the log as a
//! `DigestCheck`. Every server compares that with its own and stops if they differ. So a server with
//! faulty memory stops itself even when it leads, and never stops the correct servers.
//!
//! The request travels in the context of a heartbeat, the answer in the context of its response. raft-rs
//! returns the context unchanged, and never sees the answer.
//!
//! ```text
//!   heartbeat   index u64 LE                      response   index u64 LE   digest u64 LE (if it is known)
//! ```
//!
//! Invariant: what was applied at an index does not change, so an answer stays true in any term.

use std::collections::BTreeMap;

use curia_fsm::Fsm;
use raft::eraftpb::Message;
use wire::{Index, ServerId};

/// Most heartbeats that request the same digest: a server that has not answered by then no longer has the
/// digest, or is down.
const ASKED_MAX: u32 = 32;

/// The digests that the servers reported. Used only on the leader.
#[derive(Debug, Default)]
pub struct Digests {
    /// The index whose digest is requested, and the number of requests so far.
    asked: Option<(Index, u32)>,
    /// The other servers' digests at that index.
    received: BTreeMap<ServerId, u64>,
    /// The newest index for which a digest was agreed.
    settled: Index,
    /// The last index that [`Self::undecided`] returned.
    reported: Index,
}

impl Digests {
    /// Adds a digest request to an outgoing heartbeat, if an index is unsettled.
    pub fn ask(&mut self, fsm: &Fsm, message: &mut Message) {
        let known = |(index, times): &(Index, u32)| {
            *times < ASKED_MAX && *index > self.settled && fsm.digest_at(*index).is_some()
        };
        if !self.asked.as_ref().is_some_and(known) {
            let newest = fsm.latest_digest().map(|(index, _)| index);
            self.asked = newest
                .filter(|index| *index > self.settled)
                .map(|index| (index, 0));
            self.received.clear();
        }
        if let Some((index, times)) = &mut self.asked {
            *times += 1;
            message.context = index.0.to_le_bytes().to_vec().into();
        }
    }

    /// Adds the requested digest to an outgoing heartbeat response.
    pub fn answer(fsm: &Fsm, message: &mut Message) {
        let Ok(index) = <[u8; 8]>::try_from(&message.context[..]) else {
            return;
        };
        if let Some(digest) = fsm.digest_at(Index(u64::from_le_bytes(index))) {
            let answer = [index, digest.to_le_bytes()].concat();
            message.context = answer.into();
        }
    }

    /// Takes the digest out of a heartbeat response; raft-rs would mistake the context for that of a read.
    pub fn take_digest(&mut self, from: ServerId, message: &mut Message) {
        let context = std::mem::take(&mut message.context);
        if let Ok(answer) = <[u8; 16]>::try_from(&context[..])
            && let Some((asked, _)) = self.asked
            && answer[..8] == asked.0.to_le_bytes()
        {
            let digest = answer[8..].try_into().expect("eight of sixteen");
            self.received.insert(from, u64::from_le_bytes(digest));
        }
    }

    /// The index and digest to log: the digest that more than half of `voters` report. `own` is this server.
    pub fn agreed(
        &mut self,
        fsm: &Fsm,
        own: ServerId,
        voters: &[ServerId],
    ) -> Option<(Index, u64)> {
        if voters == [own] {
            let newest = fsm
                .latest_digest()
                .filter(|(index, _)| *index > self.settled)?;
            self.settled = newest.0;
            return Some(newest);
        }
        let (index, _) = self.asked?;
        let ours = fsm.digest_at(index)?;
        let digests = || {
            voters.iter().filter_map(|voter| match *voter == own {
                true => Some(ours),
                false => self.received.get(voter).copied(),
            })
        };
        let digest = digests()
            .find(|one| 2 * digests().filter(|other| other == one).count() > voters.len())?;
        self.settled = index;
        self.asked = None;
        Some((index, digest))
    }

    /// An index at which digests differ and no majority has agreed; each index is returned once.
    pub fn undecided(&mut self, fsm: &Fsm) -> Option<Index> {
        let (index, _) = self.asked?;
        let ours = fsm.digest_at(index)?;
        let differs = self.received.values().any(|theirs| *theirs != ours);
        (differs && std::mem::replace(&mut self.reported, index) != index).then_some(index)
    }
}

#[cfg(test)]
mod tests {
    use curia_fsm::DIGEST_INTERVAL;
    use wire::{Command, KvCommand, KvVerb, Term};

    use super::*;

    const VOTERS: [ServerId; 3] = [ServerId(1), ServerId(2), ServerId(3)];

    /// A state after so many writes of this value.
    fn state(writes: u64, value: &[u8]) -> Fsm {
        let mut fsm = Fsm::new();
        for index in 1..=writes {
            let key = [b'k', index as u8];
            let set = KvCommand {
                verb: KvVerb::Set,
                key: &key,
                value,
                flags: 0,
                index: 0,
                session: b"",
            };
            let entry = (Index(index), Term(1), Command::Kv(set).encode());
            fsm.apply_run(&[entry], &mut Vec::new()).unwrap();
        }
        fsm
    }

    /// What server 1 would tell the log after one round of heartbeats to the others.
    fn agreed(
        digests: &mut Digests,
        leader: &Fsm,
        others: &[(ServerId, &Fsm)],
    ) -> Option<(Index, u64)> {
        for (server, fsm) in others {
            let mut message = Message::default();
            digests.ask(leader, &mut message);
            Digests::answer(fsm, &mut message);
            digests.take_digest(*server, &mut message);
            assert!(
                message.context.is_empty(),
                "raft-rs would take it for a read's"
            );
        }
        digests.agreed(leader, VOTERS[0], &VOTERS)
    }

    /// Servers compare their state with the majority's, not the leader's: a flipped bit in the leader's
    /// memory must not stop the other servers.
    #[test]
    fn a_majority_is_right_and_not_the_leader() {
        let (right, wrong) = (state(DIGEST_INTERVAL, b"a"), state(DIGEST_INTERVAL, b"b"));
        let good = right.latest_digest();
        assert!(good.is_some() && good != wrong.latest_digest());
        for (leader, second, third) in [
            (&right, &right, &right),
            (&wrong, &right, &right),
            (&right, &wrong, &right),
        ] {
            let mut digests = Digests::default();
            let others = [(VOTERS[1], second), (VOTERS[2], third)];
            assert_eq!(agreed(&mut digests, leader, &others), good);
            assert_eq!(
                agreed(&mut digests, leader, &others),
                None,
                "it is told once"
            );
        }
    }

    #[test]
    fn without_a_majority_no_server_stops_and_the_difference_is_logged_once() {
        let (one, other) = (state(DIGEST_INTERVAL, b"a"), state(DIGEST_INTERVAL, b"b"));
        let mut digests = Digests::default();
        assert_eq!(agreed(&mut digests, &one, &[(VOTERS[1], &other)]), None);
        assert_eq!(digests.undecided(&one), Some(Index(DIGEST_INTERVAL)));
        assert_eq!(digests.undecided(&one), None);
        // The third is back.
        assert_eq!(
            agreed(&mut digests, &one, &[(VOTERS[2], &other)]),
            other.latest_digest()
        );
    }

    #[test]
    fn a_server_without_the_digest_sends_none() {
        let (leader, behind) = (state(DIGEST_INTERVAL, b"a"), state(3, b"a"));
        let mut digests = Digests::default();
        assert_eq!(agreed(&mut digests, &leader, &[(VOTERS[1], &behind)]), None);
        assert_eq!(digests.undecided(&leader), None);
        for _ in 0..2 * ASKED_MAX {
            let mut message = Message::default();
            digests.ask(&leader, &mut message);
            assert_eq!(message.context.len(), 8);
        }
        // A lone server asks nobody.
        let alone = Digests::default().agreed(&leader, VOTERS[0], &VOTERS[..1]);
        assert_eq!(alone, leader.latest_digest());
    }
}
