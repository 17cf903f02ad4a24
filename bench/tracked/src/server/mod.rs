//! Benchmarks that count the instructions of a real server, with ACLs, from a request's arrival to its reply.
//!
//! They cover what the sans-io benchmarks leave out: HTTP, authorization, native dispatch, routing and the event loop.

mod clients;
mod process;

use clients::{HttpClient, NativeClient};
use process::ProfiledServer;

/// A name, and the function that returns the instructions per request. It gets that name.
pub type ServerBenchmark = (&'static str, fn(&str) -> Result<f64, String>);

/// The benchmarks of a real server.
pub const ALL: &[ServerBenchmark] = &[
    ("server/http-get", |name| http(name, Operation::Get)),
    ("server/http-put", |name| http(name, Operation::Put)),
    ("server/native-get", |name| {
        native(name, Operation::Get, 1, "")
    }),
    ("server/native-put", |name| {
        native(name, Operation::Put, 1, "")
    }),
    ("server/native-put-8", |name| {
        native(name, Operation::Put, 8, "")
    }),
    ("server/native-put-audit", |name| {
        native(name, Operation::Put, 1, AUDIT)
    }),
];

/// The audit log as `curia cluster` sets it.
const AUDIT: &str =
    "audit { enabled = true, writes_only = true, omit_renewals = true, omit_starts = true }";

/// The keys in use, and the native requests that arrive together.
const KEYS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Get,
    Put,
}

/// A key of 64 bytes. Each has its own first segment, so the keys are spread over the shards.
fn key(number: usize) -> String {
    format!("{:08}/{:055}", number % KEYS, 0)
}

/// A value of 256 bytes. A put of a key's current value would change nothing.
fn value(number: usize) -> String {
    format!("{number:0256}")
}

/// One request at a time, on one connection.
fn http(name: &str, operation: Operation) -> Result<f64, String> {
    let mut server = ProfiledServer::start(name, 1, "")?;
    let mut client = HttpClient::with_new_token(&mut server)?;
    let mut send = |operation: Operation, number: usize| {
        let path = format!("/v1/kv/{}", key(number));
        match operation {
            Operation::Get => client.request("GET", &path, ""),
            Operation::Put => client.request("PUT", &path, &value(number)),
        }
    };
    for number in 0..KEYS {
        send(Operation::Put, number)?;
    }
    server.count(|sample| send(operation, KEYS + sample).map(drop))
}

/// [`KEYS`] requests at a time, on a connection that was upgraded from HTTP.
fn native(name: &str, operation: Operation, shards: u16, settings: &str) -> Result<f64, String> {
    let mut server = ProfiledServer::start(name, shards, settings)?;
    let mut client = NativeClient::upgrade(HttpClient::with_new_token(&mut server)?, shards)?;
    server.retry(|| client.burst(Operation::Put, 0))?;
    let instructions = server.count(|sample| client.burst(operation, sample + 1))?;
    Ok(instructions / KEYS as f64)
}
