//! The summaries of `/v1/internal/ui`: a service or a node with the counts of its instances and checks.
//!
//! For a token that may read all nodes, the summary of a service is a row of a cached result, which only changes of that
//! service [count](super::tally) again. Other tokens count the [inventory](super::inventory) with the same types.

use std::{collections::BTreeSet, mem, rc::Rc};

use curia_state::{RecordRow, Tables, records::Service, schema::Services};
use serde::Serialize;

use super::{
    FailingCheck, Health, instance::Instance, names::is_named, select::Narrowed, tally::Counting,
};
use crate::{
    append, json,
    list::{Rows, SLICE_ROWS, SLICE_WORK, Slices},
    shared::{ARRAY, OBJECT},
    work,
};

/// A node of a set of strings, bytes. It holds at least five, or all.
const SET_NODE_BYTES: usize = 384;

/// The instances and checks of a service or node.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// By the worst of their own checks and their node's.
    instances: [u64; 3],
    checks: Health,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownTotals<'a> {
    instance_count: u64,
    checks_passing: u64,
    checks_warning: u64,
    checks_critical: u64,
    instances_passing: u64,
    instances_warning: u64,
    instances_critical: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    failing_check: Option<&'a FailingCheck>,
}

impl Totals {
    /// Adds the checks of a node.
    pub fn add_node(&mut self, own: &Health) {
        self.checks.merge(own);
    }

    /// Adds an instance with its own checks.
    pub fn add_instance(&mut self, own: &Health, of_node: &Health) {
        self.instances[own.worst().max(of_node.worst())] += 1;
        self.checks.merge(own);
    }

    /// Adds other totals. Of equally bad checks, this one's is shown.
    pub(super) fn add(&mut self, other: &Self) {
        self.checks.merge(&other.checks);
        for (count, added) in self.instances.iter_mut().zip(other.instances) {
            *count += added;
        }
    }

    /// Appends its fields to a JSON object that lacks its closing brace, and closes it.
    pub fn close_object(&self, out: &mut Vec<u8>) {
        out.push(b',');
        out.extend_from_slice(&json(&self.shown())[1..]);
    }

    fn shown(&self) -> ShownTotals<'_> {
        let ([passing, warning, critical], Health(checks, failing)) =
            (self.instances, &self.checks);
        ShownTotals {
            instance_count: passing + warning + critical,
            checks_passing: checks[0],
            checks_warning: checks[1],
            checks_critical: checks[2],
            instances_passing: passing,
            instances_warning: warning,
            instances_critical: critical,
            failing_check: failing.as_deref(),
        }
    }
}

/// The node of an instance.
#[derive(Debug, Default)]
pub struct SummaryNode {
    /// Its name.
    pub name: String,
    /// Its datacenter.
    pub datacenter: String,
    /// Its own checks.
    pub health: Health,
}

/// The summary of one service. Its instances are added in the order of their nodes.
#[derive(Clone, Debug, Default)]
pub struct ServiceSummary {
    has_instances: bool,
    kind: String,
    datacenter: String,
    tags: BTreeSet<String>,
    sources: BTreeSet<String>,
    /// The node of each instance, as JSON strings with commas between them.
    nodes: Vec<u8>,
    last_node: Option<String>,
    totals: Totals,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownService<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'a str,
    name: &'a str,
    datacenter: &'a str,
    tags: Option<&'a BTreeSet<String>>,
    external_sources: Option<&'a BTreeSet<String>>,
    #[serde(flatten)]
    totals: ShownTotals<'a>,
}

fn add(set: &mut BTreeSet<String>, name: &str) {
    if !set.contains(name) {
        set.insert(name.to_owned());
    }
}

impl ServiceSummary {
    /// Takes an instance's kind, `external-source` and tags.
    pub fn describe(&mut self, kind: &str, source: &str, tags: &[impl AsRef<str>]) {
        self.has_instances = true;
        kind.clone_into(&mut self.kind);
        if !source.is_empty() {
            add(&mut self.sources, source);
        }
        tags.iter().for_each(|it| add(&mut self.tags, it.as_ref()));
    }

    /// Counts an instance with its own checks. A brief summary does not name the nodes.
    pub fn count(&mut self, health: &Health, node: &SummaryNode, is_brief: bool) {
        // A node's checks count once, however many instances it has.
        if self.last_node.as_ref() != Some(&node.name) {
            self.last_node
                .get_or_insert_default()
                .clone_from(&node.name);
            self.totals.add_node(&node.health);
            self.datacenter.clone_from(&node.datacenter);
        }
        self.totals.add_instance(health, &node.health);
        if !is_brief {
            self.nodes.extend((!self.nodes.is_empty()).then_some(b','));
            append(&node.name, &mut self.nodes);
        }
    }

    /// Adds the instances on later nodes.
    pub fn merge(&mut self, later: &Self) {
        if !later.has_instances {
            return;
        }
        work::visited((later.tags.len() + later.sources.len()) / 8);
        work::copied(0, later.nodes.len());
        self.has_instances = true;
        self.kind.clone_from(&later.kind);
        self.datacenter.clone_from(&later.datacenter);
        later.tags.iter().for_each(|it| add(&mut self.tags, it));
        later
            .sources
            .iter()
            .for_each(|it| add(&mut self.sources, it));
        self.nodes.extend((!self.nodes.is_empty()).then_some(b','));
        self.nodes.extend_from_slice(&later.nodes);
        self.totals.add(&later.totals);
    }

