//! Tests of repair: a damaged log becomes intact through its peers' answers, and not before.
//!
//! The peers here answer as `repair_source.rs` does. The server under repair is killed after every single
//! answer: its log must then either still be known to be damaged, or be intact.

mod peers;
mod responder;

use bytes::Bytes;
use curia_consensus::Configuration;
use curia_fsm::Fsm;
use curia_io::{Disk, SegmentNo, mem::MemDisk};
use curia_snapshot::{format::SnapshotWriter, names::SnapshotName};
use curia_wal::{Checkpoint, EntryRef, HardState, Log, LogConfig, LogIdentity, Recovered};
use wire::{
    ClusterId, Command, EntriesChunk, EntriesFetch, ImageChunk, ImageFetch, Index, Member,
    ServerId, ShardId, Term, Uuid, WireEntry,
};

use super::{
    adopt_image, damaged as shards_to_repair,
    requester::{PeerResponse, RepairRequest, ShardRepair},
};
use crate::bootstrap_log;

const SHARD: ShardId = ShardId(0);
const CLUSTER: ClusterId = Uuid([7; 16]);
const OWN: ServerId = ServerId(9);
const A: ServerId = ServerId(1);
const B: ServerId = ServerId(2);
const IDENTITY: LogIdentity = LogIdentity { log_id: 1, salt: 2 };
/// The round of requests that a repair here begins with.
const ROUND: u64 = 5;
/// Entries that a peer sends at a time.
const ENTRIES_PER_CHUNK: usize = 2;
/// Each entry of a log here is one batch, and each batch one block.
const BLOCK: u64 = curia_io::BLOCK_BYTES as u64;

fn configuration() -> Configuration {
    let member = |raft_id: ServerId| Member {
        raft_id,
        node_id: Uuid([raft_id.0 as u8; 16]),
        name: format!("s{raft_id}"),
        address: format!("10.0.0.{raft_id}:8300"),
        voter: true,
        leader: false,
    };
    Configuration::new(CLUSTER, 1, [OWN, A, B].map(member).to_vec())
}

fn log_config() -> LogConfig {
    LogConfig {
        segment_bytes: 1 << 20,
        ..LogConfig::default()
    }
}

/// A server's disks.
#[derive(Default)]
struct Server {
    log_disk: MemDisk,
    image_disk: MemDisk,
}

impl Server {
    /// One whose log holds entries of these terms from index 2 on, of which those up to `commit` are
    /// known to be committed. It voted for A at the last one's term.
    fn with(terms: &[u64], commit: u64) -> (Self, Log) {
        let server = Self::default();
        let mut log = Log::create(&server.log_disk, log_config(), IDENTITY).unwrap();
        bootstrap_log(&mut log, SHARD, &configuration().initial_peer_set());
        server.flush(&mut log);
        for (term, at) in terms.iter().zip(2..) {
            let state = HardState {
                term: Term(*term),
                vote: A.0,
                commit: Index(commit.min(at)),
            };
            log.put_hard_state(SHARD, state, false);
            let entry = EntryRef {
                index: Index(at),
                term: Term(*term),
                kind: 0,
                data: b"x",
            };
            log.append(SHARD, entry);
            server.flush(&mut log);
        }
        (server, log)
    }

    /// The same, of which the batch with the entry at `damaged` cannot be read, as it starts again.
    fn damaged(terms: &[u64], commit: u64, damaged: u64) -> (Self, Log) {
        let (server, log) = Self::with(terms, commit);
        drop(log);
        server.damage(damaged);
        let log = server.restart();
        (server, log)
    }

    fn damage(&self, index: u64) {
        let name = SegmentNo(1).file_name();
        self.log_disk.flip(&name, ((index - 1) * BLOCK + 100) * 8);
    }

    fn restart(&self) -> Log {
        let (log, _) = Log::recover(&self.log_disk, log_config(), IDENTITY, false).unwrap();
        log
    }

    fn flush(&self, log: &mut Log) {
        log.flush_blocking(&self.log_disk, 0).unwrap();
    }

