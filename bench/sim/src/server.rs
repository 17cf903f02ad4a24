//! One simulated server: the shipped [`Core`] with an in-memory disk, an inbox and its own clock.
//!
//! A server is one data directory, at one place in the world's list. A wiped node returns as a new server.
//!
//! The clock behaves like `CLOCK_BOOTTIME`: it never goes back while the server runs, counts pauses,
//! drifts, and restarts after a power failure.

use std::collections::BTreeMap;

use curia_io::{
    LogDone, LogOp,
    mem::{Begun, MemDisk, Survival},
};
use curia_membership::{Directory, Greeting, Profile, Settings, hold};
use curia_shard::{
    Core, CoreConfig, Event, OpenedShard, ScrubConfig, ShardSettings, SnapshotConfig,
    bootstrap_log, startup,
};
use curia_state::records::AutopilotConfig;
use curia_wal::{Log, LogConfig, LogIdentity, Recovered};
use wire::{ClusterId, Hello, Member, NodeId, PeerSet, Role, ServerId, ShardId, Uuid};

use super::{
    connections::Connections,
    fault_atlas::Pasts,
    fronts::Fronts,
    plan::{ELECTION_TICKS, MS, Plan, SERVERS_MAX},
    random::{Digest, Draw},
    repair::Starting,
};
use curia_checker::Row;

/// Name of the simulated cluster.
pub const CLUSTER: ClusterId = Uuid([9; 16]);

/// A write to the log that was issued; a crash tears it.
pub type Writing = Result<Begun, LogDone>;

/// A raft id is a random multiple of this, plus the server's place: ids are in no order, and a trace shows the place.
const ID_STEP: u64 = 100;
/// Of a thousand servers, those that keep running after their removal.
const LINGERING: u32 = 400;
/// Of a thousand runs, those with a scrub. In the others, damage stays until a start or a peer finds it.
const SCRUBBED: u32 = 300;
/// Of a thousand runs, those with throttled snapshot transfers.
const THROTTLED: u32 = 300;
/// Runs in a thousand whose turns have a budget of a few steps.
const TINY_BUDGET: u32 = 400;
/// The disk space of a server that is not short of it, bytes.
const PLENTY_BYTES: u64 = 1 << 40;
/// The idle timeout of throttled transfers, ns. A piece takes up to 1/16 s, and a request may wait behind one of every
/// other server. The product's 5 s exceed that for its 32 members.
const THROTTLED_IDLE_NS_MAX: u64 = (SERVERS_MAX as u64 + 1) * 1000 * MS / 16;

/// The limits on background work and on turns that all servers of a run have.
struct Pacing {
    scrub: Option<ScrubConfig>,
    transfer_bytes_per_second: Option<u64>,
    turn_steps: Option<u64>,
}

impl Pacing {
    fn of(plan: &Plan) -> Self {
        let mut draw = Draw::new(plan.seed, 67);
        Self {
            scrub: draw.chance(SCRUBBED).then(|| ScrubConfig {
                interval_ns: draw.spread(50 * MS, 2000 * MS),
                bytes_per_second: draw.spread(256 << 10, 4 << 20),
            }),
            transfer_bytes_per_second: (draw.chance(THROTTLED))
                .then(|| draw.spread(128 << 10, 4 << 20)),
            turn_steps: draw.chance(TINY_BUDGET).then(|| 1 << draw.below(7)),
        }
    }
}

/// The configuration of a server, which outlasts a wipe.
#[derive(Clone, Debug)]
pub struct Node {
    /// Its node id.
    pub id: NodeId,
    /// Its node name.
    pub name: String,
    /// Its server address.
    pub address: String,
    /// Whether it never votes.
    pub read_replica: bool,
}

impl Node {
    /// The node whose id, name and address are made from `number`.
    pub fn numbered(number: u64) -> Self {
        Self {
            id: Uuid(u128::from(number).to_be_bytes()),
            name: format!("s{number}"),
            address: address(number),
            read_replica: false,
        }
    }

    /// Its entry in a peer set that has caught up with it.
    pub fn member(&self, raft_id: ServerId) -> Member {
        Member {
            raft_id,
            node_id: self.id,
            name: self.name.clone(),
            address: self.address.clone(),
            voter: !self.read_replica,
            leader: false,
        }
    }
}

