//! Schedules the faults on real servers, and limits which may be combined.
//!
//! A run consists of cycles. In each, a background fault begins (a partition, a slow disk, a paused
//! server…), servers are killed while it lasts and restart during or after it, and then the background
//! fault ends. As in TigerBeetle's fault atlas, data loss is limited. Flushed data is damaged on only
//! one server, chosen for the whole run, and only when all others are running and it has recovered from
//! earlier damage. A power cut loses only unflushed data, so it may hit all servers.
//!
//! A membership change may coincide with a second background fault and with kills. It begins only in a
//! settled cluster, and the cluster settles again before the cycle ends. It never coincides with bit rot:
//! a server that repairs a lost vote waits for all voters, and a wiped voter never answers.
//!
//! Invariant: after [`Schedule::heal`] no fault is active, every server is running, and the peer set
//! consists of these servers.

use std::{
    collections::BTreeMap,
    fs,
    fs::File,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use super::{
    disk::{Throttle, needed},
    faults::Fault,
    membership,
    membership::Removal,
    network::Place,
    quota::Quota,
    random::Dice,
    recorder::{Loss, Stall},
    servers::{LEAVE_SIGNAL, Servers},
};
use crate::{Context, Error, Result};

/// The limit of a throttled disk.
const THROTTLE: Throttle = Throttle::BytesPerSecond(300_000);

/// What was done, for the report.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub struct Done {
    /// How often each fault was made, by name.
    pub faults: BTreeMap<String, u64>,
    /// Servers that were killed with `kill -9`, all reasons together.
    pub kills: u64,
    /// Leaders among them.
    pub leaders_killed: u64,
    /// Servers that were killed with the previous release, and started with the current one.
    pub upgrades: u64,
    /// Leadership transfers that succeeded.
    pub transfers: u64,
    /// Servers that were removed from the peer set by leave, remove-peer or force-leave.
    pub removals: u64,
    /// Servers that have left the cluster at a shutdown.
    pub departures: u64,
    /// Single packets that the kernel dropped.
    pub packets_lost: u64,
    /// Sockets between a leader and its followers that were reset.
    pub sockets_reset: u64,
    /// Flushes of a leader's disk that stalled.
    pub stalls: u64,
    /// Full disks whose server said that it had no space.
    pub out_of_space: u64,
    /// Periods in which a CPU quota stopped a server.
    pub throttled_periods: u64,
    /// Requests of crowds that were served.
    pub crowd_served: u64,
    /// Bits flipped.
    pub bits: u64,
    /// Of these, in snapshots.
    pub image_bits: u64,
    /// Starts after flipped bits that found the damage, and had it repaired by the peers.
    pub repairs: u64,
    /// Writes that waited for a flush when power was cut.
    pub unflushed: u64,
    /// Of these, lost.
    pub unflushed_lost: u64,
    /// Of these, torn.
    pub unflushed_torn: u64,
}

/// A fault that was made so often has had some effect.
const TIMES_THAT_SHOW: u64 = 3;

impl Done {
    /// `Err` if a fault was made again and again and did nothing: such a run proves less than it says.
    pub fn check_effects(&self) -> Result<()> {
        let effects = [
            (Fault::Loss, self.packets_lost),
            (Fault::Reset, self.sockets_reset),
            (Fault::Stall, self.stalls),
            (Fault::Full, self.out_of_space),
            (Fault::Rot, self.repairs),
            (Fault::Transfer, self.transfers),
            (Fault::ShutdownLeaving, self.departures),
            (Fault::Quota, self.throttled_periods),
            (Fault::Crowd, self.crowd_served),
        ];
        for (fault, effects) in effects {
            let name = fault.name();
            let times = self.faults.get(&name).copied().unwrap_or(0);
            if times >= TIMES_THAT_SHOW && effects == 0 {
                return Err(Error::Environment(format!(
                    "the fault `{name}` was made {times} times, and had no effect"
                )));
            }
        }
        Ok(())
    }

    /// Counts an injection.
    pub fn count(&mut self, fault: Fault) {
        *self.faults.entry(fault.name()).or_default() += 1;
    }
}

