//! `curia cluster list`: prints the names of the folder's machines, for loops.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use curia_collections::ColdSort;

use super::{
    access::Access,
    folder::Folder,
    plan::Role,
    standing::{Need, observe},
    survey,
    wait::wait,
};
use crate::{error::CliError, format::output::say};

/// For the cluster to answer, which may be electing a leader.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(10);

/// Prints the names of the machines, one on each line, and the servers first.
///
///   curia cluster list prod
///   curia cluster list -role=server prod
///   curia cluster list -needs=bundle prod
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct ListFlags {
    /// Lists only the machines with this role
    #[arg(long, value_enum)]
    role: Option<Role>,
    /// Asks the cluster, and lists only the machines that do not run with the folder's present secrets, or the
    /// servers whose restart a rotation waits for
    #[arg(long, value_enum)]
    needs: Option<Need>,
    #[command(flatten)]
    access: Access,
    /// The folder of `curia cluster init`
    folder: PathBuf,
}

pub(super) fn run(flags: &ListFlags) -> Result<(), CliError> {
    let folder = Folder::open(&flags.folder)?.unlocked();
    let mut names = Vec::from_iter(folder.plan.machines.keys().map(String::as_str));
    if flags.needs.is_some() {
        let survey = wait(SURVEY_TIMEOUT, "the cluster", || {
            survey::take(&flags.access.connect(&folder)?)
        })?;
        let mut machines = observe(&folder, &survey);
        machines.retain(|it| it.need(folder.rotation.as_ref()) == flags.needs);
        names = machines.iter().map(|it| it.name).collect();
    }
    let role_of = |name: &str| folder.plan.machines[name].role;
    names.retain(|name| flags.role.is_none_or(|role| role == role_of(name)));
    names.cold_sort_by_key(|name| role_of(name) == Role::Client);
    names.into_iter().try_for_each(say)
}
