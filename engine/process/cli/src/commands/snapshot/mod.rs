//! `curia snapshot`: saves, restores and inspects snapshot archives, in a format shared with Consul.

mod agent;
mod decode;
pub(super) mod files;
mod inspect;
mod lineage;
mod pipe;
pub(super) mod progress;
mod restore;
mod save;

use std::{fs::File, time::Duration};

use clap::Subcommand;

use crate::error::{CliError, Context};

/// Saves, restores and inspects snapshots of the cluster state.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    Save(save::Save),
    Restore(restore::Restore),
    Inspect(inspect::Inspect),
    Decode(decode::Decode),
    Agent(agent::AgentFlags),
}

pub(crate) fn run(command: &SnapshotCommand) -> Result<(), CliError> {
    match command {
        SnapshotCommand::Save(flags) => save::run(flags),
        SnapshotCommand::Restore(flags) => restore::run(flags),
        SnapshotCommand::Inspect(flags) => inspect::run(flags),
        SnapshotCommand::Decode(flags) => decode::run(flags),
        SnapshotCommand::Agent(flags) => agent::run(flags),
    }
}

/// For a server to read an archive, and for all to carry it out: seconds for each gigabyte.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);

/// The one argument, a file; Consul's words for anything else.
fn file_of(args: &[String]) -> Result<&str, CliError> {
    match args {
        [file] => Ok(file),
        [] => Err(CliError("Missing FILE argument".to_owned())),
        args => Err(CliError(format!(
            "Too many arguments (expected 1, got {}); flags come before FILE",
            args.len()
        ))),
    }
}

/// Opens an archive; `-` is standard input.
pub(super) fn open(name: &str) -> Result<File, CliError> {
    if name == pipe::STANDARD {
        return pipe::input();
    }
    let opening = "Error opening snapshot file";
    let file = File::open(name).context(opening)?;
    if file.metadata().is_ok_and(|it| it.is_dir()) {
        return Err(CliError(format!(
            "{opening}: {name:?} is a directory; name an archive in it"
        )));
    }
    Ok(file)
}