/// The one who does it.
#[derive(Debug)]
pub struct Schedule {
    dice: Dice,
    place: Place,
    faults: Vec<Fault>,
    /// The position of the only server whose files are ever damaged.
    rotten: usize,
    /// The background faults whose turn has not come yet, so that a short run has each of them.
    pending: Vec<Fault>,
    /// Whether a membership change may be in progress.
    unsettled: bool,
    /// The server that has started without a data directory in this cycle.
    new_server: Option<usize>,
    quotas: Vec<Quota>,
    /// What was done so far.
    pub done: Done,
}

impl Schedule {
    /// With these faults, all of which the host allows.
    pub fn new(place: Place, mut faults: Vec<Fault>, servers: usize, seed: u64) -> Self {
        faults.retain(|fault| !fault.is_production() && *fault != Fault::Crowd);
        let mut dice = Dice::new(seed, 1);
        Self {
            rotten: dice.below(servers),
            dice,
            place,
            faults,
            pending: Vec::new(),
            unsettled: false,
            new_server: None,
            quotas: Vec::new(),
            done: Done::default(),
        }
    }

    /// One cycle: a background fault, kills while it lasts, and the end of both.
    pub fn cycle(&mut self, servers: &mut Servers) -> Result<()> {
        if self.pending.is_empty() {
            self.pending = self.faults.clone();
            self.pending.retain(|fault| *fault != Fault::Kill);
        }
        if !self.pending.is_empty() && !self.dice.once_in(4) {
            let next = self.dice.below(self.pending.len());
            let fault = self.pending.swap_remove(next);
            for fault in self.combine(fault) {
                self.begin(fault, servers)?;
            }
        }
        self.rest(100, 700);
        servers.check_alive()?;
        if self.faults.contains(&Fault::Kill) {
            self.kill(servers)?;
        }
        self.rest(50, 400);
        self.end(servers)?;
        self.rest(100, 500);
        servers.check_alive()
    }

    /// The faults of a cycle, in order. Half of the membership changes get a second fault.
    fn combine(&mut self, fault: Fault) -> Vec<Fault> {
        let mut others = self.faults.clone();
        others.retain(|other| {
            !other.is_membership()
                && !matches!(
                    other,
                    Fault::Kill | Fault::Stop | Fault::Shutdown | Fault::Rot
                )
        });
        if !fault.is_membership() || others.is_empty() || self.dice.once_in(2) {
            return vec![fault];
        }
        let other = *self.dice.one_of(&others);
        match fault {
            // A transfer is over at once, so the other fault must be in force already.
            Fault::Transfer => vec![other, fault],
            _ => vec![fault, other],
        }
    }

    /// Ends every fault, starts every server, and brings the cluster back to its size.
    pub fn heal(&mut self, servers: &mut Servers) -> Result<()> {
        self.end(servers)?;
        if servers.has_grown() {
            self.begin(Fault::GrowShrink, servers)?;
            self.end(servers)?;
        }
        for at in 0..servers.count() {
            servers.at(at).ahead_s = 0;
        }
        Ok(())
    }

    fn rest(&mut self, from_ms: usize, to_ms: usize) {
        sleep(self.dice.millis(from_ms, to_ms));
    }

    fn kill(&mut self, servers: &mut Servers) -> Result<()> {
        let victims = match servers.leader().filter(|_| self.dice.once_in(2)) {
            Some(leader) => {
                self.done.leaders_killed += 1;
                vec![leader]
            }
            None => self.dice.some_servers(servers.count()),
        };
        self.kill_these(servers, &victims)?;
        self.done.count(Fault::Kill);
        if servers.is_upgrading() && self.dice.once_in(2) {
            self.done.upgrades += u64::from(servers.upgrade_one(&victims));
        }
        self.rest(0, 500);
        if self.dice.once_in(4) {
            // They restart only when the background fault has ended.
            return Ok(());
        }
        for at in victims {
            servers.start(at)?;
        }
        Ok(())
    }

    fn kill_these(&mut self, servers: &mut Servers, victims: &[usize]) -> Result<()> {
        self.done.kills += servers.kill(victims)? as u64;
        Ok(())
    }

