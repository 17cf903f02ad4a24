//! The ring of the ended sessions that one server has recorded, and the merge of several servers' records.
//!
//! The leader of shard 0 records an end with its cause. The leader of each other shard records the keys that it has
//! released for that session. A reader joins them by the session's id.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use curia_collections::ColdSort;
use curia_state::ends::{Cause, SessionEnd};
use serde::{Deserialize, Serialize};

/// The memory of the records from which a server adds no older one to its report, bytes.
pub const REPORT_BYTES_MAX: usize = 128 * 1024;

/// Which records are wanted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lookup {
    /// The newest.
    All,
    /// Those that name this key.
    Key(String),
    /// Those of these sessions, whose ids are in lower case.
    Sessions(BTreeSet<String>),
}

impl Lookup {
    /// The lookup of these sessions.
    pub fn of_sessions<'a>(ids: impl IntoIterator<Item = &'a str>) -> Self {
        Self::Sessions(ids.into_iter().map(str::to_ascii_lowercase).collect())
    }

    fn matches(&self, end: &SessionEnd) -> bool {
        match self {
            Self::All => !end.is_destroy_without_keys(),
            Self::Key(key) => end.keys.contains(key),
            Self::Sessions(ids) if end.id.bytes().any(|it| it.is_ascii_uppercase()) => {
                ids.contains(&end.id.to_ascii_lowercase())
            }
            Self::Sessions(ids) => ids.contains(&end.id),
        }
    }
}

/// An end with its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Recorded {
    /// When the leader applied it, ns since 1970.
    pub time_ns: u64,
    /// What its shard knows.
    pub end: SessionEnd,
}

#[derive(Debug, Default)]
struct Queue {
    /// Oldest first. Boxed, so that spare capacity is small.
    records: VecDeque<Box<Recorded>>,
    bytes: usize,
}

impl Recorded {
    /// Its memory in a queue that is half full.
    fn bytes(&self) -> usize {
        self.end.bytes() + size_of::<u64>() + 2 * size_of::<Box<Self>>()
    }
}

/// The newest records of one server.
#[derive(Debug, Default)]
pub struct Ring {
    ends: Queue,
    /// With several shards: the destroys without keys in shard 0. Most have none elsewhere either, so they must not
    /// displace other ends.
    destroys: Queue,
}

impl Ring {
    /// Adds a record, and drops the oldest of its queue beyond half of `bytes_max`.
    pub fn push(&mut self, record: Recorded, bytes_max: usize) {
        let queue = match record.end.is_destroy_without_keys() {
            true => &mut self.destroys,
            false => &mut self.ends,
        };
        queue.bytes += record.bytes();
        queue.records.push_back(Box::new(record));
        while queue.bytes > bytes_max / 2
            && let Some(oldest) = queue.records.pop_front()
        {
            queue.bytes -= oldest.bytes();
        }
    }

    /// Its memory, bytes.
    pub fn bytes(&self) -> usize {
        self.ends.bytes + self.destroys.bytes
    }

    /// The newest records that match, up to [`REPORT_BYTES_MAX`].
    pub fn find(&self, lookup: &Lookup) -> Vec<Recorded> {
        let queues = [&self.destroys, &self.ends].into_iter();
        let all = queues.flat_map(|queue| queue.records.iter().rev());
        let mut found = Vec::new();
        let mut bytes = 0;
        for record in all.filter(|it| lookup.matches(&it.end)) {
            found.push(Recorded::clone(record));
            bytes += record.bytes();
            if bytes >= REPORT_BYTES_MAX {
                break;
            }
        }
        found
    }
}

/// Whether `part` describes the same end of its session as `whole`. A restored session can end more than once.
fn belongs_to(part: &SessionEnd, whole: &SessionEnd) -> bool {
    match part.cause {
        // Two leaders in a row can apply one entry.
        cause if !part.node.is_empty() => whole.cause == cause && whole.index == part.index,
        Cause::RestoreReleased => matches!(whole.cause, Cause::Restore | Cause::RestoreReleased),
        _ => whole.cause != Cause::RestoreReleased,
    }
}

