//! `curia join` and `curia force-leave`: for scripts that run them without looking first.
//!
//! Who belongs to a cluster is fixed when it forms. A server has nothing against what is so already
//! and refuses the rest; these commands tell which it was, in Consul's words.

use clap::Args;

use crate::{
    client::{Client, flags::ClientFlags, path_of},
    error::CliError,
    format::{go_json::only, output::say},
};

/// Asks a server to join others, which it has if they are of its cluster.
///
///   curia join 10.0.0.2 10.0.0.3
///
/// No other can join: servers find each other by -retry-join when their cluster forms.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct JoinFlags {
    /// Consul's, for servers of other datacenters
    #[arg(long, hide = true)]
    wan: bool,
    /// Their addresses
    #[arg(value_name = "ADDRESS")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Asks for a server to be forced out, which changes nothing for one that is alive.
///
///   curia force-leave s2
///
/// One that has failed keeps its place until it comes back, and is not forced out.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ForceLeaveFlags {
    /// Consul's, to forget the server at once
    #[arg(long, hide = true)]
    prune: bool,
    /// Consul's, for servers of other datacenters
    #[arg(long, hide = true)]
    wan: bool,
    /// Name of its node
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
