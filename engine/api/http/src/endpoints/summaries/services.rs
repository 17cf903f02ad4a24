//! `/v1/internal/ui/services`: one summary for each service name.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use curia_gateway::{json_elements::Elements, json_stream::JsonStream};
use curia_query::{catalog::Health, json};
use curia_runtime::pacing::slice_turn;
use futures_lite::stream;
use serde::Serialize;
use wire::Failure;

use super::{Row, ShownTotals, Totals, Visible, malformed};

/// Text that is written between two yields, bytes; its last summary may go beyond.
const PIECE_BYTES: usize = 64 * 1024;

#[derive(Default)]
struct Summary {
    kind: String,
    datacenter: String,
    tags: BTreeSet<String>,
    /// The JSON of the last instance's tags, which most instances repeat.
    last_tags: String,
    sources: BTreeSet<String>,
    /// The node of each instance, as JSON strings with commas between them.
    nodes: Vec<u8>,
    /// The number of the last instance's node.
    last_node: u64,
    totals: Totals,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    kind: &'a str,
    name: &'a str,
    datacenter: &'a str,
    tags: Option<&'a BTreeSet<String>>,
    external_sources: Option<&'a BTreeSet<String>>,
    #[serde(flatten)]
    totals: ShownTotals<'a>,
}

/// The node of the current rows.
#[derive(Default)]
struct Node {
    /// Counts from 1.
    number: u64,
    name_json: Vec<u8>,
    datacenter: String,
    health: Health,
}

/// The list, and whether an instance was hidden. A brief one has no `Nodes`.
pub(super) async fn summarize(
    mut rows: Elements,
    mut visible: Visible,
    is_brief: bool,
) -> Result<(JsonStream, bool), Failure> {
    let (mut summaries, mut node) = (BTreeMap::<String, Summary>::new(), Node::default());
    while let Some(some) = rows.next().await? {
        for row in visible.rows(&some)? {
            match row {
                Row::Node(name, datacenter, health, _) => {
                    node = Node {
                        number: node.number + 1,
                        name_json: json(&name),
                        datacenter: datacenter.into_owned(),
                        health,
                    };
                }
                Row::Instance(name, kind, source, health, tags) => {
                    let summary = match summaries.get_mut(&*name) {
                        Some(summary) => summary,
                        None => summaries.entry(name.into_owned()).or_default(),
                    };
                    summary.describe(&kind, &source, tags.get())?;
                    summary.count(&health, &node, is_brief);
                }
                Row::Service(..) | Row::Check(..) => return Err(malformed("it is not brief")),
            }
        }
    }
    Ok((written(summaries, is_brief), visible.has_hidden_other))
}

impl Summary {
    fn describe(&mut self, kind: &str, source: &str, tags: &str) -> Result<(), Failure> {
        kind.clone_into(&mut self.kind);
        if !source.is_empty() && !self.sources.contains(source) {
            self.sources.insert(source.to_owned());
        }
        if self.last_tags != tags {
            tags.clone_into(&mut self.last_tags);
            (self.tags).extend(serde_json::from_str::<Vec<String>>(tags).map_err(malformed)?);
        }
        Ok(())
    }

    fn count(&mut self, health: &Health, node: &Node, is_brief: bool) {
        // A node's checks count once, however many instances it has.
        if std::mem::replace(&mut self.last_node, node.number) != node.number {
            self.totals.checks.merge(&node.health);
            self.datacenter.clone_from(&node.datacenter);
        }
        self.totals.add_instance(health, &node.health);
        if !is_brief {
            self.nodes.extend((!self.nodes.is_empty()).then_some(b','));
            self.nodes.extend_from_slice(&node.name_json);
        }
    }

    fn write(&self, name: &str, is_brief: bool, out: &mut Vec<u8>) {
        let shown = Shown {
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

fn written(summaries: BTreeMap<String, Summary>, is_brief: bool) -> JsonStream {
    if summaries.is_empty() {
        return Bytes::from_static(b"[]").into();
    }
    let state = (summaries, b'[');
    JsonStream::made(stream::unfold(
        state,
        move |(mut left, mut before)| async move {
            slice_turn().await;
            let mut out = Vec::new();
            while out.len() < PIECE_BYTES
                && let Some((name, summary)) = left.pop_first()
            {
                out.push(std::mem::replace(&mut before, b','));
                summary.write(&name, is_brief, &mut out);
                out.extend(left.is_empty().then_some(b']'));
            }
            (!out.is_empty()).then(|| (Ok(out.into()), (left, before)))
        },
    ))
}
