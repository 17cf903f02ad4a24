//! Simulates the repair of a server that has lost data.
//!
//! The server fetches the data from its peers with the production code: [`ShardRepair`] makes the
//! requests, and [`RepairResponder`] answers those of other servers under repair. Only the transport is
//! simulated.

use std::collections::{BTreeSet, VecDeque};

use curia_shard::{
    Transfer,
    repair::{
        damaged,
        requester::{PeerResponse, RepairRequest, ShardRepair},
        responder::{RepairResponder, Verified},
    },
};
use curia_wal::{Log, Recovered};
use wire::{ServerId, ShardId, Term};

use super::{
    fault_atlas::Pasts,
    plan::MS,
    recorder::Broken,
    server::{configuration, raft_id, shards},
    world::{Happening, Parcel, World},
};
use crate::harness::quorum::quorum;

/// Between two rounds of repair requests of a damaged server, ns.
const ROUND_NS: u64 = 20 * MS;
/// Of a thousand answers that leave a shard whole, those after which it is given what else comes in that
/// round: a real server takes all that one wake-up brings before it looks.
const TAKES_ON: u32 = 750;

/// A server that repairs its log, or fetches a snapshot.
pub struct Repair {
    log: Log,
    recovered: Recovered,
    /// Shards that are still to be repaired, the present one first.
    shards: VecDeque<ShardId>,
    shard_repair: ShardRepair,
    /// The last term in which somebody had been elected when it began to ask.
    newest: Term,
    /// The servers that have answered a request about the current shard.
    heard: BTreeSet<ServerId>,
    verified: Verified,
}

impl World {
    /// A server whose log is damaged, or of which a snapshot is lost, repairs that before it takes part.
    pub(super) fn admit(
        &mut self,
        at: usize,
        mut log: Log,
        recovered: Recovered,
        lost_image: Option<ShardId>,
    ) -> Result<(), Broken> {
        if !self.servers[at].forsaken && !self.servers[at].rotten.contains(&lost_image) {
            return Err(format!(
                "server {at} finds its log or the image of {lost_image:?} damaged, and nothing has damaged it: {:?}",
                recovered.report.corrupt
            ));
        }
        // What a repair writes is not among them, and would seem to have been there before.
        self.servers[at].pasts = Pasts::default();
        self.counts.repairs += 1;
        self.counts.images_lost += u64::from(lost_image.is_some());
        let others = self
            .servers
            .iter()
            .filter(|server| server.ward.is_some())
            .count();
        self.counts.repairs_at_once += u64::from(others > 0);
        self.counts.repairs_of_most += u64::from(others + 1 >= quorum(self.servers.len()));
        self.tell(|| format!("server {at} repairs its log, or a snapshot: {lost_image:?}"));
        let shards: VecDeque<ShardId> = match lost_image {
            Some(shard) => [shard].into(),
            None => damaged(&recovered, &shards(&self.plan)).into(),
        };
        let shard_repair = ShardRepair::new(
            shards[0],
            raft_id(at),
            &configuration(&self.plan).initial_peer_set(),
            &mut log,
            self.nemesis.draw.next(),
            lost_image.is_some(),
        );
        let newest = self.recorder.shard(shards[0]).newest_term();
        self.servers[at].ward = Some(Box::new(Repair {
            log,
            recovered,
            shards,
            shard_repair,
            newest,
            heard: BTreeSet::new(),
            verified: Verified::new(),
        }));
        self.flush(at)?;
        self.round(at)
    }

    /// Asks the peers, and again after a while.
    pub(super) fn round(&mut self, at: usize) -> Result<(), Broken> {
        let server = &mut self.servers[at];
        let boot = server.boot;
        let Some(ward) = &mut server.ward else {
            return Ok(());
        };
        self.queue
            .at(self.now_ns + ROUND_NS, Happening::Round(at, boot));
        if ward.shard_repair.is_whole(&ward.log) {
            return self.next_shard(at);
        }
        if let Err(why) = ward.shard_repair.round_over(&server.image_disk) {
            return self.repair_failed(at, &why);
        }
        let said = match self.plan.tell {
            true => ward.shard_repair.describe(&ward.log),
            false => String::new(),
        };
        self.tell(|| format!("server {at} is under repair: {said}"));
        self.inquire(at);
        Ok(())
    }

    fn inquire(&mut self, at: usize) {
        let Some(ward) = &self.servers[at].ward else {
            return;
        };
        let shard = ward.shards[0];
        match ward.shard_repair.question(&ward.log) {
            RepairRequest::Entries(fetch) => {
                for to in (0..self.servers.len()).filter(|to| *to != at) {
                    let parcel = Parcel::EntriesFetch(fetch.clone());
                    self.send(at, raft_id(to), shard, parcel);
                }
            }
            RepairRequest::Image(from, fetch) => {
                let parcel = Parcel::Transfer(Transfer::ImageFetch(fetch));
                self.send(at, from, shard, parcel);
            }
        }
    }

