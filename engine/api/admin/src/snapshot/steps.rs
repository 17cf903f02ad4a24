//! Proposes the steps of a restore to the shards.
//!
//! All shards load their pieces before the first one switches, so a failure while loading changes nothing. Every
//! step may be repeated, and is retried until its outcome is known. Once the last shard may have switched, nothing is
//! aborted: the shards' leaders finish the restore if this server cannot.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_fsm::{
    Feature,
    index_gap::{self, HeldIndexes},
    level,
    migration::MigrationStep,
    records::RecordOp,
    restore::{
        RestoreStep,
        piecewise::{LOAD_BYTES, StagedStep},
    },
};
use curia_gateway::{
    ClusterView, Gateway, ServerRequests, Written, dynamic::DynGateway,
    restores::replication_state, session_outbox, watermark::position,
};
use curia_http::support::HttpError;
use curia_runtime::{clock::unix_time, task::JoinHandle, timer::sleep};
use wire::{Failure, FailureKind, Index, Query, QueryBody, ReadMode, ShardId, Wait};

use super::{
    guard::Guard,
    not_read,
    spool::{ArchiveWorker, Staged},
};

/// How long a step is retried while leaders change or a WAL prepares its next segment.
const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);
/// Writes that a shard may apply during a restore that reserves its index: this many, and more for each piece.
const RESERVED_INDEXES_MIN: u64 = 2 * curia_fsm::restore::piecewise::INDEXES_KEPT_FROM_RAISES;
const RESERVED_INDEXES_PER_PIECE: u64 = 10_000;
/// Pieces that are proposed and not answered. The servers then send, write and apply at the same time, and another
/// client's write waits behind at most this many.
const PIECES_IN_FLIGHT_MAX: usize = 4;

/// A piece with the task of its first attempt, which tells whether it was loaded.
struct Piece {
    shard: usize,
    command: Bytes,
    attempt: JoinHandle<bool>,
}

/// The cluster's feature level, once this server has applied one that serves. The level decides on the steps.
pub(super) async fn feature_level(gateway: &DynGateway) -> Result<u32, Failure> {
    index_of(gateway, ShardId(0)).await?;
    let until = Instant::now() + gateway.info().hold;
    while gateway.feature_level() < level::SERVING_MIN {
        if Instant::now() >= until {
            let why = level::too_low(gateway.feature_level());
            let why = format!("{} that serves: {why}", wire::texts::NO_LEADER);
            return Err(Failure::new(FailureKind::NoLeader, why));
        }
        sleep(PAUSE).await;
    }
    Ok(gateway.feature_level())
}

/// Waits until every shard knows the sessions of shard 0.
pub(super) async fn sessions_delivered(gateway: &DynGateway) -> Result<(), Failure> {
    if gateway.info().shards == 1 {
        return Ok(());
    }
    session_outbox::delivered(gateway.server()?, TIMEOUT).await
}

/// The newest index of a shard.
pub(super) async fn index_of(gateway: &DynGateway, shard: ShardId) -> Result<Index, Failure> {
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(0),
        wait: Wait::default(),
        body: QueryBody::Status,
    };
    Ok(gateway.server()?.read_shard(shard, query).await?.index)
}

/// What an archive is staged for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To replace the state.
    Restore,
    /// The same, as the decision of this attempt to move from Consul.
    Migration(u64),
    /// To try it: the staged state is discarded.
    Rehearsal,
}

/// One restore.
pub(super) struct Steps {
    pub(super) gateway: DynGateway,
    pub(super) worker: ArchiveWorker,
    pub(super) id: String,
    pub(super) feature_level: u32,
    pub(super) purpose: Purpose,
    pub(super) guard: Option<Guard>,
    pub(super) has_grace: bool,
}

impl Steps {
    /// Has every server restore the archive. Returns the result of the system shard; `None` after a rehearsal.
    pub(super) async fn run(self, staged: Staged) -> Result<Option<Written>, HttpError> {
        let shards = staged.bytes_left().len();
        let loaded = self.load(staged).await;
        if loaded.is_err() || self.purpose == Purpose::Rehearsal {
            self.abort(shards);
            return loaded.map(|_| None);
        }
        let pieces = loaded?;
        match self.switch_shard(shards - 1, pieces[shards - 1]).await {
            Ok(written) => self.switch_others(&pieces, written).await.map(Some),
            Err(failure) => {
                // After any other failure the last shard may have switched, and the others must then follow it.
                if shards == 1 || failure.kind == FailureKind::Refused {
                    self.abort(shards);
                }
                Err(failure.into())
            }
        }
    }

    /// Frees what is staged on every server. The client need not wait for this step; if it is lost, the leader takes
    /// it after a while (`curia_shard::leader_tasks`).
    fn abort(self, shards: usize) {
        let abort = RecordOp::Restore(RestoreStep::Abort {
            id: self.id.clone(),
        });
        let aborts = async move {
            for shard in 0..shards {
                let _ = self.propose(shard, abort.encode()).await;
            }
        };
        curia_runtime::spawn_local(aborts).detach();
    }

