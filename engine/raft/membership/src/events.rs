//! The cluster's recent events, as one server has recorded them.
//!
//! Events stay out of Raft, because they matter most while nothing commits. The server that acts records an event,
//! and a reader merges the lists of all servers.
//!
//! Invariant: an event displaces only older ones of its own kind, and one about a client agent none about a server.

use curia_collections::ColdSort;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::status::{FAILOVERS_MAX, FAILOVERS_WINDOW};

/// Most events that a server keeps of one kind, and as many again about client agents.
pub const EVENTS_PER_KIND_MAX: usize = 128;
/// An equal event within this time of the last one is counted as its repeat, ns.
pub const REPEAT_NS_MAX: u64 = 3600 * 1_000_000_000;
/// Most events of one kind that name a client agent within [`BURST_NS`]. One event counts all further ones.
pub const BURST_EVENTS_MAX: usize = 20;
/// See [`BURST_EVENTS_MAX`], ns.
pub const BURST_NS: u64 = 600 * 1_000_000_000;
/// Longest name of a client agent that an event holds, bytes. Others are only counted.
pub const CLIENT_NAME_BYTES_MAX: usize = wire::limits::NAME_BYTES_MAX;
/// Most recursive deletes that a server keeps of one token at one address. Further ones displace only these.
pub const DELETES_PER_AUTHOR_MAX: usize = 32;
/// Most of a deleted prefix that an event holds, bytes.
pub const PREFIX_BYTES_MAX: usize = 512;

/// The file in a server's data directory with its [`EventLog`].
pub const EVENTS_FILE: &str = "events.json";

const FORMAT_VERSION: u32 = 1;

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// A server was elected, or gave up its leadership.
    Election,
    /// A server has lost the quorum of voters, or has it again.
    Quorum,
    /// A server or client agent has joined.
    Join,
    /// A server or client agent has left, or was removed.
    Leave,
    /// A server or client agent does not respond.
    NodeFailed,
    /// It responds again.
    NodeRecovered,
    /// A snapshot archive was restored.
    Restore,
    /// A client has deleted the keys under a prefix.
    DeleteTree,
    /// The feature level has risen.
    FeatureLevel,
    /// Writes were refused for lack of disk space or memory.
    Refusal,
}

/// Something that has happened, one or more times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Occurrence {
    /// What it is about.
    pub kind: EventKind,
    /// The node that it concerns; empty for none.
    pub node: String,
    /// Whether it concerns client agents.
    pub is_client: bool,
    /// For the operator. Only occurrences with the same text are repeats, so it holds no measurement.
    pub message: String,
    /// How often it has happened.
    pub count: u64,
    /// Of a recursive delete. It is apart from the message, so that ACLs can filter it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<DeletedPrefix>,
    /// Whether it is an unplanned election of shard 0. The log keeps the times of these apart from the events.
    #[serde(skip)]
    pub is_failover: bool,
}

/// The prefix and the author of a recursive delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DeletedPrefix {
    /// Up to [`PREFIX_BYTES_MAX`] of the prefix.
    pub prefix: String,
    /// Whether the prefix was longer.
    pub prefix_truncated: bool,
    /// The token; empty with ACLs off.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// The client's IP address, or that of its client agent; empty on a Unix socket.
    pub address: String,
}

impl DeletedPrefix {
    /// One without a token.
    pub fn new(prefix: &[u8], address: Option<String>) -> Self {
        let prefix = String::from_utf8_lossy(prefix);
        Self {
            prefix: prefix[..prefix.floor_char_boundary(PREFIX_BYTES_MAX)].to_owned(),
            prefix_truncated: prefix.len() > PREFIX_BYTES_MAX,
            accessor_id: String::new(),
            address: address.unwrap_or_default(),
        }
    }
}

impl Occurrence {
    /// One that concerns the whole cluster.
    pub fn of_cluster(kind: EventKind, message: String) -> Self {
        Self {
            kind,
            node: String::new(),
            is_client: false,
            message,
            count: 1,
            deleted: None,
            is_failover: false,
        }
    }

    /// One that concerns a server. `what` continues a sentence about it.
    pub fn of_server(kind: EventKind, name: &str, what: &str) -> Self {
        Self {
            node: name.to_owned(),
            ..Self::of_cluster(kind, format!("Server {name} {what}"))
        }
    }

    /// One that concerns a client agent. `what` continues a sentence about it.
    pub fn of_client(kind: EventKind, name: &str, what: &str) -> Self {
        Self {
            node: name.to_owned(),
            is_client: true,
            ..Self::of_cluster(kind, format!("Client agent {name} {what}"))
        }
    }

