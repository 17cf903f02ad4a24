//! Tracks the segment files of a log, and prepares, recycles and removes them.
//!
//! ```text
//!   free (may be recycled)   live (hold something needed)     prepared (ahead of need)
//!   3.segment 4.segment      5.segment 6.segment 7.segment    8.segment
//!                            oldest              active
//! ```
//!
//! A segment is *prepared* on a background thread before it is needed: its file is formatted (or a freed
//! one is renamed) and is durable under its name before the first batch is written to it. So the disk can
//! run out of space only during preparation, which can wait and be retried.
//!
//! Formatting takes as much of the disk as the writes that follow. A log that is still growing therefore uses
//! pauses to prepare several segments. Between pauses, formatting follows the rate of the writes.
//!
//! Freed files keep their names until they are recycled or removed, always the lowest first and one at a
//! time. The files of a log therefore have contiguous numbers at all times, so a missing number means a
//! lost file and not an interrupted cleanup.

use std::collections::VecDeque;

use curia_io::{LogOp, SectorKey, SegmentNo};

use crate::types::{LogConfig, Space};

/// Most prepared segments. Recovery reads all of them.
const PREPARED_MAX: usize = 5;
/// Further segments are prepared only while the files take less than this fraction of what the disk allows.
const AHEAD_DISK_DIVISOR: u64 = 8;
/// The next segment is formatted this many times as fast as the active one fills.
const FORMAT_RATE_FACTOR: u64 = 2;

/// A segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct File {
    pub no: SegmentNo,
    pub bytes: u64,
    /// False while the segment is gathered for but its file is not prepared yet.
    pub exists: bool,
}

/// Why the last preparation was not made.
#[derive(Debug)]
struct Blocked {
    why: String,
    /// When to try again.
    retry_ns: u64,
    /// Nothing failed: the log is as long as it may be.
    at_bound: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Background {
    Prepare {
        segment: SegmentNo,
        recycle: Option<File>,
        token: u64,
    },
    Remove {
        file: File,
        token: u64,
    },
}

/// The files of one log.
#[derive(Debug)]
pub(crate) struct Segments {
    key: SectorKey,
    free: VecDeque<File>,
    live: VecDeque<File>,
    prepared: VecDeque<File>,
    background: Option<Background>,
    blocked: Option<Blocked>,
    /// When a failed removal is tried again.
    remove_retry_ns: u64,
    /// A segment that was not needed yet could not be prepared. No other is tried.
    ahead_failed: bool,
    /// What the files may take of their disk, bytes.
    pub disk_bytes_max: Option<u64>,
    /// The last segment in which the scrub has found damage; 0 for none.
    pub damaged: SegmentNo,
    pub prepared_total: u64,
    pub recycled_total: u64,
    pub failures_total: u64,
    pub formatted_bytes: u64,
}

impl Segments {
    /// `live` ends with the active segment.
    pub fn new(key: SectorKey, free: Vec<File>, live: Vec<File>, prepared: Vec<File>) -> Self {
        Self {
            key,
            free: free.into(),
            live: live.into(),
            prepared: prepared.into(),
            background: None,
            blocked: None,
            remove_retry_ns: 0,
            ahead_failed: false,
            disk_bytes_max: None,
            damaged: SegmentNo(0),
            prepared_total: 0,
            recycled_total: 0,
            failures_total: 0,
            formatted_bytes: 0,
        }
    }

    /// The segment that batches are gathered for.
    pub fn active(&self) -> File {
        *self.live.back().expect("a log has an active segment")
    }

    /// The first live segment.
    pub fn oldest(&self) -> SegmentNo {
        self.live.front().expect("a log has an active segment").no
    }

    pub fn live_count(&self) -> u64 {
        self.live.len() as u64
    }

    /// Bytes of live segments, from `from` on.
    pub fn live_bytes_from(&self, from: SegmentNo) -> u64 {
        let live = self.live.iter().filter(|file| file.no >= from);
        live.map(|file| file.bytes).sum()
    }

    pub fn disk_bytes(&self) -> u64 {
        let all = self.free.iter().chain(&self.live).chain(&self.prepared);
        all.filter(|file| file.exists).map(|file| file.bytes).sum()
    }

