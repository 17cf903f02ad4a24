//! `curia-bench starts`: measures a server's startup and shutdown times.
//!
//! Test suites of client libraries start a server, wait for `/v1/status/leader`, and stop it with
//! SIGINT. This command repeats both steps, for `agent -dev` and for a single server with existing
//! data. Startup runs from just before the process is spawned to the first 200 that names a leader.
//! Shutdown runs from the signal to process exit, while many clients have blocking queries open.
//! Shutdown must be clean: another exit status, or a server that does not exit, fails the run.
//!
//! Such suites also run in parallel, each with its own server: `--beside` starts and stops that many
//! servers at the same time, and measures each.

use std::{
    fs::File,
    io::Write,
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use hdrhistogram::Histogram;
use serde::Serialize;

use crate::{
    Context, Error, Result,
    harness::{
        cluster::{Product, curia},
        command::{Common, CuriaBinary, Progress},
        guard::{ChildGuard, Scratch},
        http,
        report::table::{Table, ms},
    },
    measure::load::new_histogram,
};

/// How long a server may take to serve, or to end.
const PATIENCE: Duration = Duration::from_secs(30);
/// Between two looks at either.
const LOOK: Duration = Duration::from_millis(1);
/// How long one answer may take.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    /// Starts of each kind.
    #[arg(long, default_value_t = 30)]
    starts: u32,
    /// Blocking queries that are open when the signal is sent, each on its own connection.
    #[arg(long, default_value_t = 1000)]
    waiters: usize,
    /// Keys in the data of the single server.
    #[arg(long, default_value_t = 10_000)]
    keys: usize,
    /// Number of independent servers to start and stop at the same time.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=250))]
    beside: u8,
}

/// How a server is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    /// `agent -dev`: nothing is there before, nothing after.
    Dev,
    /// `agent -server -bootstrap` with its data.
    Lone,
}

impl Kind {
    fn says(self) -> &'static str {
        match self {
            Self::Dev => "agent -dev",
            Self::Lone => "lone server with its data",
        }
    }
}

#[derive(Serialize)]
struct Row {
    kind: Kind,
    starts: u32,
    beside: u8,
    waiters: usize,
    keys: usize,
    serving_ms: Vec<f64>,
    gone_ms: Vec<f64>,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    if options.starts == 0 {
        return Err(Error::Usage("--starts must be at least 1".into()));
    }
    let Product::Curia(binary) = options.curia.product()? else {
        return Err(Error::Usage("starts supports only curia".into()));
    };
    let site = options.common.site()?;
    let mut report = options.common.report("starts", &site);
    let mut progress = Progress::new();
    let mut table = Table::new(
        "From the start to the first answer that names a leader; from SIGINT to the process's end \
         while blocking queries wait",
        &[
            "server",
            "starts",
            "at a time",
            "waiters",
            "serving, median ms",
            "serving, max ms",
            "gone, median ms",
            "gone, max ms",
        ],
    );
    let [a, b, c] = site.network();
    for kind in [Kind::Dev, Kind::Lone] {
        let home = |_| Scratch::create(site.data_dir(), "starts", site.keep_data);
        let homes = (0..options.beside).map(home).collect::<Result<Vec<_>>>()?;
        let lot = |(host, home): (u8, &Scratch)| Lot {
            binary: &binary,
            kind,
            ip: Ipv4Addr::new(a, b, c, host),
            home: home.path().to_owned(),
        };
        let lots: Vec<Lot<'_>> = (1..=options.beside).zip(&homes).map(lot).collect();
        if kind == Kind::Lone {
            progress.say("make the data");
            lots.iter().try_for_each(|lot| lot.fill(options.keys))?;
        }
        let (mut serving, mut gone) = (Times::new(), Times::new());
        for n in 1..=options.starts {
            progress.say(format!("{}: start {n} of {}", kind.says(), options.starts));
            // By this thread: a server dies with the thread that started it.
            let mut servers = lots.iter().map(Lot::start).collect::<Result<Vec<_>>>()?;
            serving.add(each(&mut servers, Started::serving)?);
            let _waiting = each(&mut servers, |server| server.park(options.waiters))?;
            gone.add(each(&mut servers, Started::stop)?);
        }
        table.row(vec![
            kind.says().into(),
            options.starts.to_string(),
            options.beside.to_string(),
            options.waiters.to_string(),
            ms(serving.all.value_at_quantile(0.5)),
            ms(serving.all.max()),
            ms(gone.all.value_at_quantile(0.5)),
            ms(gone.all.max()),
        ]);
        let name = kind.says().replace(' ', "-");
        report.histogram(format!("{name}-serving"), &serving.all);
        report.histogram(format!("{name}-gone"), &gone.all);
        report.raw(&Row {
            kind,
            starts: options.starts,
            beside: options.beside,
            waiters: options.waiters,
            keys: if kind == Kind::Lone { options.keys } else { 0 },
            serving_ms: serving.ms,
            gone_ms: gone.ms,
        });
    }
    progress.clear();
    report.table(table);
    report.note(format!(
        "The server is looked at every {} ms, over a new connection each time.",
        LOOK.as_millis()
    ));
    options.common.finish(&report)
}

struct Times {
    all: Histogram<u64>,
    ms: Vec<f64>,
}

impl Times {
    fn new() -> Self {
        Self {
            all: new_histogram(),
            ms: Vec::new(),
        }
    }

    fn add(&mut self, times: Vec<Duration>) {
        for time in times {
            self.all.saturating_record(time.as_nanos() as u64);
            self.ms.push(time.as_secs_f64() * 1e3);
        }
    }
}

