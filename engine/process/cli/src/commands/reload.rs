//! `curia reload`: makes a running server reload its configuration.

use clap::Args;

use crate::{
    client::{Client, flags::ClientFlags},
    error::{CliError, Context},
    format::output::say,
};

pub(crate) fn reload(flags: &ReloadFlags) -> Result<(), CliError> {
    Client::new(&flags.client)?
        .put("/v1/agent/reload", &[], b"")
        .and_then(|reply| reply.warned().success())
        .context("Error reloading")?;
    say("Configuration reload triggered")
}

/// Reloads the configuration files of a running agent.
///
/// Changed settings that need a restart are named on standard error. The agent logs all changes.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ReloadFlags {
    #[command(flatten)]
    pub(crate) client: ClientFlags,
}
