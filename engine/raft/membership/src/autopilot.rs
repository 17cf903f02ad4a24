//! Autopilot: a pure function from the leader's view to the next single step.
//!
//! A replacement is promoted first, and the voter that it replaces is recorded as *superseded* in the same
//! change. A later step removes or demotes that voter, so a leader change in between loses nothing.
//!
//! A voter that is absent without a replacement is *suspended*: it no longer counts towards the quorum, but stays a
//! member and votes again as soon as it has caught up. Consul removes it, so that it must join again after an outage.
//!
//! Invariant: absence never reduces the voters below three or `min_quorum`, and removes no server before
//! `reconnect_timeout`.

use curia_collections::Collect;
use curia_fsm::{Feature, level::SERVING_MIN};
use wire::{PeerSet, limits::VOTERS_MAX};

use crate::leave::is_former_voter;
use crate::operator::{ClusterState, ServerState, Upgrade};
use crate::{Change, MembershipStep, Server, View};

/// Fewest voters that redundancy zones or suspensions may reduce a cluster to.
const VOTERS_MIN: usize = 3;

/// The next step of the system shard's leader, if any.
pub fn next_step(view: &View) -> Option<MembershipStep> {
    prepare(view).or_else(|| raise_acl_mode(view)).or_else(|| {
        let servers = || view.servers.iter();
        let changes = (servers().filter_map(|it| update(view, it)))
            .chain(servers().filter_map(|it| retire(view, it)))
            .chain(servers().filter_map(|it| promote(view, it)))
            .chain(servers().rev().filter_map(|it| shrink(view, it)));
        first_possible(view, changes).filter(|_| Feature::PeerSetChanges.is_on(view.level))
    })
}

/// The next step of another shard's leader towards `target`, the system shard's peer set.
pub fn follow(view: &View, target: &PeerSet) -> Option<MembershipStep> {
    if let Some(step) = prepare(view) {
        return Some(step);
    }
    // This server's replica of the system shard may be behind the one that the previous leader followed.
    if target.epoch != view.peers.epoch || target.index < view.peers.follows {
        return None;
    }
    let towards = target.members.iter().filter_map(|wanted| {
        let id = wanted.raft_id;
        let Some(server) = view.server(id) else {
            let has_room = view.servers.len() < wire::limits::MEMBERS_MAX;
            return has_room.then(|| Change::Add(wanted.clone()));
        };
        let (name, address) = (wanted.name.clone(), wanted.address.clone());
        match (server.member.voter, wanted.voter) {
            _ if (&name, &address) != (&server.member.name, &server.member.address) => {
                Some(Change::Update { id, name, address })
            }
            // A server that died after its promotion must be followed too, or the system shard waits for ever.
            (false, true) if server.healthy || server.failed => {
                let supersedes = None;
                (view.voters().count() < VOTERS_MAX).then_some(Change::Promote { id, supersedes })
            }
            (true, false) => Some(Change::Demote(id)),
            _ => None,
        }
    });
    let gone = view.servers.iter();
    let gone = gone.filter(|it| target.member(it.id()).is_none());
    first_possible(view, towards.chain(gone.map(|it| Change::Remove(it.id()))))
}

/// What precedes all other steps: the end of an outage recovery, and a higher feature level.
fn prepare(view: &View) -> Option<MembershipStep> {
    if view.peers.is_recovering() {
        return Some(MembershipStep::Change(Change::Confirm));
    }
    let reported = view.servers.iter().map(Server::level).min().flatten();
    let level = reported.or_else(|| first_level(view))?;
    (level > view.level).then_some(MembershipStep::RaiseLevel(level))
}

/// The level of a new cluster that has lost a server before its first report. A quorum must suffice to serve, and no
/// server may return with a build that lacks this level.
fn first_level(view: &View) -> Option<u32> {
    let allows = |server: &Server| {
        server
            .level()
            .map_or(server.silent, |level| level >= SERVING_MIN)
    };
    (view.level == 1 && view.servers.iter().all(allows)).then_some(SERVING_MIN)
}

/// Raises the replicated ACL mode to one that all servers have.
fn raise_acl_mode(view: &View) -> Option<MembershipStep> {
    let mode = view.servers.iter().map(Server::acl_mode).min().flatten()?;
    (Feature::AclMode.is_on(view.level) && mode > view.acl_mode)
        .then_some(MembershipStep::RaiseAclMode(mode))
}

