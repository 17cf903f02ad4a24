//! Temporary files for snapshot archives that are being saved or restored.
//!
//! As in Consul, they are unnamed files in the data directory: the parts of an archive are preceded or
//! followed by their lengths and checksums, and a whole archive may not fit in memory. Work on such a file is
//! slow, so it runs on a low-priority worker thread. The executor hands over one piece at a time and serves
//! other requests while it waits.
//!
//! The WAL is on the same disk, and accepts no writes without room for its next segment. So writing an
//! archive fails while some space is still free.
//!
//! ```text
//!   save      rows ──► Spool::take ──► Spool::merge ──► Spool::pack ──► a file to be sent
//!   restore   body ──► Spool::take ──► Spool::unpack ──► Staged: pieces for the log
//! ```

use std::{
    fs,
    fs::{File, OpenOptions},
    io,
    io::{BufReader, BufWriter, Read, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
    rc::Rc,
};

use bytes::Bytes;
use curia_archive::{
    ConvertError, GossipSessions, Held, container,
    container::Meta,
    guard::Tokens,
    summary::{AclSettings, Summary},
};
use curia_budget::{Budget, Kind};
use curia_fsm::{Feature, restore::piecewise::Rehearsal};
use curia_io::large_files;
use curia_runtime::worker_thread::WorkerThread;
use wire::Placement;

use super::unpacking::read_rows;

/// The cluster that an archive is restored into.
#[derive(Clone, Debug)]
pub struct Target {
    pub feature_level: u32,
    pub placement: Placement,
    pub acl: AclSettings,
}

/// Bytes of a file that are read or written at a time.
pub const FILE_PIECE_BYTES: usize = 256 * 1024;
/// Disk space that is left for the WAL, bytes; a twentieth of a small disk.
const FREE_BYTES_MIN: u64 = 1 << 30;
const FREE_DIVISOR: u64 = 20;
/// Bytes that are written between two checks of the free space.
const UNASKED_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The worker thread's nice value.
const NICE: i32 = 10;

/// Runs file operations one after the other on a worker thread.
pub struct ArchiveWorker(Rc<WorkerThread>);

impl ArchiveWorker {
    /// Starts the worker thread, which ends when the worker is dropped.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub async fn open() -> io::Result<Self> {
        let workshop = Self(WorkerThread::new("curia-archive"));
        // Failing to change the priority is harmless.
        let stand_back = || rustix::process::nice(NICE);
        let _ = workshop.run(stand_back).await?;
        Ok(workshop)
    }

    /// Runs `job` on the worker thread.
    ///
    /// # Errors
    /// When the thread has ended.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.0.run(job).await
    }

    /// Runs `job` on a value that moves to the worker thread and back.
    ///
    /// # Errors
    /// If `job` fails, or the thread has ended.
    pub async fn with<S: Send + 'static, T: Send + 'static>(
        &self,
        mut state: S,
        job: impl FnOnce(&mut S) -> io::Result<T> + Send + 'static,
    ) -> io::Result<(S, T)> {
        let done = self.run(move || {
            let done = job(&mut state);
            (state, done)
        });
        let (state, done) = done.await?;
        Ok((state, done?))
    }
}

/// A disk's size and free space, bytes.
#[derive(Clone, Copy, Debug)]
struct Space {
    total: u64,
    free: u64,
}

impl Space {
    /// The space of the disk that holds `file`.
    fn of(file: &File) -> io::Result<Self> {
        let found = rustix::io::retry_on_intr(|| rustix::fs::fstatvfs(file))?;
        Ok(Self {
            total: found.f_blocks.saturating_mul(found.f_frsize),
            free: found.f_bavail.saturating_mul(found.f_frsize),
        })
    }

    /// Whether the WAL keeps enough space after `bytes` more are written.
    fn has(self, bytes: u64) -> bool {
        self.free.saturating_sub(bytes) >= FREE_BYTES_MIN.min(self.total / FREE_DIVISOR)
    }
}

/// The directory for the files, and the function that measures its free space.
#[derive(Clone)]
struct Place {
    folder: PathBuf,
    room: fn(&File) -> io::Result<Space>,
}

