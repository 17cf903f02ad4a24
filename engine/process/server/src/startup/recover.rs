//! Recovers an executor's log from the data directory and opens its shards.

use std::{
    io,
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_cluster::{
    identity::{Identity, log_path},
    origin,
};
use curia_config::{AgentConfig, options::MaintenanceOptions};
use curia_consensus::LEASE_TICK_NS_MAX;
use curia_datapath::{
    driver::{devices::RealDevices, disk_space::DiskSpace, event_loop::EventLoop},
    transport::{greeter::SharedDirectory, log_count::LogCount},
};
use curia_gateway::rate_limit::Buckets;
use curia_io::{BackgroundLane, Dir, Disk, LogRing, RingOptions, private, random::random_u64};
use curia_link::wan::WanState;
use curia_membership::{Profile, Settings};
use curia_registry::tokens::Tokens;
use curia_runtime::clock::{boottime_ns, unix_time};
use curia_runtime::{latch::Latch, timer};
use curia_shard::{
    Core, CoreConfig, Effects, Event, OpenedShard, ScrubConfig, ShardSettings, SnapshotConfig,
    bootstrap_log,
    repair::{REFUSAL, RepairError},
    startup::{self, Disks, Progress, Startup},
};
use curia_state::{locality, records::catalog::SILENCE_NS_MAX};
use curia_wal::{Log, LogConfig, LogIdentity, Recovered};
use wire::{PeerSet, ServerId, ShardId};

use super::{
    copied::Origin,
    error::{Cause, Context, StartError},
};

/// Length of a raft tick with multiplier 1, the longest that a lease is counted in.
const TICK: Duration = Duration::from_nanos(LEASE_TICK_NS_MAX);
/// Ticks between heartbeats.
const HEARTBEAT_TICKS: usize = 2;
/// Least ticks before an election: half a second with multiplier 1.
const ELECTION_TICKS: usize = 10;
/// Payload proposed and not yet committed, bytes per shard. Raft refuses a whole batch at this bound, so it is above
/// the 64 MiB and their headroom at which the shard's admission refuses single clients.
const UNCOMMITTED_BYTES_MAX: u64 = 80 << 20;

/// A repair request is repeated when no answer was useful for this long.
const REPAIR_ROUND: Duration = Duration::from_millis(200);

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

pub(super) fn log_config(config: &AgentConfig) -> LogConfig {
    LogConfig {
        segment_bytes: config.log.segment_bytes,
        ..LogConfig::default()
    }
}

pub(crate) fn snapshot_config(config: &AgentConfig, id: ServerId) -> SnapshotConfig {
    // Between one and two intervals, as in Consul, and different for each server, so that they do not all write
    // snapshots at once.
    let stretch = 1.0 + (id.0 % 1024) as f64 / 1024.0;
    SnapshotConfig {
        threshold_entries: config.raft.snapshot_threshold,
        interval_ns: config.raft.snapshot_interval.mul_f64(stretch).as_nanos() as u64,
        ..SnapshotConfig::default()
    }
}

pub(super) fn log_identity(place: &ExecutorSpec, index: u16) -> LogIdentity {
    let name = &place.identity.logs[usize::from(index)];
    LogIdentity {
        log_id: name.id,
        salt: name.salt,
    }
}

/// What this server reports of itself.
pub(crate) fn profile(config: &AgentConfig, logs: u16) -> Profile {
    Profile {
        name: config.node_name.clone(),
        address: config.server_advertise.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        feature_level: curia_fsm::FEATURE_LEVEL,
        read_replica: config.membership.read_replica,
        meta: locality::without(&config.node_meta).into_owned(),
        logs: Some(logs),
        acl_mode: Some(config.acl.mode()),
    }
}

/// Creates the logs of a server that joins a cluster, with each shard's peer set in the first checkpoint. Files of an
/// interrupted start are removed, which is safe while the directory names no cluster.
pub fn create_logs(
    config: &AgentConfig,
    place: &ExecutorSpec,
    peer_sets: &[PeerSet],
) -> Result<(), StartError> {
    private::create_dir(&place.images_path()).context(place.path.display())?;
    for index in 0..place.logs() {
        create_log(config, place, index, peer_sets)?;
    }
    std::fs::File::open(&place.path)
        .and_then(|dir| dir.sync_all())
        .context(place.path.display())
}

fn create_log(
    config: &AgentConfig,
    place: &ExecutorSpec,
    index: u16,
    peer_sets: &[PeerSet],
) -> Result<(), StartError> {
    let path = log_path(&place.path, index);
    match std::fs::remove_dir_all(&path) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(StartError::new(path.display(), error)),
    }
    private::create_dir(&path).context(path.display())?;
    let disk = Dir::open(&path).context(path.display())?;
    let mut log = Log::create(&disk, log_config(config), log_identity(place, index))
        .context(path.display())?;
    for shard in shards_of(index, place.logs(), peer_sets.len() as u16) {
        bootstrap_log(&mut log, shard, &peer_sets[usize::from(shard.0)]);
    }
    log.flush_blocking(&disk, boottime_ns())
        .context(path.display())
}

