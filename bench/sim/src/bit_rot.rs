//! Injects bit rot into the sectors of any running server, within the limits of the fault atlas.
//!
//! This is the second half of the [fault atlas](super::fault_atlas). A sector gets a flipped bit or
//! becomes unreadable. The damage stays latent until the sector is read: for a follower, for a damaged
//! peer, or at the next start, which may be that of all servers at once. Each fault is tried on a copy
//! of the disk first. It is injected only if a copy remains among the servers that are not *forsaken*
//! (see the atlas):
//!
//! | lost | remaining copy |
//! |---|---|
//! | an entry that its server knows is committed | on another that also knows, or in an intact snapshot |
//! | a snapshot | an intact one at least as recent, or a server that has lost nothing and can make one |
//!
//! Terms, votes, checkpoints and log tails have no copy elsewhere, so only forsaken servers lose those.
//!
//! Invariant: a remaining copy survives whatever the servers do afterwards. Committed entries leave a
//! log only when a new snapshot replaces them.

use std::collections::BTreeMap;

use curia_io::{BLOCK_BYTES, Disk, SegmentNo, mem::MemDisk, sector::SECTOR_BYTES};
use curia_shard::FIRST_INDEX;
use curia_snapshot::{names::SnapshotName, stored};
use curia_wal::{Recovered, RecoveredShard};
use wire::{Index, ShardId};

use super::{
    plan::Plan,
    random::Draw,
    server::{Server, Stage, shards},
    world::World,
};

/// Strikes in one run: each reads all logs twice.
const STRIKES_MAX: u32 = 4;
/// Of a thousand hits on a server that has a snapshot, those on the snapshot.
const SNAPSHOT_HITS: u32 = 300;
/// Of a thousand sectors of a log that rot, those that the device refuses to read.
const UNREADABLE: u32 = 250;
/// Of a thousand strikes, those after which the power of all servers fails.
const BLACKOUTS: u32 = 500;

/// What a server would find if its power failed now.
#[derive(Clone)]
struct Remains {
    log: Recovered,
    /// Shards whose snapshot is damaged.
    lost_snapshots: Vec<ShardId>,
}

/// Of each member that is not forsaken.
type Survey = BTreeMap<usize, Remains>;

/// A sector that rots.
#[derive(Debug)]
struct Hit {
    file: String,
    bit: u64,
    unreadable: bool,
}

impl Hit {
    fn strike(&self, disk: &MemDisk) {
        let sector = SECTOR_BYTES as u64;
        let from = self.bit / 8 / sector * sector;
        match self.unreadable {
            true => disk.make_unreadable(&self.file, from..from + sector),
            false => disk.flip(&self.file, self.bit),
        }
    }
}

impl World {
    /// A sector of each server rots, as far as good copies are left. If the power fails then, for so long.
    pub(super) fn rot(&mut self, for_ns: u64) {
        if self.servers.len() < 2 || self.nemesis.rots == STRIKES_MAX || !self.is_steady() {
            return;
        }
        self.nemesis.rots += 1;
        self.forsake_all_that_may_be();
        let mut survey = self.survey();
        for at in self.places(|server| server.stage == Stage::Installed) {
            let server = &self.servers[at];
            // One under repair has read its log, and would have to be started again to know.
            match (server.starting.is_some(), server.forsaken) {
                (true, _) => {}
                (false, true) => self.corrupt(at),
                (false, false) => drop(self.try_rot(at, &mut survey)),
            }
        }
        if self.nemesis.draw.chance(BLACKOUTS) {
            self.black_out(for_ns);
        }
    }

    /// Whether all that has rotted can still be repaired when a server is gone. A sole member repairs nothing.
    pub(super) fn can_be_repaired_without(&self, at: usize) -> bool {
        let rotten = self.places(|server| !server.rotten.is_empty() && self.is_spared(server));
        if rotten.iter().all(|other| *other == at) || !self.is_spared(&self.servers[at]) {
            return true;
        }
        let mut survey = self.survey();
        survey.remove(&at);
        survey.len() > 1 && can_be_repaired(&survey)
    }

    fn survey(&self) -> Survey {
        let servers = self.servers.iter().enumerate();
        let spared = servers.filter(|(_, server)| self.is_spared(server));
        let remains = spared.map(|(at, server)| {
            let log = read(&server.log_disk, server, &self.plan);
            let snapshots = untroubled(&server.snapshot_disk);
            let named = log
                .shards
                .iter()
                .filter_map(|(shard, found)| snapshot(*shard, found));
            let hit = named.filter(|name| server.rotten.contains(&Some(name.shard)));
            let lost = hit.filter(|name| stored::load(&snapshots, *name).is_err());
            let lost_snapshots = lost.map(|name| name.shard).collect();
            (
                at,
                Remains {
                    log,
                    lost_snapshots,
                },
            )
        });
        remains.collect()
    }

    /// Draws a sector of a server and corrupts it if it can be repaired; `None` if nothing was corrupted.
    fn try_rot(&mut self, at: usize, survey: &mut Survey) -> Option<()> {
        let (server, draw) = (&self.servers[at], &mut self.nemesis.draw);
        let mut after = survey.clone();
        let has_peers = |it: &&mut Remains| server.peer_set_in(&it.log).members.len() > 1;
        let remains = after.get_mut(&at).filter(has_peers)?;
        let shard = *draw.pick(&shards(&self.plan));
        let snapshot =
            snapshot(shard, &remains.log.shards[&shard]).filter(|_| draw.chance(SNAPSHOT_HITS));
        let (disk, hit) = match snapshot {
            Some(name) => {
                remains.lost_snapshots.push(shard);
                (
                    &server.snapshot_disk,
                    in_snapshot(&server.snapshot_disk, name, draw)?,
                )
            }
            None => {
                let copy = untroubled(&server.log_disk);
                let hit = in_log(&copy, &remains.log, draw)?;
                hit.strike(&copy);
                let found = read(&copy, server, &self.plan);
                // Damage that is not applied to the real disk is still checked on the copy.
                assert!(
                    !forgets_unawares(&found, &remains.log),
                    "server {at} would forget something over {hit:?}, and have no doubt"
                );
                remains.log = lacks_only_entries(&found, &remains.log).then_some(found)?;
                (&server.log_disk, hit)
            }
        };
        *survey = can_be_repaired(&after).then_some(after)?;
        hit.strike(disk);
        self.narrate(|| format!("server {at} rots: {hit:?}"));
        self.servers[at]
            .rotten
            .push(snapshot.map(|name| name.shard));
        self.counts.rotted += 1;
        Some(())
    }
}

