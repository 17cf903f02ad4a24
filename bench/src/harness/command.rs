//! Options and helpers that subcommands share: data directory, executables, reports and progress display.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};

use crate::{
    Context, Error, Result,
    harness::{
        cluster::{Product, curia::Flags, nats, own_network, parse_network},
        machine::Machine,
        report::Report,
        volume::Volume,
    },
    measure::{
        load::{Consistency, Flow, Op, Rung, Shape, Until, Watch},
        subject::Place,
    },
};

/// Options of every subcommand.
#[derive(Args, Debug, Clone)]
pub struct Common {
    /// Directory on the disk to measure; scratch directories are made and removed in it
    /// [default: bench-data beside this executable].
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Keep the scratch directories after the run.
    #[arg(long)]
    pub(crate) keep_data: bool,
    /// Allow a data directory on a memory file system, and wait for no idle disk; the figures then say nothing about
    /// a disk.
    #[arg(long)]
    pub(crate) allow_tmpfs: bool,
    /// Where reports are written.
    #[arg(long, default_value = "perf-reports")]
    pub(crate) report_dir: PathBuf,
    /// Write no report.
    #[arg(long)]
    pub(crate) no_report: bool,
    /// Loopback block for the servers, e.g. 127.7.1 [default: from the process id].
    #[arg(long, value_parser = parse_network)]
    pub(crate) network: Option<[u8; 3]>,
}

/// A directory that was checked, and the rest of the place.
#[derive(Debug)]
pub struct Site {
    data_dir: PathBuf,
    network: [u8; 3],
    pub(crate) keep_data: bool,
    measures_disk: bool,
    /// What the data lies on.
    pub volume: Volume,
}

impl Common {
    /// Creates and checks the data directory.
    pub fn site(&self) -> Result<Site> {
        let data_dir = match &self.data_dir {
            Some(dir) => dir.clone(),
            None => beside_us("bench-data")?,
        };
        // Checked before anything is created, so a rejected directory is left unchanged.
        let absolute = std::path::absolute(&data_dir).context(|| "resolve --data-dir".into())?;
        let existing = absolute.ancestors().find(|dir| dir.is_dir());
        let volume = Volume::of(existing.unwrap_or(Path::new("/")))?;
        if !self.allow_tmpfs {
            volume.require_disk(&data_dir)?;
        }
        std::fs::create_dir_all(&data_dir).context(|| {
            format!(
                "create the data directory {} (pass --data-dir)",
                data_dir.display()
            )
        })?;
        Ok(Site {
            data_dir,
            network: self.network.unwrap_or_else(own_network),
            keep_data: self.keep_data,
            measures_disk: !self.allow_tmpfs,
            volume,
        })
    }

    /// Starts a report.
    pub fn report(&self, kind: &'static str, site: &Site) -> Report {
        let mut report = Report::new(kind, Machine::describe(&site.volume));
        if cfg!(debug_assertions) {
            report.note(
                "Built with debug assertions: build with --release before comparing figures.",
            );
        }
        report
    }

    /// Writes the report unless that was declined.
    pub fn finish(&self, report: &Report) -> Result<()> {
        match self.no_report {
            true => Ok(()),
            false => report.write(&self.report_dir).map(|_| ()),
        }
    }
}

impl Site {
    /// For [`crate::measure::subject::Subject::start`].
    pub fn place(&self) -> Place<'_> {
        Place {
            data_dir: &self.data_dir,
            network: self.network,
            keep_data: self.keep_data,
            measures_disk: self.measures_disk,
        }
    }

    /// The checked data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The address block.
    pub fn network(&self) -> [u8; 3] {
        self.network
    }
}

/// Which `curia` executable is measured.
#[derive(Args, Debug, Clone)]
pub struct CuriaBinary {
    /// The curia executable [default: the one beside this executable].
    #[arg(long)]
    curia: Option<PathBuf>,
}