    fn take(
        &self,
        shard_repair: &mut ShardRepair,
        log: &mut Log,
        from: ServerId,
        letter: PeerResponse,
    ) -> bool {
        let useful = shard_repair
            .take(log, &self.image_disk, from, letter)
            .unwrap();
        self.flush(log);
        useful
    }

    /// Repairs the log with the help of these peers. It is killed after as many answers.
    fn repair(&self, mut log: Log, peers: &[(ServerId, &Peer)], killed_after: usize) -> Log {
        let mut shard_repair = ShardRepair::new(
            SHARD,
            OWN,
            &configuration().initial_peer_set(),
            &mut log,
            ROUND,
            false,
        );
        self.flush(&mut log);
        let mut answers = 0;
        for _round in 0..200 {
            let mut useful = false;
            for (from, peer) in peers {
                if shard_repair.is_whole(&log) {
                    return log;
                }
                let letter = match shard_repair.question(&log) {
                    RepairRequest::Entries(fetch) => PeerResponse::Entries(peer.entries(&fetch)),
                    RepairRequest::Image(of, fetch) if of == *from => peer.piece(&fetch),
                    RepairRequest::Image(..) => continue,
                };
                useful |= self.take(&mut shard_repair, &mut log, *from, letter);
                answers += 1;
                if answers == killed_after {
                    let whole = shard_repair.is_whole(&log);
                    log = self.restart();
                    shard_repair = ShardRepair::new(
                        SHARD,
                        OWN,
                        &configuration().initial_peer_set(),
                        &mut log,
                        ROUND,
                        false,
                    );
                    self.flush(&mut log);
                    assert_eq!(
                        shard_repair.is_whole(&log),
                        whole,
                        "killed after {answers} answers"
                    );
                }
            }
            if !useful {
                shard_repair.round_over(&self.image_disk).unwrap();
            }
        }
        panic!(
            "it is not whole after 200 rounds: {}",
            shard_repair.describe(&log)
        );
    }
}

/// A peer, as far as it answers.
struct Peer {
    term: u64,
    leader: bool,
    /// The snapshot's index and term: entries up to there are in it alone.
    image: (u64, u64),
    /// Terms of the entries behind it.
    terms: Vec<u64>,
    /// What is read of the snapshot is not what was written.
    rotten: bool,
}

impl Peer {
    fn leader(term: u64, terms: &[u64]) -> Self {
        Self {
            term,
            leader: true,
            image: (1, 1),
            terms: terms.to_vec(),
            rotten: false,
        }
    }

    fn follower(term: u64, terms: &[u64]) -> Self {
        Self {
            leader: false,
            ..Self::leader(term, terms)
        }
    }

    /// Its log up to `index` is gone into a snapshot.
    fn compacted(mut self, index: u64) -> Self {
        let gone = (index - self.image.0) as usize;
        self.image = (index, self.terms[gone - 1]);
        self.terms.drain(..gone);
        self
    }

    fn last(&self) -> u64 {
        self.image.0 + self.terms.len() as u64
    }

    fn term_of(&self, index: u64) -> Option<u64> {
        match index.checked_sub(self.image.0)? {
            0 => Some(self.image.1),
            behind => self.terms.get(behind as usize - 1).copied(),
        }
    }

    fn entries(&self, fetch: &EntriesFetch) -> EntriesChunk {
        let mut chunk = EntriesChunk {
            term: Term(self.term),
            last_index: Index(self.last()),
            leader: self.leader,
            round: fetch.round,
            ..EntriesChunk::default()
        };
        let mut last = self.last();
        if fetch.image || fetch.first.0 <= self.image.0 {
            chunk.refused = true;
            (chunk.image_index, chunk.image_term) = (Index(self.image.0), Term(self.image.1));
        } else if fetch.next_index.0 != 0 {
            chunk.other_history = self.term_of(fetch.next_index.0) != Some(fetch.next_term.0);
            chunk.refused = chunk.other_history;
            last = fetch.last.0;
        } else {
            chunk.refused = !self.leader;
        }
        if !chunk.refused {
            let wanted = (fetch.first.0..=last).take(ENTRIES_PER_CHUNK);
            chunk.entries = wanted
                .map(|at| entry(at, self.term_of(at).unwrap()))
                .collect();
        }
        chunk
    }

