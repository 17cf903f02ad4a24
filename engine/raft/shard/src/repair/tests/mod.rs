//! Tests of repair: a damaged log becomes intact through its peers' answers, and not before.
//!
//! The peers here answer as `repair_source.rs` does. The server under repair is killed after every single
//! answer: its log must then either still be known to be damaged, or be intact.

mod gaps;
mod peers;
mod responder;
mod snapshots;
mod tails;

use bytes::Bytes;
use curia_consensus::Configuration;
use curia_fsm::Fsm;
use curia_io::{Disk, SegmentNo, mem::MemDisk};
use curia_snapshot::{format::SnapshotWriter, names::SnapshotName};
use curia_wal::{Checkpoint, EntryRef, HardState, Log, LogConfig, LogIdentity, Recovered};
use wire::{
    ClusterId, Command, EntriesChunk, EntriesFetch, Index, Member, ServerId, ShardId,
    SnapshotChunk, SnapshotFetch, Term, Uuid, WireEntry,
};

use super::{
    adopt_snapshot, damaged as shards_to_repair,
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
    snapshot_disk: MemDisk,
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
        response: PeerResponse,
    ) -> bool {
        let useful = shard_repair
            .take(log, &self.snapshot_disk, from, response)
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
                let response = match shard_repair.question(&log) {
                    RepairRequest::Entries(fetch) => PeerResponse::Entries(peer.entries(&fetch)),
                    RepairRequest::Snapshot(of, fetch) if of == *from => peer.piece(&fetch),
                    RepairRequest::Snapshot(..) => continue,
                };
                useful |= self.take(&mut shard_repair, &mut log, *from, response);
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
                shard_repair.round_over(&self.snapshot_disk).unwrap();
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
    snapshot: (u64, u64),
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
            snapshot: (1, 1),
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
        let gone = (index - self.snapshot.0) as usize;
        self.snapshot = (index, self.terms[gone - 1]);
        self.terms.drain(..gone);
        self
    }

    fn last(&self) -> u64 {
        self.snapshot.0 + self.terms.len() as u64
    }

    fn term_of(&self, index: u64) -> Option<u64> {
        match index.checked_sub(self.snapshot.0)? {
            0 => Some(self.snapshot.1),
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
        if fetch.image || fetch.first.0 <= self.snapshot.0 {
            chunk.refused = true;
            (chunk.image_index, chunk.image_term) = (Index(self.snapshot.0), Term(self.snapshot.1));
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

    fn piece(&self, fetch: &SnapshotFetch) -> PeerResponse {
        let (index, term) = self.snapshot;
        assert_eq!((fetch.index, fetch.term), (Index(index), Term(term)));
        let whole = snapshot(index, term, CLUSTER);
        let from = fetch.offset as usize;
        // In pieces of a few bytes, or one would do.
        let mut bytes = whole.slice(from..whole.len().min(from + 300));
        if self.rotten {
            bytes = bytes.iter().map(|byte| byte ^ 1).collect();
        }
        let chunk = SnapshotChunk {
            index: fetch.index,
            term: fetch.term,
            offset: fetch.offset,
            total: whole.len() as u64,
            crc: crc32c::crc32c(&bytes),
            missing: false,
        };
        PeerResponse::Snapshot(chunk, bytes)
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
fn snapshot(index: u64, term: u64, cluster: ClusterId) -> Bytes {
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

/// A server whose log begins behind a snapshot up to 4, and has entries up to 7.
fn with_a_snapshot() -> (Server, Log) {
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