impl CuriaBinary {
    /// The product, if its executable exists.
    pub fn product(&self) -> Result<Product> {
        let path = match &self.curia {
            Some(path) => path.clone(),
            None => beside_us("curia")?,
        };
        if !path.is_file() {
            return Err(Error::Usage(format!(
                "there is no curia executable at {}: run `cargo build --release`, or pass --curia PATH",
                path.display()
            )));
        }
        Ok(Product::Curia(path))
    }
}

/// The flags of the curia servers that are measured.
#[derive(Args, Debug, Clone)]
pub struct CuriaFlags {
    /// Flags for each curia server, separated by spaces; `default` passes none, as users run it, but a cluster key in
    /// compare and failover.
    #[arg(long, default_value = Flags::ONE_EXECUTOR, allow_hyphen_values = true)]
    pub flags: Flags,
}

/// The curia executable at `path`, which the option `flag` named.
pub fn curia_at(flag: &str, path: &Path) -> Result<Product> {
    match path.is_file() {
        true => Ok(Product::Curia(path.into())),
        false => Err(Error::Usage(format!(
            "{flag} {}: there is no such file; pass a curia executable",
            path.display()
        ))),
    }
}

/// Which peers can be measured as well.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Peer {
    /// Consul, 1.7 or later, by HTTP.
    Consul,
    /// etcd, 3.4 or later.
    Etcd,
    /// The KV store of NATS, 2.10 or later.
    Nats,
    /// Oxia, with one shard; tried with 0.18.
    Oxia,
    /// ZooKeeper, 3.6 or later. It needs `java` on the PATH.
    Zookeeper,
}

/// Which executable of the peer is measured.
#[derive(Args, Debug, Clone)]
pub struct PeerBinary {
    /// The peer's executable, or ZooKeeper's jar file [default: found on PATH; Debian's jar].
    #[arg(long)]
    peer_binary: Option<PathBuf>,
}

impl PeerBinary {
    /// The peer, if its executable exists.
    pub fn product(&self, peer: Peer) -> Result<Product> {
        let (name, product, how): (_, fn(PathBuf) -> Product, _) = match peer {
            Peer::Consul => ("consul", Product::Consul, "install it"),
            Peer::Etcd => (
                "etcd",
                Product::Etcd,
                "`apt-get install etcd-server` (then stop its service: `systemctl stop etcd`)",
            ),
            Peer::Nats => ("nats-server", Product::Nats, "install 2.10 or later"),
            Peer::Oxia => ("oxia", Product::Oxia, "install it"),
            Peer::Zookeeper => (
                "/usr/share/java/zookeeper.jar",
                Product::ZooKeeper,
                "`apt-get install zookeeper`",
            ),
        };
        let found = match &self.peer_binary {
            Some(path) if path.is_file() => Ok(product(path.clone())),
            Some(path) => Err(Error::Usage(format!(
                "--peer-binary {}: there is no such file",
                path.display()
            ))),
            None => on_path(name).map(product).ok_or_else(|| {
                Error::Usage(format!(
                    "{name} was not found: {how}, or pass --peer-binary PATH"
                ))
            }),
        }?;
        if peer == Peer::Nats && !nats::can_flush(&found.version()) {
            return Err(Error::Usage(format!(
                "{} cannot flush each write: pass NATS 2.10 or later as --peer-binary",
                found.version()
            )));
        }
        Ok(found)
    }
}

/// curia as users run it, and Consul unless that is left out.
#[derive(Args, Debug, Clone)]
pub struct BesideConsul {
    #[command(flatten)]
    curia: CuriaBinary,
    /// Flags for each curia server, separated by spaces; `default` passes none, as users run it.
    #[arg(long, default_value = "default", allow_hyphen_values = true)]
    pub flags: Flags,
    #[command(flatten)]
    consul: PeerBinary,
    /// Do not measure Consul.
    #[arg(long, conflicts_with = "peer_binary")]
    pub no_peer: bool,
}

impl BesideConsul {
    /// curia, if its executable exists.
    pub fn curia(&self) -> Result<Product> {
        self.curia.product()
    }

