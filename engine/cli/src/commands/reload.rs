//! `curia reload`: has a running server read its configuration again.

use clap::Args;

use crate::{
    client::{Client, flags::ClientFlags},
    error::CliError,
};

pub(crate) fn reload(flags: &ReloadFlags) -> Result<(), CliError> {
    Client::new(&flags.client)?
        .put("/v1/agent/reload", &[], b"")
        .and_then(|reply| reply.success())
        .map_err(|CliError(why)| CliError(format!("Error reloading: {why}")))?;
    println!("Configuration reload triggered");
    Ok(())
}

/// Has a running server read its configuration files again.
///
/// The log says what has changed, and what waits for a restart.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ReloadFlags {
    #[command(flatten)]
    pub(crate) client: ClientFlags,
}
