//! `/v1/operator/autopilot/…`: server health, and the configuration that defines it.
//!
//! The cluster stores the configuration. Until it is first changed, the values come from the configuration
//! file of the server that receives the request. Health is the leader's view of each server: its last contact
//! and how much of the log it has. Membership is fixed when the cluster bootstraps, so autopilot does not yet
//! promote or remove servers.

use std::time::Duration;

use curia_config::AutopilotOptions;
use curia_fsm::{autopilot::AutopilotRequest, records::RecordOp};
use curia_gateway::Gateway;
use curia_query::RecordQuery;
use curia_state::records::{
    AutopilotConfig,
    catalog::{CONSUL_VERSION, SILENCE_NS_MAX},
};
use curia_syntax::{
    durations::{parse_duration, print_duration},
    go_compat::{duration_error, parse_uint},
};
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use wire::{ClusterStatus, Member};

use crate::{
    error::HttpError,
    handler::call::{Call, Outcome, decode},
    request::reads::ReadOptions,
    response::reply::{Content, Reply},
};

pub(crate) async fn answer<G: Gateway>(call: Call<'_, G>, rest: &str) -> Outcome<G> {
    match (rest, &call.parts.method) {
        ("configuration", &Method::GET) => configuration(call).await,
        ("configuration", &Method::PUT) => configure(call).await,
        ("health", &Method::GET) => health(call).await,
        _ => call.unknown(),
    }
}

async fn held<G: Gateway>(call: &mut Call<'_, G>) -> Result<AutopilotConfig, HttpError> {
    let asked = ReadOptions::parse(&call.params)?.at_once();
    let (_, document) = call.ask(asked, RecordQuery::Autopilot).await?;
    let held: Option<AutopilotConfig> = serde_json::from_slice(&document)
        .map_err(|error| HttpError::internal(format!("internal error: {error}")))?;
    Ok(held.unwrap_or_else(|| of_file(&call.context.info.autopilot)))
}

fn of_file(options: &AutopilotOptions) -> AutopilotConfig {
    let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    AutopilotConfig {
        cleanup_dead_servers: options.cleanup_dead_servers,
        last_contact_threshold: nanos(options.last_contact_threshold),
        max_trailing_logs: options.max_trailing_logs,
        min_quorum: options.min_quorum.into(),
        server_stabilization_time: nanos(options.server_stabilization_time),
        ..AutopilotConfig::default()
    }
}

async fn configuration<G: Gateway>(mut call: Call<'_, G>) -> Outcome<G> {
    let config = held(&mut call).await?;
    let duration = |ns: u64| print_duration(i64::try_from(ns).unwrap_or(i64::MAX));
    let document = json!({
        "CleanupDeadServers": config.cleanup_dead_servers,
        "LastContactThreshold": duration(config.last_contact_threshold),
        "MaxTrailingLogs": config.max_trailing_logs,
        "MinQuorum": config.min_quorum,
        "ServerStabilizationTime": duration(config.server_stabilization_time),
        "RedundancyZoneTag": config.redundancy_zone_tag,
        "DisableUpgradeMigration": config.disable_upgrade_migration,
        "UpgradeVersionTag": config.upgrade_version_tag,
        "CreateIndex": config.create_index,
        "ModifyIndex": config.modify_index,
    });
    let document = call.styled(document.to_string().into());
    Ok(Reply::json(Content::Whole(document)))
}

/// What a client may say of it; what it leaves out is Consul's default.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Wanted {
    cleanupdeadservers: Option<bool>,
    lastcontactthreshold: Option<Value>,
    maxtrailinglogs: Option<u64>,
    minquorum: Option<u64>,
    serverstabilizationtime: Option<Value>,
    redundancyzonetag: String,
    disableupgrademigration: bool,
    upgradeversiontag: String,
}