    /// Length of a live segment, bytes; 0 if there is no such segment.
    pub fn live_bytes_of(&self, no: SegmentNo) -> u64 {
        let file = self.live.iter().find(|file| file.no == no);
        file.map_or(0, |file| file.bytes)
    }

    /// Bytes of the live and the prepared segments.
    pub fn needed_bytes(&self) -> u64 {
        let needed = self.live.iter().chain(&self.prepared);
        needed.map(|file| file.bytes).sum()
    }

    /// Bytes from the start of the active segment to the end of the last one that the disk has room for; `None`
    /// if the disk sets no limit.
    pub fn bytes_ahead(&self, config: &LogConfig) -> Option<u64> {
        let left = self.disk_bytes_max?.saturating_sub(self.disk_bytes());
        let more = match (&self.blocked, self.live.len() + self.prepared.len()) {
            (Some(_), _) => 0,
            (None, 1) => (left / config.segment_bytes).max(1),
            (None, _) => left / config.segment_bytes,
        };
        let existing = self.free.iter().chain(&self.prepared);
        let existing: u64 = existing.map(|file| file.bytes).sum();
        Some(self.active().bytes + existing + more * config.segment_bytes)
    }

    /// Whether the disk has no room for the next segment, and an older one could take its place.
    pub fn must_recycle(&self) -> bool {
        self.disk_bytes_max.is_some() && self.blocked.is_some() && self.live.len() > 1
    }

    /// Whether the next segment is being prepared, and neither a failure nor a limit stands in its way.
    pub fn is_preparing(&self, config: &LogConfig) -> bool {
        matches!(self.background, Some(Background::Prepare { .. }))
            && self.blocked.is_none()
            && self.needed_bytes() <= config.log_bytes_max
    }

    /// [`Log::format_due_bytes`](crate::Log::format_due_bytes) while writes go on, and have taken `used` bytes of the active segment.
    pub fn format_due_bytes(&self, config: &LogConfig, used: u64) -> u64 {
        // An unfinished file takes space that the disk's budget misses meanwhile.
        if self.blocked.is_some() || self.bytes_max(config) < config.log_bytes_max {
            return u64::MAX;
        }
        if !self.prepared.is_empty() {
            return 0;
        }
        let active = self.active();
        if !active.exists || FORMAT_RATE_FACTOR * used >= active.bytes {
            return u64::MAX;
        }
        // The active segment may be from a configuration with shorter ones.
        FORMAT_RATE_FACTOR * used * config.segment_bytes.div_ceil(active.bytes)
    }

    /// Whether batches may be written into the segment.
    pub fn is_ready(&self, no: SegmentNo) -> bool {
        let mut files = self.live.iter().rev().chain(&self.prepared);
        files.any(|file| file.no == no && file.exists)
    }

    /// The lowest segment that should be prepared now.
    fn wanted(&self) -> Option<SegmentNo> {
        let rolled = self
            .live
            .iter()
            .find(|file| !file.exists)
            .map(|file| file.no);
        rolled.or_else(|| self.prepared.is_empty().then(|| self.active().no.next()))
    }

    /// The next segment becomes the active one. Its length is the prepared file's, or will be
    /// the configured one.
    pub fn roll(&mut self, config: &LogConfig) -> File {
        let no = self.active().no.next();
        let file = self.prepared.pop_front().unwrap_or(File {
            no,
            bytes: config.segment_bytes,
            exists: false,
        });
        debug_assert_eq!(file.no, no);
        self.live.push_back(file);
        file
    }

    /// Segments below `oldest` are needed no more.
    pub fn free_below(&mut self, oldest: SegmentNo) {
        while self.live.len() > 1 && self.oldest() < oldest {
            let freed = self.live.pop_front().expect("checked");
            self.free.push_back(freed);
            // It can be recycled, whatever stood in the way of a new one.
            self.blocked = None;
        }
    }

