//! The simulated operator, who adds, removes, wipes and moves servers, and moves leadership.
//!
//! The operator acts during all other faults, through the requests that a real one sends. Autopilot does the
//! rest. The [fault atlas](super::fault_atlas) limits what may be removed or destroyed. After the last fault
//! the operator only removes the destroyed servers that have no replacement.

use std::collections::BTreeMap;

use curia_fsm::Feature;
use curia_membership::operator::{Operation, Selector};
use curia_shard::{Reply, Request, Ticket, event::Outcome};
use wire::{FailureKind, ShardId};

use super::{
    plan::{Fault, MS, PLACES_MAX, Plan, SERVERS_MAX, SHARDS_MAX},
    random::Draw,
    recorder::Broken,
    server::{Node, Server, Stage, address, place_of, shards},
    world::{Happening, Unanswered, World},
};

const SYSTEM: ShardId = ShardId(0);
/// The operator's tickets begin here, above those of all clients.
const FIRST_TICKET: u64 = 1 << 48;
/// Most repetitions of an operation at the leader that a refusal names.
const REDIRECTS_MAX: u32 = 3;
/// Between two attempts of a server to join, ns.
const JOIN_ROUND_NS: u64 = 30 * MS;
/// Of a thousand new servers, the read replicas.
const READ_REPLICAS: u32 = 200;
/// Of a thousand removals and wipes, those aimed at the leader.
const LEADER_HITS: u32 = 350;
/// Of a thousand removals, those that stop the server and use `force-leave`.
const FORCED: u32 = 300;
/// Of a thousand wiped servers, those that come back.
const REPLACED: u32 = 850;
/// Of a thousand moves that are drawn, those that take place: nothing else limits them.
const MOVES: u32 = 300;
/// Of a thousand moves, those of all servers at once.
const MOVES_OF_ALL: u32 = 250;

/// An operation that has not been answered.
struct Asked {
    at: usize,
    boot: u32,
    shard: ShardId,
    operation: Operation,
    redirects: u32,
}

/// The operator's state.
pub struct Operator {
    draw: Draw,
    kinds: Vec<Fault>,
    asked: BTreeMap<Ticket, Asked>,
    tickets: u64,
    /// The highest number that was used for a node, a name or an address.
    numbers: u64,
    /// The highest feature level that each shard has reached.
    pub(super) levels: [u32; SHARDS_MAX],
}

impl Operator {
    /// As the plan has it.
    pub fn new(plan: &Plan) -> Self {
        let kinds = Fault::OPERATIONS.into_iter();
        Self {
            draw: Draw::new(plan.seed, 53),
            kinds: kinds.filter(|fault| plan.has(*fault)).collect(),
            asked: BTreeMap::new(),
            tickets: 0,
            numbers: plan.servers as u64,
            levels: [0; SHARDS_MAX],
        }
    }

    /// Whether the operator does anything in this run.
    pub fn acts(&self) -> bool {
        !self.kinds.is_empty()
    }

    /// Whether this is the ticket of an unanswered operation.
    pub fn awaits(&self, ticket: Ticket) -> bool {
        ticket.0 >= FIRST_TICKET && self.asked.contains_key(&ticket)
    }

    fn has_asked(&self, is_meant: impl Fn(&Operation) -> bool) -> bool {
        self.asked.values().any(|it| is_meant(&it.operation))
    }

    fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }
}

impl World {
    /// The operator acts, and will again.
    pub(super) fn operate(&mut self) {
        let (draw, mean_ns) = (&mut self.operator.draw, self.plan.operate_ns);
        let next_ns = self.now_ns + draw.within(mean_ns / 4, 2 * mean_ns);
        self.queue.at(next_ns, Happening::Operate);
        if self.calm {
            return self.remove_destroyed();
        }
        self.retire_removed();
        match *self.operator.draw.pick(&self.operator.kinds) {
            Fault::Join => self.grow(),
            Fault::Remove => self.remove(),
            Fault::Wipe => self.wipe(),
            Fault::Move => self.relocate(),
            Fault::Transfer => self.transfer(),
            _ => self.step_down(),
        }
    }

