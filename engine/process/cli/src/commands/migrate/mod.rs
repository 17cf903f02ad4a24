//! `curia migrate`: moves a fleet from Consul. The order of its steps is in [`curia_migration::command`].

mod clusters;
mod consul;
mod tokens;

use std::{
    collections::BTreeSet,
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use clap::{Args, Subcommand};
use curia_migration::{
    Phase, Report,
    command::{self, Clusters, Decision},
    obstacles,
};
use curia_runtime::monitor::line::escape_controls;
use serde_json::Value;

use self::clusters::{Both, ROUTES};
use crate::{
    client::{
        Client,
        flags::{ClientFlags, TlsFlags},
        path_of,
    },
    error::CliError,
    format::output::say,
};

/// How long the command waits for the agents to attach to curia's servers after the switch.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two looks at them.
const RELEASE_POLL: Duration = Duration::from_millis(100);

/// Moves a fleet from Consul, through client agents that stand by.
#[derive(Debug, Subcommand)]
pub(crate) enum MigrateCommand {
    /// Names what stands in the way of a switch, and the pause to expect.
    ///
    ///   curia migrate check -http-addr=10.0.1.1:8500 -consul-addr=10.0.0.1:8500
    ///
    /// Every standby tries its import, and curia's servers stage Consul's snapshot and discard it. No
    /// request is held, and no data changes. It needs management tokens of both clusters.
    #[command(verbatim_doc_comment)]
    Check(Box<CheckFlags>),
    /// Holds the fleet's requests, copies Consul's state, and switches to curia.
    ///
    ///   curia migrate switch -http-addr=10.0.1.1:8500 -consul-addr=10.0.0.1:8500
    ///
    /// It runs the check first. If a step fails, the fleet stays on Consul, and the command can be run again.
    #[command(verbatim_doc_comment)]
    Switch(Box<SwitchFlags>),
    /// Takes the standby of a machine that is gone off the list.
    ///
    ///   curia migrate remove web-7
    ///
    /// Stop that standby first: what it passes to Consul during a switch is lost.
    #[command(verbatim_doc_comment)]
    Remove(Box<RemoveFlags>),
}

#[derive(Args, Debug)]
pub(crate) struct CheckFlags {
    /// Address of a Consul server's HTTP API. The flags for HTTPS apply to both clusters
    #[arg(long, value_name = "ADDR")]
    consul_addr: String,
    /// File that contains Consul's management token [default: the token for curia]
    #[arg(long, value_name = "FILE")]
    consul_token_file: Option<String>,
    /// With HTTPS: CA certificate of Consul's server, if it is another than -ca-file
    #[arg(long, value_name = "FILE")]
    consul_ca_file: Option<String>,
    /// Longest hold, after which the switch is aborted [default: 10s, or 45% of the shortest TTL]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
    /// Accepts that the restore drops the data that the check names
    #[arg(long)]
    allow_drops: bool,
    /// Accepts that the global token with this accessor ID is lost. Repeatable
    #[arg(long, value_name = "ACCESSOR")]
    drop_token: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Args, Debug)]
pub(crate) struct SwitchFlags {
    /// Shell command that stops Consul's servers, to be run after the switch
    #[arg(long, value_name = "COMMAND")]
    fence: Option<String>,
    /// How long nodes without an agent, such as Consul's servers, stay healthy after the switch
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = duration)]
    grace: Duration,
    #[command(flatten)]
    check: CheckFlags,
}

#[derive(Args, Debug)]
pub(crate) struct RemoveFlags {
    /// The standby's node name
    #[arg(value_name = "NODE")]
    node: String,
    #[command(flatten)]
    client: ClientFlags,
}

fn duration(text: &str) -> Result<Duration, String> {
    let ns = curia_syntax::durations::parse_duration(text).and_then(|ns| u64::try_from(ns).ok());
    (ns.map(Duration::from_nanos)).ok_or_else(|| "give a duration such as 4s".to_owned())
}

