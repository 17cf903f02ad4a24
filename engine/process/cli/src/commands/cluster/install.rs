//! `curia cluster install`: checks a bundle against this machine, puts its files in place, and starts the agents.
//!
//! Invariant: nothing changes before every check has passed, and the data directory is only read.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use curia_cluster::entries::{self, Entry};
use curia_config::{AgentConfig, DataDir};
use curia_runtime::clock::unix_time;

use super::{
    files::{AGENT_DIR, BOOTSTRAP, SNAPSHOT_DIR},
    packing::{Bundle, Manifest},
    plan::{Role, check_label},
    target::Target,
};
use crate::{
    commands::tls::{CLOCK_SKEW, certificate},
    config::{self, interfaces, sources},
    error::{CliError, Context},
    format::{
        durations,
        output::{note, say},
    },
};

/// The age from which a server's certificate has expired.
const CERTIFICATE_AGE_MAX: Duration = Duration::from_secs(certificate::DAYS as u64 * 86_400);

/// Installs a bundle from standard input on this machine, and starts or reloads its agents.
///
///   curia cluster bundle prod s1 | ssh root@s1 curia cluster install
///   curia cluster bundle prod s1 | curia cluster install -dir=s1
///
/// It writes to /etc/curia.d, and on a server to /etc/curia-snapshot.d. Your own files there stay. It
/// changes nothing if the bundle is damaged or for another machine, if the configuration would be
/// invalid, or if the data directory has other data.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct InstallFlags {
    /// Uses this folder for configuration, data and backups, and prints the commands that start the
    /// agents. This needs neither root nor systemd
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(super) fn run(flags: &InstallFlags) -> Result<(), CliError> {
    if io::stdin().is_terminal() {
        return Err(CliError(
            "Error: standard input is a terminal; pipe the output of `curia cluster bundle` into this command, and give \
             ssh no -t"
                .into(),
        ));
    }
    let bundle = Bundle::unpack(io::stdin())?;
    let target = flags
        .dir
        .as_deref()
        .map_or_else(Target::package, Target::folder)?;
    let manifest @ Manifest { name, role, .. } = &bundle.manifest;
    check_label("a machine's name", name)?;
    check_address(manifest)?;
    check_clock(manifest, unix_time())?;
    let config = validate(&bundle, &target)?;
    if let DataDir::At(data_dir) = &config.data_dir {
        check_data(data_dir, manifest)?;
    }
    config.warnings.iter().for_each(note);
    // With that file, a server that has lost its data could form a second cluster.
    if bundle.files.iter().all(|(path, _)| path != BOOTSTRAP) {
        target.retire(BOOTSTRAP)?;
    }
    let mut has_new_backup_token = false;
    for file in &bundle.files {
        has_new_backup_token |= target.write(file)? && file.0.starts_with(SNAPSHOT_DIR);
    }
    say(format!(
        "Installed the {role} {name} in {}",
        target.root.join(AGENT_DIR).display()
    ))?;
    target.start(*role == Role::Server, has_new_backup_token)
}

fn check_address(Manifest { name, address, .. }: &Manifest) -> Result<(), CliError> {
    let own = Vec::from_iter(interfaces::addresses().iter().map(|it| it.ip));
    if address.is_loopback() || own.contains(address) {
        return Ok(());
    }
    let own = Vec::from_iter(own.iter().filter(|it| !it.is_loopback()));
    Err(CliError(format!(
        "Error: this bundle is for {name} at {address}, and this machine has the addresses {own:?}; nothing was \
         changed here. Send it to {name}, or correct the address with `curia cluster bundle -replace`"
    )))
}

