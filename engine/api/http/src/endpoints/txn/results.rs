//! The body of a successful KV transaction. A long one is written no faster than the client reads it.

use std::rc::Rc;

use bytes::Bytes;
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_gateway::{RowBatch, RowStream, json_stream::JsonStream, txn_answer::TxnAnswer};
use curia_runtime::reactor::let_others_run;
use futures_lite::stream;

use super::Level;
use crate::response::{
    json::{self, Style},
    json_body::JsonBody,
    reply::{Content, WHOLE_BYTES_MAX},
    row_text::RowText,
};

/// Writes rows into the compact document.
struct Results {
    rows: Rc<TxnAnswer>,
    written: usize,
    text: RowText,
    /// What follows the last row, until it is written.
    end: Bytes,
}

/// The body for a result. That of a read-only transaction also has its `QueryMeta`.
pub(super) fn content<R: RowStream>(
    rows: TxnAnswer,
    read: Option<Level>,
    style: Style,
) -> Content<R> {
    let end = Bytes::from_static(br#"],"Errors":null}"#);
    let mut results = Results {
        rows: Rc::new(rows),
        written: 0,
        text: RowText::from(&br#"{"Results":["#[..]),
        end: read.map_or(end.clone(), |level| level.after(&end)),
    };
    if results.rows.bytes() <= WHOLE_BYTES_MAX {
        results.write(usize::MAX);
        return Content::Whole(json::styled(results.text.whole(), style));
    }
    let pieces = stream::unfold(results, |mut results| async move {
        let_others_run().await;
        results.write(ANSWER_PIECE_BYTES);
        let piece = results.text.take_piece();
        (!piece.is_empty()).then_some((Ok(piece), results))
    });
    Content::Text(JsonBody::new(JsonStream::made(pieces), style))
}

impl Results {
    /// Writes until the text has `bytes`, or is complete.
    fn write(&mut self, bytes: usize) {
        while self.written < self.rows.len() {
            if self.text.len() >= bytes {
                return;
            }
            if self.written > 0 {
                self.text.tail.push(b',');
            }
            self.text.tail.extend_from_slice(br#"{"KV":"#);
            (self.text).push_row(Style::Compact, &self.rows, self.written, true);
            self.text.tail.push(b'}');
            self.written += 1;
        }
        let end = std::mem::take(&mut self.end);
        self.text.tail.extend_from_slice(&end);
    }
}