/// The state of a server's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It is empty, and the server asks to join.
    Joining,
    /// It holds a log.
    Installed,
    /// It is gone for good.
    Destroyed,
}

/// One server.
pub struct Server {
    /// Its raft id.
    pub id: ServerId,
    /// Its configuration.
    pub node: Node,
    /// The state of its data directory.
    pub stage: Stage,
    /// The peer set of each shard that admitted it. A restart knows only the system shard's.
    joined: Vec<PeerSet>,
    /// Whether it keeps running after its removal.
    pub lingers: bool,
    /// The directory and connections of its process.
    pub connections: Connections,
    /// Where its log lies.
    pub log_disk: MemDisk,
    /// Where its snapshots lie.
    pub snapshot_disk: MemDisk,
    /// The shipped code, while it runs.
    pub core: Option<Core>,
    /// Its fronts and the requests under way, while it runs.
    pub fronts: Fronts,
    /// What has happened to it since its last turn.
    pub inbox: Vec<Event>,
    /// Which start this is; what was meant for an earlier one is dropped.
    pub boot: u32,
    /// When this start has opened the shards, on its own clock.
    pub opened_ns: u64,
    /// Whether a turn is due.
    pub turn_is_due: bool,
    /// The time on its clock for which its campaign timer is set.
    pub campaign_ns: Option<u64>,
    /// It stands still until then, ns of true time.
    pub paused_until_ns: u64,
    /// What its last turn decided is done only then, ns of true time.
    pub holds_until_ns: u64,
    /// It was paused after it had taken so many events of its inbox, before it read the clock.
    pub taken: Option<usize>,
    /// When the background worker finishes its queued work, ns of true time.
    pub lane_free_ns: u64,
    /// Nothing is answered by its disk until then, ns of true time.
    pub stalled_until_ns: u64,
    /// Whether it is shutting down in order.
    pub stopping: bool,
    /// A planted fault has struck a write to its log: it has to stop.
    pub write_failed: bool,
    /// Whether its log's disk has no space.
    pub is_full: bool,
    /// The disk space that it measures, bytes; `None` for plenty.
    pub usable_bytes: Option<u64>,
    /// The highest limit that its log has had, bytes.
    pub log_bytes_max: u64,
    /// Since it was started, a planted fault has struck one of its disks.
    struck: bool,
    /// Since it was started, its log's disk had no space for a while.
    lacked_space: bool,
    /// Starts in a row that came to nothing.
    pub failed_starts: u32,
    /// Whether anything on its disks may be destroyed ([fault atlas](super::fault_atlas)).
    pub forsaken: bool,
    /// Where sectors have [rotted](super::bit_rot): in a snapshot of that shard, or else in the log.
    pub rotten: Vec<Option<ShardId>>,
    /// Its startup, while that waits for a repair.
    pub starting: Option<Box<Starting>>,
    /// The last writes to its log.
    pub pasts: Pasts,
    clock: Clock,
}

/// A clock that drifts: `zero + (now - since) × (1 + ppm ÷ 10⁶)`.
#[derive(Clone, Copy, Debug)]
struct Clock {
    zero_ns: u64,
    since_ns: u64,
    ppm: i64,
}

impl Clock {
    fn read(&self, now_ns: u64) -> u64 {
        // Room for two hours at twice the true rate; no run lasts two minutes.
        let passed = (now_ns - self.since_ns) as i64;
        let drifted = passed + passed * self.ppm / 1_000_000;
        self.zero_ns + drifted as u64
    }
}

/// The place of the server with this raft id.
pub fn place_of(id: ServerId) -> usize {
    (id.0 % ID_STEP) as usize
}

/// The address with this number.
pub fn address(number: u64) -> String {
    format!("10.0.{}.{}:8300", number / 256, number % 256)
}

/// All shards of the plan.
pub fn shards(plan: &Plan) -> Vec<ShardId> {
    (0..plan.all_shards()).map(ShardId).collect()
}

