//! The leader's judgement of the client agents in the catalog.
//!
//! A client is silent while no server reports it as present. Its silence starts at
//! [`ABSENT_AFTER`](super::ABSENT_AFTER) if its last server has reported that much, and otherwise at zero. The state
//! belongs to one term of one leader.
//!
//! A tick visits only the clients that have changed or are due, in slices. A verdict is made in the slice that returns
//! it, so a client that comes back during a mass failure is spared.

mod invariants;

use std::{
    collections::{BTreeMap, VecDeque, hash_set},
    time::Duration,
};

use ahash::{AHashMap, AHashSet};
use curia_fault::mutant;
use curia_fsm::{
    catalog::CatalogVerb,
    records::RecordOp,
    txn_catalog::{MixedOp, MixedTxn},
};
use curia_state::records::{Check, Node};
use serde::{Deserialize, Serialize};
use wire::{NodeId, ServerId, Uuid};

use super::{
    AddressClaim, AliveAt, ClientNode, ClientNodes, Presence, PresenceMessage, PresenceReport,
    RESERVED_FOR, SERVER_LOST_AFTER, SLICE_CLIENTS_MAX, TICK_MAX,
    attaching::Evidence,
    backoff::BackoffPolicy,
    heartbeat_deadlines::{Class, Client, Clocks, HeartbeatDeadlines, Timeout},
    serf_health,
};

/// Most verdicts in one slice, and so in the log at once. Other writes must not queue behind a mass failure.
pub(super) const VERDICTS_AT_ONCE: usize = 64;
/// The longest delay of a verdict while the fleet is attaching, unless [`DELAY_PER_CLIENT`] allows more.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(50);
/// The longest delay of a verdict is at least this for each live client, since a larger fleet needs longer to attach.
pub(super) const DELAY_PER_CLIENT: Duration = Duration::from_millis(2);

/// What the leader does about a silent client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Makes its `serfHealth` critical, which ends its sessions.
    Fail(ClientNode),
    /// Removes its node.
    Reap(ClientNode),
}

impl Verdict {
    /// The command. It has no effect if the client has left or registered again since the catalog was read.
    pub fn command(&self) -> RecordOp {
        let (Self::Fail(client) | Self::Reap(client)) = self;
        let check = Box::new(Check {
            modify_index: client.check_index,
            ..serf_health(&client.name, false)
        });
        let verb = CatalogVerb::Cas;
        let mut ops = vec![MixedOp::Check { verb, check }];
        if matches!(self, Self::Reap(_)) {
            let node = Box::new(Node {
                node: client.name.clone(),
                ..Node::default()
            });
            let verb = CatalogVerb::Delete;
            ops.push(MixedOp::Node { verb, node });
        }
        RecordOp::Txn(MixedTxn { ops })
    }
}

/// When silent clients are failed and removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timeouts {
    /// Silence after which a client is marked as failed; more than [`ABSENT_AFTER`](super::ABSENT_AFTER).
    pub failed_after: Duration,
    /// Silence after which a failed client is removed, unless it has a timeout of its own.
    pub reaped_after: Duration,
}

/// The client agents of a datacenter, as the leader counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Fleet {
    /// The clients that the catalog shows as alive.
    pub live: usize,
    /// The live clients that a server hears.
    pub attached: usize,
    /// Whether silence is not counted, because live clients may still be waiting for a server.
    pub is_attaching: bool,
}

/// What one server has reported to the leader.
#[derive(Debug)]
struct Reporter {
    /// The number of the server's last report.
    sequence: u64,
    /// The time since that report.
    silence: Duration,
    /// The clients that the server hears.
    present: AHashSet<NodeId>,
}

/// The last granted claim to a node.
#[derive(Debug)]
struct Grant {
    address: String,
    /// The leader's age until which no other claim is granted.
    reserved_until: Duration,
}

/// A leader's view of the client agents in one term: which servers hear them, and for how long the others are silent.
#[derive(Debug, Default)]
pub struct Liveness {
    reporters: BTreeMap<ServerId, Reporter>,
    clients: HeartbeatDeadlines,
    grants: AHashMap<NodeId, Grant>,
    /// The end of each reservation, in order.
    reservations: VecDeque<(Duration, NodeId)>,
    /// Time since this leader's first tick.
    now: Clocks,
    /// `now` before the last tick.
    before: Clocks,
    evidence: Evidence,
    catalog: ClientNodes,
    /// Present while `clients` is being brought up to date with `catalog`, which takes several slices. It has the previous
    /// catalog, and the last id that is up to date.
    outdated: Option<(ClientNodes, Option<NodeId>)>,
    /// Clients that must be examined again, and count as silent unless a server reports them. They were in a server's
    /// list that has been discarded, or had a verdict in an earlier tick that may not have taken effect.
    doubtful: Vec<hash_set::IntoIter<NodeId>>,
    /// The clients with a verdict in this tick.
    judged: AHashSet<NodeId>,
    timeouts: Timeouts,
    is_grace_over: bool,
    /// Counts the checks of the invariants, in builds with assertions.
    checks: usize,
}