impl Wanted {
    fn config(self) -> Result<AutopilotConfig, HttpError> {
        let default = AutopilotConfig::default();
        let duration = |name: &str, given: Option<Value>, default: u64| match given {
            None => Ok(default),
            Some(given) => duration_ns(&given).map_err(|why| {
                HttpError::bad(format!("Error parsing autopilot config: {name}: {why}"))
            }),
        };
        Ok(AutopilotConfig {
            cleanup_dead_servers: self
                .cleanupdeadservers
                .unwrap_or(default.cleanup_dead_servers),
            last_contact_threshold: duration(
                "LastContactThreshold",
                self.lastcontactthreshold,
                default.last_contact_threshold,
            )?,
            max_trailing_logs: self.maxtrailinglogs.unwrap_or(default.max_trailing_logs),
            min_quorum: self.minquorum.unwrap_or(default.min_quorum),
            server_stabilization_time: duration(
                "ServerStabilizationTime",
                self.serverstabilizationtime,
                default.server_stabilization_time,
            )?,
            redundancy_zone_tag: self.redundancyzonetag,
            disable_upgrade_migration: self.disableupgrademigration,
            upgrade_version_tag: self.upgradeversiontag,
            ..default
        })
    }
}

/// Reads the body of a new configuration.
pub(crate) fn wanted(body: &[u8]) -> Result<AutopilotConfig, HttpError> {
    decode::<Wanted>(body)?.config()
}

/// A duration as text, or as nanoseconds, which may be written as `2e8`.
fn duration_ns(given: &Value) -> Result<u64, String> {
    let ns = match given {
        Value::String(text) => parse_duration(text).ok_or_else(|| duration_error(text))?,
        other => other
            .as_i64()
            .or_else(|| other.as_f64().map(|ns| ns as i64))
            .ok_or_else(|| format!("{other} is not a duration"))?,
    };
    u64::try_from(ns).map_err(|_| format!("{} is negative", print_duration(ns)))
}

async fn configure<G: Gateway>(mut call: Call<'_, G>) -> Outcome<G> {
    let cas = call.params.cas.as_deref().map(parse_uint).transpose();
    let cas = cas.map_err(|error| HttpError::bad(format!("Error parsing cas value: {error}")))?;
    let config = AutopilotConfig {
        modify_index: cas.unwrap_or(0),
        ..wanted(&call.body().await?)?
    };
    let request = AutopilotRequest {
        cas: cas.is_some(),
        config,
    };
    let written = call.write(&RecordOp::Autopilot(request), "").await?;
    let style = call.context.style(call.params.pretty);
    Ok(Reply::written(written.ok, written.index.0, style))
}

/// One server, as the leader sees it.
#[derive(Debug)]
struct Seen<'s> {
    member: &'s Member,
    /// Since it last answered; `None` if it has not since this leader was elected.
    silent: Option<Duration>,
    last_index: u64,
    healthy: bool,
}

/// Consul's rule: in contact with the leader, at its term, and not far behind.
fn look<'s>(status: &'s ClusterStatus, config: &AutopilotConfig) -> Vec<Seen<'s>> {
    let members = status.members.iter();
    let seen = members.map(|member| {
        let peer = status
            .peers
            .iter()
            .find(|peer| peer.raft_id == member.raft_id);
        let (silent, last_index) = match peer {
            _ if member.leader => (Some(Duration::ZERO), status.last.0.0),
            Some(peer) => (peer.silent(), peer.last_index.0),
            None => (None, 0),
        };
        let threshold = Duration::from_nanos(config.last_contact_threshold);
        let healthy = silent.is_some_and(|silent| silent <= threshold)
            && last_index.saturating_add(config.max_trailing_logs) >= status.last.0.0;
        Seen {
            member,
            silent,
            last_index,
            healthy,
        }
    });
    seen.collect()
}