    /// The removal of a client agent by an operator.
    pub fn force_left(name: &str) -> Self {
        Self::of_client(EventKind::Leave, name, "was removed by force-leave")
    }

    /// A recursive delete, whose outcome may be unknown.
    pub fn of_deletion(deleted: DeletedPrefix, is_certain: bool) -> Self {
        let what = match is_certain {
            true => "was deleted",
            false => "may have been deleted",
        };
        Self {
            deleted: Some(deleted),
            ..Self::of_cluster(EventKind::DeleteTree, what.to_owned())
        }
    }

    /// The message, completed by the prefix and the author of a recursive delete.
    pub fn text(&self) -> String {
        let Some(deleted) = &self.deleted else {
            return self.message.clone();
        };
        let rest = if deleted.prefix_truncated { "..." } else { "" };
        let mut text = format!("Prefix {:?}{rest} {}", deleted.prefix, self.message);
        for (words, value) in [
            (" by token ", &deleted.accessor_id),
            (" from ", &deleted.address),
        ] {
            if !value.is_empty() {
                text.extend([words, value]);
            }
        }
        text
    }

    fn author(&self) -> Option<(&str, &str)> {
        let deleted = self.deleted.as_ref()?;
        Some((&deleted.accessor_id, &deleted.address))
    }

    fn is_like(&self, other: &Self) -> bool {
        (self.kind, self.is_client) == (other.kind, other.is_client)
    }

    /// The same for a client agent that is only counted.
    fn unnamed(self) -> Self {
        let what = match self.kind {
            EventKind::Join => "joined",
            EventKind::Leave => "left or were removed",
            EventKind::NodeFailed => "failed",
            _ => "recovered",
        };
        Self {
            node: String::new(),
            message: format!("Further client agents {what}"),
            ..self
        }
    }
}

/// An occurrence and its repeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterEvent {
    /// When it first happened, ns since 1970.
    pub first_ns: u64,
    /// When it last happened, ns since 1970.
    pub last_ns: u64,
    /// What has happened.
    pub what: Occurrence,
}

/// The events of one server. Its JSON is the file in the data directory, and the answer to another server:
///
/// ```text
/// {"Version":1,"Events":[{"FirstNs":…,"LastNs":…,"What":{"Kind":"join","Node":…,"IsClient":…,"Message":…,"Count":…}}]}
/// ```
///
/// After an unplanned election it also has `"FailoversNs":[…]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Encoded<Vec<Value>>")]
pub struct EventLog {
    /// In the order of their last occurrences.
    events: Vec<ClusterEvent>,
    /// The last unplanned elections that this server has won, newest first, ns since 1970.
    failovers_ns: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Encoded<E> {
    version: u32,
    events: E,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failovers_ns: Vec<u64>,
}

impl EventLog {
    /// Whether an agent other than the server `own` has led, joined, left, failed or recovered.
    pub fn knows_agents_beside(&self, own: &str) -> bool {
        use EventKind::{Election, Join, Leave, NodeFailed, NodeRecovered};
        self.events.iter().any(|ClusterEvent { what, .. }| {
            matches!(
                what.kind,
                Election | Join | Leave | NodeFailed | NodeRecovered
            ) && (what.is_client || (what.node != own && !what.node.is_empty()))
        })
    }

    /// Records an occurrence at `now_ns` since 1970.
    pub fn record(&mut self, now_ns: u64, mut what: Occurrence) {
        if std::mem::take(&mut what.is_failover) {
            self.failovers_ns.truncate(FAILOVERS_MAX);
            self.failovers_ns.insert(0, now_ns);
        }
        let is_burst = |it: &&ClusterEvent| {
            it.what.is_like(&what) && now_ns < it.first_ns.saturating_add(BURST_NS)
        };
        if what.is_client
            && self.repeated(now_ns, &what).is_none()
            && (what.node.len() > CLIENT_NAME_BYTES_MAX
                || self.events.iter().filter(is_burst).count() >= BURST_EVENTS_MAX)
        {
            what = what.unnamed();
        }
        let mut first_ns = now_ns;
        let mut alike = (0..self.events.len()).filter(|at| self.events[*at].what.is_like(&what));
        if let Some(at) = self.repeated(now_ns, &what) {
            let earlier = self.events.remove(at);
            first_ns = earlier.first_ns.min(now_ns);
            what.count = what.count.saturating_add(earlier.what.count);
        } else if let Some(oldest) = self.displaced_of_author(&what) {
            self.events.remove(oldest);
        } else if let Some(oldest) = alike.next()
            && 1 + alike.count() >= EVENTS_PER_KIND_MAX
        {
            self.events.remove(oldest);
        }
        self.events.push(ClusterEvent {
            first_ns,
            last_ns: now_ns,
            what,
        });
    }

