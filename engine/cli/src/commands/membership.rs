//! `curia join` and `curia force-leave`, for compatibility with scripts that run them unconditionally.
//!
//! Cluster membership is fixed at bootstrap. A server accepts a request that changes nothing and rejects
//! all others. These commands report the result with Consul's messages.

use clap::Args;

use crate::{
    client::{Client, flags::ClientFlags, path_of},
    error::CliError,
    format::{go_json::only, output::say},
};

/// Checks that servers belong to the cluster (for compatibility with `consul join`).
///
///   curia join 10.0.0.2 10.0.0.3
///
/// The command succeeds for servers that are already members. It cannot add a server: membership is
/// fixed at bootstrap, when the servers find each other through -retry-join.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct JoinFlags {
    /// Consul's flag for servers of other datacenters
    #[arg(long, hide = true)]
    wan: bool,
    /// Addresses of the servers
    #[arg(value_name = "ADDRESS")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Requests removal of a server (for compatibility with `consul force-leave`).
///
///   curia force-leave s2
///
/// The command never removes a server. For a live server it succeeds without effect. For a failed
/// server it is refused: the server remains a member until it returns.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ForceLeaveFlags {
    /// Consul's flag to remove the server from the member list immediately
    #[arg(long, hide = true)]
    prune: bool,
    /// Consul's flag for servers of other datacenters
    #[arg(long, hide = true)]
    wan: bool,
    /// Node name of the server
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
            Err(CliError(why)) => eprintln!("Error joining address '{address}': {why}"),
        }
    }
    match joined {
        0 => Err(CliError("Failed to join any nodes.".into())),
        _ => say(format!(
            "Successfully joined cluster by contacting {joined} nodes."
        )),
    }
}

pub(crate) fn force_leave(flags: &ForceLeaveFlags) -> Result<(), CliError> {
    let node = only(&flags.args, "NODE")?;
    let query = switches(&[(flags.prune, "prune"), (flags.wan, "wan")]);
    Client::new(&flags.client)?
        .put(&path_of("/v1/agent/force-leave", node), &query, b"")
        .and_then(|reply| reply.success())
        .map(drop)
        .map_err(|CliError(why)| CliError(format!("Error force leaving: {why}")))
}
