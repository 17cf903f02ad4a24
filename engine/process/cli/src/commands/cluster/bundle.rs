//! `curia cluster bundle`: writes one machine's files to standard output.

use std::{
    io::{self, IsTerminal, Write},
    net::IpAddr,
    path::PathBuf,
};

use clap::Args;
use curia_runtime::clock::unix_time;

use super::{
    certificate_stays, files,
    folder::{CA, CA_KEY, Folder},
    packing::{Bundle, Manifest},
    parse_machine,
    plan::{Phase, Plan, Role},
};
use crate::{
    commands::tls::certificate,
    error::{CliError, Context},
    format::output::note,
};

/// Writes one machine's configuration and secrets to standard output, for `curia cluster install`.
///
///   curia cluster bundle prod s1 | ssh root@s1 curia cluster install
///   curia cluster bundle -role=client prod web-1=10.0.0.11 | ssh root@web-1 curia cluster install
///   curia cluster bundle -replace prod s3=10.0.0.4 | ssh root@s3 curia cluster install
///
/// A server gets a new certificate each time, so the first form also renews it. A bundle is a gzip
/// tar archive. It is a secret that does not expire: pass it through a pipe, and keep no copy.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct BundleFlags {
    /// Adds a new machine, which needs its address
    #[arg(long, value_enum, conflicts_with = "replace")]
    role: Option<Role>,
    /// Gives a known machine new tokens, and its new address if it has one. `curia cluster finish`
    /// revokes the old tokens
    #[arg(long)]
    replace: bool,
    /// The folder of `curia cluster init`
    folder: PathBuf,
    /// The machine
    #[arg(value_name = "NAME[=ADDRESS]")]
    machine: String,
}

pub(super) fn run(flags: &BundleFlags) -> Result<(), CliError> {
    let (name, address) = parse_machine(&flags.machine)?;
    let mut folder = Folder::open(&flags.folder)?;
    update(&mut folder.plan, flags, &name, address)?;
    if io::stdout().is_terminal() {
        return Err(CliError(format!(
            "Error: a bundle has secrets, and is not written to a terminal; add `| ssh root@{name} curia cluster install`"
        )));
    }
    let (plan, machine) = (&folder.plan, folder.plan.machine(&name)?);
    let [ca, ca_key] = [CA, CA_KEY].map(|file| folder.absolute(file));
    let identity = (machine.role == Role::Server)
        .then(|| certificate::of_server([&ca, &ca_key], &plan.datacenter, machine.address));
    let bundle = Bundle {
        files: files::of(
            plan,
            &name,
            machine,
            folder.read(CA)?,
            identity.transpose()?,
        ),
        manifest: Manifest {
            name: name.clone(),
            role: machine.role,
            address: machine.address,
            node_id: machine.node_id.clone(),
            created_s: unix_time().as_secs(),
        },
    };
    // No machine may get a secret that the folder lacks.
    folder.save()?;
    let mut out = io::stdout();
    let written = bundle
        .pack()
        .and_then(|packed| out.write_all(&packed))
        .and_then(|()| out.flush());
    written.context("Error: cannot write the bundle")?;
    if flags.replace {
        note(format_args!(
            "The next `curia cluster finish` revokes the old tokens of {name}, so install this bundle first."
        ));
    }
    if flags.replace && machine.role == Role::Server {
        note(certificate_stays(&name));
    }
    if machine.tokens.values().any(|token| !token.was_created) {
        let restore = if plan.phase == Phase::Rebuilding {
            " and the archive is restored"
        } else {
            ""
        };
        note(format_args!(
            "Next, when all machines are installed{restore}: curia cluster finish {}",
            folder.word()
        ));
    }
    Ok(())
}

/// Adds or replaces the machine, as the flags ask.
fn update(
    plan: &mut Plan,
    flags: &BundleFlags,
    name: &str,
    address: Option<IpAddr>,
) -> Result<(), CliError> {
    if let Some(role) = flags.role.filter(|_| !plan.machines.contains_key(name)) {
        let missing = || {
            CliError(format!(
                "Error: a new machine needs its IP address, as in {name}=10.0.0.11"
            ))
        };
        return plan.add(name, role, address.ok_or_else(missing)?);
    }
    let known = plan.machine(name)?;
    let (role, known_address) = (known.role, known.address);
    if flags.role.is_some_and(|asked| asked != role) {
        return Err(CliError(format!(
            "Error: {name} is a {role}; choose another name, or first run `curia cluster remove`"
        )));
    }
    let address = address.unwrap_or(known_address);
    if address != known_address && !flags.replace {
        return Err(CliError(format!(
            "Error: {name} has the address {known_address}; for a machine that takes its place, use -replace"
        )));
    }
    // The archive of a rebuild may lack the machine's tokens.
    let may_be_lost =
        plan.phase == Phase::Rebuilding && known.tokens.values().any(|it| it.was_created);
    if flags.replace || may_be_lost {
        plan.replace(name, address)?;
    }
    Ok(())
}
