//! Starts a group of test servers and waits until they form one cluster.

use std::{
    net::{IpAddr, Ipv4Addr},
    ops::{Index, IndexMut},
    path::PathBuf,
    sync::atomic::{AtomicU32, Ordering},
};

use curia_harness::{agent::agreed_leader, flags};
use tempfile::TempDir;

use super::{PATIENCE, check, http::Row, server::Server, wait_for};

/// Addresses of one test.
const ADDRESSES_PER_TEST: u8 = 8;
/// Tests whose addresses differ in the last octet only.
const BLOCKS: u32 = 255 / ADDRESSES_PER_TEST as u32;

/// The executors of the servers whose test chooses no number; 1 if it is not set.
const EXECUTORS_VARIABLE: &str = "CURIA_TEST_EXECUTORS";

/// For tests that need one leader throughout: it may stand still for more than a second. The first
/// election takes that much longer.
pub const STEADY: &str = "-set=performance.raft_multiplier=3";

/// Most tests speak to the server port in plain text, also with ACLs.
pub const OPEN_SERVER_PORT: &str = "-set=insecure.server_port=true";

/// Servers of one test, on addresses that no other test uses.
pub struct Group {
    pub servers: Vec<Server>,
    net: (u8, u8, u8),
    home: PathBuf,
    /// Whether its agents get [`OPEN_SERVER_PORT`].
    is_open: bool,
    /// Removed at the end, unless the test failed.
    _home: Option<TempDir>,
}

impl Group {
    /// A group without servers.
    pub fn empty() -> Self {
        let mut group = Self::with_defaults();
        group.is_open = true;
        group
    }

    /// The same, whose agents protect the server port as by default.
    pub fn with_defaults() -> Self {
        static TESTS: AtomicU32 = AtomicU32::new(0);
        let test = TESTS.fetch_add(1, Ordering::Relaxed);
        let (more, block) = (test / BLOCKS, test % BLOCKS);
        let pid = std::process::id();
        let net = (
            1 + ((pid >> 8) + 37 * more) as u8 % 254,
            pid as u8,
            1 + block as u8 * ADDRESSES_PER_TEST,
        );
        // With a space, so that a test that does not quote its paths fails in any checkout.
        let home = TempDir::with_prefix_in("cluster ", env!("CARGO_TARGET_TMPDIR"))
            .expect("a directory on the disk");
        Self {
            servers: Vec::new(),
            net,
            home: home.path().to_owned(),
            is_open: false,
            _home: Some(home),
        }
    }

    /// `size` servers that will form one cluster, not started. `flags` go to each of them.
    pub fn new(size: usize, flags: &[&str]) -> Self {
        let mut group = Self::empty();
        for _ in 0..size {
            group.add(size, flags);
        }
        group
    }

    /// The same, after [`Self::form`].
    pub fn formed(size: usize, flags: &[&str]) -> Self {
        let mut group = Self::new(size, flags);
        group.form();
        group
    }

    /// One more server, not started, that expects a cluster of `expect`.
    pub fn add(&mut self, expect: usize, flags: &[&str]) -> &mut Server {
        let at = self.servers.len();
        let seeds = (0..expect.max(at)).map(|at| format!("{}:8300", self.ip(at)));
        let mut all = vec![
            format!("-bootstrap-expect={expect}"),
            format!("-retry-join={}", Vec::from_iter(seeds).join(",")),
        ];
        all.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self.add_plain(&all)
    }

    /// One more server with these flags beside, or instead of, its name, addresses and data directory.
    pub fn add_plain(&mut self, flags: &[String]) -> &mut Server {
        let at = self.servers.len();
        let (name, ip) = (format!("s{}", at + 1), self.ip(at));
        let executors = std::env::var(EXECUTORS_VARIABLE).unwrap_or_else(|_| "1".to_owned());
        let mut all = flags::placed(&name, ip, &self.home.join(&name));
        all.push(format!("-executors={executors}"));
        let common = [
            "-server",
            "-http-port=8500",
            "-server-port=8300",
            "-log-level=debug",
        ];
        all.extend(common.map(String::from));
        // A few small segments, or a hundred servers would spend the test on zero-filling.
        all.push("-set=log.segment_mb=4".to_owned());
        all.extend(self.is_open.then(|| OPEN_SERVER_PORT.to_owned()));
        let name_of = |flag: &str| flag.split('=').next().unwrap_or_default().to_owned();
        all.retain(|default| {
            default.starts_with("-set")
                || flags.iter().all(|flag| name_of(flag) != name_of(default))
        });
        all.extend_from_slice(flags);
        let server = Server::new(&self.home, &name, ip, all);
        self.servers.push(server);
        self.servers.last_mut().expect("just added")
    }

