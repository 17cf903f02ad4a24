//! Disk and socket I/O: traits, their implementations on io_uring and epoll, and an in-memory disk.
//!
//! The main parts are blocking file operations ([`Disk`], at startup and on the background threads),
//! durable log writes that complete asynchronously ([`LogOp`] → [`LogDone`]), and buffers for direct I/O
//! ([`AlignedBuf`]). Time is always passed in as nanoseconds. [`Readiness`] polls sockets; the sockets
//! themselves are in `curia-runtime`.
//!
//! Internal to curia: this API may change in any release.

pub mod random;
use std::{fmt, io};

pub mod affinity;
mod aligned;
mod background;
mod dir;
mod epoll;
pub mod event;
mod format_pace;
pub mod large_files;
mod log_ring;
pub mod mem;
pub mod owned_dir;
mod perform;
pub mod private;
mod probe;
mod readiness;
mod replace;
mod ring;
pub mod sector;
pub mod sends;
mod snapshot_dir;
#[cfg(test)]
mod test_rings;
mod unreadable;

pub use aligned::AlignedBuf;
pub use background::{BackgroundDone, BackgroundLane, LANE_OPS_MAX, spawn_thread};
pub use dir::Dir;
use format_pace::{FormatPace, PIECE_BYTES_MAX, Pieces};
pub use log_ring::{Fallbacks, LogRing, RingError, RingOptions};
pub use perform::{perform, publish};
pub use readiness::{Interest, Readiness};
pub use replace::replace_file;
pub use ring::Ring;
pub use sector::SectorKey;
pub use unreadable::{insist, is_unreadable};

/// Direct I/O unit in bytes: offsets, lengths and addresses of log writes are multiples of it.
pub const BLOCK_BYTES: usize = 4096;

