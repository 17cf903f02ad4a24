//! `/v1/operator/migration`: the routes of `curia migrate` and of standbys.
//!
//! The rules are in [`curia_fsm::migration`].

use curia_fsm::migration::{Attempt, MigrationStep, Phase, Report};
use curia_gateway::{AnswerBody, ClusterView, Gateway, ServerRequests, dynamic::DynRows};
use curia_http::support::{
    Call, Content, HttpError, Meta, Outcome, ReadOptions, Reply, decode, reads,
};
use curia_query::migration::MigrationQuery;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use wire::{FailureKind, QueryBody, ShardId};

use crate::snapshot::{self, Purpose};

/// Longest timeout of an attempt, ms.
const TIMEOUT_MS_MAX: u64 = 300_000;

/// Reads the last attempt, or opens one.
pub(crate) async fn attempt(call: &mut Call<'_>) -> Outcome {
    if call.parts.method == Method::PUT {
        return open(call).await;
    }
    let (meta, attempt) = read(call, MigrationQuery::Attempt).await?;
    Ok(reply(call, &attempt).meta(meta))
}

async fn open(call: &mut Call<'_>) -> Outcome {
    let gateway = &call.context.gateway;
    let attempt: Attempt = serde_json::from_slice(&call.body().await?)
        .map_err(|error| HttpError::bad(format!("Request decode failed: {error}")))?;
    if gateway.info().shards > 1 {
        return Err(HttpError::bad(
            "curia's cluster has several shards, which cannot switch at one moment; start it with one shard, \
             or move by the manual procedure",
        ));
    }
    if !(1..=TIMEOUT_MS_MAX).contains(&attempt.timeout_ms) {
        let why = format!("TimeoutMs must be from 1 to {TIMEOUT_MS_MAX}");
        return Err(HttpError::bad(why));
    }
    let members = gateway.status().members.into_iter();
    let servers = members.map(|member| member.node_id.to_string()).collect();
    write(call, MigrationStep::Open { attempt, servers }).await
}

pub(crate) async fn abort(call: &mut Call<'_>) -> Outcome {
    write(call, MigrationStep::Abort(number_of(call.argument())?)).await
}

/// Stores a standby's report, or removes the standby.
pub(crate) async fn standby(call: &mut Call<'_>) -> Outcome {
    let node = call.argument().to_owned();
    let step = match call.parts.method {
        Method::PUT => MigrationStep::Report(Report {
            node,
            ..call.json().await?
        }),
        _ => MigrationStep::Remove(node),
    };
    write(call, step).await
}

async fn write(call: &Call<'_>, step: MigrationStep) -> Outcome {
    call.acquire(false)?;
    let server = call.context.gateway.server()?;
    match server.write(ShardId(0), step.encode()).await {
        Ok(written) => Ok(reply(call, &written.ok.into()).index(written.index.0)),
        Err(failure) if failure.kind == FailureKind::Refused => Err(conflict(failure.message)),
        Err(failure) => Err(failure.into()),
    }
}

fn conflict(why: String) -> HttpError {
    HttpError::new(StatusCode::CONFLICT, why)
}

fn number_of(text: &str) -> Result<u64, HttpError> {
    (text.parse()).map_err(|_| HttpError::bad(format!("Invalid attempt {text:?}: give its number")))
}

fn reply(call: &Call<'_>, document: &Value) -> Reply<DynRows> {
    let text = call.styled(curia_query::json(document).into());
    Reply::json(Content::Whole(text))
}

async fn read(call: &Call<'_>, query: MigrationQuery) -> Result<(Meta, Value), HttpError> {
    let asked = ReadOptions::parse(&call.params)?;
    call.acquire(asked.waits())?;
    let (gateway, body) = (&call.context.gateway, QueryBody::Record(query.encode()));
    let answer = reads::read(gateway, call.connection, asked, &body).await?;
    let meta = Meta::of(&answer);
    let AnswerBody::Document(text) = answer.body else {
        return Err(HttpError::internal("internal error: no document"));
    };
    Ok((meta, decode(&text.whole().await?)?))
}

/// The attempt and the standbys, and the settings that `curia migrate` compares with Consul's.
pub(crate) async fn status(call: &mut Call<'_>) -> Outcome {
    let (meta, mut status) = read(call, MigrationQuery::Status).await?;
    let context = call.context;
    let resolver = context.acl_resolver.enabled();
    let policy = resolver.map(|resolver| resolver.default_policy());
    let servers = context.gateway.status().members.into_iter();
    status["Datacenter"] = json!(context.info.datacenter);
    status["DefaultPolicy"] = json!(policy);
    status["Servers"] = servers.map(|it| it.name).collect();
    Ok(reply(call, &status).meta(meta))
}

/// Stages Consul's archive, and switches to it unless the attempt is a rehearsal.
pub(crate) async fn restore(call: &mut Call<'_>) -> Outcome {
    let number = number_of(call.argument())?;
    let (_, last) = read(call, MigrationQuery::Attempt).await?;
    call.release();
    let last = serde_json::from_value::<Attempt>(last).unwrap_or_default();
    let purpose = match (last.number, last.phase) == (number, Phase::Open) {
        true if last.is_rehearsal => Purpose::Rehearsal,
        true => Purpose::Migration(number),
        false => return Err(conflict(format!("attempt {number} is not open"))),
    };
    snapshot::restore(call, purpose).await
}
