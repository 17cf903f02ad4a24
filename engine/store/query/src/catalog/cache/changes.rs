//! The logs of changed rows, one for each subject that has a cached result.
//!
//! A result is ordered by *owner*, and a row depends on the records of its owner only. In a list of service names the
//! owner is the name; in every other list it is the node. A change adds its owners to the logs of the subjects that it
//! touches, and costs other subjects nothing.
//!
//! Invariant: after [`Logs::applied`], the log of a subject names every owner whose rows have changed.

use std::{
    cell::RefCell,
    cmp::Ordering,
    collections::VecDeque,
    rc::{Rc, Weak},
};

use ahash::AHashMap;
use curia_budget::{Budget, Charge, Kind};
use curia_fsm::catalog::services;
use curia_state::{
    Tables,
    index::Arg,
    records::Service,
    schema::{CHECKS_NODE, Change, Checks},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    catalog::{
        About, Elsewhere, InventoryQuery, Plan,
        dependents::{Noted, services_on},
        lookup::found,
        subjects::keeps_names,
    },
    shared::Row,
    subjects::rows_of,
    work,
};

/// Changes that a log keeps at least.
pub(super) const CHANGES_MIN: usize = 256;
/// A log keeps one change for so many rows of its subject. After more, rendering all rows costs about the same.
const ROWS_PER_CHANGE: usize = 4;
/// The memory of an empty log with its entry in [`Logs`], and of one dropped log that is not swept yet; bytes.
const LOG_BYTES: usize = 2 * (size_of::<Log>() + 80);

/// An owner whose rows have changed.
#[derive(Clone, Debug)]
pub(super) struct Changed {
    pub(super) owner: Rc<str>,
    /// If the owner is a service's name: the node of the change.
    pub(super) node: Option<Rc<str>>,
}

impl Changed {
    /// The memory of its names, with their reference counts and the allocator's rounding; bytes.
    fn heap_bytes(&self) -> usize {
        let bytes = |name: &str| (16 + name.len() * 5 / 4).next_multiple_of(16);
        bytes(&self.owner) + self.node.as_deref().map_or(0, bytes)
    }
}

/// What the rows of a result belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Node,
    Name,
}

impl Owner {
    pub(super) fn of(plan: &Plan) -> Self {
        match Scope::of(plan).0 {
            Scope::Names | Scope::Instances | Scope::Summaries => Self::Name,
            _ => Self::Node,
        }
    }

    pub(super) fn of_row(self, row: Row<'_>) -> &str {
        match self {
            Self::Node => row.node,
            Self::Name => row.service,
        }
    }

    /// The order of two owners in a result. That of nodes is the order of their primary keys.
    pub(super) fn compare(self, a: &str, b: &str) -> Ordering {
        match self {
            Self::Name => a.cmp(b),
            Self::Node if a.is_ascii() && b.is_ascii() => {
                let [a, b] = [a, b].map(|it| it.bytes().map(|byte| byte.to_ascii_lowercase()));
                a.cmp(b)
            }
            Self::Node => {
                let [a, b] = [a, b].map(|it| it.chars().flat_map(char::to_lowercase));
                a.cmp(b)
            }
        }
    }
}

/// The kind of a subject. The first four have a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// The instances of a service, their nodes, and the checks of both.
    Service,
    /// The same for its mesh endpoints.
    Connect,
    /// The checks of a service, and their nodes.
    ChecksOfService,
    /// A node, and all that is registered on it.
    Node,
    Nodes,
    /// All checks and nodes.
    Checks,
    /// All nodes, instances and checks.
    Everything,
    /// The names and tags of services.
    Names,
    /// All instances and their nodes, by name.
    Instances,
    /// The same with the checks of both.
    Summaries,
}

impl Scope {
    fn of(plan: &Plan) -> (Self, &str) {
        let narrow = &plan.query.narrow;
        match (plan.inventory, &plan.query.about) {
            (Some(InventoryQuery::ServiceSummaries { .. }), _) => (Self::Summaries, ""),
            (Some(_), _) => (Self::Everything, ""),
            (_, About::Services) if narrow.filter.is_empty() && narrow.node_meta.is_empty() => {
                (Self::Names, "")
            }
            (_, About::Services) => (Self::Instances, ""),
            (_, About::Nodes) => (Self::Nodes, ""),
            (_, About::Service(asked) | About::Health(asked)) => match asked.connect {
                true => (Self::Connect, &asked.service),
                false => (Self::Service, &asked.service),
            },
            (
                _,
                About::Node { node } | About::NodeServices { node } | About::ChecksOfNode { node },
            ) => (Self::Node, node),
            (_, About::ChecksOfService { service }) => (Self::ChecksOfService, service),
            (_, About::ChecksInState { .. }) => (Self::Checks, ""),
        }
    }

