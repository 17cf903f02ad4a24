//! `curia generate`: man pages and shell completions from the command line's own definition.

use std::{fs, path::PathBuf};

use clap::{Args, Command, Subcommand};
use clap_complete::Shell;

use crate::{error::CliError, format::output};

#[derive(Debug, Subcommand)]
pub(crate) enum GenerateCommand {
    Completion(CompletionFlags),
    Man(ManFlags),
}

/// Prints a completion script for a shell.
///
///   curia generate completion bash > ~/.local/share/bash-completion/completions/curia
///
/// It completes commands, and flags that start with two dashes.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct CompletionFlags {
    /// The shell.
    shell: Shell,
}

/// Writes one man page per command into a directory.
///
///   curia generate man ~/.local/share/man/man1
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct ManFlags {
    /// The directory; it is created if it does not exist.
    dir: PathBuf,
}

/// `curia` is the definition of the whole command line.
pub(crate) fn run(command: &GenerateCommand, mut curia: Command) -> Result<(), CliError> {
    match command {
        GenerateCommand::Completion(CompletionFlags { shell }) => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut curia, "curia", &mut script);
            output::say(String::from_utf8_lossy(&script).trim_end())
        }
        GenerateCommand::Man(ManFlags { dir }) => fs::create_dir_all(dir)
            .and_then(|()| clap_mangen::generate_to(curia, dir))
            .map_err(|error| {
                let dir = dir.display();
                CliError(format!(
                    "Error: cannot write man pages to {dir}: {error}; name a writable directory"
                ))
            }),
    }
}
