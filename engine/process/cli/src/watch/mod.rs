//! `curia watch`: waits for changes with blocking queries and passes them to a handler.
//!
//! One thread queries, and queries again only after the handler has exited. Handlers therefore run one at
//! a time and always see the latest state, not every intermediate one.

pub(crate) mod handler;
pub(crate) mod plan;
pub(crate) mod source;

use std::{
    io,
    io::Write,
    process::{ExitCode, Stdio},
    sync::mpsc::{Receiver, Sender},
    thread,
};

use clap::{ArgAction, Args};
use signal_hook::consts::SIGTERM;

use self::{
    plan::{Answer, Mark, Plan},
    source::Source,
};
use crate::{
    client::{Client, flags::ClientFlags},
    error::CliError,
    format::output::note,
    process::{
        child,
        child::{Child, Event},
    },
};

/// Watches for changes and runs a command when they occur.
///
///   curia watch -type=key -key=app/colour 'cat > colour.json'
///   curia watch -type=keyprefix -prefix=app/ ./reload.sh
///   curia watch -type=service -service=web -passingonly=true -shell=false ./balance --now
///   curia watch -type=nodes                   # prints the nodes once and exits
///
/// Types and their flags: key (-key), keyprefix (-prefix), services, nodes, service (-service,
/// -tag, -passingonly), checks (-service or -state), event (-name), agent_service (-service, with a
/// service ID).
///
/// The command receives the current state as JSON on standard input, once at the start and again
/// after every change. A missing item is null. CONSUL_INDEX holds the index. Changes that occur
/// while the command runs are delivered together after it exits. CURIA_FILTERED is true if ACLs may
/// hide a part of the state: an empty list then does not mean that nothing exists. If the token may
/// read no key of a prefix, the query fails, and the command does not run.
///
/// If the server stops responding, the query is retried after 5s, 20s, 45s and so on, up to 3m.
///
/// Exit code: 0 when stopped by a signal, 1 on error or when the command fails, which ends the
/// watch.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct WatchFlags {
    /// Type of watch: key, keyprefix, services, nodes, service, checks, event or agent_service
    #[arg(
        long = "type",
        value_name = "TYPE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) kind: String,
    /// With -type=key: the key to watch
    #[arg(
        long,
        value_name = "KEY",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) key: String,
    /// With -type=keyprefix: the key prefix to watch
    #[arg(
        long,
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) prefix: String,
    /// With -type=service or checks: the service's name. With -type=agent_service: its ID
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) service: String,
    /// With -type=service: tag that the instances must have. Repeatable.
    #[arg(long, value_name = "TAG", action = ArgAction::Append)]
    pub(crate) tag: Vec<String>,
    /// With -type=service: includes only instances whose checks are passing (true or false)
    #[arg(long, value_name = "BOOL")]
    pub(crate) passingonly: Option<String>,
    /// With -type=checks: the state to watch (any, passing, warning or critical)
    #[arg(
        long,
        value_name = "STATE",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) state: String,
    /// With -type=event: the name of the event [default: all events]
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) name: String,
    /// Filter expression, for the types that query the catalog or health
    #[arg(
        long,
        value_name = "EXPRESSION",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) filter: String,
    /// Runs the command in a shell: $SHELL, or /bin/sh
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "true", hide_possible_values = true, value_name = "BOOL")]
    pub(crate) shell: bool,
    /// The command to run; without one, the current state is printed once
    #[arg(value_name = "COMMAND", allow_hyphen_values = true)]
    pub(crate) args: Vec<String>,
    /// Process ID of the server that started this watch; the definition is read from standard input
    #[arg(long, value_name = "PID", hide = true)]
    pub(crate) agent: Option<i32>,
    #[command(flatten)]
    pub(crate) client: ClientFlags,
}

/// Whether there is such a watch, and if not, why.
pub(crate) fn check(flags: &WatchFlags) -> Result<(), CliError> {
    Source::new(flags).map(drop)
}

/// Asks without end; each piece of news is told, and the next question waits for `wanted`. `first` was
/// answered before.
pub(crate) fn follow(
    source: &Source,
    client: &Client,
    first: Option<Answer>,
    sender: &Sender<Event<Answer>>,
    wanted: &Receiver<()>,
) {
    let mut plan = Plan::default();
    let mut next = first.map_or_else(|| source.ask(client, None), Ok);
    loop {
        match next {
            Ok(answer) => {
                let news = plan.answered(&answer);
                if news && (sender.send(Event::News(answer)).is_err() || wanted.recv().is_err()) {
                    return;
                }
            }
            Err(CliError(why)) => {
                let retry = plan.failed();
                note(format_args!(
                    "Watch errored: {why}; next try in {} s",
                    retry.as_secs()
                ));
                thread::sleep(retry);
            }
        }
        next = source.ask(client, plan.mark());
    }
}

/// Runs the handler; the exit code with which the watch ends, if it does.
pub(crate) fn handle(
    flags: &WatchFlags,
    answer: &Answer,
    events: &Sender<Event<Answer>>,
    news: &Receiver<Event<Answer>>,
) -> Result<Option<ExitCode>, CliError> {
    let mut command = child::command(&flags.args, flags.shell);
    if let Mark::Index(index) | Mark::Event(index) = answer.mark {
        command.env("CONSUL_INDEX", index.to_string());
    }
    command.env("CURIA_FILTERED", answer.may_be_filtered.to_string());
    command.stdin(Stdio::piped());
    if flags.agent.is_some() {
        // A server tells by it what the handler says from what the watch does.
        command.stderr(io::stdout());
    }
    let started = match flags.agent {
        None => Child::start(command, false, events.clone()),
        // As with Consul, whose handlers run to their end whatever becomes of the watch or the server.
        Some(_) => Child::start_to_outlive(command, events.clone()),
    };
    let mut child =
        started.map_err(|error| CliError(format!("Error executing handler: {error}")))?;
    if let Some(mut input) = child.take_stdin() {
        let text = format!("{}\n", answer.text);
        // On a thread of its own: a handler may leave its input unread, and still be signalled.
        thread::spawn(move || input.write_all(text.as_bytes()));
    }
    let mut stopping = false;
    loop {
        match news.recv().unwrap_or(Event::Signal(SIGTERM)) {
            Event::ChildEnded => break,
            Event::Signal(signal) => {
                stopping |= child::ends(signal);
                if flags.agent.is_none() {
                    let _ = child.signal(signal);
                }
            }
            Event::News(_) => {}
        }
    }
    match child.reap() {
        _ if stopping => Ok(Some(ExitCode::SUCCESS)),
        Ok(status) if status.success() => Ok(None),
        Ok(status) => {
            let status = child::describe_exit(status);
            Err(CliError(format!("Error executing handler: {status}")))
        }
        Err(error) => Err(CliError(format!("Error executing handler: {error}"))),
    }
}
