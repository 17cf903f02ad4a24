//! Runs the servers in private namespaces and injects network faults between them.
//!
//! This process moves into its own network and mount namespaces, and so does every process and thread
//! that it starts afterwards. The machine's loopback interface is not touched, and mounts disappear
//! with the last process, however it exits. Inside, routing rules drop all packets from one address to
//! another, a packet filter drops a fraction, and an htb queue delays some. netem could do all three,
//! but is not available everywhere.
//!
//! Invariant: the host's capabilities are detected here, once, by trying each.

use std::{
    fmt::Display,
    fs, io,
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
};

use curia_harness::{
    network::{self, Cuts, unshare},
    tool,
};

use super::faults::Need;
use crate::{Context, Error, Result};

/// Rate of a link under [`Place::narrow`]: a heartbeat waits some milliseconds, a batch of entries
/// long enough to matter.
const NARROW_RATE: &str = "192kbit";

/// The packet filter. It drops what arrives: of what is dropped as it leaves, the sender is told.
const FILTER: &str = "add table ip nemesis; add counter ip nemesis lost; \
    add chain ip nemesis loss { type filter hook input priority 0; }";

/// The namespaces, and what can be done in them.
#[derive(Debug)]
pub struct Place {
    network: bool,
    mounts: bool,
    queues: bool,
    filter: bool,
    resets: bool,
    cuts: Cuts,
    narrow: bool,
    lossy: bool,
}

impl Place {
    /// Moves this thread, and what it starts, into namespaces of its own.
    pub fn enter() -> Self {
        let network = network::enter();
        let mounts = unshare(libc::CLONE_NEWNS)
            .and_then(|()| tool("mount", &["--make-rprivate", "/"]).map(drop));
        let mut place = Self {
            network: is_possible("network namespace", network),
            mounts: is_possible("mount namespace", mounts),
            ..Self::bare()
        };
        if place.network {
            let probe = Ipv4Addr::new(127, 255, 255, 1);
            let tried = place.narrow(probe, probe).and_then(|()| place.heal());
            place.queues = is_possible("queues (tc htb)", tried);
            let tried = place.lose(probe, probe, 1).and_then(|()| place.heal());
            place.filter = is_possible("loss of packets (nft, of the package nftables)", tried);
            let tried = place.try_reset(probe).and_then(|()| place.heal());
            place.resets = is_possible("resets of connections (nft, and ss --kill)", tried);
        }
        place
    }

    /// The same place, for the next servers: its faults are over.
    pub fn again(&self) -> Self {
        Self {
            cuts: Cuts::default(),
            narrow: false,
            lossy: false,
            ..*self
        }
    }

    /// No namespaces at all.
    pub fn bare() -> Self {
        Self {
            network: false,
            mounts: false,
            queues: false,
            filter: false,
            resets: false,
            cuts: Cuts::default(),
            narrow: false,
            lossy: false,
        }
    }

    /// Whether a need of this kind can be met.
    pub fn meets(&self, need: Need) -> bool {
        match need {
            Need::Nothing => true,
            Need::Network => self.network,
            Need::Filter => self.filter,
            Need::Resets => self.resets,
            Need::Queues => self.queues,
            Need::Disk => self.mounts && Path::new("/dev/loop-control").exists(),
            Need::Throttle => self.meets(Need::Disk) && super::disk::Throttle::is_possible(),
            Need::Quota => self.mounts && super::quota::Quota::is_possible(),
            Need::Time => is_possible(
                "time namespace",
                tool("unshare", &["--time", "--boottime", "86400", "true"]).map(drop),
            ),
            Need::Recorder => self.meets(Need::Disk) && Path::new("/dev/fuse").exists(),
        }
    }

