//! `curia join`, `leave` and `force-leave`, with Consul's messages.

use clap::Args;

use crate::{
    client::{Client, flags::ClientFlags, path_of},
    error::{CliError, Context},
    format::{
        arguments::{only, reject_arguments},
        output::{note, say},
    },
};

/// Joins the contacted server and the servers at these addresses into one cluster.
///
///   curia join 10.0.0.2 10.0.0.3
///   curia join -http-addr=10.0.0.1:8500 10.0.0.4:8300
///
/// Run it against a new server with the address of a member, or against a member with the address of a
/// new server. The new server joins as a non-voter, and autopilot promotes it once it is stable.
///
/// Exit code: 0 if at least one address was joined or is already a member, otherwise 1.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct JoinFlags {
    /// Joins the datacenters of these servers to the contacted server's
    #[arg(long)]
    wan: bool,
    /// Server addresses, HOST or HOST:PORT
    #[arg(value_name = "ADDRESS")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Removes the contacted agent from its cluster and stops it.
///
///   curia leave -http-addr=10.0.0.3:8500
///
/// A leader first transfers leadership. The request is refused if the cluster would lose its quorum.
/// To stop a server that is to remain a member, send it SIGTERM instead.
/// A server with retry_join joins again at its next start, unless rejoin_after_leave is false.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct LeaveFlags {
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Removes a failed server or client agent from the cluster.
///
///   curia force-leave s2
///   curia force-leave -prune s2
///
/// `curia members` then shows the node as left. A server that still responds stays a member; remove
/// it with `curia leave` or `curia operator raft remove-peer`.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ForceLeaveFlags {
    /// Also removes the node from the list of members
    #[arg(long)]
    prune: bool,
    /// The server is in another datacenter, and NODE is its name in `curia members -wan`
    #[arg(long)]
    wan: bool,
    /// Node name of the agent
    #[arg(value_name = "NODE")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

fn switches(given: &[(bool, &str)]) -> Vec<String> {
    let on = given.iter().filter(|(on, _)| *on);
    on.map(|(_, name)| format!("{name}=1")).collect()
}

pub(crate) fn join(flags: &JoinFlags) -> Result<(), CliError> {
    if flags.args.is_empty() {
        let missing = "At least one address to join must be specified.";
        return Err(CliError(missing.into()));
    }
    let client = Client::new(&flags.client)?;
    let query = switches(&[(flags.wan, "wan")]);
    let mut joined = 0;
    for address in &flags.args {
        let reply = client.put(&path_of("/v1/agent/join", address), &query, b"");
        match reply.and_then(|reply| reply.success()) {
            Ok(_) => joined += 1,
            Err(CliError(why)) => note(format_args!("Error joining address '{address}': {why}")),
        }
    }
    match joined {
        0 => Err(CliError("Failed to join any nodes.".into())),
        _ => say(format!(
            "Successfully joined cluster by contacting {joined} nodes."
        )),
    }
}

pub(crate) fn leave(flags: &LeaveFlags) -> Result<(), CliError> {
    reject_arguments(&flags.args)?;
    Client::new(&flags.client)?
        .put("/v1/agent/leave", &[], b"")
        .and_then(|reply| reply.success())
        .context("Error leaving")?;
    say("Graceful leave complete")
}

pub(crate) fn force_leave(flags: &ForceLeaveFlags) -> Result<(), CliError> {
    let node = only(&flags.args, "NODE")?;
    let query = switches(&[(flags.prune, "prune"), (flags.wan, "wan")]);
    Client::new(&flags.client)?
        .put(&path_of("/v1/agent/force-leave", node), &query, b"")
        .and_then(|reply| reply.warned().success())
        .map(drop)
        .context("Error force leaving")
}