impl Liveness {
    /// Applies a server's report, and returns the answer to that server: `Accepted`, or `Resend` after a missed report.
    pub fn report(&mut self, server: ServerId, report: &PresenceReport) -> PresenceMessage {
        self.evidence
            .observe(report.has_admitted, report.has_backlog);
        let continues = |known: &Reporter| {
            known.sequence.wrapping_add(1) == report.sequence || mutant!(ReportGapIgnored)
        };
        let mut present = match self.reporters.remove(&server) {
            Some(known) if !report.is_full && continues(&known) => known.present,
            discarded => {
                self.doubtful
                    .extend(discarded.map(|it| it.present.into_iter()));
                if !report.is_full {
                    return PresenceMessage::Resend;
                }
                AHashSet::new()
            }
        };
        for id in report.present.iter().copied().map(Uuid) {
            present.insert(id);
            self.clients.update(id, |client| {
                client.absent_at = None;
                client.has_attached = true;
            });
        }
        let mut absent_at = self.now;
        if self.fleet().is_attaching {
            // The server may have been too busy to hear the client.
            absent_at.counted = self.now.absent_at().counted;
        }
        for id in report.absent.iter().copied().map(Uuid) {
            if present.remove(&id) && !self.is_present(id) {
                self.clients.update(id, |it| it.absent_at = Some(absent_at));
            }
        }
        let reporter = Reporter {
            sequence: report.sequence,
            silence: Duration::ZERO,
            present,
        };
        self.reporters.insert(server, reporter);
        PresenceMessage::Accepted
    }

    /// Decides whether a node may be registered at an address. A live node changes its address only after a
    /// silence of [`ABSENT_AFTER`](super::ABSENT_AFTER): a clone is refused, and a client that has moved is in before it
    /// fails. A clone that also advertises the same address cannot be told from the original.
    ///
    /// # Errors
    /// The other address, at which the node is alive.
    pub fn claim(&mut self, claim: &AddressClaim) -> Result<(), AliveAt> {
        let id = Uuid(claim.id);
        let absent_at = self.clients.get(id).and_then(|client| client.absent_at);
        let is_silent = absent_at.is_some_and(|at| {
            self.now.counted >= at.counted || self.now.raw >= at.raw + self.delay_max()
        });
        let owner = match (self.grants.get(&id), &claim.listed_at) {
            (Some(grant), _) if self.now.raw < grant.reserved_until => Some(&grant.address),
            (_, None) => None,
            (_, Some(listed)) if is_silent || *listed == claim.address => None,
            // A restore or a registration by others may have put another address into the catalog.
            (Some(grant), Some(_)) => Some(&grant.address),
            // An earlier leader may have granted the claim, and its grants are not known here.
            (None, Some(_)) if claim.was_admitted => None,
            (None, Some(listed)) => Some(listed),
        };
        if let Some(owner) = owner.filter(|owner| **owner != claim.address) {
            return Err(AliveAt(owner.clone()));
        }
        let grant = Grant {
            address: claim.address.clone(),
            reserved_until: self.now.raw + RESERVED_FOR,
        };
        self.reservations.push_back((grant.reserved_until, id));
        self.grants.insert(id, grant);
        let absent_at = absent_at.map(|_| self.now.absent_at());
        self.clients.update(id, |it| it.absent_at = absent_at);
        Ok(())
    }

    /// Adds the outages and crowds that the leader's own server has seen, even before its election. Call it before each
    /// tick.
    pub fn note_own_server(&mut self, presence: &Presence) {
        self.evidence.merge(&presence.evidence);
    }

    /// The counts of live and attached clients.
    pub fn fleet(&self) -> Fleet {
        Fleet {
            live: self.catalog.live(),
            attached: self.clients.attached(),
            is_attaching: !self.attaching_for().is_zero(),
        }
    }

    /// Lets time pass, and judges the clients in `catalog`. Returns the verdicts of the first slice;
    /// [`Self::next_slice`] has the others. A verdict is repeated in each tick until the catalog shows it.
    /// Until `unix_s` is past a restore's grace period, its nodes are failed only if their agents have attached.
    pub fn tick(
        &mut self,
        passed: Duration,
        catalog: &ClientNodes,
        timeouts: Timeouts,
        unix_s: u64,
    ) -> Vec<Verdict> {
        if self.outdated.is_none() {
            self.outdated = Some((std::mem::replace(&mut self.catalog, catalog.clone()), None));
        }
        self.timeouts = timeouts;
        self.is_grace_over = unix_s >= catalog.grace_until_s;
        let passed = passed.min(TICK_MAX);
        self.before = self.now;
        self.now.raw += passed;
        self.now.counted += passed.saturating_sub(self.attaching_for());
        self.evidence.tick(passed);
        self.reporters.retain(|_, reporter| {
            reporter.silence += passed;
            let is_heard = reporter.silence <= SERVER_LOST_AFTER || mutant!(LostServerTrusted);
            if !is_heard {
                self.doubtful
                    .push(std::mem::take(&mut reporter.present).into_iter());
            }
            is_heard
        });
        self.doubtful
            .push(std::mem::take(&mut self.judged).into_iter());
        while let Some(&(until, id)) = self.reservations.front()
            && until <= self.now.raw
        {
            self.reservations.pop_front();
            self.drop_unused_grant(id);
        }
        self.next_slice().unwrap_or_default()
    }