    fn piece(&self, fetch: &ImageFetch) -> PeerResponse {
        let (index, term) = self.image;
        assert_eq!((fetch.index, fetch.term), (Index(index), Term(term)));
        let whole = image(index, term, CLUSTER);
        let from = fetch.offset as usize;
        // In pieces of a few bytes, or one would do.
        let mut bytes = whole.slice(from..whole.len().min(from + 300));
        if self.rotten {
            bytes = bytes.iter().map(|byte| byte ^ 1).collect();
        }
        let chunk = ImageChunk {
            index: fetch.index,
            term: fetch.term,
            offset: fetch.offset,
            total: whole.len() as u64,
            crc: crc32c::crc32c(&bytes),
            missing: false,
        };
        PeerResponse::Image(chunk, bytes)
    }
}

fn entry(index: u64, term: u64) -> WireEntry {
    WireEntry {
        index: Index(index),
        term: Term(term),
        kind: 0,
        data: Bytes::from_static(b"x"),
    }
}

/// A snapshot up to `index`, of which the last entry has `term`.
fn image(index: u64, term: u64, cluster: ClusterId) -> Bytes {
    let mut fsm = Fsm::new();
    let run: Vec<(Index, Term, Bytes)> = (1..=index)
        .map(|at| (Index(at), Term(term), Command::Ignorable.encode()))
        .collect();
    fsm.apply_run(&run, &mut Vec::new()).unwrap();
    let configuration = configuration().encode();
    let mut writer = SnapshotWriter::new(fsm.view(), cluster, SHARD, configuration);
    let pieces: Vec<Bytes> = std::iter::from_fn(|| writer.next_chunk(1 << 20)).collect();
    pieces.concat().into()
}

/// What the log holds: its snapshot, and the terms of the entries behind it.
fn held(log: &Log) -> (u64, Vec<u64>) {
    let (first, last) = (log.first_index(SHARD).0, log.last_index(SHARD).0);
    let terms = (first..=last).map(|at| log.term(SHARD, Index(at)).unwrap_or_default().0);
    (first - 1, terms.collect())
}

/// Repairs the server that `damaged` makes, killed after each answer in turn, and looks at what it
/// holds then.
fn heal(
    damaged: impl Fn() -> (Server, Log),
    peers: &[(ServerId, &Peer)],
    check: impl Fn(&Server, &Log),
) {
    for killed_after in 1..12 {
        let (server, log) = damaged();
        let log = server.repair(log, peers, killed_after);
        check(&server, &log);
        drop(log);
        let log = server.restart();
        let found = log.recovered(SHARD).unwrap();
        assert!(found.gaps.is_empty() && !found.hard_state_in_doubt);
        check(&server, &log);
    }
}

fn chunk(term: u64, first: u64, terms: &[u64], last: u64) -> PeerResponse {
    PeerResponse::Entries(EntriesChunk {
        term: Term(term),
        last_index: Index(last),
        leader: true,
        round: ROUND,
        entries: (first..).zip(terms).map(|(at, t)| entry(at, *t)).collect(),
        ..EntriesChunk::default()
    })
}

fn follower(term: u64) -> PeerResponse {
    PeerResponse::Entries(EntriesChunk {
        term: Term(term),
        refused: true,
        round: ROUND,
        ..EntriesChunk::default()
    })
}

fn in_doubt() -> (Server, Log, ShardRepair) {
    let (server, mut log) = Server::with(&[], 1);
    log.doubt_hard_state(SHARD);
    let shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        false,
    );
    (server, log, shard_repair)
}

// ---------------------------------------------------------------- tails