/// Does the same with all servers at the same time.
fn each<'a, T: Send>(
    servers: &mut [Started<'a>],
    act: impl Fn(&mut Started<'a>) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let act = &act;
    thread::scope(|threads| {
        let acts: Vec<_> = servers
            .iter_mut()
            .map(|server| threads.spawn(move || act(server)))
            .collect();
        acts.into_iter()
            .map(|act| act.join().expect("it fails without a panic"))
            .collect()
    })
}

/// Servers of one kind, one after the other.
struct Lot<'a> {
    binary: &'a Path,
    kind: Kind,
    ip: Ipv4Addr,
    home: PathBuf,
}

impl Lot<'_> {
    fn http(&self) -> SocketAddr {
        SocketAddr::new(self.ip.into(), curia::HTTP_PORT)
    }

    fn command(&self) -> Result<Command> {
        let mut command = Command::new(self.binary);
        command
            .arg("agent")
            .arg("-node=one")
            .arg(format!("-bind={}", self.ip))
            .arg(format!("-client={}", self.ip))
            .env("TMPDIR", &self.home);
        match self.kind {
            Kind::Dev => command.arg("-dev"),
            Kind::Lone => command
                .arg("-server")
                .arg("-bootstrap")
                .arg(format!("-data-dir={}", self.home.join("data").display())),
        };
        let log = self.home.join("log");
        let output = File::options().create(true).append(true).open(&log);
        let output = output.context(|| format!("create {}", log.display()))?;
        let errors = output.try_clone();
        let errors = errors.context(|| "duplicate a descriptor".into())?;
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        Ok(command)
    }

    /// Starts one.
    fn start(&self) -> Result<Started<'_>> {
        let mut command = self.command()?;
        let begun = Instant::now();
        let server = ChildGuard::spawn(&mut command)
            .context(|| format!("start {}", self.binary.display()))?;
        Ok(Started {
            lot: self,
            begun,
            server,
        })
    }

    /// Makes the data that later starts find.
    fn fill(&self, keys: usize) -> Result<()> {
        let mut server = self.start()?;
        server.serving()?;
        let mut connection = http::Connection::open(self.http(), ANSWER_MAX)?;
        for key in 0..keys {
            let put = http::request("PUT", &format!("/v1/kv/k/{key}"), self.http(), &[b'v'; 256]);
            let answer = connection.exchange(&put)?;
            if answer.status != 200 {
                return Err(self.failure(&format!("a write was answered with {}", answer.status)));
            }
        }
        drop(connection);
        server.stop().map(drop)
    }

    fn failure(&self, what: &str) -> Error {
        let log = std::fs::read_to_string(self.home.join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(20)..].join("\n");
        Error::Server(format!(
            "{}: {what}; last lines of its output:\n{last}",
            self.kind.says()
        ))
    }
}

/// A server that was started.
struct Started<'a> {
    lot: &'a Lot<'a>,
    begun: Instant,
    server: ChildGuard,
}

impl Started<'_> {
    /// How long until it named a leader.
    fn serving(&mut self) -> Result<Duration> {
        let address = self.lot.http();
        let request = http::get("/v1/status/leader", address);
        loop {
            let answer = http::fetch(address, &request, ANSWER_MAX);
            let took = self.begun.elapsed();
            let names_one = |body: &[u8]| body.trim_ascii().len() > 2;
            if answer.is_ok_and(|answer| answer.status == 200 && names_one(&answer.body)) {
                return Ok(took);
            }
            if self.server.ended().is_some() || took > PATIENCE {
                let what = format!("it did not serve within {took:?}");
                return Err(self.lot.failure(&what));
            }
            thread::sleep(LOOK);
        }
    }

    /// Ends it; how long until it was gone.
    fn stop(&mut self) -> Result<Duration> {
        let begun = Instant::now();
        // SAFETY: a plain system call on a child that has not been reaped.
        unsafe { libc::kill(self.server.pid(), libc::SIGINT) };
        loop {
            let status = self.server.ended();
            let took = begun.elapsed();
            match status {
                Some(status) if status.success() => return Ok(took),
                Some(status) => {
                    return Err(self.lot.failure(&format!("it ended with {status}")));
                }
                None if took > PATIENCE => return Err(self.lot.failure("it did not end")),
                None => thread::sleep(LOOK),
            }
        }
    }

    /// Blocking queries on keys that are not there, once the server knows of them all.
    fn park(&self, waiters: usize) -> Result<Vec<TcpStream>> {
        let address = self.lot.http();
        let one = |number: usize| {
            let mut socket = TcpStream::connect_timeout(&address, ANSWER_MAX)?;
            let path = format!("/v1/kv/none/{number}?index=1000000000&wait=10m");
            socket.write_all(&http::get(&path, address))?;
            Ok(socket)
        };
        let parked: std::io::Result<Vec<TcpStream>> = (0..waiters).map(one).collect();
        let parked = parked.context(|| {
            format!("open {waiters} connections (fewer with --waiters, or raise `ulimit -Hn`)")
        })?;
        let begun = Instant::now();
        loop {
            let metrics = curia::metrics_at(address, ANSWER_MAX)?;
            let waiting = metrics.get("curia.waiters").unwrap_or(0.0) as usize;
            if waiting >= waiters {
                return Ok(parked);
            }
            if begun.elapsed() > PATIENCE {
                let what = format!("{waiting} of {waiters} queries wait");
                return Err(self.lot.failure(&what));
            }
            thread::sleep(LOOK);
        }
    }
}