    /// Consul, or `None` with `--no-peer`.
    pub fn consul(&self) -> Result<Option<Product>> {
        let product = (!self.no_peer).then(|| self.consul.product(Peer::Consul));
        product.transpose()
    }
}

fn on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|dir| dir.join(name))
        .find(|file| file.is_file())
}

/// curia, or a peer in its place.
#[derive(Args, Debug, Clone)]
pub struct Measured {
    #[command(flatten)]
    curia: CuriaBinary,
    /// Measure this peer instead of curia.
    #[arg(long, value_enum)]
    peer: Option<Peer>,
    #[command(flatten)]
    binary: PeerBinary,
}

impl Measured {
    /// The product, if its executable exists.
    pub fn product(&self) -> Result<Product> {
        match self.peer {
            Some(peer) => self.binary.product(peer),
            None => self.curia.product(),
        }
    }
}

/// Sizes of keys and values.
#[derive(Args, Debug, Clone)]
pub struct ShapeOptions {
    /// Length of the keys.
    #[arg(long, default_value_t = 64)]
    key_bytes: usize,
    /// Length of the values.
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// Number of different keys.
    #[arg(long, default_value_t = 16_384)]
    keys: usize,
}

impl ShapeOptions {
    /// The shape.
    pub fn shape(&self) -> Shape {
        Shape {
            key_bytes: self.key_bytes,
            value_bytes: self.value_bytes,
            keys: self.keys,
        }
    }
}

/// The concurrency levels (rungs) to measure.
#[derive(Args, Debug, Clone)]
pub struct LadderOptions {
    /// Numbers of requests in flight; each is measured as one level.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64,256,1024")]
    pub in_flight: Vec<usize>,
    /// Seconds to measure each level.
    #[arg(long, default_value_t = 5.0)]
    pub seconds: f64,
    /// Requests for each level, instead of --seconds.
    #[arg(long, conflicts_with = "seconds")]
    pub requests: Option<u64>,
    /// Seconds of warm-up load before each level is measured.
    #[arg(long, default_value_t = 1.0)]
    pub warm_up: f64,
    /// Slices per level; they alternate with those of the system it is compared with.
    #[arg(long, default_value_t = 5)]
    pub rounds: u32,
    /// What each request does.
    #[arg(long, value_enum, default_value = "put")]
    pub op: Op,
    /// Consistency mode of reads.
    #[arg(long, value_enum, default_value = "default")]
    pub consistency: Consistency,
}

impl LadderOptions {
    /// Refuses what cannot be run.
    pub fn check(&self) -> Result<()> {
        let fault = if self.in_flight.is_empty() || self.in_flight.contains(&0) {
            "--in-flight takes numbers from 1, e.g. --in-flight 1,256"
        } else if self.in_flight.iter().any(|n| *n > IN_FLIGHT_MAX) {
            "--in-flight takes at most 10000: each is a connection over HTTP"
        } else if self.rounds == 0 {
            "--rounds must be at least 1"
        } else if !(self.seconds > 0.0 && self.seconds <= 86_400.0) {
            "--seconds must be above 0 and at most a day"
        } else if !(0.0..=3600.0).contains(&self.warm_up) {
            "--warm-up must be between 0 and 3600 seconds"
        } else {
            return Ok(());
        };
        Err(Error::Usage(fault.into()))
    }

    /// One of `rounds` slices of a rung.
    pub fn slice(&self, in_flight: usize, rounds: u32) -> Rung {
        Rung {
            op: self.op,
            consistency: self.consistency,
            in_flight,
            until: match self.requests {
                Some(n) => Until::Requests(n.div_ceil(u64::from(rounds))),
                None => Until::Time(Duration::from_secs_f64(self.seconds / f64::from(rounds))),
            },
        }
    }
}

/// Most requests in flight that a rung may ask for.
pub const IN_FLIGHT_MAX: usize = 10_000;

