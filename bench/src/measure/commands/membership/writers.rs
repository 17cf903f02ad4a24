//! Generates load as applications do, while the calling thread changes the cluster.
//!
//! Each client is a thread with one write in flight. It uses the native client library, which follows
//! the leader and retries refused writes; the load generator of the other commands does neither.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use curia_native::{ClientOptions, PutOptions, blocking::Client};

use super::timeline::Timeline;
use crate::{
    Error, Result,
    harness::cluster::Cluster,
    measure::{load::Ledger, start::barrier, subject::Subject},
};

/// Pause after a failed write.
const RETRY_AFTER: Duration = Duration::from_millis(10);
/// Load before the action begins.
const WARM_UP: Duration = Duration::from_millis(500);

/// Writes the keys of one of `slots` clients until `stop` is set.
fn write(
    mut client: Client,
    slot: usize,
    slots: usize,
    ledger: &Mutex<&mut Ledger>,
    stop: &AtomicBool,
) -> Timeline {
    let lock = || ledger.lock().expect("no writer panics");
    let mut timeline = Timeline::default();
    while !stop.load(Ordering::Relaxed) {
        let mut key = Vec::new();
        let mut value = Vec::new();
        let mut ledger = lock();
        let ticket = ledger
            .next_put(slot, slots)
            .expect("no fill is in progress");
        ledger.key(ticket.key, &mut key);
        ledger.value(ticket, &mut value);
        drop(ledger);
        let reason = match client.put(&key[..], &value[..], PutOptions::default()) {
            Ok(written) if written.ok => {
                timeline.acknowledged.push(Instant::now());
                lock().acknowledged(ticket);
                continue;
            }
            Ok(_) => "not written".into(),
            Err(error) => error.to_string(),
        };
        *timeline.failures.entry(reason).or_default() += 1;
        lock().unknown(ticket);
        thread::sleep(RETRY_AFTER);
    }
    timeline
}

/// Sets the flag when dropped, so that load threads end even if the action panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `action` under the load of `clients` clients.
pub fn under_load<T>(
    subject: &mut Subject,
    clients: u16,
    action: impl FnOnce(&mut Cluster) -> Result<T>,
) -> Result<(T, Timeline)> {
    let (cluster, ledger) = subject.cluster_and_ledger();
    let options = ClientOptions {
        seeds: cluster.server_addresses(),
        name: "curia-bench".into(),
        ..ClientOptions::default()
    };
    let connect = |_| {
        Client::connect(options.clone())
            .map_err(|error| Error::Server(format!("connect a native client: {error}")))
    };
    let writers: Vec<Client> = Result::from_iter((0..clients).map(connect))?;
    let (ledger, stop) = (&Mutex::new(ledger), &AtomicBool::new(false));
    thread::scope(|scope| {
        let running = StopOnDrop(stop);
        let (barrier, own) = barrier();
        let mut threads = Vec::new();
        for (slot, client) in writers.into_iter().enumerate() {
            let participant = own.clone();
            threads.push(scope.spawn(move || {
                participant.wait();
                write(client, slot, clients.into(), ledger, stop)
            }));
        }
        barrier.start(own);
        thread::sleep(WARM_UP);
        let result = action(cluster);
        drop(running);
        let mut timeline = Timeline::default();
        for thread in threads {
            timeline.merge(thread.join().expect("no writer panics"));
        }
        Ok((result?, timeline))
    })
}
