//! Repeats a step until the cluster is ready for it.

use std::{
    thread,
    time::{Duration, Instant},
};

use crate::{
    error::CliError,
    format::{durations, output::note},
};

/// Between two attempts of a step.
const PAUSE: Duration = Duration::from_millis(500);
/// Most machines that one message names.
const NAMED_MAX: usize = 10;

/// Reads `-timeout`.
pub(super) fn timeout(text: &str) -> Result<Duration, &'static str> {
    durations::parse(text).ok_or("give a duration such as 90s or 5m")
}

/// Repeats `step` until it succeeds, or returns its last error.
pub(super) fn retry<T, E>(
    timeout: Duration,
    mut step: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let began = Instant::now();
    loop {
        match step() {
            Err(_) if began.elapsed() < timeout => thread::sleep(PAUSE),
            outcome => return outcome,
        }
    }
}

/// Repeats `step` until it succeeds, and shows each new reason why it has not.
pub(super) fn wait<T>(
    timeout: Duration,
    what: &str,
    mut step: impl FnMut() -> Result<T, CliError>,
) -> Result<T, CliError> {
    let (began, mut shown) = (Instant::now(), String::new());
    let outcome = retry(timeout, || {
        step().inspect_err(|CliError(why)| {
            if shown != *why && (PAUSE..timeout).contains(&began.elapsed()) {
                note(format_args!("Waiting for {what}: {why}"));
                shown.clone_from(why);
            }
        })
    });
    outcome.map_err(|why| {
        let waited = durations::print(timeout);
        CliError(format!(
            "Error: waited {waited} for {what}: {why}\nThen run this command again."
        ))
    })
}

/// Fails with the first of these lines, each of which is about a machine that is not ready.
pub(super) fn none_of(lines: &[String]) -> Result<(), CliError> {
    if lines.is_empty() {
        return Ok(());
    }
    let named = lines[..lines.len().min(NAMED_MAX)].join("\n  ");
    Err(CliError(format!("{} not ready\n  {named}", lines.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_counts_all_machines_and_names_at_most_named_max() {
        let CliError(text) = none_of(&vec!["web".to_owned(); NAMED_MAX + 1]).unwrap_err();
        assert!(text.starts_with("11 ") && text.matches("web").count() == NAMED_MAX);
    }
}
