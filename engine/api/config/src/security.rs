//! The settings for TLS and the cluster key.

use std::net::SocketAddr;

pub use curia_tls::Settings;
use curia_tls::auto_encrypt::AutoEncrypt;

use crate::{AgentConfig, DataDir};

/// The empty file in the data directory that records that the agent has run with a cluster key.
pub const KEY_MARKER_FILE: &str = "had-cluster-key";

/// How an agent protects its ports and the connections that it makes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityOptions {
    /// `ports.https`, `addresses.https`: where to listen for HTTPS, each once.
    pub https_addresses: Vec<SocketAddr>,
    /// `tls`, `encrypt` and related keys.
    pub settings: Settings,
    /// `encrypt = ""`: the agent is meant to have no cluster key, even if it has had one.
    pub declines_key: bool,
}

impl AgentConfig {
    /// Refuses a server whose port would be open because `encrypt` is missing. Consul stores the key, so its users
    /// remove it from their files.
    ///
    /// # Errors
    /// If the server `runs_with_key` or its data directory records one, and `encrypt = ""` does not confirm the removal.
    pub fn check_cluster_key(&self, runs_with_key: bool) -> Result<(), String> {
        let is_missing = self.security.settings.key.is_none() && !self.security.declines_key;
        let is_recorded =
            || matches!(&self.data_dir, DataDir::At(dir) if dir.join(KEY_MARKER_FILE).exists());
        if is_missing && self.has_open_server_port() && (runs_with_key || is_recorded()) {
            return Err(
                "encrypt is not set, but this server had a cluster key, and unlike Consul curia does not \
                 remember it: any host could join and read all data; set encrypt in the configuration \
                 again, or set encrypt = \"\" to run without a key".to_owned());
        }
        Ok(())
    }

    /// Whether there is a server port that neither the cluster key nor mutual TLS protects.
    pub fn has_open_server_port(&self) -> bool {
        let settings = &self.security.settings;
        let certifies_anyone =
            matches!(settings.auto_encrypt, AutoEncrypt::Issues(_)) && !self.acl.enabled;
        let has_mutual_tls = settings.rpc.verify_incoming && !certifies_anyone;
        self.listens_for_servers() && !settings.requires_key() && !has_mutual_tls
    }
}