/// Reads `1,3,5` or `1-7`.
pub fn parse_servers(text: &str) -> std::result::Result<Vec<usize>, String> {
    let number = |t: &str| {
        t.trim()
            .parse::<usize>()
            .ok()
            .filter(|n| (1..=99).contains(n))
    };
    let sizes: Option<Vec<Vec<usize>>> = text
        .split(',')
        .map(|part| match part.split_once('-') {
            Some((from, to)) => Some((number(from)?..=number(to)?).collect()),
            None => Some(vec![number(part)?]),
        })
        .collect();
    match sizes.map(|s| s.concat()) {
        Some(sizes) if !sizes.is_empty() => Ok(sizes),
        _ => Err("cluster sizes from 1 to 99, e.g. 3 or 1,3,5 or 1-7".into()),
    }
}

/// A list of cluster sizes, as clap wants it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sizes(pub Vec<usize>);

impl std::str::FromStr for Sizes {
    type Err = String;
    fn from_str(text: &str) -> std::result::Result<Self, String> {
        parse_servers(text).map(Self)
    }
}

pub(crate) fn beside_us(name: &str) -> Result<PathBuf> {
    let own = std::env::current_exe().context(|| "find our own executable".into())?;
    Ok(own.with_file_name(name))
}

/// A spinner with what is being done and how far it is. Nothing is drawn without a terminal.
pub struct Progress {
    bar: ProgressBar,
    shown: std::time::Instant,
    what: String,
}

impl Progress {
    /// Starts one.
    pub fn new() -> Self {
        let style = ProgressStyle::with_template("{spinner} [{elapsed_precise}] {wide_msg}")
            .expect("a constant template");
        Self {
            bar: ProgressBar::new_spinner().with_style(style),
            shown: std::time::Instant::now(),
            what: String::new(),
        }
    }

    /// Says what happens from now on.
    pub fn say(&mut self, what: impl Into<String>) {
        self.what = what.into();
        self.bar.set_message(self.what.clone());
        self.bar.tick();
    }

    /// Prints a line that stays.
    pub fn line(&self, text: impl AsRef<str>) {
        match self.bar.is_hidden() {
            true => println!("{}", text.as_ref()),
            false => self.bar.println(text),
        }
    }

    /// Takes the spinner away.
    pub fn clear(&self) {
        self.bar.finish_and_clear();
    }
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Watch for Progress {
    fn tick(&mut self, done: u64) -> Flow {
        if self.shown.elapsed() > Duration::from_millis(200) {
            self.shown = std::time::Instant::now();
            self.bar.set_message(format!("{} · {done} done", self.what));
            self.bar.tick();
        }
        Flow::Continue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_executable_is_found_on_the_path_or_not_at_all() {
        assert!(on_path("sh").is_some());
        assert!(on_path("no-such-program-as-this").is_none());
    }

    #[test]
    fn cluster_sizes_are_lists_and_ranges() {
        assert_eq!(parse_servers("3"), Ok(vec![3]));
        assert_eq!(parse_servers("1,3, 5"), Ok(vec![1, 3, 5]));
        assert_eq!(parse_servers("1-3,7"), Ok(vec![1, 2, 3, 7]));
        for bad in ["", "0", "x", "3-1", "1,,2", "100", "-"] {
            assert!(parse_servers(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_rung_is_cut_into_equal_slices() {
        let mut ladder = LadderOptions {
            in_flight: vec![1],
            seconds: 5.0,
            requests: None,
            warm_up: 1.0,
            rounds: 5,
            op: Op::Put,
            consistency: Consistency::Default,
        };
        assert_eq!(
            ladder.slice(1, 5).until,
            Until::Time(Duration::from_secs(1))
        );
        ladder.requests = Some(101);
        assert_eq!(ladder.slice(1, 5).until, Until::Requests(21));
        ladder.check().unwrap();
        ladder.in_flight = vec![0];
        assert!(
            ladder
                .check()
                .unwrap_err()
                .to_string()
                .contains("--in-flight")
        );
    }
}