    /// Whether no removal and no change of a peer set is under way.
    pub(super) fn is_steady(&self) -> bool {
        let removes =
            |it: &Operation| matches!(it, Operation::Remove(_) | Operation::ForceLeave { .. });
        self.chains.are_settled() && !self.operator.has_asked(removes)
    }

    /// Whether all shards have reached the feature level from which the peer set may change.
    pub(super) fn has_membership_level(&self) -> bool {
        let levels = &self.operator.levels[..usize::from(self.plan.all_shards())];
        levels
            .iter()
            .all(|level| Feature::PeerSetChanges.is_on(*level))
    }

    /// One of the servers that believe that they lead a shard.
    fn a_leader(&mut self, shard: ShardId) -> Option<usize> {
        let leaders = self.places(|server| server.known_leader(shard) == Some(server.id));
        (!leaders.is_empty()).then(|| *self.operator.draw.pick(&leaders))
    }

    /// A member of the system shard, often its leader.
    fn a_member(&mut self) -> usize {
        let leader = self.a_leader(SYSTEM);
        let (draw, members) = (&mut self.operator.draw, &self.chains.newest(SYSTEM).members);
        let leader = leader.filter(|_| draw.chance(LEADER_HITS));
        leader.unwrap_or_else(|| place_of(draw.pick(members).raft_id))
    }

    /// Whether a server is a member, or is about to become one.
    fn is_wanted(&self, server: &Server) -> bool {
        match server.stage {
            Stage::Joining => true,
            Stage::Installed => self.chains.newest(SYSTEM).member(server.id).is_some(),
            Stage::Destroyed => false,
        }
    }

    fn grow(&mut self) {
        if self.places(|server| self.is_wanted(server)).len() < SERVERS_MAX {
            let node = Node {
                read_replica: self.operator.draw.chance(READ_REPLICAS),
                ..Node::numbered(self.operator.next_number())
            };
            self.add_server(node);
        }
    }

    /// Starts a server without data, if there is a place left.
    fn add_server(&mut self, node: Node) {
        let at = self.servers.len();
        if at < PLACES_MAX {
            self.narrate(|| format!("server {at} asks to join: {node:?}"));
            let server = Server::new(at, node, &self.plan, &mut self.operator.draw);
            self.servers.push(server);
            let after_ns = self.operator.draw.spread(MS, 200 * MS);
            self.queue.at(self.now_ns + after_ns, Happening::Join(at));
        }
    }

    /// A server without data greets another. It starts if that one's peer sets admit it, and else asks to join.
    pub(super) fn join(&mut self, at: usize) {
        let (id, running) = (self.servers[at].id, self.places(Server::runs));
        let contact = (!running.is_empty()).then(|| *self.operator.draw.pick(&running));
        if let Some(contact) = contact.filter(|contact| self.connects(at, *contact)) {
            if let Some(peer_sets) = self.servers[contact].greeting().admits(id) {
                self.counts.joins += 1;
                self.servers[at].install(&self.plan, peer_sets);
                let boot = self.servers[at].boot;
                return self.queue.at(self.now_ns, Happening::Start(at, boot));
            }
            if let Some(leader) = self.servers[contact].known_leader(SYSTEM)
                && !self.is_asking_to_join(at)
            {
                let join = Operation::Join(self.servers[at].greeting().candidate());
                self.request(place_of(leader), SYSTEM, join, 0);
            }
        }
        let again_ns = self.now_ns + JOIN_ROUND_NS;
        self.queue.at(again_ns, Happening::Join(at));
    }

