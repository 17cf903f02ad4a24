//! Reads old entries from the log, for lagging followers and for peers that repair their log.

use curia_consensus::WantedEntries;
use curia_fault::buggify;
use curia_wal::{Log, LogError};
use wire::{EntriesFetch, ServerId, ShardId};

use super::{Shard, raft_entry};
use crate::event::{Effects, Notice};

/// Most reads of old entries under way for lagging followers of one shard.
pub const ENTRY_READS_IN_FLIGHT_MAX: usize = 8;

impl Shard {
    /// Starts the disk reads that lagging followers wait for.
    pub(super) fn fetch_entries(&mut self, log: &mut Log, effects: &mut Effects) {
        for wanted in self.replica.take_wanted_entries() {
            let underway = self
                .fetching
                .iter()
                .any(|(_, other)| other.first == wanted.first);
            if underway
                || self.fetching.len() >= ENTRY_READS_IN_FLIGHT_MAX
                || buggify!(EntryReadPutOff)
            {
                // raft-rs asks again with the next heartbeat's answer.
                continue;
            }
            let bytes_max = wire::limits::APPEND_BYTES_MAX;
            match log.start_read(
                self.shard,
                wanted.first,
                wanted.last,
                bytes_max,
                &mut effects.log,
            ) {
                Ok(token) => self.fetching.push((token, wanted)),
                Err(error) => self.unreadable(&wanted, &error, effects),
            }
        }
    }

    /// Requests a snapshot, because entries that a follower needs cannot be read.
    fn unreadable(&self, wanted: &WantedEntries, error: &LogError, effects: &mut Effects) {
        self.replica.store().want_snapshot();
        effects.notices.push(unreadable(self.shard, wanted, error));
    }

    /// Handles the completion of the log read with this token. Returns whether this shard had started that read.
    pub fn entries_read(&mut self, token: u64, log: &mut Log, effects: &mut Effects) -> bool {
        let Some(at) = self.fetching.iter().position(|(mine, _)| *mine == token) else {
            return self
                .repairs
                .read(self.shard, token, &self.replica, log, effects);
        };
        let (_, wanted) = self.fetching.swap_remove(at);
        match log.finish_read(token) {
            Ok(entries) => {
                let entries = entries.into_iter().map(raft_entry).collect();
                self.replica.entries_fetched(wanted, entries);
            }
            Err(error) => self.unreadable(&wanted, &error, effects),
        }
        true
    }

    /// Answers a peer that repairs its damaged log, and asks for entries or a snapshot.
    pub fn serve_entries(
        &mut self,
        now_ns: u64,
        from: ServerId,
        fetch: &EntriesFetch,
        log: &mut Log,
        effects: &mut Effects,
    ) {
        self.membership.roster.record_contact(from);
        let store = self.replica.store();
        let snapshot = self.snapshots.newest().filter(|snapshot| {
            // Only the snapshot can satisfy the request.
            fetch.first <= snapshot.index && (fetch.image || fetch.first < store.first())
        });
        if snapshot.is_some() {
            self.snapshots.offered(now_ns, from);
        } else if fetch.image && fetch.first <= self.fsm.applied().0 {
            store.want_snapshot();
        }
        let replica = &self.replica;
        self.repairs
            .serve(self.shard, from, fetch, replica, snapshot, log, effects);
    }
}

fn unreadable(shard: ShardId, wanted: &WantedEntries, error: &LogError) -> Notice {
    let first = wanted.first;
    let last = wanted.last;
    Notice::Warn(format!(
        "shard {shard}: entries {first} to {last} cannot be read for a follower: {error}"
    ))
}
