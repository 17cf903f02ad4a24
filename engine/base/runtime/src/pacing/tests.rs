//! Tests of pacing. They count polls, which a busy machine can only make fewer per round.

use std::rc::Rc;

use super::{queue::DEBT_ROUNDS_MAX, *};
use crate::{clock::thread_cpu_ns, notify::Signal, owned_task::OwnedTask, reactor::let_others_run};

type Done = Rc<RefCell<Vec<usize>>>;

fn run(test: impl Future<Output = ()>) {
    crate::executor::block_on(test);
}

fn compute(ns: u64) {
    let end_ns = thread_cpu_ns() + ns;
    while thread_cpu_ns() < end_ns {}
}

/// Parks tasks as `work` and wakes them all. Each then takes a quarter of the share.
async fn woken_crowd(work: Work, count: usize) -> Done {
    let (done, signals) = (Done::default(), Rc::new(RefCell::new(Vec::new())));
    for number in 0..count {
        let (done, signals) = (done.clone(), signals.clone());
        spawn(work, async move {
            let signal = Signal::default();
            signals.borrow_mut().push(signal.clone());
            signal.notified().await;
            compute(work.share_ns() / 4);
            done.borrow_mut().push(number);
        });
    }
    while signals.borrow().len() < count {
        let_others_run().await;
    }
    signals.borrow().iter().for_each(Signal::notify);
    done
}

/// Waits for all of a crowd, and asserts that this task runs at least once for every two shares.
async fn assert_paced(done: &Done, count: usize) {
    while done.borrow().len() < count {
        let before = done.borrow().len();
        let_others_run().await;
        assert!(done.borrow().len() - before <= 8);
    }
}

#[test]
fn many_woken_tasks_keep_their_share_and_their_order() {
    run(async {
        let done = woken_crowd(Work::BlockingQuery, 1000).await;
        assert_paced(&done, 1000).await;
        assert!(done.borrow().is_sorted());
    });
}

#[test]
fn no_task_waits_for_a_share_after_disable() {
    run(async {
        disable();
        let done = woken_crowd(Work::BlockingQuery, 100).await;
        let_others_run().await;
        assert_eq!(done.borrow().len(), 100);
    });
}

#[test]
fn no_kind_waits_for_the_queue_of_another() {
    for (crowd, single) in [(Work::Read, Work::Renewal), (Work::Renewal, Work::Read)] {
        run(async {
            let done = woken_crowd(crowd, 500).await;
            crate::spawn_local(Paced::new(single, let_others_run())).await;
            assert!(done.borrow().len() < 100);
        });
    }
}

#[test]
fn the_steps_of_a_short_request_share_rounds_but_cannot_stop_the_waiting_tasks() {
    run(async {
        let done = woken_crowd(Work::Read, 2000).await;
        let (mut steps_alone, mut longest) = (0, 0);
        while done.borrow().len() < 2000 {
            let before = done.borrow().len();
            let_others_run().await;
            steps_alone = match done.borrow().len() == before {
                true => steps_alone + 1,
                false => 0,
            };
            longest = longest.max(steps_alone);
        }
        // A kind that has a debt sits out whole rounds.
        let most = (FOLLOW_UP_PASSES_MAX + 1) * (DEBT_ROUNDS_MAX as u32 + 2);
        assert!((1..=most).contains(&longest), "{longest}");
    });
}

#[test]
fn follow_ups_end_after_follow_up_passes_max_or_follow_ups_ns_max() {
    run(async {
        assert!(FollowUps::begin().is_none());
        let _crowd = woken_crowd(Work::Read, 100).await;
        let_others_run().await;
        let mut late = FollowUps::begin().expect("tasks wait");
        let mut many = FollowUps {
            until_ns: u64::MAX,
            ..late
        };
        let passes = std::iter::from_fn(|| many.take_pass().then_some(())).count();
        assert_eq!(passes, FOLLOW_UP_PASSES_MAX as usize);
        compute(FOLLOW_UPS_NS_MAX);
        assert!(!late.take_pass());
    });
}

#[test]
fn no_client_waits_for_the_queue_of_another_and_each_pays_for_its_time() {
    run(async {
        let done = woken_crowd(Work::Read, 500).await;
        let account = Account::new(curia_budget::ClientId::new(1, 0, 0), "a", None);
        let own = Arc::clone(&account);
        let quiet = Paced::new(Work::KeyRequest, async move {
            set_account(Some(own));
            enter(Work::Read).await;
            compute(1000);
        });
        crate::spawn_local(quiet).await;
        assert!(done.borrow().len() < 100);
        assert!(account.totals().work_ns >= 1000);
    });
}

#[test]
fn costly_parts_of_short_requests_wait_in_their_own_queue() {
    run(async {
        let done = Done::default();
        for number in 0..200 {
            let done = done.clone();
            spawn(Work::KeyRequest, async move {
                aside(Work::Acl, async { compute(Work::Acl.share_ns() / 4) }).await;
                assert_eq!(current(), Some(Work::KeyRequest));
                done.borrow_mut().push(number);
            });
        }
        assert!(done.borrow().len() <= 8);
        assert_paced(&done, 200).await;
    });
}

#[test]
fn a_cancelled_task_gives_up_its_place() {
    run(async {
        spawn(Work::Dns, async { compute(4 * Work::Dns.share_ns()) });
        let cancelled = OwnedTask::spawn(Paced::new(Work::Dns, async { panic!("it has run") }));
        let last = crate::spawn_local(Paced::new(Work::Dns, async {}));
        drop(cancelled);
        last.await;
    });
}

#[test]
fn a_long_poll_is_paid_for_in_at_most_debt_rounds_max() {
    for (took_ns, rounds) in [(9, 0), (10, 1), (45, 4), (10_000, DEBT_ROUNDS_MAX + 1)] {
        let mut queue = Queue::new();
        queue.charge(took_ns);
        for _ in 0..rounds {
            assert!(!queue.may_run(None, 10));
            queue.begin_round(10);
        }
        assert!(queue.may_run(None, 10));
    }
}

#[test]
fn a_result_of_short_result_bytes_max_passes_longer_ones() {
    run(async {
        let done = Done::default();
        for number in 0..300 {
            let done = done.clone();
            spawn(Work::BlockingQuery, async move {
                enter_result([None, Some(SHORT_RESULT_BYTES_MAX + 1)][number % 2]).await;
                compute(Work::LongResult.share_ns());
                done.borrow_mut().push(number);
            });
        }
        for (work, bytes) in [
            (Work::BlockingQuery, Some(SHORT_RESULT_BYTES_MAX)),
            (Work::KeyWatch, None),
        ] {
            crate::spawn_local(Paced::new(work, enter_result(bytes))).await;
        }
        assert!(done.borrow().len() < 150);
        assert_paced(&done, 300).await;
    });
}

#[test]
fn the_kinds_are_listed_in_the_order_of_their_bits() {
    assert!((0..).zip(Work::ALL).all(|(at, work)| work.bit() == 1 << at));
}