/// What an executor uses to reach its peers while it repairs its log.
pub struct RepairTransport<'a> {
    /// The event loop of the log's executor: its peer connections and its mailbox.
    pub event_loop: &'a Rc<EventLoop>,
    /// Whether the server is to stop.
    pub stopping: &'a Latch,
    /// Starts accepting messages from peers. Called before the first request is sent.
    pub open_port: &'a dyn Fn(),
}

/// A recovered log, not yet served from.
pub struct Opened {
    index: u16,
    found: (Log, Recovered),
    disk: Dir,
    path: PathBuf,
    /// The newest peer set in the log, or the one that stands in for it.
    pub peers: PeerSet,
}

impl Opened {
    /// Recovers the log of executor `index`. `known` stands in for a peer set that the log has lost.
    pub fn recover(
        config: &AgentConfig,
        place: &ExecutorSpec,
        index: u16,
        known: &PeerSet,
    ) -> Result<Self, StartError> {
        let path = log_path(&place.path, index);
        let began = Instant::now();
        let disk = Dir::open(&path).context(path.display())?;
        let found = startup::recover(&disk, log_config(config), log_identity(place, index), known)
            .context(path.display())?;
        let report = &found.1.report;
        log::info!(
            target: "agent.server.log",
            "log recovered: batches={} entries={} bytes={} segments={} took_ms={}",
            report.batches, report.entries, report.bytes_read, report.segments, began.elapsed().as_millis()
        );
        for place in &report.corrupt {
            log::error!(target: "agent.server.log", "corrupt record: {place}");
        }
        Ok(Self {
            index,
            peers: curia_membership::recovery::newest_peer_set(&found.1, known),
            found,
            disk,
            path,
        })
    }

    /// Repairs the log and snapshots if they are damaged, opens the shards, and starts the devices.
    pub async fn into_core(
        self,
        config: &AgentConfig,
        place: &ExecutorSpec,
        system: &PeerSet,
        restarted: bool,
        reach: &RepairTransport<'_>,
    ) -> Result<(Core, RealDevices, Origin), StartError> {
        let id = place.identity.server_id();
        let images_path = place.images_path();
        let snapshots = Dir::open(&images_path).context(images_path.display())?;
        let tick_ns = tick(config).as_nanos() as u64;
        let reconnect_timeout = config.membership.reconnect_timeout;
        let settings = ShardSettings {
            id,
            cluster_id: system.cluster_id,
            tick_ns,
            heartbeat_ticks: HEARTBEAT_TICKS,
            election_ticks: ELECTION_TICKS,
            seed: random_u64(),
            cache_bytes_max: place.memory.entry_cache_bytes(system.shards) as usize,
            uncommitted_bytes_max: UNCOMMITTED_BYTES_MAX,
            restarted,
            known_peer_sets: place.directory.with(|directory| directory.sets().clone()),
            trailing_entries_max: config.raft.trailing_logs,
            snapshots: snapshot_config(config, id),
            history_bytes_max: place.memory.history_bytes(system.shards) as usize,
            membership: Settings {
                profile: profile(config, place.logs()),
                autopilot: config.autopilot.config(),
                failed_after_ns: SILENCE_NS_MAX,
                reconnect_timeout_ns: reconnect_timeout.as_nanos().try_into().unwrap_or(u64::MAX),
            },
        };
        let shards = shards_of(self.index, place.logs(), system.shards);
        let space = DiskSpace {
            log: self.path.clone(),
            snapshots: images_path.clone(),
            shards: shards.clone(),
            logs: place.logs(),
        };
        let mut startup = Startup::new(settings, shards, system.clone(), self.found);
        let disks = Disks {
            log: &self.disk,
            snapshots: &snapshots,
        };
        let began = Instant::now();
        let mut members = open(&mut startup, disks, reach)
            .await
            .context(place.path.display())?;
        let mut log = startup.into_log();
        if let Some(system) = members.get_mut(&ShardId(0)) {
            system.keep_servers(&config.datacenter);
        }
        log::info!(target: "agent.server", "state replayed: took_ms={}", began.elapsed().as_millis());
        // Recovery has read the segments into the page cache. A direct write would have to evict its pages
        // first, which io_uring leaves to a worker thread.
        for (name, _) in self.disk.list().context(self.path.display())? {
            self.disk.drop_cached(&name).context(self.path.display())?;
        }
        let options = RingOptions {
            require_direct: config.log.require_direct,
        };
        let (ring, buffers) =
            LogRing::open(Rc::clone(reach.event_loop.ring()), &self.path, options)
                .context(self.path.display())?;
        for warning in ring.warnings() {
            log::warn!(target: "agent.server.log", "{warning}");
        }
        log.give_buffers(buffers);
        let lane = BackgroundLane::start(&self.path, &images_path).context(self.path.display())?;
        let devices = RealDevices::start(reach.event_loop, ring, lane, config.log.completion)
            .context(self.path.display())?;
        let core_config = CoreConfig {
            tick_ns,
            election_ticks: ELECTION_TICKS as u64,
        };
        for shard in members.values_mut() {
            shard.set_start_time(unix_time());
        }
        let origin = Origin::check(origin::path(&place.path, self.index), &mut members)?;
        // Its ticks are then due just when the event loop wakes.
        let begun_ns = timer::aligned_ns(boottime_ns(), tick(config));
        let mut core = Core::new(core_config, log, members, begun_ns);
        if place.last_served.is_recent() {
            core.allow_replayed_reads();
        }
        start_maintenance(&mut core, &config.log.maintenance);
        place.memory.apply(&mut core, system.shards);
        space.watch(reach.event_loop);
        Ok((core, devices, origin))
    }
}

