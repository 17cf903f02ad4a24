//! Drives the shipped [`Startup`] of a simulated server until its shards are open, and checks its repairs.

use std::collections::{BTreeSet, VecDeque};

use curia_shard::{
    Effects, Event,
    startup::{Disks, Progress, Startup},
};
use wire::{Index, ServerId, ShardId, Term};

use super::{
    fault_atlas::Pasts,
    plan::MS,
    recorder::Broken,
    server::Server,
    world::{Happening, World},
};

/// Between two rounds of repair requests of a damaged server, ns.
const ROUND_NS: u64 = 20 * MS;
/// Of a thousand answers that leave a shard whole, those after which it is given what else comes in that
/// round: a real server takes all that one wake-up brings before it looks.
const TAKES_ON: u32 = 750;

/// A server whose shards are not open yet.
pub struct Starting {
    startup: Startup,
    /// The shards whose log is still damaged, in the order of their repair.
    damaged: VecDeque<ShardId>,
    repair: Option<Observed>,
    has_rounds: bool,
}

/// What the checks know of the repair under way.
struct Observed {
    /// The last term in which a leader had been elected when the repair began.
    newest: Term,
    /// The index of the newest peer set that was committed then.
    peers_index: Index,
    /// The servers that have answered.
    responders: BTreeSet<ServerId>,
}

impl Starting {
    fn is_whole(&self) -> bool {
        self.whole().is_some()
    }

    /// The shard under repair and its last entry, once it lacks nothing.
    fn whole(&self) -> Option<(ShardId, Index)> {
        let (log, (shard, repair)) = (self.startup.log(), self.startup.repair()?);
        repair.is_whole(log).then(|| (shard, log.last_index(shard)))
    }
}

impl Server {
    fn starting(&mut self) -> (&mut Starting, Disks<'_>) {
        let disks = Disks {
            log: &self.log_disk,
            snapshots: &self.snapshot_disk,
        };
        (self.starting.as_mut().expect("it is starting"), disks)
    }
}

impl World {
    /// Begins to open the shards of a recovered log, of which these are `damaged`.
    pub(super) fn begin_startup(
        &mut self,
        at: usize,
        startup: Startup,
        damaged: Vec<ShardId>,
    ) -> Result<(), Broken> {
        if !damaged.is_empty() {
            self.count_repair(at, None)?;
        }
        self.servers[at].starting = Some(Box::new(Starting {
            startup,
            damaged: damaged.into(),
            repair: None,
            has_rounds: false,
        }));
        self.advance(at)
    }

    /// A server has found its log damaged, or a snapshot lost.
    fn count_repair(&mut self, at: usize, lost_snapshot: Option<ShardId>) -> Result<(), Broken> {
        if !self.servers[at].forsaken && !self.servers[at].rotten.contains(&lost_snapshot) {
            return Err(format!(
                "server {at} finds its log or the snapshot of {lost_snapshot:?} damaged, and nothing has damaged it"
            ));
        }
        // What a repair writes is not among them, and would seem to have been there before.
        self.servers[at].pasts = Pasts::default();
        let repairs = |other: usize| other == at || self.servers[other].starting.is_some();
        let at_once = (0..self.servers.len()).filter(|it| repairs(*it)).count() > 1;
        let of_most = self.chains.voters(ShardId(0), at).has_quorum(repairs);
        self.counts.repairs += 1;
        self.counts.images_lost += u64::from(lost_snapshot.is_some());
        self.counts.repairs_at_once += u64::from(at_once);
        self.counts.repairs_of_most += u64::from(of_most);
        self.narrate(|| format!("server {at} repairs its log, or a snapshot: {lost_snapshot:?}"));
        Ok(())
    }

    /// Advances a startup until it waits for its peers, or its shards are open.
    fn advance(&mut self, at: usize) -> Result<(), Broken> {
        let mut effects = Effects::default();
        loop {
            let server = &mut self.servers[at];
            let clock_ns = server.clock_ns(self.now_ns);
            let (starting, disks) = server.starting();
            match starting.startup.advance(clock_ns, disks, &mut effects) {
                Ok(Progress::Repaired(shard)) => {
                    starting.damaged.retain(|other| *other != shard);
                    starting.repair = None;
                }
                Ok(Progress::Waiting) => break,
                Ok(Progress::Opened(shards)) => {
                    let starting = server.starting.take().expect("it is starting");
                    return self.open(at, starting.startup, shards);
                }
                Err(why) => return self.start_failed(at, &why.to_string()),
            }
        }
        self.observe_repair(at)?;
        self.take_notices(at, &mut effects);
        self.send_messages(at, &mut effects);
        self.follow_directory(at)
    }