/// A log with peers opens whatever has rotted.
fn read(disk: &MemDisk, server: &Server, plan: &Plan) -> Recovered {
    let found = server.after_power_cut(disk, plan, false);
    found.unwrap_or_else(|why| panic!("raft id {} after a power cut: {why}", server.id))
}

/// A copy to look at: a failure that was planted for the server must not be used up here.
fn untroubled(disk: &MemDisk) -> MemDisk {
    let copy = disk.clone();
    copy.fail_never();
    copy
}

/// The snapshot behind which a log begins.
fn snapshot(shard: ShardId, found: &RecoveredShard) -> Option<SnapshotName> {
    let (index, term) = (
        found.checkpoint.snapshot_index,
        found.checkpoint.snapshot_term,
    );
    (index > FIRST_INDEX).then_some(SnapshotName { shard, index, term })
}

fn in_snapshot(disk: &MemDisk, name: SnapshotName, draw: &mut Draw) -> Option<Hit> {
    let file = name.file_name();
    let bit = draw.below(untroubled(disk).length(&file).ok()?? * 8);
    Some(Hit {
        file,
        bit,
        unreadable: false,
    })
}

/// Rather near the end of the log, which is still needed, and near the beginning of a block, where records
/// are.
fn in_log(disk: &MemDisk, log: &Recovered, draw: &mut Draw) -> Option<Hit> {
    let (end, block) = (log.report.end.as_ref()?, BLOCK_BYTES as u64);
    let (mut segment, mut blocks) = (SegmentNo::parse(&end.file)?, end.offset / block);
    let mut back = draw.spread(3, 96);
    while back > blocks {
        back -= blocks;
        segment = SegmentNo(segment.0.checked_sub(1)?);
        blocks = disk.length(&segment.file_name()).ok()?? / block;
    }
    Some(Hit {
        file: segment.file_name(),
        bit: (blocks - back) * block * 8 + draw.spread(512, block * 8 - 1),
        unreadable: draw.chance(UNREADABLE),
    })
}

/// Whether a log has lost a term, a vote or its last entries, and does not know.
fn forgets_unawares(now: &Recovered, before: &Recovered) -> bool {
    let promised = |found: &RecoveredShard| {
        let state = found.checkpoint.hard_state;
        (
            state.term,
            state.vote != 0,
            found.last_term,
            found.last_index,
        )
    };
    let mut shards = now.shards.iter();
    shards.any(|(shard, now)| {
        now.gaps.is_empty()
            && !now.hard_state_in_doubt
            && promised(now) < promised(&before.shards[shard])
    })
}

/// Whether a log has lost nothing but entries that it knows to be committed.
fn lacks_only_entries(now: &Recovered, before: &Recovered) -> bool {
    // The head of a segment will be all that is left of an idle shard.
    let heads_are_whole = now.report.corrupt.iter().all(|at| at.offset > 0);
    heads_are_whole
        && now.report.end.is_some()
        && before.shards.iter().all(|(shard, before)| {
            now.shards.get(shard).is_some_and(|now| {
                let commit = now.checkpoint.hard_state.commit;
                let mut behind = now.gaps.iter().map(|gap| gap.next);
                now.checkpoint == before.checkpoint
                    && !now.hard_state_in_doubt
                    && behind.all(|next| next.is_some_and(|(index, _)| index <= commit))
            })
        })
}

/// The table above.
fn can_be_repaired(survey: &Survey) -> bool {
    let anybody = |has: &dyn Fn(&Remains) -> bool| survey.values().any(has);
    survey.values().all(|remains| {
        remains.log.shards.iter().all(|(&shard, found)| {
            let begins = found.checkpoint.snapshot_index;
            let snapshot_is_left = anybody(&|other| {
                other.has_snapshot(shard, begins)
                    || other.is_whole() && other.has_entry(shard, begins)
            });
            snapshot_is_left
                && missing(found).all(|index| {
                    anybody(&|other| {
                        other.has_snapshot(shard, index) || other.has_entry(shard, index)
                    })
                })
        })
    })
}

fn missing(found: &RecoveredShard) -> impl Iterator<Item = Index> {
    let gaps = found.gaps.iter();
    gaps.flat_map(|gap| gap.first.0..=gap.last.unwrap_or(gap.first).0)
        .map(Index)
}

impl Remains {
    fn is_whole(&self) -> bool {
        self.lost_snapshots.is_empty()
            && self.log.shards.values().all(|found| found.gaps.is_empty())
    }

    fn has_snapshot(&self, shard: ShardId, index: Index) -> bool {
        index < self.log.shards[&shard].first_index && !self.lost_snapshots.contains(&shard)
    }

    fn has_entry(&self, shard: ShardId, index: Index) -> bool {
        let found = &self.log.shards[&shard];
        let committed = found.checkpoint.hard_state.commit.min(found.last_index);
        (found.first_index..=committed).contains(&index) && missing(found).all(|lost| lost != index)
    }
}
