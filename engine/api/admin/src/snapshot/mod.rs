//! `/v1/snapshot`: saves and restores the whole state as a snapshot archive that Consul can read too.
//!
//! *Saving*: the rows are read like any JSON result, from the leader or with `?stale` from this server, and
//! are written to a file as they arrive, independently of the client's speed. The response starts at once and
//! is aborted on a failure, so a client cannot mistake a partial archive for a complete one.
//!
//! *Restoring*: nothing is proposed until the whole archive has been read and verified. It then enters the
//! log in pieces ([`steps`]), to the end even if the client disconnects. Every server must hold
//! the restored state, so an archive for which this server lacks the memory is not proposed at all.
//! Nor is one that would destroy something unasked ([`guard`]). The response reports what the restore left out ([`warnings`]).
//!
//! An archive contains all secrets, so both operations require `acl:write`.

mod grace;
mod guard;
mod spool;
mod steps;
mod unpacking;
mod user_data;
pub(crate) mod warnings;

use std::{io, mem, path::PathBuf};

use bytes::{Bytes, BytesMut};
use curia_archive::{
    ConvertError,
    container::{Configuration, Meta, Server},
    guard::{ACCEPT_LOSS, LossKind},
    summary::AclSettings,
};
use curia_budget::Budget;
use curia_fsm::restore::piecewise::RESTORED_INDEX_MAX;
use curia_gateway::{
    AnswerBody, ClusterView, Gateway, ServerRequests,
    audit::Effect,
    auth::{initial_management, unix_time_ns},
    dynamic::DynGateway,
    json_stream::JsonStream,
    metrics::Counted,
    watermark::position,
};
use curia_http::support::{
    self, Call, Content, Demand, HttpError, JsonBody, Outcome, ReadOptions, Reply, Style,
};
use curia_io::random::random_uuid;
use curia_query::RecordQuery;
use futures_lite::stream;
use guard::Guard;
use http::{HeaderValue, Method, StatusCode, header};
use spool::{ArchiveWorker, FILE_PIECE_BYTES, Spool, SpoolFile, Staged, Target, read_on};
pub(super) use steps::Purpose;
use steps::Steps;
use wire::{Failure, FailureKind, Index, Query, QueryBody, ReadMode, ShardId, Wait};

/// Memory that a key takes in the state beside its row, bytes.
const KEY_OVERHEAD_BYTES: u64 = 64;

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    if call.context.gateway.is_stalled() {
        let why = "An archive needs this server's disk, which may hang: the server applies no entries; ask another server";
        return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    match call.parts.method {
        Method::PUT => restore(call, Purpose::Restore).await,
        _ => save(call).await,
    }
}

async fn save(call: &mut Call<'_>) -> Outcome {
    call.acquire_for(Demand::Archive)?;
    let asked = ReadOptions::parse(&call.params)?.at_once().confirmed();
    let (meta, shards) = match call.context.gateway.info().shards {
        1 => {
            let (meta, text) = call.ask_list(asked, RecordQuery::Archive).await?;
            (meta, vec![text])
        }
        shards => {
            let max_stale_ms = call.params.freshness()?.max_stale_ms;
            read_shards(&call.context.gateway, shards, asked.mode(), max_stale_ms).await?
        }
    };
    let made_ns = unix_time_ns();
    let making = ArchiveJob::Rows {
        shards,
        folder: call.context.info.data_dir.clone(),
        about: about(&call.context.gateway, meta.index, made_ns),
        made_s: made_ns / 1_000_000_000,
    };
    let mut archive = JsonStream::made(stream::unfold(making, ArchiveJob::next));
    // The archive is complete before its first byte is read, so a failure can still be the response.
    call.gather(&mut archive).await?;
    call.context.meter.count(Counted::Archive);
    let content = Content::Text(JsonBody::new(archive, Style::Compact));
    let gzip = HeaderValue::from_static("application/x-gzip");
    Ok(Reply::new(StatusCode::OK, content)
        .header(header::CONTENT_TYPE, gzip)
        .meta(meta))
}

