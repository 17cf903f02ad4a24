//! The servers of a nemesis run, while they are added, removed and moved.
//!
//! Their limits are so small that snapshots, compaction and new segments occur constantly. They run on both I/O
//! backends, and each restart changes a server's.

use std::{
    fs,
    fs::File,
    net::{Ipv4Addr, SocketAddr},
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    time::Duration,
};

use curia_harness::{Agent, HTTP_PORT, acl::ROOT, agent::agreed_leader, flags, poll};
use curia_runtime::executor::{BACKEND_VARIABLE, Backend};

use super::{
    disk::Disk,
    endpoints::{Endpoint, Endpoints},
    quota::Quota,
};
use crate::{Context, Error, Result, harness::cluster::Node};

/// Small limits, so that everything that happens rarely happens often.
pub const SMALL_LIMITS: [&str; 7] = [
    "-set=raft_snapshot_threshold=200",
    "-set=raft_snapshot_interval=200ms",
    "-set=raft_trailing_logs=30",
    "-set=log.segment_mb=2",
    // Who cannot reach a leader says so soon, or clients would spend the run waiting.
    "-set=performance.rpc_hold_timeout=1s",
    "-set=autopilot.server_stabilization_time=300ms",
    "-log-level=info",
];
/// With this flag, a server leaves its cluster on [`LEAVE_SIGNAL`], and still only stops on SIGTERM.
pub const LEAVE_FLAG: &str = "-set=skip_leave_on_interrupt=false";
/// See [`LEAVE_FLAG`].
pub const LEAVE_SIGNAL: i32 = libc::SIGINT;
const PROBE_MAX: Duration = Duration::from_secs(2);
/// Lines of a log that a failure shows.
const LOG_LINES: usize = 12;

/// The distance between a server's two addresses.
const MOVE_DISTANCE: u8 = 128;

/// One server's place, and its process while it has one.
#[derive(Debug)]
pub struct Server {
    /// Goes first: a disk is unmounted when nobody uses it.
    pub agent: Agent,
    /// It was told to leave, so it may exit with success.
    pub leaving: bool,
    /// Whether it runs the previous release.
    is_previous: bool,
    node: Node,
    starts: u64,
    /// What its data lies on; `None` for the host's file system.
    pub disk: Option<Disk>,
    /// Its monotonic clocks are this many seconds ahead, from its next start on.
    pub ahead_s: u64,
    /// The group with its memory limit, from its next start on.
    pub memory: Option<Quota>,
}

/// The servers that belong in the peer set. A position is an index into them; after a removal it may
/// differ from [`Node::position`], which names the server.
#[derive(Debug)]
pub struct Servers {
    /// The flags that replace default limits; at first [`SMALL_LIMITS`].
    pub limits: &'static [&'static str],
    /// Further flags of each server; set before the first start.
    pub flags: Vec<String>,
    /// Additions to the environment of each server.
    pub env: Vec<(String, String)>,
    /// The executable.
    pub binary: PathBuf,
    /// The executable of the previous release; see [`Self::use_previous`].
    previous: Option<PathBuf>,
    /// Whether servers of the previous release change to the current one during the run.
    is_upgrade: bool,
    nodes: Vec<Node>,
    all: Vec<Server>,
    /// The size at which the cluster formed.
    size: usize,
    /// A place without data, outside the cluster.
    spare: Option<Server>,
    endpoints: Endpoints,
}

/// The variable that puts every other agent on epoll.
pub(super) fn epoll_if_even(number: u64) -> Option<(String, String)> {
    let variable = (BACKEND_VARIABLE.to_owned(), Backend::Epoll.to_string());
    number.is_multiple_of(2).then_some(variable)
}

