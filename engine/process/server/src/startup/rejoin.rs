//! Prepares a server that has left its cluster to join it again as a new member.

use curia_cluster::{
    departure::{Departure, Rejoin},
    identity::DataDir,
};
use curia_config::{AgentConfig, BootstrapMode};
use curia_membership::peers_file::PEERS_FILE;

use super::error::StartError;

/// What a start with this configuration does after `departure`.
pub fn next_start(departure: &Departure, config: &AgentConfig) -> Rejoin {
    let has_retry_join = !config.retry_join.is_empty() || !config.join_programs.is_empty();
    departure.next_start(config.membership.rejoin_after_leave, has_retry_join)
}

/// Gives a server that may rejoin a new Raft id, and returns its departure. Nothing is written.
pub fn prepare(
    data: &mut DataDir,
    config: &mut AgentConfig,
) -> Result<Option<Departure>, StartError> {
    let departure = Departure::read(data.path(), data.identity()).map_err(StartError::of)?;
    // An outage recovery needs the data that the server has kept.
    let Some(departure) = departure.filter(|_| !data.path().join(PEERS_FILE).exists()) else {
        return Ok(None);
    };
    match next_start(&departure, config) {
        Rejoin::Never if data.identity().cluster_id.is_some() => {
            log::warn!(
                target: "agent.server",
                "this server has left its cluster, and stays out because rejoin_after_leave is false; to let it join \
                 again, start it with -rejoin"
            );
            return Ok(None);
        }
        // A server whose identity names no cluster was interrupted after its admission.
        Rejoin::AtOnce | Rejoin::Never => {
            log::info!(target: "agent.server", "this server has left its cluster, and joins it again as a new member");
            config.retry_join.extend(departure.peers.iter().cloned());
        }
        Rejoin::OnJoin => {}
    }
    config.bootstrap = BootstrapMode::None;
    data.renew().map_err(StartError::of)?;
    Ok(Some(departure))
}