impl Place {
    /// An unnamed file, which is freed when it is closed, also by a crash.
    fn nameless(&self) -> io::Result<BufWriter<SpoolFile>> {
        let name = format!("archive-{:016x}.tmp", getrandom::u64().unwrap_or_default());
        let path = self.folder.join(name);
        let mut open = OpenOptions::new();
        open.read(true).write(true).create_new(true).mode(0o600);
        let file = open.open(&path)?;
        fs::remove_file(path)?;
        let nameless = SpoolFile {
            file,
            room: self.room,
            unasked_bytes: 0,
            bytes: 0,
        };
        Ok(BufWriter::with_capacity(FILE_PIECE_BYTES, nameless))
    }
}

/// An unnamed file that grows only while there is room, and is flushed and freed in steps ([`large_files`]).
pub struct SpoolFile {
    file: File,
    room: fn(&File) -> io::Result<Space>,
    unasked_bytes: u64,
    bytes: u64,
}

impl Write for SpoolFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unasked_bytes += bytes.len() as u64;
        if self.unasked_bytes > UNASKED_BYTES_MAX {
            let room = (self.room)(&self.file)?;
            if !room.has(UNASKED_BYTES_MAX) {
                let why = format!(
                    "the remaining disk space is reserved for the WAL: {} of {} bytes free",
                    room.free, room.total
                );
                return Err(io::Error::new(io::ErrorKind::StorageFull, why));
            }
            self.unasked_bytes = bytes.len() as u64;
        }
        self.file.write_all(bytes)?;
        large_files::write_back(&self.file, self.bytes, bytes.len())?;
        self.bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Read for SpoolFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl Drop for SpoolFile {
    /// May run on an executor, so the work is left to a thread. Without one, the file is freed at once.
    fn drop(&mut self) {
        if self.bytes > large_files::STEP_BYTES
            && let Ok(file) = self.file.try_clone()
        {
            let shrink = move || drop(large_files::shrink_removed(&file));
            let _ = curia_io::spawn_thread("curia-archive", shrink);
        }
    }
}

/// Flushes a file and seeks to its start.
fn rewound(file: BufWriter<SpoolFile>) -> io::Result<SpoolFile> {
    let mut written = file.into_inner().map_err(|error| error.into_error())?;
    written.file.rewind()?;
    Ok(written)
}

/// A temporary file that is being written.
pub struct Spool {
    place: Place,
    file: BufWriter<SpoolFile>,
    bytes: u64,
}