/// The batch in which a new leader's entries replaced others is unreadable, and a later batch carries a
/// commit index. That index must not be taken to cover the replaced entries: they would be applied, and
/// acknowledged entries would be lost.
#[test]
fn entries_that_a_lost_batch_replaced_are_not_taken_for_committed() {
    let damaged = || {
        let (server, mut log) = Server::with(&[1, 1, 1], 2);
        let state = |commit| HardState {
            term: Term(2),
            vote: A.0,
            commit: Index(commit),
        };
        log.put_hard_state(SHARD, state(2), true);
        let entry = EntryRef {
            index: Index(4),
            term: Term(2),
            kind: 0,
            data: b"x",
        };
        log.append(SHARD, entry);
        server.flush(&mut log);
        log.put_hard_state(SHARD, state(4), true);
        server.flush(&mut log);
        drop(log);
        server.damage(5);
        let log = server.restart();
        (server, log)
    };
    let leader = Peer::leader(2, &[1, 1, 2]);
    heal(
        damaged,
        &[(A, &leader), (B, &Peer::follower(2, &[1, 1]))],
        |_, log| assert_eq!(held(log), (1, vec![1, 1, 2])),
    );
}

/// A tail comes from one leader: not the first entries from one and the rest from its successor, whose
/// log has other entries in their place.
#[test]
fn a_tail_comes_from_one_leader_alone() {
    let (server, mut log, mut shard_repair) = in_doubt();
    let mut take = |from, letter| server.take(&mut shard_repair, &mut log, from, letter);
    take(B, follower(5));
    assert!(take(A, chunk(5, 2, &[5, 5], 4)));
    // B was elected meanwhile, without the entries that A had alone.
    assert!(!take(B, chunk(6, 4, &[6], 4)), "all of B's log is wanted");
    take(A, follower(6));
    assert!(take(B, chunk(6, 2, &[3, 3, 6], 4)));
    assert_eq!(held(&log), (1, vec![3, 3, 6]));
    assert!(shard_repair.is_whole(&log));
}

/// A leader that was deposed and does not know it yet is not followed.
#[test]
fn a_deposed_leader_is_not_believed() {
    let (server, mut log, mut shard_repair) = in_doubt();
    let mut take = |from, letter| server.take(&mut shard_repair, &mut log, from, letter);
    assert!(!take(A, chunk(5, 2, &[5], 3)), "B was not heard yet");
    take(B, follower(6));
    assert!(!take(A, chunk(5, 2, &[5], 3)));
    assert!(take(B, chunk(6, 2, &[6], 3)));
    // Another election is under way: its winner may know more.
    take(A, follower(7));
    take(B, chunk(6, 3, &[6], 3));
    assert!(!shard_repair.is_whole(&log));
}

/// Its vote at the newest term that anybody knows is its own afterwards: it may have given it away.
#[test]
fn a_lost_tail_is_the_leaders_and_the_vote_is_spent() {
    let leader = Peer::leader(4, &[1, 1, 2, 2, 4, 4, 4]);
    let peers = [(A, &leader), (B, &Peer::follower(4, &[1, 1, 2, 2, 4]))];
    let damaged = || Server::damaged(&[1, 1, 2, 2], 3, 5);
    let (_, log) = damaged();
    assert!(log.hard_state_in_doubt(SHARD), "the last batch is lost");
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1, 2, 2, 4, 4, 4]));
        let state = log.hard_state(SHARD);
        assert_eq!((state.term, state.vote), (Term(4), OWN.0));
    });
}

/// A later record shows how far the log had gone, so only the entries are in doubt. The log is not intact
/// with the first entry that the leader sends: the rest of what it acknowledged must come back too.
#[test]
fn a_lost_tail_of_known_length_is_taken_to_its_end() {
    let damaged = || {
        let (server, mut log) = Server::with(&[1, 1, 2, 2, 2, 2], 3);
        let known = log.recovered(SHARD).unwrap();
        log.put_checkpoint(SHARD, known.checkpoint);
        server.flush(&mut log);
        drop(log);
        for index in 4..=7 {
            server.damage(index);
        }
        let log = server.restart();
        (server, log)
    };
    let (_, log) = damaged();
    let gaps = log.gaps(SHARD);
    assert_eq!(
        (
            gaps.len(),
            gaps[0].last,
            gaps[0].next,
            log.hard_state_in_doubt(SHARD)
        ),
        (1, Some(Index(7)), None, false)
    );
    let leader = Peer::leader(2, &[1, 1, 2, 2, 2, 2]);
    let peers = [(A, &leader), (B, &Peer::follower(2, &[1, 1, 2]))];
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1, 2, 2, 2, 2]));
    });
    // Where the leader has less, what was lost was never committed.
    let shorter = Peer::leader(3, &[1, 1]);
    let peers = [(A, &shorter), (B, &Peer::follower(3, &[1, 1]))];
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1]));
        assert_eq!(log.hard_state(SHARD).term, Term(3));
    });
}

