//! `GET /v1/agent/monitor`: streams the server's log.
//!
//! The stream has every new line at `?loglevel=` (default `info`) or a more severe level, even if the
//! server's own log level is less verbose. With `?logjson` each line is a JSON object. Lines that a client
//! reads too slowly are dropped and counted (see [`curia_runtime::monitor`]): logging never waits for a
//! client. When the server stops, the last lines are sent and the response ends cleanly.

use curia_gateway::dynamic::DynGateway;
use curia_http::support::{Call, Demand, EventsBody, HttpError, Lifeline, Outcome, Reply};
use curia_runtime::monitor::{Form, Monitor, parse_level};
use futures_lite::stream;
use log::LevelFilter;

/// The state of a log stream.
struct Lines {
    monitor: Monitor,
    lifeline: Lifeline<DynGateway>,
}

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    let level = match call.params.get("loglevel") {
        None | Some("") => LevelFilter::Info,
        Some(text) => {
            parse_level(text).ok_or_else(|| HttpError::bad(format!("Unknown log level: {text}")))?
        }
    };
    let form = match call.params.get("logjson") {
        Some(_) => Form::Json,
        None => Form::Text,
    };
    call.acquire_for(Demand::Watch)?;
    let monitor = Monitor::new(level, form)
        .map_err(|error| HttpError::internal(format!("cannot stream the log: {error}")))?;
    let lines = Lines {
        monitor,
        lifeline: call.lifeline(),
    };
    let body = stream::unfold(lines, |mut lines| async {
        let piece = match lines.lifeline.until(lines.monitor.next()).await {
            Some(piece) => piece,
            None if lines.lifeline.stopping.has_begun() => {
                Some(lines.monitor.take()).filter(|rest| !rest.is_empty())?
            }
            None => return None,
        };
        Some((Ok(piece), lines))
    });
    let kind = match form {
        Form::Text => "text/plain; charset=utf-8",
        Form::Json => "application/json",
    };
    Ok(Reply::events(EventsBody::of(body), kind))
}
