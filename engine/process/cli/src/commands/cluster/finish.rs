//! `curia cluster finish`: brings the cluster's tokens up to date, and waits for all machines and for a backup.

use std::{
    net::IpAddr,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use curia_membership::status::Verdict;
use curia_runtime::monitor::line::escape_controls;
use serde_json::Value;

use super::{
    folder::{ENV, Folder, MANAGEMENT_TOKEN},
    init::restore_command,
    install_command,
    plan::{Phase, Role},
    shell_word,
    tokens::{self, Outcome},
};
use crate::{
    client::Client,
    commands::status,
    error::CliError,
    format::{
        durations,
        output::{note, say},
    },
};

/// Between two attempts of a step.
const PAUSE: Duration = Duration::from_millis(500);
/// Longest wait for the leader to create the bootstrap token after a restore.
const RECREATION_MAX: Duration = Duration::from_secs(15);
/// Serf's status of a live member.
const ALIVE: u64 = 1;
/// Most machines that one message names.
const NAMED_MAX: usize = 10;

/// Creates and revokes the machines' tokens, waits for all machines and a backup, and shows the status.
///
///   curia cluster finish prod
///
/// Run it after you have added, replaced or removed a machine. It reaches the servers on port 8501.
/// A token that you have deleted is not created again.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct FinishFlags {
    /// Longest wait for each step
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    timeout: String,
    /// The folder of `curia cluster init`
    folder: PathBuf,
}

pub(super) fn run(flags: &FinishFlags) -> Result<(), CliError> {
    let timeout = durations::parse(&flags.timeout).ok_or_else(|| {
        CliError(format!(
            "Error: -timeout={:?}: give a duration such as 90s or 5m",
            flags.timeout
        ))
    })?;
    // The folder is not locked during the long waits, so that a missing machine can get its bundle.
    let folder = Folder::open(&flags.folder)?;
    folder.unlock();
    let secret = folder.read(MANAGEMENT_TOKEN)?.trim().to_owned();
    let server = wait(timeout, "a leader", || server_with_leader(&folder, &secret))?;
    let client = folder.client(server, &secret)?;

    let mut folder = Folder::open(&flags.folder)?;
    take_control(&mut folder, server, &secret, timeout)?;
    let Outcome {
        without_token,
        unknown,
        backup_index,
    } = wait(timeout, "the tokens", || {
        tokens::reconcile(&mut folder, &client)
    })?;
    folder.save()?;
    folder.unlock();
    for (accessor, description) in &unknown {
        note(format_args!(
            "Warning: the folder does not know the token {accessor}, {description:?}; use the folder's newest copy, or \
             delete that token"
        ));
    }
    if !without_token.is_empty() {
        let commands = without_token
            .iter()
            .map(|name| format!("\n  {}", install_command(&folder, "-replace ", name)));
        return Err(CliError(format!(
            "Error: a token of {} was deleted, or lost by a restore. Take such a machine out with `curia cluster \
             remove`, or give it new tokens, and then run this command again:{}",
            without_token.join(", "),
            String::from_iter(commands)
        )));
    }

    wait(timeout, "the machines", || all_joined(&folder, &client))?;
    say(format!(
        "All {} machines have joined",
        folder.plan.machines.len()
    ))?;
    warn_of_unknown_servers(&folder, &client)?;
    let backup = wait(timeout, "a backup", || {
        last_backup(&client, backup_index.unwrap_or(0))
    })?;
    say(backup)?;
    say(format!(
        "Next, copy the folder to a safe place, and connect your shell to the cluster: . {}\n",
        shell_word(&folder.absolute(ENV))
    ))?;
    match status::print(client, false)? {
        Verdict::Healthy | Verdict::Warning => Ok(()),
        Verdict::Critical | Verdict::Unknown => Err(CliError(
            "Error: the cluster is not healthy; see its status above".into(),
        )),
    }
}

/// Repeats `step` until it succeeds, and shows each new reason why it has not.
fn wait<T>(
    timeout: Duration,
    what: &str,
    mut step: impl FnMut() -> Result<T, CliError>,
) -> Result<T, CliError> {
    let (began, mut shown) = (Instant::now(), String::new());
    loop {
        let why = match step() {
            Ok(done) => return Ok(done),
            Err(CliError(why)) => why,
        };
        if began.elapsed() >= timeout {
            let waited = durations::print(timeout);
            return Err(CliError(format!(
                "Error: waited {waited} for {what}: {why}\nThen run this command again."
            )));
        }
        if why != shown {
            note(format_args!("Waiting for {what}: {why}"));
            shown = why;
        }
        thread::sleep(PAUSE);
    }
}

/// The address of a server that knows a leader.
fn server_with_leader(folder: &Folder, secret: &str) -> Result<IpAddr, CliError> {
    let mut silent = String::new();
    for (name, address) in folder.plan.servers() {
        match folder
            .client(address, secret)?
            .get("/v1/status/leader", &[])
        {
            Ok(reply) => {
                if reply
                    .json::<String>()
                    .is_ok_and(|leader| !leader.is_empty())
                {
                    return Ok(address);
                }
            }
            Err(error) => {
                silent += &format!(
                    "\n  {name}: {error}:\n    {}",
                    install_command(folder, "", &name)
                )
            }
        }
    }
    Err(CliError(if silent.is_empty() {
        "all servers answer, and none has a leader. If that lasts, check their logs, and that they reach each other's port 8300".into()
    } else {
        format!("not all servers answer{silent}")
    }))
}