    /// Its memory, bytes.
    pub fn bytes(&self) -> usize {
        let sets = [&self.tags, &self.sources];
        let set_nodes: usize = sets.iter().map(|set| set.len().div_ceil(5)).sum();
        let failing = self
            .totals
            .checks
            .1
            .iter()
            .flat_map(|it| [&it.node, &it.name, &it.output]);
        let texts = [&self.kind, &self.datacenter]
            .into_iter()
            .chain(&self.last_node)
            .chain(failing);
        let texts = texts.chain(sets.into_iter().flatten());
        size_of::<(Self, FailingCheck)>()
            + self.nodes.capacity()
            + set_nodes * SET_NODE_BYTES
            + texts
                .map(|it| it.capacity().next_multiple_of(16))
                .sum::<usize>()
    }

    /// Appends its JSON.
    pub fn write(&self, name: &str, is_brief: bool, out: &mut Vec<u8>) {
        let shown = ShownService {
            kind: &self.kind,
            name,
            datacenter: &self.datacenter,
            tags: Some(&self.tags).filter(|it| !it.is_empty()),
            external_sources: Some(&self.sources).filter(|it| !it.is_empty()),
            totals: self.totals.shown(),
        };
        serde_json::to_writer(&mut *out, &shown).expect("plain data into memory");
        if !is_brief {
            out.pop();
            for part in [&br#","Nodes":["#[..], &self.nodes, b"]}"] {
                out.extend_from_slice(part);
            }
        }
    }
}

/// What a list shows of each service.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Summary {
        is_brief: bool,
    },
    /// Its member of the [list of names](super::names).
    Tags,
}

impl Form {
    fn brackets(self) -> [u8; 2] {
        match self {
            Self::Summary { .. } => ARRAY,
            Self::Tags => OBJECT,
        }
    }

    fn count(
        self,
        tables: &Tables,
        narrowed: &Narrowed,
        summary: &mut ServiceSummary,
        service: &RecordRow<Service>,
    ) {
        work::visited(service.tags.len() / 8);
        let Self::Summary { is_brief } = self else {
            let mut looked_at = 0;
            if is_named(tables, narrowed, service, &mut looked_at) {
                summary.describe("", "", &service.tags);
            }
            return work::rendered(looked_at);
        };
        let instance = Instance::new(tables, service);
        let Some(node) = instance.node() else { return };
        let mut own = Health::default();
        let mut node = SummaryNode {
            name: node.node.clone(),
            datacenter: node.datacenter.clone(),
            health: Health::default(),
        };
        for check in instance.checks() {
            match check.service_id.is_empty() {
                true => node.health.add(check),
                false => own.add(check),
            }
        }
        let source = service.meta.get("external-source").map_or("", |it| it);
        summary.describe(&service.kind, source, &service.tags);
        summary.count(&own, &node, is_brief);
    }

    fn write(self, name: &str, summary: &ServiceSummary, out: &mut Vec<u8>) {
        match self {
            Self::Summary { is_brief } => summary.write(name, is_brief, out),
            Self::Tags => {
                append(&name, out);
                out.push(b':');
                append(&summary.tags, out);
            }
        }
    }
}

/// The summaries of all services, or `only` of this one.
pub(super) fn list(
    tables: &Tables,
    narrowed: Rc<Narrowed>,
    form: Form,
    only: Option<&str>,
) -> Box<dyn Slices> {
    Box::new(Summaries {
        narrowed,
        form,
        unnamed: only.is_none().then(|| Rows::all(tables)),
        names: only.into_iter().map(str::to_owned).collect(),
        current: None,
        is_empty: true,
    })
}

struct Summaries {
    narrowed: Rc<Narrowed>,
    form: Form,
    /// The instances whose names are still to be collected.
    unnamed: Option<Rows<Services>>,
    /// The services that are not counted yet.
    names: BTreeSet<String>,
    current: Option<Counting>,
    is_empty: bool,
}

impl Summaries {
    /// Looks at one instance, or writes a summary. Returns false if nothing is left.
    fn step(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        if let Some(rows) = &mut self.unnamed {
            match rows.next_row(tables) {
                Some(it) if it.service.is_empty() || self.names.contains(&it.service) => {}
                Some(it) => drop(self.names.insert(it.service.clone())),
                None => self.unnamed = None,
            }
            return true;
        }
        let tallies = &self.narrowed.tallies;
        let Some(counting) = &mut self.current else {
            let name = self.names.pop_first();
            self.current = name.map(|name| Counting::new(name, &mut tallies.borrow_mut(), tables));
            return self.current.is_some();
        };
        if counting.step(tables, |summary, it| {
            self.form.count(tables, &self.narrowed, summary, it)
        }) {
            return true;
        }
        let summary = counting.finish(&mut tallies.borrow_mut());
        if summary.has_instances {
            let is_first = mem::take(&mut self.is_empty);
            out.push(if is_first {
                self.form.brackets()[0]
            } else {
                b','
            });
            let start = out.len();
            self.form.write(&counting.service, &summary, out);
            self.narrowed
                .record(("", &counting.service), start..out.len());
            work::rendered(out.len() - start);
        }
        self.current = None;
        true
    }
}

impl Slices for Summaries {
    fn next(&mut self, tables: &Tables, out: &mut Vec<u8>) -> bool {
        let end = work::spent() + SLICE_WORK;
        for _ in (0..SLICE_ROWS).take_while(|_| work::spent() < end) {
            work::visited(1);
            if !self.step(tables, out) {
                let [open, close] = self.form.brackets();
                out.extend(self.is_empty.then_some(open));
                out.push(close);
                return false;
            }
        }
        true
    }
}