/// A bundle is usually made a moment before, so its time shows the offset of the two clocks.
fn check_clock(manifest: &Manifest, now: Duration) -> Result<(), CliError> {
    let (created, now) = (
        Duration::from_secs(manifest.created_s),
        Duration::from_secs(now.as_secs()),
    );
    let offset = durations::print(now.abs_diff(created));
    if created.saturating_sub(now) > CLOCK_SKEW {
        return Err(CliError(format!(
            "Error: this machine's clock is {offset} behind the bundle's, so certificates would not be valid yet; \
             nothing was changed. Synchronize the clocks"
        )));
    }
    let age = now.saturating_sub(created);
    let remedy = "if it is new, synchronize the clocks";
    if age >= CERTIFICATE_AGE_MAX && manifest.role == Role::Server {
        return Err(CliError(format!(
            "Error: the bundle is {offset} old by this machine's clock, so its certificate has expired; nothing was \
             changed. Make a new one; {remedy}"
        )));
    }
    if age > CLOCK_SKEW {
        note(format_args!(
            "Warning: the bundle is {offset} old by this machine's clock; {remedy}"
        ));
    }
    Ok(())
}

/// The agent's configuration as it would be: the bundle's files, in a temporary directory, with the operator's own.
fn validate(bundle: &Bundle, target: &Target) -> Result<AgentConfig, CliError> {
    let staging = "Error: cannot use a temporary directory (TMPDIR chooses its place)";
    let draft = tempfile::tempdir().context(staging)?;
    let draft_dir = draft.path().join(AGENT_DIR);
    curia_io::private::create_dir(&draft_dir).context(staging)?;
    for (path, text) in bundle
        .files
        .iter()
        .filter(|(path, _)| !path.starts_with(SNAPSHOT_DIR))
    {
        fs::write(draft.path().join(path), target.adapt(text, draft.path())).context(staging)?;
    }
    let (mut by_name, old_bootstrap) = (BTreeMap::new(), target.root.join(BOOTSTRAP));
    for dir in [target.root.join(AGENT_DIR), draft_dir]
        .into_iter()
        .filter(|it| it.is_dir())
    {
        let mut files = sources::files_at(dir).context("Error")?;
        files.retain(|file| *file != old_bootstrap);
        by_name.extend(
            files
                .into_iter()
                .map(|file| (file.file_name().map(ToOwned::to_owned), file)),
        );
    }
    let as_installed = |text: String| {
        text.replace(
            &*draft.path().to_string_lossy(),
            &target.root.to_string_lossy(),
        )
    };
    let mut config = config::validated(&Vec::from_iter(by_name.into_values()), None).map_err(|errors| {
        let lines = String::from_iter(errors.iter().map(|error| format!("\n  * {error}")));
        CliError(as_installed(format!(
            "Error: the bundle and this machine's own files make no valid configuration; nothing was changed:{lines}"
        )))
    })?;
    config.warnings = config.warnings.into_iter().map(as_installed).collect();
    Ok(config)
}

/// Refuses data of any node but the bundle's.
fn check_data(data_dir: &Path, Manifest { name, node_id, .. }: &Manifest) -> Result<(), CliError> {
    let entries = entries::list(data_dir).context(format_args!(
        "Error: cannot read the data directory {data_dir:?}"
    ))?;
    let has_data = entries
        .iter()
        .any(|(_, kind)| matches!(kind, Entry::Data | Entry::OtherStore(_)));
    if !has_data
        || fs::read_to_string(data_dir.join("node-id")).is_ok_and(|found| found.trim() == node_id)
    {
        return Ok(());
    }
    Err(CliError(format!(
        "Error: {data_dir:?} has the data of another cluster or machine, not of {name}; nothing was changed. If this \
         is the right machine, stop its agent, move that directory aside, and install the bundle again"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_may_be_behind_by_the_skew_and_ahead_until_the_certificate_expires() {
        let created = Duration::from_secs(1_000_000);
        let manifest = Manifest {
            name: String::new(),
            role: Role::Server,
            address: [10, 0, 0, 1].into(),
            node_id: String::new(),
            created_s: created.as_secs(),
        };
        let (first, expiry, second) = (
            created - CLOCK_SKEW,
            created + CERTIFICATE_AGE_MAX,
            Duration::from_secs(1),
        );
        let is_accepted = [first - second, first, expiry - second, expiry]
            .map(|now| check_clock(&manifest, now).is_ok());
        assert_eq!(is_accepted, [false, true, true, false]);
    }
}
