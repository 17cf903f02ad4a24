//! `curia kv expire`: sets, restarts or removes the TTL of a key.

use clap::Args;

use super::{fail, key_of, post::post, report_outcome};
use crate::{
    client::{Client, flags::ClientFlags, pair},
    error::{CliError, Context},
};

/// Sets, restarts or removes the TTL of a key.
///
///   curia kv expire workers/a 30s
///   curia kv expire workers/a 0     # the key stays
///
/// The value and the indexes do not change. It fails if the key does not exist.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct KvExpire {
    /// The key, and a duration from 1s to 365d, or 0
    #[arg(value_name = "KEY TTL")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &KvExpire) -> Result<(), CliError> {
    let [_, ttl] = &flags.args[..] else {
        return fail("Give KEY and TTL, after any flags");
    };
    let key = key_of(&flags.args);
    let client = Client::new(&flags.client)?;
    let is_done = post(&client, &key, &[pair("expire", ttl)], b"")
        .and_then(|reply| reply.took_effect())
        .context("Error! Failed changing the TTL")?;
    let did = format!("Changed the TTL of: {key}");
    report_outcome(is_done, &did, format!("Did not change the TTL of {key}"))
}