fn log_config(plan: &Plan) -> LogConfig {
    let limits = &plan.limits;
    LogConfig {
        segment_bytes: limits.segment_bytes,
        batch_bytes_max: limits.batch_bytes_max,
        log_bytes_max: limits.log_bytes_max,
        writes_in_flight_max: limits.writes_in_flight_max,
        second_write_bytes_min: limits.second_write_bytes_min,
        idle_mark_ns: 20 * MS,
        prepare_retry_ns: 50 * MS,
        ..LogConfig::default()
    }
}

impl Server {
    /// A server without data.
    pub fn new(at: usize, node: Node, plan: &Plan, draw: &mut Draw) -> Self {
        Self {
            id: ServerId(draw.within(1, 9) * ID_STEP + at as u64),
            node,
            stage: Stage::Joining,
            joined: Vec::new(),
            lingers: draw.chance(LINGERING),
            connections: Connections::default(),
            log_disk: MemDisk::new(),
            snapshot_disk: MemDisk::new(),
            core: None,
            fronts: Fronts::new(plan, 0),
            inbox: Vec::new(),
            boot: 1,
            opened_ns: 0,
            turn_is_due: false,
            campaign_ns: None,
            paused_until_ns: 0,
            holds_until_ns: 0,
            taken: None,
            lane_free_ns: 0,
            stalled_until_ns: 0,
            stopping: false,
            write_failed: false,
            is_full: false,
            usable_bytes: None,
            log_bytes_max: 0,
            struck: false,
            lacked_space: false,
            failed_starts: 0,
            forsaken: false,
            rotten: Vec::new(),
            starting: None,
            pasts: Pasts::default(),
            clock: Clock {
                zero_ns: draw.within(1, 1_000_000 * MS),
                since_ns: 0,
                ppm: plan.drift_ppm[at],
            },
        }
    }

    fn identity(&self) -> LogIdentity {
        LogIdentity {
            log_id: self.id.0,
            salt: 77 + self.id.0,
        }
    }

    /// Creates its log, with the peer set of each shard.
    pub fn install(&mut self, plan: &Plan, peer_sets: Vec<PeerSet>) {
        let mut log = Log::create(&self.log_disk, log_config(plan), self.identity())
            .expect("an empty disk takes a log");
        for (shard, peers) in shards(plan).into_iter().zip(&peer_sets) {
            bootstrap_log(&mut log, shard, peers);
        }
        let flushed = log.flush_blocking(&self.log_disk, 0);
        flushed.expect("nothing fails yet");
        (self.stage, self.joined) = (Stage::Installed, peer_sets);
    }

    /// Whether its process runs and has data.
    pub fn runs(&self) -> bool {
        self.core.is_some() || self.starting.is_some()
    }

    /// Whether clients may know its address. A server that knows of its removal refuses them.
    pub fn is_offered(&self) -> bool {
        self.stage == Stage::Installed && !self.connections.directory.is_removed()
    }

    /// The leader of a shard, as far as this server knows.
    pub fn known_leader(&self, shard: ShardId) -> Option<ServerId> {
        self.core.as_ref()?.shard(shard)?.replica().leader()
    }

    /// Its greeting.
    pub fn greeting(&self) -> Greeting {
        self.connections.directory.greeting(Hello {
            role: Role::Peer,
            raft_id: self.id,
            node_id: self.node.id,
            name: self.node.name.clone(),
            address: self.node.address.clone(),
            ..Hello::default()
        })
    }

    /// Its clock at a true time.
    pub fn clock_ns(&self, now_ns: u64) -> u64 {
        self.clock.read(now_ns)
    }

    /// Its clock goes forward at once by so much.
    pub fn jump(&mut self, by_ns: u64) {
        self.clock.zero_ns += by_ns;
    }

    /// Reads the log back, as a start does first.
    pub fn recover(&self, plan: &Plan) -> Result<(Log, Recovered), String> {
        let (config, identity) = (log_config(plan), self.identity());
        startup::recover(&self.log_disk, config, identity, &self.joined[0])
            .map_err(|error| error.to_string())
    }

