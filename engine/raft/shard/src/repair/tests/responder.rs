//! Tests of servers that are all damaged and repair each other with only the data they have.

use super::*;
use crate::{
    Transfer,
    repair::responder::{RepairResponder, Verified},
};

impl Server {
    fn answer(&self, log: &Log, question: RepairRequest) -> PeerResponse {
        let mut aid = RepairResponder {
            log,
            log_disk: &self.log_disk,
            snapshot_disk: &self.snapshot_disk,
            verified: &mut Verified::new(),
        };
        let answer = match question {
            RepairRequest::Entries(fetch) => aid.entries(SHARD, &fetch),
            RepairRequest::Snapshot(_, fetch) => aid.piece(SHARD, &fetch),
        };
        match answer {
            Transfer::EntriesChunk(chunk, _) => PeerResponse::Entries(chunk),
            Transfer::SnapshotChunk(chunk, bytes) => PeerResponse::Snapshot(chunk, bytes),
            _ => panic!("a question for an answer"),
        }
    }
}

/// What a damaged server holds after it has asked another damaged one, and nobody else.
fn helped((server, mut log): (Server, Log), (helper, left): &(Server, Log)) -> (u64, Vec<u64>) {
    let mut shard_repair = ShardRepair::new(
        SHARD,
        OWN,
        &configuration().initial_peer_set(),
        &mut log,
        ROUND,
        false,
    );
    for _ in 0..10 {
        if shard_repair.is_whole(&log) {
            break;
        }
        let response = helper.answer(left, shard_repair.question(&log));
        if !server.take(&mut shard_repair, &mut log, A, response) {
            shard_repair.round_over(&server.snapshot_disk).unwrap();
        }
    }
    held(&log)
}

/// A server under repair serves the entries that it has. With one bad sector on each server, in different
/// places, all come back after a power cut.
#[test]
fn a_damaged_server_gives_what_it_has_left() {
    let terms = [2; 8];
    // Also where it lacks the very entry behind the gap.
    for lacks in [3, 5, 7] {
        let helper = Server::damaged(&terms, 9, lacks);
        assert_eq!(
            helped(Server::damaged(&terms, 9, 4), &helper),
            (1, terms.to_vec())
        );
    }
    let helper = Server::damaged(&terms, 9, 4);
    let (_, held) = helped(Server::damaged(&terms, 9, 4), &helper);
    assert_eq!(held, [2, 2, 0, 2, 2, 2, 2, 2], "nobody has it");
}
curia_fault::pins!(a_damaged_server_gives_what_it_has_left: DamagedGiveNothing);

#[test]
fn entries_of_another_history_are_not_given() {
    let (own, other) = ([2, 2, 2, 2, 2, 2], [2, 2, 3, 3, 3, 3]);
    // Entry 4 is committed in either history, or in none.
    for (own_commit, other_commit) in [(7, 3), (3, 7), (3, 3)] {
        let helper = Server::damaged(&other, other_commit, 2);
        let (_, held) = helped(Server::damaged(&own, own_commit, 4), &helper);
        assert_eq!(held, [2, 2, 0, 2, 2, 2]);
    }
}

/// Gives a server a snapshot, and returns the name of its file.
fn store_snapshot(server: &Server, index: u64, term: u64) -> String {
    let name = SnapshotName {
        shard: SHARD,
        index: Index(index),
        term: Term(term),
    };
    let (file, bytes) = (name.file_name(), snapshot(index, term, CLUSTER));
    server.snapshot_disk.write_at(&file, 0, &bytes).unwrap();
    file
}

#[test]
fn a_damaged_server_gives_its_newest_whole_snapshot() {
    let helper = Server::damaged(&[2; 8], 9, 4);
    let [.., newest] = [5, 6, 8].map(|index| store_snapshot(&helper.0, index, 2));
    helper.0.snapshot_disk.flip(&newest, 800);
    assert_eq!(
        helped(Server::damaged(&[2; 8], 9, 4), &helper),
        (6, vec![2; 3])
    );
}

/// A snapshot that ends in a gap must not keep later entries of an abandoned history: terms in the log
/// would decrease, and the server would report a later term than its own.
#[test]
fn a_snapshot_that_ends_in_a_gap_leaves_no_older_terms_behind_it() {
    let helper = Server::damaged(&[2, 2, 5, 5, 5], 6, 4);
    store_snapshot(&helper.0, 4, 5);
    assert_eq!(helped(Server::damaged(&[2; 6], 3, 4), &helper), (4, vec![]));
}
