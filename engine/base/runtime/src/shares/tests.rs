//! Tests of the rule that chooses what gives way.

use std::{cell::RefCell, rc::Rc};

use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
};

use super::*;

/// Blocking queries by tag, which end when they give way.
#[derive(Default)]
struct Queries(RefCell<Vec<Option<Holding>>>);

impl GiveWay for Queries {
    fn give_way(&self, tag: u64) {
        self.0.borrow_mut()[tag as usize] = None;
    }
}

fn client(token: u32) -> Arc<Account> {
    Account::new(ClientId::new(token, 0, 0), "", None)
}

impl Queries {
    fn of_first_client(ranks: &[Rank]) -> Rc<Self> {
        let queries = Rc::<Self>::default();
        ranks.iter().for_each(|rank| queries.add(1, *rank));
        queries
    }

    fn add(self: &Rc<Self>, token: u32, rank: Rank) {
        let mut all = self.0.borrow_mut();
        let owner = Owner::new(self, all.len() as u64);
        all.push(Some(Holding::new(
            client(token),
            Use::HttpQuery,
            rank,
            0,
            owner,
        )));
    }

    /// Asks for one more at the limit.
    fn offer(self: &Rc<Self>, token: u32, rank: Rank) -> bool {
        let mut tally = Tally::of(Limit::HttpQueries, vec![holding::own_table()]);
        let has_room = tally.make_room(&client(token), rank, 1);
        if has_room {
            self.add(token, rank);
        }
        has_room
    }

    fn ended(&self) -> Vec<usize> {
        holding::end_displaced();
        let all = self.0.borrow();
        (0..all.len()).filter(|tag| all[*tag].is_none()).collect()
    }
}

#[test]
fn the_heaviest_client_gives_way_until_the_shares_are_equal_and_with_its_locks_last() {
    use Rank::*;
    let queries = Queries::of_first_client(&[Session, Ordinary, Ordinary, Lock, Lock, Session]);
    assert!(!queries.offer(1, Ordinary));
    for ended in [&[2][..], &[1, 2], &[1, 2, 4]] {
        assert!(queries.offer(2, Ordinary));
        assert_eq!(queries.ended(), ended);
    }
    assert!(!queries.offer(2, Ordinary) && !queries.offer(1, Lock));
}

#[test]
fn a_lock_displaces_an_ordinary_query_of_its_own_client() {
    let queries = Queries::of_first_client(&[Rank::Ordinary, Rank::Lock]);
    assert!(queries.offer(1, Rank::Lock));
    assert_eq!(queries.ended(), [0]);
    assert!(!queries.offer(1, Rank::Lock));
}

#[test]
fn what_has_not_ended_bounds_the_excess_and_leaves_room_for_a_quiet_client() {
    let queries = Queries::of_first_client(&[Rank::Ordinary; 90]);
    let admits = |token| queries.offer(token, Rank::Ordinary);
    assert_eq!((0..90).filter(|_| admits(2)).count(), 30);
    assert_eq!((3..90).filter(|token| admits(*token)).count(), 15);
}

#[test]
fn a_holding_that_took_a_displaced_slot_stays() {
    let queries = Queries::of_first_client(&[Rank::Ordinary; 3]);
    assert!(queries.offer(2, Rank::Ordinary));
    queries.give_way(2);
    queries.add(3, Rank::Ordinary);
    assert_eq!(queries.ended(), [2]);
}

#[test]
fn only_a_limit_of_the_process_reaches_other_executors() {
    let hold = |used| Holding::new(client(1), used, Rank::Idle, 0, Owner::default());
    let _held = [[Use::NativeConnection; 5], [Use::Watch; 5]].map(|uses| uses.map(hold));
    let elsewhere = || {
        assert!(is_light(Limit::NativeConnections, client(2).id()));
        assert!(!is_light(Limit::NativeConnections, client(1).id()));
        [Limit::NativeConnections, Limit::Watches]
            .map(|it| make_room(it, &client(2), Rank::Idle, 1))
    };
    assert_eq!(std::thread::spawn(elsewhere).join().unwrap(), [true, false]);
    assert!(holding::own_table().lock().pop_displaced().is_some());
}

#[derive(Clone, Debug)]
enum Step {
    Arrive(u32, Rank),
    End(Index),
    EndDisplaced,
    DropTally,
}

fn step() -> impl Strategy<Value = Step> {
    // The first client is the heaviest.
    let token = prop_oneof![2 => Just(1), 3 => 2..6u32];
    let rank = select(&[Rank::Idle, Rank::Ordinary, Rank::Lock, Rank::Session]);
    prop_oneof![
        20 => (token, rank).prop_map(|(token, rank)| Step::Arrive(token, rank)),
        6 => any::<Index>().prop_map(Step::End),
        1 => Just(Step::EndDisplaced),
        2 => Just(Step::DropTally),
    ]
}

proptest! {
    #[test]
    fn a_limit_is_exceeded_by_less_than_one_client_held(
        limit in 1..40usize,
        reuses_tallies: bool,
        steps in vec(step(), 0..300),
    ) {
        let (queries, table) = (Rc::<Queries>::default(), holding::own_table());
        let count = |counts: &dyn Fn(&table::Row) -> bool| table.lock().iter().filter(|(_, row)| counts(row)).count();
        let (mut tally, mut most_held) = (None, 0);
        for step in steps {
            match step {
                Step::Arrive(token, rank) => {
                    let new = || Tally::of(Limit::HttpQueries, vec![table.clone()]);
                    if count(&|_| true) < limit || tally.get_or_insert_with(new).make_room(&client(token), rank, 1) {
                        queries.add(token, rank);
                    }
                    most_held = count(&|row| row.account.id() == client(token).id()).max(most_held);
                }
                Step::End(index) => {
                    let mut all = queries.0.borrow_mut();
                    let mut open = Vec::from_iter(all.iter_mut().filter(|it| it.is_some()));
                    if !open.is_empty() {
                        index.get_mut(&mut open).take();
                    }
                }
                Step::EndDisplaced => holding::end_displaced(),
                Step::DropTally => tally = None,
            }
            tally.take_if(|_| !reuses_tallies);
            let (displaced, others) = (count(&|row| row.is_displaced), count(&|row| !row.is_displaced));
            if reuses_tallies {
                prop_assert!(displaced <= most_held && others <= limit + most_held);
            } else {
                prop_assert!(displaced < most_held.max(1) && others <= limit);
            }
        }
    }
}