    /// The unplanned elections within [`FAILOVERS_WINDOW`], up to one more than [`FAILOVERS_MAX`].
    pub fn recent_failovers(&self, now_ns: u64) -> usize {
        let is_recent = |ns: &&u64| u128::from(now_ns.abs_diff(**ns)) < FAILOVERS_WINDOW.as_nanos();
        self.failovers_ns.iter().filter(is_recent).count()
    }

    /// The position of the oldest event with the author of `what`, if that author may have no further one.
    fn displaced_of_author(&self, what: &Occurrence) -> Option<usize> {
        let author = Some(what.author()?);
        let mut own = (0..self.events.len()).filter(|at| self.events[*at].what.author() == author);
        own.nth_back(DELETES_PER_AUTHOR_MAX - 1)
    }

    /// The position of the event that `what` repeats.
    fn repeated(&self, now_ns: u64, what: &Occurrence) -> Option<usize> {
        self.events.iter().rposition(|it| {
            it.what.is_like(what)
                && it.what.message == what.message
                && it.what.deleted == what.deleted
                && now_ns.abs_diff(it.last_ns) <= REPEAT_NS_MAX
        })
    }

    /// Encodes the log.
    pub fn encode(&self) -> Vec<u8> {
        let encoded = Encoded {
            version: FORMAT_VERSION,
            events: &self.events,
            failovers_ns: self.failovers_ns.clone(),
        };
        serde_json::to_vec(&encoded).expect("events are plain data")
    }

    /// Decodes a log.
    pub fn decode(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }
}

/// A stored log has this format, which is not ours.
#[derive(Debug, thiserror::Error)]
#[error("its version {0} is unknown")]
pub struct UnknownVersion(u32);

/// Events that this build does not understand, such as those of a later release, are left out.
impl TryFrom<Encoded<Vec<Value>>> for EventLog {
    type Error = UnknownVersion;

    fn try_from(encoded: Encoded<Vec<Value>>) -> Result<Self, UnknownVersion> {
        if encoded.version != FORMAT_VERSION {
            return Err(UnknownVersion(encoded.version));
        }
        let events = encoded.events.into_iter();
        let events = events.filter_map(|it| serde_json::from_value(it).ok());
        Ok(Self {
            events: events.collect(),
            failovers_ns: encoded.failovers_ns,
        })
    }
}

/// The events of several servers, each with the name of its server, newest first.
pub fn merged(logs: Vec<(String, EventLog)>) -> Vec<(String, ClusterEvent)> {
    let mut all = Vec::new();
    for (server, log) in logs {
        all.extend((log.events.into_iter().rev()).map(|event| (server.clone(), event)));
    }
    all.cold_sort_by_key(|(_, event)| std::cmp::Reverse(event.last_ns));
    all
}

#[cfg(test)]
mod tests {
    use EventKind::*;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn failed(client: &str) -> Occurrence {
        Occurrence::of_client(NodeFailed, client, "failed")
    }

    fn election(text: &str) -> Occurrence {
        Occurrence::of_cluster(Election, text.to_owned())
    }

    fn shown(log: &EventLog) -> Vec<(&str, u64, u64, u64)> {
        let events = log.events.iter();
        (events.map(|it| (&*it.what.message, it.what.count, it.first_ns, it.last_ns))).collect()
    }

    #[test]
    fn repeats_are_counted_until_a_pause_of_repeat_ns_max() {
        let mut log = EventLog::default();
        let (again, later) = (1 + REPEAT_NS_MAX, 2 + 2 * REPEAT_NS_MAX);
        for (at, text) in [(1, "a"), (2, "b"), (again, "a"), (later, "a")] {
            log.record(at, election(text));
        }
        let expected = [("b", 1, 2, 2), ("a", 2, 1, again), ("a", 1, later, later)];
        assert_eq!(shown(&log), expected);
    }

    #[test]
    fn a_mass_failure_is_counted_and_displaces_nothing() {
        let mut log = EventLog::default();
        log.record(0, election("a"));
        log.record(0, failed("earlier"));
        for node in 0..1000 {
            log.record(BURST_NS + node, failed(&format!("n{node}")));
        }
        let at = BURST_NS + SECOND;
        log.record(at, Occurrence::of_server(NodeFailed, "s1", "failed"));
        log.record(at, failed("n0"));
        let shown = shown(&log);
        assert_eq!(shown.len(), 4 + BURST_EVENTS_MAX);
        assert_eq!(
            (shown[0].0, shown[1].0),
            ("a", "Client agent earlier failed")
        );
        let named = BURST_EVENTS_MAX as u64;
        let expected = [
            (
                "Further client agents failed",
                1000 - named,
                BURST_NS + named,
                BURST_NS + 999,
            ),
            ("Server s1 failed", 1, at, at),
            ("Client agent n0 failed", 2, BURST_NS, at),
        ];
        assert_eq!(shown[shown.len() - 3..], expected);
    }

