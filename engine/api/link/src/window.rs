//! The window of a response on a link: the bytes that may arrive before its reader has taken any.
//!
//! HTTP/2 grants the window when a stream opens, and one change can fill those of all waiters at once. So a small memory
//! limit makes it smaller. A window for the whole link would instead let slow readers stall the others.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use curia_budget::HELD_BYTES_MIN;
use curia_config::http_limits::WATCHERS_MAX;

use super::io::STREAM_WINDOW_BYTES;

/// So many full windows would take the whole limit: those of an executor's watches take half of it.
const WINDOWS_PER_LIMIT: u64 = 2 * WATCHERS_MAX as u64;

static WINDOW_BYTES: AtomicU32 = AtomicU32::new(STREAM_WINDOW_BYTES);

/// Fits the links that this process dials from now on to its memory limit.
pub fn fit_response_window(limit_bytes: u64) {
    WINDOW_BYTES.store(window_within(limit_bytes), Relaxed);
}

/// The window of each response, bytes.
pub fn response_window_bytes() -> u32 {
    WINDOW_BYTES.load(Relaxed)
}

fn window_within(limit_bytes: u64) -> u32 {
    (limit_bytes / WINDOWS_PER_LIMIT).clamp(HELD_BYTES_MIN as u64, STREAM_WINDOW_BYTES.into())
        as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_limit_within_bounds() {
        let windows_kib = [64, 128, 512, 2048, 65_536].map(|mib| window_within(mib << 20) >> 10);
        assert_eq!(windows_kib, [16, 16, 64, 256, 256]);
    }
}
