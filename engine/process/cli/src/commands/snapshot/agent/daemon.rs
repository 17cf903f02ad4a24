//! The snapshot agent's main thread: election, schedule and signals.
//!
//! The lock, the running backup and the signals each have a thread, and the main thread waits for their
//! events on one channel. At most one backup runs at a time. The schedule outlasts a term of leadership, so
//! an agent that loses and regains the lock does not use up the retained archives with extra backups.

use std::{
    sync::{
        Arc, mpsc,
        mpsc::{Receiver, Sender},
    },
    thread,
    time::{Duration, Instant},
};

use signal_hook::consts::SIGHUP;

use super::{
    LOG,
    backup::Backup,
    cancel::Cancel,
    config::{Config, Election},
    health::{Reporter, Status},
};
use crate::{
    commands::lock::election::{Candidate, Change},
    error::CliError,
    process::{child, child::Event},
};

/// Between two candidacies. It also lets a standby take the lock that this agent gave up.
const ELECTION_PAUSE: Duration = Duration::from_secs(5);
/// How long a shutdown waits for a cancelled backup to remove its partial upload.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

enum News {
    /// A change of the candidacy with this number.
    Lock(u64, Change),
    BackupEnded(Result<String, String>),
}

/// Why a candidacy ends.
enum End {
    Shutdown,
    /// The lock is lost or given up, or could not be waited for.
    Because(String),
}

/// What the main thread waits for.
enum Wake {
    Elected,
    BackupEnded(Result<String, String>),
    Deadline,
}

pub(super) fn run(config: Config) -> Result<(), CliError> {
    let (sender, receiver) = mpsc::channel();
    child::take_signals(sender.clone())?;
    let events = Events {
        sender,
        receiver,
        candidacy: 0,
    };
    let backup = Arc::new(config.backup);
    if config.interval.is_zero() {
        let outcome = events.back_up(&backup);
        let outcome = outcome.unwrap_or_else(|_| Err("interrupted by a signal".into()));
        let saved = outcome.map_err(|why| CliError(format!("Error saving snapshot: {why}")))?;
        log::info!(target: LOG, "{saved}");
        return Ok(());
    }
    log::info!(target: LOG, "Snapshot agent running");
    for storage in &backup.destinations {
        log::info!(target: LOG, "Snapshots go to {storage}");
    }
    let reporter = Reporter::start(config.service);
    let mut daemon = Daemon {
        backup,
        election: config.election,
        interval: config.interval,
        next_backup: Instant::now(),
        status: Status::default(),
        reporter,
        events,
    };
    daemon.run();
    daemon.reporter.stop();
    log::info!(target: LOG, "Snapshot agent stopped");
    Ok(())
}

struct Events {
    sender: Sender<Event<News>>,
    receiver: Receiver<Event<News>>,
    /// The number of the current candidacy. The threads of earlier ones may still send events.
    candidacy: u64,
}

impl Events {
    fn wait(&self, deadline: Option<Instant>) -> Result<Wake, End> {
        loop {
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            // `self.sender` keeps the channel open, so an error is a timeout.
            let Ok(event) = self.receiver.recv_timeout(left.unwrap_or(Duration::MAX)) else {
                return Ok(Wake::Deadline);
            };
            return match event {
                // Scripts send it to reload, and a service manager would not restart after a clean exit.
                Event::Signal(SIGHUP) => {
                    log::warn!(target: LOG, "SIGHUP is ignored: restart the snapshot agent to reload its configuration");
                    continue;
                }
                Event::Signal(signal) if child::ends(signal) => Err(End::Shutdown),
                Event::News(News::BackupEnded(outcome)) => Ok(Wake::BackupEnded(outcome)),
                Event::News(News::Lock(candidacy, change)) if candidacy == self.candidacy => {
                    match change {
                        Change::Elected => Ok(Wake::Elected),
                        Change::Ended(why) => Err(End::Because(why)),
                    }
                }
                _ => continue,
            };
        }
    }