    /// The rows of its subject, if the tables tell them.
    fn rows(self, tables: &Tables) -> usize {
        match self {
            Self::Service | Self::Connect | Self::ChecksOfService | Self::Node => 0,
            Self::Nodes => tables.nodes.len(),
            Self::Checks => tables.checks.len(),
            Self::Everything => tables.nodes.len() + tables.services.len(),
            Self::Names | Self::Instances | Self::Summaries => tables.services.len(),
        }
    }

    /// Identifies a subject. Two subjects of one scope that collide share a log, which only adds changes to it.
    fn key(self, name: &str) -> (u8, u64) {
        let hash = |name: &str| xxh3_64_with_seed(name.as_bytes(), 0);
        let is_lower = name
            .bytes()
            .all(|it| it.is_ascii() && !it.is_ascii_uppercase());
        let lower = || String::from_iter(name.chars().flat_map(char::to_lowercase));
        (
            self as u8,
            if is_lower { hash(name) } else { hash(&lower()) },
        )
    }
}

/// The latest changes of one subject, numbered from 1.
#[derive(Debug)]
pub(super) struct Log(RefCell<Latest>);

#[derive(Debug)]
struct Latest {
    owners: VecDeque<(u64, Changed)>,
    /// The sum of their [`Changed::heap_bytes`].
    names_bytes: usize,
    len_max: usize,
    /// The number of the newest change that was dropped.
    forgotten: u64,
    charge: Charge,
}

impl Log {
    /// The number of changes so far.
    pub(super) fn count(&self) -> u64 {
        self.0.borrow().owners.back().map_or(0, |last| last.0)
    }

    /// Makes it long enough for a subject with so many rows.
    pub(super) fn widen(&self, rows: usize) {
        let len_max = &mut self.0.borrow_mut().len_max;
        *len_max = (*len_max).max(rows / ROWS_PER_CHANGE);
    }

    /// Whether any change after the first `seen` is forgotten.
    pub(super) fn has_passed(&self, seen: u64) -> bool {
        self.0.borrow().forgotten > seen
    }

    /// The owners of the changes after the first `seen`, in order; `None` if they are unknown.
    pub(super) fn owners(&self, seen: u64, kind: Owner) -> Option<Vec<Changed>> {
        if self.has_passed(seen) {
            return None;
        }
        let latest = self.0.borrow();
        let unseen = latest.owners.iter().rev().take_while(|it| it.0 > seen);
        let mut owners = Vec::from_iter(unseen.map(|it| it.1.clone()));
        work::visited(owners.len() / 8);
        owners.sort_unstable_by(|a, b| kind.compare(&a.owner, &b.owner));
        owners.dedup_by(|a, b| kind.compare(&a.owner, &b.owner).is_eq() && a.node == b.node);
        // No index has the empty name.
        (owners.first().is_none_or(|it| !it.owner.is_empty())).then_some(owners)
    }

    fn add(&self, owner: &str, node: Option<&str>) {
        let number = self.count() + 1;
        let latest = &mut *self.0.borrow_mut();
        if let Some((at, last)) = latest.owners.back_mut()
            && *last.owner == *owner
            && last.node.as_deref() == node
        {
            *at = number;
            return;
        }
        if latest.owners.len() >= latest.len_max
            && let Some((at, oldest)) = latest.owners.pop_front()
        {
            latest.forgotten = at;
            latest.names_bytes -= oldest.heap_bytes();
        }
        let changed = Changed {
            owner: owner.into(),
            node: node.map(Rc::from),
        };
        latest.names_bytes += changed.heap_bytes();
        latest.owners.push_back((number, changed));
        let slots_bytes = latest.owners.capacity() * size_of::<(u64, Changed)>();
        latest
            .charge
            .set(LOG_BYTES + slots_bytes + latest.names_bytes);
    }
}

/// The logs of one shard. The cached results of a subject own its log.
#[derive(Debug, Default)]
pub(super) struct Logs {
    by_subject: AHashMap<(u8, u64), Weak<Log>>,
    /// A bit for each scope that may have a log.
    scopes: u16,
    /// The rows of the current run whose subjects only the state tells.
    elsewhere: Elsewhere,
    /// Whether the current run may have added to a log.
    has_grown: bool,
}

