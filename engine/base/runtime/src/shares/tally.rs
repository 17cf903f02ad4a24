//! What each client holds of one limit at a point in time, and the rule that chooses what gives way.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap},
    sync::Arc,
};

use ahash::AHashMap;
use curia_budget::ClientId;

use super::{
    Limit, Rank,
    limit::{Rule, Unit},
    table::Table,
};
use crate::pacing::Account;

/// A holding that may give way. The least goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    rank: Rank,
    order: u64,
    serial: u64,
    table: usize,
    slot: usize,
    amount: usize,
}

struct Client {
    account: Arc<Account>,
    amount: usize,
    candidates: BinaryHeap<Reverse<Candidate>>,
}

impl Client {
    fn new(account: &Arc<Account>) -> Self {
        Self {
            account: Arc::clone(account),
            amount: 0,
            candidates: BinaryHeap::new(),
        }
    }
}

/// Each client's use of one limit. `make_room` updates it, so it can be reused.
pub(super) struct Tally {
    tables: Vec<Arc<Table>>,
    clients: AHashMap<ClientId, Client>,
    by_amount: BTreeSet<(usize, ClientId)>,
    /// What is displaced and has not ended yet. The limit is exceeded by this much.
    displaced: usize,
}

impl Tally {
    pub(super) fn of(limit: Limit, tables: Vec<Arc<Table>>) -> Self {
        let mut clients = AHashMap::new();
        let mut displaced = 0;
        let Rule { uses, unit, .. } = limit.rule();
        for (table, rows) in tables.iter().map(|it| it.lock()).enumerate() {
            for (slot, row) in rows.iter().filter(|(_, row)| uses.contains(&row.used)) {
                let amount = match unit {
                    Unit::Count => 1,
                    Unit::Size => row.size as usize,
                };
                if row.is_displaced {
                    displaced += amount;
                    continue;
                }
                let client =
                    (clients.entry(row.account.id())).or_insert_with(|| Client::new(&row.account));
                client.amount += amount;
                client.candidates.push(Reverse(Candidate {
                    rank: row.rank,
                    // Idle connections go oldest first, because a new one is about to be used. All else goes newest
                    // first, because what is new is more likely part of the crowd.
                    order: if row.rank == Rank::Idle {
                        row.serial
                    } else {
                        u64::MAX - row.serial
                    },
                    serial: row.serial,
                    table,
                    slot,
                    amount,
                }));
            }
        }
        Self {
            tables,
            by_amount: clients.iter().map(|(id, it)| (it.amount, *id)).collect(),
            clients,
            displaced,
        }
    }

    pub(super) fn amount_of(&self, client: ClientId) -> usize {
        self.clients.get(&client).map_or(0, |it| it.amount)
    }

    /// The client that holds the most, and how much.
    pub(super) fn heaviest(&self) -> Option<(&Arc<Account>, usize)> {
        let (amount, id) = self.by_amount.last()?;
        Some((&self.clients[id].account, *amount))
    }

    /// Displaces `wanted` in favour of `newcomer`, if the rule allows it.
    pub(super) fn make_room(&mut self, newcomer: &Arc<Account>, rank: Rank, wanted: usize) -> bool {
        let Some((loser, rank_max)) = self.loser(newcomer.id(), rank, wanted) else {
            return false;
        };
        let has_room = self.displace(loser, rank_max, wanted) > 0;
        if has_room {
            self.update(newcomer, |amount| amount + wanted);
        }
        has_room
    }

    /// Displaces `wanted` of the heaviest clients, for a limit that has become lower.
    pub(super) fn free(&mut self, mut wanted: usize) {
        while wanted > 0
            && let Some(&(_, heaviest)) = self.by_amount.last()
            && let freed @ 1.. = self.displace(heaviest, Rank::Session, 1)
        {
            wanted = wanted.saturating_sub(freed);
        }
    }

    /// Returns how much it has displaced.
    fn displace(&mut self, loser: ClientId, rank_max: Rank, wanted: usize) -> usize {
        let client = self.clients.get_mut(&loser).expect("it holds something");
        let mut freed = 0;
        while freed < wanted
            && let Some(&Reverse(next)) = client.candidates.peek()
            && next.rank <= rank_max
        {
            client.candidates.pop();
            if (self.tables[next.table].lock()).displace(next.slot, next.serial, loser, next.rank) {
                freed += next.amount;
            }
        }
        if freed > 0 {
            let account = Arc::clone(&client.account);
            self.displaced += freed;
            self.update(&account, |amount| amount - freed);
        }
        freed
    }

    /// The client that gives way, and the highest rank that it may lose.
    fn loser(&self, newcomer: ClientId, rank: Rank, wanted: usize) -> Option<(ClientId, Rank)> {
        let &(most, heaviest) = self.by_amount.last()?;
        let own = self.amount_of(newcomer);
        let next = self.clients[&heaviest].candidates.peek();
        let loss = wanted.max(next.map_or(most, |it| it.0.amount));
        // The loser keeps at least what the newcomer then has, so two clients never displace each other in turn. The
        // excess counts for the newcomer, which bounds it. With 10 and 8 connections, one moves, because 9 >= 9. With
        // 10 and 9, or with one displaced connection that has not ended, none does.
        let loser_keeps = most.saturating_sub(loss);
        let newcomer_has = own + wanted + self.displaced;
        if loser_keeps >= newcomer_has {
            return Some((heaviest, Rank::Session));
        }
        (rank >= Rank::Lock && own > self.displaced).then_some((newcomer, Rank::Ordinary))
    }

    fn update(&mut self, account: &Arc<Account>, change: impl FnOnce(usize) -> usize) {
        let id = account.id();
        let client = self
            .clients
            .entry(id)
            .or_insert_with(|| Client::new(account));
        self.by_amount.remove(&(client.amount, id));
        client.amount = change(client.amount);
        self.by_amount.insert((client.amount, id));
        // An entry with another amount would have stayed.
        assert_eq!(
            self.by_amount.len(),
            self.clients.len(),
            "each client has one amount"
        );
    }
}
