//! Recovers an executor's log from the data directory and opens its shards.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_cluster::identity::{Identity, log_path};
use curia_config::AgentConfig;
use curia_consensus::{Configuration, LEASE_TICK_NS_MAX};
use curia_gateway::rate_limit::Buckets;
use curia_io::{BackgroundLane, Dir, LogRing, RingOptions, private, random::random_u64};
use curia_registry::tokens::Tokens;
use curia_runtime::clock::boottime_ns;
use curia_shard::{
    Core, CoreConfig, ShardSettings, SnapshotConfig, bootstrap_log, open_shards,
    repair::{adopt_image, damaged},
};
use curia_wal::{Log, LogConfig, LogIdentity, Recovered};
use wire::{ServerId, ShardId};

use super::repair::{RepairContext, RepairTransport, repair};
use crate::driver::devices::RealDevices;

/// Length of a raft tick with multiplier 1, the longest that a lease is counted in.
const TICK: Duration = Duration::from_nanos(LEASE_TICK_NS_MAX);
/// Ticks between heartbeats.
const HEARTBEAT_TICKS: usize = 2;
/// Least ticks before an election: half a second with multiplier 1.
const ELECTION_TICKS: usize = 10;
/// Entries kept in memory for followers that are a little behind, bytes per shard.
const ENTRY_CACHE_BYTES: usize = 16 << 20;
/// Payload proposed and not yet committed, bytes per shard.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;

/// Length of a raft tick under this configuration.
pub fn tick(config: &AgentConfig) -> Duration {
    TICK * u32::from(config.raft.multiplier)
}

/// The shards that live on an executor's log.
pub fn shards_of(index: u16, logs: u16, shards: u16) -> Vec<ShardId> {
    (index..shards)
        .step_by(usize::from(logs))
        .map(ShardId)
        .collect()
}

fn log_config(config: &AgentConfig) -> LogConfig {
    LogConfig {
        segment_bytes: config.log.segment_bytes,
        ..LogConfig::default()
    }
}

pub(crate) fn image_config(config: &AgentConfig, id: ServerId) -> SnapshotConfig {
    // Between once and twice the interval, as Consul's, and each server at its own pace: or all
    // would write their snapshots at the same time.
    let stretch = 1.0 + (id.0 % 1024) as f64 / 1024.0;
    SnapshotConfig {
        threshold_entries: config.raft.snapshot_threshold,
        interval_ns: config.raft.snapshot_interval.mul_f64(stretch).as_nanos() as u64,
        ..SnapshotConfig::default()
    }
}

fn log_identity(place: &ExecutorSpec, index: u16) -> LogIdentity {
    let name = &place.identity.logs[usize::from(index)];
    LogIdentity {
        log_id: name.id,
        salt: name.salt,
    }
}

/// Makes the logs of a server that joins its first cluster, with each shard's first checkpoint.
/// What a start that was cut short left there is removed: the directory names no cluster yet.
pub fn create_logs(
    config: &AgentConfig,
    place: &ExecutorSpec,
    configuration: &Configuration,
) -> Result<(), String> {
    private::create_dir(&place.images_path()).map_err(in_dir(&place.path))?;
    for index in 0..place.logs() {
        create_log(config, place, index, configuration)?;
    }
    std::fs::File::open(&place.path)
        .and_then(|dir| dir.sync_all())
        .map_err(in_dir(&place.path))
}

fn create_log(
    config: &AgentConfig,
    place: &ExecutorSpec,
    index: u16,
    configuration: &Configuration,
) -> Result<(), String> {
    let path = log_path(&place.path, index);
    let io = in_dir(&path);
    match std::fs::remove_dir_all(&path) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(io(error)),
    }
    private::create_dir(&path).map_err(in_dir(&path))?;
    let disk = Dir::open(&path).map_err(in_dir(&path))?;
    let mut log = Log::create(&disk, log_config(config), log_identity(place, index))
        .map_err(in_dir(&path))?;
    let shards = shards_of(index, place.logs(), configuration.shards);
    bootstrap_log(&mut log, &shards, configuration);
    log.flush_blocking(&disk, boottime_ns())
        .map_err(in_dir(&path))
}