// ---------------------------------------------------------------- gaps

/// Both peers answer for a gap, and the server takes both answers in one wake-up. The follower's answer
/// fills the gap. The leader's must not then be taken for the beginning of its tail, which would cut off
/// the acknowledged entries after it without recording any doubt.
#[test]
fn a_second_answer_for_a_gap_cuts_nothing_off() {
    let terms = [1, 1, 2, 2, 2];
    let (server, mut log) = Server::damaged(&terms, 3, 4);
    let mut shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        false,
    );
    let RepairRequest::Entries(fetch) = shard_repair.question(&log) else {
        panic!("no image is on offer");
    };
    for (from, peer) in [(B, Peer::follower(3, &terms)), (A, Peer::leader(3, &terms))] {
        let answer = PeerResponse::Entries(peer.entries(&fetch));
        server.take(&mut shard_repair, &mut log, from, answer);
        assert!(shard_repair.is_whole(&log));
        assert_eq!(held(&log), (1, terms.to_vec()));
    }
}

#[test]
fn a_gap_is_filled_by_any_server_that_holds_the_entry_behind_it() {
    let peers = [
        (A, &Peer::leader(3, &[1, 1, 2, 2, 2]).compacted(5)),
        (B, &Peer::follower(3, &[1, 1, 2, 2, 2])),
    ];
    let damaged = || Server::damaged(&[1, 1, 2, 2, 2], 3, 4);
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1, 2, 2, 2]), "no image is needed");
        assert_eq!(log.hard_state(SHARD).vote, A.0, "its vote is not in doubt");
    });
}

/// The repair ends even if the entry after the gap was replaced elsewhere and no peer holds it.
#[test]
fn a_gap_in_a_history_that_was_given_up_is_replaced_by_the_leaders_log() {
    let leader = Peer::leader(5, &[1, 1, 3, 5]);
    let peers = [(A, &leader), (B, &Peer::follower(5, &[1, 1, 3]))];
    let damaged = || Server::damaged(&[1, 1, 2, 2, 2], 3, 5);
    heal(damaged, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1, 3, 5]));
        assert_eq!(log.hard_state(SHARD).vote, OWN.0);
    });
}

#[test]
fn only_a_leader_of_the_newest_term_can_say_that_a_history_was_given_up() {
    let (server, mut log) = Server::damaged(&[1, 1, 2, 2, 2], 3, 5);
    let mut shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        false,
    );
    let mut refuse = |from, term, leader| {
        let refusal = EntriesChunk {
            term: Term(term),
            leader,
            refused: true,
            other_history: true,
            round: ROUND,
            ..EntriesChunk::default()
        };
        server.take(
            &mut shard_repair,
            &mut log,
            from,
            PeerResponse::Entries(refusal),
        )
    };
    assert!(!refuse(A, 5, true), "B was not heard yet");
    assert!(!refuse(B, 6, false), "it may only be behind");
    assert!(!refuse(A, 5, true), "B knows a later term");
    assert!(refuse(A, 6, true));
}

// ---------------------------------------------------------------- snapshots

/// If the newest snapshot on offer is damaged at its peer, a sufficient older one of another peer is
/// used.
#[test]
fn an_image_that_is_damaged_at_its_peer_is_looked_for_elsewhere() {
    let all = [1; 8];
    let mut rotten = Peer::leader(1, &all).compacted(7);
    rotten.rotten = true;
    let whole = Peer::follower(1, &all).compacted(6);
    heal(
        || Server::damaged(&all, 8, 3),
        &[(A, &rotten), (B, &whole)],
        |_, log| assert_eq!(held(log), (6, vec![1; 3])),
    );
}

