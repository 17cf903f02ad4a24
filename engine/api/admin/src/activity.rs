//! `/v1/operator/raft/activity`: this server's Raft position, and the data of the dashboard's plots.
//!
//! Only the leader measures commit latency, so the points are the leader's. The route matters most when the
//! cluster is unwell: if no leader answers promptly, the points are this server's own.
//!
//! A commit also waits for the followers' disks, and several shards have several leaders. So
//! `?cluster` combines the points of all servers.

use std::{collections::BTreeMap, time::Duration};

use curia_collections::ColdSort;
use curia_gateway::{ClusterView, Gateway, ServerRequests, dynamic::DynGateway};
use curia_http::support::{Call, Content, HttpError, Outcome, Reply, document};
use curia_membership::{operator::Operation, survey::Topic};
use curia_runtime::timer;
use curia_syntax::go_compat::{parse_uint, quote};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::ShardId;

use crate::survey::survey;

/// How long the route waits for the leader's points.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// How far the points of the whole cluster wait for those of a server whose clock is behind, seconds.
const SKEW_S_MAX: u64 = 2;

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let context = call.context;
    let params = &call.params;
    let after = params.get("after").unwrap_or("0");
    let after_s = parse_uint(after).map_err(|_| {
        let after = quote(after);
        HttpError::bad(format!(
            "Invalid after value {after}: give a Unix time in seconds"
        ))
    })?;
    let node = &*context.info.node_name;
    let shards = context.gateway.info().shards.max(1);
    let status = context.gateway.status();
    let leader = status.members.iter().find(|member| member.leader);
    let measured = match params.get("cluster").is_some() {
        true => {
            let mut reports = survey(&context.gateway, Topic::Activity { after_s }).await?;
            if let (1, Some(leader)) = (shards, leader) {
                reports
                    .answered
                    .cold_sort_by_key(|(name, _)| *name != leader.name);
            }
            Some(combined(reports.answered, after_s))
        }
        false => of_leader(&context.gateway, after_s).await,
    };
    let mut activity = measured.unwrap_or_else(|| context.meter.meters().activity(node, after_s));
    activity["Node"] = node.into();
    activity["Leader"] = leader.map_or("", |member| &*member.name).into();
    activity["Term"] = status.term.0.into();
    activity["LastIndex"] = status.last.0.0.into();
    activity["CommitIndex"] = status.commit.0.into();
    activity["AppliedIndex"] = status.applied.0.into();
    activity["Shards"] = (0..shards).map(|it| shard(&context.gateway, it)).collect();
    let body = document(&activity, context.style(params.pretty));
    Ok(Reply::json(Content::Whole(body)))
}

fn shard(gateway: &DynGateway, shard: u16) -> Value {
    let status = gateway.shard_status(ShardId(shard));
    let leader = status.members.iter().find(|member| member.leader);
    json!({
        "Shard": shard,
        "Leader": leader.map_or("", |member| &*member.name),
        "Term": status.term.0,
        "CommitIndex": status.commit.0,
    })
}

async fn of_leader(gateway: &DynGateway, after_s: u64) -> Option<Value> {
    if gateway.status().leader.is_empty() {
        return None;
    }
    let answered = gateway
        .server()
        .ok()?
        .operate(Operation::Activity { after_s });
    let json = timer::timeout(LEADER_TIMEOUT, answered).await?.ok()?;
    serde_json::from_slice(&json).ok().filter(Value::is_object)
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Measured {
    points: Vec<Point>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Point {
    time: u64,
    commits: u64,
    led_commits: u64,
    commit_p50: Option<f64>,
    commit_p99: Option<f64>,
    flush_p50: Option<f64>,
    flush_p99: Option<f64>,
}

impl Point {
    /// Percentiles cannot be added, so each is that of the slowest server.
    fn add(&mut self, other: &Self) {
        let higher = |a: Option<f64>, b: Option<f64>| a.into_iter().chain(b).reduce(f64::max);
        let commits = self.commits + other.led_commits;
        *self = Self {
            time: other.time,
            commits,
            led_commits: commits,
            commit_p50: higher(self.commit_p50, other.commit_p50),
            commit_p99: higher(self.commit_p99, other.commit_p99),
            flush_p50: higher(self.flush_p50, other.flush_p50),
            flush_p99: higher(self.flush_p99, other.flush_p99),
        };
    }
}

/// The points of the whole cluster. A second is held back until every server has it, since callers only append.
fn combined(servers: Vec<(String, Measured)>, after_s: u64) -> Value {
    let newest = |it: &(String, Measured)| it.1.points.last().map_or(after_s, |point| point.time);
    let latest = servers.iter().map(newest).max().unwrap_or(0);
    let earliest = servers.iter().map(newest).min().unwrap_or(0);
    let until_s = earliest.max(latest.saturating_sub(SKEW_S_MAX));
    let mut seconds = BTreeMap::<u64, Point>::new();
    let all = servers.iter().flat_map(|(_, measured)| &measured.points);
    for point in all.filter(|point| point.time <= until_s) {
        seconds.entry(point.time).or_default().add(point);
    }
    let names = Vec::from_iter(servers.into_iter().map(|(name, _)| name));
    json!({ "MeasuredOn": names.join(", "), "Points": Vec::from_iter(seconds.values()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(
        name: &str,
        times: std::ops::Range<u64>,
        commit_ms: Option<f64>,
    ) -> (String, Measured) {
        let point = |time| Point {
            time,
            commits: 1000,
            led_commits: 10,
            commit_p99: commit_ms,
            ..Point::default()
        };
        let points = times.map(point).collect();
        (name.to_owned(), Measured { points })
    }

    #[test]
    fn a_second_has_the_commits_of_all_leaders_once_all_have_it_or_after_skew_s_max() {
        let two = || vec![server("a", 1..9, Some(2.0)), server("b", 1..8, Some(3.0))];
        let all = combined(two(), 0);
        assert_eq!(all["MeasuredOn"], "a, b");
        let last = all["Points"].as_array().unwrap().last().unwrap();
        let expected = json!({"Time": 7, "Commits": 20, "LedCommits": 20, "CommitP50": null,
            "CommitP99": 3.0, "FlushP50": null, "FlushP99": null});
        assert_eq!(*last, expected);

        let mut three = two();
        three.push(server("c", 1..2, None));
        let points = combined(three, 0)["Points"].as_array().unwrap().len();
        assert_eq!(points as u64, 8 - SKEW_S_MAX);
    }
}