fn first_possible(
    view: &View,
    mut changes: impl Iterator<Item = Change>,
) -> Option<MembershipStep> {
    changes.find_map(|change| view.step_towards(change).ok())
}

/// Takes over a server's new name or address. A name that another member has is not taken over.
fn update(view: &View, server: &Server) -> Option<Change> {
    let profile = server.profile.as_ref().filter(|_| server.reporting)?;
    let mut others = view.servers.iter().filter(|it| it.id() != server.id());
    let name = match others.any(|it| it.member.name.eq_ignore_ascii_case(&profile.name)) {
        true => &server.member.name,
        false => &profile.name,
    };
    let differs = (name, &profile.address) != (&server.member.name, &server.member.address);
    differs.then(|| Change::Update {
        id: server.id(),
        name: name.clone(),
        address: profile.address.clone(),
    })
}

/// Removes or demotes a server whose replacement is in place.
pub(crate) fn retire(view: &View, server: &Server) -> Option<Change> {
    let id = server.id();
    let is_replaced = |successor: &Server| successor.member.voter || !server.member.voter;
    if let Some(successor) = view.successor_of(server)
        && server.silent
        && is_replaced(successor)
    {
        let inherits =
            view.is_suspended(server) && !successor.member.voter && !view.is_suspended(successor);
        let by = successor.id();
        return Some(match inherits {
            true => Change::Replace { id, by },
            false => Change::Remove(id),
        });
    }
    if view.is_suspended(server) && server.is_read_replica() {
        return Some(Change::Keep(id));
    }
    if !view.is_superseded(server) {
        return None;
    }
    match vacate(view, server) {
        Some(change) => may_lose_voter(view, 1).then_some(change),
        // A dead voter stays superseded, or every further non-voter would replace it again.
        None => server.healthy.then_some(Change::Keep(id)),
    }
}

/// The change that takes the vote of a failed or outdated voter. With zones a failed one is only demoted: standbys
/// are always present, so every reboot would otherwise remove a server for good.
fn vacate(view: &View, server: &Server) -> Option<Change> {
    let has_zones = !view.config.redundancy_zone_tag.is_empty();
    if server.failed && !has_zones && view.config.cleanup_dead_servers {
        return Some(Change::Remove(server.id()));
    }
    let demotes = server.failed && has_zones || view.is_outdated(server);
    demotes.then_some(Change::Demote(server.id()))
}

fn may_lose_voter(view: &View, floor: usize) -> bool {
    view.voters().count() > floor.max(view.config.min_quorum as usize)
}

fn is_promotable(view: &View, server: &Server) -> bool {
    let has_returned = view.is_suspended(server) && server.healthy && !server.flapping;
    !server.member.voter
        && (server.stable || has_returned)
        && server.can_append()
        && server.profile.is_some()
        && !server.is_read_replica()
        && view.successor_of(server).is_none()
        && view.lack_of_memory(server).is_none()
}

/// Promotes a stable non-voter, unless it is a standby of its zone or waits for an upgrade migration.
pub(crate) fn promote(view: &View, server: &Server) -> Option<Change> {
    if !is_promotable(view, server) {
        return None;
    }
    if view.is_suspended(server) {
        return reinstate(view, server);
    }
    let is_predecessor = |it: &&Server| view.successor_of(it).map(Server::id) == Some(server.id());
    let predecessor = view.voters().filter(|it| it.silent).find(is_predecessor);
    let supersedes = match predecessor {
        Some(_) => Some(None),
        None => superseded_by(view, server),
    };
    let replaces_voter = predecessor
        .or(supersedes.flatten())
        .is_some_and(|it| it.silent);
    if !replaces_voter && let Some(gone) = replaceable(view) {
        let (id, by) = (gone.id(), server.id());
        return Some(Change::Replace { id, by });
    }
    let supersedes = supersedes?;
    if view.voters().count() < VOTERS_MAX {
        return Some(Change::Promote {
            id: server.id(),
            supersedes: supersedes.map(Server::id),
        });
    }
    // At the limit the vote must be given up first, and only if the promotion then follows.
    if let Some(old) = predecessor {
        return Some(Change::Remove(old.id()));
    }
    let old = supersedes?;
    let mut after = view.clone();
    after.servers.retain(|it| it.id() != old.id());
    superseded_by(&after, server).and(vacate(view, old))
}

