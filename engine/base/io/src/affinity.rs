//! Pins a thread to a processor, without pinning the threads that it starts.
//!
//! A thread inherits the affinity of its parent. The helpers of a pinned executor would thus take time from that
//! executor while other processors are idle.

use std::{cell::Cell, io};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

thread_local! {
    /// While this thread is pinned: the processors that it had before.
    static UNPINNED: Cell<Option<CpuSet>> = const { Cell::new(None) };
}

/// Lets this thread run only on `processor`.
///
/// # Errors
/// If the process may not use that processor.
pub fn pin(processor: usize) -> io::Result<()> {
    let before = UNPINNED.get().or_else(|| sched_getaffinity(None).ok());
    let mut only = CpuSet::new();
    only.set(processor);
    sched_setaffinity(None, &only)?;
    UNPINNED.set(before);
    Ok(())
}

/// Reverts [`pin`].
pub fn unpin() {
    restore(UNPINNED.take());
}

/// Wraps the function of a new thread, which then runs on the processors that this thread had before [`pin`].
pub(crate) fn unpinned<T>(run: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let processors = UNPINNED.get();
    move || {
        restore(processors);
        run()
    }
}

fn restore(processors: Option<CpuSet>) {
    if let Some(processors) = processors {
        // After a failure the thread still works, on one processor.
        let _ = sched_setaffinity(None, &processors);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::spawn_thread;

    fn own() -> CpuSet {
        sched_getaffinity(None).unwrap()
    }

    #[test]
    fn a_pinned_thread_starts_threads_on_all_its_former_processors() {
        let given = own();
        let first = (0..CpuSet::MAX_CPU).find(|cpu| given.is_set(*cpu));
        pin(first.unwrap()).unwrap();
        let (sender, receiver) = mpsc::channel();
        spawn_thread("helper", move || sender.send(own()).unwrap()).unwrap();
        assert_eq!(receiver.recv().unwrap(), given);
        assert_eq!(own().count(), 1);
        unpin();
        assert_eq!(own(), given);
    }
}
