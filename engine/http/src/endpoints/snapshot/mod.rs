//! `/v1/snapshot`: saves and restores the whole state as a snapshot archive that Consul can read too.
//!
//! *Saving*: the rows are read like any JSON result, from the leader or with `?stale` from this server, and
//! are written to a file as they arrive, independently of the client's speed. The response starts at once and
//! is aborted on a failure, so a client cannot mistake a partial archive for a complete one.
//!
//! *Restoring*: nothing is proposed until the whole archive has been read and verified. It then enters the
//! log in pieces ([`curia_fsm::restore`]), to the end even if the client disconnects. Every server must hold
//! the restored state, so an archive for which this server lacks the memory is not proposed at all.
//! The response reports what the restore left out ([`warnings`]).
//!
//! An archive contains all secrets, so both operations require `acl:write`.

mod memory;
mod spool;
mod warnings;

use std::{
    fs::File,
    io, mem,
    path::PathBuf,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use curia_fsm::{records::RecordOp, restore::RestoreStep};
use curia_gateway::{Gateway, Written, auth::unix_time_ns, json_stream::JsonStream};
use curia_query::{
    RecordQuery,
    archive::{
        ConvertError,
        container::{Configuration, Meta, Server},
    },
};
use futures_lite::stream;
use glommio::timer::sleep;
use http::{HeaderValue, Method, StatusCode, header};
use wire::{ClusterStatus, Failure, FailureKind, ReadMode};

use super::sessions::random_uuid;
use crate::{
    endpoints::snapshot::spool::{ArchiveWorker, FILE_PIECE_BYTES, Spool, Staged, read_on},
    error::HttpError,
    handler::call::{Call, Outcome},
    request::reads::ReadOptions,
    response::{
        json::Style,
        json_body::JsonBody,
        reply::{Content, Reply},
    },
};

/// How long a step is tried again while leaders change, or a log prepares its next segment.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);
/// Memory that a restore takes of each server, for each byte that is staged: twice in its piece, and then beside it
/// as the row that it becomes, with its places in the tables.
const MEMORY_PER_BYTE: u64 = 6;

pub(crate) async fn answer<G: Gateway>(call: Call<'_, G>) -> Outcome<G> {
    let shards = call.context.gateway.info().shards;
    if shards > 1 {
        return Err(HttpError::bad(format!(
            "an archive spans shards, which a cluster of {shards} shards does not support"
        )));
    }
    match call.parts.method {
        Method::PUT => restore(call).await,
        _ => save(call).await,
    }
}

async fn save<G: Gateway>(mut call: Call<'_, G>) -> Outcome<G> {
    call.admit_archive()?;
    let asked = ReadOptions::parse(&call.params)?.at_once().confirmed();
    let (meta, text) = call.ask_list(asked, RecordQuery::Archive).await?;
    let made_ns = unix_time_ns();
    let making = Making::Rows {
        text,
        folder: call.context.info.data_dir.clone(),
        about: about(&call.context.gateway.status(), meta.index, made_ns),
        made_s: made_ns / 1_000_000_000,
    };
    let archive = JsonStream::made(stream::unfold(making, Making::next));
    let content = Content::Text(JsonBody::new(archive, Style::Compact));
    let gzip = HeaderValue::from_static("application/x-gzip");
    Ok(Reply::new(StatusCode::OK, content)
        .header(header::CONTENT_TYPE, gzip)
        .meta(meta))
}

fn about(status: &ClusterStatus, index: u64, made_ns: u64) -> Meta {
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
    }
}

/// An archive on its way.
enum Making {
    /// Its rows are to be gathered.
    Rows {
        text: JsonStream,
        folder: PathBuf,
        about: Meta,
        made_s: u64,
    },
    /// It is there, and is sent.
    File {
        workshop: ArchiveWorker,
        file: File,
    },
    Over,
}

