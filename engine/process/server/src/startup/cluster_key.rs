//! Warns when an agent that had a cluster key starts without one.
//!
//! Consul keeps the key in its data directory, so its users remove `encrypt` from their files. curia keeps only
//! an empty file, which records that there was a key. A server whose port would be open does not get this far
//! ([`AgentConfig::check_cluster_key`]).

use std::path::Path;

use curia_config::{AgentConfig, security::KEY_MARKER_FILE};
use curia_io::{Dir, Disk, replace_file};

/// Records whether the agent has a key, and warns if the key is gone: only once with `encrypt = ""`.
pub fn warn_if_removed(config: &AgentConfig, data_dir: &Path) {
    let (security, marker) = (&config.security, data_dir.join(KEY_MARKER_FILE));
    let recorded = match (
        security.settings.key.is_some(),
        marker.try_exists().unwrap_or(true),
    ) {
        (true, false) => {
            Dir::open(data_dir).and_then(|dir| replace_file(&dir, KEY_MARKER_FILE, b""))
        }
        (false, true) if security.declines_key => {
            // An unset variable in a script or template gives the same value.
            log::warn!(
                target: "agent",
                "encrypt is empty, so this agent no longer uses a cluster key; if that is a mistake, set encrypt again"
            );
            Dir::open(data_dir).and_then(|dir| dir.remove(KEY_MARKER_FILE))
        }
        (false, true) => {
            let consequence = match config.is_client {
                true => "it attaches to servers without the key, and those with the key refuse it",
                false => "only TLS keeps other agents out, and servers with the key refuse it",
            };
            log::warn!(
                target: "agent",
                "encrypt is not set, but this agent had a cluster key, and unlike Consul curia does not \
                 remember it: {consequence}; set encrypt again, or set encrypt = \"\" to run without a key"
            );
            Ok(())
        }
        _ => Ok(()),
    };
    // A full disk must not keep an agent from starting.
    if let Err(error) = recorded {
        log::warn!(target: "agent", "cannot update {}: {error}; the next start tries again", marker.display());
    }
}
