//! Remembers the latest changes of the catalog, and tells which rows of a result they may concern.
//!
//! A result is ordered by *owner*, and a row depends on the records of its owner only. In the list of service names
//! the owner is the name; in every other list it is the node.

use std::{cell::OnceCell, cmp::Ordering, collections::VecDeque, rc::Rc};

use curia_state::{
    RecordRow, Tables,
    index::{Arg, Key},
    records::Record,
    schema::{Change, RowChange, SERVICES_NODE},
};
use xxhash_rust::xxh3::xxh3_64;

use super::job::STEP_WORK;
use crate::{
    CatalogQuery,
    catalog::{About, Plan},
    shared::Row,
    subjects::rows_of,
    work,
};

/// Most changes of one table that are remembered. A result that is older is rendered again.
pub(super) const CHANGES_MAX: usize = 4096;
/// Most services of a changed node whose names are remembered. A node with more may concern any service.
pub(super) const NODE_SERVICES_MAX: usize = 128;

/// What the rows of a result belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Node,
    Name,
}

impl Owner {
    pub(super) fn of(query: &CatalogQuery) -> Self {
        match query.about {
            About::Services => Self::Name,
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

/// The owner of a changed row.
#[derive(Debug)]
struct Changed {
    number: u64,
    owner: Rc<str>,
    /// For a node: the digests of its services' names, as the first reader found them.
    services: OnceCell<Vec<u64>>,
}

impl Changed {
    /// Whether the node had no instance of a service at one time since this change. An instance that it had at
    /// another time has a change of its own. No node is looked up after `work_end`.
    fn lacks(&self, service: u64, tables: &Tables, work_end: u64) -> bool {
        if self.services.get().is_none() && work::spent() >= work_end {
            return false;
        }
        let services = self.services.get_or_init(|| {
            let mut names = Vec::new();
            let found = tables
                .services
                .find(&SERVICES_NODE, &[Arg::Text(&self.owner)], |it| {
                    names.push(name_digest(&it.service));
                    names.len() <= NODE_SERVICES_MAX
                });
            found.expect("the query fits the index");
            work::visited(names.len());
            names
        });
        services.len() <= NODE_SERVICES_MAX && !services.contains(&service)
    }
}

fn name_digest(service: &str) -> u64 {
    xxh3_64(Key::default().lower(service).as_bytes())
}

/// The latest changes of one kind.
#[derive(Debug, Default)]
struct Log {
    latest: VecDeque<Changed>,
    /// The number of the newest change that was dropped.
    forgotten: u64,
}

impl Log {
    fn add<T: Record>(
        &mut self,
        number: u64,
        change: &RowChange<RecordRow<T>>,
        owner: fn(&T) -> &str,
    ) {
        rows_of(change, |row| {
            let is_known = |last: &Changed| last.number == number && *last.owner == *owner(row);
            if self.latest.back().is_some_and(is_known) {
                return;
            }
            if self.latest.len() == CHANGES_MAX {
                self.forgotten = self.latest.pop_front().expect("it is full").number;
            }
            self.latest.push_back(Changed {
                number,
                owner: owner(row).into(),
                services: OnceCell::new(),
            });
        });
    }

    /// The owners after the first `seen` changes; `None` if some are forgotten.
    fn since(&self, seen: u64) -> Option<impl Iterator<Item = &Changed>> {
        let unseen = (self.latest.iter().rev()).take_while(move |it| it.number > seen);
        (self.forgotten <= seen).then_some(unseen)
    }
}

/// The latest changes of the catalog, numbered from 1.
#[derive(Debug, Default)]
pub(super) struct ChangeLog {
    nodes: Log,
    services: Log,
    checks: Log,
    /// As `services`, by name.
    instances: Log,
    /// Those of `instances` that may add or remove a name or a tag.
    names: Log,
    count: u64,
}

impl ChangeLog {
    /// Adds a change, if it is one of the catalog.
    pub(super) fn add(&mut self, change: &Change) {
        let number = self.count + 1;
        match change {
            Change::Nodes(change) => self.nodes.add(number, change, |it| &it.node),
            Change::Checks(change) => self.checks.add(number, change, |it| &it.node),
            Change::Services(change) => {
                self.services.add(number, change, |it| &it.node);
                self.instances.add(number, change, |it| &it.service);
                if !crate::catalog::subjects::keeps_names(change) {
                    self.names.add(number, change, |it| &it.service);
                }
            }
            _ => return,
        }
        self.count = number;
    }

    /// The number of changes so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Whether any change after the first `seen` is forgotten.
    pub(super) fn has_passed(&self, seen: u64) -> bool {
        let logs = [&self.nodes, &self.services, &self.checks];
        logs.iter().any(|log| log.forgotten > seen)
    }

    /// The owners whose rows in a result may have changed after the first `seen` changes, in order. `None` if they
    /// are unknown, or if finding their rows would cost more than `rows_max` rows.
    pub(super) fn owners(
        &self,
        plan: &Plan,
        seen: u64,
        rows_max: usize,
        tables: &Tables,
    ) -> Option<Vec<Rc<str>>> {
        let query @ CatalogQuery { about, narrow } = &plan.query;
        let (logs, only): (&[&Log], _) = match about {
            _ if plan.inventory.is_some() => (&[&self.nodes, &self.services, &self.checks], None),
            About::Services if narrow.filter.is_empty() && narrow.node_meta.is_empty() => {
                (&[&self.names], None)
            }
            About::Services if self.nodes.since(seen)?.next().is_some() => return None,
            About::Services => (&[&self.instances], None),
            About::Nodes => (&[&self.nodes], None),
            About::Service(_) => (&[&self.nodes, &self.services], None),
            About::Health(_) => (&[&self.nodes, &self.services, &self.checks], None),
            About::Node { node } | About::NodeServices { node } => (&[&self.services], Some(node)),
            About::ChecksOfNode { node } => (&[&self.nodes, &self.checks], Some(node)),
            About::ChecksOfService { .. } | About::ChecksInState { .. } => {
                (&[&self.nodes, &self.checks], None)
            }
        };
        let (kind, mut owners) = (Owner::of(query), Vec::<Rc<str>>::new());
        // In a large catalog, most changes are on nodes without an instance of the service.
        let service = match about {
            About::Service(asked) | About::Health(asked) if !asked.connect && seen < self.count => {
                Some(name_digest(&asked.service))
            }
            _ => None,
        };
        let work_end = work::spent() + STEP_WORK;
        for log in logs {
            let service = service.filter(|_| !std::ptr::eq(*log, &self.services));
            for (at, changed @ Changed { owner, .. }) in log.since(seen)?.enumerate() {
                work::visited(usize::from(at % 4 == 0));
                if only.is_some_and(|only| kind.compare(only, owner).is_ne())
                    || service.is_some_and(|it| changed.lacks(it, tables, work_end))
                {
                    continue;
                }
                if let Err(place) = owners.binary_search_by(|it| kind.compare(it, owner)) {
                    // No index has the empty name.
                    if owners.len() == rows_max || owner.is_empty() {
                        return None;
                    }
                    owners.insert(place, Rc::clone(owner));
                }
            }
        }
        Some(owners)
    }
}
