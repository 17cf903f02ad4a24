//! `curia log inspect` and `curia log repair`: offline tools for the WALs of a stopped server.
//!
//! Both take a data directory, or the directory of one log in it. They hold the data directory's lock
//! while they run, so no server can write at the same time.

use std::{
    fs::File,
    io,
    io::Write,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use curia_cluster::identity::{DataDir, Identity, LogName, log_path};
use curia_io::Dir;
use curia_membership::describe_changes;
use curia_wal::{Cut, LogConfig, LogIdentity};
use wire::PeerSetChange;

use crate::{error::CliError, format::output::say};

/// A log and whose it is.
pub(super) struct Found {
    pub(super) path: PathBuf,
    pub(super) identity: LogIdentity,
}

/// The data directory of a stopped server, locked until this is dropped.
pub(super) struct Stopped {
    pub(super) data_dir: PathBuf,
    pub(super) identity: Identity,
    _lock: File,
}

impl Stopped {
    /// Locks the data directory that `dir` is, or is a folder of.
    pub(super) fn hold(dir: &Path) -> Result<Self, CliError> {
        check_dir(dir)?;
        let mut data_dir = dir.canonicalize().map_err(|error| in_path(dir)(&error))?;
        if !data_dir.join("identity.json").try_exists().unwrap_or(true) {
            data_dir.pop();
        }
        let held = DataDir::hold(&data_dir).map_err(|error| CliError(format!("Error: {error}")))?;
        let (_lock, identity) = held;
        Ok(Self {
            data_dir,
            identity,
            _lock,
        })
    }

    /// All logs, the system shard's first.
    pub(super) fn logs(&self) -> Vec<Found> {
        let found = |(no, name): (usize, &LogName)| Found {
            path: log_path(&self.data_dir, no as u16),
            identity: LogIdentity {
                log_id: name.id,
                salt: name.salt,
            },
        };
        self.identity.logs.iter().enumerate().map(found).collect()
    }
}

/// Prints and verifies logs. An error when one of them is damaged.
pub(crate) fn inspect(dir: &Path) -> Result<(), CliError> {
    let (_lock, logs) = find(dir)?;
    let mut out = io::stdout().lock();
    let mut damaged = Vec::new();
    for found in &logs {
        let shown = writeln!(out, "log {}", found.path.display());
        shown.map_err(|error| in_path(&found.path)(&error))?;
        let disk = Dir::open(&found.path).map_err(|error| in_path(&found.path)(&error))?;
        let inspection = curia_wal::inspect_with(&disk, found.identity, true, describe, &mut out)
            .map_err(|error| in_path(&found.path)(&error))?;
        if !inspection.is_sound() {
            damaged.push(found.path.display().to_string());
        }
    }
    if damaged.is_empty() {
        return Ok(());
    }
    Err(CliError(format!("Error: damaged: {}", damaged.join(", "))))
}

/// Describes an entry that changes the peer set. `kind` is Raft's entry type, 0 for a command.
fn describe(kind: u8, data: &[u8]) -> Option<String> {
    if kind == 0 {
        return None;
    }
    let changes = match PeerSetChange::decode(&data.to_vec().into()) {
        Ok(change) => describe_changes(&change.previous, &change.next),
        Err(error) => vec![error.to_string()],
    };
    Some(match changes.is_empty() {
        true => "peer set change: members unchanged".to_owned(),
        false => format!("peer set change: {}", changes.join("; ").escape_debug()),
    })
}

/// Cuts logs where they cannot be decided.
pub(crate) fn repair(flags: &LogRepair) -> Result<(), CliError> {
    let (_lock, logs) = find(&flags.dir)?;
    if !flags.cut_tail {
        return Err(CliError(
            "Error: no repair action given: -cut-tail truncates the log at its damaged end. \
             Acknowledged entries may be lost; a server with running peers repairs its log from \
             them and does not need this command"
                .into(),
        ));
    }
    let mut printed = Ok(());
    for found in &logs {
        let disk = Dir::open(&found.path).map_err(|error| in_path(&found.path)(&error))?;
        let cut = curia_wal::repair_cut_tail(&disk, &LogConfig::default(), found.identity)
            .map_err(|error| in_path(&found.path)(&error))?;
        let report = match cut {
            None => format!(
                "{}: nothing is missing; nothing was changed",
                found.path.display()
            ),
            Some(cut) => describe_cut(&found.path, &cut),
        };
        // An unwritable output must not leave the other logs unrepaired.
        printed = printed.and(say(report));
    }
    printed
}

fn describe_cut(path: &Path, cut: &Cut) -> String {
    let mut text = format!(
        "{}: the log now ends at {}; {} entries remain. Later data was removed from the log",
        path.display(),
        cut.at,
        cut.entries
    );
    for kept in &cut.kept {
        text += &format!("\n  removed bytes saved in: {}", path.join(kept).display());
    }
    text
}

/// The logs that a path means, and their locked data directory.
fn find(dir: &Path) -> Result<(Stopped, Vec<Found>), CliError> {
    let stopped = Stopped::hold(dir)?;
    let dir = dir.canonicalize().map_err(|error| in_path(dir)(&error))?;
    let data_dir = &stopped.data_dir;
    let mut logs = stopped.logs();
    logs.retain(|log| dir == *data_dir || dir == log.path);
    if logs.is_empty() {
        return Err(CliError(format!(
            "Error: {} is not a log of the data directory {}",
            dir.display(),
            data_dir.display()
        )));
    }
    Ok((stopped, logs))
}

pub(super) fn in_path(path: &Path) -> impl Fn(&dyn std::fmt::Display) -> CliError {
    let path = path.display().to_string();
    move |error| CliError(format!("Error: {path}: {error}"))
}

fn check_dir(dir: &Path) -> Result<(), CliError> {
    if dir.is_dir() {
        return Ok(());
    }
    let what = if dir.try_exists().map_err(|error| in_path(dir)(&error))? {
        "is not a directory"
    } else {
        "does not exist"
    };
    Err(CliError(format!(
        "Error: {} {what}: specify a server's data directory, or the directory of a log in it",
        dir.display()
    )))
}

#[derive(Debug, Subcommand)]
pub(crate) enum LogCommand {
    /// Prints and verifies a write-ahead log without changing it.
    Inspect(LogInspect),
    /// Truncates the damaged end of a write-ahead log, as a last resort.
    ///
    /// Use this only for a single server that refuses to start because it cannot determine whether the
    /// end of its log is a torn write or corruption. A server with running peers repairs its log from
    /// them automatically.
    Repair(LogRepair),
}

#[derive(Args, Debug)]
pub(crate) struct LogInspect {
    /// The server's data directory, or the directory of one log in it
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct LogRepair {
    /// Truncates the log at the damaged position. Acknowledged entries may be lost; the removed bytes
    /// are saved next to the log.
    #[arg(long)]
    pub(crate) cut_tail: bool,
    /// The server's data directory, or the directory of one log in it
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
}

#[cfg(test)]
mod tests {
    use curia_wal::{EntryRef, Log};
    use wire::{Index, Member, PeerSet, ServerId, ShardId, Term, Uuid};

    use super::*;

    /// A data directory with one log of twenty entries.
    fn data_dir(path: &Path) -> PathBuf {
        let data = DataDir::open(path, None, "dc1", 1).unwrap();
        let log_dir = data.log_path(0);
        std::fs::create_dir_all(&log_dir).unwrap();
        let name = &data.identity().logs[0];
        let identity = LogIdentity {
            log_id: name.id,
            salt: name.salt,
        };
        let disk = Dir::open(&log_dir).unwrap();
        let config = LogConfig {
            segment_bytes: 1 << 20,
            ..LogConfig::default()
        };
        let mut log = Log::create(&disk, config, identity).unwrap();
        for index in 1..=20 {
            let entry = EntryRef {
                index: Index(index),
                term: Term(1),
                kind: 0,
                data: &[7; 2000],
            };
            log.append(ShardId(0), entry);
            log.flush_blocking(&disk, 0).unwrap();
        }
        log_dir
    }

    fn repair_with(dir: &Path, cut_tail: bool) -> Result<(), CliError> {
        let dir = dir.to_owned();
        repair(&LogRepair { cut_tail, dir })
    }

    #[test]
    fn a_damaged_log_is_reported_cut_and_whole_again() {
        let place = tempfile::tempdir().unwrap();
        let log_dir = data_dir(place.path());
        inspect(place.path()).unwrap();
        inspect(&log_dir).unwrap();
        let segment = log_dir.join("0000000000000001.segment");
        let mut bytes = std::fs::read(&segment).unwrap();
        bytes[10 * 4096 + 1000] ^= 1;
        std::fs::write(&segment, &bytes).unwrap();
        let error = inspect(&log_dir).unwrap_err();
        assert!(error.0.contains("damaged"), "{}", error.0);
        assert!(
            repair_with(&log_dir, false)
                .unwrap_err()
                .0
                .contains("-cut-tail")
        );
        repair_with(&log_dir, true).unwrap();
        inspect(place.path()).unwrap();
        let kept: Vec<_> = std::fs::read_dir(&log_dir)
            .unwrap()
            .filter_map(|entry| entry.unwrap().file_name().into_string().ok())
            .filter(|name| name.ends_with(".cut"))
            .collect();
        assert_eq!(
            kept.len(),
            2,
            "the cut bytes and the segment after: {kept:?}"
        );
    }

    #[test]
    fn peer_set_changes_are_described() {
        let with = |count: u8| PeerSet {
            cluster_id: Uuid([9; 16]),
            shards: 1,
            members: Vec::from_iter((1..=count).map(|no| Member {
                raft_id: ServerId(no.into()),
                node_id: Uuid([no; 16]),
                name: format!("s{no}"),
                address: format!("10.0.0.{no}:8300"),
                voter: no == 1,
                leader: false,
            })),
            ..PeerSet::default()
        };
        let change = |previous, next| PeerSetChange { previous, next }.encode();
        let added = describe(2, &change(with(1), with(2))).unwrap();
        assert!(
            added.starts_with("peer set change: server added: name=s2 address=10.0.0.2:8300"),
            "{added}"
        );
        let same = change(with(1), with(1));
        assert!(describe(2, &same).unwrap().ends_with("members unchanged"));
        assert_eq!(describe(0, &same), None);
    }

    #[test]
    fn a_directory_in_use_or_of_something_else_is_refused() {
        let place = tempfile::tempdir().unwrap();
        let log_dir = data_dir(place.path());
        let held = DataDir::open(place.path(), None, "dc1", 1).unwrap();
        for dir in [place.path(), &log_dir] {
            let error = inspect(dir).unwrap_err();
            assert!(error.0.contains("in use"), "{}", error.0);
        }
        drop(held);
        std::fs::create_dir(place.path().join("other")).unwrap();
        let error = inspect(&place.path().join("other")).unwrap_err();
        assert!(error.0.contains("is not a log of"), "{}", error.0);
        assert!(
            inspect(&place.path().join("none"))
                .unwrap_err()
                .0
                .contains("does not exist")
        );
    }
}
