//! Three cores with in-memory disks, which exchange encoded frames.
//!
//! The servers take turns in a fixed order. A frame or a log write arrives at its server's next turn, and
//! nothing fails.

use std::mem::take;

use bytes::BytesMut;
use curia_consensus::Configuration;
use curia_io::{FileOp, perform};
use curia_membership::{Profile, Settings};
use curia_shard::{
    Core, CoreConfig, Effects, Event, Reply, Request, ShardSettings, SnapshotConfig, Ticket,
    Transfer, bootstrap_log, open_shards,
};
use curia_state::Tables;
use curia_wal::{Log, LogConfig, LogIdentity, Recovered};
use flatbuffers::FlatBufferBuilder;
use wire::{
    ClusterId, Frame, FrameDecoder, FrameKind, Member, RaftEnvelope, ServerId, Uuid,
    decode_raft_frame, encode_raft_frame, limits,
};

use super::{SHARD, frames::receive, tls::Encrypted};
use crate::{counters::exclude, disk::CountingDisk};

/// The servers of a cluster.
pub const SERVERS: usize = 3;
const CLUSTER: ClusterId = Uuid([9; 16]);
const TICK_NS: u64 = 50_000_000;
const ELECTION_TICKS: usize = 10;
/// The time in which each server has one turn. Under callgrind, only [`Cluster::tick`] reaches a tick.
const ROUND_NS: u64 = 1_000;
/// Size of the entry cache and of the change history: small, so that both evict, as on a busy server.
const CACHE_BYTES: usize = 1 << 20;
const IDENTITY: LogIdentity = LogIdentity { log_id: 1, salt: 2 };

fn log_config() -> LogConfig {
    LogConfig {
        // A benchmark without snapshots fits into one segment; formatting larger ones would only take time.
        segment_bytes: 4 << 20,
        ..LogConfig::default()
    }
}

fn member(at: usize) -> Member {
    Member {
        raft_id: ServerId(at as u64 + 1),
        node_id: Uuid([at as u8 + 1; 16]),
        name: format!("s{at}"),
        address: format!("10.0.0.{at}:8300"),
        voter: true,
        leader: false,
    }
}

/// Creates the log of a new member of the cluster.
pub fn create_log(disk: &CountingDisk) -> Log {
    let members = (0..SERVERS).map(member).collect();
    let peers = Configuration::new(CLUSTER, 1, members).initial_peer_set();
    let mut log = Log::create(disk, log_config(), IDENTITY).expect("an empty disk");
    bootstrap_log(&mut log, SHARD, &peers);
    log.flush_blocking(disk, 0).expect("a disk with space");
    log
}

/// Recovers a log that [`create_log`] began.
pub fn recover_log(disk: &CountingDisk) -> (Log, Recovered) {
    Log::recover(disk, log_config(), IDENTITY, false).expect("an intact log")
}

/// Opens the core of server `at`, which replays the committed entries of its log.
pub fn open_core(
    at: usize,
    disk: &CountingDisk,
    log: Log,
    recovered: &Recovered,
    snapshots: SnapshotConfig,
) -> Core {
    let member = member(at);
    let settings = ShardSettings {
        id: member.raft_id,
        cluster_id: CLUSTER,
        tick_ns: TICK_NS,
        heartbeat_ticks: 2,
        election_ticks: ELECTION_TICKS,
        seed: 1,
        cache_bytes_max: CACHE_BYTES,
        trailing_entries_max: 10_240,
        uncommitted_bytes_max: 64 << 20,
        restarted: false,
        known_peer_sets: Vec::new(),
        snapshots,
        history_bytes_max: CACHE_BYTES,
        membership: Settings {
            profile: Profile {
                name: member.name,
                address: member.address,
                feature_level: curia_fsm::FEATURE_LEVEL,
                ..Profile::default()
            },
            failed_after_ns: u64::MAX,
            reconnect_timeout_ns: u64::MAX,
            ..Settings::default()
        },
    };
    let snapshots = CountingDisk::default();
    let shards = open_shards(&settings, &[SHARD], &log, recovered, disk, &snapshots, 0);
    let config = CoreConfig {
        tick_ns: TICK_NS,
        election_ticks: ELECTION_TICKS as u64,
    };
    Core::new(config, log, shards.expect("an intact shard"), 0)
}

struct Server {
    core: Core,
    disk: CountingDisk,
    snapshot_disk: CountingDisk,
    events: Vec<Event>,
    /// The connection from each server.
    decoders: [FrameDecoder; SERVERS],
    /// Its TLS sessions, if it has any.
    sessions: [Option<Encrypted>; SERVERS],
}

/// A cluster with a leader.
pub struct Cluster {
    servers: [Server; SERVERS],
    leader: usize,
    now_ns: u64,
    tickets: u64,
    /// The Raft snapshots that all servers have completed.
    snapshots: usize,
    /// Buffers that are kept from turn to turn, as a server keeps them.
    effects: Effects,
    builder: FlatBufferBuilder<'static>,
    messages: [Vec<RaftEnvelope>; SERVERS],
    frames: BytesMut,
}

