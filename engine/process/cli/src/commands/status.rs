//! `curia status`: the verdict on the cluster, with exit codes for monitoring.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use curia_membership::status::{ServerRow, Status, Verdict, bytes_text, ms_text};
use curia_runtime::monitor::line::escape_controls;
use wire::error_code::ErrorCode;

use crate::{
    client::{Client, flags::ClientFlags},
    error::{CliError, Context},
    format::{
        arguments::reject_arguments,
        output::{Format, columns, indented, say},
        shards::shard_ranges,
    },
    logging::print_error,
};

/// The wait for the agent. A client agent and its server may each hold the request for 7 s.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The position of the column that only a cluster with several shards has.
const SHARDS_COLUMN: usize = 2;

/// Shows whether the cluster is healthy, and each problem with its remedy.
///
///   curia status
///   curia status -format=json
///
/// It first says whether writes fail or are slow, and then names causes and risks: servers, disks,
/// memory, the network, clocks, certificates, backups and heavy clients. At a client agent it also
/// checks that agent. It needs operator:read, and no leader.
///
/// Exit code: 0 if healthy, 1 for a warning, 2 if critical, 3 if the status is unknown.
/// A recommendation for several shards does not change it.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct StatusFlags {
    #[command(flatten)]
    format: Format,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &StatusFlags) -> ExitCode {
    let verdict = show(flags).unwrap_or_else(|CliError(text)| {
        print_error(&text);
        Verdict::Unknown
    });
    ExitCode::from(match verdict {
        Verdict::Healthy => 0,
        Verdict::Warning => 1,
        Verdict::Critical => 2,
        Verdict::Unknown => 3,
    })
}

fn show(flags: &StatusFlags) -> Result<Verdict, CliError> {
    reject_arguments(&flags.args)?;
    let is_json = flags.format.json()?;
    print(Client::new(&flags.client)?, is_json)
}

/// Prints the status, and returns its verdict.
pub(super) fn print(client: Client, is_json: bool) -> Result<Verdict, CliError> {
    let getting = "Error getting the status";
    let body = fetch(&client.with_timeout(TIMEOUT)).context(getting)?;
    let status: Status = serde_json::from_slice(&body)
        .context("unexpected response from the server")
        .context(getting)?;
    match is_json {
        true => say(indented(&String::from_utf8_lossy(&body), "    "))?,
        false => say(text(&status).trim_end())?,
    }
    Ok(status.verdict)
}

fn fetch(client: &Client) -> Result<Vec<u8>, CliError> {
    let knows_no_leader = || {
        let leader = client
            .get("/v1/status/leader", &[])
            .and_then(|it| it.json::<String>());
        leader.is_ok_and(|address| address.is_empty())
    };
    let json = |status: Status| serde_json::to_vec(&status).expect("a status is plain data");
    let reply = client.get("/v1/operator/status", &[])?;
    match reply.status {
        500.. if reply.code() == Some(ErrorCode::NoServers) => {
            Ok(json(Status::without_servers(&reply.refusal().0)))
        }
        // A removed or outdated server cannot look up tokens.
        500.. if reply.code() == Some(ErrorCode::ServerRemoved) => {
            Ok(json(Status::at_removed_server("")))
        }
        500.. if reply.is_from_outdated_server => {
            Ok(json(Status::at_outdated_server("", &reply.refusal().0)))
        }
        // Nor can one that has restarted without a quorum.
        500.. if knows_no_leader() => Ok(json(Status::without_figures(&reply.refusal().0))),
        _ => reply.success(),
    }
}

fn text(status: &Status) -> String {
    let hears_quorum = status.quorum.is_some() && status.voters_responding >= status.quorum;
    let leader = match &*status.leader {
        "" if hears_quorum => "none",
        "" if status.problems.iter().any(|it| it.kind == "no-server") => "unknown",
        "" => "none known to the server that answers",
        name => name,
    };
    let mut lines = vec![
        format!("Status: {} ({})", status.verdict.name(), status.summary),
        format!("Leader: {leader}"),
    ];
    if let (Some(responding), Some(voters), Some(quorum)) =
        (status.voters_responding, status.voters, status.quorum)
    {
        let verb = if quorum == 1 { "is" } else { "are" };
        lines.push(format!(
            "Quorum: {responding} of {voters} voters respond, {quorum} {verb} needed"
        ));
    }
    if let Some(hold) = &status.hold {
        let (level, servers) = (hold.feature_level, hold.servers.join(", "));
        lines.push(format!("Hold:   feature level {level}, by {servers}"));
        lines.extend(hold.waiting.iter().map(|it| format!("  Waiting: {it}")));
    }
    for insecure in &status.insecure {
        let agents = insecure.agents.join(", ");
        lines.push(format!("Insecure: {}, at {agents}", insecure.setting));
    }
    if !status.problems.is_empty() || !status.recommendations.is_empty() {
        lines.push(String::new());
    }
    for problem in &status.problems {
        let head = format!(
            "{} {} {}",
            problem.severity.name(),
            problem.kind,
            problem.server
        );
        lines.push(format!("{}: {}", head.trim_end(), problem.message));
        lines.push(format!("  {}", problem.remedy));
    }
    for found in &status.recommendations {
        let head = format!("recommendation {} {}", found.kind, found.server);
        lines.push(format!("{}: {}", head.trim_end(), found.message));
        lines.push(format!("  {}", found.remedy));
    }
    let mut text: String = lines
        .iter()
        .map(|line| escape_controls(line) + "\n")
        .collect();
    if !status.servers.is_empty() {
        let heading = [
            "Server",
            "State",
            "Flush",
            "Round trip",
            "Data age",
            "Memory",
            "Disk free",
        ];
        let mut rows = vec![heading.map(String::from).to_vec()];
        if status.servers.iter().any(|row| row.shards_led.is_some()) {
            rows[0].insert(SHARDS_COLUMN, "Leads shards".to_owned());
        }
        rows.extend(status.servers.iter().map(row));
        text = text + "\n" + &columns(&rows);
    }
    text
}

fn row(server: &ServerRow) -> Vec<String> {
    let memory = server
        .state_bytes
        .map(|used| match server.state_capacity_bytes {
            Some(capacity @ 1..) => format!("{} %", used.saturating_mul(100) / capacity),
            _ => bytes_text(used),
        });
    let role = if server.voter { "" } else { " (non-voter)" };
    let state = match (&*server.state, server.shards_led.as_deref()) {
        ("follower", Some([_, ..])) => "shard-leader",
        (state, _) => state,
    };
    let cells = [
        Some(escape_controls(&server.name)),
        Some(escape_controls(state) + role),
        server.flush_ms.map(ms_text),
        server.round_trip_ms.map(ms_text),
        server.state_age_ms.map(|ms| ms_text(ms as f64)),
        memory,
        server.disk_free_bytes.map(bytes_text),
    ];
    let mut cells = Vec::from(cells.map(|cell| cell.unwrap_or_else(|| "unknown".to_owned())));
    if let Some(shards) = &server.shards_led {
        cells.insert(SHARDS_COLUMN, shard_ranges(shards));
    }
    cells
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_follower_of_shard_0_that_leads_other_shards_is_a_shard_leader() {
        let cells = |shards: &[u16]| {
            let server = json!({"Name": "s2", "Address": "", "Voter": true, "State": "follower",
                "Verdict": "healthy", "ShardsLed": shards});
            row(&serde_json::from_value(server).unwrap())
        };
        assert_eq!(cells(&[1, 3])[..3], ["s2", "shard-leader", "1,3"]);
        assert_eq!(cells(&[])[..3], ["s2", "follower", "-"]);
    }
}