impl CheckFlags {
    /// The flags for curia's server with Consul's token.
    fn after_switch(&self) -> ClientFlags {
        let token_file = self
            .consul_token_file
            .as_ref()
            .or(self.client.token_file.as_ref());
        ClientFlags {
            token_file: token_file.cloned(),
            ..self.client.clone()
        }
    }

    fn for_consul(&self) -> ClientFlags {
        let tls = self.client.tls.clone();
        ClientFlags {
            http_addr: self.consul_addr.clone(),
            tls: TlsFlags {
                ca_file: self.consul_ca_file.clone().or(tls.ca_file.clone()),
                ..tls
            },
            ..self.after_switch()
        }
    }

    fn connect(&self, grace: Duration) -> Result<Both, String> {
        if self.client.stale || self.client.datacenter.is_some() {
            return Err(
                "-stale and -datacenter do not apply; name servers of the datacenter that moves"
                    .to_owned(),
            );
        }
        Both::new(&self.client, &self.for_consul(), grace)
    }
}

pub(crate) fn run(command: &MigrateCommand) -> Result<(), CliError> {
    let done = match command {
        MigrateCommand::Check(flags) => (flags.connect(Duration::ZERO))
            .and_then(|mut both| check(&mut both, flags, false))
            .map(|_| "Ready to switch".to_owned()),
        MigrateCommand::Switch(flags) => switch(flags),
        MigrateCommand::Remove(flags) => remove(flags).map_err(|CliError(why)| why),
    };
    let lines = |why: String| Vec::from_iter(why.lines().map(escape_controls)).join("\n  ");
    say(done.map_err(|why| CliError(format!("Error: {}", lines(why))))?)
}

fn remove(RemoveFlags { node, client }: &RemoveFlags) -> Result<String, CliError> {
    let path = path_of(&format!("{ROUTES}/standby"), node);
    match Client::new(client)?.delete(&path, &[])?.json()? {
        true => Ok(format!("Removed the standby {node:?}")),
        false => Err(CliError(format!("no standby {node:?} is listed"))),
    }
}

fn warn(lines: impl IntoIterator<Item = String>) {
    for line in lines {
        eprintln!("Warning: {}", escape_controls(&line));
    }
}

/// Returns the standbys and the timeout of the switch, or all obstacles.
fn check(
    both: &mut Both,
    flags: &CheckFlags,
    has_fence: bool,
) -> Result<(Vec<Report>, Duration), String> {
    if both.attempt()?.phase == Phase::Switched {
        return Err("this cluster has already taken over from Consul".to_owned());
    }
    let (theirs, ours) = (both.consul.settings()?, both.status()?.settings);
    let mut found = obstacles::of_settings(&theirs, &ours);
    if theirs.default_policy.is_some() && ours.default_policy.is_some() {
        found.extend(tokens::obstacle(both, &flags.drop_token)?);
        let dependents = tokens::dependents(&both.consul)?;
        match has_fence {
            true => found.extend(dependents),
            false => warn(dependents),
        }
    }
    let session_ttl = both.consul.shortest_session_ttl()?;
    warn(both.consul.warnings()?);
    both.show_progress("Asking the standbys");
    let rehearsal = command::rehearse(both)?;
    found.extend(rehearsal.obstacles);
    let drops = std::mem::take(&mut both.warnings);
    match flags.allow_drops {
        true => warn(drops),
        false => found.extend(
            drops
                .iter()
                .map(|it| format!("{it}; to accept that, add -allow-drops")),
        ),
    }
    let check_ttls = rehearsal
        .standbys
        .iter()
        .map(|it| Duration::from_millis(it.shortest_ttl_ms));
    let shortest_ttl = check_ttls
        .filter(|it| !it.is_zero())
        .chain(session_ttl)
        .min();
    let timeout = obstacles::timeout(flags.timeout, shortest_ttl).map_err(|why| found.push(why));
    match timeout {
        Ok(timeout) if found.is_empty() && rehearsal.pause < timeout => {
            let (count, pause) = (rehearsal.standbys.len(), rehearsal.pause);
            both.show_progress(&format!("Standbys: {count}. Expect a pause of about {pause:.1?}; the timeout is {timeout:?}"));
            return Ok((rehearsal.standbys, timeout));
        }
        Ok(timeout) if found.is_empty() => found.push(format!(
            "the rehearsal took {:.1?}, and the timeout is {timeout:?}; raise -timeout and the TTLs that limit it, \
             or move by the manual procedure",
            rehearsal.pause
        )),
        _ => {}
    }
    Err(format!(
        "the fleet is not ready, and stays on Consul:\n{}",
        found.join("\n")
    ))
}

