//! Fault tests of snapshots: a snapshot is complete or absent, and every flipped bit is detected.
//!
//! Snapshots are written as a shard writes them: pieces go into a temporary file while the state changes,
//! followed by a flush, the rename, the checkpoint in the log, and only then the removal of the previous
//! snapshot. Some are installed from a server that is ahead. At every write boundary the power fails in
//! every way. Then the log is recovered, the snapshot that it names is loaded, and the entries after it
//! are applied. The state must be that of some index between the last acknowledged and the last appended
//! entry. A file with a final name must be a complete snapshot at all times. In addition, each single
//! operation of writing, renaming and loading a snapshot is made to fail.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use curia_fsm::Fsm;
use curia_io::{
    Disk,
    mem::{Fault, MemDisk, Survival},
    publish,
};
use curia_wal::fault_tests::{
    Breach, Rig, Rng, Tally, Violation, checkpoint, ensure, hard_state, nth_fault::FAULTS, small,
    workload::Fact,
};
use wire::{ClusterId, Command, Index, KvCommand, KvVerb, ShardId, Term};

use crate::{
    format::{SnapshotError, SnapshotLoader, SnapshotMeta, SnapshotWriter},
    names::SnapshotName,
    stored,
    stored::StoredError,
};

const CLUSTER: ClusterId = wire::Uuid([0xc1; 16]);
const SHARD: ShardId = ShardId(0);
const TERM: u64 = 2;

fn command(key: &[u8], value: &[u8], verb: KvVerb) -> Bytes {
    let kv = KvCommand {
        verb,
        key,
        value,
        flags: value.len() as u64,
        index: 0,
        session: b"",
    };
    Command::Kv(kv).encode()
}

fn apply(fsm: &mut Fsm, index: u64, bytes: Bytes) -> Result<(), Breach> {
    let run = [(Index(index), Term(TERM), bytes)];
    fsm.apply_run(&run, &mut Vec::new())
        .map_err(|error| format!("entry {index}: {error:?}").into())
}

fn load(bytes: &[u8]) -> Result<(Fsm, SnapshotMeta), SnapshotError> {
    let mut loader = SnapshotLoader::new();
    loader.push(bytes)?;
    loader.finish()
}

fn writer(fsm: &Fsm) -> SnapshotWriter {
    SnapshotWriter::new(fsm.view(), CLUSTER, SHARD, Bytes::from_static(b"voters: 1"))
}

/// A snapshot, and where its parts begin.
#[derive(Clone, Debug)]
pub struct SnapshotTarget {
    bytes: Vec<u8>,
    parts: Vec<u64>,
}

impl SnapshotTarget {
    /// A snapshot of at least `bytes` bytes, in chunks of about 16 KiB.
    ///
    /// # Panics
    /// When the state machine refuses a write.
    pub fn new(bytes: u64) -> Self {
        let mut fsm = Fsm::new();
        let mut index = 0;
        while index * 4096 < bytes {
            index += 1;
            let value = vec![index as u8; 4096];
            let key = format!("key/{index:08}");
            apply(
                &mut fsm,
                index,
                command(key.as_bytes(), &value, KvVerb::Set),
            )
            .expect("a write");
        }
        let mut writer = writer(&fsm);
        let mut target = Self {
            bytes: Vec::new(),
            parts: Vec::new(),
        };
        while let Some(piece) = writer.next_chunk(16 * 1024) {
            target.parts.push(target.bytes.len() as u64);
            target.bytes.extend_from_slice(&piece);
        }
        target
    }

    /// Bits of the snapshot.
    pub fn bits(&self) -> u64 {
        self.bytes.len() as u64 * 8
    }

    /// Flips each of these bits on its own.
    ///
    /// Counts: `flips`, of which `located` (the error names the part that the bit is in) and
    /// `length` (a length became longer than the snapshot, which then ends too early).
    ///
    /// # Errors
    /// The first flip that went unnoticed, or was found elsewhere.
    pub fn flip_each(&self, bits: Range<u64>, each: &mut dyn FnMut()) -> Result<Tally, Violation> {
        let mut tally = Tally::default();
        let mut bytes = self.bytes.clone();
        for bit in bits {
            let at = (bit / 8) as usize;
            bytes[at] ^= 1 << (bit % 8);
            let judged = self.verify(&bytes, at as u64, &mut tally);
            judged.map_err(|what| what.at(format!("bit {bit} of the snapshot")))?;
            bytes[at] ^= 1 << (bit % 8);
            each();
        }
        Ok(tally)
    }