impl Spool {
    /// An empty spool in `folder`.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn new(folder: PathBuf) -> io::Result<Self> {
        let room = Space::of;
        Self::at(Place { folder, room })
    }

    fn at(place: Place) -> io::Result<Self> {
        let file = place.nameless()?;
        let bytes = 0;
        Ok(Self { place, file, bytes })
    }

    /// Appends a piece.
    ///
    /// # Errors
    /// On an I/O error, or if the WAL needs the space.
    pub fn take(&mut self, piece: &[u8]) -> io::Result<()> {
        self.bytes += piece.len() as u64;
        self.file.write_all(piece)
    }

    /// Makes an archive of rows. `made_s`: the time, s since 1970.
    ///
    /// # Errors
    /// On an I/O error, or if the WAL needs the space.
    pub fn pack(self, mut meta: Meta, made_s: u64) -> io::Result<SpoolFile> {
        meta.size = self.bytes;
        let packed = self.place.nameless()?;
        let state = BufReader::with_capacity(FILE_PIECE_BYTES, rewound(self.file)?);
        rewound(container::pack(&meta, made_s, state, packed)?)
    }

    /// Merges the rows of all shards, in shard order, into the rows of one archive.
    ///
    /// # Errors
    /// On an I/O error, or if the WAL needs the space.
    pub fn merge(mut shards: Vec<Self>, last_index: u64) -> io::Result<Self> {
        if shards.len() == 1 {
            return Ok(shards.remove(0));
        }
        let mut merged = Self::at(shards[0].place.clone())?;
        let read = |shard: Self| rewound(shard.file).map(BufReader::new);
        let states = shards.into_iter().map(read).collect::<io::Result<_>>()?;
        curia_archive::merge::<BufReader<SpoolFile>>(states, last_index, &mut merged)
            .map_err(io::Error::other)?;
        Ok(merged)
    }

    /// Reads an archive to its end, and converts it into the rows of each shard. `unpacked_bytes_max` limits its
    /// rows. Its records are held in memory while they are converted and rehearsed, within `memory_bytes_max`.
    ///
    /// # Errors
    /// If the archive is invalid or too large, or on an I/O error.
    pub fn unpack(
        self,
        unpacked_bytes_max: u64,
        memory_bytes_max: u64,
        target: Target,
    ) -> Result<Staged, ConvertError> {
        let packed = BufReader::with_capacity(FILE_PIECE_BYTES, rewound(self.file)?);
        let spools = (0..target.placement.shards()).map(|_| Self::at(self.place.clone()));
        let (mut spools, mut keys) = (spools.collect::<io::Result<Vec<_>>>()?, 0);
        let each_key = |key: &[u8], row: &[u8]| {
            keys += 1;
            spools[usize::from(target.placement.shard_of(key).0)].take(row)
        };
        let mut charge = Budget::process().charge(Kind::SecondCopy, 0);
        let mut may_hold = |bytes: u64| {
            charge.follow(bytes as usize);
            bytes <= memory_bytes_max
        };
        let mut records = self.place.nameless()?;
        let within = |held: Held| may_hold(held.memory_bytes);
        let (meta, converted) = read_rows(packed, unpacked_bytes_max, |rows| {
            curia_archive::convert_for(rows, each_key, &mut records, within)
        })?;
        let mut records = rewound(records)?;
        let (rehearsal, records_memory_bytes) = rehearse(&mut records, may_hold)?;
        let mut sessions = Bytes::new();
        if target.placement.shards() > 1 && Feature::LiveLocks.is_on(target.feature_level) {
            sessions = rehearsal.session_rows().into();
        }
        let (records_bytes, mut records) = (records.bytes, Some(records));
        let mut shards = Vec::new();
        for spool in spools {
            let (keys_bytes, keys) = (spool.bytes, rewound(spool.file)?);
            // The records go to the first shard, and the terms of the sessions to the others.
            let (rows, bytes): (Box<dyn Read + Send>, _) = match records.take() {
                Some(records) => (Box::new(records.chain(keys)), records_bytes + keys_bytes),
                None => (
                    Box::new(io::Cursor::new(sessions.clone()).chain(keys)),
                    sessions.len() as u64 + keys_bytes,
                ),
            };
            shards.push(rows.take(bytes));
        }
        let logins =
            curia_login::warnings::of_restore(&converted.auth_methods, &converted.binding_rules);
        Ok(Staged {
            last_index: converted.last_index.max(meta.index),
            is_from_consul: converted.is_from_consul,
            meta,
            notes: [converted.notes, logins].concat(),
            routine_notes: converted.routine_notes,
            left_out: converted.left_out,
            tokens: converted.tokens,
            summary: Summary::new(rehearsal.tables(), &target.acl),
            sessions: converted.sessions,
            records_bytes,
            records_memory_bytes,
            keys,
            shards,
        })
    }
}