impl Servers {
    /// Places for `count` servers, and a spare if asked, under `home`; none is started. A disk is asked for each.
    pub fn new(
        binary: &Path,
        home: &Path,
        network: [u8; 3],
        count: usize,
        spare: bool,
        mut disk: impl FnMut(&Path) -> Result<Option<Disk>>,
    ) -> Result<Self> {
        let [a, b, c] = network;
        let mut all = Vec::new();
        for position in 0..count + usize::from(spare) {
            let place = home.join(format!("node-{}", position + 1));
            fs::create_dir_all(&place).context(|| format!("create {}", place.display()))?;
            let disk = disk(&place)?;
            let data = place.join("disk");
            fs::create_dir_all(&data).context(|| format!("create {}", data.display()))?;
            let node = Node {
                position,
                ip: Ipv4Addr::new(a, b, c, 1 + position as u8),
                data_dir: place.join("disk").join("data"),
                token: Some(ROOT),
            };
            let mut agent = Agent::new(binary, home, &node.name(), node.ip.into(), Vec::new());
            agent.data.clone_from(&node.data_dir);
            all.push(Server {
                agent,
                node,
                disk,
                ahead_s: 0,
                memory: None,
                starts: 0,
                leaving: false,
                is_previous: false,
            });
        }
        let mut servers = Self {
            limits: &SMALL_LIMITS,
            flags: Vec::new(),
            binary: binary.to_owned(),
            nodes: Vec::new(),
            size: count,
            spare: all.split_off(count).pop(),
            all,
            endpoints: Endpoints::default(),
            env: Vec::new(),
            previous: None,
            is_upgrade: false,
        };
        servers.publish();
        Ok(servers)
    }

    fn publish(&mut self) {
        self.nodes = self.all.iter().map(|server| server.node.clone()).collect();
        let endpoint = |server: &Server| Endpoint {
            name: server.node.name(),
            ip: server.node.ip,
            starts: server.starts,
            is_client: false,
            is_secondary: false,
        };
        self.endpoints
            .set_servers(self.all.iter().map(endpoint).collect());
    }

    /// Gives every second server the previous release, or all of them for an upgrade. Call it before the first start.
    pub fn use_previous(&mut self, binary: &Path, is_upgrade: bool) {
        (self.previous, self.is_upgrade) = (Some(binary.to_owned()), is_upgrade);
        for server in &mut self.all {
            server.is_previous = is_upgrade || server.node.position % 2 == 1;
        }
        self.publish();
    }

    /// The executable of the previous release, if the run has one.
    pub fn previous(&self) -> Option<&PathBuf> {
        self.previous.as_ref()
    }

    /// Whether a server has yet to be upgraded.
    pub fn is_upgrading(&self) -> bool {
        self.is_upgrade && self.all.iter().any(|server| server.is_previous)
    }

    /// In an upgrade, gives one of these stopped servers the current build. Returns whether one still needed that.
    pub fn upgrade_one(&mut self, stopped: &[usize]) -> bool {
        let old = stopped.iter().find(|at| self.all[**at].is_previous);
        let old = old.filter(|_| self.is_upgrade);
        old.map(|at| self.all[*at].is_previous = false).is_some()
    }

    /// The list for clients, which follows every change.
    pub fn endpoints(&self) -> Endpoints {
        self.endpoints.clone()
    }

    /// Every address that a server has or may get.
    pub fn all_addresses(&self) -> Vec<Ipv4Addr> {
        let ips = self
            .all
            .iter()
            .chain(&self.spare)
            .map(|server| server.node.ip);
        ips.flat_map(|ip| [ip, moved(ip)]).collect()
    }

    /// The servers' names and addresses, by position.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Whether the spare is in use.
    pub fn has_grown(&self) -> bool {
        self.count() > self.size
    }

    /// Starts the spare, at the last position.
    pub fn add_spare(&mut self) -> Result<()> {
        self.all.push(self.spare.take().expect("the spare is free"));
        self.publish();
        self.start(self.count() - 1)
    }

    /// Kills a server that has left the peer set, and makes its place the spare. The last server takes
    /// its position.
    pub fn retire(&mut self, position: usize) -> Result<()> {
        self.check_alive()?;
        self.kill_after_power_cut(&[position]);
        self.erase(position)?;
        self.all[position].leaving = false;
        self.spare = Some(self.all.swap_remove(position));
        self.publish();
        Ok(())
    }

    /// Removes the data directory of a stopped server, durably, so that no power cut brings part of it back.
    pub fn erase(&self, position: usize) -> Result<()> {
        let data = &self.nodes[position].data_dir;
        fs::remove_dir_all(data)
            .and_then(|()| File::open(data.parent().unwrap_or(data))?.sync_all())
            .context(|| format!("remove {}", data.display()))
    }