impl Logs {
    /// The log of a plan's subject.
    pub(super) fn of(&mut self, plan: &Plan, tables: &Tables, budget: &Budget) -> Rc<Log> {
        let (scope, name) = Scope::of(plan);
        let key = scope.key(name);
        let log = self.by_subject.get(&key).and_then(Weak::upgrade);
        let log = log.unwrap_or_else(|| {
            let log = Rc::new(Log(RefCell::new(Latest {
                owners: VecDeque::new(),
                names_bytes: 0,
                len_max: CHANGES_MIN,
                forgotten: 0,
                charge: budget.charge(Kind::Views, LOG_BYTES),
            })));
            if self.by_subject.len() == self.by_subject.capacity() {
                self.by_subject.retain(|_, it| it.strong_count() > 0);
                let live = self.by_subject.len();
                self.by_subject.reserve(live);
            }
            self.by_subject.insert(key, Rc::downgrade(&log));
            self.scopes |= 1 << key.0;
            log
        });
        log.widen(scope.rows(tables));
        log
    }

    /// Forgets the dropped logs, once they outnumber the results.
    pub(super) fn sweep(&mut self, results: usize) {
        if self.by_subject.len() > 2 * results {
            self.by_subject.retain(|_, it| it.strong_count() > 0);
            self.by_subject.shrink_to_fit();
            self.scopes = self
                .by_subject
                .keys()
                .fold(0, |bits, key| bits | 1 << key.0);
        }
    }

    fn has(&self, scope: Scope) -> bool {
        self.scopes & 1 << scope as u8 != 0
    }

    fn get(&self, scope: Scope, name: &str) -> Option<Rc<Log>> {
        let key = self.has(scope).then(|| scope.key(name))?;
        self.by_subject.get(&key)?.upgrade()
    }

    /// Marks a subject whose owners are nodes.
    fn mark(&self, scope: Scope, name: &str, node: &str) {
        if let Some(log) = self.get(scope, name) {
            log.add(node, None);
        }
    }

    /// Marks a subject whose owners are the names of services.
    fn mark_name(&self, scope: Scope, instance: &Service) {
        if let Some(log) = self.get(scope, "") {
            log.add(&instance.service, Some(&instance.node));
        }
    }

    /// Marks the subjects that show an instance with its health.
    fn mark_health(&self, service: &Service) {
        self.mark(Scope::Service, &service.service, &service.node);
        self.mark_name(Scope::Summaries, service);
        if self.has(Scope::Connect) {
            self.mark(Scope::Connect, &service.connect_name(), &service.node);
        }
    }

    fn mark_node(&self, node: &str) {
        self.mark(Scope::Node, node, node);
        self.mark(Scope::Everything, "", node);
    }

    /// Adds a change of the catalog.
    #[inline]
    pub(super) fn changed(&mut self, change: &Change) {
        if self.scopes != 0 {
            self.add(change);
        }
    }

    fn add(&mut self, change: &Change) {
        self.has_grown = true;
        match change {
            Change::Nodes(change) => rows_of(change, |it| {
                self.mark_node(&it.node);
                self.mark(Scope::Nodes, "", &it.node);
                self.mark(Scope::Checks, "", &it.node);
            }),
            Change::Checks(change) => rows_of(change, |it| {
                self.mark_node(&it.node);
                self.mark(Scope::Checks, "", &it.node);
                self.mark(Scope::ChecksOfService, &it.service_name, &it.node);
            }),
            Change::Services(change) => {
                return rows_of(change, |it| {
                    self.mark_node(&it.node);
                    self.mark_health(it);
                    self.mark_name(Scope::Instances, it);
                    if !keeps_names(change) {
                        self.mark_name(Scope::Names, it);
                    }
                });
            }
            _ => return,
        }
        self.elsewhere.note(change);
    }

    /// Marks the subjects that include the changed nodes and checks. `tables` is the state after the run.
    /// Returns whether a log may have grown.
    pub(super) fn applied(&mut self, tables: &Tables) -> bool {
        if !std::mem::take(&mut self.has_grown) {
            return false;
        }
        for (node, noted) in self.elsewhere.take() {
            match noted {
                Noted::Node => {
                    for service in services_on(tables, &node) {
                        self.mark_health(&service);
                        self.mark_name(Scope::Instances, &service);
                    }
                    if self.has(Scope::ChecksOfService) {
                        let query = [Arg::Text(&node)];
                        for check in found::<Checks, _, _>(tables, &CHECKS_NODE, &query) {
                            self.mark(Scope::ChecksOfService, &check.service_name, &node);
                        }
                    }
                }
                Noted::Check(id) if id.is_empty() => {
                    (services_on(tables, &node).iter()).for_each(|it| self.mark_health(it));
                }
                Noted::Check(id) => {
                    let service = services::get(tables, &node, &id);
                    service.into_iter().for_each(|it| self.mark_health(it));
                }
                Noted::Service => {}
            }
        }
        true
    }
}
