//! Counts the instances of a service in blocks of adjacent nodes.
//!
//! A service is one row of a summary or of the list of names, however many instances it has. A cached result keeps the
//! blocks of its large services, so a change counts one block again and adds up the others.
//!
//! Invariant: the first block starts at the least key, each ends where the next starts, and none divides a node.

use std::{collections::BTreeMap, mem, rc::Rc, vec};

use curia_budget::{Budget, Charge, Kind};
use curia_state::{
    RecordRow, Tables,
    index::{Arg, Key},
    records::Service,
    schema::{SERVICES_SERVICE, Services},
    tree::Keyed,
};

use super::ServiceSummary;
use crate::list::Rows;

/// Instances after which a block ends with its node.
const BLOCK_INSTANCES: usize = if cfg!(test) { 2 } else { 256 };
/// Adjacent blocks with at most so many instances become one.
const MERGED_INSTANCES_MAX: usize = BLOCK_INSTANCES * 3 / 2;
/// The memory of a block beside its summary and its key, with its share of its service's entry; bytes.
const BLOCK_BYTES: usize = 384;

#[derive(Clone, Debug, Default)]
struct Counted {
    /// The primary key of its first node; empty in the first block.
    start: Vec<u8>,
    /// Those that it has looked at.
    instances: usize,
    summary: ServiceSummary,
}

#[derive(Clone, Debug)]
struct Block {
    counted: Rc<Counted>,
    is_outdated: bool,
}

#[derive(Clone, Debug)]
struct Tally {
    blocks: Vec<Block>,
    _charge: Rc<Charge>,
}

/// The blocks of one version of a result, for each service that has several.
#[derive(Clone, Debug, Default)]
pub(super) struct Tallies {
    by_service: BTreeMap<Rc<str>, Rc<Tally>>,
    /// `None` for a result that is not cached, which keeps no blocks.
    budget: Option<Budget>,
}

impl Tallies {
    /// Those of a new cached result.
    pub(super) fn new(budget: &Budget) -> Self {
        Self {
            by_service: BTreeMap::new(),
            budget: Some(budget.clone()),
        }
    }

    /// Notes that the instances of a service on a node have changed.
    pub(super) fn outdate(&mut self, service: &str, node: &str) {
        if let Some(tally) = self.by_service.get_mut(service) {
            let key = key_of(node);
            let after = tally.blocks.partition_point(|it| it.counted.start <= key);
            Rc::make_mut(tally).blocks[after - 1].is_outdated = true;
        }
    }
}

fn key_of(node: &str) -> Vec<u8> {
    Key::default().lower(node).as_bytes().to_vec()
}

/// The count of one service, in steps.
pub(super) struct Counting {
    pub(super) service: String,
    /// The blocks of the last version that come next.
    left: vec::IntoIter<Block>,
    /// The instances that are being counted into `open`.
    rows: Option<Rows<Services>>,
    open: Counted,
    /// Once `open` is full: the key of its last node.
    last_node: Vec<u8>,
    done: Vec<Block>,
    /// The sum of the first `summed` blocks, and their memory.
    sum: ServiceSummary,
    summed: usize,
    summed_bytes: usize,
}

impl Counting {
    pub(super) fn new(service: String, tallies: &mut Tallies, tables: &Tables) -> Self {
        let tally = tallies.by_service.remove(&*service);
        let blocks = tally.map_or_else(Vec::new, |it| Rc::unwrap_or_clone(it).blocks);
        Self {
            rows: blocks.is_empty().then(|| instances(tables, &service, &[])),
            service,
            left: blocks.into_iter(),
            open: Counted::default(),
            last_node: Vec::new(),
            done: Vec::new(),
            sum: ServiceSummary::default(),
            summed: 0,
            summed_bytes: 0,
        }
    }

    /// Looks at one instance or block. Returns false if none is left. `add` counts an instance.
    pub(super) fn step(
        &mut self,
        tables: &Tables,
        add: impl FnOnce(&mut ServiceSummary, &RecordRow<Service>),
    ) -> bool {
        if let Some(rows) = &mut self.rows {
            let end = self.left.as_slice().first().map(|it| &it.counted.start[..]);
            match rows
                .next_row(tables)
                .filter(|row| end.is_none_or(|end| row.key() < end))
            {
                Some(row) => {
                    self.admit(&row);
                    // The index ignores case, and these lists do not.
                    if row.service == self.service {
                        add(&mut self.open.summary, &row);
                    }
                }
                None if self.done.is_empty() && self.left.len() == 0 => {
                    self.sum = mem::take(&mut self.open.summary);
                    return false;
                }
                None => {
                    self.rows = None;
                    self.close();
                }
            }
        } else if let Some(Block {
            counted,
            is_outdated,
        }) = self.left.next()
        {
            if is_outdated {
                self.rows = Some(instances(tables, &self.service, &counted.start));
                self.open.start.clone_from(&counted.start);
            } else {
                self.push(counted);
            }
        } else if let Some(Block { counted, .. }) = self.done.get(self.summed) {
            self.sum.merge(&counted.summary);
            self.summed += 1;
            self.summed_bytes += BLOCK_BYTES + counted.start.len() + counted.summary.bytes();
        } else {
            return false;
        }
        true
    }

    /// After the last step: leaves the blocks to the next version, and returns the summary.
    pub(super) fn finish(&mut self, tallies: &mut Tallies) -> ServiceSummary {
        if let Some(budget) = tallies.budget.as_ref().filter(|_| self.done.len() > 1) {
            let tally = Tally {
                blocks: mem::take(&mut self.done),
                _charge: Rc::new(
                    budget.charge(Kind::Views, self.summed_bytes + self.service.len()),
                ),
            };
            (tallies.by_service).insert(self.service.as_str().into(), Rc::new(tally));
        }
        mem::take(&mut self.sum)
    }

    /// Makes `open` the block of the next instance.
    fn admit(&mut self, row: &RecordRow<Service>) {
        if self.open.instances >= BLOCK_INSTANCES && !row.key().starts_with(&self.last_node) {
            self.close();
            self.open.start = key_of(&row.node);
        }
        self.open.instances += 1;
        if self.open.instances == BLOCK_INSTANCES {
            self.last_node = key_of(&row.node);
        }
    }

    fn close(&mut self) {
        let counted = mem::take(&mut self.open);
        self.push(Rc::new(counted));
    }

    fn push(&mut self, counted: Rc<Counted>) {
        match self.done.last_mut() {
            Some(last) if last.counted.instances + counted.instances <= MERGED_INSTANCES_MAX => {
                let last = Rc::make_mut(&mut last.counted);
                last.instances += counted.instances;
                last.summary.merge(&counted.summary);
            }
            _ => self.done.push(Block {
                counted,
                is_outdated: false,
            }),
        }
    }
}

/// The instances of a service, from the node with this key on.
fn instances(tables: &Tables, service: &str, start: &[u8]) -> Rows<Services> {
    let found = (tables.services).found_from(&SERVICES_SERVICE, &[Arg::Text(service)], start);
    Rows::Found(found.expect("the query fits the index"))
}