    /// What a start would find on `disk`, its log's or a copy, if the power failed now and took all that is not
    /// durable. With `lone`, damage is an error.
    pub fn after_power_cut(
        &self,
        disk: &MemDisk,
        plan: &Plan,
        lone: bool,
    ) -> Result<Recovered, String> {
        let disk = disk.clone();
        disk.set_capacity(None);
        disk.crash_as(Survival::Nothing, &mut || 0);
        let found = Log::recover(&disk, log_config(plan), self.identity(), lone);
        found.map(|it| it.1).map_err(|error| error.to_string())
    }

    /// The system shard's peer set as a start takes it from this log.
    pub fn peer_set_in(&self, recovered: &Recovered) -> PeerSet {
        curia_membership::recovery::newest_peer_set(recovered, &self.joined[0])
    }

    /// Gives its process a directory, and returns the startup of a recovered log.
    pub fn begin_process(&mut self, plan: &Plan, found: (Log, Recovered)) -> startup::Startup {
        let mut seed = Digest(plan.seed);
        seed.mix(self.id.0 << 32 | u64::from(self.boot));
        let system = self.peer_set_in(&found.1);
        let mut directory = Directory::new(self.id, seed.0);
        if self.boot == 1 {
            for (shard, peers) in shards(plan).into_iter().zip(&self.joined) {
                directory.learn(shard, peers);
            }
        }
        directory.learn(ShardId(0), &system);
        self.connections = Connections::new(directory);
        startup::Startup::new(self.settings(plan, seed.0), shards(plan), system, found)
    }

    fn settings(&self, plan: &Plan, seed: u64) -> ShardSettings {
        let limits = &plan.limits;
        let hold = (plan.held_level()).map(|it| (hold::KEY.to_owned(), it.to_string()));
        ShardSettings {
            id: self.id,
            cluster_id: CLUSTER,
            tick_ns: plan.tick_ns,
            heartbeat_ticks: 2,
            election_ticks: ELECTION_TICKS,
            seed,
            cache_bytes_max: limits.cache_bytes_max,
            uncommitted_bytes_max: limits.uncommitted_bytes_max,
            restarted: self.boot > 1,
            known_peer_sets: Vec::new(),
            snapshots: SnapshotConfig {
                threshold_bytes: limits.snapshot_threshold_bytes,
                threshold_entries: limits.snapshot_threshold_entries,
                interval_ns: 100 * MS,
                slice_bytes: limits.slice_bytes,
                idle_ns_max: match Pacing::of(plan).transfer_bytes_per_second {
                    Some(_) => THROTTLED_IDLE_NS_MAX,
                    None => 200 * MS,
                },
            },
            trailing_entries_max: limits.trailing_entries_max,
            history_bytes_max: limits.history_bytes_max,
            membership: Settings {
                profile: Profile {
                    name: self.node.name.clone(),
                    address: self.node.address.clone(),
                    feature_level: curia_fsm::FEATURE_LEVEL,
                    read_replica: self.node.read_replica,
                    meta: hold.into_iter().collect(),
                    logs: plan.logs(place_of(self.id)),
                    ..Profile::default()
                },
                autopilot: AutopilotConfig {
                    server_stabilization_time: plan.stabilization_ns,
                    ..AutopilotConfig::default()
                },
                failed_after_ns: plan.failed_after_ns,
                reconnect_timeout_ns: u64::MAX,
            },
        }
    }

    /// Runs its opened shards from now on.
    pub fn open(&mut self, plan: &Plan, now_ns: u64, log: Log, mut members: OpenedShard) {
        let clock_ns = self.clock_ns(now_ns);
        if let (true, Some(system)) = (plan.keeps_servers, members.get_mut(&ShardId(0))) {
            system.keep_servers("dc1");
        }
        let config = CoreConfig {
            tick_ns: plan.tick_ns,
            election_ticks: ELECTION_TICKS as u64,
        };
        let mut core = Core::new(config, log, members, clock_ns);
        core.allow_replayed_reads();
        self.opened_ns = clock_ns;
        let pacing = Pacing::of(plan);
        if let Some(scrub) = pacing.scrub {
            core.start_scrub(scrub);
        }
        if let Some(rate) = pacing.transfer_bytes_per_second {
            core.throttle_transfers(rate);
        }
        if let Some(steps) = pacing.turn_steps {
            core.set_budget(steps);
        }
        self.core = Some(core);
        self.fronts = Fronts::new(plan, self.id.0 << 32 | u64::from(self.boot));
        self.stopping = false;
        self.failed_starts = 0;
        // The shards have not been told of the directory yet.
        self.connections.generation = 0;
    }

