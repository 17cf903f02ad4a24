//! A task whose result all concurrent callers share, so that their number does not decide the work.

use std::{
    cell::{OnceCell, RefCell},
    rc::Rc,
    time::{Duration, Instant},
};

use curia_runtime::latch::Latch;

struct Run<T> {
    begun: Instant,
    ended: Latch,
    result: OnceCell<T>,
}

/// The last run of a task, on one executor.
#[derive(Default)]
pub(super) struct SharedTask<T>(RefCell<Option<Rc<Run<T>>>>);

impl<T: Clone + 'static> SharedTask<T> {
    /// The result of the last run, if that has not ended or began within `interval`, and otherwise that of `work`.
    pub(super) async fn run(
        &self,
        interval: Duration,
        work: impl Future<Output = T> + 'static,
    ) -> T {
        let (run, is_new) = self.share(Instant::now(), interval);
        if is_new {
            let run = Rc::clone(&run);
            // In a task of its own, because the first caller may disconnect.
            curia_runtime::spawn_local(async move {
                let result = work.await;
                run.result.get_or_init(|| result);
                run.ended.set();
            })
            .detach();
        }
        run.ended.wait().await;
        run.result.get().expect("it is set before the end").clone()
    }

    /// The run that a caller waits for, and whether that caller must start it.
    fn share(&self, now: Instant, interval: Duration) -> (Rc<Run<T>>, bool) {
        let mut last = self.0.borrow_mut();
        last.take_if(|it| it.ended.is_set() && now >= it.begun + interval);
        let is_new = last.is_none();
        let new = || {
            Rc::new(Run {
                begun: now,
                ended: Latch::default(),
                result: OnceCell::new(),
            })
        };
        (Rc::clone(last.get_or_insert_with(new)), is_new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_shared_until_it_has_ended_and_its_interval_is_over() {
        let (task, begun) = (SharedTask::<()>::default(), Instant::now());
        let share = |ms| task.share(begun + Duration::from_millis(ms), Duration::from_secs(1));
        share(0).0.ended.set();
        assert_eq!(
            [999, 1000, 9000].map(|ms| share(ms).1),
            [false, true, false]
        );
    }
}