/// Gives a suspended server its vote back, whatever its version, unless another one votes for its zone by now.
fn reinstate(view: &View, server: &Server) -> Option<Change> {
    let (id, zone) = (server.id(), view.zone(server));
    let votes_for_zone = |it: &Server| zone.is_some() && view.zone(it) == zone && !it.failed;
    if view.voters().any(votes_for_zone) {
        return Some(Change::Keep(id));
    }
    let supersedes = None;
    (view.voters().count() < VOTERS_MAX).then_some(Change::Promote { id, supersedes })
}

/// A suspended server that a new one replaces. With zones none is removed, as in [`vacate`].
fn replaceable(view: &View) -> Option<&Server> {
    let removes = view.config.cleanup_dead_servers && view.config.redundancy_zone_tag.is_empty();
    let is_gone = |it: &&Server| it.failed && view.is_suspended(it);
    view.servers.iter().rfind(is_gone).filter(|_| removes)
}

/// `None` if `server` must stay a non-voter; otherwise the voter that its promotion supersedes, if any.
fn superseded_by<'v>(view: &'v View, server: &Server) -> Option<Option<&'v Server>> {
    let zone = view.zone(server);
    let voters = view.voters().filter(|it| !view.is_superseded(it));
    let in_zone = |it: &&Server| zone.is_some() && view.zone(it) == zone;
    let is_standby = voters.clone().filter(in_zone).any(|it| !it.failed);
    let awaits_migration = !can_migrate(view);
    // A server that would otherwise not vote replaces only a failed voter, not one that is restarting.
    let is_reserve = is_standby || awaits_migration || view.is_outdated(server);
    let dead = voters.clone().filter(|it| match is_reserve {
        true => it.failed,
        false => it.silent && (zone.is_none() || view.zone(it).is_none() || in_zone(it)),
    });
    let has_replacement = |dead: &Server| {
        let standby_in_zone =
            |other: &Server| is_promotable(view, other) && view.zone(other) == view.zone(dead);
        view.successor_of(dead)
            .is_some_and(|successor| !successor.silent && !successor.is_read_replica())
            || view.zone(dead).is_some_and(|other| Some(other) != zone)
                && view.servers.iter().any(standby_in_zone)
    };
    if let Some(dead) = dead.filter(|it| !has_replacement(it)).max_by_key(in_zone) {
        return Some(Some(dead));
    }
    if view.is_outdated(server) {
        return None;
    }
    let outdated = voters.filter(|it| view.is_outdated(it));
    if outdated.clone().next().is_none() {
        return (!is_standby).then_some(None);
    }
    // A voter that has left to be upgraded in place takes its own vote back.
    if !is_standby && is_former_voter(&view.peers, &server.member) {
        return Some(None);
    }
    if awaits_migration {
        return None;
    }
    // The leader goes last, so that leadership moves once.
    let replaceable = outdated.filter(|it| in_zone(it) || !is_standby);
    let best = replaceable.max_by_key(|it| (in_zone(it), !it.member.leader));
    best.map(Some)
}

/// Whether stable non-voters of the target version can take over the votes of all outdated voters.
fn can_migrate(view: &View) -> bool {
    let servers = view.servers.iter();
    let new = servers.filter(|it| is_promotable(view, it) && !view.is_outdated(it));
    let new = new.filter(|it| !view.is_suspended(it));
    let old = view.voters();
    let mut old = old.filter(|it| view.is_outdated(it) && !view.is_superseded(it));
    let is_covered = |old: &Server| {
        view.zone(old).is_none() || new.clone().any(|it| view.zone(it) == view.zone(old))
    };
    new.clone().count() >= old.clone().count() && old.all(is_covered)
}

