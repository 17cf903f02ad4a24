//! Tests of owned tasks, in a program of their own because they count allocations.

use std::{cell::Cell, rc::Rc};

use curia_runtime::{
    executor::{block_on, try_io_uring},
    latch::Latch,
    owned_task::OwnedTask,
    reactor::let_others_run,
};
use curia_testkit::{
    counting::{COUNT, Counting},
    skip,
};
use glommio::LocalExecutor;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const TASKS: isize = 1000;

/// The blocks that stay allocated after [`TASKS`] waiting tasks have been started by `spawn` and dropped.
async fn blocks_left<T>(spawn: impl Fn(Latch) -> T) -> isize {
    let never = Latch::default();
    let before = COUNT.get().live_blocks;
    for _ in 0..TASKS {
        drop(spawn(never.clone()));
        let_others_run().await;
    }
    COUNT.get().live_blocks - before
}

#[test]
fn a_dropped_task_is_freed_unlike_one_of_glommio() {
    if let Err(error) = try_io_uring() {
        return skip::for_io_uring(error);
    }
    // Without a watchdog, whose wake-ups would be counted.
    LocalExecutor::default().run(async {
        let cancelled = blocks_left(|never| glommio::spawn_local(never.wait())).await;
        assert!(
            cancelled >= TASKS,
            "glommio frees them now: remove `OwnedTask`"
        );
        let owned = blocks_left(|never| OwnedTask::spawn(never.wait())).await;
        assert!(owned < TASKS / 10, "{owned} blocks are left");
    });
}

#[test]
fn a_task_runs_while_it_is_owned_and_not_after() {
    block_on(async {
        let (go, finished) = (Latch::default(), Rc::new(Cell::new(0)));
        let [_kept, dropped] = [(); 2].map(|()| {
            let (go, finished) = (go.clone(), Rc::clone(&finished));
            OwnedTask::spawn(async move {
                go.wait().await;
                finished.set(finished.get() + 1);
            })
        });
        go.set();
        drop(dropped);
        let_others_run().await;
        assert_eq!((finished.get(), Rc::strong_count(&finished)), (1, 1));
    });
}
