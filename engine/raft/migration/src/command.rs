//! The order of the steps of `curia migrate`.
//!
//! Invariant: the archive is saved only after every standby has confirmed the attempt that it is restored in.

use std::{fmt::Display, time::Duration};

use crate::{
    Attempt, Phase, Report,
    obstacles::{self, Client, Status},
    registrations::Lists,
};

/// How long a rehearsal waits for the answers of the standbys.
const ROLL_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a rehearsal, which delays no request.
const REHEARSAL_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the command asks for the decision of an attempt that has failed.
const DECISION_TIMEOUT: Duration = Duration::from_secs(30);

/// The two clusters. Each call blocks, and may fail whether or not it has taken effect.
pub trait Clusters {
    /// Why a call has failed.
    type Error: Display;

    /// curia's status.
    fn status(&mut self) -> Result<Status, Self::Error>;
    /// The last attempt. It needs no token, so it works before and after the switch.
    fn attempt(&mut self) -> Result<Attempt, Self::Error>;
    /// Opens an attempt.
    fn open(&mut self, attempt: &Attempt) -> Result<(), Self::Error>;
    /// Aborts an attempt if it is open.
    fn abort(&mut self, number: u64) -> Result<(), Self::Error>;
    /// Consul's live clients.
    fn clients(&mut self) -> Result<Vec<Client>, Self::Error>;
    /// Saves a consistent archive from Consul.
    fn save(&mut self) -> Result<(), Self::Error>;
    /// Restores that archive in an attempt, which decides it unless it is a rehearsal.
    fn restore(&mut self, number: u64) -> Result<(), Self::Error>;
    /// Waits a moment.
    fn pause(&mut self);
    /// The time of a monotonic clock.
    fn now(&self) -> Duration;
    /// Shows progress.
    fn show_progress(&mut self, line: &str);
}

/// Why an attempt has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttemptError<E> {
    /// A call of [`Clusters`] has failed.
    #[error("{0}")]
    Call(E),
    /// The servers have ended the attempt.
    #[error(
        "the attempt has ended early: it timed out, a standby was added or lost its record, or another command has begun; \
         run the command again"
    )]
    Interrupted,
    /// The fleet cannot switch, for these reasons.
    #[error("{}", .0.join("\n"))]
    Obstacles(Vec<String>),
}

impl<E> From<E> for AttemptError<E> {
    fn from(error: E) -> Self {
        Self::Call(error)
    }
}

/// The result of [`rehearse`].
#[derive(Debug)]
pub struct Rehearsal {
    /// What would make a switch fail.
    pub obstacles: Vec<String>,
    /// The answers of the standbys.
    pub standbys: Vec<Report>,
    /// The services and checks that they have listed.
    pub lists: Lists,
    /// How long requests would have been held.
    pub pause: Duration,
}

/// The result of [`switch`].
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    /// The fleet is on curia.
    Switched,
    /// It stays on Consul, for this reason.
    Aborted(String),
    /// The attempt has failed for this reason, and curia's servers do not tell their decision.
    Unknown(String),
}

fn open<C: Clusters>(
    clusters: &mut C,
    is_rehearsal: bool,
    timeout: Duration,
) -> Result<u64, C::Error> {
    let attempt = Attempt {
        number: clusters.attempt()?.number + 1,
        phase: Phase::Open,
        is_rehearsal,
        timeout_ms: timeout.as_millis() as u64,
    };
    clusters.open(&attempt).map(|()| attempt.number)
}

/// The status once every standby has answered, or at `deadline`.
fn answers<C: Clusters>(
    clusters: &mut C,
    number: u64,
    deadline: Duration,
) -> Result<Status, C::Error> {
    loop {
        let status = clusters.status()?;
        let has_all = status.standbys.iter().all(|it| it.attempt == number);
        if has_all || clusters.now() >= deadline || !is_open(&status, number) {
            return Ok(status);
        }
        clusters.pause();
    }
}

