//! `curia-bench waiters`: measures the cost of blocked queries.
//!
//! Opens many blocking queries on the leader, over native connections and over HTTP (one connection
//! each), each on its own key that does not exist. Reads the leader's resident memory before and after,
//! and measures writes to other keys with and without the blocked queries, in rounds. The order
//! alternates from round to round, so that drift favours neither.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use clap::Args;
use serde::Serialize;
use wire::{
    Frame, FrameKind, Hello, Index, Query, QueryBody, ReadMode, RequestId, Role, ShardId, Wait,
    limits,
};

use crate::{
    Context, Result,
    harness::{
        cluster::curia,
        command::{Common, CuriaBinary, CuriaFlags, Progress, ShapeOptions},
        process::{descriptor_limit, resident_bytes},
        report::{
            spread::Spread,
            table::{Table, optional},
        },
    },
    measure::{
        load::{Consistency, Op, Outcome, Rung, Until, Unwatched},
        runner::{Runner, median, ratios},
        subject::{Protocol, Subject},
    },
};

/// How long the servers may take to park them all, or to see that all have gone.
const PARK_MAX: Duration = Duration::from_secs(120);
/// How long a client may take to connect.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// What is measured begins this long after the last of them was parked, or has gone.
const SETTLE: Duration = Duration::from_secs(2);
/// Descriptors that this process and the server need for everything but blocking queries.
const OTHER_DESCRIPTORS: usize = 500;

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    server: CuriaFlags,
    #[command(flatten)]
    shape: ShapeOptions,
    /// Servers.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// Blocking queries over native connections.
    #[arg(long, default_value_t = 100_000)]
    native: usize,
    /// Native connections that share them.
    #[arg(long, default_value_t = 100)]
    connections: usize,
    /// Blocking queries over HTTP, each on its own connection; capped by the file descriptor limit of this
    /// process and the server.
    #[arg(long, default_value_t = 19_500)]
    http: usize,
    /// Writes in flight.
    #[arg(long, default_value_t = 64)]
    in_flight: usize,
    /// Seconds for each measurement of writes.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Rounds; each measures writes with and without the blocking queries.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

#[derive(Serialize)]
struct Row {
    waiters: String,
    count: usize,
    bytes_each: Option<f64>,
    without_per_s: Option<f64>,
    with_per_s: Option<f64>,
    ratio: f64,
    /// With to without, of each round, in ascending order.
    ratios: Spread,
}

/// Clients that wait; gone when it is dropped.
struct Parked(Vec<TcpStream>);

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let site = options.common.site()?;
    let mut report = options.common.report("waiters", &site);
    let mut progress = Progress::new();
    let mut table = Table::new(
        format!(
            "blocking queries that wait on the leader of {} servers",
            options.servers
        ),
        &[
            "waiters",
            "number",
            "bytes each, resident",
            "writes per s without",
            "with them",
            "median ratio",
            "least",
            "greatest",
        ],
    );
    let descriptors = descriptor_limit();
    let http = options
        .http
        .min(descriptors.saturating_sub(OTHER_DESCRIPTORS));
    if http < options.http {
        report.note(format!(
            "{http} instead of {} waiters over HTTP: a process may have {descriptors} descriptors \
             here, and each waiter needs one.",
            options.http
        ));
    }
    let kinds = [(Protocol::Native, options.native), (Protocol::Http, http)];
    for (protocol, count) in kinds.into_iter().filter(|(_, count)| *count > 0) {
        // Servers of their own: memory that the first kind left behind is not the second's.
        let mut subject = Subject::start_with(
            options.curia.product()?,
            &options.server.flags,
            Protocol::Native,
            options.servers,
            options.shape.shape(),
            &site.place(),
        )?;
        subject.fill(&mut progress)?;
        let row = measure(options, &mut subject, protocol, count, &mut progress)?;
        table.row(cells(&row));
        report.raw(&row);
    }
    progress.clear();
    report.table(table);
    options.common.finish(&report)
}

fn measure(
    options: &Options,
    subject: &mut Subject,
    protocol: Protocol,
    count: usize,
    progress: &mut Progress,
) -> Result<Row> {
    let leader = subject.aim_at_leader()?;
    let rung = Rung {
        op: Op::Put,
        consistency: Consistency::Default,
        in_flight: options.in_flight,
        until: Until::Time(Duration::from_secs_f64(options.seconds)),
    };
    subject.warm_up(&rung, options.seconds)?;
    let pid = subject.cluster().pids()[leader];
    let mut bytes_each = None;
    let [without, with] = Runner::new(options.rounds.max(1)).run_array(|step| {
        progress.say(format!("{count} {}: {step}", protocol.name()));
        std::thread::sleep(SETTLE);
        if step.subject == 0 {
            return subject.drive(&rung, &mut Unwatched);
        }
        let before = resident_bytes(pid)?;
        let parked = park(options, subject, leader, protocol, count)?;
        std::thread::sleep(SETTLE);
        // Later rounds find the room that the first left behind.
        bytes_each.get_or_insert((resident_bytes(pid)? as f64 - before as f64) / count as f64);
        let outcome = subject.drive(&rung, &mut Unwatched)?;
        drop(parked);
        await_waiters(subject, leader, 0)?;
        Ok(outcome)
    })?;
    let rate = |outcome: &Outcome| Some(outcome.rate());
    let ratios = ratios(&with, &without, rate);
    Ok(Row {
        waiters: protocol.name().to_owned(),
        count,
        bytes_each,
        without_per_s: median(&without, rate),
        with_per_s: median(&with, rate),
        ratio: ratios.median().unwrap_or_default(),
        ratios,
    })
}