fn switch(flags: &SwitchFlags) -> Result<String, String> {
    let both = &mut flags.check.connect(flags.grace)?;
    let after = Client::new(&flags.check.after_switch()).map_err(|CliError(why)| why)?;
    let (standbys, timeout) = check(both, &flags.check, flags.fence.is_some())?;
    let begun = Instant::now();
    let decision = command::switch(both, timeout).map_err(|why| {
        format!("the fleet stays on Consul; if requests are held, the servers end that within {timeout:?}:\n{why}")
    })?;
    match decision {
        Decision::Switched => {
            both.show_progress(&format!("Switched after {:.1?}", begun.elapsed()))
        }
        Decision::Aborted(why) => {
            return Err(format!(
                "the switch was aborted, and the fleet stays on Consul:\n{why}"
            ));
        }
        Decision::Unknown(why) => {
            return Err(format!(
                "the decision is unknown; `curia migrate check` with the -http-addr of a running server tells it. \
                 Requests are held only while curia has no leader:\n{why}"
            ));
        }
    }
    warn(std::mem::take(&mut both.warnings));
    let mut problems = Vec::from_iter(release(&after, &standbys));
    let bypassed = both.consul.changes_after(both.archive_index);
    problems.extend(
        bypassed.unwrap_or_else(|why| vec![format!("cannot look for later writes: {why}")]),
    );
    problems.extend(
        flags
            .fence
            .as_deref()
            .and_then(|command| fence(both, command)),
    );
    match problems.is_empty() {
        true => Ok("The fleet is on curia. Stop Consul's agents with a signal: `consul leave` now reaches curia.".to_owned()),
        false => Err(format!(
            "the fleet is on curia, but:\n{}",
            problems.join("\n")
        )),
    }
}

/// Waits until every standby has become a client agent, and names those that have not.
fn release(curia: &Client, standbys: &[Report]) -> Option<String> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    let mut missing = BTreeSet::from_iter(standbys.iter().map(|it| it.node.to_lowercase()));
    let (mut shown, mut failure) = (0, String::new());
    while Instant::now() < deadline {
        match curia
            .get("/v1/operator/clients", &[])
            .and_then(|it| it.json::<Value>())
        {
            Ok(all) => {
                let all = all["Clients"].as_array().into_iter().flatten();
                for client in all.filter(|it| it["Server"] != "") {
                    missing.remove(&client["Name"].as_str().unwrap_or_default().to_lowercase());
                }
            }
            Err(CliError(why)) => failure = format!(" ({why})"),
        }
        let attached = standbys.len() - missing.len();
        if std::mem::replace(&mut shown, attached) != attached {
            eprintln!("Agents on curia: {attached} of {}", standbys.len());
        }
        if missing.is_empty() {
            return None;
        }
        sleep(RELEASE_POLL);
    }
    Some(format!(
        "these agents have not attached{failure}; read their logs: {missing:?}"
    ))
}

fn fence(both: &mut Both, command: &str) -> Option<String> {
    both.show_progress("Running the fence command");
    match Command::new("/bin/sh").args(["-c", command]).status() {
        Ok(status) if status.success() => None,
        Ok(status) => Some(format!(
            "the fence command failed with {status}; stop Consul's servers"
        )),
        Err(error) => Some(format!(
            "cannot run the fence command: {error}; stop Consul's servers"
        )),
    }
}
