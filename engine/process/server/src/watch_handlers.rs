//! Runs the watches of a server's configuration.
//!
//! Each watch runs in its own process, with the command that a user would run: `curia watch`. One thread
//! per watch starts the process, restarts it if it ends, and ends it when it is no longer configured. The
//! kernel ends the process with the thread that started it, even if the server is killed, so the thread
//! lives as long as the process.
//!
//! As in Consul, a running handler is never interrupted. A watch that a reload removes ends after its
//! handler, to which it may still be writing; a server that stops ends its watches at once.
//!
//! Handlers are children of the watch's process, not of the server. A fork of the server would copy all
//! its page tables, and pages that the kernel is reading a file into (open(2), `O_DIRECT`). The standard
//! library starts a process without a fork as long as nothing has to run in the child before exec, so the
//! program does that setup itself (`engine/process/cli/src/commands/watch/configured.rs`).

use std::{
    io,
    io::{BufRead, BufReader, Read, Write},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::unix::process::CommandExt,
    process,
    process::{Child, Command, Stdio},
    sync::{
        Arc, mpsc,
        mpsc::{Receiver, RecvTimeoutError, Sender},
    },
    thread,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use curia_config::{AgentConfig, options::WatchDefinition};
use curia_runtime::inherited;
use log::Level;
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};

/// Before a watch whose process has ended is started again; doubled each time.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Longest such pause. A process that has lived longer is started again after the shortest.
const PAUSE_MAX: Duration = Duration::from_secs(180);
/// Longest line that goes to the log in one piece, bytes.
const LINE_BYTES_MAX: u64 = 4096;

/// A handle on a server's watches.
#[derive(Clone, Debug)]
pub struct Watches(Sender<Order>);

#[derive(Debug)]
enum Order {
    /// Run exactly these watches.
    Run(Vec<WatchDefinition>),
    /// End all watches for good. The sender is dropped when they are gone.
    End(Sender<()>),
}

impl Watches {
    /// Starts the supervisor thread, without any watch. `config` has the HTTP address, and `descriptors` is a handler's
    /// limit on open files.
    ///
    /// Call it before the executors are created: watches inherit this thread's CPU affinity.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(config: &AgentConfig, descriptors: Rlimit) -> io::Result<Self> {
        let (sender, orders) = mpsc::channel();
        let launch = Arc::new(Launch {
            address: address(config),
            descriptors,
        });
        thread::Builder::new()
            .name("watches".into())
            .spawn(move || run_orders(&orders, &launch))?;
        Ok(Self(sender))
    }

    /// Runs exactly these watches from now on. Unchanged ones keep running. Does not wait.
    pub fn run(&self, wanted: Vec<WatchDefinition>) {
        // Sending fails only after the watches were ended.
        let _ = self.0.send(Order::Run(wanted));
    }

    /// Ends all watches for good. Does not wait.
    pub fn stop(&self) {
        let (done, _) = mpsc::channel();
        let _ = self.0.send(Order::End(done));
    }

    /// Ends all watches for good, and waits until they are gone.
    pub fn end(&self) {
        let (done, all_gone) = mpsc::channel();
        let _ = self.0.send(Order::End(done));
        // Nothing is sent: this returns when the sender is dropped.
        let _ = all_gone.recv();
    }
}

/// The HTTP address for a local process; empty if HTTP is not served.
fn address(config: &AgentConfig) -> String {
    let Some(mut address) = config.http_address() else {
        let unix = config.http_addresses.first();
        return unix.map(ToString::to_string).unwrap_or_default();
    };
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    address.to_string()
}

fn run_orders(orders: &Receiver<Order>, launch: &Arc<Launch>) {
    let mut running = Vec::new();
    while let Ok(order) = orders.recv() {
        match order {
            Order::Run(wanted) => change(&mut running, wanted, launch),
            Order::End(_done) => {
                for one in &running {
                    let _ = one.sender.send(Notice::Stop);
                }
                for one in running {
                    let _ = one.thread.join();
                }
                return;
            }
        }
    }
}

/// Ends the watches that are no longer wanted, and starts the new ones.
fn change(running: &mut Vec<Running>, mut wanted: Vec<WatchDefinition>, launch: &Arc<Launch>) {
    running.retain(|one| !one.thread.is_finished());
    for one in running.iter_mut() {
        match wanted
            .iter()
            .position(|watch| one.watch.as_ref() == Some(watch))
        {
            Some(at) => drop(wanted.remove(at)),
            None => one.end(),
        }
    }
    let started = wanted
        .into_iter()
        .filter_map(|watch| Running::start(watch, launch));
    running.extend(started);
}

/// A watch and its thread.
struct Running {
    /// `None` once it was told to end.
    watch: Option<WatchDefinition>,
    sender: Sender<Notice>,
    thread: JoinHandle<()>,
}

/// A message to a watch's thread.
enum Notice {
    /// End after the running handler, if any.
    End,
    /// End at once.
    Stop,
    /// Its process has ended.
    Ended,
}

impl Running {
    fn start(watch: WatchDefinition, launch: &Arc<Launch>) -> Option<Self> {
        let (sender, news) = mpsc::channel();
        let (launch, kept, own_sender) = (Arc::clone(launch), watch.clone(), sender.clone());
        let thread = thread::Builder::new()
            .name("watch".into())
            .spawn(move || launch.keep(&kept, &own_sender, &news));
        match thread {
            Ok(thread) => Some(Self {
                watch: Some(watch),
                sender,
                thread,
            }),
            Err(error) => {
                log::error!(target: "agent.watch", "{}: cannot be started: {error}", watch.name);
                None
            }
        }
    }

