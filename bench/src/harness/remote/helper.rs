//! `curia-bench host-helper`: starts, observes and stops the processes on a host, as its standard input requests.
//!
//! Invariant: no process outlives the connection. The helper ends when its input ends or stays silent, and its
//! children end with it, as [`guard`](crate::harness::guard) describes.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::{Duration, Instant, SystemTime},
};

use clap::Args;
use curia_harness::{Agent, poll};
use serde_json::{Value, json};

use super::protocol::{CONNECT_MAX, Facts, Launch, Request, Usage};
use crate::{
    Context, Error, Result,
    harness::{guard::Scratch, machine::Machine, volume::Volume},
    measure::{
        counters::{Meter, Reading},
        pauses::PauseProbe,
    },
};

/// How long the sockets of a killed server may stay open.
const ADDRESS_FREE_MAX: Duration = Duration::from_secs(5);
/// Handshakes with each address of a round trip. Those of all hosts together must fit into a listen queue of 128.
const HANDSHAKES: usize = 7;

/// Arguments of the hidden subcommand.
#[derive(Args, Debug)]
pub struct HelperOptions {
    #[arg(long)]
    silence_seconds: u64,
}

/// Answers requests in the current directory, which has both programs.
pub fn serve(options: &HelperOptions) -> Result<()> {
    let (heard, heartbeats) = mpsc::channel();
    let (sender, requests) = mpsc::channel();
    let silence = Duration::from_secs(options.silence_seconds);
    // This thread does no I/O, so neither a full pipe nor a hung disk keeps it from ending the run.
    thread::spawn(move || {
        while heartbeats.recv_timeout(silence).is_ok() {}
        // SAFETY: a plain system call. The guard handles the signal: it kills the children and exits.
        unsafe { libc::kill(libc::getpid(), libc::SIGTERM) };
    });
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(io::Result::ok) {
            let _ = heard.send(());
            if line.is_empty() {
                let _ = writeln!(io::stdout());
            } else {
                let _ = sender.send(line);
            }
        }
    });
    let folder = std::env::current_dir().context(|| "find the current directory".into())?;
    let mut helper = Helper {
        volume: Volume::of(&folder)?,
        folder,
        listeners: Vec::new(),
        processes: BTreeMap::new(),
        slice: None,
    };
    for line in requests {
        // A connection that is lost can leave half a line.
        let Ok(request) = serde_json::from_str(&line) else {
            break;
        };
        let answer = helper.answer(request).map_err(|error| error.to_string());
        writeln!(io::stdout(), "{}", json!(answer)).context(|| "answer".into())?;
    }
    Ok(())
}

struct Helper {
    folder: PathBuf,
    volume: Volume,
    listeners: Vec<TcpListener>,
    processes: BTreeMap<String, Process>,
    slice: Option<(Reading, PauseProbe)>,
}

/// The fields are dropped in this order, so the process has ended before its folder is removed.
struct Process {
    agent: Agent,
    _folder: Scratch,
}

impl Helper {
    fn answer(&mut self, request: Request) -> Result<Value> {
        match request {
            Request::Ping => {}
            Request::Describe { allows_memory } => return Ok(json!(self.describe(allows_memory)?)),
            Request::Listen(addresses) => {
                self.listeners = addresses.into_iter().map(listen).collect::<Result<_>>()?;
            }
            Request::RoundTrip(addresses) => return Ok(json!(round_trip(&addresses)?)),
            Request::Start(launch) => self.start(launch)?,
            Request::Check(name) => self.agent(&name)?.check_alive()?,
            Request::Output(name) => return Ok(json!(self.agent(&name)?.log_text())),
            Request::Stop(name) => drop(self.processes.remove(&name)),
            Request::AwaitIdleDisk => self.volume.wait_idle(&self.folder)?,
            Request::BeginSlice(name) => {
                let meter = Meter::of(Vec::from_iter(self.agent(&name)?.pid()));
                self.slice = Some((meter.with_disk(&self.volume).begin()?, PauseProbe::start()));
            }
            Request::EndSlice => {
                let (reading, probe) = self.slice.take().expect("a slice has begun");
                return Ok(json!(Usage {
                    cost: reading.end()?,
                    pauses: probe.stop(),
                }));
            }
        }
        Ok(Value::Null)
    }

    fn agent(&mut self, name: &str) -> Result<&mut Agent> {
        let process = self.processes.get_mut(name);
        let process = process.ok_or_else(|| Error::Server(format!("{name} does not run")))?;
        Ok(&mut process.agent)
    }

    fn describe(&self, allows_memory: bool) -> Result<Facts> {
        if !allows_memory {
            let parent = self.folder.parent().unwrap_or(&self.folder);
            self.volume.require_disk(parent)?;
        }
        let mut direct = fs::File::options();
        direct.create(true).write(true).custom_flags(libc::O_DIRECT);
        direct
            .open(self.folder.join("probe"))
            .context(|| "open a file for direct I/O (pass a --data-dir on ext4 or xfs)".into())?;
        Ok(Facts {
            machine: Machine::hardware(self.volume.describe_with_model()),
            clock: SystemTime::now(),
        })
    }

    fn start(&mut self, launch: Launch) -> Result<()> {
        self.listeners.clear();
        for address in launch.addresses {
            poll(ADDRESS_FREE_MAX, || listen(address))?;
        }
        let folder = Scratch::create(&self.folder, &launch.name, false)?;
        let home: &Path = folder.path();
        for (name, text) in launch.files {
            fs::write(home.join(&name), text).context(|| format!("write {name}"))?;
        }
        let program = self.folder.join(&launch.program);
        let no_address = Ipv4Addr::UNSPECIFIED.into();
        let mut agent = Agent::new(&program, home, &launch.name, no_address, launch.arguments);
        agent.program.truncate(1);
        agent.env.extend(launch.environment);
        agent.start_with(|command| {
            command.current_dir(home);
        })?;
        let process = Process {
            agent,
            _folder: folder,
        };
        self.processes.insert(launch.name, process);
        Ok(())
    }
}

fn listen(address: SocketAddr) -> Result<TcpListener> {
    TcpListener::bind(address).map_err(|error| {
        let remedy = match error.kind() {
            io::ErrorKind::AddrNotAvailable => "name one of its own addresses, as HOST=ADDRESS",
            _ => "pass another --port",
        };
        Error::Environment(format!("cannot listen at {address}: {error}; {remedy}"))
    })
}

/// The median time of a TCP handshake with `addresses`, by this machine's clock.
pub(super) fn round_trip(addresses: &[SocketAddr]) -> Result<Duration> {
    let mut times = Vec::new();
    for address in addresses.repeat(HANDSHAKES) {
        let began = Instant::now();
        let _stream = TcpStream::connect_timeout(&address, CONNECT_MAX).map_err(|error| {
            Error::Environment(format!(
                "cannot reach {address}: {error}; open that port in the firewalls, pass another --port, \
                 or name an address that all machines reach, as HOST=ADDRESS"
            ))
        })?;
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2])
}