/// The rows of every shard, each at its own index, and headers with an index that no earlier listing exceeds.
async fn read_shards(
    gateway: &DynGateway,
    shards: u16,
    mode: ReadMode,
    max_stale_ms: Option<u64>,
) -> Result<(support::Meta, Vec<JsonStream>), HttpError> {
    let query = |mode| Query {
        mode,
        min_index: Index(0),
        wait: Wait::default(),
        body: QueryBody::Record(RecordQuery::Archive.encode()),
    };
    let server = gateway.server()?;
    // Until the watermark has started, an old directory's last listings had the sum as their index.
    let has_watermark = position(server, ShardId(0), mode).await?.start.is_some();
    let (mut metas, mut rows) = (Vec::new(), Vec::new());
    for shard in (0..shards).map(ShardId) {
        let mut answer = server.read_shard(shard, query(mode)).await?;
        if max_stale_ms.is_some_and(|most| answer.last_contact_ms > most) {
            answer = server.read_shard(shard, query(ReadMode::Default)).await?;
        }
        metas.push(support::Meta::of(&answer));
        let AnswerBody::Document(text) = answer.body else {
            return Err(HttpError::internal("internal error: a shard sent no rows"));
        };
        rows.push(text);
    }
    let all = metas.into_iter().reduce(|a, b| support::Meta {
        index: match has_watermark {
            true => a.index.max(b.index),
            false => a.index + b.index,
        },
        known_leader: a.known_leader && b.known_leader,
        last_contact_ms: a.last_contact_ms.max(b.last_contact_ms),
    });
    Ok((all.expect("a cluster has a shard"), rows))
}

/// The metadata of an archive that this cluster saves at `index`.
fn about(gateway: &DynGateway, index: u64, made_ns: u64) -> Meta {
    let status = gateway.status();
    let term = status.term.0;
    let members = status.members.iter();
    let servers = members.map(|member| Server {
        suffrage: u8::from(!member.voter),
        id: member.node_id.to_string(),
        address: member.address.clone(),
    });
    Meta {
        version: 1,
        id: format!("{term}-{index}-{}", made_ns / 1_000_000),
        index,
        term,
        configuration: Configuration {
            servers: servers.collect(),
        },
        configuration_index: 1,
        size: 0,
        cluster_id: Some(gateway.peer_set().cluster_id.to_string()),
    }
}

/// The state of a save.
enum ArchiveJob {
    /// The rows are still to be read.
    Rows {
        shards: Vec<JsonStream>,
        folder: PathBuf,
        about: Meta,
        made_s: u64,
    },
    /// The archive is complete and being sent.
    File {
        workshop: ArchiveWorker,
        file: SpoolFile,
    },
    Over,
}

impl ArchiveJob {
    /// The next bytes.
    async fn next(self) -> Option<(Result<Bytes, Failure>, Self)> {
        let next = match self {
            Self::Rows {
                shards,
                folder,
                about,
                made_s,
            } => match gathered(shards, folder).await {
                Ok((workshop, spools)) => {
                    let pack = move || Spool::merge(spools, about.index)?.pack(about, made_s);
                    let packed = workshop.run(pack).await;
                    match packed.and_then(|packed| packed) {
                        Ok(file) => sent(workshop, file).await,
                        Err(error) => Err(not_made(&error)),
                    }
                }
                Err(failure) => Err(failure),
            },
            Self::File { workshop, file } => sent(workshop, file).await,
            Self::Over => return None,
        };
        match next {
            Ok((bytes, _)) if bytes.is_empty() => None,
            Ok((bytes, making)) => Some((Ok(bytes), making)),
            Err(failure) => {
                log::warn!(target: "agent.snapshot", "{}", failure.message);
                Some((Err(failure), Self::Over))
            }
        }
    }
}

/// The rows of each shard in a file, and the worker for these files.
async fn gathered(
    shards: Vec<JsonStream>,
    folder: PathBuf,
) -> Result<(ArchiveWorker, Vec<Spool>), Failure> {
    let not_made = |error| not_made(&error);
    let workshop = ArchiveWorker::open().await.map_err(not_made)?;
    let mut spools = Vec::new();
    for mut text in shards {
        let folder = folder.clone();
        let spool = workshop.run(move || Spool::new(folder)).await;
        let mut spool = spool.and_then(|spool| spool).map_err(not_made)?;
        while let Some(piece) = text.next().await.transpose()? {
            let taken = workshop.with(spool, move |spool| spool.take(&piece)).await;
            (spool, ()) = taken.map_err(not_made)?;
        }
        spools.push(spool);
    }
    Ok((workshop, spools))
}