/// Ends with a valid management token, and without the bootstrap token.
fn take_control(
    folder: &mut Folder,
    server: IpAddr,
    secret: &str,
    timeout: Duration,
) -> Result<(), CliError> {
    let bootstrap = folder.client(server, &folder.plan.bootstrap_secret)?;
    let management = folder.client(server, secret)?;
    let phase = folder.plan.phase;
    let has_management = wait(timeout, "the first token", || {
        if tokens::own_accessor(&management)?.is_some() {
            return Ok(true);
        }
        if phase == Phase::New {
            tokens::create_management(&bootstrap, secret)?;
        }
        Ok(phase == Phase::New)
    })?;
    if !has_management {
        let file = folder.absolute(MANAGEMENT_TOKEN);
        return Err(CliError(if phase == Phase::Rebuilding {
            format!(
                "Error: the cluster lacks the token in {file:?}. Restore an archive of the lost cluster first, and \
                 then run this command again:\n  {}",
                restore_command(folder)
            )
        } else {
            format!(
                "Error: the cluster lacks the token in {file:?}; put a valid management token into that file"
            )
        }));
    }
    // After a restore, the leader needs a moment to create the bootstrap token again. An older copy of the folder finds
    // it deleted for good.
    if phase == Phase::Rebuilding {
        let began = Instant::now();
        while began.elapsed() < timeout.min(RECREATION_MAX)
            && tokens::own_accessor(&bootstrap)?.is_none()
        {
            thread::sleep(PAUSE);
        }
    }
    folder.plan.phase = Phase::Running;
    folder.save()?;
    wait(timeout, "the deletion of the bootstrap token", || {
        let Some(accessor) = tokens::own_accessor(&bootstrap)? else {
            return Ok(());
        };
        tokens::delete(&management, &accessor)?;
        say("Deleted the bootstrap token; the management token is only in the folder")
    })
}

/// Succeeds if every machine is a live member at its address, and every server votes.
fn all_joined(folder: &Folder, client: &Client) -> Result<(), CliError> {
    let members: Vec<Value> = client.get("/v1/agent/members", &[])?.json()?;
    let raft: Value = client.get("/v1/operator/raft/configuration", &[])?.json()?;
    let peers = raft["Servers"].as_array().map_or(&[][..], Vec::as_slice);
    let mut lines = Vec::new();
    for (name, machine) in &folder.plan.machines {
        let address = machine.address.to_string();
        let is_it =
            |it: &Value| it["Name"] == *name && it["Addr"] == address && it["Status"] == ALIVE;
        let votes = Vec::from_iter(
            peers
                .iter()
                .filter(|it| it["Node"] == *name)
                .map(|it| it["Voter"] == true),
        );
        if !members.iter().any(is_it) {
            let command = install_command(folder, "", name);
            lines.push(format!(
                "{name} has not joined. If that lasts, check its log, or install it: {command}"
            ));
        } else if machine.role == Role::Server && votes != [true] {
            lines.push(format!("{name} does not vote yet"));
        }
    }
    if lines.is_empty() {
        return Ok(());
    }
    let count = lines.len();
    lines.truncate(NAMED_MAX);
    Err(CliError(format!(
        "{count} of {} not ready\n  {}",
        folder.plan.machines.len(),
        lines.join("\n  ")
    )))
}

fn warn_of_unknown_servers(folder: &Folder, client: &Client) -> Result<(), CliError> {
    let raft: Value = client.get("/v1/operator/raft/configuration", &[])?.json()?;
    let names = raft["Servers"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|it| it["Node"].as_str());
    for name in names.filter(|name| !folder.plan.machines.contains_key(*name)) {
        note(format_args!(
            "Warning: the server {name:?} is not in the folder, and still receives all data; if you have removed it, \
             stop it, and run `curia force-leave -prune NAME`"
        ));
    }
    Ok(())
}

/// Describes a backup that has ended after `index`. A restored catalog also has the checks of the lost cluster.
fn last_backup(client: &Client, index: u64) -> Result<String, CliError> {
    let checks: Vec<Value> = client.get("/v1/health/state/any", &[])?.json()?;
    let is_recent = |it: &&Value| {
        it["Name"] == wire::texts::SAVING_SNAPSHOTS && it["ModifyIndex"].as_u64() > Some(index)
    };
    let mut why = "no snapshot agent has saved one yet. If that lasts, see `journalctl -u curia-snapshot` on the servers".to_owned();
    for check in checks.iter().filter(is_recent) {
        let text = |field: &str| escape_controls(check[field].as_str().unwrap_or_default());
        let line = format!("{}: {}", text("Node"), text("Output"));
        match check["Status"].as_str() {
            Some("passing") => return Ok(format!("Backup on {line}")),
            Some("critical") => why = line,
            _ => {}
        }
    }
    Err(CliError(why))
}