/// The repair ends even if the peers have compacted their logs past the wanted entries.
#[test]
fn entries_that_are_in_images_only_come_as_an_image() {
    let all = [1, 1, 2, 2, 2, 2, 2, 2];
    let peers = [
        (A, &Peer::leader(2, &all).compacted(7)),
        (B, &Peer::follower(2, &all).compacted(7)),
    ];
    // The snapshot ends behind this log: nothing of it is left.
    heal(
        || Server::damaged(&all[..4], 4, 3),
        &peers,
        |server, log| {
            assert_eq!(held(log), (7, vec![]));
            let state = log.hard_state(SHARD);
            assert_eq!((state.commit, state.vote), (Index(7), A.0));
            let name = SnapshotName {
                shard: SHARD,
                index: Index(7),
                term: Term(2),
            };
            let files = server.image_disk.list().unwrap();
            assert_eq!(files.len(), 1, "{files:?}");
            assert_eq!(files[0].0, name.file_name());
        },
    );
    // It ends within this log: what is behind it stays.
    heal(
        || Server::damaged(&all, 4, 3),
        &peers,
        |_, log| {
            assert_eq!(held(log), (7, vec![2, 2]));
        },
    );
}

/// The vote and the tail are lost, and the leader has compacted its log. The snapshot alone must not
/// complete the repair, since the server may have acknowledged entries after it.
#[test]
fn a_lost_tail_is_an_image_and_the_leaders_log_behind_it() {
    let all = [1, 1, 2, 2, 2, 4, 4, 4];
    let leader = Peer::leader(4, &all).compacted(6);
    let other = Peer::follower(4, &all).compacted(8);
    let damaged = || Server::damaged(&all[..3], 2, 4);
    heal(damaged, &[(A, &leader), (B, &other)], |_, log| {
        let (snapshot, terms) = held(log);
        assert!(snapshot == 6 && terms == [4, 4, 4] || snapshot == 8 && terms == [4]);
        let state = log.hard_state(SHARD);
        assert_eq!((state.term, state.vote), (Term(4), OWN.0));
        assert!(state.commit.0 >= snapshot);
    });
    // With the snapshot and without the leader's log, it is not intact.
    let (server, mut log) = damaged();
    let mut shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        false,
    );
    let refusal = leader.entries(&EntriesFetch {
        first: Index(3),
        round: ROUND,
        ..EntriesFetch::default()
    });
    server.take(
        &mut shard_repair,
        &mut log,
        A,
        PeerResponse::Entries(refusal),
    );
    shard_repair.round_over(&server.image_disk).unwrap();
    while let RepairRequest::Image(_, fetch) = shard_repair.question(&log) {
        server.take(&mut shard_repair, &mut log, A, leader.piece(&fetch));
    }
    assert_eq!(held(&log), (6, vec![]));
    assert!(!shard_repair.is_whole(&log) && log.hard_state_in_doubt(SHARD));
}

#[test]
fn an_image_that_is_damaged_or_of_another_cluster_is_not_installed() {
    let all = [1, 1, 2, 2, 2, 2];
    let peer = Peer::leader(2, &all).compacted(6);
    let garble = |change: fn(&mut ImageChunk, &mut Vec<u8>)| {
        let (server, mut log) = Server::damaged(&all[..4], 4, 3);
        let mut shard_repair = ShardRepair::new(
            SHARD,
            OWN,
            &configuration().initial_peer_set(),
            &mut log,
            ROUND,
            false,
        );
        let gap = match shard_repair.question(&log) {
            RepairRequest::Entries(fetch) => peer.entries(&fetch),
            RepairRequest::Image(..) => panic!("nobody offered one"),
        };
        server.take(&mut shard_repair, &mut log, A, PeerResponse::Entries(gap));
        shard_repair.round_over(&server.image_disk).unwrap();
        while let RepairRequest::Image(_, fetch) = shard_repair.question(&log) {
            let PeerResponse::Image(mut chunk, bytes) = peer.piece(&fetch) else {
                panic!("a piece")
            };
            let mut bytes = bytes.to_vec();
            change(&mut chunk, &mut bytes);
            let letter = PeerResponse::Image(chunk, bytes.into());
            if !server.take(&mut shard_repair, &mut log, A, letter) {
                break;
            }
        }
        assert_eq!(held(&log).0, 1, "nothing is installed");
        assert!(!shard_repair.is_whole(&log));
        let files = server.image_disk.list().unwrap();
        assert!(
            files
                .iter()
                .all(|(name, _)| SnapshotName::parse(name).is_none())
        );
    };
    // Damaged on its way: asked for again.
    garble(|_, bytes| bytes[20] ^= 1);
    // Damaged where it was read.
    garble(|chunk, bytes| {
        bytes[20] ^= 1;
        chunk.crc = crc32c::crc32c(bytes);
    });
    garble(|chunk, _| chunk.missing = true);
    garble(|chunk, bytes| {
        let whole = image(6, 2, Uuid([8; 16]));
        let from = chunk.offset as usize;
        *bytes = whole[from..whole.len().min(from + 300)].to_vec();
        chunk.crc = crc32c::crc32c(bytes);
    });
}

