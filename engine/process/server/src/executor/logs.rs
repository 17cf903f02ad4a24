//! Creates a joining server's logs, and adapts each executor to their number.

use curia_cluster::identity::DataDir;
use curia_runtime::affinity;
use wire::PeerSet;

use super::Executor;
use crate::startup::{error::StartError, logs, recover::create_logs};

impl Executor {
    /// On the first executor: creates a log for each shard, up to the number of executors, and makes them durable.
    pub(super) fn create_logs(
        &self,
        data: &mut DataDir,
        peer_sets: &[PeerSet],
    ) -> Result<(), StartError> {
        let count = peer_sets[0].shards.min(self.config.executors);
        data.resize_logs(count);
        self.place.logs.set(count);
        // A server that rejoins still names its old cluster, whose logs are about to be removed.
        if let Some(departure) = &self.place.departure {
            // From here on only this file names the cluster, which one of release 0.5 does not.
            departure.write(data.path()).map_err(StartError::of)?;
            data.save().map_err(StartError::of)?;
        }
        logs::remove_surplus(data.path(), count)?;
        create_logs(&self.config, &self.place, peer_sets)
    }

    /// Applies what depends on the number of logs, which a server that started without a cluster has only guessed.
    pub(super) fn adapt_to_logs(&self) {
        if self.place.identity.cluster_id.is_some() {
            return;
        }
        if logs::are_pinned(&self.config, self.place.logs()) {
            affinity::pin(self.core_channels.index().into());
        }
        match &*self.reloaded.borrow() {
            Some(in_force) => {
                self.configure_http(&in_force.config);
                self.configure_shards(in_force);
            }
            None => self.configure_http(&self.config),
        }
    }
}
