//! Simulated listings of a prefix that spans the clients' shards, and the checks of their summed index.
//!
//! A *summer* does what a server's router does, with the shipped [`Rounds`] and [`Merge`]. Each shard's answer is also
//! checked against that shard's log, like any [listing](super::readers).
//!
//! | subject | requirement |
//! |---|---|
//! | a part | never falls while its server runs, even when tombstones are reaped |
//! | the sum | is at least each row's modify index |
//! | two exact listings in a row | the sum does not fall, and rises if a row has changed |
//! | the merged keys | are those of all shards, in order, each once |

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use curia_fsm::{Feature, prefix_part};
use curia_query::spanning::{Merge, Rounds};
use curia_shard::{ReadBody, Reply};
use curia_state::KvRow;
use wire::{Index, Query, QueryBody, ReadMode, ShardId, Wait};

use super::{
    clients::Body,
    plan::{MS, Plan},
    random::Draw,
    readers::WAIT_MS_MAX,
    recorder::Broken,
    replica_state::Seats,
    world::{Happening, World},
};

/// Prefixes without a complete first segment: of all keys, of some, and of none.
const PREFIXES: [&str; 4] = ["", "p", "p1", "q"];

/// The summer's number among the readers. Its queries have the numbers from here on.
pub const SUMMER: usize = 1 << 20;

/// The summer, and what each server's parts were.
pub struct Spanning {
    draw: Draw,
    prefix: &'static str,
    lease_holds: bool,
    listing: Option<Listing>,
    /// The number of the query to shard 0 in this round. Answers to earlier rounds are ignored.
    first_query: usize,
    /// The last sum that it was told.
    seen: Index,
    /// The last exact listing: its sum, and each shard's rows.
    exact: Option<(Index, Vec<Vec<KvRow>>)>,
    /// The parts of [`PREFIXES`], by server, start and shard.
    parts: Seats<Option<(u32, [Index; PREFIXES.len()])>>,
}

/// A listing in progress.
struct Listing {
    rounds: Rounds,
    is_exact: bool,
    called_ns: u64,
    /// This round's answers, by shard.
    answers: BTreeMap<u16, (Index, Vec<KvRow>)>,
}

impl Spanning {
    /// Of a world in which nothing has happened.
    pub fn new(plan: &Plan) -> Self {
        let mut draw = Draw::new(plan.seed, 47);
        Self {
            prefix: PREFIXES[draw.below(PREFIXES.len() as u64) as usize],
            draw,
            lease_holds: plan.lease_holds,
            listing: None,
            first_query: SUMMER,
            seen: Index(0),
            exact: None,
            parts: Seats::default(),
        }
    }

    fn judge(&mut self, sum: Index, rows: Vec<Vec<KvRow>>, is_exact: bool) -> Result<(), Broken> {
        let prefix = self.prefix;
        self.seen = sum;
        if rows.iter().flatten().any(|row| row.modify_index() > sum) {
            return Err(format!(
                "the sum of {prefix:?} is {sum}, below the index of a row"
            ));
        }
        let keys = |rows: &Vec<KvRow>| {
            Vec::from_iter(rows.iter().map(|row| Bytes::copy_from_slice(row.key())))
        };
        let inputs: Vec<Vec<Bytes>> = rows.iter().map(keys).collect();
        let expected: BTreeSet<&Bytes> = inputs.iter().flatten().collect();
        let mut pieces: Vec<_> = inputs.iter().map(|input| input.chunks(3)).collect();
        let (mut merge, mut merged) = (Merge::new(inputs.len(), 0), Vec::new());
        while !merge.has_ended() {
            while let Some(shard) = merge.needs() {
                merge.supply(shard, pieces[shard].next().map(<[_]>::to_vec));
            }
            merged.extend(merge.take(|_| false));
        }
        if !merged.iter().eq(expected) {
            return Err(format!("the keys {inputs:?} are merged as {merged:?}"));
        }
        if !is_exact {
            return Ok(());
        }
        if let Some((before, rows_before)) = &self.exact
            && (sum < *before || sum == *before && rows != *rows_before)
        {
            return Err(format!(
                "the sum of {prefix:?} falls, or hides a change: {before}, then {sum}"
            ));
        }
        self.exact = Some((sum, rows));
        Ok(())
    }
}

