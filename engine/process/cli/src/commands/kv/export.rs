//! `curia kv export`: prints keys as JSON that `curia kv import` and `consul kv import` read.
//!
//! The keys come from one listing, and so from one state of each shard. The output waits in a temporary file until it is
//! complete, so a failed export prints nothing, and a slow reader does not hold up the server.

use std::io::{Read, Seek};

use clap::Args;
use curia_export::{ExportError, export};

use super::{
    fail, key_of,
    temporary::{TEMPORARY, spool},
};
use crate::{
    client::{Client, flags::ClientFlags, kv_path},
    commands::snapshot::progress::Progress,
    error::{CliError, Context},
    format::output::{PIECE_BYTES, note, write_out},
};

/// Prints all keys with a prefix as JSON, for `curia kv import`.
///
///   curia kv export app/ > app.json.new && mv app.json.new app.json
///   curia kv export                           # all keys
///
/// It fails if ACLs may hide keys with the prefix from its token, or if a key is not UTF-8.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct KvExport {
    /// Exports the keys that the token may read, even if ACLs hide others
    #[arg(long)]
    partial: bool,
    /// Prefix of the keys to export [default: all keys]
    #[arg(value_name = "PREFIX")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &KvExport) -> Result<(), CliError> {
    if let n @ 2.. = flags.args.len() {
        return fail(format!(
            "Too many arguments (expected 1, got {n}); flags come before PREFIX"
        ));
    }
    let querying = "Error querying Consul agent";
    let client = Client::new(&flags.client)?;
    let query = ["recurse".into(), "whole".into()];
    let (reply, listing) = client
        .get_unread(&kv_path(&key_of(&flags.args)), &query)
        .context(querying)?;
    let listing: Box<dyn Read> = match listing {
        Some(listing) => Box::new(listing),
        None if reply.has_no_keys().context(querying)? => Box::new(&b"[]"[..]),
        None => return Err(reply.refusal()).context(querying),
    };
    let may_be_partial =
        !reply.has_whole_prefix && (reply.may_be_filtered || client.is_anonymous());
    if may_be_partial {
        let why = "ACLs hide the keys that its token cannot read; use a token with key_prefix read on the whole prefix";
        if !flags.partial {
            return fail(format!(
                "Nothing was exported: the export may be incomplete, because {why}, or give -partial"
            ));
        }
        note(format_args!(
            "Warning: this export may be incomplete, because {why}"
        ));
    }
    let progress = Progress::on_terminal();
    let mut document = spool();
    let exported = export(&mut progress.read("Reading", None, listing), &mut document);
    progress.clear();
    exported.map_err(|error| {
        CliError(match error {
            ExportError::Input(error) => format!("{querying}: cannot read the response: {error}"),
            ExportError::Spool(error) => format!("{TEMPORARY}: {error}"),
            ExportError::Malformed(why) => {
                format!("{querying}: unexpected response from the server: {why}")
            }
            ExportError::Key(why) => format!("Error! Nothing was exported: {why}"),
        })
    })?;
    document.rewind().context(TEMPORARY)?;
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        match document.read(&mut piece).context(TEMPORARY)? {
            0 => return Ok(()),
            read => write_out(&piece[..read])?,
        }
    }
}