    fn begin(&mut self, fault: Fault, servers: &mut Servers) -> Result<()> {
        let count = servers.count();
        let one = self.dice.below(count);
        let other = (one + 1 + self.dice.below(count - 1)) % count;
        if fault.is_membership() && fault != Fault::Transfer {
            membership::settle(servers)?;
            self.unsettled = true;
        }
        match fault {
            Fault::Kill => {}
            Fault::Pause => {
                for at in self.dice.some_servers(count) {
                    servers.at(at).agent.pause();
                }
                self.rest(100, 1800);
            }
            Fault::Stop => {
                for at in self.dice.some_servers(count) {
                    servers.stop(at)?;
                }
                self.rest(0, 1000);
            }
            Fault::Shutdown => self.shut_down(servers, libc::SIGTERM)?,
            Fault::ShutdownLeaving => self.shut_down(servers, LEAVE_SIGNAL)?,
            Fault::Cut => self.cut(servers, one, other)?,
            Fault::OneWay => self.cut_one_way(servers, one, other)?,
            Fault::Flapping => self.flap(servers, one, other)?,
            Fault::Loss => self.lose_packets(servers, one)?,
            Fault::Delay => {
                self.place.narrow(servers.ip(one), servers.ip(other))?;
                self.rest(100, 800);
            }
            Fault::Reset => self.reset_leader(servers, one)?,
            Fault::Stall => self.stall_leader(servers, one)?,
            Fault::Throttle => {
                if let Some(pid) = servers.pid(one) {
                    needed(&mut servers.at(one).disk)?.throttle(pid, THROTTLE)?;
                    self.rest(100, 1200);
                }
            }
            Fault::Quota => {
                let limited = self.dice.some_servers(count).into_iter();
                for pid in limited.filter_map(|at| servers.pid(at)) {
                    self.quotas
                        .push(Quota::impose(pid, *self.dice.one_of(&[1, 3, 10]))?);
                }
                self.rest(500, 2500);
            }
            Fault::Full => self.fill_disk(servers, one)?,
            Fault::Clock => {
                self.kill_these(servers, &[one])?;
                servers.at(one).ahead_s = self.dice.below(400 * 86_400) as u64;
                servers.start(one)?;
            }
            Fault::Wipe => self.wipe(servers, one)?,
            Fault::Transfer => self.transfer(servers),
            Fault::GrowShrink if servers.has_grown() => self.shrink(servers, one)?,
            Fault::GrowShrink => {
                self.new_server = Some(count);
                servers.add_spare()?;
            }
            Fault::Move => self.change_addresses(servers)?,
            Fault::Rot => self.rot(servers)?,
            Fault::Power => self.cut_power(servers)?,
            _ => unreachable!("{fault:?} is not part of a cycle"),
        }
        self.done.count(fault);
        Ok(())
    }

    /// Signals all servers within some milliseconds, starts them again, and waits until all vote.
    fn shut_down(&mut self, servers: &mut Servers, signal: i32) -> Result<()> {
        let (count, first) = (servers.count(), self.dice.below(servers.count()));
        for at in (first..count).chain(0..first) {
            servers.at(at).agent.signal(signal);
            self.rest(0, 20);
        }
        for at in 0..count {
            servers.await_clean_exit(at, signal)?;
            let has_left = servers.nodes()[at].data_dir.join("left.json").exists();
            self.done.departures += u64::from(has_left);
        }
        self.rest(0, 1000);
        (0..count).try_for_each(|at| servers.start(at))?;
        membership::settle(servers)
    }

    /// Two servers, or one and all others, or of five two and the rest.
    fn cut(&mut self, servers: &Servers, one: usize, other: usize) -> Result<()> {
        if servers.count() >= 5 && self.dice.once_in(3) {
            return self.split(servers, one, other);
        }
        let others: Vec<usize> = match self.dice.once_in(2) {
            true => vec![other],
            false => (0..servers.count()).filter(|at| *at != one).collect(),
        };
        for other in others {
            self.place.cut(servers.ip(one), servers.ip(other))?;
            self.place.cut(servers.ip(other), servers.ip(one))?;
        }
        self.rest(200, 1800);
        Ok(())
    }

    /// A minority of two on its own, or, half of the time, with a third server that hears both sides.
    fn split(&mut self, servers: &Servers, one: usize, other: usize) -> Result<()> {
        let rest = (0..servers.count()).filter(|at| ![one, other].contains(at));
        let bridge = usize::from(self.dice.once_in(2));
        for far in rest.skip(bridge) {
            for near in [one, other] {
                self.place.cut(servers.ip(near), servers.ip(far))?;
                self.place.cut(servers.ip(far), servers.ip(near))?;
            }
        }
        self.rest(200, 1800);
        Ok(())
    }

