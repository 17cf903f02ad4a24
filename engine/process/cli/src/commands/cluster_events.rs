//! `curia operator events`: lists the cluster's recent events.

use clap::Args;
use curia_runtime::monitor::line::escape_controls;
use serde::Deserialize;

use crate::{
    client::{Client, flags::ClientFlags},
    error::{CliError, Context},
    format::{
        arguments::reject_arguments,
        output::{Format, columns, indented, note, say},
    },
};

/// Lists the cluster's recent events, newest first.
///
///   curia operator events
///   curia operator events -format=json
///
/// These are elections, joins and departures, failed nodes, restores, raises of the feature level,
/// refused writes and recursive deletes. Each server keeps the events that it has recorded.
/// No leader is needed.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct EventsFlags {
    #[command(flatten)]
    format: Format,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listing {
    events: Vec<Event>,
    unreachable: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    time: String,
    first_time: String,
    count: u64,
    kind: String,
    server: String,
    message: String,
}

pub(crate) fn run(flags: &EventsFlags) -> Result<(), CliError> {
    reject_arguments(&flags.args)?;
    let is_json = flags.format.json()?;
    let getting = "Error getting events";
    let body = Client::new(&flags.client)?
        .list("/v1/operator/events", &[])
        .and_then(|reply| reply.success())
        .context(getting)?;
    let listing: Listing = serde_json::from_slice(&body)
        .context("unexpected response from the server")
        .context(getting)?;
    note(
        "Each server keeps only its newest events of each kind. Those of removed servers are gone.",
    );
    if !listing.unreachable.is_empty() {
        let names = escape_controls(&listing.unreachable.join(", "));
        note(format_args!(
            "Warning: the events of these servers are missing, because they did not answer: {names}"
        ));
    }
    match is_json {
        true => say(indented(&String::from_utf8_lossy(&body), "    ")),
        false => say(table(&listing.events).trim_end()),
    }
}

/// A time in UTC without its fraction of a second.
pub(super) fn in_seconds(time: &str) -> String {
    match time.split_once('.') {
        Some((seconds, _)) => format!("{seconds}Z"),
        None => time.to_owned(),
    }
}

fn table(events: &[Event]) -> String {
    let mut rows = vec![
        ["Time", "Kind", "Server", "Message"]
            .map(String::from)
            .to_vec(),
    ];
    rows.extend(events.iter().map(|event| {
        let message = match event.count {
            1 => event.message.clone(),
            count => format!(
                "{} ({count} times since {})",
                event.message,
                in_seconds(&event.first_time)
            ),
        };
        let cells = [
            &in_seconds(&event.time),
            &event.kind,
            &event.server,
            &message,
        ];
        cells.map(|cell| escape_controls(cell)).to_vec()
    }));
    columns(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_shown_and_control_characters_escaped() {
        let events: Vec<Event> = serde_json::from_str(
            r#"[{"Time":"2026-01-02T03:04:05.6Z","FirstTime":"2026-01-02T03:00:00Z","Count":3,"Kind":"join",
                 "Server":"s1","Message":"Client agent a\u001b joined"}]"#,
        )
        .unwrap();
        assert_eq!(
            table(&events),
            "Time                  Kind  Server  Message\n\
             2026-01-02T03:04:05Z  join  s1      Client agent a\\x1b joined (3 times since 2026-01-02T03:00:00Z)\n"
        );
    }
}