    #[test]
    fn a_kind_keeps_events_per_kind_max_and_clients_displace_no_server() {
        let mut log = EventLog::default();
        log.record(0, Occurrence::of_server(NodeFailed, "s1", "failed"));
        for node in 0..=EVENTS_PER_KIND_MAX as u64 {
            log.record(node * BURST_NS, failed(&format!("n{node}")));
        }
        let nodes: Vec<_> = log.events.iter().map(|it| &*it.what.node).collect();
        assert_eq!(nodes.len(), 1 + EVENTS_PER_KIND_MAX);
        assert_eq!(nodes[..2], ["s1", "n1"]);
    }

    #[test]
    fn an_author_of_many_deletes_displaces_only_its_own() {
        let deletion = |prefix: &str, host: u8| {
            let address = Some(format!("10.0.0.{host}"));
            Occurrence::of_deletion(DeletedPrefix::new(prefix.as_bytes(), address), true)
        };
        let mut log = EventLog::default();
        log.record(0, election("a"));
        let longest = "x".repeat(PREFIX_BYTES_MAX);
        log.record(0, deletion(&format!("{longest}y"), 1));
        for job in 0..1000 {
            log.record(job, deletion(&format!("jobs/{job}/"), 2));
        }
        assert_eq!(log.events.len(), 2 + DELETES_PER_AUTHOR_MAX);
        let expected = format!("Prefix {longest:?}... was deleted from 10.0.0.1");
        assert_eq!(log.events[1].what.text(), expected);
        for host in 0..=255 {
            log.record(1000, deletion("a/", host));
        }
        assert_eq!(log.events.len(), 1 + EVENTS_PER_KIND_MAX);
        assert_eq!(log.events[0].what.text(), "a");
        assert_eq!(EventLog::decode(&log.encode()).unwrap(), log);
    }

    #[test]
    fn a_name_beyond_client_name_bytes_max_is_only_counted() {
        let mut log = EventLog::default();
        for bytes in [CLIENT_NAME_BYTES_MAX, CLIENT_NAME_BYTES_MAX + 1] {
            log.record(0, failed(&"n".repeat(bytes)));
        }
        let lengths: Vec<_> = log.events.iter().map(|it| it.what.node.len()).collect();
        assert_eq!(lengths, [CLIENT_NAME_BYTES_MAX, 0]);
    }

    #[test]
    fn the_golden_file_is_read_and_written_again() {
        let golden = include_str!("../golden/events.json").trim_end();
        let log = EventLog::decode(golden.as_bytes()).unwrap();
        assert_eq!(log.events.len(), 8);
        assert_eq!(String::from_utf8(log.encode()).unwrap(), golden);
        let later = golden.replace("feature-level", "later-kind");
        assert_eq!(EventLog::decode(later.as_bytes()).unwrap().events.len(), 7);
        let later = golden.replace("\"Version\":1", "\"Version\":2");
        assert!(EventLog::decode(later.as_bytes()).is_err());
    }

    #[test]
    fn failovers_are_stored_and_count_within_their_window() {
        let mut log = EventLog::default();
        for at in 0..10 {
            let is_failover = at % 2 == 0;
            log.record(
                at,
                Occurrence {
                    is_failover,
                    ..election("a")
                },
            );
        }
        assert!(log.encode().ends_with(br#""FailoversNs":[8,6,4,2]}"#));
        let log = EventLog::decode(&log.encode()).unwrap();
        let window_ns = FAILOVERS_WINDOW.as_nanos() as u64;
        let counts = [1, 2, 8].map(|ns| log.recent_failovers(window_ns + ns));
        assert_eq!(counts, [FAILOVERS_MAX + 1, FAILOVERS_MAX, 0]);
    }

    #[test]
    fn logs_are_merged_newest_first() {
        let log = |times: [u64; 2]| {
            let mut log = EventLog::default();
            (times.iter()).for_each(|at| log.record(*at, election(&at.to_string())));
            log
        };
        let merged = merged(vec![("s1".into(), log([1, 3])), ("s3".into(), log([2, 4]))]);
        let order = merged.iter().map(|(by, it)| (&**by, it.last_ns));
        let expected = [("s3", 4), ("s1", 3), ("s3", 2), ("s1", 1)];
        assert_eq!(Vec::from_iter(order), expected);
    }
}
