//! The leader's judgement of the client agents in the catalog.
//!
//! A client is silent while no server reports it as present. Its silence starts at [`ABSENT_AFTER`] if its last
//! server has reported that much, and otherwise at zero. The state belongs to one term of one leader.

use std::{collections::BTreeMap, time::Duration};

use ahash::{AHashMap, AHashSet};
use curia_fault::mutant;
use curia_fsm::{
    catalog::CatalogVerb,
    records::RecordOp,
    txn_catalog::{MixedOp, MixedTxn},
};
use curia_state::records::{Check, Node};
use wire::{NodeId, ServerId, Uuid};

use super::{
    ABSENT_AFTER, AddressClaim, PresenceMessage, PresenceReport, RESERVED_FOR, SERVER_LOST_AFTER,
    TICK_MAX,
};
use super::{ClientNode, ClientNodes, serf_health};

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
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Silence after which a client is marked as failed; more than [`ABSENT_AFTER`].
    pub failed_after: Duration,
    /// Silence after which a failed client is removed.
    pub reaped_after: Duration,
}

#[derive(Debug)]
struct Reporter {
    sequence: u64,
    silence: Duration,
    present: AHashSet<NodeId>,
}

#[derive(Debug)]
struct Client {
    silence: Duration,
    /// The modify index of its `serfHealth` at the last tick.
    check_index: u64,
    /// Whether a server has reported it since its check was last written.
    has_attached: bool,
}

/// The last granted claim to a node.
#[derive(Debug)]
struct Grant {
    address: String,
    /// The leader's age until which no other claim is granted.
    reserved_until: Duration,
}

/// What a leader knows of the clients.
#[derive(Debug, Default)]
pub struct Liveness {
    reporters: BTreeMap<ServerId, Reporter>,
    clients: AHashMap<NodeId, Client>,
    grants: AHashMap<NodeId, Grant>,
    /// Time since this leader's first tick.
    age: Duration,
}

impl Liveness {
    /// Takes a server's report, and returns the answer.
    pub fn report(&mut self, server: ServerId, report: &PresenceReport) -> PresenceMessage {
        let mut present = match self.reporters.remove(&server) {
            _ if report.is_full => AHashSet::new(),
            Some(known) if known.sequence.wrapping_add(1) == report.sequence => known.present,
            Some(known) if mutant!(ReportGapIgnored) => known.present,
            _ => return PresenceMessage::Resend,
        };
        present.extend(report.present.iter().copied().map(Uuid));
        for id in report.absent.iter().copied().map(Uuid) {
            if present.remove(&id)
                && !is_present(&self.reporters, id)
                && let Some(client) = self.clients.get_mut(&id)
            {
                client.silence = ABSENT_AFTER;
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
    /// silence of [`ABSENT_AFTER`]: a clone is refused, and a client that has moved is in before it fails.
    /// A clone that also advertises the same address cannot be told from the original.
    ///
    /// # Errors
    /// The other address, at which the node is alive.
    pub fn claim(&mut self, claim: &AddressClaim) -> Result<(), String> {
        let id = Uuid(claim.id);
        let is_silent = !is_present(&self.reporters, id)
            && (self.clients.get(&id)).is_some_and(|client| client.silence >= ABSENT_AFTER);
        let holder = match (self.grants.get(&id), &claim.listed_at) {
            (Some(grant), _) if self.age < grant.reserved_until => Some(&grant.address),
            (_, None) => None,
            (_, Some(listed)) if is_silent || *listed == claim.address => None,
            // A restore or a registration by others may have put another address into the catalog.
            (Some(grant), Some(_)) => Some(&grant.address),
            // Grants do not outlast a change of leader.
            (None, Some(_)) if claim.was_admitted => None,
            (None, Some(listed)) => Some(listed),
        };
        if let Some(holder) = holder.filter(|holder| **holder != claim.address) {
            return Err(holder.clone());
        }
        let grant = Grant {
            address: claim.address.clone(),
            reserved_until: self.age + RESERVED_FOR,
        };
        self.grants.insert(id, grant);
        if let Some(client) = self.clients.get_mut(&id) {
            client.silence = Duration::ZERO;
        }
        Ok(())
    }

    /// Lets time pass, and judges the clients in `catalog`. A verdict is repeated until the catalog shows it.
    /// Until `unix_s` is past a restore's grace period, its nodes are failed only if their agents have attached.
    pub fn tick(
        &mut self,
        passed: Duration,
        catalog: &ClientNodes,
        timeouts: Timeouts,
        unix_s: u64,
    ) -> Vec<Verdict> {
        let passed = passed.min(TICK_MAX);
        self.age += passed;
        self.reporters.retain(|_, reporter| {
            reporter.silence += passed;
            reporter.silence <= SERVER_LOST_AFTER || mutant!(LostServerTrusted)
        });
        let mut verdicts = Vec::new();
        for (id, node) in catalog.iter() {
            let client = self.clients.entry(id).or_insert(Client {
                silence: Duration::ZERO,
                check_index: 0,
                has_attached: false,
            });
            let is_rewritten =
                std::mem::replace(&mut client.check_index, node.check_index) != node.check_index;
            // A check that has been written as passing means a registration or a snapshot restore.
            let is_present = is_present(&self.reporters, id);
            client.has_attached = is_present || client.has_attached && !is_rewritten;
            if is_present || is_rewritten && node.is_alive {
                client.silence = Duration::ZERO;
                continue;
            }
            client.silence += passed;
            let silence = client.silence.min(self.age);
            let has_grace = catalog.has_grace(node, unix_s) && !client.has_attached;
            match node.is_alive {
                _ if has_grace => {}
                true if silence >= timeouts.failed_after => {
                    verdicts.push(Verdict::Fail(node.clone()))
                }
                false if silence >= timeouts.reaped_after => {
                    verdicts.push(Verdict::Reap(node.clone()))
                }
                _ => {}
            }
        }
        if self.clients.len() > catalog.iter().len() {
            self.clients.retain(|id, _| catalog.get(*id).is_some());
        }
        assert_eq!(
            self.clients.len(),
            catalog.iter().len(),
            "silence is counted for exactly the catalog's clients"
        );
        (self.grants)
            .retain(|id, grant| self.age < grant.reserved_until || self.clients.contains_key(id));
        verdicts
    }
}

fn is_present(reporters: &BTreeMap<ServerId, Reporter>, client: NodeId) -> bool {
    (reporters.values()).any(|reporter| reporter.present.contains(&client))
}