/// Loads converted records into a state of their own, and rewinds their file. Returns that state and its memory.
fn rehearse(
    records: &mut SpoolFile,
    mut may_hold: impl FnMut(u64) -> bool,
) -> Result<(Rehearsal, u64), ConvertError> {
    let (mut rehearsal, mut bytes) = (Rehearsal::default(), 0);
    loop {
        let piece = read_on(records)?;
        if piece.is_empty() {
            records.file.rewind()?;
            return Ok((rehearsal, bytes));
        }
        bytes = rehearsal.load(&piece).map_err(curia_archive::conflict)?;
        if !may_hold(bytes) {
            return Err(ConvertError::NoMemory);
        }
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.take(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A verified archive that is ready to be proposed.
pub struct Staged {
    /// The archive's metadata.
    pub meta: Meta,
    /// Whether Consul has written it.
    pub is_from_consul: bool,
    /// Warnings about content that is dropped or will not work.
    pub notes: Vec<String>,
    /// Those of them that a migration leaves out, because a Consul without data has them too.
    pub routine_notes: Vec<String>,
    /// Those of them that the caller must accept.
    pub left_out: Vec<String>,
    /// Its ACL tokens.
    pub tokens: Tokens,
    /// What else it is compared with the cluster by.
    pub summary: Summary,
    /// Its sessions that the restore may end.
    pub sessions: GossipSessions,
    /// The index that each shard must exceed after the restore.
    pub last_index: u64,
    /// Length of its converted records.
    pub records_bytes: u64,
    /// The memory that they take in the state.
    pub records_memory_bytes: u64,
    /// Number of its keys.
    pub keys: u64,
    /// The converted rows of each shard.
    shards: Vec<io::Take<Box<dyn Read + Send>>>,
}

impl Staged {
    /// For each shard, the length of the rows that are not read yet.
    pub fn bytes_left(&self) -> Vec<u64> {
        self.shards.iter().map(io::Take::limit).collect()
    }

    /// The next piece of a shard's rows.
    ///
    /// # Errors
    /// On an I/O error.
    pub fn next_piece(&mut self, shard: usize, bytes_max: usize) -> io::Result<Vec<u8>> {
        let rows = &mut self.shards[shard];
        let mut piece = vec![0; rows.limit().min(bytes_max as u64) as usize];
        rows.read_exact(&mut piece)?;
        Ok(piece)
    }
}

/// The next piece of a file; empty at its end.
///
/// # Errors
/// On an I/O error.
pub fn read_on(file: &mut SpoolFile) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(FILE_PIECE_BYTES);
    file.take(FILE_PIECE_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use curia_runtime::{
        affinity,
        executor::{Executor, Options, Placement},
    };

    use super::*;

    /// The worker thread does not inherit the CPU affinity of the executor that starts it. It would run there
    /// at a low priority while other CPUs are idle.
    #[test]
    fn an_archive_is_made_on_any_processor() {
        let given = affinity::given();
        let options = Options {
            placement: Placement::Fixed(given[0]),
            ..Options::default()
        };
        let count = Executor::new(options).expect("an executor").run(async {
            let workshop = ArchiveWorker::open().await.expect("a thread");
            let allowed = workshop.run(|| rustix::thread::sched_getaffinity(None));
            allowed.await.expect("it runs").expect("its own").count()
        });
        assert_eq!(count as usize, given.len());
    }

    fn spool(folder: &tempfile::TempDir, room: fn(&File) -> io::Result<Space>) -> Spool {
        let folder = folder.path().to_owned();
        Spool::at(Place { folder, room }).expect("a file")
    }

    /// An archive leaves free space for the WAL. Without room for its next segment, the leader refuses all
    /// writes.
    #[test]
    fn an_archive_leaves_the_log_its_room() {
        const GIB: u64 = 1 << 30;
        const SCARCE: Space = Space {
            total: 100 * GIB,
            free: GIB + UNASKED_BYTES_MAX - 1,
        };
        fn enough(_: &File) -> io::Result<Space> {
            let free = SCARCE.free + 1;
            Ok(Space { free, ..SCARCE })
        }
        let is_refused = |error: io::Error| error.kind() == io::ErrorKind::StorageFull;
        let folder = tempfile::tempdir().expect("a folder");
        // Incompressible bytes.
        let mut piece = vec![0u8; UNASKED_BYTES_MAX as usize];
        getrandom::fill(&mut piece).expect("random bytes");

        let mut rows = spool(&folder, |_| Ok(SCARCE));
        rows.take(&piece).expect("little is always taken");
        assert!(rows.take(&piece).is_err_and(is_refused));

        let full = || {
            let mut rows = spool(&folder, enough);
            rows.take(&piece).expect("there is room");
            rows.take(&piece).expect("there is room");
            rows
        };
        assert!(full().pack(Meta::default(), 0).is_ok());
        // Space runs low while the rows are written.
        let mut rows = full();
        rows.place.room = |_| Ok(SCARCE);
        assert!(rows.pack(Meta::default(), 0).is_err_and(is_refused));

        let of_small = |free| Space { total: GIB, free }.has(0);
        assert!(of_small(GIB / FREE_DIVISOR) && !of_small(GIB / FREE_DIVISOR - 1));
    }
}
