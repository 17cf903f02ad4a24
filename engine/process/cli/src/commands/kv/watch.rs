//! `curia kv watch`: prints each change of a key or a prefix, in whole transactions.

use std::{
    io::{self, Write},
    thread::sleep,
    time::Duration,
};

use clap::Args;
use serde::Deserialize;
use wire::WatchCursor;

use super::{fail, inspect::UNEXPECTED, key_of};
use crate::{
    client::{
        Client,
        events::{Event, Events, Opened},
        flags::ClientFlags,
        kv_path, warn_of_acls,
    },
    error::{CliError, Context},
    format::output::note,
};

/// Before a watch that has broken off is resumed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const STARTING: &str = "Error starting the watch";

/// Prints each change of a key or a prefix, as one JSON object on a line.
///
///   curia kv watch app/colour
///   curia kv watch -recurse -cursor="$(cat cursor)" app/
///
/// "Event" is "row" for each current key, then "synced", then "change". After "reset", discard
/// your copy: the rows follow again. A transaction is printed at once, and its last change has
/// "Last" and a "Cursor". "synced" has "Filtered" if ACLs may hide keys. Values are in Base64. The
/// watch resumes after an outage.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct KvWatch {
    /// Watches all keys that begin with KEY
    #[arg(long)]
    recurse: bool,
    /// Goes on after the line with this "Cursor", without the current keys
    #[arg(
        long,
        value_name = "CURSOR",
        default_value = "",
        hide_default_value = true
    )]
    cursor: String,
    /// Also prints how far the watch is, every 10 s without a change
    #[arg(long)]
    progress: bool,
    /// The key or prefix
    #[arg(value_name = "KEY")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// What the command itself needs of an event's data.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Marks {
    last: bool,
    known_leader: Option<bool>,
}

/// How a stream has ended.
enum End {
    Reset,
    Broken,
    /// Nobody reads the output any more.
    Unread,
}

pub(super) fn run(flags: &KvWatch) -> Result<(), CliError> {
    let key = checked_key(flags)?;
    let mut query = vec!["watch".to_owned()];
    query.extend((!flags.recurse).then(|| "exact".to_owned()));
    let client = Client::new(&flags.client)?;
    let mut printer = Printer {
        cursor: flags.cursor.clone(),
        shows_progress: flags.progress,
        is_of_prefix: flags.recurse,
        has_rows: false,
        has_warned: false,
    };
    let mut has_started = false;
    loop {
        let trouble = match client.events(&kv_path(&key), &query, &printer.cursor) {
            Ok(Opened::Events(events)) => {
                has_started = true;
                match printer.print(events, &client)? {
                    End::Reset => continue,
                    End::Broken => CliError("the stream has ended".into()),
                    End::Unread => return Ok(()),
                }
            }
            Ok(Opened::Unmarked) => {
                return fail(
                    "The server does not mark the ends of transactions: upgrade it, or use `curia watch`",
                );
            }
            Ok(Opened::Refused(reply)) if reply.status < 500 && reply.status != 429 => {
                return Err(reply.refusal()).context(STARTING);
            }
            Ok(Opened::Refused(reply)) if !has_started && reply.has_found_no_leader() => {
                return Err(
                    "the cluster has no leader; -stale starts from the state of one server",
                )
                .context(STARTING);
            }
            Ok(Opened::Refused(reply)) => reply.refusal(),
            Err(error) => error,
        };
        if !has_started {
            return Err(trouble).context(STARTING);
        }
        printer.warn(&trouble.0);
        sleep(RETRY_PAUSE);
    }
}

fn checked_key(flags: &KvWatch) -> Result<String, CliError> {
    if let n @ 2.. = flags.args.len() {
        return fail(format!(
            "Too many arguments (expected 1, got {n}); flags come before KEY"
        ));
    }
    if !flags.cursor.is_empty()
        && let Err(why) = flags.cursor.parse::<WatchCursor>()
    {
        return fail(format!("-cursor: {why}"));
    }
    let key = key_of(&flags.args);
    if !flags.recurse && key.is_empty() {
        return fail("Missing KEY argument");
    }
    if !flags.recurse && key.ends_with('/') {
        note("Warning: only this one key is watched; add -recurse for the keys below it");
    }
    Ok(key)
}

struct Printer {
    /// After everything that was printed; empty if the watch must start over.
    cursor: String,
    shows_progress: bool,
    /// ACLs filter a prefix. They refuse a single key.
    is_of_prefix: bool,
    /// Whether rows were printed, and not yet their end.
    has_rows: bool,
    /// Whether the present outage was reported.
    has_warned: bool,
}

impl Printer {
    /// Prints the events of one stream. Changes are held back until the last of their transaction has come.
    fn print(&mut self, mut events: Events, client: &Client) -> Result<End, CliError> {
        let may_be_filtered = self.is_of_prefix && events.may_be_filtered;
        if may_be_filtered {
            warn_of_acls();
        }
        let mut end = End::Broken;
        let mut held = String::new();
        // Events that have arrived together are written together.
        let mut complete = String::new();
        loop {
            if !events.is_ready() && !write(&std::mem::take(&mut complete))? {
                return Ok(End::Unread);
            }
            let Some(mut event) = events.next() else {
                break;
            };
            let marks: Marks = serde_json::from_str(&event.data).context(UNEXPECTED)?;
            match marks.known_leader {
                Some(false) if client.moves_to_leader() => break,
                Some(false) => self.warn("the server has no leader"),
                _ => self.has_warned = false,
            }
            match &*event.name {
                "change" if !marks.last => {
                    held += &line(&event, "");
                    continue;
                }
                "progress" if !held.is_empty() => continue,
                "synced" if may_be_filtered => {
                    event.data = event.data.replacen('{', "{\"Filtered\":true,", 1);
                }
                "reset" => {
                    held.clear();
                    end = End::Reset;
                }
                _ => {}
            }
            self.has_rows = event.name == "row";
            self.cursor = event.id.clone().unwrap_or_default();
            if event.name != "progress" || self.shows_progress {
                held += &line(&event, &self.cursor);
            }
            complete += &held;
            held.clear();
        }
        if std::mem::take(&mut self.has_rows) {
            complete += "{\"Event\":\"reset\",\"Reason\":\"the stream has ended within the rows: start over\"}\n";
        }
        if !write(&complete)? {
            return Ok(End::Unread);
        }
        Ok(end)
    }

    fn warn(&mut self, cause: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            note(format_args!(
                "Warning: changes may be late, and the watch keeps trying: {cause}"
            ));
        }
    }
}

/// The event's data, with its name and the cursor if there is one.
fn line(event: &Event, cursor: &str) -> String {
    let members = event.data.strip_prefix('{');
    let members = members.and_then(|rest| rest.strip_suffix('}'));
    let line = format!(
        "{{\"Event\":\"{}\",{}",
        event.name,
        members.unwrap_or_default()
    );
    match cursor {
        "" => format!("{line}}}\n"),
        _ => format!("{line},\"Cursor\":\"{cursor}\"}}\n"),
    }
}

/// False if the output is a closed pipe, which ends a command that would otherwise run for ever.
fn write(text: &str) -> Result<bool, CliError> {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => fail(format!("cannot write the output: {error}")),
    }
}
