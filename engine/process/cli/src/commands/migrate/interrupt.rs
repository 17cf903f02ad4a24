//! Aborts the open attempt when a signal ends `curia migrate`, so that the fleet's requests are not held any longer.
//!
//! The steps block on requests, so they have a thread of their own, and the main thread waits for their end or a signal.
//!
//! Invariant: no attempt opens after the one that a signal aborts.

use std::{
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use curia_migration::command::{self, Decision};

use super::{INTERRUPTED, clusters::Both, note, switch::outcome};
use crate::process::child::{self, Event};

/// Signals within this time count as one: `timeout` and a closing terminal send theirs twice.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// Runs `steps`. After the switch, the first signal lets them finish, because the fence must run.
pub(super) fn run(
    mut both: Both,
    steps: impl FnOnce(&mut Both) -> Result<String, String> + Send + 'static,
) -> Result<String, String> {
    let (sender, events) = mpsc::channel();
    child::take_signals(sender.clone()).map_err(|error| error.0)?;
    let mut for_abort = Some((both.share()?, sender.clone()));
    thread::spawn(move || sender.send(Event::News(steps(&mut both))));
    let mut signalled = Instant::now();
    loop {
        match events.recv().expect("the thread of the signals never ends") {
            Event::News(result) => return result,
            Event::Signal(signal) if child::ends(signal) => {}
            Event::Signal(_) | Event::ChildEnded => continue,
        }
        if let Some((both, sender)) = for_abort.take() {
            signalled = Instant::now();
            thread::spawn(move || abort(both).map(|why| sender.send(Event::News(Err(why)))));
        } else if signalled.elapsed() >= REPEAT_AFTER {
            return Err(format!(
                "{INTERRUPTED}; requests may be held until -timeout, or the fence may not have run; \
                 run the command again at once"
            ));
        }
    }
}

/// The command's error, or `None` if the fleet has switched.
fn abort(mut both: Both) -> Option<String> {
    note("Stopping; another signal ends the command at once");
    let Some(number) = both.close() else {
        return Some(format!(
            "{INTERRUPTED}; no request was held; run the command again"
        ));
    };
    let decision = command::give_up(&mut both, number, INTERRUPTED.to_owned());
    if decision == Decision::Switched {
        note("The fleet has already switched, so the fence and the comparison continue");
    }
    outcome(decision).err()
}
