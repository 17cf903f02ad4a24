//! `curia snapshot agent`: saves snapshot archives on a schedule, to directories and to S3.
//!
//! ```text
//! config     flags and files, validated
//! daemon     the main thread: election, schedule, signals
//!   health     the service and its checks
//!     service_id an ID that survives a crash
//!   backup     one backup: download, verify, store, delete old archives
//!     retention  which archives may be deleted
//!     storage    what a destination can do, the names of archives, and which of them expire
//!     local      a directory
//!     s3         a bucket
//!     cancel     cancellation and retries
//! ```
//!
//! Invariant: a destination loses an archive only after a newer one of the same cluster was stored there and verified.

mod backup;
mod cancel;
mod config;
mod daemon;
mod health;
mod local;
mod retention;
mod s3;
mod service_id;
mod storage;

use clap::Args;

use self::config::{Config, settings::CommandLine};
use crate::{error::CliError, logging::logger};

/// The module name in log lines.
const LOG: &str = "agent.snapshot";

/// Saves snapshots at an interval, to a directory or to S3-compatible storage.
///
///   curia snapshot agent -local-path=/var/backups/curia
///   curia snapshot agent -aws-s3-bucket=backups -aws-s3-region=eu-central-1
///   curia snapshot agent -interval=0 -retain=7    # one snapshot, for cron
///
/// Agents with the same -lock-key elect a leader, and only the leader saves. Each agent registers a
/// service whose checks show whether backups succeed. Old snapshots are deleted only after the new
/// one is stored and verified, and the last one of an earlier cluster is kept.
/// With -interval=0 there is no election and no service.
///
/// Configuration files have Consul's snapshot_agent block. Flags override files, and files override
/// the environment. S3 credentials come from flags or files, else from AWS_ACCESS_KEY_ID,
/// AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, else from the profile AWS_PROFILE in
/// AWS_SHARED_CREDENTIALS_FILE or ~/.aws/credentials. Instance metadata is never used.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment)]
pub(crate) struct AgentFlags {
    #[command(flatten)]
    given: Box<CommandLine>,
}

pub(super) fn run(flags: &AgentFlags) -> Result<(), CliError> {
    let environment = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let config = Config::new(&flags.given, &environment).map_err(|errors| {
        let lines: Vec<String> = errors.iter().map(|why| format!("Error: {why}")).collect();
        CliError(lines.join("\n"))
    })?;
    logger::start_with(config.log_level, config.log_json, None)?;
    for warning in &config.warnings {
        log::warn!(target: LOG, "{warning}");
    }
    let done = daemon::run(config);
    log::logger().flush();
    done
}