    fn end(&mut self) {
        if self.watch.take().is_some() {
            let _ = self.sender.send(Notice::End);
        }
    }
}

/// The settings that the processes of all watches share.
struct Launch {
    /// Where HTTP is served.
    address: String,
    /// A handler's limit on open files. Some programs close every possible descriptor, which is slow with a high limit.
    descriptors: Rlimit,
}

impl Launch {
    /// Runs a watch, and restarts it, until it is told to end.
    fn keep(&self, watch: &WatchDefinition, sender: &Sender<Notice>, news: &Receiver<Notice>) {
        let mut pause = PAUSE_MIN;
        loop {
            let begun = Instant::now();
            let why = match self.start(watch, sender) {
                Ok(mut process) => match news.recv() {
                    Ok(Notice::Ended) => match process.wait() {
                        Ok(status) => format!("its process has ended: {status}"),
                        Err(error) => format!("its process has ended: {error}"),
                    },
                    Ok(Notice::End) => return end(process, news),
                    _ => return kill(process),
                },
                Err(error) => format!("cannot be started: {error}"),
            };
            if begun.elapsed() > PAUSE_MAX {
                pause = PAUSE_MIN;
            }
            log::warn!(
                target: "agent.watch",
                "{}: {why}; next try in {} s", watch.name, pause.as_secs()
            );
            if !matches!(news.recv_timeout(pause), Err(RecvTimeoutError::Timeout)) {
                return;
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Starts a watch's process, whose exit is reported to `sender`.
    fn start(&self, watch: &WatchDefinition, sender: &Sender<Notice>) -> io::Result<Child> {
        if self.address.is_empty() {
            // Its configuration had no watches when it was started.
            return Err(io::Error::other(
                "watch plans require an HTTP endpoint, which this server has from its next start on",
            ));
        }
        let line = inherited::command_line(&[inherited::OWN_EXECUTABLE.to_owned()]);
        let mut process = Command::new(&line[0])
            .arg0("curia")
            .args(&line[1..])
            .arg("watch")
            .arg(format!("-http-addr={}", self.address))
            .arg(format!("-agent={}", process::id()))
            .env_clear()
            .envs(inherited::environment())
            // Signals from the server's terminal must not reach its watches.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        log::debug!(target: "agent.watch", "{}: started: pid={}", watch.name, process.id());
        let attended = self.attend(&mut process, watch, sender);
        if attended.is_err() {
            let _ = process.kill();
            let _ = process.wait();
        }
        attended.map(|()| process)
    }

    /// Sends a new process its definition, and logs its output.
    fn attend(
        &self,
        process: &mut Child,
        watch: &WatchDefinition,
        sender: &Sender<Notice>,
    ) -> io::Result<()> {
        // No handler runs yet, because the process has no definition.
        let pid = Pid::from_child(process);
        let _ = prlimit(Some(pid), Resource::Nofile, self.descriptors);
        let lines = || thread::Builder::new().name("watch-output".into());
        if let Some(output) = process.stdout.take() {
            let name = watch.name.clone();
            lines().spawn(move || log_lines(output, &name, Level::Debug))?;
        }
        if let Some(mut input) = process.stdin.take() {
            // An early exit is reported below.
            let _ = input.write_all(watch.text.expose().as_bytes());
        }
        if let Some(errors) = process.stderr.take() {
            let (name, sender) = (watch.name.clone(), sender.clone());
            lines().spawn(move || {
                // Handlers do not inherit this stream, so it ends with the process.
                log_lines(errors, &name, Level::Warn);
                let _ = sender.send(Notice::Ended);
            })?;
        }
        Ok(())
    }
}

/// Ends a watch, and waits for it and its handler unless the server stops.
fn end(process: Child, news: &Receiver<Notice>) {
    let _ = kill_process(Pid::from_child(&process), Signal::TERM);
    // The process has ended, or the agent no longer waits for it.
    let _ = news.recv();
    kill(process);
}

/// Kills a watch's process. A running script handler continues; an HTTP handler's request ends.
fn kill(mut process: Child) {
    let _ = process.kill();
    let _ = process.wait();
}

/// Logs the lines of a stream until all its writers have closed it.
fn log_lines(from: impl Read, name: &str, level: Level) {
    let mut from = BufReader::new(from);
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = Read::by_ref(&mut from)
            .take(LINE_BYTES_MAX)
            .read_until(b'\n', &mut line);
        if !read.is_ok_and(|bytes| bytes > 0) {
            return;
        }
        let line = String::from_utf8_lossy(&line);
        log::log!(target: "agent.watch", level, "{name}: {}", line.trim_end());
    }
}

#[cfg(test)]
mod tests {
    use curia_config::acl::Secret;
    use rustix::process::getrlimit;

    use super::*;

    /// A reload that is still reading the configuration when the server is told to stop does not start
    /// the watches again.
    #[test]
    fn none_is_started_once_the_server_stops() {
        let (sender, orders) = mpsc::channel();
        let watches = Watches(sender);
        let watch = |name: &str| WatchDefinition {
            name: name.into(),
            text: Secret::new("{}".into()),
        };
        watches.run(vec![watch("a")]);
        watches.stop();
        watches.run(vec![watch("b")]);
        drop(watches);
        // Without an address there is a thread for each watch, and no process.
        let launch = Arc::new(Launch {
            address: String::new(),
            descriptors: getrlimit(Resource::Nofile),
        });
        run_orders(&orders, &launch);
        assert_eq!(Arc::strong_count(&launch), 1, "a watch has its thread");
    }
}