/// A sole server may have moved, or have been given another name, since its log was written. Nobody but
/// itself could say so: it would show itself at its old address, and its agent at the new one, in turns.
fn at_its_address(encoded: &Bytes, config: &AgentConfig, id: ServerId) -> Option<Configuration> {
    let mut configuration = Configuration::decode(encoded).ok()?;
    if let [member] = &mut configuration.members[..]
        && member.raft_id == id
    {
        member.address = config.server_advertise.to_string();
        member.name.clone_from(&config.node_name);
    }
    Some(configuration)
}

/// [`at_its_address`] for all shards of a log.
fn settle(recovered: &mut Recovered, config: &AgentConfig, id: ServerId) {
    for found in recovered.shards.values_mut() {
        let known = &mut found.checkpoint.configuration;
        if let Some(configuration) = at_its_address(known, config, id)
            && configuration.members.len() == 1
        {
            *known = configuration.encode();
        }
    }
}

/// A recovered log, not yet served from.
pub struct Opened {
    index: u16,
    log: Log,
    recovered: Recovered,
    disk: Dir,
    path: PathBuf,
    /// The peer set that the cluster was formed with.
    bootstrap: Option<Configuration>,
    /// No other server could give back what is missing.
    lone: bool,
}

impl Opened {
    /// Recovers the log of executor `index`.
    pub fn recover(config: &AgentConfig, place: &ExecutorSpec, index: u16) -> Result<Self, String> {
        let path = log_path(&place.path, index);
        let began = Instant::now();
        let disk = Dir::open(&path).map_err(in_dir(&path))?;
        let bootstrap = place
            .identity
            .bootstrap()
            .and_then(|bytes| at_its_address(&bytes, config, place.identity.server_id()));
        let lone = bootstrap
            .as_ref()
            .is_none_or(|configuration| configuration.members.len() == 1);
        let (log, mut recovered) =
            Log::recover(&disk, log_config(config), log_identity(place, index), lone)
                .map_err(in_dir(&path))?;
        settle(&mut recovered, config, place.identity.server_id());
        log::info!(
            target: "agent.server.log",
            "log recovered: batches={} entries={} bytes={} segments={} took_ms={}",
            recovered.report.batches, recovered.report.entries, recovered.report.bytes_read,
            recovered.report.segments, began.elapsed().as_millis()
        );
        for place in &recovered.report.corrupt {
            log::error!(target: "agent.server.log", "corrupt record: {place}");
        }
        Ok(Self {
            index,
            log,
            recovered,
            disk,
            path,
            bootstrap,
            lone,
        })
    }

    /// The peer set as the log has it.
    pub fn configuration(&self) -> Result<Configuration, String> {
        let missing = || {
            format!(
                "{}: the log holds no shard: the data directory is incomplete",
                self.path.display()
            )
        };
        let shards = self.recovered.shards.values();
        let mut known = shards.map(|found| &found.checkpoint.configuration);
        // Where the records that held it are lost, the cluster's first one serves for the repair.
        let Some(encoded) = known.find(|encoded| !encoded.is_empty()) else {
            return self.bootstrap.clone().ok_or_else(missing);
        };
        Configuration::decode(encoded).map_err(|error| {
            format!(
                "{}: its configuration cannot be read: {error}",
                self.path.display()
            )
        })
    }

