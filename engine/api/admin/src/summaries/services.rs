//! `/v1/internal/ui/services`: one summary for each service name, counted from the inventory.

use std::{borrow::Cow, collections::BTreeMap};

use bytes::Bytes;
use curia_gateway::json_stream::JsonStream;
use curia_query::catalog::{ServiceSummary, SummaryNode};
use curia_runtime::pacing::wait_for_slice;
use futures_lite::stream;
use wire::Failure;

use super::{Row, Slices, Visible, malformed};

/// Text that is written between two yields, bytes; its last summary may go beyond.
const PIECE_BYTES: usize = 64 * 1024;

/// By the name of the service.
pub(super) type Summaries = BTreeMap<String, ServiceSummary>;

/// Counts rows of the brief inventory, in their order.
#[derive(Default)]
pub(super) struct Counter {
    pub(super) summaries: Summaries,
    node: SummaryNode,
}

impl Counter {
    pub(super) fn add(&mut self, row: Row<'_>, is_brief: bool) -> Result<(), Failure> {
        match row {
            Row::Node(name, datacenter, health, _) => {
                self.node = SummaryNode {
                    name: name.into_owned(),
                    datacenter: datacenter.into_owned(),
                    health,
                };
            }
            Row::Instance(name, kind, source, health, tags) => {
                let summary = match self.summaries.get_mut(&*name) {
                    Some(summary) => summary,
                    None => self.summaries.entry(name.into_owned()).or_default(),
                };
                let tags: Vec<Cow<'_, str>> =
                    serde_json::from_str(tags.get()).map_err(malformed)?;
                summary.describe(&kind, &source, &tags);
                summary.count(&health, &self.node, is_brief);
            }
            Row::Service(..) | Row::Check(..) => return Err(malformed("it is not brief")),
        }
        Ok(())
    }
}

/// The list, and whether an instance was hidden. A brief one has no `Nodes`.
pub(super) async fn summarize(
    mut rows: Slices,
    mut visible: Visible,
    is_brief: bool,
) -> Result<(JsonStream, bool), Failure> {
    let mut counter = Counter::default();
    while let Some(some) = rows.next().await? {
        for row in visible.rows(&some)? {
            counter.add(row, is_brief)?;
        }
    }
    Ok((
        written(counter.summaries, is_brief),
        visible.has_hidden_other,
    ))
}

fn written(summaries: Summaries, is_brief: bool) -> JsonStream {
    if summaries.is_empty() {
        return Bytes::from_static(b"[]").into();
    }
    let state = (summaries, b'[');
    JsonStream::made(stream::unfold(
        state,
        move |(mut left, mut before)| async move {
            wait_for_slice().await;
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