    /// Gives a stopped server the other of its two addresses.
    pub fn change_address(&mut self, position: usize) {
        let Server { node, agent, .. } = &mut self.all[position];
        node.ip = moved(node.ip);
        agent.move_to(node.ip.into());
        self.publish();
    }

    /// How many places there are.
    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// One place.
    pub fn at(&mut self, position: usize) -> &mut Server {
        &mut self.all[position]
    }

    /// Its address.
    pub fn ip(&self, position: usize) -> Ipv4Addr {
        self.nodes[position].ip
    }

    /// Where HTTP is spoken.
    pub fn http(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|n| n.at(HTTP_PORT)).collect()
    }

    /// Starts one that does not run.
    pub fn start(&mut self, position: usize) -> Result<()> {
        if self.all[position].agent.is_running() {
            return Ok(());
        }
        self.all[position].starts += 1;
        self.publish();
        let previous = self.previous().filter(|_| self.all[position].is_previous);
        let binary = previous.unwrap_or(&self.binary).clone();
        let Server {
            agent,
            ahead_s,
            memory,
            starts,
            ..
        } = &mut self.all[position];
        let seeds = self.nodes[..self.size].iter().map(|node| node.ip);
        agent.place(flags::server(self.size, seeds));
        // A state that fills the memory takes longer to write than the interval between these snapshots.
        let limits = self.limits.iter().copied().filter(|_| memory.is_none());
        agent.flags.extend(limits.map(String::from));
        agent.flags.extend_from_slice(&self.flags);
        agent.program = vec![binary.into(), "agent".into()];
        (agent.program).splice(..0, memory.iter().flat_map(Quota::launcher));
        agent.env.clone_from(&self.env);
        agent.env.extend(epoll_if_even(position as u64 + *starts));
        if *ahead_s > 0 {
            // `unshare` becomes the server, so the process stays the one that is watched and killed.
            let shift = format!("unshare --time --boottime {ahead_s} --monotonic {ahead_s}");
            agent.program.splice(..0, shift.split(' ').map(Into::into));
        }
        agent.start()
    }

    /// SIGTERM, and a violation unless the server exits cleanly.
    pub fn stop(&mut self, position: usize) -> Result<()> {
        self.all[position].agent.signal(libc::SIGTERM);
        self.await_clean_exit(position, libc::SIGTERM)
    }

    /// A violation unless a server that has been sent `signal` exits cleanly.
    pub fn await_clean_exit(&mut self, position: usize, signal: i32) -> Result<()> {
        let agent = &mut self.all[position].agent;
        let status = agent.wait_for_exit()?;
        // A server that has just been started does not handle the signal yet.
        if status.success() || status.signal() == Some(signal) {
            return Ok(());
        }
        let log = agent.log_tail(LOG_LINES);
        Err(Error::Violation(format!(
            "signal {signal} ended a server with {status}\n{log}"
        )))
    }

    /// `kill -9` of several at once; returns how many of them ran. `Err` if one of them had ended
    /// by itself.
    pub fn kill(&mut self, positions: &[usize]) -> Result<usize> {
        self.check_alive()?;
        Ok(self.kill_after_power_cut(positions))
    }

    /// The same of servers whose disks are gone: those may have ended because of that.
    pub fn kill_after_power_cut(&mut self, positions: &[usize]) -> usize {
        for &at in positions {
            self.all[at].agent.signal(libc::SIGKILL);
        }
        positions
            .iter()
            .filter(|at| self.all[**at].agent.kill())
            .count()
    }

    /// Process id of one that runs.
    pub fn pid(&self, position: usize) -> Option<i32> {
        self.all[position].agent.pid()
    }

    /// `Err` with the end of its log if one has ended by itself.
    pub fn check_alive(&mut self) -> Result<()> {
        self.all.iter_mut().try_for_each(|server| {
            let has_left = server.leaving && server.agent.ended().is_none_or(|it| it.success());
            if has_left {
                Ok(())
            } else {
                server.agent.check_alive()
            }
        })
    }

    /// The end of a server's log.
    pub fn last_words(&self, position: usize) -> String {
        self.all[position].agent.log_tail(LOG_LINES)
    }

    /// The end of every server's log.
    pub fn all_last_words(&self) -> String {
        Vec::from_iter((0..self.count()).map(|at| self.last_words(at))).join("\n")
    }

    /// Starts one, and waits until it has opened its log and its state, or has ended by itself: then true.
    /// That it answers proves nothing: it does so while it still reads them.
    pub fn start_ends(&mut self, position: usize, patience: Duration) -> Result<bool> {
        const SERVING: &str = ": serving: cluster=";
        let before = self.count_in_log(position, SERVING);
        self.start(position)?;
        let ended = poll(patience, || match self.all[position].agent.ended() {
            None if self.count_in_log(position, SERVING) == before => Err(()),
            status => Ok(status.is_some()),
        });
        Ok(ended == Ok(true))
    }

    /// How often a server has logged a text.
    pub fn count_in_log(&self, position: usize, what: &str) -> usize {
        self.all[position].agent.log_text().matches(what).count()
    }

    /// The processes, by position.
    pub fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.all.iter().map(|server| &server.agent)
    }

    /// The leader according to any running server; used to choose fault targets, not for checks.
    pub fn leader(&self) -> Option<usize> {
        let mut asked = self.agents().filter(|agent| agent.is_responsive());
        let leader = asked.find_map(|agent| agent.leader(PROBE_MAX).ok())?;
        self.agents().position(|agent| agent.ip == leader)
    }

    /// Waits until all name the same leader.
    pub fn wait_agreed(&mut self, patience: Duration) -> Result<usize> {
        self.wait("no leader that all agree on", patience, |servers| {
            agreed_leader(servers.agents(), |_, agent| agent.leader(PROBE_MAX))
        })
    }

    /// Repeats `attempt` until it succeeds. It is a violation if a server exits, or the time is up.
    pub fn wait<T>(
        &mut self,
        failure: &str,
        patience: Duration,
        mut attempt: impl FnMut(&Self) -> Result<T>,
    ) -> Result<T> {
        let result = poll(patience, || match self.check_alive() {
            Ok(()) => attempt(self).map(Ok),
            Err(ended) => Ok(Err(ended)),
        });
        result.map_err(|why| {
            let logs = self.all_last_words();
            Error::Violation(format!(
                "{failure} within {patience:?} without faults: {why}\n{logs}"
            ))
        })?
    }
}