impl Cluster {
    /// Starts the servers, and lets them elect a leader and finish its first tasks.
    pub fn start(snapshots: SnapshotConfig) -> Self {
        let server = |at| {
            let disk = CountingDisk::default();
            drop(create_log(&disk));
            let (log, recovered) = recover_log(&disk);
            Server {
                core: open_core(at, &disk, log, &recovered, snapshots.clone()),
                disk,
                snapshot_disk: CountingDisk::default(),
                events: Vec::new(),
                decoders: [limits::FRAME_BYTES_MAX; SERVERS].map(FrameDecoder::new),
                sessions: Default::default(),
            }
        };
        let mut cluster = Self {
            servers: std::array::from_fn(server),
            leader: 0,
            now_ns: 0,
            tickets: 0,
            snapshots: 0,
            effects: Effects::default(),
            builder: FlatBufferBuilder::new(),
            messages: Default::default(),
            frames: BytesMut::new(),
        };
        (0..5 * ELECTION_TICKS).for_each(|_| cluster.tick());
        let leads = |server: &Server| {
            let shard = server.core.shard(SHARD);
            shard.is_some_and(|shard| shard.replica().is_leader())
        };
        cluster.leader = cluster.servers.iter().position(leads).expect("a leader");
        cluster
    }

    /// Uses TLS between the servers from now on.
    pub fn encrypt(&mut self) {
        for server in &mut self.servers {
            server.sessions.fill_with(|| Some(Encrypted::connect()));
        }
    }

    /// Gives the leader these requests in one turn, and passes the reply to each to `replied`.
    pub fn ask(&mut self, requests: impl Iterator<Item = Request>, mut replied: impl FnMut(Reply)) {
        let before = self.tickets;
        for request in requests {
            self.tickets += 1;
            self.servers[self.leader].events.push(Event::Request {
                ticket: Ticket(self.tickets),
                client: Default::default(),
                shard: SHARD,
                request,
            });
        }
        self.settle();
        assert_eq!(self.effects.answers.len() as u64, self.tickets - before);
        for answer in self.effects.answers.drain(..) {
            replied(answer.result.expect("the request succeeds"));
        }
    }

    /// Lets time pass until the next request.
    pub fn wait(&mut self, ns: u64) {
        self.now_ns += ns;
    }

    /// Lets one tick of Raft pass, with the leader tasks that are due.
    pub fn tick(&mut self) {
        self.now_ns = (self.now_ns / TICK_NS + 1) * TICK_NS;
        for server in &mut self.servers {
            server.events.push(Event::Wake);
        }
        self.settle();
    }

    /// The state of each server.
    pub fn tables(&self) -> impl Iterator<Item = &Tables> {
        let shards = self.servers.iter().map(|it| it.core.shard(SHARD));
        shards.map(|shard| shard.expect("a member").fsm().store().tables())
    }

    /// The Raft snapshots that each server has completed.
    pub fn snapshots(&self) -> usize {
        self.snapshots / SERVERS
    }

    /// Runs turns until no server has an event.
    fn settle(&mut self) {
        while self.servers.iter().any(|server| !server.events.is_empty()) {
            self.now_ns += ROUND_NS;
            for at in 0..SERVERS {
                if !self.servers[at].events.is_empty() {
                    self.turn(at);
                    self.send(at);
                }
            }
        }
    }

    fn turn(&mut self, at: usize) {
        let (server, effects) = (&mut self.servers[at], &mut self.effects);
        server.core.turn(self.now_ns, &mut server.events, effects);
        assert_eq!(effects.fatal, None);
        for op in take(&mut effects.files) {
            self.snapshots += usize::from(matches!(op, FileOp::Publish { .. }));
            server
                .events
                .push(Event::File(server.snapshot_disk.execute_file(op)));
        }
        effects.notices.clear();
        effects.ends.clear();
        for op in effects.log.drain(..) {
            let done = exclude(|| perform(&server.disk, op));
            server.events.push(Event::Log(done));
        }
        if take(&mut effects.again) {
            server.events.push(Event::Wake);
        }
    }

    /// Sends the messages of a turn: Raft's in one frame for each peer.
    fn send(&mut self, from: usize) {
        let position = |server: ServerId| server.0 as usize - 1;
        for (to, _, message) in self.effects.raft.drain(..) {
            self.messages[position(to)].push(message);
        }
        for to in 0..SERVERS {
            if !self.messages[to].is_empty() {
                let messages = &self.messages[to];
                encode_raft_frame(&mut self.builder, SHARD, messages, &mut self.frames);
                self.messages[to].clear();
                self.deliver(from, to);
            }
        }
        for (to, shard, transfer) in take(&mut self.effects.transfers) {
            transfer.into_frame(shard).encode(&mut self.frames);
            self.deliver(from, position(to));
        }
    }

    fn deliver(&mut self, from: usize, to: usize) {
        let server = &mut self.servers[to];
        let decoder = &mut server.decoders[from];
        let sessions = &mut server.sessions[from];
        let from = ServerId(from as u64 + 1);
        let received = |frame: Frame| {
            let shard = frame.shard;
            server.events.push(if frame.kind == FrameKind::Raft {
                let messages = decode_raft_frame(&frame.payload, &frame.blob);
                Event::Peer {
                    from,
                    shard,
                    messages: messages.expect("a valid frame"),
                }
            } else {
                let transfer = Transfer::from_frame(&frame).expect("a valid frame");
                transfer.expect("a transfer").into_event(from, shard)
            });
        };
        match sessions {
            None => receive(decoder, &mut self.frames, received),
            Some(sessions) => sessions.receive(decoder, &mut self.frames, received),
        }
    }
}