    /// Runs a backup and returns its outcome. The end of the candidacy cancels it.
    fn back_up(&self, backup: &Arc<Backup>) -> Result<Result<String, String>, End> {
        let cancel = Cancel::default();
        let (backup, cancelled, sender) = (backup.clone(), cancel.clone(), self.sender.clone());
        thread::spawn(move || {
            let _ = sender.send(Event::News(News::BackupEnded(backup.run(&cancelled))));
        });
        let (mut end, mut deadline) = (None, None);
        loop {
            match self.wait(deadline) {
                Ok(Wake::BackupEnded(outcome)) => return end.map_or(Ok(outcome), Err),
                Ok(Wake::Deadline) => return Err(End::Shutdown),
                Ok(Wake::Elected) => {}
                Err(End::Shutdown) => {
                    cancel.set();
                    deadline.get_or_insert(Instant::now() + SHUTDOWN_TIMEOUT);
                    end = Some(End::Shutdown);
                }
                Err(lost) => {
                    cancel.set();
                    end.get_or_insert(lost);
                }
            }
        }
    }
}

struct Daemon {
    backup: Arc<Backup>,
    election: Election,
    interval: Duration,
    next_backup: Instant,
    status: Status,
    reporter: Reporter,
    events: Events,
}

impl Daemon {
    /// Returns at a shutdown.
    fn run(&mut self) {
        loop {
            log::info!(target: LOG, "Waiting to obtain leadership...");
            let End::Because(why) = self.contend() else {
                return;
            };
            match self.status.leader_since.take() {
                Some(_) => log::warn!(target: LOG, "Lost leadership: {why}"),
                None => {
                    let key = &self.election.key;
                    log::error!(target: LOG, "Cannot obtain the lock {key}: {why}");
                }
            }
            self.reporter.report(&self.status);
            self.events.candidacy += 1;
            let resume = Instant::now() + ELECTION_PAUSE;
            if self.events.wait(Some(resume)).is_err() {
                return;
            }
        }
    }

    /// One candidacy, from the creation of its session to the destruction.
    fn contend(&mut self) -> End {
        let (sender, candidacy) = (self.events.sender.clone(), self.events.candidacy);
        let notify = Arc::new(move |change| {
            let _ = sender.send(Event::News(News::Lock(candidacy, change)));
        });
        let Election {
            client,
            key,
            session_ttl,
            ..
        } = &self.election;
        let name = wire::texts::SNAPSHOT_SESSION;
        let candidate = match Candidate::start(client, name, key, *session_ttl, notify) {
            Ok(candidate) => candidate,
            Err(CliError(why)) => return End::Because(why),
        };
        let end = match self.events.wait(None) {
            Ok(_) => self.lead(),
            Err(end) => end,
        };
        if let Err(why) = candidate.resign() {
            log::warn!(target: LOG, "Cannot destroy the session, which will end by its TTL: {why}");
        }
        end
    }

    fn lead(&mut self) -> End {
        log::info!(target: LOG, "Obtained leadership");
        self.status.leader_since = Some(Instant::now());
        self.reporter.report(&self.status);
        let mut failures = 0;
        while failures < self.election.max_failures {
            match self.back_up_when_due() {
                Ok(true) => failures = 0,
                Ok(false) => failures += 1,
                Err(end) => return end,
            }
        }
        End::Because(format!(
            "{failures} backups in a row failed (-max-failures), so another agent may try"
        ))
    }

    /// Waits until a backup is due and runs it. Returns whether it succeeded.
    fn back_up_when_due(&mut self) -> Result<bool, End> {
        self.events.wait(Some(self.next_backup))?;
        let began = Instant::now();
        let outcome = self.events.back_up(&self.backup)?;
        self.next_backup = began + self.interval;
        match &outcome {
            Ok(saved) => log::info!(target: LOG, "{saved}"),
            Err(why) => log::error!(target: LOG, "Backup failed: {why}"),
        }
        let is_saved = outcome.is_ok();
        self.status.last_backup = Some((Instant::now(), outcome));
        self.reporter.report(&self.status);
        Ok(is_saved)
    }
}
