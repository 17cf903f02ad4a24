//! Destroys a majority of the servers, and recovers the others as `raft/peers.json` does.
//!
//! The recovery loses committed entries, in each shard from an index of its own. So every check but that of
//! [fencing tokens](super::fencing) begins anew, and the recorder keeps only the entries that a survivor knows to be
//! committed.

use curia_fsm::Feature;
use curia_membership::{peers_file::Listed, recovery::recovered};
use curia_shard::startup::force_peer_set;
use wire::{Index, PeerSet, ShardId};

use super::{
    checks::Checks,
    clients::Clients,
    leases::Leases,
    nemesis::Nemesis,
    network::Network,
    operator::Operator,
    peer_checks::Chains,
    plan::MS,
    queue::Queue,
    raft_checks::Promises,
    random::Draw,
    recorder::Broken,
    server::{place_of, shards},
    spanning::Spanning,
    world::{Happening, World},
};

impl World {
    /// Chooses the survivors of an outage, and cuts them off from one shard's leader. Their log of that shard then
    /// falls behind their logs of the shards that other servers lead.
    pub(super) fn choose_survivors(&mut self, draw: &mut Draw) -> Vec<usize> {
        let shard = match draw.chance(700) {
            true => ShardId(0),
            false => *draw.pick(&shards(&self.plan)),
        };
        let leaders = self.places(|it| it.known_leader(shard) == Some(it.id));
        let mut places = self.places(|_| true);
        places.rotate_left(draw.below(self.servers.len() as u64) as usize);
        places.sort_by_key(|at| leaders.contains(at));
        places.truncate(((places.len() - 1) / 2).max(1));
        for leader in leaders {
            let links = places.iter().flat_map(|at| [(leader, *at), (*at, leader)]);
            self.network.cut(&Vec::from_iter(links), true);
        }
        places
    }

    /// All servers lose power, and only `survivors` start again, with a peer set of their own.
    pub(super) fn recover_from_outage(&mut self, survivors: &[usize]) -> Result<(), Broken> {
        self.narrate(|| format!("outage: only the servers {survivors:?} are recovered"));
        self.counts.outages += 1;
        if let Some(scenario) = &mut self.scenario {
            scenario.fencing.outage(|shard| {
                let member = |at: &usize| self.servers[*at].core.as_ref()?.shard(shard);
                let mut members = survivors.iter().filter_map(member);
                members.any(|it| it.fsm().store().has(Feature::Watermark))
            });
        }
        for at in 0..self.servers.len() {
            match survivors.contains(&at) {
                true => self.crash(at, 0),
                false => self.destroy(at),
            }
        }
        let listed = survivors.iter().map(|at| Listed {
            id: self.servers[*at].node.id.to_string(),
            address: self.servers[*at].node.address.clone(),
            non_voter: false,
        });
        let listed: Vec<Listed> = listed.collect();
        let mut commits = vec![Index(1); usize::from(self.plan.all_shards())];
        let mut forced = Vec::new();
        for server in survivors.iter().map(|at| &self.servers[*at]) {
            let failed = |why| format!("server {} cannot be recovered: {why}", place_of(server.id));
            let (mut log, found) = server.recover(&self.plan).map_err(failed)?;
            let peers = recovered(&server.peer_set_in(&found), server.id, &listed);
            force_peer_set(
                &mut log,
                &found,
                &peers.map_err(|why| failed(why.to_string()))?,
            );
            let flushed = log.flush_blocking(&server.log_disk, 0);
            flushed.map_err(|error| failed(error.to_string()))?;
            forced.clear();
            let (_, found) = server.recover(&self.plan).map_err(failed)?;
            for (commit, found) in commits.iter_mut().zip(found.shards.values()) {
                let checkpoint = &found.checkpoint;
                let known = checkpoint.hard_state.commit.min(found.last_index);
                *commit = known.max(checkpoint.snapshot_index).max(*commit);
                let peers = PeerSet::decode(&checkpoint.configuration);
                forced.push(peers.map_err(|error| failed(error.to_string()))?);
            }
        }
        self.recorder.keep_only(&commits);
        self.chains = Chains::of(&forced);
        self.begin_anew();
        for at in survivors {
            let at_ns = self.now_ns + self.time_draw.below(50 * MS);
            let start = Happening::Start(*at, self.servers[*at].boot);
            self.queue.at(at_ns, start);
        }
        Ok(())
    }

    /// Drops all that was under way, and what the checks know of the earlier epoch.
    fn begin_anew(&mut self) {
        let plan = &self.plan;
        self.counts.faults += self.nemesis.strikes + self.network.lost;
        self.queue = Queue::default();
        self.network = Network::new(plan);
        self.clients = Clients::new(plan);
        self.nemesis = Nemesis::new(plan);
        self.operator = Operator::new(plan);
        self.checks = Checks::new(plan);
        self.promises = Promises::new(plan);
        self.leases = Leases::new(plan);
        self.spanning = Spanning::new(plan);
        self.begin_faults();
    }
}