    fn verify(&self, bytes: &[u8], at: u64, tally: &mut Tally) -> Result<(), Breach> {
        tally.add("flips", 1);
        let part = *self.parts.iter().rfind(|part| **part <= at).expect("0");
        let error = match load(bytes) {
            Ok(_) => return Err(Breach("it went unnoticed".to_owned())),
            Err(error) => error,
        };
        let named = match &error {
            SnapshotError::Checksum { offset, .. } | SnapshotError::Malformed { offset, .. } => {
                *offset
            }
            SnapshotError::NotAnImage | SnapshotError::Version { .. } => 0,
            SnapshotError::Truncated { .. } => {
                tally.add("length", 1);
                return Ok(());
            }
            _ => return Err(format!("it was taken for something else: {error}").into()),
        };
        ensure!(named == part, "it is in the part at {part}, and: {error}");
        tally.add("located", 1);
        Ok(())
    }
}

/// A server that writes snapshots, and its expected states.
struct Server {
    rng: Rng,
    rig: Rig,
    fsm: Fsm,
    /// State digests by index.
    digests: BTreeMap<u64, u64>,
    facts: Vec<Fact>,
    acknowledged: u64,
    snapshot: Option<SnapshotName>,
}

/// All crashes of a server that writes and installs snapshots.
///
/// Counts: `boundaries`, `images` (disks recovered and compared, those of a crash within recovery
/// included), `loaded` (snapshot files that were loaded), `installed`.
///
/// # Errors
/// The first violation.
pub fn every_crash_of(seed: u64) -> Result<Tally, Violation> {
    let violation = |what: Breach| what.at(format!("snapshot seed {seed}"));
    let mut tally = Tally::default();
    let mut server = Server {
        rng: Rng(seed),
        rig: Rig::new(small()),
        fsm: Fsm::new(),
        digests: BTreeMap::from([(0, Fsm::new().digest())]),
        facts: Vec::new(),
        acknowledged: 0,
        snapshot: None,
    };
    server.rig.disk.record();
    for _ in 0..4 {
        server.live(&mut tally).map_err(violation)?;
    }
    server.crash_everywhere(&mut tally).map_err(violation)?;
    Ok(tally)
}

impl Server {
    fn live(&mut self, tally: &mut Tally) -> Result<(), Breach> {
        for _ in 0..1 + self.rng.below(6) {
            self.write()?;
        }
        if self.rng.below(3) == 0 {
            tally.add("installed", 1);
            return self.install();
        }
        let mut writer = writer(&self.fsm);
        let budget = 200 + self.rng.below(3000) as usize;
        let (temporary, mut at) = (name_of(writer.meta()).temporary_name(), 0);
        while let Some(piece) = writer.next_chunk(budget) {
            self.put(&temporary, at, &piece);
            at += piece.len() as u64;
            if self.rng.below(2) == 0 {
                self.write()?;
            }
        }
        let meta = writer.meta().clone();
        self.publish(&meta);
        Ok(())
    }

    /// An acknowledged write.
    fn write(&mut self) -> Result<(), Breach> {
        let index = self.fsm.applied().0.0 + 1;
        let bytes = self.random_command();
        self.rig.append(SHARD, index, TERM, &bytes);
        apply(&mut self.fsm, index, bytes)?;
        self.digests.insert(index, self.fsm.digest());
        self.rig.run();
        self.acknowledge(index);
        Ok(())
    }

    fn random_command(&mut self) -> Bytes {
        let key = format!("k/{}", self.rng.below(20));
        let value = vec![self.rng.next() as u8; self.rng.below(700) as usize];
        match self.rng.below(8) {
            0 => command(key.as_bytes(), b"", KvVerb::Delete),
            1 => command(b"k/1", b"", KvVerb::DeleteTree),
            _ => command(key.as_bytes(), &value, KvVerb::Set),
        }
    }