/// A server whose log begins behind a snapshot up to 4, and has entries up to 7.
fn with_an_image() -> (Server, Log) {
    let (server, mut log) = Server::with(&[1, 1, 2, 2, 2, 2], 5);
    let known = log.recovered(SHARD).unwrap().checkpoint;
    let checkpoint = Checkpoint {
        snapshot_index: Index(4),
        snapshot_term: Term(2),
        ..known
    };
    log.put_checkpoint(SHARD, checkpoint);
    server.flush(&mut log);
    (server, log)
}

/// A server whose snapshot has a flipped bit fetches another from its peers.
#[test]
fn a_lost_image_is_replaced_by_a_peers_that_reaches_as_far() {
    let all = [1, 1, 2, 2, 2, 2];
    let short = Peer::leader(2, &all).compacted(3);
    let long = Peer::follower(2, &all).compacted(6);
    let (server, mut log) = with_an_image();
    let mut shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        true,
    );
    let RepairRequest::Entries(fetch) = shard_repair.question(&log) else {
        panic!("nobody has offered one yet")
    };
    assert!(fetch.image && fetch.first == Index(4), "{fetch:?}");
    for (from, peer) in [(A, &short), (B, &long)] {
        let letter = PeerResponse::Entries(peer.entries(&fetch));
        server.take(&mut shard_repair, &mut log, from, letter);
    }
    shard_repair.round_over(&server.image_disk).unwrap();
    while let RepairRequest::Image(from, fetch) = shard_repair.question(&log) {
        assert_eq!(from, B, "the other one ends before the log begins");
        server.take(&mut shard_repair, &mut log, B, long.piece(&fetch));
    }
    assert!(
        shard_repair.is_whole(&log),
        "{}",
        shard_repair.describe(&log)
    );
    assert_eq!(held(&log), (6, vec![2]), "what is behind it stays");
    assert_eq!(log.hard_state(SHARD).vote, A.0, "its vote was never lost");
}

/// The batch with the newest checkpoint is destroyed, and the snapshot that the previous checkpoint names
/// is gone. The server starts from the newer snapshot, which is intact.
#[test]
fn a_newer_whole_image_beside_the_lost_one_is_taken() {
    let (server, mut log) = with_an_image();
    let place = |index, term, bytes: &[u8]| {
        let name = SnapshotName {
            shard: SHARD,
            index: Index(index),
            term: Term(term),
        };
        let disk = &server.image_disk;
        disk.write_at(&name.file_name(), 0, bytes).unwrap();
    };
    let adopted = |log: &mut Log| {
        let snapshots = &server.image_disk;
        adopt_image(SHARD, CLUSTER, log, &mut Recovered::default(), snapshots).unwrap()
    };
    place(3, 1, &image(3, 1, CLUSTER));
    place(7, 2, &image(7, 2, CLUSTER)[1..]);
    place(8, 2, &image(8, 2, Uuid([8; 16])));
    place(9, 2, &image(6, 2, CLUSTER));
    assert!(!adopted(&mut log), "older, damaged, foreign, misnamed");
    assert_eq!(held(&log), (4, vec![2, 2, 2]));
    place(6, 2, &image(6, 2, CLUSTER));
    // One that cannot be asked for is not passed over: it may be the only one.
    let snapshots = server.image_disk.clone();
    snapshots.fail_at(2, curia_io::mem::Fault::Errno(libc::EMFILE));
    adopt_image(
        SHARD,
        CLUSTER,
        &mut log,
        &mut Recovered::default(),
        &snapshots,
    )
    .unwrap_err();
    assert!(adopted(&mut log));
    assert_eq!(held(&log), (6, vec![2]));
}

