//! Benchmarks that count the instructions of real processes, from a request's arrival to the end of its work.
//!
//! They cover what the sans-io benchmarks leave out: HTTP, DNS, authorization, links, routing and the event loop. They use only
//! documented interfaces, so they can measure the executable of another release too.

mod clients;
mod fixture;
mod process;
mod state;
mod testbed;

use std::path::Path;

use clients::Operation::{Get, Put};
use fixture::{Fixture, Instructions};
use process::Counted;
use state::{key, registration, transaction, value};

/// A name without `server/`, and the function that measures.
type Benchmark = (&'static str, fn(&Fixture) -> Instructions);

/// Benchmarks that share a server, because a start under callgrind takes seconds.
struct Setup {
    flags: &'static [&'static str],
    has_mixed_state: bool,
    counted: Counted,
    benchmarks: &'static [Benchmark],
}

const SETUPS: &[Setup] = &[
    Setup {
        flags: &["-executors=1"],
        has_mixed_state: true,
        counted: Counted::FromMark,
        benchmarks: REQUESTS,
    },
    Setup {
        flags: &["-executors=1", "-shards=8"],
        has_mixed_state: false,
        counted: Counted::FromMark,
        benchmarks: &[("native-put-8", |server| server.native(Put))],
    },
    Setup {
        flags: &["-executors=1", AUDIT],
        has_mixed_state: false,
        counted: Counted::FromMark,
        benchmarks: &[("native-put-audit", Fixture::audited_put)],
    },
    Setup {
        flags: &[],
        has_mixed_state: false,
        counted: Counted::MainThread,
        benchmarks: &[
            ("shard-native-get", |server| {
                server.with_eight_executors()?.native(Get)
            }),
            ("shard-watched-put", |server| {
                server.with_eight_executors()?.watched_put()
            }),
        ],
    },
    Setup {
        flags: &["-executors=1", EARLY_SNAPSHOT],
        has_mixed_state: true,
        counted: Counted::FromMark,
        benchmarks: &[
            ("bulk-restart", Fixture::restart),
            ("bulk-save", Fixture::save),
            ("bulk-restore", Fixture::restore),
            ("bulk-import", Fixture::import),
        ],
    },
];

/// The audit log as `curia cluster` sets it.
const AUDIT: &str =
    "-hcl=audit { enabled = true, writes_only = true, omit_renewals = true, omit_starts = true }";
/// One Raft snapshot, after the mixed state is written.
const EARLY_SNAPSHOT: &str = "-hcl=raft_snapshot_threshold = 256, raft_snapshot_interval = \"1s\"";

const REQUESTS: &[Benchmark] = &[
    ("http-get", |server| server.http("Value", get)),
    ("http-put", |server| server.http("true", put)),
    ("native-get", |server| server.native(Get)),
    ("native-put", |server| server.native(Put)),
    ("http-list", |server| {
        server.http("folder-1/", |_| read("kv/folder-1/?recurse"))
    }),
    ("http-txn", |server| {
        let body = |call| transaction("txn", 0..4, call);
        server.http("txn/", |call| write("txn", body(call)))
    }),
    ("http-wake-up", Fixture::wake_up),
    ("http-renewal", |server| {
        let path = |call| format!("session/renew/{}", server.sessions[call]);
        server.http("TTL", |call| write(&path(call), String::new()))
    }),
    ("http-lock", |server| {
        let path = |call| format!("kv/locks/{call}?acquire={}", server.sessions[call]);
        server.http("true", |call| write(&path(call), value(call)))
    }),
    // No service is read twice, so no result is cached.
    ("http-health", |server| server.http("passing", health)),
    ("http-health-cached", |server| {
        server.http("passing", |_| health(0))
    }),
    ("http-services", |server| {
        server.http("service-0", |_| read("catalog/services"))
    }),
    ("dns", Fixture::dns),
    // As an agent reports it.
    ("http-check", |server| {
        let body = |call| registration(0, "service-0", &format!("probe {call}"));
        server.http("true", |call| write("catalog/register", body(call)))
    }),
    ("http-register", |server| {
        let body = |call| registration(call, "added", "");
        server.http("true", |call| write("catalog/register", body(call)))
    }),
    ("tls-handshake", Fixture::handshake),
    // Last, because the client agent stays.
    ("link-get", |server| server.link("Value", get)),
    ("link-put", |server| server.link("true", put)),
];

fn read(path: &str) -> (String, String) {
    (format!("GET /v1/{path}"), String::new())
}

fn write(path: &str, body: String) -> (String, String) {
    (format!("PUT /v1/{path}"), body)
}

fn get(call: usize) -> (String, String) {
    read(&format!("kv/{}", key(call)))
}

/// A put of a key's current value would change nothing.
fn put(call: usize) -> (String, String) {
    write(&format!("kv/{}", key(call)), value(call + 1))
}

fn health(service: usize) -> (String, String) {
    read(&format!("health/service/service-{service}?passing"))
}

/// The instructions of each benchmark with this prefix, for this executable or else the `curia` beside this program.
pub fn run(prefix: &str, curia: Option<&Path>) -> Result<Vec<(String, f64)>, String> {
    let mut figures = Vec::new();
    for setup in SETUPS {
        let mut running = None;
        for (name, benchmark) in setup.benchmarks {
            let name = format!("server/{name}");
            if !name.starts_with(prefix) {
                continue;
            }
            eprintln!("{name}");
            let failed = |error| format!("{name}: {error}");
            let fixture = match &mut running {
                Some(fixture) => fixture,
                None => running.insert(Fixture::new(setup, curia).map_err(failed)?),
            };
            fixture.name.clone_from(&name);
            let instructions = benchmark(fixture).map_err(failed)?;
            figures.push((name, instructions));
        }
    }
    Ok(figures)
}