fn is_open(status: &Status, number: u64) -> bool {
    (status.attempt.number, status.attempt.phase) == (number, Phase::Open)
}

/// Tries every step of a switch without holding a request or changing the state.
pub fn rehearse<C: Clusters>(clusters: &mut C) -> Result<Rehearsal, AttemptError<C::Error>> {
    let mut lists = Lists::default();
    loop {
        let number = open(clusters, true, REHEARSAL_TIMEOUT)?;
        let rehearsal = try_steps(clusters, number, &mut lists);
        // The next attempt replaces a rehearsal that is still open.
        let _ = clusters.abort(number);
        if let Some(rehearsal) = rehearsal? {
            return Ok(rehearsal);
        }
    }
}

/// `None` if the standbys must first be asked for further parts of their lists.
fn try_steps<C: Clusters>(
    clusters: &mut C,
    number: u64,
    lists: &mut Lists,
) -> Result<Option<Rehearsal>, AttemptError<C::Error>> {
    let begun = clusters.now();
    let mut status = answers(clusters, number, begun + ROLL_CALL_TIMEOUT)?;
    if !is_open(&status, number) {
        return Err(AttemptError::Interrupted);
    }
    lists.take(number, &mut status.standbys);
    let mut obstacles = obstacles::of_standbys(number, &status, &clusters.clients()?);
    if obstacles.is_empty() && lists.awaits_more(&status.standbys) {
        return Ok(None);
    }
    clusters.show_progress("Rehearsing the copy");
    let copied = clusters.save().and_then(|()| clusters.restore(number));
    obstacles.extend(copied.err().map(|why| why.to_string()));
    Ok(Some(Rehearsal {
        obstacles,
        standbys: status.standbys,
        lists: std::mem::take(lists),
        pause: clusters.now() - begun,
    }))
}

/// Holds the fleet's requests, copies the state and decides.
///
/// # Errors
/// If the attempt is not known to have opened. If it has, the servers abort it after `timeout`.
pub fn switch<C: Clusters>(clusters: &mut C, timeout: Duration) -> Result<Decision, C::Error> {
    let deadline = clusters.now() + timeout;
    let number = open(clusters, false, timeout)?;
    clusters.show_progress(&format!("Attempt {number}: holding requests"));
    Ok(match hold_and_copy(clusters, number, deadline) {
        Ok(()) => Decision::Switched,
        Err(why) => give_up(clusters, number, why.to_string()),
    })
}

fn hold_and_copy<C: Clusters>(
    clusters: &mut C,
    number: u64,
    deadline: Duration,
) -> Result<(), AttemptError<C::Error>> {
    let status = answers(clusters, number, deadline)?;
    if !is_open(&status, number) && clusters.now() < deadline {
        return Err(AttemptError::Interrupted);
    }
    // Asked again, because a machine may have joined Consul since the rehearsal.
    let obstacles = obstacles::of_standbys(number, &status, &clusters.clients()?);
    if !obstacles.is_empty() {
        return Err(AttemptError::Obstacles(obstacles));
    }
    let count = status.standbys.len();
    clusters.show_progress(&format!("All standbys hold ({count}); saving from Consul"));
    clusters.save()?;
    clusters.show_progress("Restoring into curia");
    Ok(clusters.restore(number)?)
}

/// Aborts an attempt, for the reason `why`, unless it has switched.
///
/// A restore that has failed here may yet succeed on a server, so only the log tells the decision.
pub fn give_up(clusters: &mut impl Clusters, number: u64, why: String) -> Decision {
    let deadline = clusters.now() + DECISION_TIMEOUT;
    while clusters.now() < deadline {
        // After a switch the token is unknown, and this fails.
        let _ = clusters.abort(number);
        match clusters.attempt() {
            Ok(last) if last.phase == Phase::Switched => return Decision::Switched,
            Ok(last)
                if last.number > number
                    || (last.number, last.phase) == (number, Phase::Aborted) =>
            {
                return Decision::Aborted(why);
            }
            _ => clusters.pause(),
        }
    }
    Decision::Unknown(why)
}
