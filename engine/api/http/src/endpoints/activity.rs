//! `/v1/operator/raft/activity`: this server's Raft position, and the data of the dashboard's plots.
//!
//! Only the leader measures commit latency, so the points are the leader's. The route matters most when the
//! cluster is unwell: if no leader answers promptly, the points are this server's own.

use std::time::Duration;

use bytes::Bytes;
use curia_gateway::Gateway;
use curia_membership::operator::Operation;
use curia_runtime::timer::sleep;
use curia_syntax::go_compat::{parse_uint, quote};
use futures_lite::FutureExt;
use serde_json::{Value, json};
use wire::ShardId;

use super::agent::info::document;
use crate::{error::HttpError, handler::context::Context, request::params::Params};

/// How long the route waits for the leader's points.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) async fn answer<G: Gateway>(
    context: &Context<G>,
    params: &Params<'_>,
) -> Result<Bytes, HttpError> {
    let after = params.get("after").unwrap_or("0");
    let after_s = parse_uint(after).map_err(|_| {
        let after = quote(after);
        HttpError::bad(format!(
            "Invalid after value {after}: give a Unix time in seconds"
        ))
    })?;
    let node = &*context.info.node_name;
    let mut activity = match of_leader(&context.gateway, after_s).await {
        Some(activity) => activity,
        None => context.meter.meters().activity(node, after_s),
    };
    let status = context.gateway.status();
    let leader = status.members.iter().find(|member| member.leader);
    activity["Node"] = node.into();
    activity["Leader"] = leader.map_or("", |member| &*member.name).into();
    activity["Term"] = status.term.0.into();
    activity["LastIndex"] = status.last.0.0.into();
    activity["CommitIndex"] = status.commit.0.into();
    activity["AppliedIndex"] = status.applied.0.into();
    let shards = 0..context.gateway.info().shards.max(1);
    activity["Shards"] = shards.map(|it| shard(&context.gateway, it)).collect();
    Ok(document(&activity, context.style(params.pretty)))
}

fn shard<G: Gateway>(gateway: &G, shard: u16) -> Value {
    let status = gateway.shard_status(ShardId(shard));
    let leader = status.members.iter().find(|member| member.leader);
    json!({
        "Shard": shard,
        "Leader": leader.map_or("", |member| &*member.name),
        "Term": status.term.0,
        "CommitIndex": status.commit.0,
    })
}

async fn of_leader<G: Gateway>(gateway: &G, after_s: u64) -> Option<Value> {
    if gateway.status().leader.is_empty() {
        return None;
    }
    let answered = async { gateway.operate(Operation::Activity { after_s }).await.ok() };
    let timed_out = async {
        sleep(LEADER_TIMEOUT).await;
        None
    };
    let json = answered.or(timed_out).await?;
    serde_json::from_slice(&json).ok().filter(Value::is_object)
}