    /// Adds what the background thread should do now, at most one op at a time. `urgent`: a batch waits for
    /// the next segment, or entries that are to be relocated do.
    pub fn take_ops(
        &mut self,
        config: &LogConfig,
        now_ns: u64,
        urgent: bool,
        token: &mut u64,
        ops: &mut Vec<LogOp>,
    ) {
        if self.background.is_some() {
            return;
        }
        let removable = self.free.front().filter(|_| now_ns >= self.remove_retry_ns);
        let removable = removable.copied();
        // A damaged file is not recycled.
        let is_damaged = removable.is_some_and(|file| file.no <= self.damaged);
        if let Some(segment) = self.wanted().filter(|_| !is_damaged) {
            self.prepare(segment, config, now_ns, urgent, token, ops);
        } else if let Some(file) = removable
            && (is_damaged
                || self.free.len() > config.free_segments_max
                || self.disk_bytes() > self.bytes_max(config))
        {
            *token += 1;
            self.background = Some(Background::Remove {
                file,
                token: *token,
            });
            ops.push(LogOp::Remove {
                segment: file.no,
                token: *token,
            });
        }
    }

    /// Prepares one more segment during a pause, if the log has yet to grow to the size at which it recycles them.
    pub fn prepare_ahead(&mut self, config: &LogConfig, token: &mut u64, ops: &mut Vec<LogOp>) {
        let (Some(last), Some(disk_bytes_max)) = (self.prepared.back(), self.disk_bytes_max) else {
            return;
        };
        let bytes_max = (disk_bytes_max / AHEAD_DISK_DIVISOR).min(config.log_bytes_max / 2);
        if self.background.is_none()
            && !self.ahead_failed
            && self.free.is_empty()
            && self.prepared.len() < PREPARED_MAX
            && self.live.len() + self.prepared.len() < config.free_segments_max + 2
            && self.disk_bytes() + config.segment_bytes <= bytes_max
        {
            self.begin_preparing(last.no.next(), config, token, ops);
        }
    }

    fn bytes_max(&self, config: &LogConfig) -> u64 {
        (self.disk_bytes_max.unwrap_or(u64::MAX)).min(config.log_bytes_max)
    }

    fn prepare(
        &mut self,
        segment: SegmentNo,
        config: &LogConfig,
        now_ns: u64,
        urgent: bool,
        token: &mut u64,
        ops: &mut Vec<LogOp>,
    ) {
        // A batch that waits for a segment was admitted while there was space, holds a vote, or frees other segments.
        // It gets a segment whatever the log's size; `space` keeps such batches few.
        let waits = |blocked: &Blocked| now_ns < blocked.retry_ns && !(blocked.at_bound && urgent);
        if self.blocked.as_ref().is_some_and(waits) {
            return;
        }
        // Recycling a segment does not grow the log, so it is allowed beyond the limit too.
        let grown = self.disk_bytes() + config.segment_bytes;
        // A log of one segment could never free it.
        if self.free.is_empty() && !urgent && grown > self.bytes_max(config) && self.live.len() > 1
        {
            let why = match grown > config.log_bytes_max {
                true => at_bound(config),
                false => "the disk has no room for another log segment".to_owned(),
            };
            self.blocked = Some(Blocked {
                why,
                retry_ns: now_ns + config.prepare_retry_ns,
                at_bound: true,
            });
            return;
        }
        self.begin_preparing(segment, config, token, ops);
    }

    fn begin_preparing(
        &mut self,
        segment: SegmentNo,
        config: &LogConfig,
        token: &mut u64,
        ops: &mut Vec<LogOp>,
    ) {
        let recycle = self.free.front().copied();
        *token += 1;
        self.background = Some(Background::Prepare {
            segment,
            recycle,
            token: *token,
        });
        ops.push(LogOp::Prepare {
            segment,
            recycle: recycle.map(|file| file.no),
            bytes: config.segment_bytes,
            key: self.key,
            token: *token,
        });
    }