    /// Notes the state of the cluster if a repair has just begun.
    fn observe_repair(&mut self, at: usize) -> Result<(), Broken> {
        let server = &mut self.servers[at];
        // To be asked each time: what strikes one flush may be missed by the next one.
        server.is_excused();
        let boot = server.boot;
        let (starting, _) = server.starting();
        let (Some((shard, _)), None) = (starting.startup.repair(), &starting.repair) else {
            return Ok(());
        };
        starting.repair = Some(Observed {
            newest: self.recorder.shard(shard).newest_term(),
            peers_index: self.chains.newest(shard).index,
            responders: BTreeSet::new(),
        });
        if !std::mem::replace(&mut starting.has_rounds, true) {
            let round = Happening::Round(at, boot);
            self.queue.at(self.now_ns + ROUND_NS, round);
        }
        match starting.damaged.contains(&shard) {
            true => Ok(()),
            false => self.count_repair(at, Some(shard)),
        }
    }

    /// Ends a round of a repair, and asks the peers again.
    pub(super) fn round(&mut self, at: usize) -> Result<(), Broken> {
        let server = &mut self.servers[at];
        if server.starting.is_none() {
            return Ok(());
        }
        let round = Happening::Round(at, server.boot);
        self.queue.at(self.now_ns + ROUND_NS, round);
        let (starting, disks) = server.starting();
        if !starting.is_whole()
            && let Err(why) = starting.startup.round_over(disks)
        {
            return self.start_failed(at, &why.to_string());
        }
        self.narrate(|| format!("server {at} is under repair: {}", self.describe_repair(at)));
        self.advance(at)
    }

    /// The state of a server's repair; empty if there is none.
    pub(super) fn describe_repair(&self, at: usize) -> String {
        let startup = self.servers[at].starting.as_ref().map(|it| &it.startup);
        let described = startup.and_then(|it| Some(it.repair()?.1.describe(it.log())));
        described.unwrap_or_default()
    }

    /// Gives an event to a server's shards, or to its startup.
    pub(super) fn take_event(&mut self, at: usize, event: Event) -> Result<(), Broken> {
        let server = &mut self.servers[at];
        if server.starting.is_none() {
            if server.core.is_some() {
                self.post(at, event);
            }
            return Ok(());
        }
        let clock_ns = server.clock_ns(self.now_ns);
        let (starting, disks) = server.starting();
        if let Event::EntriesChunk { from, shard, .. } = &event
            && starting.startup.repair().is_some_and(|it| it.0 == *shard)
            && let Some(observed) = &mut starting.repair
        {
            observed.responders.insert(*from);
        }
        let is_answer = matches!(
            event,
            Event::EntriesChunk { .. } | Event::SnapshotChunk { .. }
        );
        let (whole, mut effects) = (starting.whole(), Effects::default());
        let useful = match starting.startup.take(clock_ns, event, disks, &mut effects) {
            Ok(useful) => useful,
            Err(why) => return self.start_failed(at, &why.to_string()),
        };
        if let Some((shard, last)) = whole
            && starting.startup.log().last_index(shard) < last
        {
            return Err(format!(
                "shard {shard}: server {at} has repaired its log, and then drops entry {last}, which it may have acknowledged"
            ));
        }
        let is_whole = starting.is_whole();
        server.is_excused();
        self.send_messages(at, &mut effects);
        if is_whole && is_answer {
            self.check_repair(at)?;
        }
        match useful && !(is_whole && self.nemesis.draw.chance(TAKES_ON)) {
            true => self.advance(at),
            false => Ok(()),
        }
    }

    /// The present shard is whole, durably: from now on the server is held to what it has settled for.
    fn check_repair(&mut self, at: usize) -> Result<(), Broken> {
        let own = self.servers[at].id;
        let (starting, _) = self.servers[at].starting();
        let (Some((shard, repair)), Some(observed)) = (starting.startup.repair(), &starting.repair)
        else {
            return Ok(());
        };
        let followed = repair.source_term();
        let is_leaderless = repair.is_leaderless();
        let mut voters = repair.peers().voters().map(|voter| voter.raft_id);
        // The first rule of `curia_shard::repair::votes`: one who is silent may know of a later leader.
        if followed.is_some() && !voters.all(|id| id == own || observed.responders.contains(&id)) {
            return Err(format!(
                "shard {shard}: server {at} takes the log of a leader before all voters have answered"
            ));
        }
        if followed.is_some() && repair.peers().index < observed.peers_index {
            return Err(format!(
                "shard {shard}: server {at} takes the log of a leader after asking the voters of peer set {}, and peer set {} was committed before it asked",
                repair.peers().index,
                observed.peers_index
            ));
        }
        let state = starting.startup.log().hard_state(shard);
        let end = (state.term, starting.startup.log().last_index(shard));
        let newest = observed.newest;
        if is_leaderless {
            self.counts.leaderless_repairs += 1;
            self.promises.took_most_complete(at, shard, end);
        }
        self.promises.repaired(at, shard, state, followed, newest)
    }
}
