//! The common start of a load generator's threads.
//!
//! Creating and connecting hundreds of threads takes about a second, which a running clock would count as the
//! servers' latency. Unlike with [`std::sync::Barrier`], a thread that fails before the start does not block the others.

use std::{
    sync::{Arc, OnceLock, mpsc},
    thread,
    time::{Duration, Instant},
};

/// Time before the start for each thread to wake and to learn of it.
const WAKE_UP_PER_THREAD: Duration = Duration::from_micros(500);

/// Sets the start time when every [`Participant`] waits or has been dropped.
pub struct Barrier {
    arrivals: mpsc::Receiver<()>,
    start: Arc<OnceLock<Instant>>,
}

/// Delays the start until its holder is ready. Each thread gets a clone.
#[derive(Clone)]
pub struct Participant {
    arrival: mpsc::Sender<()>,
    start: Arc<OnceLock<Instant>>,
}

/// A barrier and its first participant.
pub fn barrier() -> (Barrier, Participant) {
    let (arrival, arrivals) = mpsc::channel();
    let start = Arc::new(OnceLock::new());
    let participant = Participant {
        arrival,
        start: Arc::clone(&start),
    };
    (Barrier { arrivals, start }, participant)
}

impl Barrier {
    /// Waits for all participants besides the caller's `own`, and then until the start, which it returns.
    pub fn start(self, own: Participant) -> Instant {
        drop(own);
        let threads = self.arrivals.iter().count() as u32;
        let start = Instant::now() + WAKE_UP_PER_THREAD * threads;
        self.start.set(start).expect("a barrier starts once");
        sleep_until(start);
        start
    }
}

impl Drop for Barrier {
    /// Releases the participants if the caller has failed, so that they can be joined.
    fn drop(&mut self) {
        self.start.get_or_init(Instant::now);
    }
}

impl Participant {
    /// Reports that this thread is ready, and returns the start time, which may lie ahead.
    pub fn start_time(self) -> Instant {
        // Without a receiver, the start time is set already.
        let _ = self.arrival.send(());
        drop(self.arrival);
        *self.start.wait()
    }

    /// The same, but sleeps until that time.
    pub fn wait(self) -> Instant {
        let start = self.start_time();
        sleep_until(start);
        start
    }
}

/// Returns at once if `time` has passed.
pub fn sleep_until(time: Instant) {
    thread::sleep(time.saturating_duration_since(Instant::now()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_start_together_after_the_slowest_is_ready() {
        let (barrier, own) = barrier();
        let threads = [0, 50].map(|delay_ms| {
            let participant = own.clone();
            thread::spawn(move || {
                thread::sleep(Duration::from_millis(delay_ms));
                [Instant::now(), participant.wait(), Instant::now()]
            })
        });
        let start = barrier.start(own);
        for thread in threads {
            let [ready, told, resumed] = thread.join().unwrap();
            assert_eq!(told, start);
            assert!((ready..=resumed).contains(&start));
        }
    }

    #[test]
    fn a_failed_participant_does_not_block_the_others() {
        let (barrier, own) = barrier();
        let failing = own.clone();
        let healthy = own.clone();
        thread::spawn(move || drop(failing));
        let thread = thread::spawn(move || healthy.wait());
        assert_eq!(barrier.start(own), thread.join().unwrap());
    }

    #[test]
    fn a_dropped_barrier_releases_its_participants() {
        let (barrier, participant) = barrier();
        let thread = thread::spawn(move || participant.wait());
        let before = Instant::now();
        drop(barrier);
        assert!(thread.join().unwrap() >= before);
    }
}