    /// The moments that the last operations recorded, except the last one, are checked against what was
    /// acknowledged before those operations.
    fn acknowledge(&mut self, index: u64) {
        let opened = *self.digests.keys().next_back().expect("0 is there");
        let acknowledged = self.acknowledged;
        let moments = self.rig.disk.moments();
        let before = Fact {
            acknowledged,
            opened,
        };
        self.facts.resize(moments.saturating_sub(1), before);
        self.facts.push(Fact {
            acknowledged: index,
            opened,
        });
        self.acknowledged = index;
    }

    fn put(&mut self, name: &str, at: u64, piece: &[u8]) {
        self.rig
            .disk
            .write_at(name, at, piece)
            .expect("no fault is set");
    }

    /// Renames the snapshot, writes its checkpoint, then removes the previous snapshot.
    fn publish(&mut self, meta: &SnapshotMeta) {
        let name = name_of(meta);
        publish(&self.rig.disk, &name.temporary_name(), &name.file_name())
            .expect("no fault is set");
        let state = hard_state(TERM, 1, meta.index.0);
        self.rig
            .log
            .put_checkpoint(SHARD, checkpoint(state, meta.index.0, meta.term.0));
        self.rig.run();
        if let Some(old) = self.snapshot.replace(name).filter(|old| *old != name) {
            self.rig
                .disk
                .remove(&old.file_name())
                .expect("no fault is set");
        }
        self.acknowledge(self.fsm.applied().0.0);
    }

    /// Installs a snapshot from a server that is ahead.
    fn install(&mut self) -> Result<(), Breach> {
        let mut own = writer(&self.fsm);
        let pieces: Vec<Bytes> = std::iter::from_fn(|| own.next_chunk(usize::MAX)).collect();
        let (mut leader, _) = load(&pieces.concat()).map_err(|error| error.to_string())?;
        for _ in 0..1 + self.rng.below(5) {
            let (index, bytes) = (leader.applied().0.0 + 1, self.random_command());
            apply(&mut leader, index, bytes)?;
        }
        let mut writer = writer(&leader);
        let temporary = name_of(writer.meta()).temporary_name();
        let mut at = 0;
        while let Some(piece) = writer.next_chunk(500) {
            self.put(&temporary, at, &piece);
            at += piece.len() as u64;
        }
        // The server skips the states in between: only the snapshot's own index is valid.
        self.digests.insert(leader.applied().0.0, leader.digest());
        self.fsm = leader;
        let meta = writer.meta().clone();
        self.publish(&meta);
        Ok(())
    }

