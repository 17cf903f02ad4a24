//! `/v1/operator/autopilot/…`: autopilot's configuration, health and state.
//!
//! The cluster stores the configuration. Until it is first changed, the values come from the configuration
//! file of the server that receives the request.

pub(crate) mod health;
pub(crate) mod state;

use curia_fsm::{autopilot::AutopilotRequest, records::RecordOp};
use curia_http::support::{Call, Content, HttpError, Outcome, ReadOptions, Reply, decode};
use curia_query::RecordQuery;
use curia_state::records::AutopilotConfig;
use curia_syntax::{
    durations::{parse_duration, print_duration},
    go_compat::{duration_error, parse_uint},
};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) async fn get_or_set(call: &mut Call<'_>) -> Outcome {
    match call.parts.method {
        Method::PUT => configure(call).await,
        _ => configuration(call).await,
    }
}

async fn held(call: &mut Call<'_>) -> Result<AutopilotConfig, HttpError> {
    let asked = ReadOptions::parse(&call.params)?.at_once();
    let (_, document) = call.ask(asked, RecordQuery::Autopilot).await?;
    let held: Option<AutopilotConfig> = serde_json::from_slice(&document)
        .map_err(|error| HttpError::internal(format!("internal error: {error}")))?;
    Ok(held.unwrap_or_else(|| call.context.info.autopilot.config()))
}

async fn configuration(call: &mut Call<'_>) -> Outcome {
    let config = held(call).await?;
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

/// The body of an update. Omitted fields get Consul's defaults.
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

async fn configure(call: &mut Call<'_>) -> Outcome {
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

#[cfg(test)]
mod tests {
    use super::*;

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