async fn sent(workshop: ArchiveWorker, file: SpoolFile) -> Result<(Bytes, ArchiveJob), Failure> {
    let read = workshop.with(file, read_on).await;
    let (file, bytes) = read.map_err(|error| not_made(&error))?;
    Ok((bytes, ArchiveJob::File { workshop, file }))
}

fn not_made(error: &io::Error) -> Failure {
    let why = format!("failed to write snapshot file: {error}");
    Failure::new(FailureKind::Internal, why)
}

pub(super) async fn restore(call: &mut Call<'_>, purpose: Purpose) -> Outcome {
    // Until the first step is proposed, even status 500 means that nothing has changed.
    call.admitted.note(Effect::Rejected(0));
    if call.params.freshness()?.mode == ReadMode::Stale {
        return Err(HttpError::internal("stale not allowed for restore"));
    }
    if let Some((given, _)) = call.params.first_like(&["key", "prefix"]) {
        return Err(HttpError::bad(format!(
            "Unknown query parameter {given:?}: a restore replaces all data; for some keys, use `curia kv restore`"
        )));
    }
    let grace = call.params.get("grace").map(grace::parse).transpose()?;
    let grace = grace.filter(|_| purpose != Purpose::Rehearsal);
    let accepted = call.params.get(ACCEPT_LOSS).map(LossKind::parse_list);
    let accepted = accepted
        .transpose()
        .map_err(|why| HttpError::bad(why.to_string()))?;
    call.acquire_for(Demand::Archive)?;
    let bytes_max = call.context.limits().archive_bytes_max;
    let workshop = ArchiveWorker::open().await.map_err(not_read)?;
    let spool = taken_in(call, &workshop, bytes_max).await?;
    let memory_bytes_max = call.context.limits().restore_memory_bytes_max as u64;
    let feature_level = steps::feature_level(&call.context.gateway).await?;
    let info = call.context.gateway.info();
    let target = Target {
        feature_level,
        placement: info.placement(),
        acl: AclSettings {
            initial_management: initial_management(&info.acl).to_owned(),
            datacenter: info.datacenter,
        },
    };
    let read = workshop.run(move || unpacked(spool, bytes_max as u64, memory_bytes_max, target));
    let mut staged = read.await.map_err(not_read)??;
    // A migration needs a cluster without keys, and its rehearsal reports the other losses.
    if purpose == Purpose::Rehearsal {
        let discarded = guard::discarded_by_switch(&call.context.gateway, &staged.summary).await?;
        staged.notes.extend(discarded);
    }
    let guard = (purpose == Purpose::Restore)
        .then(|| Guard::new(&mut staged, accepted.unwrap_or_default()));
    if let Some(guard) = &guard {
        guard.check(&call.context.gateway).await?;
    }
    call.admitted.note(Effect::Write);
    let id = random_uuid().to_string();
    if let Some(grace) = grace {
        // Before the switch, so that no failure afterwards leaves the nodes without it.
        grace::set(&call.context.gateway, &id, grace).await?;
    }
    let is_rehearsal = purpose == Purpose::Rehearsal;
    log::info!(
        target: "agent.snapshot",
        "{}: id={} rows_bytes={} restore={id}",
        if is_rehearsal { "rehearsing a restore" } else { "restoring an archive" },
        staged.meta.id,
        staged.meta.size
    );
    if purpose != Purpose::Restore {
        (staged.notes).retain(|note| !staged.routine_notes.contains(note));
    }
    let notes = warnings::logged(&staged.notes);
    let sessions = mem::take(&mut staged.sessions);
    let gateway = call.context.gateway.clone();
    let task = curia_runtime::spawn_local(async move {
        let steps = Steps {
            gateway: gateway.clone(),
            worker: workshop,
            id: id.clone(),
            feature_level,
            purpose,
            guard,
            has_grace: grace.is_some(),
        };
        let Some(written) = steps.run(staged).await? else {
            return Ok(None);
        };
        // Set again, so that the restore's own time does not count.
        let is_grace_short = match grace {
            Some(grace) => grace::set(&gateway, &id, grace).await.is_err(),
            None => false,
        };
        let mut ended = warnings::ended_sessions(&gateway, sessions, written.index).await;
        if is_grace_short {
            let warning = "the grace period may count from the start of the restore, because its end could not be \
                           stored again; swap the agents that much sooner";
            ended.push(warning.to_owned());
        }
        if let Err(failure) = steps::sessions_delivered(&gateway).await {
            ended.push(format!(
                "the restored sessions cannot lock keys of every shard yet: {}",
                failure.message
            ));
        }
        Ok(Some((written, warnings::logged(&ended))))
    })
    .detach();
    let restored = task.await.unwrap_or_else(|| {
        let why = "this server is stopping: the archive may or may not have been restored";
        Err(HttpError::internal(why))
    })?;
    let (mut reply, mut ended) = (Reply::new(StatusCode::OK, Content::Empty), Vec::new());
    if let Some((written, warnings)) = restored {
        log::info!(target: "agent.snapshot", "restored an archive: index={}", written.index);
        (reply, ended) = (reply.index(written.index.0), warnings);
    }
    warnings::append(&[ended, notes].concat(), &mut reply.headers);
    Ok(reply)
}