impl Making {
    /// The next bytes.
    async fn next(self) -> Option<(Result<Bytes, Failure>, Self)> {
        let next = match self {
            Self::Rows {
                text,
                folder,
                about,
                made_s,
            } => match gathered(text, folder).await {
                Ok((workshop, spool)) => {
                    let packed = workshop.run(move || spool.pack(about, made_s)).await;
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

/// All of a text in a file, and who looks after it.
async fn gathered(
    mut text: JsonStream,
    folder: PathBuf,
) -> Result<(ArchiveWorker, Spool), Failure> {
    let not_made = |error| not_made(&error);
    let workshop = ArchiveWorker::open().await.map_err(not_made)?;
    let spool = workshop.run(move || Spool::new(folder)).await;
    let mut spool = spool.and_then(|spool| spool).map_err(not_made)?;
    loop {
        let (piece, more) = text.piece().await?;
        let taken = workshop.with(spool, move |spool| spool.take(&piece)).await;
        (spool, ()) = taken.map_err(not_made)?;
        if !more {
            return Ok((workshop, spool));
        }
    }
}

async fn sent(workshop: ArchiveWorker, file: File) -> Result<(Bytes, Making), Failure> {
    let read = workshop.with(file, read_on).await;
    let (file, bytes) = read.map_err(|error| not_made(&error))?;
    Ok((bytes, Making::File { workshop, file }))
}

fn not_made(error: &io::Error) -> Failure {
    let why = format!("failed to write snapshot file: {error}");
    Failure::new(FailureKind::Internal, why)
}

async fn restore<G: Gateway>(mut call: Call<'_, G>) -> Outcome<G> {
    if call.params.freshness()?.mode == ReadMode::Stale {
        return Err(HttpError::internal("stale not allowed for restore"));
    }
    call.admit_archive()?;
    let bytes_max = call.context.limits().archive_bytes_max;
    let workshop = ArchiveWorker::open().await.map_err(not_read)?;
    let spool = taken_in(&mut call, &workshop, bytes_max).await?;
    let memory_bytes_max = call.context.limits().restore_memory_bytes_max as u64;
    let level = call.context.gateway.feature_level();
    let read = workshop.run(move || unpacked(spool, bytes_max as u64, memory_bytes_max, level));
    let mut staged = read.await.map_err(not_read)??;
    let id = random_uuid()?;
    log::info!(
        target: "agent.snapshot",
        "restoring an archive: id={} rows_bytes={} restore={id}",
        staged.meta.id,
        staged.meta.size
    );
    let notes = warnings::logged(&staged.notes);
    let sessions = mem::take(&mut staged.sessions);
    let gateway = call.context.gateway.clone();
    let task = glommio::spawn_local(async move {
        let written = put_into_log(gateway.clone(), workshop, staged, id).await?;
        let ended = warnings::ended_sessions(&gateway, sessions, written.index).await;
        Ok((written, warnings::logged(&ended)))
    })
    .detach();
    let (written, ended) = task.await.unwrap_or_else(|| {
        let why = "this server is stopping: the archive may or may not have been restored";
        Err(HttpError::internal(why))
    })?;
    log::info!(target: "agent.snapshot", "restored an archive: index={}", written.index);
    let mut reply = Reply::new(StatusCode::OK, Content::Empty).index(written.index.0);
    warnings::append(&[ended, notes].concat(), &mut reply.headers);
    Ok(reply)
}

/// What the log is to be told. Refuses what would end this server while it reads, or all of them later, and again at
/// each start, for it would be in their logs.
fn unpacked(
    spool: Spool,
    bytes_max: u64,
    memory_bytes_max: u64,
    feature_level: u32,
) -> Result<Staged, HttpError> {
    let available_bytes = || memory::available_bytes().min(memory_bytes_max);
    let at_first = available_bytes();
    let staged = spool.unpack(bytes_max, at_first / MEMORY_PER_BYTE, feature_level);
    let staged = staged.map_err(|error| match error {
        ConvertError::Archive(error) => HttpError::internal(error.to_string()),
        ConvertError::NoMemory => no_memory(&format!("more than {at_first}"), at_first),
    })?;
    // Only now it is known how long the keys are, and others took memory meanwhile.
    let needed = staged.bytes.saturating_mul(MEMORY_PER_BYTE);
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

/// The request's body in a file.
async fn taken_in<G: Gateway>(
    call: &mut Call<'_, G>,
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

/// Has an archive restored by every server.
async fn put_into_log<G: Gateway>(
    gateway: G,
    workshop: ArchiveWorker,
    staged: Staged,
    id: String,
) -> Result<Written, HttpError> {
    let written = steps(&gateway, &workshop, staged, &id).await;
    if written.is_err() {
        // Staged pieces take memory on every server. The client need not wait for this step; if it is lost,
        // the leader drops the pieces itself after a while (`curia_shard::leader_tasks`).
        let abort = async move { say(&gateway, RestoreStep::Abort { id }).await };
        glommio::spawn_local(abort).detach();
    }
    written
}

async fn steps<G: Gateway>(
    gateway: &G,
    workshop: &ArchiveWorker,
    mut staged: Staged,
    id: &str,
) -> Result<Written, HttpError> {
    let id = id.to_owned();
    say(gateway, RestoreStep::Begin { id: id.clone() }).await?;
    for number in 1.. {
        let read = workshop.with(staged, Staged::next_piece).await;
        let (read_on, piece) = read.map_err(not_read)?;
        staged = read_on;
        let Some(bytes) = piece else { break };
        let id = id.clone();
        say(gateway, RestoreStep::Stage { id, number, bytes }).await?;
    }
    let (pieces, digest) = staged.sum();
    let status = gateway.status();
    let servers = status.members.iter();
    let commit = RestoreStep::Commit {
        id,
        pieces,
        digest,
        servers: servers.map(|member| member.node_id.to_string()).collect(),
        last_index: staged.meta.index,
    };
    say(gateway, commit).await
}

/// Takes a step, which does no harm if it is taken twice, until it is known to be taken.
async fn say<G: Gateway>(gateway: &G, step: RestoreStep) -> Result<Written, HttpError> {
    use FailureKind::{Busy, DiskFull, NoLeader, NotLeader, OutcomeUnknown};
    let command = RecordOp::Restore(step).encode();
    let until = Instant::now() + PATIENCE;
    let mut unknown = None;
    loop {
        let failure = match gateway.record(command.clone()).await {
            Ok(written) => return Ok(written),
            Err(failure) => failure,
        };
        let passes = matches!(
            failure.kind,
            Busy | DiskFull | NoLeader | NotLeader | OutcomeUnknown
        );
        if !passes {
            return Err(failure.into());
        }
        // That this try did nothing does not say so of an earlier one.
        let failure = unknown.take().unwrap_or(failure);
        if Instant::now() >= until {
            return Err(failure.into());
        }
        unknown = Some(failure).filter(|failure| failure.kind == OutcomeUnknown);
        sleep(PAUSE).await;
    }
}
