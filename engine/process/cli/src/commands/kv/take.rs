//! `curia kv take`: the deletion that claims a key.

use clap::Args;
use serde_json::json;
use wire::TxnErrorCode;

use super::{fail, key_of, number, report_outcome};
use crate::{
    client::{Client, flags::ClientFlags},
    error::{CliError, Context},
};

/// Deletes a key if it exists with a modify index, so that only one of several workers succeeds.
///
///   curia kv take -modify-index=42 jobs/17
///
/// `curia kv delete -cas` also succeeds for a key that is gone.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct KvTake {
    /// Modify index that the key must have
    #[arg(long, value_name = "INDEX")]
    modify_index: Option<String>,
    /// The key
    #[arg(value_name = "KEY")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &KvTake) -> Result<(), CliError> {
    let key = key_of(&flags.args);
    if flags.args.len() != 1 || key.is_empty() {
        return fail("Give one KEY, after any flags");
    }
    let Some(index) = &flags.modify_index else {
        return fail("Must specify -modify-index; `curia kv get -detailed KEY` shows it");
    };
    let index = number("-modify-index", index)?;
    let client = Client::new(&flags.client)?;
    let is_taken = take(&client, &key, index).context(format!("Error! Did not take key {key}"))?;
    report_outcome(
        is_taken,
        &format!("Took key: {key}"),
        format!("Did not take key {key}: it is gone, or its modify index is not {index}"),
    )
}

/// False if the key is missing, or has another index.
fn take(client: &Client, key: &str, index: u64) -> Result<bool, CliError> {
    let operations = json!([
        {"KV": {"Verb": "check-index", "Key": key, "Index": index}},
        {"KV": {"Verb": "delete", "Key": key}},
    ]);
    let reply = client.put("/v1/txn", &[], operations.to_string().as_bytes())?;
    if reply.status != 409 {
        return reply.success().map(|_| true);
    }
    // A denial has the same status, and must not look as if another worker had been first.
    let mut errors = reply.failed_ops().map_err(|_| reply.refusal())?.into_iter();
    match errors.find(|error| error.code == TxnErrorCode::PermissionDenied) {
        Some(denial) => Err(CliError(denial.what)),
        None => Ok(false),
    }
}
