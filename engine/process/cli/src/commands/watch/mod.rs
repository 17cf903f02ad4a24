//! `curia watch`: runs a watch that is given by flags or by a server configuration.

pub(crate) mod configured;

use std::{process::ExitCode, sync::mpsc, thread};

use crate::{
    client::Client,
    error::{CliError, Context},
    format::output::{indented, say},
    process::{child, child::Event},
    watch::{WatchFlags, follow, handle, source::Source},
};

pub(crate) fn run(flags: &WatchFlags) -> Result<ExitCode, CliError> {
    if let Some(server) = flags.agent {
        return configured::run(server, &flags.client.http_addr);
    }
    let source = Source::new(flags)?;
    let client = Client::new(&flags.client)?;
    // The first query runs at once, so that a wrong address is reported.
    let first = source
        .ask(&client, None)
        .context("Error querying Consul agent")?;
    if flags.args.is_empty() {
        say(indented(&first.text, "    "))?;
        return Ok(ExitCode::SUCCESS);
    }
    let (events, news) = mpsc::channel();
    child::take_signals(events.clone())?;
    let (ask_again, wanted) = mpsc::channel();
    let sender = events.clone();
    thread::spawn(move || follow(&source, &client, Some(first), &sender, &wanted));
    loop {
        match news.recv() {
            Ok(Event::News(answer)) => {
                if let Some(ended) = handle(flags, &answer, &events, &news)? {
                    return Ok(ended);
                }
                let _ = ask_again.send(());
            }
            Ok(Event::Signal(signal)) if child::ends(signal) => return Ok(ExitCode::SUCCESS),
            Ok(_) => {}
            Err(_) => return Ok(ExitCode::FAILURE),
        }
    }
}
