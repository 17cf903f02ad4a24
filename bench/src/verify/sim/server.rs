//! One simulated server: the shipped [`Core`] with an in-memory disk, an inbox and its own clock.
//!
//! The clock behaves like `CLOCK_BOOTTIME`: it never goes back while the server runs, counts pauses,
//! drifts, and restarts after a power failure.

use std::collections::BTreeMap;

use curia_consensus::Configuration;
use curia_io::{
    LogDone, LogOp,
    mem::{Begun, MemDisk, Survival},
};
use curia_shard::{
    Core, CoreConfig, Event, OpenError, ShardSettings, SnapshotConfig, bootstrap_log, open_shards,
};
use curia_wal::{Log, LogConfig, LogIdentity, Recovered};
use wire::{ClusterId, Member, ServerId, ShardId, Uuid};

use super::{
    fault_atlas::Pasts,
    plan::{ELECTION_TICKS, MS, Plan, TICK_NS},
    repair::Repair,
};
use crate::verify::checker::Row;

/// Name of the simulated cluster.
pub const CLUSTER: ClusterId = Uuid([9; 16]);

/// A write to the log that was issued; a crash tears it.
pub type Writing = Result<Begun, LogDone>;

/// One server.
pub struct Server {
    /// Where its log lies.
    pub log_disk: MemDisk,
    /// Where its snapshots lie.
    pub image_disk: MemDisk,
    /// The shipped code, while it runs.
    pub core: Option<Core>,
    /// What has happened to it since its last turn.
    pub inbox: Vec<Event>,
    /// Which start this is; what was meant for an earlier one is dropped.
    pub boot: u32,
    /// Whether a turn is due.
    pub turn_is_due: bool,
    /// It stands still until then, ns of true time.
    pub paused_until_ns: u64,
    /// What its last turn decided is done only then, ns of true time.
    pub holds_until_ns: u64,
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
    /// The repair under way.
    pub ward: Option<Box<Repair>>,
    /// The last writes to its log.
    pub pasts: Pasts,
    /// When it began to take part, on its clock.
    pub opened_ns: u64,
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

/// Raft id of a server.
pub fn raft_id(at: usize) -> ServerId {
    ServerId(at as u64 + 1)
}

/// The server with this raft id.
pub fn place_of(id: ServerId) -> usize {
    id.0 as usize - 1
}

/// Address of a server, as failures name it.
pub fn address(at: usize) -> String {
    format!("10.0.0.{at}:8300")
}

/// The server at an address.
pub fn place_at(address: &str) -> Option<usize> {
    let rest = address.strip_prefix("10.0.0.")?;
    rest.strip_suffix(":8300")?.parse().ok()
}

/// All shards of the plan.
pub fn shards(plan: &Plan) -> Vec<ShardId> {
    (0..plan.all_shards()).map(ShardId).collect()
}

/// The peer set.
pub fn configuration(plan: &Plan) -> Configuration {
    let members = (0..plan.servers).map(|at| Member {
        raft_id: raft_id(at),
        node_id: Uuid([at as u8 + 1; 16]),
        name: format!("s{at}"),
        address: address(at),
        voter: true,
        leader: false,
    });
    Configuration::new(CLUSTER, plan.all_shards(), members.collect())
}

fn identity(at: usize) -> LogIdentity {
    LogIdentity {
        log_id: at as u64 + 1,
        salt: 77 + at as u64,
    }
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
    /// A server whose log was made with its cluster, and which does not run yet.
    pub fn new(at: usize, plan: &Plan, clock_ns: u64) -> Self {
        let log_disk = MemDisk::new();
        let mut log = Log::create(&log_disk, log_config(plan), identity(at))
            .expect("an empty disk takes a log");
        for shard in shards(plan) {
            bootstrap_log(&mut log, shard, &configuration(plan).initial_peer_set());
        }
        log.flush_blocking(&log_disk, 0).expect("nothing fails yet");
        Self {
            log_disk,
            image_disk: MemDisk::new(),
            core: None,
            inbox: Vec::new(),
            boot: 0,
            turn_is_due: false,
            paused_until_ns: 0,
            holds_until_ns: 0,
            lane_free_ns: 0,
            stalled_until_ns: 0,
            stopping: false,
            write_failed: false,
            is_full: false,
            struck: false,
            lacked_space: false,
            failed_starts: 0,
            forsaken: false,
            rotten: Vec::new(),
            ward: None,
            pasts: Pasts::default(),
            opened_ns: 0,
            clock: Clock {
                zero_ns: clock_ns,
                since_ns: 0,
                ppm: plan.drift_ppm[at],
            },
        }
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
    pub fn recover(&self, at: usize, plan: &Plan) -> Result<(Log, Recovered), String> {
        recover(&self.log_disk, at, plan)
    }

    /// Opens the shards of a log that is whole, and runs from now on. The error gives the log back.
    pub fn open(
        &mut self,
        at: usize,
        plan: &Plan,
        now_ns: u64,
        log: Log,
        recovered: &Recovered,
    ) -> Result<(), Box<(Log, OpenError)>> {
        let limits = &plan.limits;
        let settings = ShardSettings {
            id: raft_id(at),
            cluster_id: CLUSTER,
            tick_ns: TICK_NS,
            heartbeat_ticks: 2,
            election_ticks: ELECTION_TICKS,
            seed: plan.seed ^ u64::from(self.boot) << 32,
            cache_bytes_max: limits.cache_bytes_max,
            uncommitted_bytes_max: limits.uncommitted_bytes_max,
            restarted: self.boot > 1,
            images: SnapshotConfig {
                threshold_bytes: limits.image_threshold_bytes,
                threshold_entries: limits.image_threshold_entries,
                interval_ns: 100 * MS,
                slice_bytes: limits.slice_bytes,
                idle_ns_max: 200 * MS,
            },
            trailing_entries_max: limits.trailing_entries_max,
            history_bytes_max: limits.history_bytes_max,
            membership: curia_membership::Settings {
                profile: curia_membership::Profile {
                    name: format!("s{at}"),
                    address: address(at),
                    feature_level: curia_fsm::FEATURE_LEVEL,
                    ..Default::default()
                },
                failed_after_ns: 2000 * MS,
                reconnect_timeout_ns: u64::MAX,
                ..Default::default()
            },
        };
        let clock_ns = self.clock_ns(now_ns);
        let opened = open_shards(
            &settings,
            &shards(plan),
            &log,
            recovered,
            &self.log_disk,
            &self.image_disk,
            clock_ns,
        );
        let mut members: BTreeMap<_, _> = match opened {
            Ok(members) => members,
            Err(error) => return Err(Box::new((log, error))),
        };
        if let (true, Some(system)) = (plan.keeps_servers, members.get_mut(&ShardId(0))) {
            system.keep_servers("dc1");
        }
        let config = CoreConfig {
            tick_ns: TICK_NS,
            election_ticks: ELECTION_TICKS as u64,
        };
        self.core = Some(Core::new(config, log, members, clock_ns));
        (self.stopping, self.opened_ns) = (false, clock_ns);
        self.failed_starts = 0;
        Ok(())
    }

    /// The power fails: what was not durable is lost or torn, and the clock begins anew.
    pub fn lose_power(&mut self, now_ns: u64, draw: &mut dyn FnMut() -> u64) {
        self.kill();
        self.log_disk.crash(draw);
        self.image_disk.crash(draw);
        if draw().is_multiple_of(2) {
            (self.clock.zero_ns, self.clock.since_ns) = (1 + draw() % (100 * MS), now_ns);
        }
    }

    /// All keys of a shard, as this server has them.
    pub fn rows(&self, shard: ShardId) -> BTreeMap<String, Row> {
        let mut rows = BTreeMap::new();
        let member = self.core.as_ref().and_then(|core| core.member(shard));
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
        self.image_disk.take_struck();
        (self.struck, self.lacked_space) = (false, false);
    }

    /// Whether a planted fault has struck one of its disks since it was started. It may do harm later:
    /// a segment that could not be prepared is missed when it is needed.
    pub fn was_struck(&mut self) -> bool {
        self.struck |= self.log_disk.take_struck() | self.image_disk.take_struck();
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
        self.ward = None;
        self.pasts.clear();
        self.inbox.clear();
        self.turn_is_due = false;
        self.paused_until_ns = 0;
        self.holds_until_ns = 0;
        self.stopping = false;
        self.write_failed = false;
        self.boot += 1;
    }
}

/// What a start would find in a server's log if the power failed now, and took all that is not durable.
pub fn after_power_cut(disk: &MemDisk, at: usize, plan: &Plan) -> Result<Recovered, String> {
    let disk = disk.clone();
    disk.set_capacity(None);
    disk.crash_as(Survival::Nothing, &mut || 0);
    recover(&disk, at, plan).map(|(_, recovered)| recovered)
}

fn recover(disk: &MemDisk, at: usize, plan: &Plan) -> Result<(Log, Recovered), String> {
    let lone = plan.servers == 1;
    Log::recover(disk, log_config(plan), identity(at), lone).map_err(|error| error.to_string())
}

/// Begins a write, or carries out any other operation on the log.
pub fn begin(disk: &MemDisk, op: LogOp) -> Writing {
    match op {
        LogOp::Write { .. } => disk.begin(op),
        other => Err(disk.execute(other)),
    }
}
