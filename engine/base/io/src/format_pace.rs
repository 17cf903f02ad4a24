//! Paces the formatting of a segment, so that commits do not queue behind it on the disk.
//!
//! The log says how much of the segment is due. The formatting thread polls that number, so the executor makes no
//! system call for it. It polls about as often as pieces become due, because a wake-up costs as much as a piece. A thread
//! that has fallen behind takes longer pieces.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

/// The shortest and the longest write, bytes.
const PIECE_BYTES_MIN: usize = 64 << 10;
pub(crate) const PIECE_BYTES_MAX: usize = 1 << 20;

/// The shortest and the longest pause between two polls.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(16);
/// The wait after which a piece is written although none is due: a minimum rate of about 2 MB a second.
const WAIT_MAX: Duration = Duration::from_millis(32);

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
}

/// Follows a [`FormatPace`] for one segment.
pub(crate) struct Pieces<'p> {
    pace: &'p FormatPace,
    pause: Duration,
}

impl<'p> Pieces<'p> {
    pub(crate) fn new(pace: &'p FormatPace) -> Self {
        let pause = PAUSE_MIN;
        Self { pace, pause }
    }

    /// Waits until the piece at `offset` may be written, and returns its length.
    pub(crate) fn next_at(&mut self, offset: u64) -> usize {
        self.next_with(offset, thread::sleep)
    }

    fn next_with(&mut self, offset: u64, mut sleep: impl FnMut(Duration)) -> usize {
        let mut waited = Duration::ZERO;
        while waited < WAIT_MAX {
            let due = self.pace.due_bytes.load(Ordering::Relaxed);
            let behind = due.saturating_sub(offset).min(PIECE_BYTES_MAX as u64) as usize;
            if behind >= PIECE_BYTES_MIN {
                let pieces = behind / PIECE_BYTES_MIN;
                if pieces > 2 {
                    self.pause = (self.pause / pieces as u32).max(PAUSE_MIN);
                }
                return pieces * PIECE_BYTES_MIN;
            }
            if !waited.is_zero() {
                self.pause = (2 * self.pause).min(PAUSE_MAX);
            }
            sleep(self.pause);
            waited += self.pause;
        }
        PIECE_BYTES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFSET: u64 = 8 << 20;

    /// The polls and the longest piece of 100, while so many bytes become due in each millisecond.
    fn follow(pieces: &mut Pieces<'_>, bytes_per_ms: u64) -> (usize, usize) {
        let pace = pieces.pace;
        let mut due = OFFSET;
        let mut offset = OFFSET;
        let mut polls = 0;
        let mut longest = 0;
        pace.set_due(due);
        for _ in 0..100 {
            let length = pieces.next_with(offset, |pause| {
                polls += 1;
                due += bytes_per_ms * pause.as_micros() as u64 / 1000;
                pace.set_due(due);
            });
            offset += length as u64;
            longest = longest.max(length);
        }
        (polls, longest)
    }

    #[test]
    fn what_is_due_is_written_at_once_up_to_piece_bytes_max() {
        let pace = FormatPace::unlimited();
        let piece = || Pieces::new(&pace).next_with(OFFSET, |_| panic!("it has paused"));
        assert_eq!(piece(), PIECE_BYTES_MAX);
        pace.set_due(OFFSET + 3 * PIECE_BYTES_MIN as u64 - 1);
        assert_eq!(piece(), 2 * PIECE_BYTES_MIN);
    }

    #[test]
    fn a_wait_ends_after_wait_max_or_when_a_piece_is_due() {
        let pace = FormatPace::unlimited();
        let mut pieces = Pieces::new(&pace);
        pace.set_due(0);
        let mut waited = Duration::ZERO;
        let piece = pieces.next_with(OFFSET, |pause| waited += pause);
        assert_eq!(piece, PIECE_BYTES_MIN);
        assert!((WAIT_MAX..WAIT_MAX + PAUSE_MAX).contains(&waited));
        let piece = pieces.next_with(OFFSET, |_| pace.set_due(u64::MAX));
        assert_eq!(piece, PIECE_BYTES_MAX);
    }

    #[test]
    fn a_piece_takes_few_polls_at_any_rate() {
        let pace = FormatPace::unlimited();
        for bytes_per_ms in [0, 1 << 10, 8 << 10, 30 << 10, 128 << 10] {
            let (polls, longest) = follow(&mut Pieces::new(&pace), bytes_per_ms);
            assert!(polls <= 210, "{polls} polls at {bytes_per_ms} bytes per ms");
            assert!(longest <= 2 * PIECE_BYTES_MIN, "{longest} bytes");
        }
    }

    #[test]
    fn pieces_become_short_again_when_writes_resume() {
        let pace = FormatPace::unlimited();
        let mut pieces = Pieces::new(&pace);
        follow(&mut pieces, 0);
        assert_eq!(pieces.pause, PAUSE_MAX);
        follow(&mut pieces, 128 << 10);
        assert_eq!(pieces.pause, PAUSE_MIN);
    }
}