fn start_maintenance(core: &mut Core, options: &MaintenanceOptions) {
    core.throttle_transfers(options.transfer_bytes_per_second);
    if !options.scrub_interval.is_zero() {
        core.start_scrub(ScrubConfig {
            interval_ns: options.scrub_interval.as_nanos() as u64,
            bytes_per_second: options.scrub_bytes_per_second,
        });
    }
}

/// Drives a startup until its shards are open. During a repair, clients are refused with the reason.
async fn open(
    startup: &mut Startup,
    disks: Disks<'_>,
    reach: &RepairTransport<'_>,
) -> Result<OpenedShard, Cause> {
    let event_loop = reach.event_loop;
    let (mut effects, mut events, mut kept) = (Effects::default(), Vec::new(), Vec::new());
    let opened = loop {
        match startup.advance(boottime_ns(), disks, &mut effects)? {
            Progress::Opened(opened) => break opened,
            Progress::Repaired(shard) => {
                event_loop.status_cache.set_wait(shard, None);
                continue;
            }
            Progress::Waiting if reach.stopping.is_set() => {
                return Err("stopped while the log was being repaired".into());
            }
            Progress::Waiting => {}
        }
        if let Some((shard, wait)) = startup.wait() {
            event_loop.status_cache.set_wait(shard, Some(wait));
        }
        event_loop.refuse(Some(REFUSAL.to_owned()));
        (reach.open_port)();
        let answered = async {
            let mut useful = false;
            while !useful {
                event_loop.take_notices(&mut effects);
                event_loop.send_transfers(&mut effects);
                event_loop.gathered(&mut events).await;
                for event in events.drain(..) {
                    match event {
                        // Each request is answered exactly once, and the operator sends the others once.
                        Event::Request { .. }
                        | Event::Cancel { .. }
                        | Event::Compaction(_)
                        | Event::Profile(_)
                        | Event::Shutdown => kept.push(event),
                        event => {
                            useful |= startup.take(boottime_ns(), event, disks, &mut effects)?
                        }
                    }
                }
            }
            Ok::<bool, RepairError>(true)
        };
        let answered = timer::timeout(REPAIR_ROUND, answered).await;
        if !answered.unwrap_or(Ok(false))? {
            startup.round_over(disks)?;
        }
    };
    event_loop.send_transfers(&mut effects);
    event_loop.refuse(None);
    event_loop.forget_directory();
    kept.into_iter().for_each(|event| event_loop.post(event));
    Ok(opened)
}

/// What every executor needs from the server's startup.
#[derive(Clone, Debug)]
pub struct ExecutorSpec {
    /// The data directory.
    pub path: PathBuf,
    /// The data directory's identity at the start. Without a cluster, it names a log for each executor.
    pub identity: Identity,
    /// How many of those logs are used.
    pub logs: LogCount,
    /// Set if the server had left its cluster before this start, and may join it again.
    pub departure: Option<curia_cluster::departure::Departure>,
    /// When the server last served, before this start.
    pub last_served: super::last_served::LastServed,
    /// The server's own tokens, those kept there included.
    pub tokens: Arc<Tokens>,
    /// The token buckets of the rate limits.
    pub buckets: Arc<Buckets>,
    /// The latest lookup of each ACL token.
    pub token_lookups: Arc<curia_gateway::auth::TokenLookups>,
    /// The key by which a caller proves access to the data directory.
    pub owner_key: Option<curia_registry::owner_key::OwnerKey>,
    /// The audit log.
    pub audit: Arc<curia_gateway::audit::AuditLog>,
    /// The server's memory limit.
    pub memory: Arc<super::memory::MemoryLimit>,
    /// The server's peers.
    pub directory: SharedDirectory,
    /// The servers of other datacenters.
    pub wan: Arc<WanState>,
    /// Which executors serve connections.
    pub fronts: Arc<curia_datapath::transport::fronts::Fronts>,
    /// The requests of all native clients.
    pub native_requests: curia_datapath::reply::admission::SharedCounts,
}

impl ExecutorSpec {
    /// Number of logs.
    pub fn logs(&self) -> u16 {
        self.logs.get()
    }

    /// Folder of the snapshots.
    pub fn images_path(&self) -> PathBuf {
        self.path.join("images")
    }

    /// The peer set that the server had joined with before this start, if any.
    pub fn joined(&self) -> Result<Option<PeerSet>, StartError> {
        let joined = self
            .identity
            .bootstrap()
            .map(|bytes| PeerSet::decode(&bytes));
        joined
            .transpose()
            .context(self.path.join("identity.json").display())
    }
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
