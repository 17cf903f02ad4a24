//! What could an onlooker find wrong with a shard, that nobody who asks it would notice?
//!
//! A blocking query that was not woken is answered at its deadline, and looks like one for which
//! nothing happened. Only who sees the state and those who wait for it together can tell.

use curia_query::RecordQuery;
use curia_state::Tables;
use wire::{Index, Query, QueryBody};

use crate::{event::Ticket, shard::Shard};

impl Shard {
    /// Somebody who waits for the change of a key, or of records, that have changed. To be asked between two turns,
    /// when all who were woken have been asked again.
    pub fn slept_through(&self) -> Option<Ticket> {
        let watches = self.watches();
        if watches.has_woken() {
            return None;
        }
        let tables = self.fsm().store().tables();
        let waiting = watches.waiting();
        let slept = waiting.filter(|(_, query)| missed(tables, query));
        slept.map(|(ticket, _)| ticket).min()
    }
}

/// Whether a query's key, or one under its prefix, came, changed or went after what its asker knows, or the
/// answer to its question about records has a greater index.
fn missed(tables: &Tables, query: &Query) -> bool {
    let changed = match &query.body {
        QueryBody::KvGet { key } => {
            let row = tables.kvs.get(key).map(|row| row.modify_index());
            let gone = tables.tombstones.get(key).map(|stone| stone.index());
            row.max(gone).unwrap_or(Index(0))
        }
        QueryBody::KvList { prefix, .. } => {
            let rows = tables.kvs.view().max_stamp(prefix);
            let gone = tables.tombstones.view().max_stamp(prefix);
            Index(rows.max(gone))
        }
        QueryBody::Record(question) => RecordQuery::decode(question)
            .expect("it was read when the request arrived")
            .index(tables),
        _ => return false,
    };
    changed > query.wait.index
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use curia_fsm::Fsm;
    use wire::{Command, KvCommand, KvVerb, ReadMode, Term, Wait};

    use super::*;

    /// Found by reading: of those who wait for a prefix nobody was ever missed.
    #[test]
    fn who_waits_for_a_prefix_is_missed_as_who_waits_for_a_key() {
        let mut fsm = Fsm::new();
        for (index, verb) in [(1, KvVerb::Set), (2, KvVerb::Delete)] {
            let command = KvCommand {
                verb,
                key: b"p/k",
                value: b"v",
                flags: 0,
                index: 0,
                session: b"",
            };
            let entry = (Index(index), Term(1), Command::Kv(command).encode());
            fsm.apply_run(&[entry], &mut Vec::new()).unwrap();
            let misses = |prefix: &'static [u8], seen| {
                let query = Query {
                    mode: ReadMode::Stale,
                    min_index: Index(0),
                    wait: Wait {
                        index: Index(seen),
                        ms: 1000,
                    },
                    body: QueryBody::KvList {
                        prefix: Bytes::from_static(prefix),
                        start_after: Bytes::new(),
                        limit: 0,
                    },
                };
                missed(fsm.store().tables(), &query)
            };
            assert!(misses(b"p/", index - 1) && misses(b"", index - 1));
            assert!(!misses(b"p/", index) && !misses(b"q/", 0));
        }
    }
}
