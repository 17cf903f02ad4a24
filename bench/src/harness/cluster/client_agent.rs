//! Runs one real client agent for a benchmark.

use std::{collections::BTreeSet, fs, net::Ipv4Addr, path::Path, time::Duration};

use curia_harness::{Agent, SERVER_PORT, flags};

use super::{Node, operator, wait_until};
use crate::{Context, Error, Result};

const ATTACH_TRIES_MAX: usize = 60;
const REQUEST_MAX: Duration = Duration::from_secs(10);

/// A `curia agent` or `consul agent` process without `-server`.
pub(crate) struct ClientAgent {
    pub(crate) name: String,
    pub(crate) node: Node,
    agent: Agent,
}

impl ClientAgent {
    /// Starts a client at `ip` that joins `server`, with its data below `home`.
    pub(crate) fn start(
        binary: &Path,
        name: &str,
        ip: Ipv4Addr,
        server: &Node,
        home: &Path,
        more: &[String],
    ) -> Result<Self> {
        let mut agent = Agent::new(binary, home, name, ip.into(), Vec::new());
        agent.place(flags::joining([server.ip]).chain(more.iter().cloned()));
        agent.flags.insert(0, "-log-level=err".into());
        agent.start()?;
        let node = Node {
            position: 0,
            ip,
            data_dir: agent.data.clone(),
            token: None,
        };
        let name = name.into();
        Ok(Self { name, node, agent })
    }

    /// Starts the process, after [`Self::kill`].
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.agent.start()
    }

    /// Stops the process with SIGTERM, and starts `binary` on its data.
    pub(crate) fn restart_with(&mut self, binary: &Path) -> Result<()> {
        self.agent.check_alive()?;
        self.agent.signal(libc::SIGTERM);
        self.agent.wait_for_exit()?;
        self.agent.program[0] = binary.into();
        self.agent.start()
    }

    /// Restarts the client until it is attached to `server`. A client chooses its server at random.
    pub(crate) fn attach_to(&mut self, server: &Node) -> Result<()> {
        for _ in 0..ATTACH_TRIES_MAX {
            let chosen = wait_until("a client agent with one server", || {
                operator::request(&self.node, "GET", "/v1/catalog/nodes", REQUEST_MAX)?;
                let servers = self.servers()?;
                Ok(servers.first().copied().filter(|_| servers.len() == 1))
            })?;
            if chosen == server.ip {
                return Ok(());
            }
            self.kill();
            // The kernel closes the sockets of a killed process's rings a little later.
            wait_until("the sockets of a killed client closed", || {
                Ok(self.servers()?.is_empty().then_some(()))
            })?;
            self.restart()?;
        }
        Err(Error::Server(format!(
            "{} did not choose {} in {ATTACH_TRIES_MAX} starts",
            self.name,
            server.name()
        )))
    }

    /// The servers that the client has connections to.
    fn servers(&self) -> Result<BTreeSet<Ipv4Addr>> {
        Ok(self
            .links()?
            .into_iter()
            .map(|(server, _)| server)
            .collect())
    }

    /// Its connections to server ports: the server, and its own port.
    pub(crate) fn links(&self) -> Result<BTreeSet<(Ipv4Addr, u16)>> {
        const ESTABLISHED: &str = "01";
        let table = fs::read_to_string("/proc/net/tcp").context(|| "read /proc/net/tcp".into())?;
        let address = |text: &str| {
            let (ip, port) = text.split_once(':')?;
            let ip = Ipv4Addr::from(u32::from_str_radix(ip, 16).ok()?.to_ne_bytes());
            Some((ip, u16::from_str_radix(port, 16).ok()?))
        };
        let server = |line: &str| {
            let mut fields = line.split_whitespace().skip(1);
            let ((own, own_port), (ip, port)) =
                (address(fields.next()?)?, address(fields.next()?)?);
            (own == self.node.ip && port == SERVER_PORT && fields.next()? == ESTABLISHED)
                .then_some((ip, own_port))
        };
        Ok(table.lines().filter_map(server).collect())
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self) {
        self.agent.kill();
    }

    /// SIGSTOP.
    pub(crate) fn pause(&self) {
        self.agent.signal(libc::SIGSTOP);
    }

    pub(crate) fn pid(&self) -> i32 {
        self.agent.pid().expect("the client runs")
    }
}