    /// What servers live in, for the report.
    pub fn describe(&self) -> &'static str {
        match (self.network, self.mounts) {
            (true, true) => "network and mount namespaces of its own",
            (true, false) => "a network namespace of its own",
            (false, true) => "loopback addresses of the host, and a mount namespace",
            (false, false) => "loopback addresses of the host",
        }
    }

    /// Drops what goes from one to the other; what comes back passes.
    pub fn cut(&mut self, from: Ipv4Addr, to: Ipv4Addr) -> Result<()> {
        self.cuts.cut_one_way(from.into(), to.into())
    }

    /// Ends all cuts.
    pub fn end_cuts(&mut self) -> Result<()> {
        self.cuts.heal()
    }

    /// Drops so many of a hundred packets that go from one to the other, each by chance.
    pub fn lose(&mut self, from: Ipv4Addr, to: Ipv4Addr, percent: usize) -> Result<()> {
        let rule = format!(
            "{FILTER}; add rule ip nemesis loss ip saddr {from} ip daddr {to} \
             numgen random mod 100 < {percent} counter name lost drop"
        );
        tool("nft", &[&rule]).context(|| format!("lose packets from {from} to {to}"))?;
        self.lossy = true;
        Ok(())
    }

    /// Drops all packets that have one of these matches of nftables. Unlike with a cut, their sender gets no error.
    pub fn drop_packets(&mut self, matches: &[String]) -> Result<()> {
        assert!(self.network, "only this run's namespace is filtered");
        let mut rules = FILTER.to_owned();
        for packets in matches {
            rules += &format!("; add rule ip nemesis loss {packets} counter name lost drop");
        }
        tool("nft", &[&rules]).context(|| format!("drop the packets {matches:?}"))?;
        self.lossy = true;
        Ok(())
    }

    /// Resets the connections between two addresses at both ends, and returns the number of their sockets.
    pub fn reset(&self, one: Ipv4Addr, other: Ipv4Addr) -> Result<u64> {
        assert!(
            self.network,
            "only sockets in this run's namespace are closed"
        );
        let between = format!("( src {one} and dst {other} ) or ( src {other} and dst {one} )");
        let closed = tool("ss", &["--kill", "-Htn", "state", "established", &between]);
        let closed = closed.context(|| format!("reset the connections of {one} and {other}"))?;
        Ok(closed.lines().count() as u64)
    }

    /// Refuses new connections from one to the other, as a firewall does.
    pub fn refuse(&mut self, from: Ipv4Addr, to: Ipv4Addr) -> Result<()> {
        let rule = format!(
            "{FILTER}; add rule ip nemesis loss ip saddr {from} ip daddr {to} \
             tcp flags & (syn | ack) == syn reject with tcp reset"
        );
        tool("nft", &[&rule]).context(|| format!("refuse connections from {from} to {to}"))?;
        self.lossy = true;
        Ok(())
    }

    /// `ss` succeeds also where the kernel closes nothing.
    fn try_reset(&mut self, probe: Ipv4Addr) -> Result<()> {
        let what = || format!("connect to {probe}");
        let listener = TcpListener::bind((probe, 0)).context(what)?;
        let stream = (listener.local_addr().and_then(TcpStream::connect)).context(what)?;
        self.reset(Ipv4Addr::LOCALHOST, probe)?;
        self.reset(probe, probe)?;
        match stream.take_error().context(what)? {
            Some(_) => self.refuse(probe, probe),
            None => Err(Error::Environment(
                "the kernel lacks CONFIG_INET_DIAG_DESTROY".into(),
            )),
        }
    }

    /// How many packets the kernel has dropped by the filter since all was last healed.
    pub fn lost(&self) -> Result<u64> {
        if !self.lossy {
            return Ok(0);
        }
        let counted = tool("nft", &["list counter ip nemesis lost"]).and_then(|text| {
            let mut words = text
                .split_whitespace()
                .skip_while(|word| *word != "packets");
            let packets = words.nth(1).and_then(|word| word.parse().ok());
            packets.ok_or_else(|| io::Error::other(format!("nft said: {text}")))
        });
        counted.context(|| "count the lost packets".into())
    }

    /// Makes what goes from one to the other wait in a narrow queue.
    pub fn narrow(&mut self, from: Ipv4Addr, to: Ipv4Addr) -> Result<()> {
        let what = || format!("narrow the way from {from} to {to}");
        if !self.narrow {
            tc("qdisc add dev lo root handle 1: htb").context(what)?;
            self.narrow = true;
            let class = format!("class add dev lo parent 1: classid 1:10 htb rate {NARROW_RATE}");
            tc(&class).context(what)?;
        }
        let matches = format!("match ip src {from} match ip dst {to}");
        tc(&format!(
            "filter add dev lo parent 1: protocol ip u32 {matches} flowid 1:10"
        ))
        .context(what)
    }

    /// Restores all links at once.
    pub fn heal(&mut self) -> Result<()> {
        self.end_cuts()?;
        if std::mem::take(&mut self.lossy) {
            tool("nft", &["delete table ip nemesis"]).context(|| "stop losing packets".into())?;
        }
        if std::mem::take(&mut self.narrow) {
            tc("qdisc del dev lo root").context(|| "widen all ways again".into())?;
        }
        Ok(())
    }
}

fn tc(line: &str) -> io::Result<()> {
    tool("tc", &Vec::from_iter(line.split(' '))).map(drop)
}

/// Whether an attempt has succeeded. Prints the reason if not.
fn is_possible(what: &str, tried: std::result::Result<(), impl Display>) -> bool {
    tried
        .inspect_err(|error| eprintln!("not possible here: {what}: {error}"))
        .is_ok()
}

/// A file of the kernel's that takes what is written to it as a command.
pub(super) fn write_kernel_file(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).context(|| format!("write {text:?} to {}", path.display()))
}
