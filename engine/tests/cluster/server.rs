//! One `curia agent` process of a test.

use std::{
    fs,
    net::{IpAddr, SocketAddr, TcpListener},
    ops::{Deref, DerefMut},
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::ExitStatus,
    sync::atomic::{AtomicU64, Ordering},
};

use curia_harness::{Agent, HTTP_PORT, SERVER_PORT};

use super::{CURIA, must, wait_for};

/// Lines of a server's log that a failing test prints.
const LOG_LINES_SHOWN: usize = 60;
/// What the file of an optimised program keeps resident, MiB. That of a test build is several times as long.
const PROGRAM_MIB: u64 = 24;

/// An [`Agent`] whose operations must succeed. A test that fails prints the end of its log.
pub struct Server {
    agent: Agent,
    temporary: PathBuf,
    /// The most of its file that the process has had resident, MiB. The kernel can evict those pages after the peak.
    file_mib: AtomicU64,
}

impl Deref for Server {
    type Target = Agent;
    fn deref(&self) -> &Agent {
        &self.agent
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Agent {
        &mut self.agent
    }
}

impl Server {
    /// A server that was never started. Its log and temporary directory lie beside its data.
    pub fn new(home: &Path, name: &str, ip: IpAddr, flags: Vec<String>) -> Self {
        let temporary = home.join(format!("{name}.tmp"));
        fs::create_dir_all(&temporary).expect("the test's directory is writable");
        let mut agent = Agent::new(CURIA.as_ref(), home, name, ip, flags);
        (agent.env).push(("TMPDIR".into(), temporary.display().to_string()));
        Self {
            agent,
            temporary,
            file_mib: AtomicU64::new(0),
        }
    }

    pub fn http_address(&self) -> SocketAddr {
        self.at(HTTP_PORT)
    }

    pub fn server_address(&self) -> SocketAddr {
        self.at(SERVER_PORT)
    }

    /// The Raft term of shard 0.
    pub fn term(&self) -> u64 {
        let own = wait_for("the term", || self.document("/v1/agent/self"));
        let term = own["Stats"]["raft"]["term"].as_str().unwrap();
        term.parse().unwrap()
    }

    /// Where the server's temporary files go (`-dev`).
    pub fn temporary(&self) -> &Path {
        &self.temporary
    }

    /// Starts the process. Its output is appended to its log.
    pub fn start(&mut self) {
        assert!(!self.is_running(), "{} runs already", self.name);
        self.file_mib = AtomicU64::new(0);
        must(self.agent.start());
    }

    /// Runs the process to its end, which must come by itself; its status and what it said.
    pub fn run_to_its_end(&mut self) -> (ExitStatus, String) {
        let before = self.log_text().len();
        self.start();
        let status = self.wait_for_exit();
        (status, self.log_text()[before..].to_owned())
    }

    pub fn pid(&self) -> i32 {
        (self.agent.pid()).unwrap_or_else(|| panic!("{} does not run", self.name))
    }

    pub fn signal(&self, signal: i32) {
        assert!(
            self.agent.signal(signal),
            "signal {signal} to {}",
            self.name
        );
    }

    /// `kill -9`, and waits until the process is gone.
    pub fn kill(&mut self) {
        self.signal(libc::SIGKILL);
        let status = self.wait_for_exit();
        assert_eq!(
            status.signal(),
            Some(libc::SIGKILL),
            "{} had ended before it was killed: {status}",
            self.name
        );
    }

    /// Listens at a port of this ended server. The kernel closes its io_uring instances, and so its sockets, later.
    pub fn take_port(&self, port: u16) -> TcpListener {
        wait_for("the port of an ended server", || {
            TcpListener::bind(self.at(port)).map_err(|why| why.to_string())
        })
    }

    /// SIGTERM, and waits for a clean end.
    pub fn stop(&mut self) {
        self.stop_by(libc::SIGTERM);
    }

    /// The same with any signal, for a server that does not start again.
    pub fn end(mut self, signal: i32) {
        self.stop_by(signal);
    }

    fn stop_by(&mut self, signal: i32) {
        self.signal(signal);
        let status = self.wait_for_exit();
        assert!(
            status.success(),
            "{} did not stop cleanly: {status}",
            self.name
        );
    }

    /// Stops the process from running, and knows that it has.
    pub fn pause(&mut self) {
        self.agent.pause();
        let stat = format!("/proc/{}/stat", self.pid());
        wait_for("a stopped process", || {
            let text = fs::read_to_string(&stat).map_err(|e| e.to_string())?;
            let state = text.rsplit(") ").next().unwrap_or_default().chars().next();
            super::check(state == Some('T'), || format!("state {state:?}"))
        });
    }

    /// Waits until the process ends by itself.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        must(self.agent.wait_for_exit())
    }

    /// Waits until the log holds `text`.
    pub fn wait_for_log(&self, text: &str) {
        wait_for(&format!("{} says {text:?}", self.name), || {
            super::check(self.log_text().contains(text), || "it did not".to_owned())
        });
    }

    /// Removes what the server stored.
    pub fn wipe(&self) {
        assert!(!self.is_running(), "{} still runs", self.name);
        fs::remove_dir_all(&self.data).expect("the data directory can be removed");
    }

    /// Files of its first executor's log, in order.
    pub fn segments(&self) -> Vec<PathBuf> {
        self.segments_of(0)
    }

    /// Files of an executor's log, in order.
    pub fn segments_of(&self, executor: usize) -> Vec<PathBuf> {
        let mut files: Vec<PathBuf> = fs::read_dir(self.data.join(format!("log-{executor}")))
            .expect("the log's folder can be read")
            .map(|entry| entry.expect("an entry can be read").path())
            .filter(|path| {
                path.extension()
                    .is_some_and(|extension| extension == "segment")
            })
            .collect();
        files.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
        files
    }

    /// Names of its completed snapshots.
    pub fn snapshots(&self) -> Vec<String> {
        let Ok(files) = fs::read_dir(self.data.join("images")) else {
            return Vec::new();
        };
        files
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect()
    }

    /// The peak of its resident memory, MiB, if it were an optimised program.
    pub fn peak_mib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let [peak, file] = ["VmHWM:", "RssFile:"].map(|name| {
            let mut words = status.split_once(name).unwrap().1.split_whitespace();
            words.next().unwrap().parse::<u64>().unwrap() / 1024
        });
        let file = self.file_mib.fetch_max(file, Ordering::Relaxed).max(file);
        peak.saturating_sub(file) + file.min(PROGRAM_MIB)
    }

    /// Counters and gauges of `/v1/agent/metrics`.
    pub fn metric(&self, name: &str) -> f64 {
        let json = self.get_any("/v1/agent/metrics").json();
        let all = ["Gauges", "Counters"]
            .into_iter()
            .filter_map(|kind| json[kind].as_array())
            .flatten();
        let found = all.into_iter().find(|metric| metric["Name"] == name);
        found
            .and_then(|metric| metric["Value"].as_f64())
            .unwrap_or_else(|| panic!("no metric {name}"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log_tail(LOG_LINES_SHOWN));
        }
    }
}
