//! Reads the server-sent events of a watch.

use std::{
    io::{BufRead, BufReader},
    time::Duration,
};

use ureq::BodyReader;

use super::{Begun, Client, Reply};
use crate::error::CliError;

/// A server sends an event at least every 10 s, so a stream that is silent for this long has lost it. With several
/// agents, it is left earlier.
const SILENCE_MAX: Duration = Duration::from_secs(25);
/// The most that is read from the stream at once.
const BUFFER_BYTES: usize = 64 * 1024;

/// The response to a request for a watch.
pub(crate) enum Opened {
    Events(Events),
    /// A stream that does not mark the last change of a transaction, or no stream at all.
    Unmarked,
    Refused(Reply),
}

/// One event.
#[derive(Default)]
pub(crate) struct Event {
    pub(crate) name: String,
    /// A JSON object.
    pub(crate) data: String,
    pub(crate) id: Option<String>,
}

/// The whole events of a stream, until it ends or breaks off.
pub(crate) struct Events {
    body: BufReader<BodyReader<'static>>,
    /// Whether ACLs may hide keys from it.
    pub(crate) may_be_filtered: bool,
}

impl Client {
    /// Starts a watch, after the event `last_id` unless that is empty.
    pub(crate) fn events(
        &self,
        path: &str,
        query: &[String],
        last_id: &str,
    ) -> Result<Opened, CliError> {
        let target = self.target(path, query);
        let last_id = last_id.to_owned();
        let begun = self.send_read(path, self.timeout, move |one| {
            one.get_as_owner_if_asked(&target, |request| {
                let request = request.header("Last-Event-ID", &last_id).config();
                let request = request.timeout_recv_response(Some(one.timeout));
                request.timeout_per_read(Some(SILENCE_MAX)).build().call()
            })
        });
        let response = match self.supervised(path, begun?) {
            Begun::Open(_, response) => response,
            Begun::Whole(reply) => return Ok(Opened::Refused(reply)),
        };
        if !response.headers().contains_key("X-Curia-Marks-Last") {
            return Ok(Opened::Unmarked);
        }
        self.warn_if_outdated(response.headers());
        Ok(Opened::Events(Events {
            may_be_filtered: self.may_be_filtered(response.headers()),
            body: BufReader::with_capacity(BUFFER_BYTES, response.into_body().into_reader()),
        }))
    }
}

impl Events {
    /// Whether the next event has arrived, so that reading it cannot wait.
    pub(crate) fn is_ready(&self) -> bool {
        self.body.buffer().windows(2).any(|pair| pair == b"\n\n")
    }
}

impl Iterator for Events {
    type Item = Event;

    fn next(&mut self) -> Option<Event> {
        let mut event = Event::default();
        loop {
            let mut line = String::new();
            self.body.read_line(&mut line).ok()?;
            let Some((field, value)) = line.strip_suffix('\n')?.split_once(':') else {
                return Some(event);
            };
            let value = value.trim_start().to_owned();
            match field {
                "event" => event.name = value,
                "data" => event.data = value,
                "id" => event.id = Some(value),
                _ => {}
            }
        }
    }
}