/// A shard of which the log has lost every record is repaired, not refused.
#[test]
fn a_shard_of_which_every_record_is_lost_comes_back() {
    const OTHER: ShardId = ShardId(1);
    let lost = || {
        let server = Server::default();
        let mut log = Log::create(&server.log_disk, log_config(), IDENTITY).unwrap();
        bootstrap_log(&mut log, OTHER, &configuration().initial_peer_set());
        server.flush(&mut log);
        (server, log)
    };
    let (server, _) = lost();
    let (_, recovered) = Log::recover(&server.log_disk, log_config(), IDENTITY, false).unwrap();
    assert_eq!(shards_to_repair(&recovered, &[SHARD, OTHER]), [SHARD]);
    let leader = Peer::leader(4, &[1, 1, 2, 4]);
    let peers = [(A, &leader), (B, &Peer::follower(4, &[1, 1]))];
    heal(lost, &peers, |_, log| {
        assert_eq!(held(log), (1, vec![1, 1, 2, 4]));
        let state = log.hard_state(SHARD);
        assert_eq!((state.term, state.vote), (Term(4), OWN.0));
    });
}

/// A snapshot of another history than what is known to be committed here is refused aloud.
#[test]
fn an_image_that_contradicts_what_is_committed_stops_the_server() {
    let peer = Peer::leader(5, &[1, 1, 3, 3, 5]).compacted(5);
    let (server, mut log) = Server::damaged(&[1, 1, 2, 2, 2], 6, 3);
    let mut shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        false,
    );
    let RepairRequest::Entries(fetch) = shard_repair.question(&log) else {
        panic!("entries are wanted first")
    };
    server.take(
        &mut shard_repair,
        &mut log,
        A,
        PeerResponse::Entries(peer.entries(&fetch)),
    );
    shard_repair.round_over(&server.image_disk).unwrap();
    let why = loop {
        let RepairRequest::Image(_, fetch) = shard_repair.question(&log) else {
            panic!("the image is wanted")
        };
        if let Err(why) = shard_repair.take(&mut log, &server.image_disk, A, peer.piece(&fetch)) {
            break why;
        }
    };
    assert!(why.contains("two histories"), "{why}");
}

/// If the damaged batch is the one that created the log, the server must not ask its peers for entry 1.
/// No peer has that entry: it stands for the configuration and was never written. Peers with intact logs
/// and no snapshot must be enough for the repair.
#[test]
fn a_log_that_lost_its_very_beginning_is_made_whole() {
    struct Young(Peer);
    impl Young {
        /// As a peer without snapshots answers.
        fn entries(&self, fetch: &EntriesFetch) -> EntriesChunk {
            let mut chunk = self.0.entries(fetch);
            (chunk.image_index, chunk.image_term) = (Index(0), Term(0));
            chunk
        }
    }
    let (server, mut log) = Server::damaged(&[1, 1, 2, 2], 4, 1);
    assert_eq!(log.gaps(SHARD)[0].first, Index(1), "the beginning is lost");
    let mut shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        false,
    );
    server.flush(&mut log);
    let peer = Young(Peer::leader(2, &[1, 1, 2, 2]));
    for from in [A, B, A, B, A, B] {
        if let RepairRequest::Entries(fetch) = shard_repair.question(&log) {
            let letter = PeerResponse::Entries(peer.entries(&fetch));
            server.take(&mut shard_repair, &mut log, from, letter);
        }
    }
    assert!(
        shard_repair.is_whole(&log),
        "{}",
        shard_repair.describe(&log)
    );
    let found = server.restart().recovered(SHARD).unwrap();
    assert_eq!((found.first_index, found.last_index), (Index(2), Index(5)));
    assert_eq!(found.checkpoint.configuration, configuration().encode());
}
