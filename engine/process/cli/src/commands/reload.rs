//! `curia reload`: makes a running server reload its configuration.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use curia_config::{acl::MODE_FILE, changes::RESULT_FILE};
use rustix::process::{Pid, Signal, kill_process};

use crate::{
    client::{Client, flags::ClientFlags},
    config,
    error::{CliError, Context},
    format::output::{note, say},
};

/// How long an agent may take to record the result of a signal.
const RESULT_TIMEOUT: Duration = Duration::from_secs(30);
const RESULT_POLL: Duration = Duration::from_millis(20);

pub(crate) fn reload(flags: &ReloadFlags) -> Result<(), CliError> {
    let reloaded = match flags.pid {
        Some(pid) => by_signal(pid, &flags.config_dir),
        None => Client::new(&flags.client)?
            .put("/v1/agent/reload", &[], b"")
            .and_then(|reply| reply.warned().success())
            .map(drop),
    };
    reloaded.context("Error reloading")?;
    say("Configuration reload triggered")
}

/// Sends SIGHUP, and reads the result from the data directory that the configuration names.
///
/// Only the agent judges the configuration, because it may have flags, variables and files that this command lacks.
/// Under `ProtectSystem=full`, systemd hides the files of `LoadCredential` from `ExecReload`.
fn by_signal(pid: i32, config_dirs: &[PathBuf]) -> Result<(), CliError> {
    let process = Pid::from_raw(pid).expect("the flag is positive");
    let signal = || {
        kill_process(process, Signal::HUP).map_err(|error| CliError(format!("-pid={pid}: {error}")))
    };
    let unknown = |why: String| {
        CliError(format!(
            "the agent has got the signal, but only its log has the result: {why}"
        ))
    };
    let Some(data_dir) = config::data_dir_in(config_dirs) else {
        signal()?;
        let why = mistakes(config_dirs).unwrap_or_else(|| "-config-dir sets no data_dir".into());
        return Err(unknown(why));
    };
    let file = data_dir.join(RESULT_FILE);
    // A standby lacks this file, and records no result.
    let records_result = data_dir.join(MODE_FILE).try_exists();
    let before = fs::read_to_string(&file).ok();
    signal()?;
    let records_result = records_result.map_err(|error| {
        unknown(format!(
            "{}: {error}; run this as root or as the agent's user",
            data_dir.display()
        ))
    })?;
    if records_result {
        return await_result(&file, before.as_deref());
    }
    if let Some(why) = mistakes(config_dirs) {
        note(format_args!("Warning: {}", unknown(why).0));
    }
    Ok(())
}

/// What `curia validate` would object to.
fn mistakes(config_dirs: &[PathBuf]) -> Option<String> {
    let errors = config::validated(config_dirs, None).err()?;
    Some(Vec::from_iter(errors.iter().map(ToString::to_string)).join("; "))
}

fn await_result(file: &Path, before: Option<&str>) -> Result<(), CliError> {
    let deadline = Instant::now() + RESULT_TIMEOUT;
    while Instant::now() < deadline {
        if let Ok(text) = fs::read_to_string(file)
            && before != Some(text.as_str())
        {
            return match text.split_once('\n').unwrap_or_default() {
                (_, "") => Ok(()),
                (_, error) => Err(CliError(error.to_owned())),
            };
        }
        thread::sleep(RESULT_POLL);
    }
    Err(CliError(format!(
        "the agent has not written {} within {} s; read its log",
        file.display(),
        RESULT_TIMEOUT.as_secs()
    )))
}

/// Reloads the configuration files of a running agent.
///
///   curia reload
///   curia reload -pid=1234 -config-dir=/etc/curia.d    # without an address or a token
///
/// Changed settings that need a restart are named on standard error. If one of them is of acl, tls,
/// encrypt or a listener, the command fails, after the agent has applied the rest. The agent logs
/// all changes.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ReloadFlags {
    /// Sends SIGHUP to the agent with this process ID, and reads the result from its data directory
    #[arg(long, value_name = "PID", requires = "config_dir", value_parser = clap::value_parser!(i32).range(1..))]
    pid: Option<i32>,
    /// With -pid: the agent's configuration, which names that directory; may be repeated
    #[arg(long, value_name = "DIR", requires = "pid")]
    config_dir: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) client: ClientFlags,
}