    /// Stages the archive in all shards. Returns the number of pieces of each.
    async fn load(&self, mut staged: Staged) -> Result<Vec<u64>, HttpError> {
        // A shard keeps the holders of the archive's keys only if it follows the sessions of shard 0.
        sessions_delivered(&self.gateway).await?;
        let sizes = staged.bytes_left();
        let mut indexes = vec![0; sizes.len()];
        if sizes.len() > 1 {
            self.await_watermark().await?;
            self.await_earlier_restore(ShardId(sizes.len() as u16 - 1))
                .await?;
        }
        for (shard, index) in (0..).map(ShardId).zip(&mut indexes) {
            *index = index_of(&self.gateway, shard).await?.0;
        }
        let cluster_index = indexes.iter().copied().max().unwrap_or(0);
        let pieces: u64 = sizes.iter().map(|it| it.div_ceil(LOAD_BYTES as u64)).sum();
        let (last_index, gap) = self.index_gap(&staged, cluster_index);
        let is_foreign = staged.is_from_consul || self.is_of_other_servers(&staged);
        let reserve = gap.max(RESERVED_INDEXES_MIN + RESERVED_INDEXES_PER_PIECE * pieces);
        let open = |shard: usize| StagedStep::Open {
            id: self.id.clone(),
            last_index,
            cluster_index,
            // A listing may raise a shard to the cluster's index meanwhile.
            reserve: reserve + (cluster_index - indexes[shard]),
        };
        // A leader aborts an idle restore. So a shard is opened only before its first piece, and the one with the most
        // bytes left goes next, so that all finish together.
        let (mut loaded, mut in_flight) = (vec![0; sizes.len()], VecDeque::new());
        while let Some(shard) = largest(&staged.bytes_left()) {
            if loaded[shard] == 0 {
                self.propose(shard, open(shard).encode()).await?;
            }
            let bytes;
            (staged, bytes) = self.next_piece(staged, shard).await?;
            loaded[shard] += 1;
            let (id, number) = (self.id.clone(), loaded[shard]);
            let load = StagedStep::Load { id, number, bytes };
            self.finish_pieces(&mut in_flight, PIECES_IN_FLIGHT_MAX - 1)
                .await?;
            in_flight.push_back(self.begin_piece(shard, load.encode()));
        }
        self.finish_pieces(&mut in_flight, 0).await?;
        self.worker.run(|| drop(staged)).await.map_err(not_read)?;
        for shard in (0..loaded.len()).filter(|shard| loaded[*shard] == 0) {
            self.propose(shard, open(shard).encode()).await?;
        }
        if is_foreign && Feature::LiveLocks.is_on(self.feature_level) {
            self.mark_foreign(&mut loaded).await?;
        }
        // Again, because the cluster has taken writes while the pieces were loaded.
        if let Some(guard) = &self.guard {
            guard.check(&self.gateway).await?;
        }
        Ok(loaded)
    }

    /// Tells each shard, in a piece after its `loaded` ones, that another cluster has saved the archive.
    async fn mark_foreign(&self, loaded: &mut [u64]) -> Result<(), HttpError> {
        for (shard, pieces) in loaded.iter_mut().enumerate() {
            *pieces += 1;
            let mut bytes = Vec::new();
            curia_fsm::restore::piecewise::stage_foreign(&mut bytes);
            let load = StagedStep::Load {
                id: self.id.clone(),
                number: *pieces,
                bytes,
            };
            self.propose(shard, load.encode()).await?;
        }
        Ok(())
    }

    /// The result of [`index_gap::for_restore`].
    fn index_gap(&self, staged: &Staged, cluster_index: u64) -> (u64, u64) {
        let is_migration = matches!(self.purpose, Purpose::Migration(_));
        let held = if is_migration {
            HeldIndexes::OnlyForeign
        } else if self.has_grace || staged.is_from_consul || self.is_of_other_servers(staged) {
            HeldIndexes::AlsoForeign
        } else {
            HeldIndexes::Unknown
        };
        // A migration loses no write, and Consul's applications may not be ready for large indexes.
        let clock_index = if is_migration {
            0
        } else {
            index_gap::of_clock(unix_time())
        };
        index_gap::for_restore(staged.last_index, cluster_index, held, clock_index)
    }

    /// Whether the archive names its servers, and none of them is a member of this cluster.
    fn is_of_other_servers(&self, staged: &Staged) -> bool {
        let members = self.servers();
        let saved = &staged.meta.configuration.servers;
        !saved.is_empty() && !saved.iter().any(|server| members.contains(&server.id))
    }

    fn begin_piece(&self, shard: usize, command: Bytes) -> Piece {
        let (gateway, sent) = (self.gateway.clone(), command.clone());
        let attempt = curia_runtime::spawn_local(async move {
            let Ok(server) = gateway.server() else {
                return false;
            };
            server.write(ShardId(shard as u16), sent).await.is_ok()
        });
        Piece {
            shard,
            command,
            attempt: attempt.detach(),
        }
    }

