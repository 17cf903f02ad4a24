//! Tests of the behaviour that both kinds of executor must share.

use std::{cell::RefCell, future::pending, rc::Rc, time::Instant};

use futures_channel::oneshot;
use futures_lite::{FutureExt, future::yield_now};

use super::*;
use crate::{reactor, spawn_local, sync::Semaphore, test_executors::on_both, timer::sleep};

/// What tasks have done, in order.
#[derive(Clone, Default)]
struct Steps(Rc<RefCell<Vec<u32>>>);

impl Steps {
    fn note(&self, step: u32) {
        self.0.borrow_mut().push(step);
    }
}

#[test]
fn a_task_starts_at_once_and_woken_tasks_run_in_order() {
    on_both(async || {
        let steps = Steps::default();
        let [(first, a), (second, b)] = [1, 2].map(|number| {
            let (steps, (wake, woken)) = (steps.clone(), oneshot::channel());
            let task = spawn_local(async move {
                steps.note(number);
                woken.await.unwrap_or(());
                steps.note(10 * number);
                number
            });
            (wake, task)
        });
        steps.note(3);
        drop((second, first));
        assert_eq!((a.await, b.detach().await), (1, Some(2)));
        assert_eq!(steps.0.take(), [1, 2, 3, 20, 10]);
    });
}

#[test]
fn a_task_ends_with_its_handle_unless_it_is_detached() {
    on_both(async || {
        let steps = Steps::default();
        let [dropped, detached, cancelled] = [1, 2, 3].map(|number| {
            let steps = steps.clone();
            spawn_local(async move {
                yield_now().await;
                steps.note(number);
            })
        });
        drop((dropped, detached.detach()));
        cancelled.cancel().await;
        assert_eq!((steps.0.take(), Rc::strong_count(&steps.0)), (vec![2], 1));
    });
}

#[test]
fn timers_fire_beside_later_ones_and_never_early() {
    on_both(async || {
        let began = Instant::now();
        let tasks = [30, 0, 1, 1].map(|ms| {
            spawn_local(async move {
                let duration = Duration::from_millis(ms);
                sleep(duration).or(sleep(Duration::from_secs(3600))).await;
                assert!(began.elapsed() >= duration);
            })
        });
        for task in tasks {
            task.await;
        }
    });
}

#[test]
fn another_thread_wakes_a_task_and_the_main_future_whether_or_not_the_executor_is_busy() {
    fn later() -> oneshot::Receiver<()> {
        let (wake, woken) = oneshot::channel();
        thread::spawn(|| {
            thread::sleep(reactor::LINGER * 5);
            wake.send(())
        });
        woken
    }
    on_both(async || {
        for is_busy in [false, true] {
            let _other = spawn_local(async move {
                loop {
                    match is_busy {
                        true => yield_now().await,
                        false => pending().await,
                    }
                }
            });
            later().await.unwrap();
            spawn_local(later()).await.unwrap();
        }
    });
}

#[test]
fn a_semaphore_makes_a_task_wait() {
    on_both(async || {
        let (steps, semaphore) = (Steps::default(), Rc::new(Semaphore::new(1)));
        let permit = semaphore.acquire_permit(1).await.unwrap();
        let (theirs, wanted) = (steps.clone(), Rc::clone(&semaphore));
        let waiter = spawn_local(async move {
            let _permit = wanted.acquire_permit(1).await.unwrap();
            theirs.note(2);
        });
        steps.note(1);
        drop(permit);
        waiter.await;
        assert_eq!(steps.0.take(), [1, 2]);
    });
}

#[test]
fn a_task_that_outlives_its_fallback_executor_never_runs_on_the_next() {
    let on_epoll = || {
        let mut options = Options::default();
        options.backend = Backend::Epoll;
        Executor::new(options).unwrap()
    };
    let (steps, (wake, woken)) = (Steps::default(), oneshot::channel::<()>());
    let theirs = steps.clone();
    on_epoll().run(async {
        spawn_local(async move { theirs.note(woken.await.map_or(1, |()| 2)) }).detach();
    });
    on_epoll().run(async {
        drop(wake);
        sleep(reactor::LINGER).await;
    });
    assert!(steps.0.take().is_empty());
    assert_eq!(Backend::current(), Backend::IoUring);
}
