//! Paces the formatting of a segment, so that commits do not queue behind it on the disk.
//!
//! The log says how much of the segment is due. The formatting thread polls that number, so the executor makes no
//! system call for it. A thread that has fallen behind takes longer pieces.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

/// The shortest and the longest write, bytes.
const PIECE_BYTES_MIN: usize = 64 << 10;
pub(crate) const PIECE_BYTES_MAX: usize = 1 << 20;

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Polls after which a piece is written although none is due: a minimum rate of about 2 MB a second.
const POLLS_MAX: u32 = 32;

/// The bytes of a segment that should be formatted by now.
#[derive(Debug)]
pub(crate) struct FormatPace {
    due_bytes: AtomicU64,
}

impl FormatPace {
    /// Everything is due at once.
    pub(crate) fn unlimited() -> Self {
        Self {
            due_bytes: AtomicU64::new(u64::MAX),
        }
    }

    pub(crate) fn set_due(&self, bytes: u64) {
        self.due_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Waits until the piece at `offset` may be written, and returns its length.
    pub(crate) fn next_piece(&self, offset: u64) -> usize {
        self.next_piece_with(offset, || thread::sleep(POLL_INTERVAL))
    }

    fn next_piece_with(&self, offset: u64, mut pause: impl FnMut()) -> usize {
        for _ in 0..POLLS_MAX {
            let due = self.due_bytes.load(Ordering::Relaxed);
            let behind = due.saturating_sub(offset).min(PIECE_BYTES_MAX as u64) as usize;
            if behind >= PIECE_BYTES_MIN {
                return behind - behind % PIECE_BYTES_MIN;
            }
            pause();
        }
        PIECE_BYTES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFSET: u64 = 8 << 20;

    #[test]
    fn what_is_due_is_written_at_once_up_to_piece_bytes_max() {
        let pace = FormatPace::unlimited();
        let piece = || pace.next_piece_with(OFFSET, || panic!("it has paused"));
        assert_eq!(piece(), PIECE_BYTES_MAX);
        pace.set_due(OFFSET + 3 * PIECE_BYTES_MIN as u64 - 1);
        assert_eq!(piece(), 2 * PIECE_BYTES_MIN);
    }

    #[test]
    fn a_wait_ends_after_polls_max_or_when_a_piece_is_due() {
        let pace = FormatPace::unlimited();
        pace.set_due(0);
        let mut polls = 0;
        assert_eq!(pace.next_piece_with(OFFSET, || polls += 1), PIECE_BYTES_MIN);
        assert_eq!(polls, POLLS_MAX);
        let piece = pace.next_piece_with(OFFSET, || pace.set_due(u64::MAX));
        assert_eq!(piece, PIECE_BYTES_MAX);
    }
}