    fn flush(&mut self, at: usize) -> Result<(), Broken> {
        let clock_ns = self.servers[at].clock_ns(self.now_ns);
        let server = &mut self.servers[at];
        let Some(ward) = &mut server.ward else {
            return Ok(());
        };
        let flushed = ward.log.flush_blocking(&server.log_disk, clock_ns);
        // To be asked each time: what strikes this flush may be missed by the next one.
        server.is_excused();
        flushed.or_else(|failure| self.repair_failed(at, &failure.to_string()))
    }

    /// A disk failed during a repair. Like the real process, the server stops with the reason and is
    /// restarted.
    pub(super) fn repair_failed(&mut self, at: usize, failure: &str) -> Result<(), Broken> {
        if !self.servers[at].is_excused() {
            return Err(format!(
                "server {at} cannot go on with its repair: {failure}"
            ));
        }
        self.tell(|| format!("server {at} stops its repair: {failure}"));
        self.servers[at].kill();
        self.start_again(at);
        Ok(())
    }

    /// The response of a server under repair, if this is a request.
    fn aid(&mut self, at: usize, shard: ShardId, parcel: &Parcel) -> Option<Transfer> {
        let server = &mut self.servers[at];
        let ward = server.ward.as_deref_mut()?;
        let mut aid = RepairResponder {
            log: &ward.log,
            verified: &mut ward.verified,
            log_disk: &server.log_disk,
            image_disk: &server.image_disk,
        };
        match parcel {
            Parcel::EntriesFetch(fetch) => Some(aid.entries(shard, fetch)),
            Parcel::Transfer(Transfer::ImageFetch(fetch)) => Some(aid.piece(shard, fetch)),
            _ => None,
        }
    }

    /// Something arrives at a server that does not serve.
    pub(super) fn arrive_at_patient(
        &mut self,
        from: ServerId,
        at: usize,
        shard: ShardId,
        parcel: Parcel,
    ) -> Result<(), Broken> {
        if let Some(answer) = self.aid(at, shard, &parcel) {
            self.send(at, from, shard, Parcel::Transfer(answer));
            return Ok(());
        }
        let server = &mut self.servers[at];
        let Some(ward) = server.ward.as_mut().filter(|ward| ward.shards[0] == shard) else {
            return Ok(());
        };
        let letter = match parcel {
            Parcel::Transfer(Transfer::EntriesChunk(chunk, _)) => PeerResponse::Entries(chunk),
            Parcel::Transfer(Transfer::ImageChunk(chunk, bytes)) => {
                PeerResponse::Image(chunk, bytes)
            }
            // As a network would, it drops the rest.
            _ => return Ok(()),
        };
        let said = match self.plan.tell {
            true => format!("{letter:?}"),
            false => String::new(),
        };
        if matches!(letter, PeerResponse::Entries(_)) {
            ward.heard.insert(from);
        }
        let images = &server.image_disk;
        let useful = ward
            .shard_repair
            .take(&mut ward.log, images, from, letter)?;
        let whole = ward.shard_repair.is_whole(&ward.log);
        self.tell(|| format!("server {at}, useful: {useful}, whole: {whole}: {said}"));
        self.flush(at)?;
        if self.servers[at].ward.is_none() {
            return Ok(());
        }
        if whole {
            self.judge_repair(at)?;
            if !self.nemesis.draw.chance(TAKES_ON) {
                return self.next_shard(at);
            }
        } else if useful {
            self.inquire(at);
        }
        Ok(())
    }

    /// The present shard is whole, durably: from now on the server is held to what it has settled for.
    fn judge_repair(&mut self, at: usize) -> Result<(), Broken> {
        let voters = self.servers.len();
        let Some(ward) = &self.servers[at].ward else {
            return Ok(());
        };
        let (shard, followed) = (
            ward.shards[0],
            ward.shard_repair.leader().map(|(_, term)| term),
        );
        // The first rule of `curia_shard::repair::votes`: one who is silent may know of a later leader.
        if followed.is_some() && ward.heard.len() + 1 < voters {
            return Err(format!(
                "shard {shard}: server {at} takes the log of a leader before all voters have answered"
            ));
        }
        let state = ward.log.hard_state(shard);
        self.promises
            .repaired(at, shard, state, followed, ward.newest)
    }

    fn next_shard(&mut self, at: usize) -> Result<(), Broken> {
        let Some(mut ward) = self.servers[at].ward.take() else {
            return Ok(());
        };
        if let Some(shard) = ward.shards.pop_front()
            && let Some(found) = ward.log.recovered(shard)
        {
            ward.recovered.shards.insert(shard, found);
        }
        let Some(next) = ward.shards.front() else {
            let Repair { log, recovered, .. } = *ward;
            return self.open(at, log, recovered);
        };
        ward.newest = self.recorder.shard(*next).newest_term();
        ward.heard.clear();
        ward.verified.clear();
        let configuration = configuration(&self.plan);
        let round = self.nemesis.draw.next();
        ward.shard_repair = ShardRepair::new(
            *next,
            raft_id(at),
            &configuration.initial_peer_set(),
            &mut ward.log,
            round,
            false,
        );
        self.servers[at].ward = Some(ward);
        self.flush(at)?;
        self.inquire(at);
        Ok(())
    }
}