    fn is_asking_to_join(&self, at: usize) -> bool {
        let id = self.servers[at].id.0;
        (self.operator).has_asked(|it| matches!(it, Operation::Join(it) if it.raft_id == id))
    }

    fn remove(&mut self) {
        let at = self.a_member();
        let Some(leader) = self.a_leader(SYSTEM).filter(|_| self.may_remove(at)) else {
            return;
        };
        let server = &self.servers[at];
        // A name also stands for the replacement of a server that the atlas has given up.
        let may_force = at != leader && server.runs() && !server.forsaken;
        let operation = if may_force && self.operator.draw.chance(FORCED) {
            let (name, prune) = (server.node.name.clone(), self.operator.draw.chance(500));
            let for_ns = self.operator.draw.within(200 * MS, 800 * MS);
            self.end_process(at, for_ns);
            Operation::ForceLeave { name, prune }
        } else {
            Operation::Remove(Selector::RaftId(server.id.0))
        };
        self.request(leader, SYSTEM, operation, 0);
    }

    /// Stops the removed servers for good, except those that linger.
    fn retire_removed(&mut self) {
        let is_removed = |it: &Server| it.stage == Stage::Installed && !self.chains.lists(it.id);
        for at in self.places(|server| is_removed(server) && !server.lingers) {
            if !self.is_asking_to_join(at) && self.may_give_up(at) {
                self.destroy(at);
            }
        }
    }

    fn remove_destroyed(&mut self) {
        let is_replaced = |old: &Server| {
            let mut servers = self.servers.iter();
            servers.any(|it| it.node.id == old.node.id && self.is_wanted(it))
        };
        let is_listed = |it: &Server| self.chains.newest(SYSTEM).member(it.id).is_some();
        let left =
            self.places(|it| it.stage == Stage::Destroyed && is_listed(it) && !is_replaced(it));
        if !left.is_empty()
            && self.is_steady()
            && let Some(leader) = self.a_leader(SYSTEM)
        {
            let id = self.servers[*self.operator.draw.pick(&left)].id;
            let operation = Operation::Remove(Selector::RaftId(id.0));
            self.request(leader, SYSTEM, operation, 0);
        }
    }

    /// Destroys a member's data. Below the membership level, no replacement could join.
    fn wipe(&mut self) {
        let at = self.a_member();
        if self.servers[at].stage != Stage::Installed
            || !self.has_membership_level()
            || self.is_asking_to_join(at)
            || !self.may_give_up(at)
        {
            return;
        }
        self.counts.wipes += 1;
        self.destroy(at);
        if self.operator.draw.chance(REPLACED) {
            self.add_server(self.servers[at].node.clone());
        }
    }

    /// Restarts one server or all of them, at other addresses and sometimes with other names.
    fn relocate(&mut self) {
        if !self.operator.draw.chance(MOVES) {
            return;
        }
        let mut moved = self.places(|server| server.stage == Stage::Installed);
        if !self.operator.draw.chance(MOVES_OF_ALL) {
            moved = vec![*self.operator.draw.pick(&moved)];
        }
        let mut vacated = None;
        for at in moved {
            let operator = &mut self.operator;
            let (number, node) = (operator.next_number(), &mut self.servers[at].node);
            let taken_over = vacated.take().filter(|_| operator.draw.chance(500));
            let new = taken_over.unwrap_or_else(|| address(number));
            vacated = Some(std::mem::replace(&mut node.address, new));
            if operator.draw.chance(300) {
                node.name = format!("s{number}");
            }
            let for_ns = operator.draw.spread(MS, 200 * MS);
            self.narrate(|| format!("server {at} moves: {:?}", self.servers[at].node));
            self.counts.moves += 1;
            self.end_process(at, for_ns);
        }
    }