fn moved(ip: Ipv4Addr) -> Ipv4Addr {
    Ipv4Addr::from_bits(ip.to_bits() ^ u32::from(MOVE_DISTANCE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgrade_changes_one_stopped_server_at_a_time() {
        let (home, binary) = (tempfile::tempdir().unwrap(), Path::new("/bin/true"));
        let mut servers =
            Servers::new(binary, home.path(), [127, 0, 88], 3, false, |_| Ok(None)).unwrap();
        servers.use_previous(binary, false);
        assert!(!servers.is_upgrading() && !servers.upgrade_one(&[1]));

        servers.use_previous(binary, true);
        let upgraded = [(); 3].map(|()| servers.upgrade_one(&[0, 2]));
        assert_eq!(upgraded, [true, true, false]);
        assert!(servers.is_upgrading());
        assert!(servers.upgrade_one(&[1]) && !servers.is_upgrading());
    }

    #[test]
    fn clients_see_the_addresses_after_an_addition_a_removal_and_a_move() {
        let home = tempfile::tempdir().unwrap();
        let binary = Path::new("/bin/true");
        let mut servers =
            Servers::new(binary, home.path(), [127, 0, 88], 3, true, |_| Ok(None)).unwrap();
        let addresses = servers.endpoints();
        let hosts = || -> Vec<u8> { addresses.get().iter().map(|it| it.ip.octets()[3]).collect() };
        assert_eq!(hosts(), [1, 2, 3]);
        servers.add_spare().unwrap();
        // `true` exits at once, which must not count as a crash.
        servers.at(3).leaving = true;
        assert!(servers.has_grown());
        assert_eq!(hosts(), [1, 2, 3, 4]);

        let data = servers.nodes()[0].data_dir.clone();
        fs::create_dir(&data).unwrap();
        servers.retire(0).unwrap();
        assert!(!data.exists() && !servers.has_grown());
        assert_eq!(servers.nodes()[0].name(), "node-4");
        servers.change_address(1);
        assert_eq!(hosts(), [4, 130, 3]);
    }
}