    /// One direction between two servers, or a server that is deaf, or mute.
    fn cut_one_way(&mut self, servers: &Servers, one: usize, other: usize) -> Result<()> {
        let others = (0..servers.count()).filter(|at| *at != one);
        match self.dice.below(3) {
            0 => self.place.cut(servers.ip(one), servers.ip(other))?,
            1 => {
                for other in others {
                    self.place.cut(servers.ip(one), servers.ip(other))?;
                }
            }
            _ => {
                for other in others {
                    self.place.cut(servers.ip(other), servers.ip(one))?;
                }
            }
        }
        self.rest(200, 1800);
        Ok(())
    }

    /// On all ways to and from one server, or on all that there are.
    fn lose_packets(&mut self, servers: &Servers, one: usize) -> Result<()> {
        let (count, everywhere) = (servers.count(), self.dice.once_in(3));
        let percent = *self.dice.one_of(&[3, 10, 25, 50]);
        let ways = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        for (from, to) in ways.filter(|(from, to)| from != to) {
            if everywhere || from == one || to == one {
                self.place.lose(servers.ip(from), servers.ip(to), percent)?;
            }
        }
        self.rest(200, 1800);
        Ok(())
    }

    /// Short cuts in one direction or both, for about a second.
    fn flap(&mut self, servers: &Servers, one: usize, other: usize) -> Result<()> {
        let both = self.dice.once_in(2);
        let (a, b) = (servers.ip(one), servers.ip(other));
        for _ in 0..8 {
            self.place.cut(a, b)?;
            if both {
                self.place.cut(b, a)?;
            }
            self.rest(10, 70);
            self.place.end_cuts()?;
            self.rest(10, 120);
        }
        Ok(())
    }

    /// Resets the connections of the leader to all followers or to one. Mostly they cannot be made again, so that it
    /// seems dead while it holds its lease.
    fn reset_leader(&mut self, servers: &Servers, one: usize) -> Result<()> {
        let leader = servers.leader().unwrap_or(one);
        let mut others: Vec<usize> = (0..servers.count()).filter(|at| *at != leader).collect();
        if self.dice.once_in(4) {
            others = vec![*self.dice.one_of(&others)];
        }
        let (leader, is_refused) = (servers.ip(leader), !self.dice.once_in(4));
        for &other in others.iter().filter(|_| is_refused) {
            self.place.refuse(leader, servers.ip(other))?;
            self.place.refuse(servers.ip(other), leader)?;
        }
        for other in others {
            self.done.sockets_reset += self.place.reset(leader, servers.ip(other))?;
        }
        self.rest(200, 1200);
        Ok(())
    }

    /// Stalls each flush of the leader, mostly for less than the time after which it steps down.
    fn stall_leader(&mut self, servers: &mut Servers, one: usize) -> Result<()> {
        let leader = servers.leader().unwrap_or(one);
        let time = self.dice.millis(50, 700);
        needed(&mut servers.at(leader).disk)?.set_stall(Some(Stall { every: 1, time }));
        self.rest(100, 1200);
        match self.dice.once_in(2) {
            true => self.lose_power(servers, vec![leader]),
            false => Ok(()),
        }
    }

    /// Of this server or the leader, until it has said so and a while longer.
    fn fill_disk(&mut self, servers: &mut Servers, one: usize) -> Result<()> {
        const NOTICED_MAX: Duration = Duration::from_secs(5);
        let leader = servers.leader().filter(|_| self.dice.once_in(2));
        let mut one = leader.unwrap_or(one);
        // A server that cannot create its data directory is right to exit.
        if self.new_server == Some(one) {
            one = (one + 1) % servers.count();
        }
        // A server logs each of them once per shortage, and may notice it before a write fails.
        let lines = ["No space left on device", "no space left, so writes"];
        let logged = |servers: &Servers| -> usize {
            lines
                .iter()
                .map(|line| servers.count_in_log(one, line))
                .sum()
        };
        let (before, deadline) = (logged(servers), Instant::now() + NOTICED_MAX);
        // Again and again, since what the server removes makes room.
        while logged(servers) == before && Instant::now() < deadline {
            needed(&mut servers.at(one).disk)?.fill()?;
            self.rest(20, 50);
        }
        self.done.out_of_space += u64::from(logged(servers) > before);
        self.rest(300, 3000);
        Ok(())
    }

