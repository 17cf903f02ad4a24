//! `/v1/internal/ui/nodes`: each node with its services and checks, or with their counts.
//!
//! The rows of a node are adjacent, so the list is written as it is read.

use std::{cell::Cell, rc::Rc};

use curia_gateway::json_stream::JsonStream;
use curia_http::support::{Call, HttpError};
use curia_query::catalog::{Health, Totals};
use futures_lite::stream;

use super::{Row, Slices, Visible};

/// What is open in the text of the last node.
enum Open {
    /// No node was written.
    Nothing,
    /// The object, which lacks these totals. The second field has the node's own checks.
    Totals(Totals, Health),
    Services,
    Checks,
}

struct Writer {
    is_brief: bool,
    open: Open,
    /// Whether the open list of services or checks has no element yet.
    is_list_empty: bool,
}

impl Writer {
    fn write(&mut self, row: Row<'_>, out: &mut Vec<u8>) {
        let element = match row {
            Row::Node(_, _, health, node) => {
                self.close(out);
                out.push(match self.open {
                    Open::Nothing => b'[',
                    _ => b',',
                });
                out.extend_from_slice(node.get().as_bytes());
                out.pop();
                if self.is_brief {
                    let mut totals = Totals::default();
                    totals.add_node(&health);
                    self.open = Open::Totals(totals, health);
                } else {
                    out.extend_from_slice(br#","Services":["#);
                    (self.open, self.is_list_empty) = (Open::Services, true);
                }
                return;
            }
            Row::Instance(_, _, _, health, _) => {
                if let Open::Totals(totals, of_node) = &mut self.open {
                    totals.add_instance(&health, of_node);
                }
                return;
            }
            Row::Service(_, service) => service,
            Row::Check(_, check) => {
                if matches!(self.open, Open::Services) {
                    out.extend_from_slice(br#"],"Checks":["#);
                    (self.open, self.is_list_empty) = (Open::Checks, true);
                }
                check
            }
        };
        out.extend((!std::mem::take(&mut self.is_list_empty)).then_some(b','));
        out.extend_from_slice(element.get().as_bytes());
    }

    /// Ends the last node.
    fn close(&self, out: &mut Vec<u8>) {
        match &self.open {
            Open::Nothing => {}
            Open::Totals(totals, _) => totals.close_object(out),
            Open::Services => out.extend_from_slice(br#"],"Checks":[]}"#),
            Open::Checks => out.extend_from_slice(b"]}"),
        }
    }

    fn finish(&self, out: &mut Vec<u8>) {
        self.close(out);
        out.extend(matches!(self.open, Open::Nothing).then_some(b'['));
        out.push(b']');
    }
}

/// The list, and whether a part is hidden. That is told before a long list is read, and then means that one may be.
pub(super) async fn summarize(
    call: &Call<'_>,
    rows: Slices,
    visible: Visible,
    is_brief: bool,
) -> Result<(JsonStream, bool), HttpError> {
    let is_filtered = Rc::new(Cell::new(!visible.sees_all));
    let writer = Writer {
        is_brief,
        open: Open::Nothing,
        is_list_empty: true,
    };
    let state = Some((rows, visible, writer, Rc::clone(&is_filtered)));
    let mut text = JsonStream::made(stream::try_unfold(state, |state| async move {
        let Some((mut rows, mut visible, mut writer, is_filtered)) = state else {
            return Ok(None);
        };
        let mut out = Vec::new();
        let Some(some) = rows.next().await? else {
            writer.finish(&mut out);
            is_filtered.set(visible.has_hidden_node || visible.has_hidden_other);
            return Ok(Some((out.into(), None)));
        };
        for row in visible.rows(&some)? {
            writer.write(row, &mut out);
        }
        let state = (rows, visible, writer, is_filtered);
        Ok(Some((out.into(), Some(state))))
    }));
    call.gather(&mut text).await?;
    Ok((text, is_filtered.get()))
}