    /// The answer to an op of ours; `false` when the token is not ours.
    pub fn done(
        &mut self,
        config: &LogConfig,
        now_ns: u64,
        token: u64,
        result: &std::io::Result<()>,
        formatted_bytes: u64,
    ) -> bool {
        let ours = match self.background {
            Some(
                Background::Prepare { token: ours, .. } | Background::Remove { token: ours, .. },
            ) => ours,
            None => return false,
        };
        if ours != token {
            return false;
        }
        match (self.background.take().expect("just seen"), result) {
            (
                Background::Prepare {
                    segment, recycle, ..
                },
                Ok(()),
            ) => {
                if recycle.is_some() {
                    self.free.pop_front();
                    self.recycled_total += u64::from(formatted_bytes == 0);
                }
                self.prepared_total += 1;
                self.formatted_bytes += formatted_bytes;
                self.blocked = None;
                // Rolled in the meantime: then it is live already, at this length.
                match self.live.iter_mut().find(|file| file.no == segment) {
                    Some(file) => file.exists = true,
                    None => self.prepared.push_back(File {
                        no: segment,
                        bytes: config.segment_bytes,
                        exists: true,
                    }),
                }
            }
            (Background::Prepare { .. }, Err(_)) if self.wanted().is_none() => {
                self.failures_total += 1;
                self.ahead_failed = true;
            }
            (Background::Prepare { segment, .. }, Err(error)) => {
                self.failures_total += 1;
                let why = format!("cannot prepare {}: {error}", segment.file_name());
                self.blocked = Some(Blocked {
                    why,
                    retry_ns: now_ns + config.prepare_retry_ns,
                    at_bound: false,
                });
            }
            (Background::Remove { .. }, Ok(())) => {
                self.free.pop_front();
                self.blocked = None;
            }
            // It stays in the list and is recycled, or its removal is tried again later.
            (Background::Remove { .. }, Err(_)) => {
                self.remove_retry_ns = now_ns + config.prepare_retry_ns;
            }
        }
        true
    }

    /// When a preparation should be tried again.
    pub fn retry_ns(&self) -> Option<u64> {
        let retry = self.blocked.as_ref().map(|blocked| blocked.retry_ns);
        retry.filter(|_| self.background.is_none() && self.wanted().is_some())
    }

    /// Whether `wanted` bytes are left after the `used` ones of the active segment, or the next one is there.
    pub fn has_room(&self, used: u64, wanted: u64) -> bool {
        let active = self.active();
        !self.prepared.is_empty() || (active.exists && used + wanted <= active.bytes)
    }

    /// Whether entries may be appended, with `used` bytes of the active segment taken.
    pub fn space(&self, config: &LogConfig, used: u64) -> Space {
        if self.needed_bytes() > config.log_bytes_max {
            let why = at_bound(config);
            return Space::Full { why };
        }
        if self.has_room(used, config.reserve_bytes()) {
            return Space::Ok;
        }
        // Also before the preparation has failed: what is accepted now might wait for it for ever.
        let why = match &self.blocked {
            Some(blocked) => blocked.why.clone(),
            None => "the next log segment is still being prepared".to_owned(),
        };
        Space::Full { why }
    }
}

fn at_bound(config: &LogConfig) -> String {
    format!(
        "the log has reached log_bytes_max ({} bytes); waiting for a snapshot to free segments",
        config.log_bytes_max
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LogIdentity;

    /// A batch that must be written may take the log one segment over its limit. When a snapshot then frees
    /// segments, they are recycled although the log is over its limit; otherwise the server would accept no
    /// writes until a restart.
    #[test]
    fn a_log_over_its_bound_recycles_what_was_freed() {
        let config = LogConfig {
            log_bytes_max: 4 * LogConfig::default().segment_bytes,
            ..LogConfig::default()
        };
        let file = |no| File {
            no: SegmentNo(no),
            bytes: config.segment_bytes,
            exists: true,
        };
        let key = LogIdentity { log_id: 1, salt: 1 }.key();
        let live = (1..=5).map(file).collect();
        let mut segments = Segments::new(key, Vec::new(), live, Vec::new());
        let (mut token, mut ops) = (0, Vec::new());
        segments.take_ops(&config, 0, false, &mut token, &mut ops);
        assert!(ops.is_empty(), "it is full: {ops:?}");
        segments.free_below(SegmentNo(5));
        segments.take_ops(&config, 0, false, &mut token, &mut ops);
        let recycled = ops.iter().any(|op| match op {
            LogOp::Prepare { recycle, .. } => *recycle == Some(SegmentNo(1)),
            _ => false,
        });
        assert!(recycled, "{ops:?}");
        assert!(segments.done(&config, 0, token, &Ok(()), 0));
        ops.clear();
        segments.take_ops(&config, 0, false, &mut token, &mut ops);
        let removed = ops.iter().any(|op| matches!(op, LogOp::Remove { .. }));
        assert!(removed, "and gets back below its bound: {ops:?}");
    }
}
