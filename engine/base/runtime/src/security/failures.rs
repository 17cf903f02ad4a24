//! Throttles the log lines about connections that TLS or the cluster key has refused.
//!
//! Each host and cause has its own throttle, so that one noisy host does not hide a misconfigured agent. The
//! number of throttles is bounded, which bounds the lines that any number of hosts can cause.

use std::{
    net::IpAddr,
    sync::{LazyLock, Mutex, PoisonError},
    time::{Duration, Instant},
};

use ahash::AHashMap;

use crate::log_throttle::left_out;

/// Between two lines about the same host and cause.
const PAUSE: Duration = Duration::from_secs(30);
/// Most lines within one [`PAUSE`].
const LINES_MAX: usize = 64;

/// Of incoming connections, and of outgoing ones. All executors share them, so that more executors log no more.
pub(super) static INCOMING: LazyLock<FailureLog> = LazyLock::new(FailureLog::default);
pub(super) static OUTGOING: LazyLock<FailureLog> = LazyLock::new(FailureLog::default);

/// When each host and cause was last logged, and how often it has occurred since.
#[derive(Default)]
pub(super) struct FailureLog(Mutex<AHashMap<(Option<IpAddr>, String), Logged>>);

struct Logged {
    at: Instant,
    left_out: u64,
}

impl FailureLog {
    /// The cause as it is to be logged, or `None` if the line is left out.
    pub(super) fn line(&self, host: Option<IpAddr>, cause: &str, now: Instant) -> Option<String> {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (host, cause.to_owned());
        let is_recent = |it: &Logged| now.saturating_duration_since(it.at) < PAUSE;
        if let Some(last) = logged.get_mut(&key).filter(|last| is_recent(last)) {
            last.left_out += 1;
            return None;
        }
        let others = logged.remove(&key).map_or(0, |last| last.left_out);
        if logged.len() >= LINES_MAX {
            logged.retain(|_, last| is_recent(last));
        }
        if logged.len() >= LINES_MAX {
            return None;
        }
        let first = Logged {
            at: now,
            left_out: 0,
        };
        logged.insert(key, first);
        // A cause may quote the remote side.
        Some(cause.replace(char::is_control, " ") + &left_out(others))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_and_cause_has_one_line_up_to_lines_max() {
        let (log, now) = (FailureLog::default(), Instant::now());
        let host = |last: usize| Some(IpAddr::from([10, 0, 0, last as u8]));
        assert_eq!(log.line(host(0), "a\nb", now).unwrap(), "a b");
        assert_eq!(log.line(host(0), "a\nb", now), None);
        let lines = (0..200).filter_map(|last| log.line(host(last), "c", now));
        assert_eq!(lines.count(), LINES_MAX - 1);
        let later = log.line(host(0), "a\nb", now + PAUSE).unwrap();
        assert_eq!(later, "a b (1 more like it were not logged)");
        assert!(log.line(host(199), "c", now + PAUSE).is_some());
    }
}