/// Whether all servers are well, and how many more may fail.
fn verdict(servers: &[Seen<'_>]) -> (bool, usize) {
    let voters = servers.iter().filter(|seen| seen.member.voter);
    let well = voters.clone().filter(|seen| seen.healthy).count();
    let quorum = voters.count() / 2 + 1;
    let healthy = servers.iter().all(|seen| seen.healthy);
    (healthy, well.saturating_sub(quorum))
}

/// The same of what the leader knows, for its gauges. `held`: the configuration, if somebody has changed it.
pub fn health_seen(
    status: &ClusterStatus,
    held: Option<&AutopilotConfig>,
    options: &AutopilotOptions,
) -> (bool, usize) {
    match held {
        Some(held) => verdict(&look(status, held)),
        None => verdict(&look(status, &of_file(options))),
    }
}

/// 429 while somebody is not well, as in Consul: monitors look at nothing else.
async fn health<G: Gateway>(mut call: Call<'_, G>) -> Outcome<G> {
    let config = held(&mut call).await?;
    // Only the leader knows.
    let status = call.context.status(Default::default()).await?;
    let servers = look(&status, &config);
    let (healthy, tolerance) = verdict(&servers);
    let silence_max = Duration::from_nanos(SILENCE_NS_MAX);
    let rows: Vec<Value> = servers
        .iter()
        .map(|seen| {
            let silent = seen.silent.unwrap_or(silence_max);
            let alive = silent < silence_max;
            json!({
                "ID": seen.member.node_id.to_string(),
                "Name": seen.member.name,
                "Address": seen.member.address,
                "SerfStatus": if alive { "alive" } else { "failed" },
                "Version": CONSUL_VERSION,
                "Leader": seen.member.leader,
                "LastContact": print_duration(silent.as_nanos() as i64),
                "LastTerm": if seen.silent.is_some() { status.term.0 } else { 0 },
                "LastIndex": seen.last_index,
                "Healthy": seen.healthy,
                "Voter": seen.member.voter,
                // Go's zero: nobody keeps since when.
                "StableSince": "0001-01-01T00:00:00Z",
            })
        })
        .collect();
    let document = json!({
        "Healthy": healthy,
        "FailureTolerance": tolerance,
        "Servers": rows,
    });
    let mut reply = Reply::json(Content::Whole(call.styled(document.to_string().into())));
    if !healthy {
        reply.status = StatusCode::TOO_MANY_REQUESTS;
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use wire::{Index, PeerStatus, ServerId, Term};

    use super::*;

    #[test]
    fn who_is_silent_or_behind_is_not_well() {
        let member = |id: u64| Member {
            raft_id: ServerId(id),
            node_id: wire::Uuid([id as u8; 16]),
            name: format!("s{id}"),
            address: format!("127.0.0.{id}:8300"),
            voter: true,
            leader: id == 1,
        };
        let peer = |id, silent_ms, last_index| PeerStatus {
            raft_id: ServerId(id),
            silent_ms,
            last_index: Index(last_index),
        };
        let status = ClusterStatus {
            members: (1..=5).map(member).collect(),
            last: (Index(1000), Term(3)),
            peers: vec![peer(2, 200, 750), peer(3, 201, 1000), peer(4, 0, 749)],
            ..ClusterStatus::default()
        };
        let seen = look(&status, &AutopilotConfig::default());
        let healthy: Vec<bool> = seen.iter().map(|seen| seen.healthy).collect();
        assert_eq!(healthy, [true, true, false, false, false]);
        let options = AutopilotOptions::default();
        assert_eq!(health_seen(&status, None, &options), (false, 0));
    }

    #[test]
    fn what_is_left_out_is_consuls_default() {
        let read =
            |text: &str| wanted(text.as_bytes()).map_err(|refusal| refusal.text.into_owned());
        let config = read(r#"{"lastContactThreshold": "1s", "MinQuorum": 3}"#).expect("fits");
        let expected = AutopilotConfig {
            last_contact_threshold: 1_000_000_000,
            min_quorum: 3,
            ..AutopilotConfig::default()
        };
        assert_eq!(config, expected);
        let text = r#"{"LastContactThreshold": 1e9, "MINQUORUM": 3, "MaxTrailingLogs": null}"#;
        assert_eq!(read(text), Ok(expected));
        for (given, why) in [
            ("\"x\"", "time: invalid duration \"x\""),
            ("\"-1s\"", "-1s is negative"),
            ("true", "true is not a duration"),
        ] {
            let text = format!("{{\"ServerStabilizationTime\": {given}}}");
            let why = format!("Error parsing autopilot config: ServerStabilizationTime: {why}");
            assert_eq!(read(&text).unwrap_err(), why);
        }
    }
}
