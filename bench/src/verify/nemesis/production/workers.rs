//! Threads that repeat a step until they are stopped, and collect what it records.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{JoinHandle, sleep, spawn},
    time::Duration,
};

use crate::verify::nemesis::random::Dice;

/// Dropping it stops the threads without waiting for them.
pub(super) struct Workers<T> {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Vec<T>>>,
}

impl<T: Send + 'static> Workers<T> {
    /// One thread for each of `steps`, which rests for `pace` after each call.
    pub(super) fn start(
        seed: u64,
        pace: Duration,
        steps: impl IntoIterator<Item: FnMut(&mut Dice, &mut Vec<T>) + Send + 'static>,
    ) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let threads = steps.into_iter().zip(0..).map(|(mut step, number)| {
            let (stop, mut dice) = (stop.clone(), Dice::new(seed, number));
            spawn(move || {
                let mut records = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    step(&mut dice, &mut records);
                    sleep(pace);
                }
                records
            })
        });
        let threads = threads.collect();
        Self { stop, threads }
    }

    /// Stops the threads, and returns the records of one after the other.
    pub(super) fn finish(mut self) -> Vec<T> {
        self.stop.store(true, Ordering::Relaxed);
        let records = self.threads.drain(..).map(JoinHandle::join);
        records
            .flat_map(|it| it.expect("a worker does not panic"))
            .collect()
    }
}

impl<T> Drop for Workers<T> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