    /// Does the next slice of a tick's work, and returns its verdicts, which may be none. `None` if nothing is left.
    pub fn next_slice(&mut self) -> Option<Vec<Verdict>> {
        if !self.follow_catalog() || !self.examine_doubtful() {
            return Some(Vec::new());
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        let due = std::iter::from_fn(|| self.next_verdict());
        Some(Vec::from_iter(due.take(VERDICTS_AT_ONCE))).filter(|it| !it.is_empty())
    }

    /// Applies a slice of the catalog's changes to `clients`. Returns whether none is left.
    fn follow_catalog(&mut self) -> bool {
        let Some((previous, after)) = self.outdated.take() else {
            return true;
        };
        let changed = self.catalog.differences(&previous, after);
        let changed = Vec::from_iter(changed.take(SLICE_CLIENTS_MAX));
        changed.iter().for_each(|id| self.follow_node(*id));
        if changed.len() == SLICE_CLIENTS_MAX {
            self.outdated = Some((previous, changed.last().copied()));
        }
        self.outdated.is_none()
    }

    fn follow_node(&mut self, id: NodeId) {
        let Some(node) = self.catalog.get(id) else {
            self.clients.remove(id);
            return self.drop_unused_grant(id);
        };
        let (known, is_present) = (self.clients.get(id), self.is_present(id));
        let is_rewritten = known.is_none_or(|it| it.check_index != node.check_index);
        let absent_at = match known.and_then(|it| it.absent_at) {
            // A check that has been written as passing means a registration or a snapshot restore.
            _ if is_rewritten && node.is_alive => self.now.absent_at(),
            Some(at) => at,
            None => self.before.absent_at(),
        };
        let client = Client {
            is_alive: node.is_alive,
            is_restored: node.is_restored,
            reconnect_timeout_s: node.reconnect_timeout_s,
            has_attached: is_present || !is_rewritten && known.is_some_and(|it| it.has_attached),
            check_index: node.check_index,
            absent_at: (!is_present).then_some(absent_at),
        };
        self.clients.insert(id, client);
    }

    /// Starts or resumes the silence of a slice of the doubtful clients. Returns whether none is left.
    fn examine_doubtful(&mut self) -> bool {
        let absent_at = Some(self.before.absent_at());
        for _ in 0..SLICE_CLIENTS_MAX {
            match self.doubtful.last_mut().map(Iterator::next) {
                None => return true,
                Some(None) => drop(self.doubtful.pop()),
                Some(Some(id)) if self.is_present(id) => {}
                Some(Some(id)) => self
                    .clients
                    .update(id, |it| it.absent_at = it.absent_at.or(absent_at)),
            }
        }
        false
    }

    fn next_verdict(&mut self) -> Option<Verdict> {
        let timeouts = [Timeout::Failure, Timeout::Removal, Timeout::OwnRemoval];
        let id = timeouts
            .into_iter()
            .find_map(|timeout| self.take_due(timeout))?;
        self.judged.insert(id);
        let node = self
            .catalog
            .get(id)
            .expect("only the catalog's clients are counted");
        Some(match node.is_alive {
            true => Verdict::Fail(node.clone()),
            false => Verdict::Reap(node.clone()),
        })
    }

    /// A client whose `timeout` is over, and that no grace period covers.
    fn take_due(&mut self, timeout: Timeout) -> Option<NodeId> {
        let silence = match timeout {
            Timeout::Failure => self.timeouts.failed_after,
            Timeout::Removal => self.timeouts.reaped_after,
            Timeout::OwnRemoval => Duration::ZERO,
        };
        let limit = Clocks {
            counted: silence,
            raw: silence.saturating_add(self.delay_max()),
        };
        let mut take = |may_have_grace| {
            let class = Class {
                timeout,
                may_have_grace,
            };
            self.clients.take_due(class, self.now, limit)
        };
        take(false).or_else(|| self.is_grace_over.then(|| take(true))?)
    }

    /// Forgets a grant whose reservation is over and whose node does not exist.
    fn drop_unused_grant(&mut self, id: NodeId) {
        let is_over = |grant: &Grant| grant.reserved_until <= self.now.raw;
        if self.grants.get(&id).is_some_and(is_over) && self.catalog.get(id).is_none() {
            self.grants.remove(&id);
        }
    }

    /// For how much longer the fleet counts as attaching.
    fn attaching_for(&self) -> Duration {
        let backoff_policy = BackoffPolicy::of(self.catalog.live(), self.timeouts.failed_after);
        self.evidence.time_left(backoff_policy)
    }

    /// The longest time by which an attaching fleet can delay a verdict.
    fn delay_max(&self) -> Duration {
        DELAY_MAX.max(DELAY_PER_CLIENT * self.catalog.live() as u32)
    }

    fn is_present(&self, client: NodeId) -> bool {
        (self.reporters.values()).any(|reporter| reporter.present.contains(&client))
    }
}