    /// A client agent with the address `slot` and these further flags, not started. Its files are named `label`.
    pub fn client(&self, slot: usize, name: &str, label: &str, more: &[&str]) -> Server {
        let mut all = flags::placed(name, self.ip(slot), &self.home.join(label));
        all.extend(self.is_open.then(|| OPEN_SERVER_PORT.to_owned()));
        all.extend(more.iter().map(|flag| (*flag).to_owned()));
        Server::new(&self.home, label, self.ip(slot), all)
    }

    /// Address of the server at `at`, there or to come.
    pub fn ip(&self, at: usize) -> IpAddr {
        assert!(
            at < usize::from(ADDRESSES_PER_TEST),
            "more servers than addresses"
        );
        let (a, b, c) = self.net;
        // The first octets tell processes apart, the third tests, the last servers.
        IpAddr::V4(Ipv4Addr::new(127, a, b, c + at as u8))
    }

    /// Directory of the test.
    pub fn home(&self) -> &std::path::Path {
        &self.home
    }

    /// Lets the servers choose their executors from the next start on, for more processors than this machine may have.
    pub fn use_large_machine(&mut self) {
        let environment = super::must(curia_harness::large_machine::environment(&self.home));
        for server in &mut self.servers {
            server.flags.retain(|flag| !flag.starts_with("-executors="));
            server.env.extend_from_slice(&environment);
        }
    }

    pub fn start_all(&mut self) {
        for server in self
            .servers
            .iter_mut()
            .filter(|server| !server.is_running())
        {
            server.start();
        }
    }

    /// Starts all servers, and waits until each is ready.
    ///
    /// A follower names its leader before it has applied anything. Until then it forwards even `stale` reads.
    pub fn form(&mut self) {
        self.start_all();
        self.wait_for_leader();
        for server in &self.servers {
            server.get_until_ok("/v1/agent/ready");
        }
    }

    /// Waits until all running servers name the same leader, which is one of them; its position.
    pub fn wait_for_leader(&self) -> usize {
        wait_for("a leader that all agree on", || self.leader())
    }

    /// The leader, when all running servers name the same one and it leads.
    pub fn leader(&self) -> Result<usize, String> {
        let servers = self.servers.iter().map(|server| &**server);
        agreed_leader(servers, |_, server| server.leader(PATIENCE)).map_err(|why| why.to_string())
    }

    /// Positions of running servers that do not lead.
    pub fn followers(&self) -> Vec<usize> {
        let leader = self.wait_for_leader();
        (0..self.servers.len())
            .filter(|at| *at != leader && self.servers[*at].is_running())
            .collect()
    }

    /// Waits until all running servers hold what the leader (asked for the newest) holds, as their
    /// own (stale) listings show; the rows. For when nobody writes.
    pub fn wait_for_equal_states(&self) -> Vec<Row> {
        self.wait_for_equal_rows(&[String::new()])
    }

    /// The same for these prefixes: with shards there is no listing of everything.
    pub fn wait_for_equal_rows(&self, prefixes: &[String]) -> Vec<Row> {
        let newest = wait_for("a consistent listing", || {
            let server = self
                .servers
                .iter()
                .find(|server| server.is_running())
                .ok_or("no server runs")?;
            list(server, prefixes, "consistent")
        });
        for server in self.servers.iter().filter(|server| server.is_running()) {
            wait_for("all servers hold the same state", || {
                let rows = list(server, prefixes, "stale")?;
                check(rows == newest, || {
                    let differ = rows.iter().zip(&newest).find(|(a, b)| a != b);
                    let (found, wanted) = (rows.len(), newest.len());
                    format!(
                        "{} holds {found} rows, the leader {wanted}; first difference {differ:?}",
                        server.name
                    )
                })
            });
        }
        newest
    }
}

fn list(server: &Server, prefixes: &[String], mode: &str) -> Result<Vec<Row>, String> {
    let mut rows = Vec::new();
    for prefix in prefixes {
        let answer = server
            .http()
            .get(&format!("/v1/kv/{prefix}?recurse&{mode}"));
        let answer = answer.map_err(|why| format!("{}: {why:?}", server.name))?;
        check(matches!(answer.status, 200 | 404), || {
            format!("{}: {}", server.name, answer.text())
        })?;
        rows.extend(answer.rows());
    }
    Ok(rows)
}

impl Index<usize> for Group {
    type Output = Server;
    fn index(&self, at: usize) -> &Server {
        &self.servers[at]
    }
}

impl IndexMut<usize> for Group {
    fn index_mut(&mut self, at: usize) -> &mut Server {
        &mut self.servers[at]
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.servers.clear();
        if std::thread::panicking()
            && let Some(home) = self._home.take()
        {
            eprintln!("kept for inspection: {}", home.keep().display());
        }
    }
}