    /// Asks the leader of any shard to hand over.
    pub(super) fn transfer(&mut self) {
        let shard = *self.operator.draw.pick(&shards(&self.plan));
        if let Some(leader) = self.a_leader(shard) {
            let draw = &mut self.operator.draw;
            let to = draw.pick(&self.chains.newest(shard).members).raft_id;
            let to = draw.chance(500).then_some(Selector::RaftId(to.0));
            self.request(leader, shard, Operation::Transfer(to), 0);
        }
    }

    /// Tells a leader to hand over. It shuts down once all its shards have answered.
    fn step_down(&mut self) {
        let shards = shards(&self.plan);
        let shard = *self.operator.draw.pick(&shards);
        if let Some(leader) = self.a_leader(shard) {
            for shard in shards {
                self.request(leader, shard, Operation::StepDown, 0);
            }
        }
    }

    fn request(&mut self, at: usize, shard: ShardId, operation: Operation, redirects: u32) {
        self.narrate(|| format!("server {at} is asked in shard {shard}: {operation:?}"));
        self.operator.tickets += 1;
        let ticket = Ticket(FIRST_TICKET + self.operator.tickets);
        let (boot, due_ns) = (self.servers[at].boot, self.now_ns);
        let request = Box::new(Request::Operator(Box::new(operation.clone())));
        let asked = Asked {
            at,
            boot,
            shard,
            operation,
            redirects,
        };
        self.operator.asked.insert(ticket, asked);
        self.waiting.insert(ticket, Unanswered { at, due_ns });
        let arrives_ns = self.now_ns + self.operator.draw.within(10_000, MS / 2);
        let arrival = Happening::Asked(at, boot, ticket, shard, request);
        self.queue.at(arrives_ns, arrival);
    }

    /// An operation has ended; without a result, its connection broke.
    pub(super) fn operated(
        &mut self,
        ticket: Ticket,
        result: Option<Outcome>,
    ) -> Result<(), Broken> {
        let asked = self.operator.asked.remove(&ticket).expect("it is awaited");
        let Asked { at, shard, .. } = asked;
        self.narrate(|| format!("server {at} answers {:?}: {result:?}", asked.operation));
        match result {
            _ if asked.operation == Operation::StepDown => {
                let mut others = self.operator.asked.values();
                let waits = others.any(|it| it.at == at && it.operation == Operation::StepDown);
                if !waits && self.servers[at].boot == asked.boot {
                    self.restart(at);
                }
            }
            Some(Ok(Reply::Written { index, .. }))
                if !self.chains.has_change(shard, &self.recorder, index) =>
            {
                return Err(format!(
                    "shard {shard}: {:?} is acknowledged at index {index}, where no change was committed",
                    asked.operation
                ));
            }
            Some(Err(failure))
                if failure.kind == FailureKind::NotLeader && asked.redirects < REDIRECTS_MAX =>
            {
                if let Some(leader) = self.server_at(&failure.leader) {
                    self.request(leader, shard, asked.operation, asked.redirects + 1);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Why the peer sets are not yet what they must be after the last fault.
    pub(super) fn unconverged(&self) -> Option<String> {
        if !self.chains.are_settled() || !self.has_membership_level() {
            return Some("a change is pending, or the feature level is not raised".to_owned());
        }
        let wanted = self.places(|server| self.is_wanted(server));
        for (shard, peers) in self.chains.all_newest().enumerate() {
            let is_listed = |at: &usize| {
                let Server { id, node, .. } = &self.servers[*at];
                peers.member(*id) == Some(&node.member(*id))
            };
            if peers.members.len() != wanted.len()
                || !wanted.iter().all(is_listed)
                || !peers.superseded.is_empty()
            {
                return Some(format!(
                    "the servers are {wanted:?}, and shard {shard} has {peers:?}"
                ));
            }
        }
        let is_unaware = |it: &Server| it.runs() && !it.connections.directory.is_removed();
        let unaware = self.places(|it| !self.is_wanted(it) && is_unaware(it));
        (!unaware.is_empty()).then(|| format!("servers {unaware:?} do not know of their removal"))
    }
}
