//! The kinds of faults that the nemesis injects into real servers.

use clap::ValueEnum;
use serde::Serialize;

/// One kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// `kill -9` of a set of servers, up to all of them.
    Kill,
    /// SIGTERM to a set of servers, which must exit cleanly.
    Stop,
    /// SIGTERM to all servers at once. The cluster must return when they start again.
    Shutdown,
    /// The same with a signal on which each server leaves the cluster.
    ShutdownLeaving,
    /// SIGSTOP, and SIGCONT later.
    Pause,
    /// A partition in both directions, between two servers or between a minority and the rest.
    Cut,
    /// A partition in one direction: between two servers, or all traffic to or from one server.
    OneWay,
    /// The link between two servers goes down and up, every few tens of milliseconds.
    Flapping,
    /// Packets between servers are lost, from a few percent to half of them.
    Loss,
    /// Packets from one server to another are delayed in a rate-limited queue.
    Delay,
    /// The connections between the leader and its followers are reset, and often refused for a while. Clients still
    /// reach the leader.
    Reset,
    /// A server's disk is throttled to a few hundred KiB a second.
    Throttle,
    /// A server's disk is full.
    Full,
    /// A server starts with its monotonic clocks days ahead of the others'.
    Clock,
    /// A server loses its data directory, and replaces its earlier incarnation as a new member.
    Wipe,
    /// Leadership is transferred, a few times in a row.
    Transfer,
    /// A server is added. The next time one is removed: by leave, remove-peer, or kill and force-leave.
    GrowShrink,
    /// A set of servers, up to all of them, restarts at other addresses.
    Move,
    /// Bits of a stopped server's log or snapshots are flipped.
    Rot,
    /// A server's machine loses power: what was written and not flushed is lost, kept or torn, at
    /// random.
    Power,
    /// The leader's disk stalls. Half of the time its power fails meanwhile.
    Stall,
    /// Servers get 1 to 10 % of a core each.
    Quota,
    /// A thousand clients ask the leader at once, after a round's other faults. An election is a violation.
    Crowd,
    /// With `--production`: `kill -9` of client agents.
    ClientKill,
    /// With `--production`: SIGSTOP of client agents.
    ClientPause,
    /// With `--production`: client agents are cut off from all servers.
    ClientCut,
    /// With `--production`: `kill -9` of servers of the secondary datacenter.
    SecondaryKill,
    /// With `--production`: SIGSTOP of servers of the secondary datacenter.
    SecondaryPause,
    /// With `--production`: servers of the secondary datacenter are cut off from the primary.
    WanCut,
    /// With `--production`: snapshot archives are restored in both datacenters.
    Restore,
}

/// What a fault needs from the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Nothing.
    Nothing,
    /// A network namespace, and `ip`.
    Network,
    /// That, and `nft`.
    Filter,
    /// That, and `ss` on a kernel that lets it close sockets.
    Resets,
    /// `tc` with htb in it.
    Queues,
    /// A mount namespace, loop devices and ext4.
    Disk,
    /// That, and the I/O controller of cgroups.
    Throttle,
    /// Time namespaces (`unshare --time`).
    Time,
    /// That of `Disk`, and FUSE.
    Recorder,
    /// The CPU controller of cgroups.
    Quota,
}

impl Fault {
    /// All, in the order of the table above.
    pub fn all() -> &'static [Self] {
        Self::value_variants()
    }

    /// Its name on the command line and in reports.
    pub fn name(self) -> String {
        self.to_possible_value()
            .map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Whether servers are killed for it.
    pub fn kills(self) -> bool {
        matches!(
            self,
            Self::Kill
                | Self::Clock
                | Self::Wipe
                | Self::Move
                | Self::Rot
                | Self::Power
                | Self::Stall
        )
    }

    /// Whether it changes the peer set or the leader on purpose.
    pub fn is_membership(self) -> bool {
        matches!(
            self,
            Self::Wipe | Self::Transfer | Self::GrowShrink | Self::Move | Self::ShutdownLeaving
        )
    }

    /// Whether it belongs to the [production set-up](super::production), which injects it.
    pub fn is_production(self) -> bool {
        self >= Self::ClientKill
    }

    /// What it needs.
    pub fn need(self) -> Need {
        match self {
            Self::Kill | Self::Stop | Self::Pause | Self::Rot | Self::Crowd => Need::Nothing,
            Self::Shutdown | Self::ShutdownLeaving => Need::Nothing,
            Self::Quota => Need::Quota,
            Self::Wipe | Self::Transfer | Self::GrowShrink | Self::Move => Need::Nothing,
            Self::Cut | Self::OneWay | Self::Flapping => Need::Network,
            Self::ClientKill | Self::ClientPause | Self::Restore => Need::Nothing,
            Self::SecondaryKill | Self::SecondaryPause => Need::Nothing,
            Self::ClientCut | Self::WanCut => Need::Network,
            Self::Loss => Need::Filter,
            Self::Delay => Need::Queues,
            Self::Full => Need::Disk,
            Self::Throttle => Need::Throttle,
            Self::Clock => Need::Time,
            Self::Reset => Need::Resets,
            Self::Power | Self::Stall => Need::Recorder,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_the_documentation() {
        let names: Vec<String> = Fault::all().iter().map(|fault| fault.name()).collect();
        assert_eq!(
            names.join(","),
            "kill,stop,shutdown,shutdown-leaving,pause,cut,one-way,flapping,loss,delay,reset,throttle,full,clock,wipe,transfer,\
             grow-shrink,move,rot,power,stall,quota,crowd,client-kill,client-pause,client-cut,secondary-kill,secondary-pause,wan-cut,restore"
        );
    }
}