fn park(
    options: &Options,
    subject: &mut Subject,
    leader: usize,
    protocol: Protocol,
    count: usize,
) -> Result<Parked> {
    let node = &subject.cluster().nodes()[leader];
    let (native, http) = (node.at(curia::SERVER_PORT), node.at(curia::HTTP_PORT));
    let parked = match protocol {
        Protocol::Native => park_native(native, count, options.connections.max(1))?,
        Protocol::Http => park_http(http, count)?,
    };
    await_waiters(subject, leader, count)?;
    Ok(parked)
}

fn park_native(address: SocketAddr, count: usize, connections: usize) -> Result<Parked> {
    let mut streams = Vec::new();
    for connection in 0..connections {
        let mut stream = connect(address)?;
        let mut out = BytesMut::new();
        let hello = Hello {
            protocol: limits::PROTOCOL_VERSION,
            role: Role::Client,
            name: "curia-bench".into(),
            ..Hello::default()
        };
        push(FrameKind::Hello, 0, hello.encode(), &mut out);
        for number in (connection..count).step_by(connections) {
            let query = Query {
                mode: ReadMode::Default,
                min_index: Index(0),
                wait: Wait {
                    index: Index(limits::INDEX_MAX),
                    ms: limits::WAIT_MS_MAX,
                },
                body: QueryBody::KvGet {
                    key: key(number).into(),
                },
            };
            push(
                FrameKind::Query,
                number as u64 + 1,
                query.encode(),
                &mut out,
            );
        }
        stream
            .write_all(&out)
            .context(|| format!("{address}: asking"))?;
        streams.push(stream);
    }
    Ok(Parked(streams))
}

fn park_http(address: SocketAddr, count: usize) -> Result<Parked> {
    let mut streams = Vec::new();
    for number in 0..count {
        let mut stream = connect(address)?;
        let request = format!(
            "GET /v1/kv/{}?index={}&wait=10m HTTP/1.1\r\nHost: {address}\r\n\r\n",
            key(number),
            limits::INDEX_MAX
        );
        stream
            .write_all(request.as_bytes())
            .context(|| format!("{address}: asking"))?;
        streams.push(stream);
    }
    Ok(Parked(streams))
}

fn key(number: usize) -> String {
    format!("waiters/of/keys/that/do/not/exist/{number:08}")
}

fn push(kind: FrameKind, request: u64, payload: Bytes, out: &mut BytesMut) {
    let frame = Frame {
        kind,
        shard: ShardId(0),
        request: RequestId(request),
        flags: 0,
        payload,
        blob: Bytes::new(),
    };
    frame.encode(out);
}

fn connect(address: SocketAddr) -> Result<TcpStream> {
    TcpStream::connect_timeout(&address, CONNECT_MAX).context(|| {
        format!("{address}: connecting (the open file limit may be too low; see `ulimit -Hn`)")
    })
}

/// Waits until so many wait.
fn await_waiters(subject: &mut Subject, leader: usize, count: usize) -> Result<()> {
    let node = subject.cluster().nodes()[leader].clone();
    let deadline = Instant::now() + PARK_MAX;
    loop {
        let waiting = curia::metrics(&node, CONNECT_MAX)?
            .get("curia.waiters")
            .unwrap_or(-1.0);
        if waiting == count as f64 {
            return Ok(());
        }
        if Instant::now() > deadline {
            let what =
                format!("{waiting} queries are blocked after {PARK_MAX:?}, expected {count}");
            return Err(subject.cluster().failure(&what));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        for stream in &mut self.0 {
            // Whoever was refused has an answer by now; the others have none.
            let _ = stream.set_nonblocking(true);
            let _ = stream.read(&mut [0; 512]);
        }
    }
}

fn cells(row: &Row) -> Vec<String> {
    let (least, greatest) = row.ratios.range().unwrap_or_default();
    vec![
        row.waiters.clone(),
        row.count.to_string(),
        optional(row.bytes_each),
        optional(row.without_per_s),
        optional(row.with_per_s),
        format!("{:.3}", row.ratio),
        format!("{least:.3}"),
        format!("{greatest:.3}"),
    ]
}
