//! One agent process, which can be started, killed, paused and started again on the same data.
//!
//! Invariant: an agent that exits by itself is never mistaken for one that was killed.

use std::{
    ffi::OsString,
    fmt::Display,
    fs,
    fs::File,
    io,
    net::{IpAddr, SocketAddr, TcpListener},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::{
    Context, Error, HTTP_PORT, PATIENCE, Result, SERVER_PORT, flags, guard::ChildGuard, http::Http,
    poll,
};

/// How long a killed agent's addresses are waited for; after that its successor says what is wrong.
const ADDRESSES_FREE_MAX: Duration = Duration::from_secs(5);

/// The settings of an agent's next start, and its process while it has one. Dropping it kills the process.
#[derive(Debug)]
pub struct Agent {
    /// The node name.
    pub name: String,
    /// The address of all its ports.
    pub ip: IpAddr,
    /// The data directory.
    pub data: PathBuf,
    /// The executable, and the arguments before the flags.
    pub program: Vec<OsString>,
    /// The flags.
    pub flags: Vec<String>,
    /// Additions to the environment.
    pub env: Vec<(String, String)>,
    /// The hard limit of open files, if not this process's.
    pub descriptors_max: Option<u64>,
    /// Outside the data directory, which belongs to the agent alone and may be full.
    log: PathBuf,
    child: Option<ChildGuard>,
    paused: bool,
}

impl Agent {
    /// `binary agent` with exactly these flags, not started. Its output goes to `home/NAME.log`.
    pub fn new(binary: &Path, home: &Path, name: &str, ip: IpAddr, flags: Vec<String>) -> Self {
        Self {
            name: name.to_owned(),
            ip,
            data: home.join(name),
            program: vec![binary.into(), "agent".into()],
            flags,
            env: vec![("RUST_BACKTRACE".into(), "1".into())],
            descriptors_max: None,
            log: home.join(format!("{name}.log")),
            child: None,
            paused: false,
        }
    }

    /// Replaces the flags by those of its name, address and data directory, and `more`.
    pub fn place(&mut self, more: impl IntoIterator<Item = String>) {
        self.flags = flags::placed(&self.name, self.ip, &self.data);
        self.flags.extend(more);
    }

    /// Gives the next start `-name=value` in place of any earlier value.
    pub fn set_flag(&mut self, name: &str, value: impl Display) {
        let prefix = format!("-{name}=");
        self.flags.retain(|flag| !flag.starts_with(&prefix));
        self.flags.push(format!("{prefix}{value}"));
    }

    /// Gives the next start another address.
    pub fn move_to(&mut self, ip: IpAddr) {
        self.set_flag("bind", ip);
        self.set_flag("client", ip);
        self.ip = ip;
    }

    /// Its address with a port.
    pub fn at(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip, port)
    }

    /// A client of its HTTP API that waits for [`PATIENCE`].
    pub fn http(&self) -> Http {
        Http::new(self.at(HTTP_PORT), PATIENCE)
    }

    /// Starts the process unless it runs. It dies with the calling thread.
    pub fn start(&mut self) -> Result<()> {
        self.start_with(|_| {})
    }

    /// The same, after `prepare` has changed the complete command.
    pub fn start_with(&mut self, prepare: impl FnOnce(&mut Command)) -> Result<()> {
        if self.is_running() {
            return Ok(());
        }
        let open = || File::options().create(true).append(true).open(&self.log);
        let open = || open().context(|| format!("open {}", self.log.display()));
        let mut command = Command::new(&self.program[0]);
        command.args(&self.program[1..]).args(&self.flags);
        command.envs(self.env.iter().cloned());
        command.stdin(Stdio::null()).stdout(open()?).stderr(open()?);
        if let Some(most) = self.descriptors_max {
            let limit = libc::rlimit {
                rlim_cur: most,
                rlim_max: most,
            };
            // SAFETY: between fork and exec only setrlimit is called, which is async-signal-safe.
            unsafe {
                command.pre_exec(move || match libc::setrlimit(libc::RLIMIT_NOFILE, &limit) {
                    0 => Ok(()),
                    _ => Err(io::Error::last_os_error()),
                });
            }
        }
        prepare(&mut command);
        let child = ChildGuard::spawn(&mut command);
        self.child = Some(child.context(|| format!("start {}", self.program[0].display()))?);
        self.paused = false;
        Ok(())
    }

    /// Whether it was started, and neither killed nor waited for since.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// The id of the process, if it runs.
    pub fn pid(&self) -> Option<i32> {
        self.child.as_ref().map(ChildGuard::pid)
    }

    /// Sends a signal. Returns false if there is no process, or it is known to have ended.
    pub fn signal(&self, signal: i32) -> bool {
        self.child.as_ref().is_some_and(|it| it.signal(signal))
    }

    /// SIGSTOP.
    pub fn pause(&mut self) {
        self.paused = self.signal(libc::SIGSTOP);
    }

    /// SIGCONT, if it is paused.
    pub fn resume(&mut self) {
        if std::mem::take(&mut self.paused) {
            self.signal(libc::SIGCONT);
        }
    }

    /// Whether it runs and is not paused.
    pub fn is_responsive(&self) -> bool {
        self.is_running() && !self.paused
    }

    /// `kill -9`. Returns whether it ran, once its addresses can be bound again: the kernel ends a killed
    /// process's io_uring instances in the background, and they hold its sockets some milliseconds longer.
    pub fn kill(&mut self) -> bool {
        if self.child.take().is_none() {
            return false;
        }
        let deadline = Instant::now() + ADDRESSES_FREE_MAX;
        for port in [HTTP_PORT, SERVER_PORT] {
            while TcpListener::bind(self.at(port)).is_err() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        true
    }

    /// The status of a process that has ended without [`Self::kill`].
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.ended()
    }

    /// Waits until the running process ends.
    pub fn wait_for_exit(&mut self) -> Result<ExitStatus> {
        assert!(self.is_running(), "{} does not run", self.name);
        let status = poll(PATIENCE, || self.ended().ok_or(()));
        let late = |()| Error::Server(format!("{} did not end within {PATIENCE:?}", self.name));
        let status = status.map_err(late)?;
        self.child = None;
        Ok(status)
    }

    /// An error with the end of its log if it has ended by itself.
    pub fn check_alive(&mut self) -> Result<()> {
        match self.ended() {
            None => Ok(()),
            Some(status) => Err(Error::Server(format!(
                "{} ended by itself with {status}\n{}",
                self.name,
                self.log_tail(12)
            ))),
        }
    }

    /// Everything that it has written to its standard output and error, in all its starts.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// A heading and the last lines of the log, after the last panic if that is further up.
    pub fn log_tail(&self, lines: usize) -> String {
        let text = self.log_text();
        let shown = tail(&text, lines).join("\n");
        format!("--- last lines of {}:\n{shown}", self.name)
    }

    /// The address of the leader that it knows.
    pub fn leader(&self, timeout: Duration) -> Result<IpAddr> {
        let http = Http::new(self.at(HTTP_PORT), timeout);
        let named = http.document("GET", "/v1/status/leader", &Value::Null)?;
        let leader: Option<SocketAddr> = named.as_str().and_then(|text| text.parse().ok());
        let leader = leader.map(|address| address.ip());
        leader.ok_or_else(|| Error::Server(format!("{} knows no leader", self.name)))
    }
}

