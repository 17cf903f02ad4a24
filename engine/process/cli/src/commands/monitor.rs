//! `curia monitor`: streams a server's log.
//!
//! As in Consul, the exit code is 0 after a signal and 1 when the server closes the stream.

use std::{
    io::{BufRead, BufReader, Read},
    process::ExitCode,
    sync::{mpsc, mpsc::Sender},
    thread,
};

use clap::Args;

use crate::{
    client::{Client, flags::ClientFlags, pair},
    error::{CliError, Context},
    format::{
        arguments::reject_arguments,
        output::{say, write_out},
    },
    process::{child, child::Event},
};

/// Streams the log messages of a running agent.
///
///   curia monitor
///   curia monitor -log-level=debug
///   curia monitor -log-json | jq
///
/// The level may be more verbose than the agent's own log level. If the output is read too slowly,
/// lines are dropped and their number is reported.
///
/// Exit code: 0 when stopped by a signal, 1 on error or when the agent closes the stream.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct MonitorFlags {
    /// Most verbose level to show: trace, debug, info, warn or err
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log_level: String,
    /// Prints one JSON object per line
    #[arg(long)]
    log_json: bool,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

const ENDED: &str = "\nRemote side ended the monitor! This usually means that the\n\
                     remote side has exited or crashed.";

pub(crate) fn run(flags: &MonitorFlags) -> Result<ExitCode, CliError> {
    reject_arguments(&flags.args)?;
    let mut query = vec![pair("loglevel", &flags.log_level)];
    if flags.log_json {
        query.push("logjson".into());
    }
    let (events, news) = mpsc::channel();
    child::take_signals(events.clone())?;
    let lines = Client::new(&flags.client)?
        .stream("/v1/agent/monitor", &query)
        .context("Error starting monitor")?;
    thread::spawn(move || read(lines, &events));
    loop {
        match news.recv() {
            Ok(Event::News(Some(line))) => write_out(&line)?,
            Ok(Event::Signal(signal)) if child::ends(signal) => return Ok(ExitCode::SUCCESS),
            Ok(Event::News(None)) | Err(_) => {
                say(ENDED)?;
                return Ok(ExitCode::FAILURE);
            }
            Ok(_) => {}
        }
    }
}

/// Sends each line, and `None` at the end, however it comes.
fn read(lines: impl Read, sender: &Sender<Event<Option<Vec<u8>>>>) {
    let mut lines = BufReader::new(lines);
    loop {
        let mut line = Vec::new();
        let read = lines.read_until(b'\n', &mut line);
        let over = line.is_empty() || read.is_err();
        let news = (!over).then_some(line);
        if sender.send(Event::News(news)).is_err() || over {
            return;
        }
    }
}
