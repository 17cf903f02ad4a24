//! The liveness mode: one server's fault stays in place, and the cluster must serve in time while it lasts.
//!
//! The other runs heal all faults before they ask for progress, so they pass a server that blocks the others or serves
//! frozen state. Here a cluster with the product's timing first goes through ordinary faults, and
//! recovers. Then one fault begins, and what the [`probes`] see must keep the bounds of
//! [`curia_checker::liveness`]. The [`leaders`] must not flap, and must gather in the end. All invariants of the other
//! runs are checked too.

mod leaders;
pub mod probes;

use wire::ShardId;

use self::probes::Probes;
use super::{
    nemesis::{both_ways, links},
    plan::MS,
    random::Draw,
    recorder::Broken,
    server::shards,
    trial::Outcome,
    world::World,
};

/// The time with ordinary faults, ns.
const PRELUDE_NS: u64 = 3_000 * MS;
/// The time in which a cluster without faults elects leaders and raises its feature level, ns.
const RECOVERY_NS: u64 = 2_500 * MS;
/// The time in which only the probes run, and a follower may fall behind, ns.
const WARM_UP_NS: u64 = 3_000 * MS;
/// How long the fault lasts, ns: well beyond the silence after which a server counts as failed.
const FAULT_NS: u64 = 20_000 * MS;

/// A fault of one server, the victim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lasting {
    /// Its disks complete nothing.
    HungDisk,
    /// The same, and another server returns that has missed entries.
    HungDiskAndLag,
    /// Nothing reaches or leaves it.
    Silent,
    /// Nothing reaches it.
    Deaf,
    /// Nothing leaves it.
    Mute,
    /// Its link with one other server is cut.
    Cut,
    /// Only what it sends on that link is lost.
    CutOutbound,
    /// Only what it receives on that link is lost.
    CutInbound,
}

impl Lasting {
    const ALL: [Self; 8] = [
        Self::HungDisk,
        Self::HungDiskAndLag,
        Self::Silent,
        Self::Deaf,
        Self::Mute,
        Self::Cut,
        Self::CutOutbound,
        Self::CutInbound,
    ];

    /// Consecutive seeds take the faults in turn.
    pub fn of(seed: u64) -> Self {
        Self::ALL[seed as usize % Self::ALL.len()]
    }

    fn is_of_one_link(self) -> bool {
        matches!(self, Self::Cut | Self::CutOutbound | Self::CutInbound)
    }
}

impl World {
    /// Runs a seed in the liveness mode.
    pub(super) fn run_liveness(&mut self) -> Result<Outcome, Broken> {
        self.step_until(PRELUDE_NS)?;
        self.become_calm();
        // Sessions need the feature level, and the node that `settle` registers: a deposed leader would lose that.
        self.step_until(self.now_ns + RECOVERY_NS)?;
        self.settle()?;
        // Elections tend to give all shards to one server.
        for _ in 1..self.plan.all_shards() {
            self.transfer();
            self.step_until(self.now_ns + self.plan.tick_ns)?;
        }
        self.settle()?;

        let mut draw = Draw::new(self.plan.seed, 139);
        let fault = Lasting::of(self.plan.seed);
        let mut healthy = self.places(|_| true);
        let victim = self.take_server(&mut healthy, &mut draw);
        let others = healthy.clone();
        let other = self.take_server(&mut healthy, &mut draw);
        if !fault.is_of_one_link() {
            healthy.push(other);
        }
        let mut probes = Probes::new(&self.plan, &healthy);
        let mut began_ns = self.now_ns + WARM_UP_NS;
        let strikes_ns = began_ns;
        if fault == Lasting::HungDiskAndLag {
            // Until it returns, two servers have a fault.
            began_ns += draw.below(1_000 * MS);
            self.end_process(other, began_ns - self.now_ns);
        }
        self.probe_until(&mut probes, strikes_ns)?;

        let period = began_ns..began_ns + FAULT_NS;
        let scene = format!("{fault:?} of server {victim}, with server {other}");
        self.narrate(|| format!("{scene} begins"));
        let cut = match fault {
            Lasting::HungDisk | Lasting::HungDiskAndLag => {
                self.servers[victim].stalled_until_ns = period.end;
                Vec::new()
            }
            Lasting::Silent => both_ways(&[victim], &others),
            Lasting::Deaf => links(&others, &[victim]),
            Lasting::Mute => links(&[victim], &others),
            Lasting::Cut => both_ways(&[victim], &[other]),
            Lasting::CutOutbound => links(&[victim], &[other]),
            Lasting::CutInbound => links(&[other], &[victim]),
        };
        self.network.cut(&cut, true);
        self.nemesis.strikes += 1;
        let terms = self.terms();
        self.probe_until(&mut probes, period.end)?;
        self.check_flapping(&terms)
            .map_err(|why| format!("{why}; during {scene}"))?;

        let figures = self.stop_probes(probes).figures(&period);
        self.narrate(|| format!("{scene} ends: {figures:?}"));
        let violations = figures.violations();
        if !violations.is_empty() {
            return Err(format!("{}; during {scene}", violations.join("; ")));
        }
        self.counts.judged += figures.0.values().map(|it| it.samples).sum::<u64>();
        self.become_calm();
        self.settle()?;
        self.check_gathering()?;
        self.finish()
    }

    /// Takes one of these servers, mostly one that leads a shard.
    fn take_server(&self, from: &mut Vec<usize>, draw: &mut Draw) -> usize {
        let shard = *draw.pick(&shards(&self.plan));
        let leader = |shard| {
            from.iter()
                .position(|at| self.tenure_in(*at, shard).is_some())
        };
        let leader = leader(shard)
            .or(leader(ShardId(0)))
            .filter(|_| draw.chance(650));
        from.remove(leader.unwrap_or_else(|| draw.below(from.len() as u64) as usize))
    }

    /// Whether one server's request reaches another, and the answer returns.
    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        self.network.is_open(from, to) && self.network.is_open(to, from)
    }
}
