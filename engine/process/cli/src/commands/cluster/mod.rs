//! `curia cluster`: sets up a secure cluster from one private folder.
//!
//! ```text
//! init      workstation   creates the folder, with the CA and all secrets
//! bundle    workstation   writes one machine's files to standard output
//! install   machine       checks a bundle, puts its files in place, and starts or reloads the agents
//! finish    workstation   creates and revokes tokens, and waits for the machines and a backup
//! remove    workstation   takes a machine out of the folder
//! ```
//!
//! The secrets of tokens are chosen before the tokens exist, so a machine gets its files once.

mod bundle;
mod files;
mod finish;
mod folder;
mod init;
mod install;
mod packing;
mod plan;
mod target;
mod tokens;

use std::{borrow::Cow, net::IpAddr, path::PathBuf};

use clap::{Args, Subcommand};

use self::{folder::Folder, plan::Role};
use crate::{error::CliError, format::output::say};

/// Sets up a cluster with TLS, ACLs and backups, with one command for each machine.
///
///   curia cluster init prod s1=10.0.0.1 s2=10.0.0.2 s3=10.0.0.3
///   curia cluster bundle prod s1 | ssh root@s1 curia cluster install    # for each machine
///   curia cluster finish prod
///
/// Each command prints the next one, and can be repeated.
#[derive(Debug, Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum ClusterCommand {
    Init(init::InitFlags),
    Bundle(bundle::BundleFlags),
    Install(install::InstallFlags),
    Finish(finish::FinishFlags),
    Remove(RemoveFlags),
}

/// Takes a machine out of the folder. The next `curia cluster finish` revokes its tokens.
///
///   curia cluster remove prod web-1
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct RemoveFlags {
    /// The folder of `curia cluster init`
    folder: PathBuf,
    /// The machine's name
    name: String,
}

pub(crate) fn run(command: &ClusterCommand) -> Result<(), CliError> {
    match command {
        ClusterCommand::Init(flags) => init::run(flags),
        ClusterCommand::Bundle(flags) => bundle::run(flags),
        ClusterCommand::Install(flags) => install::run(flags),
        ClusterCommand::Finish(flags) => finish::run(flags),
        ClusterCommand::Remove(flags) => remove(flags),
    }
}

fn remove(flags: &RemoveFlags) -> Result<(), CliError> {
    let (mut folder, name) = (Folder::open(&flags.folder)?, &flags.name);
    if folder.plan.machines.contains_key(name) {
        let role = folder.plan.remove(name)?;
        folder.save()?;
        say(format!("Removed {name} from the folder."))?;
        if role == Role::Server {
            say(certificate_stays(name))?;
        }
    } else {
        plan::check_label("a machine's name", name)?;
        say(format!(
            "The folder has no machine {name}. Unless you have removed it already, check the name."
        ))?;
    }
    say(format!(
        "Next, stop and disable its agents, wait until `curia members` shows it as failed, and run:\n  . {env}\n  curia force-leave -prune {name}\n  curia cluster finish {folder}",
        env = shell_word(&folder.absolute(folder::ENV)),
        folder = folder.word(),
    ))
}

/// What no command can undo when a server is lost.
fn certificate_stays(name: &str) -> String {
    format!(
        "The old certificate of {name} stays valid until it expires. If its key may have leaked, replace the CA and \
         the cluster key, as the manual's page on security says."
    )
}

/// The command that gives a machine its files.
fn install_command(folder: &Folder, flags: &str, name: &str) -> String {
    format!(
        "curia cluster bundle {flags}{} {name} | ssh root@{name} curia cluster install",
        folder.word()
    )
}

/// Reads `NAME` or `NAME=ADDRESS`. The name is a DNS label, so it needs no quoting in a file or in a shell.
fn parse_machine(text: &str) -> Result<(String, Option<IpAddr>), CliError> {
    let (name, address) = text
        .split_once('=')
        .map_or((text, None), |(name, address)| (name, Some(address)));
    plan::check_label("a machine's name", name)?;
    let parse = |address: &str| {
        let parsed = address.parse::<IpAddr>().ok();
        parsed.filter(|ip| !ip.is_unspecified() && !ip.is_multicast()).ok_or_else(|| {
            CliError(format!("Error: {text:?}: the address must be one of that machine's IP addresses, as in {name}=10.0.0.1"))
        })
    };
    Ok((name.to_owned(), address.map(parse).transpose()?))
}

/// `text` as one word of a shell command.
fn shell_word(text: &str) -> Cow<'_, str> {
    if text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte))
    {
        text.into()
    } else {
        format!("'{}'", text.replace('\'', r"'\''")).into()
    }
}