    /// Waits until at most `left` pieces are in flight. A shard refuses the pieces behind one that has failed or was
    /// overtaken, so all of them are then finished in order.
    async fn finish_pieces(
        &self,
        in_flight: &mut VecDeque<Piece>,
        mut left: usize,
    ) -> Result<(), Failure> {
        while in_flight.len() > left {
            let piece = in_flight.pop_front().expect("there are more than `left`");
            if piece.attempt.await != Some(true) {
                self.propose(piece.shard, piece.command).await?;
                left = 0;
            }
        }
        Ok(())
    }

    /// Gives a new cluster the time to start its watermark, which no shard does during a restore.
    async fn await_watermark(&self) -> Result<(), Failure> {
        let (gateway, until) = (&self.gateway, Instant::now() + self.gateway.info().hold);
        for shard in (0..gateway.info().shards).map(ShardId) {
            while position(gateway.server()?, shard, ReadMode::Default)
                .await?
                .start
                .is_none()
                && Instant::now() < until
            {
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// Gives the leaders the time to finish a restore that the `last` shard has switched to. Opening this one would end
    /// that one halfway, and this one may yet fail.
    async fn await_earlier_restore(&self, last: ShardId) -> Result<(), Failure> {
        let server = self.gateway.server()?;
        let until = Instant::now() + self.gateway.info().hold;
        while Instant::now() < until
            && position(server, ShardId(0), ReadMode::Default)
                .await?
                .is_restoring
            && replication_state(server, last).await?.last_restore
                != replication_state(server, ShardId(0)).await?.last_restore
        {
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Switches the shards below the last one, whose result is `written`. Returns that of the system shard, which goes
    /// last, so that the caller's token remains valid meanwhile.
    async fn switch_others(
        &self,
        pieces: &[u64],
        mut written: Written,
    ) -> Result<Written, HttpError> {
        for shard in (0..pieces.len() - 1).rev() {
            let switched = self.switch_shard(shard, pieces[shard]).await;
            written = switched.map_err(|failure| {
                let remedy = match failure.kind {
                    FailureKind::Refused => "restore the snapshot again",
                    _ => "the others follow by themselves once they have a leader",
                };
                HttpError::internal(format!(
                    "only the shards above {shard} are known to be restored: {}; {remedy}",
                    failure.message
                ))
            })?;
        }
        Ok(written)
    }

    async fn switch_shard(&self, shard: usize, pieces: u64) -> Result<Written, Failure> {
        loop {
            let written = self.propose(shard, self.switch(pieces)).await?;
            if written.ok {
                return Ok(written);
            }
        }
    }

    fn switch(&self, pieces: u64) -> Bytes {
        let (id, servers) = (self.id.clone(), self.servers());
        match self.purpose {
            Purpose::Migration(number) => MigrationStep::Switch {
                number,
                restore: id,
                pieces,
                servers,
            }
            .encode(),
            _ => StagedStep::Switch {
                id,
                pieces,
                servers,
            }
            .encode(),
        }
    }

    async fn next_piece(
        &self,
        staged: Staged,
        shard: usize,
    ) -> Result<(Staged, Vec<u8>), HttpError> {
        let read = move |staged: &mut Staged| staged.next_piece(shard, LOAD_BYTES);
        self.worker.with(staged, read).await.map_err(not_read)
    }

    fn servers(&self) -> Vec<String> {
        let members = self.gateway.status().members;
        members.iter().map(|it| it.node_id.to_string()).collect()
    }

    async fn propose(&self, shard: usize, command: Bytes) -> Result<Written, Failure> {
        use FailureKind::{Busy, NoLeader, NotLeader, OutcomeUnknown};
        let (shard, until) = (ShardId(shard as u16), Instant::now() + TIMEOUT);
        let mut unknown = None;
        loop {
            let failure = match self.gateway.server()?.write(shard, command.clone()).await {
                Ok(written) => return Ok(written),
                Err(failure) => failure,
            };
            let is_transient = matches!(
                failure.kind,
                Busy | FailureKind::NO_ROOM | NoLeader | NotLeader | OutcomeUnknown
            );
            if !is_transient {
                return Err(failure);
            }
            // An earlier attempt with an unknown outcome may still have taken effect.
            let failure = unknown.take().unwrap_or(failure);
            if Instant::now() >= until {
                return Err(failure);
            }
            unknown = Some(failure).filter(|failure| failure.kind == OutcomeUnknown);
            sleep(PAUSE).await;
        }
    }
}

/// The position of the greatest size, unless all are 0.
fn largest(sizes: &[u64]) -> Option<usize> {
    let left = (0..sizes.len()).filter(|at| sizes[*at] > 0);
    left.max_by_key(|at| sizes[*at])
}