    /// Restarts a server on an empty data directory.
    fn wipe(&mut self, servers: &mut Servers, one: usize) -> Result<()> {
        self.kill_these(servers, &[one])?;
        servers.erase(one)?;
        self.new_server = Some(one);
        servers.start(one)
    }

    /// Asks any server for a transfer, to a given voter or to the leader's choice.
    fn transfer(&mut self, servers: &Servers) {
        for _ in 0..3 {
            let through = self.dice.below(servers.count());
            let to = self
                .dice
                .once_in(2)
                .then(|| self.dice.below(servers.count()));
            self.done.transfers += u64::from(membership::transfer(servers, through, to));
            self.rest(10, 300);
        }
    }

    /// Removes this server or the leader.
    fn shrink(&mut self, servers: &mut Servers, one: usize) -> Result<()> {
        let leader = servers.leader().filter(|_| self.dice.once_in(2));
        let one = leader.unwrap_or(one);
        let ways = [Removal::Leave, Removal::RemovePeer, Removal::ForceLeave];
        let removal = *self.dice.one_of(&ways);
        if removal == Removal::ForceLeave {
            self.kill_these(servers, &[one])?;
        }
        membership::remove(servers, one, removal)?;
        self.done.removals += 1;
        // Clients go on sending to the removed server for a while.
        self.rest(50, 400);
        servers.retire(one)
    }

    /// Restarts some servers at other addresses.
    fn change_addresses(&mut self, servers: &mut Servers) -> Result<()> {
        let moved = self.dice.some_servers(servers.count());
        self.kill_these(servers, &moved)?;
        for &at in &moved {
            servers.change_address(at);
        }
        moved.into_iter().try_for_each(|at| servers.start(at))
    }

    /// Again and again until the server has to repair something: most bits lie where nothing is needed.
    fn rot(&mut self, servers: &mut Servers) -> Result<()> {
        const TRIES_MAX: usize = 6;
        let rotten = self.rotten;
        let logged = |servers: &Servers| servers.count_in_log(rotten, "repaired: shard=");
        for _ in 0..TRIES_MAX {
            let before = logged(servers);
            self.flip_bits(servers)?;
            if logged(servers) > before {
                self.done.repairs += 1;
                break;
            }
        }
        self.rest(100, 800);
        Ok(())
    }

    /// Flips bits of the chosen server's files, if it is whole and all others are up, and starts it again.
    fn flip_bits(&mut self, servers: &mut Servers) -> Result<()> {
        const WHOLE_MAX: Duration = Duration::from_secs(60);
        // The others' copies must be whole: they are never damaged, but they must know what is
        // committed before one more copy goes.
        self.end(servers)?;
        servers.wait_agreed(WHOLE_MAX)?;
        self.kill_these(servers, &[self.rotten])?;
        let data = servers.at(self.rotten).agent.data.clone();
        let files = damageable(&data);
        let mut flipped = Vec::new();
        for _ in 0..=self.dice.below(3) {
            if files.is_empty() {
                break;
            }
            let file = self.dice.one_of(&files).clone();
            let length = fs::metadata(&file).map_or(0, |found| found.len());
            if length > 0 {
                let place = self.dice.below(length as usize) as u64;
                let bit = 1 << self.dice.below(8);
                flip(&file, place, bit)?;
                flipped.push((file, place, bit));
            }
        }
        self.done.bits += flipped.len() as u64;
        let snapshots = flipped.iter().filter(|(file, ..)| is_snapshot(file));
        self.done.image_bits += snapshots.count() as u64;
        if servers.start_ends(self.rotten, WHOLE_MAX)? {
            return Err(Error::Violation(format!(
                "after bits of {flipped:?} were flipped, {} ended by itself, though its peers are whole:\n{}",
                servers.nodes()[self.rotten].name(),
                servers.last_words(self.rotten)
            )));
        }
        Ok(())
    }

