//! Prints a benchmark's rate each second, and stops it on a signal.

use std::{
    process,
    sync::mpsc::Receiver,
    time::{Duration, Instant},
};

use curia_load::benchmark::Control;

use super::keys::Keys;
use crate::{
    format::output::note,
    process::child::{Event, ends},
};

const INTERVAL: Duration = Duration::from_secs(1);
/// Signals within this time count as one, because `timeout` and a closing terminal send two.
const SAME_SIGNAL: Duration = Duration::from_secs(1);

/// What the benchmark begins to do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Fill,
    WarmUp,
    Measurement,
    Removal,
    End,
}

/// The counters at one moment.
struct Sample {
    at: Instant,
    succeeded: u64,
    failed: u64,
}

/// Runs until [`Phase::End`].
pub(super) fn follow(events: Receiver<Event<Phase>>, control: &Control, keys: &Keys) {
    let sample = || Sample {
        at: Instant::now(),
        succeeded: control.succeeded(),
        failed: control.failed(),
    };
    let mut phase = Phase::Fill;
    let mut last = sample();
    let mut began = last.at;
    let mut signalled = None::<Instant>;
    while phase != Phase::End {
        match events.recv_timeout(INTERVAL.saturating_sub(last.at.elapsed())) {
            Ok(Event::News(next)) => {
                phase = next;
                last = sample();
                began = last.at;
            }
            Ok(Event::Signal(signal)) if ends(signal) => match signalled {
                None => {
                    signalled = Some(Instant::now());
                    control.stop();
                    note("Stopping. Another Ctrl-C quits without removing the keys.");
                }
                Some(first) if first.elapsed() < SAME_SIGNAL => {}
                Some(_) => {
                    note(keys.remedy());
                    process::exit(1);
                }
            },
            Ok(_) => {}
            Err(_) => {
                let now = sample();
                note(format_args!(
                    "{:>5} s  {}",
                    (now.at - began).as_secs(),
                    describe(phase, &last, &now)
                ));
                last = now;
            }
        }
    }
}

fn describe(phase: Phase, last: &Sample, now: &Sample) -> String {
    let name = match phase {
        Phase::Fill => "writing keys",
        Phase::WarmUp => "warming up",
        Phase::Measurement => "measuring",
        Phase::Removal | Phase::End => return "removing keys".into(),
    };
    let rate = (now.succeeded - last.succeeded) as f64 / (now.at - last.at).as_secs_f64();
    format!(
        "{name:<12} {rate:>8.0} per second, {} failed",
        now.failed - last.failed
    )
}
