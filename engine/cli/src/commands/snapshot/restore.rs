//! `curia snapshot restore`: has all servers take the state of an archive.

use clap::Args;

use super::{PATIENCE, file_of, open, progress};
use crate::{
    client::{Client, flags::ClientFlags},
    error::CliError,
    format::output::say,
};

/// Makes the state that of an archive, of curia's or of Consul's.
///
///   curia snapshot restore backup.snap
///
/// What the archive does not have is deleted; who belongs to the cluster stays as it is. The archive is
/// read as a whole first: a damaged one changes nothing. With ACLs it takes a token that may change them,
/// and afterwards those of the archive count.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct Restore {
    /// The archive
    #[arg(value_name = "FILE")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Restore) -> Result<(), CliError> {
    let file = open(file_of(&flags.args)?)?;
    let bytes = file.metadata().ok().map(|metadata| metadata.len());
    let client = Client::new(&flags.client)?.with_patience(PATIENCE);
    let bar = progress(bytes);
    let mut file = bar.wrap_read(file);
    let reply = client.upload("/v1/snapshot", &mut file);
    bar.finish_and_clear();
    reply
        .and_then(|reply| reply.success())
        .map_err(|CliError(why)| CliError(format!("Error restoring snapshot: {why}")))?;
    say("Restored snapshot")
}
