//! Reloads the configuration of a running server.
//!
//! The command line supplies the function that reads it (`source`). Reloadable settings take effect, and
//! the log names those that did and those that need a restart (see [`Changes`]). An invalid configuration
//! changes nothing. Reading files blocks, so it is not done on an executor's thread; the lock is held for
//! one reload and nowhere else.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use curia_config::{
    AgentConfig, Changes,
    changes::{InForce, RESULT_FILE, Source},
    security::StoredKey,
};
use curia_gateway::audit::AuditLog;
use curia_io::{Dir, random::random_u64, replace_file};
use curia_runtime::monitor;

use crate::{ignored_settings::IgnoredSettings, startup::cluster_key, watch_handlers::Watches};

/// The configuration in force, and where it comes from.
pub struct Reload {
    source: Source,
    data_dir: PathBuf,
    in_force: Mutex<InForce>,
    watches: Watches,
    audit: Arc<AuditLog>,
    /// It has its own lock, so that an executor never waits for a reload.
    ignored: Mutex<IgnoredSettings>,
}

/// A reload that has taken effect.
pub struct Reloaded {
    /// The configuration from now on.
    pub in_force: Arc<InForce>,
    /// What has changed. It is an error if a protection waits for a restart.
    pub result: Result<Changes, String>,
}

impl Reload {
    /// `config` is what the server started with, and `watches` runs its watches.
    pub fn new(
        config: AgentConfig,
        data_dir: PathBuf,
        source: Source,
        watches: Watches,
        audit: Arc<AuditLog>,
    ) -> Arc<Self> {
        Arc::new(Self {
            source,
            data_dir,
            watches,
            audit,
            ignored: Mutex::new(IgnoredSettings {
                unusable: config.ignored_settings.clone(),
                ..IgnoredSettings::default()
            }),
            in_force: Mutex::new(InForce {
                generation: 0,
                config,
            }),
        })
    }

    /// Reads the configuration again; blocks. The caller applies the result on each executor that has no later one.
    ///
    /// # Errors
    /// If the new configuration is invalid. Nothing has changed then.
    pub fn read_again(&self) -> Result<Reloaded, String> {
        self.apply().inspect_err(|why| {
            log::error!(target: "agent", "configuration not reloaded, nothing has changed: {why}");
        })
    }

    fn apply(&self) -> Result<Reloaded, String> {
        let new = (self.source)()?;
        let mut in_force = self
            .in_force
            .lock()
            .map_err(|_| "an earlier reload has failed: restart the server".to_owned())?;
        let (tls, is_server) = (&in_force.config.security.settings, !new.is_client);
        if let Some(why) = tls.objection_to(&new.security.settings, is_server) {
            return Err(why);
        }
        let lacks_key = match new.security.stored_key {
            StoredKey::None => true,
            StoredKey::Generated(_) => !tls.has_keys_of(&new.security.settings),
            StoredKey::Given(_) | StoredKey::Elsewhere(_) | StoredKey::Named => false,
        };
        if tls.key.is_some() && lacks_key {
            return Err(
                "encrypt is not set, but this agent runs with a cluster key: set encrypt again"
                    .to_owned(),
            );
        }
        for warning in &new.warnings {
            log::warn!(target: "agent", "{warning}");
        }
        let mut reloaded = in_force.config.clone();
        let changes = reloaded.reload(new.clone());
        cluster_key::store(&reloaded, &self.data_dir)?;
        (self.audit.configure(new.audit.as_ref()))
            .map_err(|error| format!("audit: cannot start a thread: {error}"))?;
        if in_force.config.audit.is_some() && new.audit.is_none() {
            log::warn!(target: "agent.audit", "a reload has disabled the audit log");
        }
        self.ignored().awaiting_restart = in_force.config.awaiting_restart(&new);
        self.ignored().unusable.clone_from(&new.ignored_settings);
        let waiting = in_force.config.protections_awaiting_restart(&new);
        in_force.config = reloaded;
        in_force.generation += 1;
        monitor::set_level(in_force.config.log_level);
        log_changes(&changes);
        self.watches.run(in_force.config.watches.clone());
        let result = if waiting.is_empty() {
            Ok(changes)
        } else {
            Err(format!(
                "these changed settings are not in force: {}. Restart the agent; all that needs no restart was applied",
                waiting.join("; ")
            ))
        };
        let in_force = Arc::new(in_force.clone());
        Ok(Reloaded { in_force, result })
    }

    pub(crate) fn ignored(&self) -> MutexGuard<'_, IgnoredSettings> {
        self.ignored.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops the watches, so that they do not observe the shutdown. Does not wait.
    pub fn stopping(&self) {
        self.watches.stop();
    }
}

/// Records the result of a reload by SIGHUP for `curia reload -pid`, because a signal has no answer. Blocks.
pub(crate) fn record_result(data_dir: &Path, error: Option<&str>) {
    let text = format!("{:016x}\n{}", random_u64(), error.unwrap_or_default());
    let written =
        Dir::open(data_dir).and_then(|dir| replace_file(&dir, RESULT_FILE, text.as_bytes()));
    if let Err(error) = written {
        log::warn!(target: "agent", "cannot write {RESULT_FILE} in -data-dir: {error}; `systemctl reload` reports a failure");
    }
}

fn log_changes(changes: &Changes) {
    if changes.is_empty() {
        log::info!(target: "agent", "configuration reloaded: nothing has changed");
    }
    if !changes.applied.is_empty() {
        log::info!(target: "agent", "configuration reloaded: changed={}", changes.applied.join(", "));
    }
    if !changes.restart.is_empty() {
        log::warn!(
            target: "agent",
            "configuration reloaded: these have changed and wait for a restart: {}",
            changes.restart.join(", ")
        );
    }
}