    /// Its next measurement of the disk space.
    pub fn measure_space(&self) -> Event {
        Event::DiskSpace(Some(self.usable_bytes.unwrap_or(PLENTY_BYTES)))
    }

    /// Its disks have plenty of space again.
    pub fn make_room(&mut self) {
        self.log_disk.set_capacity(None);
        self.snapshot_disk.set_capacity(None);
        (self.is_full, self.usable_bytes) = (false, None);
    }

    /// The power fails: what was not durable is lost or torn, and the clock begins anew.
    pub fn lose_power(&mut self, now_ns: u64, draw: &mut dyn FnMut() -> u64) {
        self.kill();
        self.log_disk.crash(draw);
        self.snapshot_disk.crash(draw);
        if draw().is_multiple_of(2) {
            (self.clock.zero_ns, self.clock.since_ns) = (1 + draw() % (100 * MS), now_ns);
        }
    }

    /// All keys of a shard, as this server has them.
    pub fn rows(&self, shard: ShardId) -> BTreeMap<String, Row> {
        let mut rows = BTreeMap::new();
        let member = self.core.as_ref().and_then(|core| core.shard(shard));
        let Some(member) = member else {
            return rows;
        };
        let mut list = member.fsm().store().kv_list(b"", b"", 0);
        let mut more = true;
        while more {
            let mut found = Vec::new();
            more = list.next_rows(100, usize::MAX, &mut found);
            rows.extend(found.iter().map(|found| {
                let key = String::from_utf8_lossy(found.key()).into_owned();
                (key, super::workload::row(found.as_ref(), true))
            }));
        }
        rows
    }

    /// It is started: what has struck its disks before excuses nothing any more.
    pub fn begin_start(&mut self) {
        self.log_disk.take_struck();
        self.snapshot_disk.take_struck();
        (self.struck, self.lacked_space) = (false, false);
    }

    /// Whether a planted fault has struck one of its disks since it was started. It may do harm later:
    /// a segment that could not be prepared is missed when it is needed.
    pub fn was_struck(&mut self) -> bool {
        self.struck |= self.log_disk.take_struck() | self.snapshot_disk.take_struck();
        self.struck
    }

    /// Whether that, or a full disk, may have kept it from writing to its log since it was started.
    pub fn is_excused(&mut self) -> bool {
        self.lacked_space |= self.is_full;
        self.was_struck() || self.lacked_space
    }

    /// Issues a write to its log, and notes whether what was planted makes it fail.
    pub fn write(&mut self, op: LogOp) -> Writing {
        self.log_disk.take_struck();
        let writing = begin(&self.log_disk, op);
        let planted = self.log_disk.take_struck() || self.is_full;
        self.write_failed |= writing.is_err() && planted;
        writing
    }

    /// Remembers a write that is about to be issued, so that it can be lost later.
    pub fn remember(&mut self, op: &LogOp) {
        if let LogOp::Write {
            segment,
            offset,
            length,
            token,
            ..
        } = op
        {
            let range = *offset as usize..*offset as usize + length;
            if let Some(before) = self.log_disk.piece(&segment.file_name(), range) {
                self.pasts.issue(*token, *segment, before);
            }
        }
    }

    /// The process ends at once; what it wrote is in the kernel's hands.
    pub fn kill(&mut self) {
        self.core = None;
        self.starting = None;
        self.connections = Connections::default();
        self.pasts.clear();
        self.inbox.clear();
        self.turn_is_due = false;
        self.paused_until_ns = 0;
        self.holds_until_ns = 0;
        self.taken = None;
        self.stopping = false;
        self.write_failed = false;
        self.boot += 1;
    }
}

/// Begins a write, or carries out any other operation on the log.
pub fn begin(disk: &MemDisk, op: LogOp) -> Writing {
    match op {
        LogOp::Write { .. } => disk.begin(op),
        other => Err(disk.execute(other)),
    }
}
