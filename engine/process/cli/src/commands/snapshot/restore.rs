//! `curia snapshot restore`: replaces the state on all servers with that of a snapshot archive.

use std::io::{BufRead, BufReader, Read};

use clap::Args;
use curia_archive::guard::{ACCEPT_LOSS, LossKind};

use super::{TRANSFER_TIMEOUT, file_of, open, pipe::STANDARD, progress::Progress};
use crate::{
    client::{Client, flags::ClientFlags, pair},
    error::{CliError, Context},
    format::output::{note, say},
};

/// Replaces the cluster state with a snapshot saved by curia or Consul.
///
///   curia snapshot restore backup.snap
///   age -d -i KEY backup.snap.age | curia snapshot restore -
///
/// Data that is not in the snapshot is deleted; cluster membership is unchanged. The whole file is
/// verified first, so a damaged file changes nothing. With ACLs enabled, the token needs acl:write,
/// and after the restore the snapshot's tokens and policies apply. Whatever the restore leaves out is
/// listed on standard error, by kind and count.
///
/// A restore changes nothing if it has one of these losses, unless -accept-loss names it:
///
///   keys        The snapshot is of another cluster, and this one has keys or other data.
///   rows        Rows would be left out, other than those of the mesh, peering and coordinates.
///   tokens      The snapshot is of this cluster, and has ACL tokens that were deleted since.
///   management  ACLs are enabled, and no token with acl:write would be left.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct Restore {
    /// The snapshot file to restore, or - for standard input
    #[arg(value_name = "FILE")]
    args: Vec<String>,
    /// Time for which the snapshot's nodes are not failed unless their agents have attached, such as 30m
    #[arg(long, value_name = "DURATION")]
    grace: Option<String>,
    /// Comma-separated losses to accept: keys, rows, tokens, management
    #[arg(long, value_name = "LIST")]
    accept_loss: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Restore) -> Result<(), CliError> {
    let name = file_of(&flags.args)?;
    let file = open(name)?;
    let bytes = file
        .metadata()
        .ok()
        .filter(|it| it.is_file())
        .map(|it| it.len());
    let mut file = BufReader::new(file);
    if name == STANDARD
        && file
            .fill_buf()
            .context("Error reading standard input")?
            .is_empty()
    {
        return Err(CliError(
            "Error restoring snapshot: standard input is empty; check the command that writes to it".into(),
        ));
    }
    let client = Client::new(&flags.client)?.with_timeout(TRANSFER_TIMEOUT);
    let mut query = Vec::from_iter(flags.grace.iter().map(|grace| pair("grace", grace)));
    if let Some(names) = &flags.accept_loss {
        LossKind::parse_list(names).map_err(|why| CliError(why.to_string()))?;
        query.push(pair(ACCEPT_LOSS, names));
    }
    let progress = Progress::on_terminal();
    let file = progress.read("Uploading", bytes, file);
    let mut file = file.chain(progress.at_end("Waiting for the servers to restore it"));
    let reply = client.upload("/v1/snapshot", &query, &mut file);
    progress.clear();
    let warnings = reply
        .and_then(|reply| match reply.status {
            200 => Ok(reply.warnings),
            _ => Err(reply.refusal()),
        })
        .context("Error restoring snapshot")?;
    for warning in warnings {
        note(format_args!("Warning: {warning}"));
    }
    say("Restored snapshot")
}