/// The position of the leader, if all running `servers` name the same one and it runs. `ask` returns the leader
/// that the server at a position names, as [`Agent::leader`] does.
pub fn agreed_leader<'a>(
    servers: impl IntoIterator<Item = &'a Agent>,
    ask: impl Fn(usize, &Agent) -> Result<IpAddr>,
) -> Result<usize> {
    let mut running: Vec<(usize, &Agent)> = servers.into_iter().enumerate().collect();
    running.retain(|(_, server)| server.is_running());
    let named = running.iter().map(|(at, server)| ask(*at, server));
    let named = named.collect::<Result<Vec<IpAddr>>>()?;
    let is_leader = |(_, server): &&(usize, &Agent)| named.iter().all(|ip| *ip == server.ip);
    let leader = running.iter().find(is_leader).map(|(at, _)| *at);
    leader.ok_or_else(|| Error::Server(format!("the running servers name the leaders {named:?}")))
}

fn tail(log: &str, count: usize) -> Vec<&str> {
    let lines: Vec<&str> = log.lines().collect();
    let (before, last) = lines.split_at(lines.len().saturating_sub(count));
    match before.iter().rposition(|line| line.contains("panicked at")) {
        Some(at) => [&before[at..before.len().min(at + 2)], &["…"], last].concat(),
        None => last.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_above_its_backtrace_is_in_the_tail() {
        let backtrace: String = (0..30).map(|n| format!("  {n}: frame\n")).collect();
        let log = format!("started\nthread 'main' panicked at src/x.rs:1:1:\nwhy\n{backtrace}");
        let shown = tail(&log, 8);
        assert_eq!((shown[1], shown.len()), ("why", 3 + 8));
        assert_eq!(tail("a\nb\n", 8), ["a", "b"]);
    }
}
