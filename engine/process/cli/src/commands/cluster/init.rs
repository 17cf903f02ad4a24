//! `curia cluster init`: creates a cluster's folder, or prepares it for a rebuild.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, value_parser};
use wire::limits::SHARDS_MAX;

use super::{
    folder::{ENV, Folder, RESTORE_TOKEN},
    install_command, parse_machine,
    plan::{Phase, Plan, check_label},
    shell_word,
};
use crate::{
    error::CliError,
    format::output::{note, say},
};

/// Creates the private folder of a new cluster, with its CA and all its secrets.
///
///   curia cluster init prod s1=10.0.0.1 s2=10.0.0.2 s3=10.0.0.3
///   curia cluster init -rebuild prod    # after the loss of all servers
///
/// Whoever can read the folder controls the cluster, and a rebuild needs it. Keep a copy in a safe
/// place. An existing folder keeps its CA and its secrets.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct InitFlags {
    /// Name of the datacenter
    #[arg(
        long,
        value_name = "NAME",
        default_value = "dc1",
        conflicts_with = "rebuild"
    )]
    datacenter: String,
    /// Number of shards, which cannot be changed later; one suits most clusters
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        conflicts_with = "rebuild"
    )]
    #[arg(value_parser = value_parser!(u16).range(1..=SHARDS_MAX as i64))]
    shards: u16,
    /// Prepares an existing folder for new, empty servers, into which you then restore an archive
    #[arg(long)]
    rebuild: bool,
    /// The folder
    folder: PathBuf,
    /// Each server's name and IP address [default with -rebuild: those of the lost servers]
    #[arg(value_name = "NAME=ADDRESS", required_unless_present = "rebuild")]
    servers: Vec<String>,
}

pub(super) fn run(flags: &InitFlags) -> Result<(), CliError> {
    let servers = flags
        .servers
        .iter()
        .map(|text| server(text))
        .collect::<Result<Vec<_>, _>>()?;
    let folder = if flags.rebuild {
        rebuild(flags, servers)?
    } else {
        create(flags, &servers)?
    };
    folder.save()?;
    let word = folder.word();
    say(format!(
        "The folder {word} has the cluster's CA and secrets. Keep it private, and keep a copy."
    ))?;
    say("Next, with the package installed on each machine:")?;
    for (name, _) in folder.plan.servers() {
        say(format!("  {}", install_command(&folder, "", &name)))?;
    }
    if folder.plan.phase == Phase::Rebuilding {
        say(format!("  {}", restore_command(&folder)))?;
    } else {
        say(format!(
            "  curia cluster bundle -role=client {word} NAME=ADDRESS | ssh root@NAME curia cluster install    # each client agent"
        ))?;
    }
    say(format!("  curia cluster finish {word}"))
}

/// The command that restores an archive during a rebuild.
pub(super) fn restore_command(folder: &Folder) -> String {
    let [env, token] =
        [ENV, RESTORE_TOKEN].map(|name| shell_word(&folder.absolute(name)).into_owned());
    format!(". {env} && curia snapshot restore -token-file={token} -grace=10m ARCHIVE")
}

fn server(text: &str) -> Result<(String, IpAddr), CliError> {
    let (name, address) = parse_machine(text)?;
    let missing = || {
        CliError(format!(
            "Error: the server {name} needs its IP address, as in {name}=10.0.0.1"
        ))
    };
    Ok((name.clone(), address.ok_or_else(missing)?))
}

fn create(flags: &InitFlags, servers: &[(String, IpAddr)]) -> Result<Folder, CliError> {
    check_label("a datacenter's name", &flags.datacenter)?;
    if !Folder::exists(&flags.folder) {
        if let Some(text) = flags.folder.to_str().filter(|text| server(text).is_ok()) {
            return Err(CliError(format!(
                "Error: {text} is a server, but the first argument is the folder, as in `curia cluster init prod {text} …`"
            )));
        }
        if servers.len().is_multiple_of(2) {
            let count = servers.len();
            note(format_args!(
                "Warning: {count} servers tolerate no more failures than {}; 3 or 5 suit most clusters",
                count - 1
            ));
        }
        return Folder::create(
            &flags.folder,
            &Plan::new(&flags.datacenter, flags.shards, servers)?,
        );
    }
    let folder = Folder::open(&flags.folder)?;
    let plan = &folder.plan;
    if plan.has_servers(servers)
        && (&plan.datacenter, plan.shards) == (&flags.datacenter, flags.shards)
    {
        return Ok(folder);
    }
    Err(CliError(format!(
        "Error: {:?} is the folder of a cluster with other servers or settings; add or replace a machine with \
         `curia cluster bundle`, or name a new folder",
        flags.folder
    )))
}

fn rebuild(flags: &InitFlags, given: Vec<(String, IpAddr)>) -> Result<Folder, CliError> {
    let mut folder = Folder::open(&flags.folder)?;
    let known = folder.plan.servers();
    let servers = if given.is_empty() {
        known.clone()
    } else {
        given
    };
    if folder.plan.phase == Phase::New {
        note(
            "Warning: this copy of the folder is from before `curia cluster finish`, and lacks all later changes",
        );
    }
    if folder.plan.phase != Phase::Rebuilding || !folder.plan.has_servers(&servers) {
        for (name, address) in &known {
            note(format_args!("Checking that {name} is gone"));
            let client = folder.client(*address, &folder.plan.bootstrap_secret)?;
            if client.get("/v1/status/leader", &[]).is_ok() {
                return Err(CliError(format!(
                    "Error: the server {name} still answers at {address}, and a rebuild is only for the loss of all \
                     servers; recover the cluster from that server, or stop it and move its data directory aside"
                )));
            }
        }
    }
    folder.plan.rebuild(&servers)?;
    Ok(folder)
}
