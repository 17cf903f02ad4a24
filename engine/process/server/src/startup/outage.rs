//! Applies `raft/peers.json` at the start, before the server talks to any other.
//!
//! Nothing is changed unless the file and all logs are in order. The file is deleted last, and applying it twice
//! gives the same peer set, so an interrupted recovery is repeated by the next start.

use std::{fs, io};

use curia_cluster::{departure::Departure, fork, identity::log_path};
use curia_config::AgentConfig;
use curia_io::{Dir, private};
use curia_membership::{
    peers_file::{PEERS_FILE, complete, parse},
    recovery::{newest_peer_set, recovered},
};
use curia_runtime::{clock::boottime_ns, resolve::resolve_ips};
use curia_shard::startup::force_peer_set;
use curia_wal::Log;

use super::{
    error::{Context, StartError},
    recover::{ExecutorSpec, log_config, log_identity},
};

/// Forces the peer set in the file on all shards. Without such a file, a server whose log has forked stays down.
pub fn apply_peers_file(config: &AgentConfig, place: &ExecutorSpec) -> Result<(), StartError> {
    let path = place.path.join(PEERS_FILE);
    let folder = path.parent().expect("the file is in a folder");
    // Consul's outage procedure writes into this folder without creating it.
    if let Err(error) = private::create_dir(folder) {
        log::warn!(target: "agent.server", "{}: {error}; create it before an outage recovery", folder.display());
    }
    let failed = format!("recovery failed: {}", path.display());
    let json = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return fork::refuse_start(&place.path).map_err(StartError::of);
        }
        read => read.context(&failed)?,
    };
    log::info!(target: "agent.server", "found peers.json file, recovering Raft configuration...");
    let mut listed = parse(&json)
        .context(path.display())
        .context("recovery failed to parse peers.json")?;
    let no_data = "this server has no data to recover; delete the file, and let the server join";
    let joined = place.joined()?.ok_or(no_data).context(&failed)?;
    let mut logs = Vec::new();
    for index in 0..place.logs() {
        let dir = log_path(&place.path, index);
        let disk = Dir::open(&dir).context(dir.display())?;
        // A damaged server could be repaired only by a leader, and the first election would wait for it.
        let found = Log::recover(&disk, log_config(config), log_identity(place, index), true)
            .context(dir.display())
            .context(&failed)
            .map_err(|error| error.remedy("or recover without this server"))?;
        logs.push((dir, disk, found));
    }
    let current = newest_peer_set(&logs[0].2.1, &joined);
    complete(&mut listed, &current, resolve_ips).context(&failed)?;
    let peers = recovered(&current, place.identity.server_id(), &listed).context(&failed)?;
    // The system shard first: a repetition reads the epoch there.
    for (dir, disk, (mut log, found)) in logs {
        force_peer_set(&mut log, &found, &peers);
        log.flush_blocking(&disk, boottime_ns())
            .context(dir.display())?;
    }
    fork::clear(&place.path).map_err(StartError::of)?;
    Departure::remove(&place.path).map_err(StartError::of)?;
    let removed = fs::remove_file(&path).and_then(|()| fs::File::open(folder)?.sync_all());
    removed
        .context(&failed)
        .map_err(|error| error.remedy("delete the file"))?;
    let names: Vec<&str> = peers.members.iter().map(|it| &*it.name).collect();
    log::warn!(
        target: "agent.server",
        "deleted peers.json file after successful recovery: servers={}; each of them needs the same file, and \
         the servers that it leaves out must not start with their present data directories",
        names.join(",")
    );
    Ok(())
}
