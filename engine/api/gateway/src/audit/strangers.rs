//! The share of the audit log that callers without a valid token may fill, and the count of their further requests.
//!
//! Rotation deletes the oldest events, so whoever may add events without a limit can erase all others. A limit per
//! second would only delay that, and one per address would not hold against many. So the allowance grows only with the
//! log itself.
//!
//! Invariant: apart from the summaries and a first allowance, such callers fill at most a quarter of the log.

use std::{collections::BTreeMap, mem, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    NO_IDENTITY,
    event::{AuditedRequest, Calendar, Event, Protocol, request_json},
    response::Effect,
};

/// The greatest allowance, bytes.
const ALLOWANCE_BYTES_MAX: usize = 4 << 20;
/// The allowance is at most this fraction of one file.
const FILE_DIVISOR: u64 = 16;
/// The allowance grows by this fraction of all that is written.
const GROWTH_DIVISOR: usize = 4;
/// Most addresses that one summary names.
const ADDRESSES_MAX: usize = 8;
/// From the first omitted request to its summary. It doubles with each summary, because those fill the log too.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// After this time without an omitted request, the pause is the shortest again.
const QUIET_TIME: Duration = Duration::from_secs(3600);
/// The status of a summary, which has all fields of a request's end so that readers need no case for it.
const SUMMARY_STATUS: u16 = 429;

/// The allowance of a process. Its times count from the machine's boot.
#[derive(Debug, Default)]
pub(super) struct Strangers {
    bytes_max: usize,
    spent_bytes: usize,
    omitted: Omitted,
    /// When the first of `omitted` has ended.
    first_at: Duration,
    summarised_at: Duration,
    pause: Duration,
    total: u64,
}

/// The requests that were omitted since the last summary.
#[derive(Debug, Default, Serialize)]
pub(super) struct Omitted {
    count: u64,
    /// With those of earlier summaries.
    total: u64,
    by_status: BTreeMap<u16, u64>,
    /// Of the first [`ADDRESSES_MAX`] addresses.
    by_address: BTreeMap<String, u64>,
}

impl Strangers {
    /// Fits the allowance to files that are rotated at this size.
    pub(super) fn fit_to(&mut self, file_bytes_max: Option<u64>) {
        let share = file_bytes_max.map_or(u64::MAX, |bytes| bytes / FILE_DIVISOR);
        self.bytes_max = share.min(ALLOWANCE_BYTES_MAX as u64) as usize;
    }

    /// Notes that the log has grown.
    pub(super) fn earn(&mut self, written_bytes: usize) {
        self.spent_bytes = self
            .spent_bytes
            .saturating_sub(written_bytes / GROWTH_DIVISOR);
    }

    /// Takes `bytes` from the allowance, if it has them.
    pub(super) fn spend(&mut self, bytes: usize) -> bool {
        let fits = self.spent_bytes + bytes <= self.bytes_max;
        if fits {
            self.spent_bytes += bytes;
        }
        fits
    }

    /// Counts a request that is not recorded.
    pub(super) fn omit(&mut self, now: Duration, status: u16, address: &str) {
        if self.omitted.count == 0 {
            self.first_at = now;
            let is_new = now.saturating_sub(self.summarised_at) >= QUIET_TIME;
            let doubled = (2 * self.pause).clamp(PAUSE_MIN, PAUSE_MAX);
            self.pause = if is_new { PAUSE_MIN } else { doubled };
        }
        self.total += 1;
        self.omitted.count += 1;
        self.omitted.total = self.total;
        *self.omitted.by_status.entry(status).or_default() += 1;
        let by_address = &mut self.omitted.by_address;
        if let Some(count) = by_address.get_mut(address) {
            *count += 1;
        } else if by_address.len() < ADDRESSES_MAX {
            by_address.insert(address.to_owned(), 1);
        }
    }

    /// The requests that were omitted since the start.
    pub(super) fn total(&self) -> u64 {
        self.total
    }

