//! Reads segments sequentially in bounded memory.
//!
//! Segments are read through one window that slides forward. What cannot be read (a read error, a file
//! that is too short) is filled with a pattern that fails every check: a sector that is still unreadable
//! on a retry is treated exactly like a damaged one. Other failures (no permission, no file descriptor)
//! say nothing about the data and are returned as errors.

use std::collections::BTreeMap;

use curia_collections::Collect;
use curia_fault::mutant;
use curia_io::{
    AlignedBuf, BLOCK_BYTES, Disk, SectorKey, SegmentNo, insist, is_unreadable, sector,
    sector::{SECTOR_BYTES, Stamp, Verified},
};

use crate::{
    LogError,
    format::{BatchHeader, LSN_MAX, Place, STARTS_MAX},
};

/// How much is read at a time, bytes; a longer batch is read whole.
const WINDOW_BYTES: u64 = 2 * 1024 * 1024;
/// How much is read of a segment at first, bytes, and then twice as much each time: the last one may hold little.
const FIRST_BYTES: usize = 64 * 1024;
const UNREADABLE: u8 = 0xA5;

/// The segment files of a log, readable at any place.
pub(crate) struct Scan<'a> {
    disk: &'a dyn Disk,
    pub key: SectorKey,
    /// Existing segment files and their lengths.
    pub files: BTreeMap<SegmentNo, u64>,
    window: AlignedBuf,
    /// How much is read at a time, bytes.
    ahead: usize,
    reads_on: bool,
    start: Place,
    filled: usize,
    pub bytes_read: u64,
}

impl<'a> Scan<'a> {
    /// For looking at blocks here and there; see [`read_on`](Self::read_on).
    pub fn new(disk: &'a dyn Disk, key: SectorKey) -> Result<Self, LogError> {
        let files = disk
            .list()
            .map_err(LogError::io("list", "the log directory"))?;
        let segments = files
            .into_iter()
            .filter_map(|(name, length)| Some((SegmentNo::parse(&name)?, length)));
        let files = segments.collect_map();
        for segment in files.keys() {
            let name = segment.file_name();
            disk.drop_cached(&name)
                .map_err(LogError::io("drop the cached pages of", name))?;
        }
        let longest = files.values().copied().max().unwrap_or(0);
        Ok(Self {
            disk,
            key,
            files,
            ahead: BLOCK_BYTES,
            reads_on: false,
            window: AlignedBuf::used(longest.min(WINDOW_BYTES) as usize),
            start: Place::default(),
            filled: 0,
            bytes_read: 0,
        })
    }

    /// From now on what is read is read from end to end.
    pub fn read_on(&mut self) {
        self.reads_on = true;
    }

    /// Whether the file has a block at this place.
    pub fn has(&self, place: Place, bytes: u64) -> bool {
        let length = self.files.get(&place.segment);
        length.is_some_and(|length| place.offset + bytes <= *length)
    }

    /// `bytes` bytes from `place` on, whole blocks; what cannot be read does not verify.
    pub fn read(&mut self, place: Place, bytes: usize) -> Result<&[u8], LogError> {
        let held = place.segment == self.start.segment
            && place.offset >= self.start.offset
            && place.offset + bytes as u64 <= self.start.offset + self.filled as u64;
        if !held {
            self.load(place, bytes)?;
        }
        let at = (place.offset - self.start.offset) as usize;
        Ok(&self.window[at..at + bytes])
    }

    /// The `no`-th sector from `place` on; `None` when it is damaged, or has a stamp that no log
    /// comes to.
    pub fn sector(&mut self, place: Place, no: usize) -> Result<Option<Verified>, LogError> {
        let at = no * SECTOR_BYTES / BLOCK_BYTES * BLOCK_BYTES;
        let block = Place {
            segment: place.segment,
            offset: place.offset + at as u64,
        };
        let key = self.key;
        let within = no * SECTOR_BYTES - at;
        let bytes = &self.read(block, BLOCK_BYTES)?[within..within + SECTOR_BYTES];
        let no = (block.offset + within as u64) / SECTOR_BYTES as u64;
        let mut sector = sector::verify(bytes, key, no);
        if mutant!(ForgedBatchBelieved)
            && let (Some(sector), Ok(header)) = (&mut sector, BatchHeader::decode(bytes))
        {
            (sector.stamp, sector.head) = (header.stamp, true);
        }
        Ok(sector
            .filter(|sector| sector.stamp.lsn <= LSN_MAX && sector.stamp.incarnation <= STARTS_MAX))
    }

    fn load(&mut self, place: Place, bytes: usize) -> Result<(), LogError> {
        if bytes > self.window.len() {
            self.window = AlignedBuf::used(bytes);
        }
        if self.reads_on {
            let goes_on = self.filled > 0 && place.segment == self.start.segment;
            let ahead = if goes_on { 2 * self.ahead } else { FIRST_BYTES };
            self.ahead = ahead.min(self.window.len());
        }
        let length = self.files.get(&place.segment).copied().unwrap_or(0);
        let there = length
            .saturating_sub(place.offset)
            .min(self.ahead.max(bytes) as u64) as usize;
        let there = there / BLOCK_BYTES * BLOCK_BYTES;
        self.start = place;
        self.filled = there.max(bytes);
        self.window[there..self.filled.max(there)].fill(UNREADABLE);
        self.bytes_read += there as u64;
        let name = place.segment.file_name();
        match self
            .disk
            .read_at(&name, place.offset, &mut self.window[..there])
        {
            Ok(()) => Ok(()),
            Err(error) if is_unreadable(&error) => self.load_blocks(&name, place.offset, there),
            Err(error) => {
                self.filled = 0;
                Err(LogError::io("read", name)(error))
            }
        }
    }

    /// Block by block, so that one bad block does not hide its neighbours.
    fn load_blocks(&mut self, name: &str, offset: u64, there: usize) -> Result<(), LogError> {
        for (no, block) in self.window[..there].chunks_mut(BLOCK_BYTES).enumerate() {
            let offset = offset + (no * BLOCK_BYTES) as u64;
            match insist(|| self.disk.read_at(name, offset, block)) {
                Ok(()) => {}
                Err(error) if is_unreadable(&error) => block.fill(UNREADABLE),
                Err(error) => return Err(LogError::io("read", name)(error)),
            }
        }
        Ok(())
    }
}

/// Whether a sector was written after the last accepted batch.
pub(crate) fn is_newer(sector: Option<Verified>, last: Stamp) -> bool {
    sector.is_some_and(|sector| sector.stamp > last)
}