/// One record for each end, with the keys of all shards and the name of its server, newest first.
pub fn merged(reports: &[(String, Vec<Recorded>)]) -> Vec<(&str, Recorded)> {
    let mut parts = Vec::new();
    for (server, records) in reports {
        parts.extend(records.iter().map(|record| (server.as_str(), record)));
    }
    parts.cold_sort_by_key(|(_, it)| (it.end.node.is_empty(), it.time_ns));
    let mut by_id = BTreeMap::<&str, Vec<(&str, Recorded)>>::new();
    for (server, part) in parts {
        let ends = by_id.entry(&part.end.id).or_default();
        let fitting = ends
            .iter_mut()
            .filter(|(_, it)| belongs_to(&part.end, &it.end));
        match fitting.min_by_key(|(_, it)| it.time_ns.abs_diff(part.time_ns)) {
            Some((_, Recorded { end, .. })) => {
                end.keys.extend_from_slice(&part.end.keys);
                end.keys.cold_sort();
                end.keys.dedup();
                end.more_keys |= part.end.more_keys;
            }
            None => ends.push((server, part.clone())),
        }
    }
    let mut all = Vec::from_iter(by_id.into_values().flatten());
    all.retain(|(_, it)| !it.end.is_destroy_without_keys());
    all.cold_sort_by_key(|(_, it)| std::cmp::Reverse((it.time_ns, it.end.index)));
    all
}

#[cfg(test)]
mod tests {
    use Cause::*;

    use super::*;

    fn record(time_ns: u64, id: &str, node: &str, cause: Cause, keys: &[&str]) -> Recorded {
        let end = SessionEnd {
            id: id.into(),
            node: node.into(),
            cause,
            keys: keys.iter().map(|it| it.to_string()).collect(),
            ..SessionEnd::default()
        };
        Recorded { time_ns, end }
    }

    #[test]
    fn the_ring_and_a_report_keep_the_newest_within_their_bytes() {
        const BYTES_MAX: usize = 1 << 20;
        let mut ring = Ring::default();
        for cause in [Ttl, Destroyed] {
            for at in 0..5000 {
                ring.push(
                    record(at, &format!("{cause:?}{at}"), "n", cause, &[]),
                    BYTES_MAX,
                );
            }
        }
        assert!((BYTES_MAX - 1024..=BYTES_MAX).contains(&ring.bytes()));
        let found = ring.find(&Lookup::of_sessions(["ttl0", "TTL4000"]));
        assert_eq!(found, [record(4000, "Ttl4000", "n", Ttl, &[])]);
        let newest = ring.find(&Lookup::All);
        assert_eq!(newest[0].end.id, "Ttl4999");
        let bytes: usize = newest.iter().map(Recorded::bytes).sum();
        assert!(bytes.abs_diff(REPORT_BYTES_MAX) < 1024, "{bytes}");
    }

    #[test]
    fn the_keys_of_other_shards_join_the_end_that_released_them() {
        let first = vec![
            record(10, "twice", "n", Ttl, &["a"]),
            record(20, "twice", "n", Destroyed, &[]),
            record(31, "restored", "n", Destroyed, &[]),
        ];
        let second = vec![
            record(12, "twice", "n", Ttl, &["a"]),
            record(9, "twice", "", Unknown, &["b"]),
            record(21, "twice", "", Unknown, &["c"]),
            record(30, "restored", "", RestoreReleased, &["d"]),
            record(40, "alone", "", Unknown, &["e"]),
        ];
        let expected = [
            ("s2", record(40, "alone", "", Unknown, &["e"])),
            ("s2", record(30, "restored", "", RestoreReleased, &["d"])),
            ("s1", record(20, "twice", "n", Destroyed, &["c"])),
            ("s1", record(10, "twice", "n", Ttl, &["a", "b"])),
        ];
        assert_eq!(
            merged(&[("s1".into(), first), ("s2".into(), second)]),
            expected
        );
    }
}