    /// Repairs the log and snapshots if they are damaged, opens the shards, and starts the devices.
    pub async fn into_core(
        mut self,
        config: &AgentConfig,
        place: &ExecutorSpec,
        configuration: &Configuration,
        restarted: bool,
        reach: &RepairTransport<'_>,
    ) -> Result<(Core, RealDevices), String> {
        let id = place.identity.server_id();
        let images_path = place.images_path();
        let images = Dir::open(&images_path).map_err(in_dir(&images_path))?;
        let settings = ShardSettings {
            id,
            cluster_id: configuration.cluster_id,
            tick_ns: tick(config).as_nanos() as u64,
            heartbeat_ticks: HEARTBEAT_TICKS,
            election_ticks: ELECTION_TICKS,
            seed: random_u64(),
            cache_bytes_max: ENTRY_CACHE_BYTES,
            uncommitted_bytes_max: UNCOMMITTED_BYTES_MAX,
            restarted,
            trailing_entries_max: config.raft.trailing_logs,
            images: image_config(config, id),
            history_bytes_max: config.watch_history_bytes,
        };
        let repair_context = RepairContext {
            own: id,
            configuration,
            log_disk: &self.disk,
            image_disk: &images,
            reach,
        };
        let shards = shards_of(self.index, place.logs(), configuration.shards);
        if !self.lone {
            let damaged = damaged(&self.recovered, &shards);
            repair(
                &damaged,
                None,
                &mut self.log,
                &mut self.recovered,
                &repair_context,
            )
            .await?;
        }
        let mut replaced = BTreeSet::new();
        let (began, mut members) = loop {
            let began = Instant::now();
            let error = match open_shards(
                &settings,
                &shards,
                &self.log,
                &self.recovered,
                &self.disk,
                &images,
                boottime_ns(),
            ) {
                Ok(members) => break (began, members),
                Err(error) => error,
            };
            // One that cannot be read a second time is on a disk that nobody should trust.
            let lost = error.lost_image().filter(|shard| replaced.insert(*shard));
            let refused = in_dir(&place.path)(&error);
            let Some(shard) = lost else {
                return Err(refused);
            };
            log::error!(target: "agent.server.log", "{refused}");
            let (log, recovered) = (&mut self.log, &mut self.recovered);
            if adopt_image(shard, configuration.cluster_id, log, recovered, &images)? {
                settle(recovered, config, id);
                log.flush_blocking(&self.disk, boottime_ns())
                    .map_err(in_dir(&self.path))?;
            } else if self.lone {
                return Err(refused);
            } else {
                repair(&[shard], Some(shard), log, recovered, &repair_context).await?;
            }
        };
        if let Some(system) = members.get_mut(&ShardId(0)) {
            system.keep_servers(&config.datacenter);
        }
        log::info!(target: "agent.server", "state replayed: took_ms={}", began.elapsed().as_millis());
        let options = RingOptions {
            require_direct: config.log.require_direct,
        };
        let (ring, buffers) =
            LogRing::open(Rc::clone(reach.event_loop.ring()), &self.path, options)
                .map_err(in_dir(&self.path))?;
        for warning in ring.warnings() {
            log::warn!(target: "agent.server.log", "{warning}");
        }
        self.log.give_buffers(buffers);
        let lane = BackgroundLane::start(&self.path, &images_path).map_err(in_dir(&self.path))?;
        let devices = RealDevices::start(reach.event_loop, ring, lane, config.log.completion)
            .map_err(in_dir(&self.path))?;
        let core_config = CoreConfig {
            tick_ns: settings.tick_ns,
            election_ticks: ELECTION_TICKS as u64,
        };
        Ok((
            Core::new(core_config, self.log, members, boottime_ns()),
            devices,
        ))
    }
}

/// Where a server's data lies, and whose it is.
#[derive(Clone, Debug)]
pub struct ExecutorSpec {
    /// The data directory.
    pub path: PathBuf,
    /// What it says of itself.
    pub identity: Identity,
    /// The server's own tokens, those kept there included.
    pub tokens: Arc<Tokens>,
    /// How many requests the server may still answer.
    pub buckets: Arc<Buckets>,
}

/// Puts the path before an error.
pub(crate) fn in_dir<E: std::fmt::Display>(path: &Path) -> impl Fn(E) -> String {
    let path = path.display().to_string();
    move |error| format!("{path}: {error}")
}

#[cfg(test)]
mod tests {
    use curia_config::{SEGMENT_MB_MAX, SEGMENT_MB_MIN};
    use curia_io::mem::MemDisk;
    use curia_wal::LogIdentity;

    use super::*;

    /// The shortest and the longest segments that can be configured both work: an ordinary write fits
    /// into half of the shortest, and a log can be created with the longest.
    #[test]
    fn any_segment_that_may_be_asked_for_holds_the_longest_command() {
        for mb in [SEGMENT_MB_MIN, SEGMENT_MB_MAX] {
            let config = LogConfig {
                segment_bytes: mb as u64 * 1024 * 1024,
                ..LogConfig::default()
            };
            assert!(config.entry_bytes_max() >= wire::limits::COMMAND_BYTES_MAX);
            let identity = LogIdentity { log_id: 1, salt: 2 };
            assert!(
                Log::create(&MemDisk::new(), config, identity).is_ok(),
                "{mb}"
            );
        }
    }
}
