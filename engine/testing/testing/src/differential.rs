//! Compares the two ways in which the server speaks HTTP/1: its own loop for plain requests, and hyper.
//!
//! Behind client agents, it compares the two ways in which a request for a key crosses a link.

use std::{
    io::{Read, Write},
    net::Shutdown,
};

use curia_config::http_limits::HttpLimits;

use crate::{Client, Server, State, eventually};

/// A server as it is shipped, and one that leaves all requests to hyper.
pub struct Pair([Server; 2]);

/// What a connection's input has caused.
#[derive(Debug, PartialEq)]
struct Outcome {
    responses: String,
    rows: String,
}

impl Pair {
    pub fn start() -> Self {
        let start =
            |only| Server::with(HttpLimits::default(), |state| state.uses_only_hyper = only);
        Self([false, true].map(start))
    }

    /// Servers with these limits, which get all input from their client agents. The second takes only HTTP on its link.
    pub fn behind_client_agents(limits: HttpLimits, set_up: impl Fn(&mut State)) -> Self {
        let pair = Self([false, true].map(|only| {
            Server::with(limits, |state| {
                set_up(state);
                (state.uses_only_hyper, state.has_client_agent) = (only, true);
            })
        }));
        eventually("the compact stream is open", || {
            connect(&pair.0[0]).get("/v1/kv/a");
            pair.kv_commands()[0] > 0.0
        });
        pair
    }

    /// How many requests each server has got as commands or queries.
    pub fn kv_commands(&self) -> [f64; 2] {
        (self.0.each_ref()).map(|server| server.metric("curia.http.kv_commands"))
    }

    /// How many gets of the last comparison each server has answered without a task.
    pub fn gets_here(&self) -> [usize; 2] {
        self.0.each_ref().map(|server| server.state().gets_here)
    }

    /// Sends `input` to both servers, each with an empty store, and returns their responses with ASCII escapes.
    ///
    /// Some responses differ by themselves, such as random ids. So a difference counts only if it recurs unchanged.
    ///
    /// # Panics
    /// If the responses or the stored keys differ.
    pub fn compare(&self, input: &[u8]) -> Option<String> {
        let run = || {
            self.0
                .each_ref()
                .map(|server| outcome(server, |_| {}, input))
        };
        let first = run();
        let [shipped, hyper] = &first;
        if shipped == hyper {
            return Some(shipped.responses.clone());
        }
        if (0..5).all(|_| run() == first) {
            assert_eq!(shipped, hyper, "input: {}", input.escape_ascii());
        }
        None
    }

    /// As [`compare`](Self::compare) from the state that `set_up` makes, for responses that never differ by themselves.
    /// The writes and reads that reach the gateway must be the same too.
    pub fn compare_from(&self, set_up: impl Fn(&mut State), input: &[u8]) -> String {
        let [shipped, other] = self.0.each_ref().map(|server| {
            let (outcome, state) = (outcome(server, &set_up, input), server.state());
            (outcome, state.writes, state.reads.clone())
        });
        assert_eq!(shipped, other, "input: {}", input.escape_ascii());
        shipped.0.responses
    }
}

fn connect(server: &Server) -> Client {
    Client::connect(server.agent_address.unwrap_or(server.address))
}

fn outcome(server: &Server, set_up: impl Fn(&mut State), input: &[u8]) -> Outcome {
    *server.state() = State::default();
    set_up(&mut server.state());
    let mut stream = connect(server).stream;
    stream.write_all(input).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut output = Vec::new();
    stream.read_to_end(&mut output).unwrap();
    Outcome {
        responses: normalised(&output.escape_ascii().to_string()),
        rows: format!("{:?}", server.state().rows),
    }
}

/// The responses with their headers sorted, and without the value of `Date`.
fn normalised(mut rest: &str) -> String {
    let mut out = String::new();
    while let Some((before, head)) = rest.split_once("HTTP/1.")
        && let Some((head, after)) = head.split_once(r"\r\n\r\n")
    {
        let undated = |line| match str::starts_with(line, "Date: ") {
            true => "Date",
            false => line,
        };
        let mut lines: Vec<_> = head.split(r"\r\n").map(undated).collect();
        lines[1..].sort_unstable();
        out += &format!("{before}HTTP/1.{}\n\n", lines.join("\n"));
        rest = after;
    }
    out + rest
}