    /// Of one server, some, or all at once.
    fn cut_power(&mut self, servers: &mut Servers) -> Result<()> {
        let victims: Vec<usize> = self.dice.some_servers(servers.count());
        if !self.dice.once_in(3) {
            for &at in &victims {
                needed(&mut servers.at(at).disk)?.arm_power_cut();
            }
            self.rest(10, 250);
        }
        self.lose_power(servers, victims)
    }

    /// Cuts the power of these servers now, and starts them again.
    fn lose_power(&mut self, servers: &mut Servers, victims: Vec<usize>) -> Result<()> {
        for &at in &victims {
            let disk = needed(&mut servers.at(at).disk)?;
            disk.cut_power();
            self.done.stalls += disk.set_stall(None);
        }
        self.done.kills += servers.kill_after_power_cut(&victims) as u64;
        for &at in &victims {
            let disk = needed(&mut servers.at(at).disk)?;
            disk.release()?;
            let Loss {
                waiting,
                lost,
                torn,
            } = disk.restore_power(&mut self.dice)?;
            self.done.unflushed += waiting as u64;
            self.done.unflushed_lost += lost as u64;
            self.done.unflushed_torn += torn as u64;
        }
        for at in victims {
            servers.start(at)?;
        }
        Ok(())
    }

    fn end(&mut self, servers: &mut Servers) -> Result<()> {
        self.done.packets_lost += self.place.lost()?;
        self.place.heal()?;
        for quota in self.quotas.drain(..) {
            self.done.throttled_periods += quota.throttled_periods();
        }
        for at in 0..servers.count() {
            servers.at(at).agent.resume();
            if let Some(disk) = &mut servers.at(at).disk {
                disk.release()?;
                self.done.stalls += disk.set_stall(None);
                disk.make_room()?;
            }
        }
        for at in 0..servers.count() {
            servers.start(at)?;
        }
        self.new_server = None;
        if std::mem::take(&mut self.unsettled) {
            membership::settle(servers)?;
        }
        Ok(())
    }
}

/// Log and snapshot files. A server's identity has no copy on a peer, so it is not damaged.
fn damageable(data: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let logs = (0..u16::MAX).map(|executor| data.join(format!("log-{executor}")));
    for folder in logs
        .take_while(|log| log.exists())
        .chain([data.join("images")])
    {
        let Ok(entries) = fs::read_dir(folder) else {
            continue;
        };
        let paths = entries.flatten().map(|entry| entry.path());
        files.extend(paths.filter(|path| path.is_file()));
    }
    files.sort();
    files
}

fn is_snapshot(file: &Path) -> bool {
    file.parent()
        .is_some_and(|folder| folder.ends_with("images"))
}

fn flip(file: &Path, place: u64, bit: u8) -> Result<()> {
    let what = || format!("flip a bit of {}", file.display());
    let open = File::options()
        .read(true)
        .write(true)
        .open(file)
        .context(what)?;
    let mut byte = [0];
    open.read_exact_at(&mut byte, place).context(what)?;
    open.write_all_at(&[byte[0] ^ bit], place).context(what)?;
    open.sync_all().context(what)
}

/// Waits until clients get answers again.
pub fn wait_for_service(
    mut decided: impl FnMut() -> u64,
    more: u64,
    patience: Duration,
    servers: &mut Servers,
) -> Result<()> {
    let goal = decided() + more;
    servers.wait("clients were not served", patience, |_| {
        match goal.saturating_sub(decided()) {
            0 => Ok(()),
            left => Err(Error::Server(format!(
                "{left} of {more} calls were not decided"
            ))),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wipe_coincides_with_other_faults_but_never_with_a_second_loss_of_data() {
        let mut schedule = Schedule::new(Place::bare(), Fault::all().to_vec(), 3, 1);
        let cycles: Vec<Vec<Fault>> = (0..500).map(|_| schedule.combine(Fault::Wipe)).collect();
        assert!(cycles.iter().all(|faults| faults[0] == Fault::Wipe));
        let others: Vec<Fault> = cycles
            .iter()
            .filter_map(|faults| faults.get(1).copied())
            .collect();
        assert!(others.contains(&Fault::Cut) && others.contains(&Fault::Power));
        for excluded in [Fault::Rot, Fault::Wipe, Fault::GrowShrink, Fault::Crowd] {
            assert!(!others.contains(&excluded), "{excluded:?}");
        }
        assert_eq!(schedule.combine(Fault::Rot), [Fault::Rot]);
    }
}