/// One directory of files, by name. Blocking: used by recovery before a server serves, by the offline
/// tools, and on the background threads. Production: [`dir::Dir`]; in memory: [`mem::MemDisk`].
pub trait Disk {
    /// Names and lengths of all files, in name order.
    fn list(&self) -> io::Result<Vec<(String, u64)>>;
    /// Reads exactly `buf.len()` bytes at `offset`; `UnexpectedEof` past the end.
    fn read_at(&self, name: &str, offset: u64, buf: &mut [u8]) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`, creating the file if need be. Not yet durable.
    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Makes everything written to the file durable.
    fn sync(&self, name: &str) -> io::Result<()>;
    /// Renames over an existing file and makes the directory durable.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file and makes the directory durable; no error when it does not exist.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Drops what a cache holds of the file and need not write: reads that follow come from the
    /// device. After a flush that failed, the kernel shows pages that it neither has written nor
    /// ever will.
    fn drop_cached(&self, name: &str) -> io::Result<()> {
        let _ = name;
        Ok(())
    }
    /// Makes the directory's entries durable.
    fn sync_dir(&self) -> io::Result<()>;
    /// Length of a file in bytes; `None` when it does not exist.
    fn length(&self, name: &str) -> io::Result<Option<u64>> {
        let files = self.list()?;
        Ok(files
            .into_iter()
            .find(|file| file.0 == name)
            .map(|file| file.1))
    }
}

/// Number of a log segment file, from 1; never used again within a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentNo(pub u64);

impl SegmentNo {
    /// The highest segment number. No log reaches it, and adding one does not overflow.
    pub const MAX: Self = Self(1 << 62);

    /// Name of its file in the log's directory.
    pub fn file_name(self) -> String {
        // By hand, since recovery names each batch's, and a simulated disk each write's.
        let mut name = *b"0000000000000000.segment";
        for (place, digit) in name[..16].iter_mut().rev().enumerate() {
            *digit = b"0123456789abcdef"[(self.0 >> (4 * place)) as usize & 15];
        }
        str::from_utf8(&name).expect("ASCII").to_owned()
    }

    /// The segment that a file of this name is; `None` for any other file.
    pub fn parse(name: &str) -> Option<Self> {
        let digits = name.strip_suffix(".segment")?;
        let no = u64::from_str_radix(digits, 16).ok()?;
        (Self(no) <= Self::MAX && Self(no).file_name() == name).then_some(Self(no))
    }

    /// The segment after this one.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for SegmentNo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Makes segment `segment` exist at full length and durable under its name, blocking. The file of
/// `recycle` becomes it when it has the right length; otherwise a new one is formatted under a
/// temporary name first, so that a crash never leaves half a segment. Returns the bytes written.
///
/// A recycled file keeps its old contents, which batch headers and stamps distinguish from new ones.
///
/// # Errors
/// What the disk reports; running out of space is `StorageFull`. What was written so far is
/// removed again, so that a retry finds the space it needs.
pub fn prepare_segment(
    disk: &dyn Disk,
    segment: SegmentNo,
    recycle: Option<SegmentNo>,
    bytes: u64,
    key: SectorKey,
) -> io::Result<u64> {
    prepare_paced(disk, segment, recycle, bytes, key, &FormatPace::unlimited())
}

fn prepare_paced(
    disk: &dyn Disk,
    segment: SegmentNo,
    recycle: Option<SegmentNo>,
    bytes: u64,
    key: SectorKey,
    pace: &FormatPace,
) -> io::Result<u64> {
    let name = segment.file_name();
    if let Some(freed) = recycle.map(SegmentNo::file_name) {
        if disk.length(&freed)? == Some(bytes) {
            disk.rename(&freed, &name)?;
            return Ok(0);
        }
        disk.remove(&freed)?;
    }
    let temporary = format!("{name}.new");
    let formatted = format_file(disk, &temporary, bytes, key, pace)
        .and_then(|()| disk.sync(&temporary))
        .and_then(|()| disk.rename(&temporary, &name));
    if let Err(error) = formatted {
        // The first error gives the cause; a leftover file is overwritten later.
        let _ = disk.remove(&temporary);
        return Err(error);
    }
    Ok(bytes)
}

fn format_file(
    disk: &dyn Disk,
    name: &str,
    bytes: u64,
    key: SectorKey,
    pace: &FormatPace,
) -> io::Result<()> {
    let mut piece = AlignedBuf::used(PIECE_BYTES_MAX.min(bytes as usize));
    let mut pieces = Pieces::new(pace);
    let mut offset = 0;
    while offset < bytes {
        let length = pieces.next_at(offset).min((bytes - offset) as usize);
        let first = offset / sector::SECTOR_BYTES as u64;
        sector::format_blank(&mut piece[..length], key, first);
        disk.write_at(name, offset, &piece[..length])?;
        offset += length as u64;
    }
    Ok(())
}

/// What the log asks of its device. Every op is answered by exactly one [`LogDone`], in any order.
#[derive(Debug)]
pub enum LogOp {
    /// Writes `buf[..length]` and makes it durable. The buffer comes back in the answer.
    Write {
        /// The segment file.
        segment: SegmentNo,
        /// Where in it; a multiple of [`BLOCK_BYTES`].
        offset: u64,
        /// What; `length` bytes of it, a multiple of [`BLOCK_BYTES`].
        buf: AlignedBuf,
        /// How much of `buf`.
        length: usize,
        /// Returned in the answer.
        token: u64,
    },
    /// Reads `length` bytes into `buf`.
    Read {
        /// The segment file.
        segment: SegmentNo,
        /// Where; a multiple of [`BLOCK_BYTES`].
        offset: u64,
        /// The buffer to read into.
        buf: AlignedBuf,
        /// How much; a multiple of [`BLOCK_BYTES`].
        length: usize,
        /// Returned in the answer.
        token: u64,
    },
    /// On a background thread: makes segment `segment` exist at full length, formatted or recycled from
    /// `recycle`, durable, under its name (see [`prepare_segment`]).
    Prepare {
        /// The segment to be.
        segment: SegmentNo,
        /// A freed segment whose file becomes it.
        recycle: Option<SegmentNo>,
        /// Its length, bytes.
        bytes: u64,
        /// What its blank sectors are formatted with.
        key: SectorKey,
        /// Returned in the answer.
        token: u64,
    },
    /// On a background thread: removes a freed segment that is not needed for recycling.
    Remove {
        /// The freed segment.
        segment: SegmentNo,
        /// Returned in the answer.
        token: u64,
    },
}

/// Answer to a [`LogOp`].
#[derive(Debug)]
pub struct LogDone {
    /// The op's token.
    pub token: u64,
    /// The op's buffer, for reuse; for a read, what was read.
    pub buf: Option<AlignedBuf>,
    /// Whether all of it happened. The device continues a short write, which fails only if it gets no further.
    pub result: io::Result<()>,
    /// Bytes written to format a segment; 0 for one that was recycled, and for other ops.
    pub formatted_bytes: u64,
}

/// Background file work outside the log: snapshots. Run in order, each answered by one [`FileDone`].
#[derive(Debug)]
pub enum FileOp {
    /// Writes bytes into a file, creating it.
    Write {
        /// File name in the data directory's `images` folder.
        name: String,
        /// Where.
        offset: u64,
        /// What.
        bytes: bytes::Bytes,
        /// Returned in the answer.
        token: u64,
    },
    /// Makes `from` durable, renames it to `to`, makes the directory durable.
    Publish {
        /// Temporary name.
        from: String,
        /// Final name.
        to: String,
        /// Returned in the answer.
        token: u64,
    },
    /// Reads a piece.
    Read {
        /// File name.
        name: String,
        /// Where.
        offset: u64,
        /// How much; less is returned at the end of the file.
        length: usize,
        /// Returned in the answer.
        token: u64,
    },
    /// Removes a file.
    Remove {
        /// File name.
        name: String,
        /// Returned in the answer.
        token: u64,
    },
}

/// Answer to a [`FileOp`].
#[derive(Debug)]
pub struct FileDone {
    /// The op's token.
    pub token: u64,
    /// What was read; empty for other ops.
    pub result: io::Result<bytes::Bytes>,
}
