//! `curia operator autopilot state` and `may-stop`: the leader's view of the servers.

use std::process::ExitCode;

use clap::Args;
use curia_syntax::go_compat::quote;
use serde::Deserialize;
use serde_json::Value;

use crate::{
    client::{Client, flags::ClientFlags, pair},
    error::{CliError, Context},
    format::{
        arguments::{only, reject_arguments},
        output::{Format, indented, say},
    },
};

/// Exit code of `may-stop` for a server that the quorum needs.
const NOT_SAFE: u8 = 2;

/// Consul's labels, each with its field of the document.
type Labels = &'static [(&'static str, &'static str)];

const CLUSTER: Labels = &[
    ("Healthy", "Healthy"),
    ("Failure Tolerance", "FailureTolerance"),
    ("Optimistic Failure Tolerance", "OptimisticFailureTolerance"),
    ("Feature Level", "FeatureLevel"),
    ("Leader", "Leader"),
    ("Voters", "Voters"),
    ("Read Replicas", "ReadReplicas"),
];

const ZONE: Labels = &[
    ("Failure Tolerance", "FailureTolerance"),
    ("Voters", "Voters"),
    ("Servers", "Servers"),
];

const UPGRADE: Labels = &[
    ("Status", "Status"),
    ("Target Version", "TargetVersion"),
    ("Target Version Voters", "TargetVersionVoters"),
    ("Target Version Non-Voters", "TargetVersionNonVoters"),
    ("Target Version ReadReplicas", "TargetVersionReadReplicas"),
    ("Other Version Voters", "OtherVersionVoters"),
    ("Other Version Non-Voters", "OtherVersionNonVoters"),
    ("Other Version ReadReplicas", "OtherVersionReadReplicas"),
];

const SERVER: Labels = &[
    ("Name", "Name"),
    ("Address", "Address"),
    ("Version", "Version"),
    ("Curia Version", "CuriaVersion"),
    ("Feature Level", "FeatureLevel"),
    ("Status", "Status"),
    ("No Vote", "NoVoteReason"),
    ("Node Type", "NodeType"),
    ("Node Status", "NodeStatus"),
    ("Healthy", "Healthy"),
    ("Last Contact", "LastContact"),
    ("Last Term", "LastTerm"),
    ("Last Index", "LastIndex"),
    ("Redundancy Zone", "RedundancyZone"),
    ("Upgrade Version", "UpgradeVersion"),
    ("Read Replica", "ReadReplica"),
    ("Meta", "Meta"),
];

/// Prints the health and role of each server, the redundancy zones, and the progress of an upgrade.
///
///   curia operator autopilot state
///   curia operator autopilot state -format=json
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct State {
    #[command(flatten)]
    format: Format,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Checks whether a server can be stopped now without costing the cluster its quorum.
///
///   curia operator autopilot may-stop s2 && ssh s2 systemctl restart curia
///
/// A quorum of the other voters must be healthy and reach each other, and no expired certificate may
/// keep the server from returning. The answer reserves nothing, so ask about one server at a time.
///
/// Exit code: 0 if it is safe to stop the server, 2 if it is not, 1 on error.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct MayStop {
    /// Node name of the server
    #[arg(value_name = "NAME")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn state(flags: &State) -> Result<(), CliError> {
    reject_arguments(&flags.args)?;
    let as_json = flags.format.json()?;
    let state: Value = Client::new(&flags.client)?
        .get("/v1/operator/autopilot/state", &[])
        .and_then(|reply| reply.json())
        .context("Error querying Autopilot state")?;
    say(match as_json {
        true => indented(&state.to_string(), "    "),
        false => pretty(&state).join("\n"),
    })
}

/// The lines of Consul's `pretty` format.
fn pretty(state: &Value) -> Vec<String> {
    let mut lines = section(state, CLUSTER, "", 30);
    if let Some(zones) = state["RedundancyZones"].as_object() {
        lines.push("Redundancy Zones:".into());
        for (name, zone) in zones {
            lines.push(format!("   {name}:"));
            lines.extend(section(zone, ZONE, "      ", 19));
        }
    }
    if state["Upgrade"].is_object() {
        lines.push("Upgrade:".into());
        lines.extend(section(&state["Upgrade"], UPGRADE, "   ", 16));
    }
    lines.push("Servers:".into());
    for (id, server) in state["Servers"].as_object().into_iter().flatten() {
        lines.push(format!("   {id}"));
        lines.extend(section(server, SERVER, "      ", 17));
    }
    lines
}

/// The fields that `object` has. Values start `width` columns after `indent`; lists have one line per item.
fn section(object: &Value, labels: Labels, indent: &str, width: usize) -> Vec<String> {
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), String::from)
    };
    let mut lines = Vec::new();
    for (label, field) in labels {
        match &object[field] {
            Value::Null => {}
            Value::Bool(false) if *field == "ReadReplica" => {}
            Value::Array(items) => {
                lines.push(format!("{indent}{label}:"));
                lines.extend(
                    items
                        .iter()
                        .map(|item| format!("{indent}   {}", text(item))),
                );
            }
            Value::Object(pairs) => {
                lines.extend((!pairs.is_empty()).then(|| format!("{indent}{label}")));
                for (key, value) in pairs {
                    lines.push(format!(
                        "{indent}   {}: {}",
                        quote(key),
                        quote(&text(value))
                    ));
                }
            }
            value => lines.push(format!(
                "{indent}{:width$}{}",
                format!("{label}:"),
                text(value)
            )),
        }
    }
    lines
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Verdict {
    node: String,
    safe: bool,
    reason: String,
}

pub(super) fn may_stop(flags: &MayStop) -> Result<ExitCode, CliError> {
    let name = only(&flags.args, "NAME")?;
    let Verdict { node, safe, reason } = Client::new(&flags.client)?
        .get("/v1/operator/autopilot/may-stop", &[pair("node", name)])
        .and_then(|reply| match reply.status {
            // An overloaded server also answers 429, but without a verdict.
            429 => serde_json::from_slice(&reply.body).map_err(|_| reply.refusal()),
            _ => reply.json(),
        })
        .context(format_args!("Error checking server {}", quote(name)))?;
    let (verdict, code) = match safe {
        true => ("Safe", ExitCode::SUCCESS),
        false => ("Not safe", ExitCode::from(NOT_SAFE)),
    };
    say(format!("{verdict} to stop {node}: {reason}"))?;
    Ok(code)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_state_has_consuls_layout() {
        let state = json!({
            "Healthy": false, "Leader": "n1", "Voters": ["n1"],
            "RedundancyZones": {"a": {"FailureTolerance": 0, "Voters": ["n1"]}},
            "Upgrade": {"Status": "idle"},
            "Servers": {"n1": {"Name": "s1", "ReadReplica": false, "Meta": {"zone": "a"}}},
        });
        let expected = [
            "Healthy:                      false",
            "Leader:                       n1",
            "Voters:",
            "   n1",
            "Redundancy Zones:",
            "   a:",
            "      Failure Tolerance: 0",
            "      Voters:",
            "         n1",
            "Upgrade:",
            "   Status:         idle",
            "Servers:",
            "   n1",
            "      Name:            s1",
            "      Meta",
            "         \"zone\": \"a\"",
        ];
        assert_eq!(pretty(&state), expected);
    }
}