/// The changes that lower the number of voters: by configuration, by absence, or after `reconnect_timeout`.
fn shrink(view: &View, server: &Server) -> Option<Change> {
    let id = server.id();
    if server.expired && (!server.member.voter || may_lose_voter(view, 1)) {
        return Some(Change::Remove(id));
    }
    if !server.member.voter {
        return None;
    }
    let rank = |it: &Server| (!view.is_superseded(it), it.healthy, it.member.leader);
    let is_surplus = view.zone(server).is_some()
        && view.voters().any(|other| {
            other.id() != id
                && view.zone(other) == view.zone(server)
                && other.healthy
                && rank(other) >= rank(server)
        });
    let demote = server.is_read_replica() && may_lose_voter(view, 1)
        || is_surplus && may_lose_voter(view, zone_voters(view));
    if demote {
        return Some(Change::Demote(id));
    }
    let suspend = server.absent
        && view.config.cleanup_dead_servers
        && Feature::SuspendedVoters.is_on(view.level)
        && may_lose_voter(view, VOTERS_MIN);
    suspend.then_some(Change::Suspend(id))
}

/// The voters to keep with redundancy zones. A failed zone counts, so a standby that took over its vote keeps it.
/// The result is below the limit, so that a zone that returns can be promoted.
fn zone_voters(view: &View) -> usize {
    let eligible = view.servers.iter().filter(|it| !it.is_read_replica());
    let zones = eligible
        .filter_map(|server| view.zone(server))
        .collect_set();
    let without_zone = view.voters().filter(|it| view.zone(it).is_none());
    (zones.len() + without_zone.count()).clamp(VOTERS_MIN, VOTERS_MAX - 1)
}

/// Whether all servers are healthy, and how many more voters may fail.
pub fn health(view: &View) -> (bool, usize) {
    let healthy_voters = view.voters().filter(|it| it.healthy).count();
    let healthy = view.servers.iter().all(|it| it.healthy);
    (healthy, healthy_voters.saturating_sub(view.quorum()))
}

/// The document of `GET /v1/operator/autopilot/state`.
pub fn state(view: &View, term: u64) -> ClusterState {
    let (healthy, failure_tolerance) = health(view);
    let servers = view.servers.iter();
    let eligible = servers.filter(|it| it.healthy && (it.member.voter || !it.is_read_replica()));
    ClusterState {
        healthy,
        failure_tolerance,
        optimistic_failure_tolerance: eligible.count().saturating_sub(view.quorum()),
        term,
        feature_level: view.level,
        acl_mode: view.acl_mode,
        keeps_dead_servers: !view.config.cleanup_dead_servers,
        servers: (view.servers.iter())
            .map(|server| server_state(view, server))
            .collect(),
        upgrade: Upgrade {
            status: upgrade_status(view).to_owned(),
            target_version: view.target_version().unwrap_or_default().to_owned(),
        },
    }
}

fn server_state(view: &View, server: &Server) -> ServerState {
    let profile = server.profile.as_deref().cloned().unwrap_or_default();
    ServerState {
        raft_id: server.id().0,
        node_id: server.member.node_id.to_string(),
        name: server.member.name.clone(),
        address: server.member.address.clone(),
        leader: server.member.leader,
        voter: server.member.voter,
        read_replica: profile.read_replica,
        replaced: view.successor_of(server).is_some(),
        failed: server.failed,
        healthy: server.healthy,
        stable_ms: server.stable_ns / 1_000_000,
        last_contact_ms: server.last_contact_ns.map(|ns| ns / 1_000_000),
        last_index: server.last_index,
        version: profile.version,
        upgrade_version: view.version(server).unwrap_or_default().to_owned(),
        feature_level: profile.feature_level.max(1),
        zone: view.zone(server).unwrap_or_default().to_owned(),
        meta: profile.meta,
        no_vote_reason: view.lack_of_memory(server).unwrap_or_default(),
        logs: profile.logs,
        acl_mode: server.acl_mode(),
    }
}

fn upgrade_status(view: &View) -> &'static str {
    let outdated = view.servers.iter();
    let outdated = outdated.filter(|it| view.is_outdated(it) && !it.is_read_replica());
    let mut voters = outdated.clone().filter(|it| it.member.voter);
    if view.config.disable_upgrade_migration {
        return "disabled";
    }
    match voters.clone().find(|it| view.is_superseded(it)) {
        Some(old) if old.member.leader => "leader-transfer",
        Some(_) => "demoting",
        None if outdated.count() == 0 => "idle",
        None if voters.next().is_none() => "await-server-removal",
        None if can_migrate(view) => "promoting",
        None => "await-new-voters",
    }
}
