//! The rules that keep a full disk usable: how much may still be written, and by which commands.
//!
//! Space is freed only by a snapshot, which needs room beside the old one, and a deletion reaches the state only
//! through the log. A server that accepted writes until its disk was full could therefore do neither. So writes
//! that add data are refused earlier, while both still fit.
//!
//! [`budget`] divides one server's disk. [`credit`] combines the budgets of the voters, and [`growth`] tells the
//! commands that add data from those that do not.

pub mod budget;
pub mod credit;

pub use curia_fsm::command::growth;
use curia_wal::{Log, Space};

/// What an entry takes in the log beside its payload and the stamps of its sectors, bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// What the log can take in the current turn.
#[derive(Clone, Debug)]
pub struct LogRoom {
    /// Why the log takes no entries.
    pub full: Option<String>,
    /// Bytes left; `u64::MAX` if the size of the disk is not known.
    pub bytes: u64,
    /// The same once the segment that is being prepared is ready. The credit outlasts a turn, so it uses this.
    pub expected_bytes: u64,
}

impl LogRoom {
    /// The room in `log` now.
    pub fn of(log: &Log) -> Self {
        let bytes = log.room_bytes().unwrap_or(u64::MAX);
        let full = match log.space() {
            Space::Ok if bytes > 0 => None,
            Space::Ok => Some("the disk has no room for another log segment".to_owned()),
            Space::Full { why } => Some(why),
        };
        let (bytes, expected_bytes) = match full {
            None => (bytes, bytes),
            Some(_) if log.awaits_segment() => (0, bytes),
            Some(_) => (0, 0),
        };
        Self {
            full,
            bytes,
            expected_bytes,
        }
    }

    /// Whether the log takes no entries only because its next segment is still being prepared.
    pub fn awaits_segment(&self) -> bool {
        self.full.is_some() && self.expected_bytes > 0
    }

    /// Takes the room for an entry with this payload, unless none is left.
    #[inline]
    pub fn take(&mut self, payload_bytes: usize) -> bool {
        let (had_room, payload) = (self.bytes > 0, payload_bytes as u64);
        let needed = payload + payload / 16 + ENTRY_OVERHEAD_BYTES;
        self.bytes = self.bytes.saturating_sub(needed);
        had_room
    }
}
