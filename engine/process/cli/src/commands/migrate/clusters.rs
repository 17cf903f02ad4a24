//! The steps of an attempt as HTTP requests, and the archives that they save.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek, Write},
    sync::{Arc, Mutex},
    thread::sleep,
    time::{Duration, Instant},
};

use curia_archive::{ArchiveError, container::unpack, decode::Decoder};
use curia_migration::{
    Attempt,
    command::Clusters,
    inventory::Inventory,
    obstacles::{self, Status},
};

use super::consul::Consul;
use crate::{
    client::{Client, Reply, flags::ClientFlags},
    commands::snapshot::files::scratch,
    error::CliError,
};

pub(super) const ROUTES: &str = "/v1/operator/migration";
/// Between two looks at the standbys.
const POLL: Duration = Duration::from_millis(20);
/// Makes a standby refuse a request, which it would otherwise hold. Servers ignore it.
pub(super) const NOT_FOR_STANDBYS: &str = "curia-migrate";

/// For a server that does not answer.
pub(super) const REMEDY: &str = "Name a running server of that cluster";

/// The attempts of this command.
#[derive(Default)]
struct Opened {
    last: Option<u64>,
    is_closed: bool,
}

/// The two clusters.
pub(super) struct Both {
    curia: Client,
    pub(super) consul: Consul,
    opened: Arc<Mutex<Opened>>,
    grace: Duration,
    begun: Instant,
    /// The last archive, in a file without a name.
    archive: File,
    /// Consul's index when it was saved; `None` unless it is complete.
    pub(super) archive_index: Option<u64>,
    /// The last time at which the fleet is known not to have switched, give or take a response.
    pub(super) undecided_at: Instant,
    /// What the last restore has left out.
    pub(super) warnings: Vec<String>,
}

impl Both {
    pub(super) fn new(
        curia: &ClientFlags,
        consul: &ClientFlags,
        grace: Duration,
    ) -> Result<Self, String> {
        Ok(Self {
            curia: Client::new(curia)
                .map_err(of_curia)?
                .first_only()
                .with_remedy(REMEDY),
            consul: Consul::new(consul)?,
            opened: Arc::default(),
            grace,
            begun: Instant::now(),
            archive: scratch(&std::env::temp_dir())?,
            archive_index: None,
            undecided_at: Instant::now(),
            warnings: Vec::new(),
        })
    }

    /// The same clusters and attempts, for another thread.
    pub(super) fn share(&self) -> Result<Self, String> {
        Ok(Self {
            curia: self.curia.clone(),
            consul: self.consul.clone(),
            opened: Arc::clone(&self.opened),
            archive: scratch(&std::env::temp_dir())?,
            archive_index: None,
            warnings: Vec::new(),
            ..*self
        })
    }

    /// Refuses further attempts, and returns the number of the last one. It waits for one that is being opened.
    pub(super) fn close(&self) -> Option<u64> {
        let mut opened = self.opened.lock().expect("its holders do not panic");
        opened.is_closed = true;
        opened.last
    }

    fn get<T: serde::de::DeserializeOwned>(&self, route: &str) -> Result<T, String> {
        self.ask(&format!("{ROUTES}/{route}"))
    }

    /// Reads a document from curia.
    pub(super) fn ask<T: serde::de::DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        let reply = self.curia.get(path, &[NOT_FOR_STANDBYS.to_owned()]);
        accepted(reply)?.json().map_err(of_curia)
    }

    /// What the last archive holds.
    pub(super) fn copy(&mut self) -> Result<Inventory, String> {
        self.archive.rewind().map_err(unreadable)?;
        inventory(&self.archive)
    }

    /// What Consul holds now. Without a leader, only a stale read can tell.
    pub(super) fn last_state(&self, is_stale: bool) -> Result<Inventory, String> {
        inventory(self.consul.snapshot(is_stale)?.1)
    }
}

fn unreadable(why: impl std::fmt::Display) -> String {
    format!("cannot read Consul's snapshot: {why}")
}

fn inventory(archive: impl Read) -> Result<Inventory, String> {
    let mut state = scratch(&std::env::temp_dir())?;
    let read = || -> Result<Inventory, ArchiveError> {
        let mut unpacked = BufWriter::new(&state);
        unpack(BufReader::new(archive), &mut unpacked)?;
        unpacked.flush()?;
        drop(unpacked);
        state.rewind()?;
        let (mut state, mut inventory) = (BufReader::new(state), Inventory::default());
        let mut rows = Decoder::new(&mut state)?;
        while let Some((kind, row)) = rows.next_row()? {
            inventory.add(&kind, &row);
        }
        Ok(inventory)
    };
    read().map_err(unreadable)
}

fn of_curia(CliError(why): CliError) -> String {
    format!("curia (-http-addr): {why}")
}

/// The refusals of the migration's rules are sentences for the operator.
fn accepted(reply: Result<Reply, CliError>) -> Result<Reply, String> {
    let reply = reply.map_err(of_curia)?;
    match reply.status {
        200 => Ok(reply),
        400 | 409 => Err(String::from_utf8_lossy(&reply.body).into_owned()),
        404 => Err("-http-addr is not a curia server".to_owned()),
        _ => Err(of_curia(reply.refusal())),
    }
}

impl Clusters for Both {
    type Error = String;

    fn status(&mut self) -> Result<Status, String> {
        self.get("status")
    }

    fn attempt(&mut self) -> Result<Attempt, String> {
        self.get("attempt")
    }

    fn open(&mut self, attempt: &Attempt) -> Result<(), String> {
        let body = serde_json::to_vec(attempt).expect("plain data");
        let mut opened = self.opened.lock().expect("its holders do not panic");
        if opened.is_closed {
            return Err(super::INTERRUPTED.to_owned());
        }
        accepted(self.curia.put(&format!("{ROUTES}/attempt"), &[], &body))?;
        opened.last = Some(attempt.number);
        Ok(())
    }

    fn abort(&mut self, number: u64) -> Result<(), String> {
        accepted(
            self.curia
                .delete(&format!("{ROUTES}/attempt/{number}"), &[]),
        )
        .map(drop)
    }

    fn clients(&mut self) -> Result<Vec<obstacles::Client>, String> {
        self.consul.clients()
    }

    fn save(&mut self) -> Result<(), String> {
        self.archive_index = None;
        let (index, mut archive) = self.consul.snapshot(false)?;
        let mut copy = || {
            self.archive.set_len(0)?;
            self.archive.rewind()?;
            io::copy(&mut archive, &mut self.archive)?;
            self.archive.rewind()
        };
        copy().map_err(|error| {
            format!("cannot save Consul's snapshot to a temporary file: {error}")
        })?;
        self.archive_index = Some(index);
        self.show_progress(&format!("Saved Consul's state at index {index}"));
        Ok(())
    }

    fn restore(&mut self, number: u64) -> Result<(), String> {
        let (path, grace) = (
            format!("{ROUTES}/snapshot/{number}"),
            format!("grace={}s", self.grace.as_secs()),
        );
        self.undecided_at = Instant::now();
        self.warnings = accepted(self.curia.upload(&path, &[grace], &mut self.archive))?.warnings;
        self.undecided_at = Instant::now();
        Ok(())
    }

    fn pause(&mut self) {
        sleep(POLL);
    }

    fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    fn show_progress(&mut self, line: &str) {
        super::note(line);
    }
}