    /// Takes the omitted requests, if their summary is due or this is the last chance for it.
    pub(super) fn take_due(&mut self, now: Duration, is_last: bool) -> Option<Omitted> {
        if self.omitted.count == 0 || !is_last && now < self.first_at + self.pause {
            return None;
        }
        self.summarised_at = now;
        Some(mem::take(&mut self.omitted))
    }
}

impl Omitted {
    /// Appends the summary. `time` is since 1970.
    pub(super) fn append_to(&self, id: u128, time: Duration, out: &mut Vec<u8>) {
        let mut field = br#","omitted":"#.to_vec();
        serde_json::to_writer(&mut field, self).expect("plain data into memory");
        let request = AuditedRequest {
            operation: "Omitted",
            ..AuditedRequest::default()
        };
        let event = Event {
            id,
            protocol: Protocol::Summary,
            time: &Calendar::default().format(time),
            auth: NO_IDENTITY,
            request: &request_json(id, &request, ""),
            end: Some((&field, SUMMARY_STATUS, Effect::Read)),
        };
        event.append_to(out);
    }
}

/// The sender in the field `request`, without its port. Requests keep no copy of it, because few are omitted.
pub(super) fn address_in(request: &[u8]) -> &str {
    #[derive(Deserialize)]
    struct Sender<'r> {
        remote_addr: &'r str,
    }
    let address =
        serde_json::from_slice(request).map_or("", |sender: Sender<'_>| sender.remote_addr);
    address.rsplit_once(':').map_or(address, |(ip, _port)| ip)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_allowance_grows_only_with_the_log_and_up_to_its_limit() {
        for (file_bytes_max, bytes) in [(Some(16_000), 1000), (None, ALLOWANCE_BYTES_MAX)] {
            let mut strangers = Strangers::default();
            strangers.fit_to(file_bytes_max);
            strangers.earn(usize::MAX);
            assert!(!strangers.spend(bytes + 1));
            assert!(strangers.spend(bytes));
            strangers.earn(400);
            assert!(!strangers.spend(101));
            assert!(strangers.spend(100));
        }
    }

    #[test]
    fn summaries_become_rarer_until_the_requests_have_stopped() {
        let mut strangers = Strangers::default();
        let mut now = Duration::ZERO;
        let mut pause_after = |quiet: Duration| {
            now += quiet;
            let began = now;
            strangers.omit(now, 403, "");
            while strangers.take_due(now, false).is_none() {
                now += Duration::from_secs(1);
            }
            (now - began).as_secs()
        };
        let pauses = [Duration::ZERO; 12].map(&mut pause_after);
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600]);
        assert_eq!(pause_after(QUIET_TIME - PAUSE_MIN), 600);
        assert_eq!(pause_after(QUIET_TIME), 1);
    }

    #[test]
    fn a_summary_counts_every_request_and_names_addresses_max_senders() {
        let mut strangers = Strangers::default();
        strangers.omit(Duration::ZERO, 500, "earlier");
        strangers.take_due(Duration::ZERO, true).unwrap();
        for host in (0..=ADDRESSES_MAX).chain([0]) {
            let request = AuditedRequest {
                remote_addr: &format!("[::{host}]:7"),
                ..AuditedRequest::default()
            };
            strangers.omit(
                Duration::ZERO,
                403,
                address_in(&request_json(0, &request, "")),
            );
        }
        let mut line = Vec::new();
        let omitted = strangers.take_due(Duration::ZERO, true).unwrap();
        omitted.append_to(1, Duration::ZERO, &mut line);
        let event: Value = serde_json::from_slice(&line).unwrap();
        let omitted = &event["payload"]["omitted"];
        assert_eq!([&omitted["count"], &omitted["total"]], [10, 11]);
        assert_eq!(omitted["by_status"], json!({"403": 10}));
        assert_eq!(omitted["by_address"]["[::0]"], 2);
        assert_eq!(
            omitted["by_address"].as_object().unwrap().len(),
            ADDRESSES_MAX
        );
        assert!(strangers.take_due(Duration::ZERO, true).is_none());
    }
}