    fn crash_everywhere(mut self, tally: &mut Tally) -> Result<(), Breach> {
        let moments = self.rig.disk.take_moments();
        tally.add("boundaries", moments.len() as u64);
        let facts = std::mem::take(&mut self.facts);
        for (no, (moment, fact)) in moments.iter().zip(facts).enumerate() {
            for survival in Survival::ALL {
                let crashed = self.crash_at(moment, survival, fact, tally);
                crashed.map_err(|what| format!("boundary {no}, {survival:?}: {what}"))?;
                if moment.pending() == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    fn crash_at(
        &mut self,
        moment: &MemDisk,
        survival: Survival,
        fact: Fact,
        tally: &mut Tally,
    ) -> Result<(), Breach> {
        let image = moment.clone();
        let rng = &mut self.rng;
        image.crash_as(survival, &mut || rng.next());
        image.record();
        let disk = self.verify(image, fact, tally)?;
        let moments = disk.take_moments();
        let again = moments[self.rng.below(moments.len() as u64) as usize].clone();
        let rng = &mut self.rng;
        again.crash(&mut || rng.next());
        self.verify(again, fact, tally)
            .map_err(|what| format!("and again within recovery: {what}"))?;
        Ok(())
    }

    /// Recovers from `disk` and checks the state against `fact`.
    fn verify(&self, disk: MemDisk, fact: Fact, tally: &mut Tally) -> Result<MemDisk, Breach> {
        tally.add("images", 1);
        let files = disk.list().map_err(|error| error.to_string())?;
        let mut snapshots = BTreeMap::new();
        for (file, _) in files {
            let Some(name) = SnapshotName::parse(&file) else {
                continue;
            };
            let (fsm, meta) = load(&disk.contents(&file))
                .map_err(|error| format!("{file} has its final name, and: {error}"))?;
            ensure!(
                name_of(&meta) == name,
                "{file} is another snapshot: {meta:?}"
            );
            tally.add("loaded", 1);
            snapshots.insert(name.index.0, fsm);
        }
        let (rig, recovered) = Rig::reopen(disk, small(), true)
            .map_err(|error| format!("the log does not open: {error}"))?;
        let mut fsm = Fsm::new();
        let mut last = 0;
        if let Some(shard) = recovered.shards.get(&SHARD) {
            let at = shard.checkpoint.snapshot_index.0;
            if at > 0 {
                fsm = snapshots.remove(&at).ok_or_else(|| {
                    format!("the log begins behind a snapshot at {at} that is gone")
                })?;
            }
            last = shard.last_index.0;
            let entries = rig
                .read(SHARD, at + 1, last)
                .map_err(|error| error.to_string())?;
            for (index, _, data) in entries {
                apply(&mut fsm, index, data)?;
            }
        }
        ensure!(
            (fact.acknowledged..=fact.opened).contains(&last),
            "the state is of index {last}, and {} was acknowledged of {}",
            fact.acknowledged,
            fact.opened
        );
        ensure!(
            self.digests.get(&last) == Some(&fsm.digest()),
            "the state at index {last} is another one"
        );
        Ok(rig.disk)
    }
}

/// Injects each fault into the `nth` operation of writing a snapshot, renaming it, removing the previous
/// snapshot and loading the new one. `false` when there are fewer operations.
///
/// Counts: `runs`; `written again`, `loaded again` (after the failure); `disks` (looked at as they are, or
/// after a power cut).
///
/// # Errors
/// The first violation.
pub fn fail_each(nth: u64) -> Result<(bool, Tally), Violation> {
    let mut tally = Tally::default();
    let mut struck = false;
    for fault in FAULTS {
        let lived = fail_one(nth, fault, &mut tally);
        struck |=
            lived.map_err(|what| what.at(format!("operation {nth} of a snapshot, {fault:?}")))?;
    }
    Ok((struck, tally))
}

fn fail_one(nth: u64, fault: Fault, tally: &mut Tally) -> Result<bool, Breach> {
    let (disk, mut fsm, mut rng) = (MemDisk::new(), Fsm::new(), Rng(nth));
    tally.add("runs", 1);
    write_keys(&mut fsm)?;
    let old = store(&disk, &fsm).map_err(|error| format!("without a fault: {error}"))?;
    let old_digest = fsm.digest();
    write_keys(&mut fsm)?;
    disk.fail_at(nth, fault);
    let new = match store(&disk, &fsm) {
        Ok(new) => new,
        // A shard removes what it has written, and tries again later.
        Err(_) => {
            let unfinished = name_of(writer(&fsm).meta()).temporary_name();
            let removed = disk.remove(&unfinished);
            removed.map_err(|error| format!("a second operation fails: {error}"))?;
            look(&disk, old, old_digest, &mut rng, tally)?;
            tally.add("written again", 1);
            store(&disk, &fsm).map_err(|error| format!("nor can it be written again: {error}"))?
        }
    };
    // The log begins after the new snapshot; if the old one stays, the next start removes it.
    let _gone = disk.remove(&old.file_name());
    look(&disk, new, fsm.digest(), &mut rng, tally)?;
    let loaded = match stored::load(&disk, new) {
        Err(StoredError::Refused(_)) if disk.struck() => {
            tally.add("loaded again", 1);
            stored::load(&disk, new)
        }
        loaded => loaded,
    };
    let (loaded, _) = loaded.map_err(|error| format!("it cannot be loaded: {error}"))?;
    ensure!(loaded.digest() == fsm.digest(), "another state is loaded");
    Ok(disk.struck())
}

fn write_keys(fsm: &mut Fsm) -> Result<(), Breach> {
    for _ in 0..8 {
        let index = fsm.applied().0.0 + 1;
        let (key, value) = (format!("k/{index}"), [index as u8; 300]);
        apply(fsm, index, command(key.as_bytes(), &value, KvVerb::Set))?;
    }
    Ok(())
}

/// Writes a snapshot and gives it its name, as the background thread does.
fn store(disk: &MemDisk, fsm: &Fsm) -> std::io::Result<SnapshotName> {
    let mut writer = writer(fsm);
    let name = name_of(writer.meta());
    let (temporary, mut at) = (name.temporary_name(), 0);
    // The first piece begins the file anew.
    disk.remove(&temporary)?;
    while let Some(piece) = writer.next_chunk(500) {
        disk.write_at(&temporary, at, &piece)?;
        at += piece.len() as u64;
    }
    publish(disk, &temporary, &name.file_name())?;
    Ok(name)
}

/// Checks that, however the server stops now, every file with a final name is intact and the snapshot that
/// precedes the log exists.
fn look(
    disk: &MemDisk,
    named: SnapshotName,
    digest: u64,
    rng: &mut Rng,
    tally: &mut Tally,
) -> Result<(), Breach> {
    for end in [None].into_iter().chain(Survival::ALL.map(Some)) {
        let disk = disk.clone();
        disk.fail_never();
        if let Some(survival) = end {
            disk.crash_as(survival, &mut || rng.next());
        }
        tally.add("disks", 1);
        let files = disk.list().map_err(|error| error.to_string())?;
        let mut found = None;
        for name in files
            .iter()
            .filter_map(|(file, _)| SnapshotName::parse(file))
        {
            let (fsm, _) = stored::load(&disk, name)
                .map_err(|error| format!("then {end:?}: {}: {error}", name.file_name()))?;
            if name == named {
                found = Some(fsm.digest());
            }
        }
        ensure!(
            found == Some(digest),
            "then {end:?}: {} is gone or another one",
            named.file_name()
        );
    }
    Ok(())
}

fn name_of(meta: &SnapshotMeta) -> SnapshotName {
    SnapshotName {
        shard: meta.shard,
        index: meta.index,
        term: meta.term,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_are_whole_or_absent_at_every_crash() {
        let mut tally = Tally::default();
        for seed in 0..40 {
            tally += every_crash_of(seed).unwrap_or_else(|broken| panic!("{broken}"));
        }
        assert!(tally.get("images") > 5_000, "{tally:?}");
        assert!(tally.get("loaded") > 2_000, "{tally:?}");
        assert!(tally.get("installed") > 20, "{tally:?}");
    }

    /// A read that fails once, or for lack of a descriptor, does not make a snapshot count as lost.
    /// Otherwise a starting server would ask its peers for another, and wait for ever if none can make one.
    #[test]
    fn a_read_that_fails_once_does_not_lose_a_snapshot() {
        let (disk, mut fsm) = (MemDisk::new(), Fsm::new());
        write_keys(&mut fsm).unwrap();
        let name = store(&disk, &fsm).unwrap();
        let load = |nth, errno| {
            disk.fail_at(nth, Fault::Errno(errno));
            let loaded = stored::load(&disk, name).map(drop);
            assert!(disk.struck(), "operation {nth}");
            loaded.map_err(|error| error.is_damage())
        };
        // Its length, and its bytes.
        for nth in [1, 2] {
            assert_eq!(load(nth, libc::EIO), Ok(()));
            assert_eq!(load(nth, libc::EMFILE), Err(false));
        }
        disk.make_unreadable(&name.file_name(), 0..1);
        assert_eq!(load(1, libc::EIO), Err(true));
    }

    /// Each single operation on a snapshot is made to fail, like those of the log.
    #[test]
    fn the_nth_operation_of_a_snapshot_fails_for_every_n_and_one_snapshot_is_always_there() {
        let mut tally = Tally::default();
        let mut nth = 0;
        loop {
            nth += 1;
            let (struck, more) = fail_each(nth).unwrap_or_else(|broken| panic!("{broken}"));
            tally += more;
            if !struck {
                break;
            }
        }
        assert!(nth > 10, "a snapshot has only {nth} operations");
        assert!(tally.get("written again") > 20, "{tally:?}");
        assert_eq!(tally.get("loaded again"), 2, "after ENOSPC: {tally:?}");
    }
    curia_fault::pins!(the_nth_operation_of_a_snapshot_fails_for_every_n_and_one_snapshot_is_always_there: SnapshotNotFlushed);

    #[test]
    fn every_flipped_bit_of_a_snapshot_is_placed() {
        let target = SnapshotTarget::new(12 * 1024);
        let tally = target
            .flip_each(0..target.bits(), &mut || {})
            .unwrap_or_else(|broken| panic!("{broken}"));
        assert!(tally.get("flips") > 12 * 1024 * 8, "{tally:?}");
        assert!(
            tally.get("located") > tally.get("flips") * 99 / 100,
            "{tally:?}"
        );
    }
}
