//! `curia cluster address`: chooses the server for a folder's file `env`.
//!
//! The choice is made once for a shell. If each command failed over by itself, `curia leave` could stop the wrong server.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Args;

use super::{
    access::{Access, probe},
    folder::Folder,
};
use crate::{
    error::CliError,
    format::output::{note, say},
};

/// For the preferred servers to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Prints the address of the first server that answers. The folder's file `env` uses it.
///
///   curia cluster address prod
///
/// It prefers a server that knows a leader. If none answers, it warns, and prints the first one.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct AddressFlags {
    #[command(flatten)]
    access: Access,
    /// The folder of `curia cluster init`
    folder: PathBuf,
}

pub(super) fn run(flags: &AddressFlags) -> Result<(), CliError> {
    let endpoints = flags.access.endpoints_of(&Folder::peek(&flags.folder)?);
    let (answers, began) = (probe(&endpoints), Instant::now());
    let mut knows_leader = vec![None; endpoints.len()];
    while knows_leader[0] != Some(true)
        && let Ok((at, answer)) =
            answers.recv_timeout(ANSWER_TIMEOUT.saturating_sub(began.elapsed()))
    {
        knows_leader[at] = answer.ok();
    }
    let first_with = |answer| knows_leader.iter().position(|it| *it == Some(answer));
    let (chosen, first) = (first_with(true).or(first_with(false)), &endpoints[0].name);
    match chosen {
        Some(0) => {}
        Some(at) => {
            let why = knows_leader[0].map_or("does not answer", |_| "knows no leader");
            note(format_args!(
                "{first} {why}, so commands go to {}",
                endpoints[at].name
            ));
        }
        None => note(format_args!(
            "Warning: no server answers; commands go to {first}"
        )),
    }
    say(format!(
        "https://{}",
        endpoints[chosen.unwrap_or(0)].address
    ))
}