/// Unpacks and verifies an archive. Refuses one that would exhaust this server's memory now, or all servers' memory
/// once it is in their logs.
fn unpacked(
    spool: Spool,
    bytes_max: u64,
    memory_bytes_max: u64,
    target: Target,
) -> Result<Staged, HttpError> {
    let available_bytes = || curia_runtime::memory::available_bytes().min(memory_bytes_max);
    // The budget leaves a quarter to the allocator, which the estimate of a state includes.
    let budget = Budget::process();
    let spare = |bytes: usize| {
        (bytes / 3 * 4)
            .saturating_sub(budget.pinned_bytes())
            .max(bytes / 8) as u64
    };
    let at_first = available_bytes().min(budget.bytes().map_or(u64::MAX, spare));
    let staged = spool.unpack(bytes_max, at_first, target);
    let staged = staged.map_err(|error| match error {
        ConvertError::Archive(error) => HttpError::internal(error.to_string()),
        ConvertError::NoMemory => no_memory(&format!("more than {at_first}"), at_first),
    })?;
    if staged.last_index > RESTORED_INDEX_MAX {
        return Err(HttpError::bad(format!(
            "the snapshot has index {}, which is over the limit of {RESTORED_INDEX_MAX} (2^53); nothing was changed",
            staged.last_index
        )));
    }
    // Checked again: the size of the keys is known only now, and available memory may have changed.
    let keys_bytes = staged.bytes_left().iter().sum::<u64>() - staged.records_bytes;
    let needed = keys_bytes + staged.keys * KEY_OVERHEAD_BYTES + staged.records_memory_bytes;
    let available = available_bytes();
    match needed <= available {
        true => Ok(staged),
        false => Err(no_memory(&format!("about {needed}"), available)),
    }
}

fn no_memory(needed: &str, available_bytes: u64) -> HttpError {
    let why = format!(
        "not enough memory to restore this snapshot: each server needs {needed} bytes, and this one has {available_bytes}; nothing was changed"
    );
    HttpError::new(StatusCode::INSUFFICIENT_STORAGE, why)
}

fn not_read(error: io::Error) -> HttpError {
    HttpError::internal(format!("failed to create temp snapshot file: {error}"))
}

/// Writes the request body to a file.
async fn taken_in(
    call: &mut Call<'_>,
    workshop: &ArchiveWorker,
    bytes_max: usize,
) -> Result<Spool, HttpError> {
    call.announced(bytes_max)?;
    let folder = call.context.info.data_dir.clone();
    let spool = workshop.run(move || Spool::new(folder)).await;
    let mut spool = spool.and_then(|spool| spool).map_err(not_read)?;
    let mut bytes = 0;
    let mut gathered = BytesMut::new();
    loop {
        let piece = call.next_piece().await?;
        let is_last = piece.is_none();
        if let Some(piece) = piece {
            bytes += piece.len();
            gathered.extend_from_slice(&piece);
        }
        if bytes > bytes_max {
            return Err(HttpError::body_too_large(bytes as u64, bytes_max));
        }
        if is_last || gathered.len() >= FILE_PIECE_BYTES {
            let piece = gathered.split().freeze();
            let taken = workshop.with(spool, move |spool| spool.take(&piece)).await;
            (spool, ()) = taken.map_err(not_read)?;
        }
        if is_last {
            return Ok(spool);
        }
    }
}
