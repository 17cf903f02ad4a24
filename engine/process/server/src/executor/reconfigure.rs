//! Reloads the configuration, and applies its reloadable settings on every executor.

use std::{
    io::Read,
    os::fd::{AsRawFd, OwnedFd},
    rc::Rc,
    sync::Arc,
};

use curia_config::{Changes, changes::InForce};
use curia_io::{Interest, Readiness};
use curia_membership::{Profile, hold};
use curia_registry::configured::Configured;
use curia_runtime::{reactor, task::JoinHandle};
use curia_shard::{CompactionBounds, Event};

use super::Executor;
use crate::{
    reload::{Reloaded, record_result},
    startup::recover::{profile, snapshot_config},
};

impl Executor {
    /// Reloads the configuration at every SIGHUP.
    pub(super) async fn reload_on(self: Rc<Self>, hangup: OwnedFd) {
        let Ok(ring) = reactor::ring() else { return };
        let hangups_file = std::fs::File::from(hangup);
        let mut hangups = Readiness::new(ring, Interest::Read);
        loop {
            hangups.ready(hangups_file.as_raw_fd()).await;
            // Consumes all pending signals. This task is the only reader.
            let mut count = [0; 8];
            if let Err(error) = (&hangups_file).read_exact(&mut count) {
                // The descriptor would stay readable, so a retry would loop for ever.
                log::error!(
                    target: "agent",
                    "cannot receive SIGHUP any more: {error}; reload with PUT /v1/agent/reload"
                );
                return;
            }
            // `Reload::read_again` has logged the outcome.
            let error = Rc::clone(&self).read_configuration_again().await.err();
            let data_dir = self.place.path.clone();
            let record = move || record_result(&data_dir, error.as_deref());
            // The thread has just read the files.
            let _ = self.reloader.run(record).await;
        }
    }

    /// Reloads the configuration, and applies it on every executor.
    pub(super) async fn read_configuration_again(self: Rc<Self>) -> Result<Changes, String> {
        let reload = Arc::clone(&self.reload);
        let read = self.reloader.run(move || reload.read_again()).await;
        let Reloaded { in_force, result } =
            read.map_err(|error| format!("cannot read the configuration: {error}"))??;
        let closing = self.configure(&in_force);
        (self.core_channels).run_on_others(move |other: Rc<Self>| drop(other.configure(&in_force)));
        if let Some(closing) = closing {
            closing.await;
        }
        result
    }

    /// Applies the reloadable settings. Returns the task that closes the connections of a removed CA or key, if any.
    fn configure(&self, in_force: &Arc<InForce>) -> Option<JoinHandle<()>> {
        // Concurrent reloads may arrive in either order.
        let applied = self.reloaded.borrow().as_ref().map(|last| last.generation);
        if applied >= Some(in_force.generation) {
            return None;
        }
        self.reloaded.replace(Some(Arc::clone(in_force)));
        self.held_level.set(hold::level(&in_force.config.node_meta));
        let http = in_force.config.http;
        self.configure_http(&in_force.config);
        self.configure_dns(&in_force.config);
        let closing = (self.greeter.security).configure(&in_force.config.security.settings);
        (self.watched_paths).replace(in_force.config.watched_paths.clone());
        self.reconfigured.notify();
        self.clients.set_max(http.client_connections_max);
        *self.entries.borrow_mut() = in_force.config.config_entries.clone();
        if let Some(agent) = self.calls.agent().cloned() {
            // Set once, because all executors share the tokens.
            let tokens = in_force.config.acl.tokens.clone();
            self.place.tokens.reconfigure(tokens);
            let meta = in_force.config.node_meta.clone();
            let all = Configured::of(&in_force.config);
            curia_runtime::spawn_local(async move { agent.configure(&meta, all).await }).detach();
        }
        self.configure_shards(in_force);
        closing
    }

    /// Passes the reloadable settings to this executor's shards, if it has any.
    pub(super) fn configure_shards(&self, in_force: &InForce) {
        if self.core_channels.index() >= self.place.logs() || self.config.is_client {
            return;
        }
        let logs = self.place.logs();
        self.event_loop.post(Event::Profile(Box::new(Profile {
            meta: profile(&in_force.config, logs).meta,
            ..profile(&self.config, logs)
        })));
        let snapshots = snapshot_config(&in_force.config, self.place.identity.server_id());
        self.event_loop.post(Event::Compaction(CompactionBounds {
            threshold_entries: snapshots.threshold_entries,
            interval_ns: snapshots.interval_ns,
            trailing_entries_max: in_force.config.raft.trailing_logs,
        }));
    }
}