impl World {
    /// The summer starts its next listing.
    pub(super) fn list_all_shards(&mut self) {
        if self.clients.have_called(&self.plan) {
            return;
        }
        let it = &mut self.spanning;
        let mode = *it.draw.pick(&ReadMode::ALL);
        let wait = Wait {
            index: if it.draw.chance(600) {
                it.seen
            } else {
                Index(0)
            },
            ms: it.draw.within(1, WAIT_MS_MAX) as u32,
        };
        let query = Query {
            mode,
            min_index: Index(0),
            wait,
            body: QueryBody::KvList {
                prefix: Bytes::from_static(it.prefix.as_bytes()),
                start_after: Bytes::new(),
                limit: 0,
            },
        };
        it.listing = Some(Listing {
            rounds: Rounds::new(query),
            is_exact: mode == ReadMode::Consistent || mode == ReadMode::Default && it.lease_holds,
            called_ns: self.now_ns,
            answers: BTreeMap::new(),
        });
        self.begin_round();
    }

    fn begin_round(&mut self) {
        self.spanning.first_query += usize::from(self.plan.shards);
        for shard in 0..self.plan.shards {
            let it = &mut self.spanning;
            let listing = it.listing.as_ref().expect("it is in progress");
            let query = listing
                .rounds
                .query(shard, (self.now_ns - listing.called_ns) / MS);
            let body = Body::Read(it.first_query + usize::from(shard), query);
            let aim = it.draw.below(self.servers.len() as u64) as usize;
            let patience_ns = it.draw.within(400 * MS, 1200 * MS);
            self.ask_for(shard, aim, body, patience_ns);
        }
    }

    /// A shard has answered the summer's query `number`; `None` if it has not.
    pub(super) fn part_was_read(
        &mut self,
        number: usize,
        reply: Option<Reply>,
    ) -> Result<(), Broken> {
        let it = &mut self.spanning;
        let (Some(shard), Some(listing)) = (number.checked_sub(it.first_query), &mut it.listing)
        else {
            return Ok(());
        };
        let read = match reply {
            Some(Reply::Read(read)) => read,
            Some(other) => return Err(format!("a listing is answered with {other:?}")),
            None => {
                self.end_listing();
                return Ok(());
            }
        };
        if listing.rounds.is_waiting() {
            listing.rounds.woken();
            self.begin_round();
            return Ok(());
        }
        let mut rows = Vec::new();
        if let ReadBody::List(mut list) = read.body {
            while list.next_rows(100, usize::MAX, &mut rows) {}
        }
        listing.answers.insert(shard as u16, (read.index, rows));
        if listing.answers.len() < usize::from(self.plan.shards) {
            return Ok(());
        }
        let (parts, rows): (Vec<_>, Vec<_>) =
            std::mem::take(&mut listing.answers).into_values().unzip();
        let (called_ns, exact) = (listing.called_ns, listing.is_exact);
        let Some(sum) = listing
            .rounds
            .answered(parts.clone(), (self.now_ns - called_ns) / MS)
        else {
            self.begin_round();
            return Ok(());
        };
        for (shard, (part, rows)) in (0..).zip(parts.iter().zip(&rows)) {
            let (index, rows) = (part.0, rows.clone());
            let listing = super::readers::Listing {
                exact,
                called_ns,
                index,
                rows,
            };
            self.readers.parts.push((shard, it.prefix, listing));
        }
        it.judge(sum, rows, exact)?;
        self.end_listing();
        Ok(())
    }

    fn end_listing(&mut self) {
        self.spanning.listing = None;
        let think_ns = self.spanning.draw.below(60 * MS);
        self.queue
            .at(self.now_ns + think_ns, Happening::Read(SUMMER));
    }

    /// Compares a server's parts with what they were before its last turn.
    pub(super) fn check_parts(&mut self, at: usize, changed: &[ShardId]) -> Result<(), Broken> {
        let server = &self.servers[at];
        let core = server.core.as_ref().expect("it is up");
        for shard in changed {
            let store = core.member(*shard).expect("it has changed").fsm().store();
            if !store.has(Feature::SpanningPrefixes) {
                continue;
            }
            let now = PREFIXES.map(|prefix| prefix_part::index(store, prefix.as_bytes()));
            let before = self.spanning.parts[(at, *shard)].replace((server.boot, now));
            if let Some((_, before)) = before.filter(|(boot, _)| *boot == server.boot)
                && before.iter().zip(&now).any(|(before, now)| now < before)
            {
                return Err(format!(
                    "shard {shard}: server {at}: a part of the index of {PREFIXES:?} falls from {before:?} to {now:?}"
                ));
            }
        }
        Ok(())
    }
}
