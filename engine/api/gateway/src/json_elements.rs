//! Splits the text of a long JSON list between its elements, a slice at a time.
//!
//! This serves results that have no [shared rows](curia_query::shared) here: those from another agent, and those
//! that the catalog cache does not hold.

use std::mem;

use bytes::Bytes;
use curia_budget::Budget;
use curia_query::{
    TooLong,
    shared::{ARRAY, Listing, RowsBuilder},
};
use curia_runtime::pacing::wait_for_slice;
use futures_lite::stream;
use serde_json::value::RawValue;
use wire::{Failure, FailureKind, limits::DOCUMENT_BYTES_MAX};

use crate::json_stream::JsonStream;

/// The longest result that is collected from text.
const RESULT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes that are parsed between two yields.
const SLICE_BYTES: usize = 64 * 1024;

/// The unread elements of an array, or members of an object.
pub struct Elements {
    /// The text before the opening bracket.
    pub head: Bytes,
    from: JsonStream,
    /// Input that is not scanned yet.
    came: Bytes,
    /// Scanned input that is not passed on yet: a bracket or comma, and what follows it.
    read: Vec<u8>,
    /// The opening bracket; 0 before any input.
    open: u8,
    /// The nesting depth at the current position.
    depth: usize,
    in_string: bool,
    is_escaped: bool,
    /// Where each element of the last scan ends in `read`.
    ends: Vec<usize>,
}

fn malformed(why: impl std::fmt::Display) -> Failure {
    let message = format!("internal error: a result is not readable: {why}");
    Failure::new(FailureKind::Internal, message)
}

impl Elements {
    /// The elements of a document that is a list.
    pub fn of(from: JsonStream) -> Self {
        Self {
            head: Bytes::new(),
            from,
            came: Bytes::new(),
            read: Vec::new(),
            open: 0,
            depth: 0,
            in_string: false,
            is_escaped: false,
            ends: Vec::new(),
        }
    }

    /// The elements of the list that begins after so many bytes.
    pub async fn after(mut from: JsonStream, head_bytes: usize) -> Result<Self, Failure> {
        let head = match head_bytes {
            0 => Bytes::new(),
            _ => Bytes::copy_from_slice(&from.piece(head_bytes).await?.0),
        };
        Ok(Self {
            head,
            ..Self::of(from)
        })
    }

    /// The elements of the first list that is the value of a key `name`. The inner error is a document without one.
    pub async fn of_member(
        mut from: JsonStream,
        name: &str,
    ) -> Result<Result<Self, Bytes>, Failure> {
        let (key, mut came) = (format!("\"{name}\":"), Bytes::new());
        while let Some(piece) = from.next().await {
            came = match came.is_empty() {
                true => piece?,
                false => [came, piece?].concat().into(),
            };
            // Quotes within a string are escaped, so only a key can match.
            let start = (1..came.len()).find_map(|at| {
                let value = came[at..].strip_prefix(key.as_bytes())?.trim_ascii_start();
                let is_list = came[at - 1] != b'\\' && matches!(value, [b'[' | b'{', ..]);
                is_list.then(|| came.len() - value.len())
            });
            if let Some(start) = start {
                let head = Bytes::copy_from_slice(&came.split_to(start));
                return Ok(Ok(Self {
                    head,
                    came,
                    ..Self::of(from)
                }));
            }
            if came.len() > DOCUMENT_BYTES_MAX {
                return Err(Failure::new(FailureKind::TooLarge, TooLong.to_string()));
            }
        }
        Ok(Err(came))
    }

    /// Some elements, as a list of the same shape; `None` after the last.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        while self.open == 0 || self.depth > 0 {
            if self.came.is_empty() {
                let piece = self.from.next().await;
                self.came = piece.ok_or_else(|| malformed("it ends within a list"))??;
            } else if self.open != 0 {
                wait_for_slice().await;
            }
            if self.open == 0 {
                self.open = self.came[0];
                if !matches!(self.open, b'[' | b'{') {
                    return Err(malformed("it is not a list"));
                }
            }
            let end = self.scan();
            if end > 1 {
                let rest = self.read.split_off(end);
                let mut some = mem::replace(&mut self.read, rest);
                some[0] = self.open;
                some.push(self.close());
                return Ok(Some(some.into()));
            }
            if self.read.len() > DOCUMENT_BYTES_MAX {
                // One element.
                return Err(Failure::new(FailureKind::TooLarge, TooLong.to_string()));
            }
        }
        Ok(None)
    }

    /// The document with its elements transformed. `change` gets what [`Self::next`] returns, and keeps its shape.
    pub fn through(
        self,
        change: impl FnMut(Bytes) -> Result<Bytes, Failure> + 'static,
    ) -> JsonStream {
        let state = Some((self, change, true));
        JsonStream::made(stream::try_unfold(state, |state| async move {
            let Some((mut elements, mut change, is_empty)) = state else {
                return Ok(None);
            };
            let mut out = Vec::from(mem::take(&mut elements.head));
            let Some(some) = elements.next().await? else {
                out.extend(is_empty.then_some(elements.open));
                out.push(elements.close());
                out.extend_from_slice(&elements.tail().await?);
                return Ok(Some((out.into(), None)));
            };
            let changed = change(some)?;
            let inner = (changed.get(1..changed.len().saturating_sub(1))).unwrap_or_default();
            if !inner.is_empty() {
                out.push(if is_empty { elements.open } else { b',' });
                out.extend_from_slice(inner);
            }
            let state = (elements, change, is_empty && inner.is_empty());
            Ok(Some((out.into(), Some(state))))
        }))
    }

    /// The document with the elements of its array that `keeps` accepts, as rows without names. Fails with
    /// `TooLarge` beyond 32 MiB.
    pub async fn collect(
        mut self,
        mut keeps: impl FnMut(&RawValue) -> Result<bool, serde_json::Error>,
    ) -> Result<Listing, Failure> {
        let mut rows = RowsBuilder::new(ARRAY);
        while let Some(some) = self.next().await? {
            for element in serde_json::from_slice::<Vec<&RawValue>>(&some).map_err(malformed)? {
                if keeps(element).map_err(malformed)? {
                    rows.push_text(element.get().as_bytes());
                }
            }
            if rows.count_bytes() > RESULT_BYTES_MAX {
                let why = format!(
                    "the result is over the limit of {RESULT_BYTES_MAX} bytes; ask for fewer instances with ?limit="
                );
                return Err(Failure::new(FailureKind::TooLarge, why));
            }
        }
        self.with_rows(rows).await
    }

    /// The document with its elements as rows without names, in chunks of `chunk_bytes_max`. Fails if the list is longer
    /// than `text_bytes`.
    pub async fn into_rows(
        mut self,
        text_bytes: usize,
        chunk_bytes_max: usize,
        budget: &Budget,
    ) -> Result<Listing, Failure> {
        let mut some = self.next().await?;
        let rows = RowsBuilder::counted([self.open, self.close()], budget);
        let mut rows = rows.in_chunks_of(chunk_bytes_max).of_length(text_bytes);
        while let Some(text) = some {
            let mut start = 1;
            for end in &self.ends {
                rows.push_text(&text[start..*end]);
                start = end + 1;
            }
            if rows.text_bytes() > text_bytes {
                return Err(malformed("it is longer than announced"));
            }
            some = self.next().await?;
        }
        self.with_rows(rows).await
    }

    async fn with_rows(mut self, mut rows: RowsBuilder) -> Result<Listing, Failure> {
        let mut listing = Listing::from(rows.finish());
        listing.head = mem::take(&mut self.head);
        listing.tail = self.tail().await?;
        Ok(listing)
    }

    /// The text after the closing bracket, once all elements are read.
    async fn tail(self) -> Result<Bytes, Failure> {
        Ok([self.came, self.from.whole().await?].concat().into())
    }

    fn close(&self) -> u8 {
        if self.open == b'{' { b'}' } else { b']' }
    }

    /// Moves a slice of the list to `read`. Returns where the last whole element ends there, or 0.
    fn scan(&mut self) -> usize {
        let mut length = self.came.len().min(SLICE_BYTES);
        self.ends.clear();
        for (at, byte) in self.came[..length].iter().copied().enumerate() {
            if self.in_string {
                self.in_string = self.is_escaped || byte != b'"';
                self.is_escaped = !self.is_escaped && byte == b'\\';
                continue;
            }
            match byte {
                b'"' => self.in_string = true,
                b'[' | b'{' => self.depth += 1,
                b']' | b'}' => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        self.ends.push(self.read.len() + at);
                        length = at + 1;
                        break;
                    }
                }
                b',' if self.depth == 1 => self.ends.push(self.read.len() + at),
                _ => {}
            }
        }
        self.read.extend_from_slice(&self.came.split_to(length));
        self.ends.last().copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;
    use serde_json::Value;

    use super::*;

    fn cut(text: &'static str, length: usize) -> JsonStream {
        let pieces = text.as_bytes().chunks(length);
        JsonStream::made(stream::iter(pieces.map(|piece| Ok(piece.into()))))
    }

    fn is_even(row: &RawValue) -> Result<bool, serde_json::Error> {
        Ok(serde_json::from_str::<Value>(row.get())?["A"]
            .as_u64()
            .unwrap()
            & 1
            == 0)
    }

    fn even(json: Bytes) -> Result<Bytes, Failure> {
        let mut list: Vec<&RawValue> = serde_json::from_slice(&json).expect("a list");
        list.retain(|row| is_even(row).unwrap());
        Ok(curia_query::json(&list).into())
    }

    #[test]
    fn elements_are_found_wherever_a_text_is_cut() {
        let rows = r#"[{"A":1,"B":"],[\\\""},{"A":2,"B":[1,{}]},{"A":3},{"A":4,"C":"\\"},{"A":5}]"#;
        let kept = r#"[{"A":2,"B":[1,{}]},{"A":4,"C":"\\"}]"#;
        let same = |json: Bytes| -> Result<Bytes, Failure> {
            serde_json::from_slice::<&RawValue>(&json).expect("a document");
            Ok(json)
        };
        let object = r#"{"a}":["x",","],"b":[]}"#;
        for length in 1..rows.len() + 1 {
            let through = |text, change: fn(Bytes) -> Result<Bytes, Failure>| {
                block_on(Elements::of(cut(text, length)).through(change).whole())
            };
            assert_eq!(through(rows, even).unwrap(), kept, "{length}");
            assert_eq!(through(r#"[{"A":1}]"#, even).unwrap(), "[]");
            for text in [rows, object, "[]", "{}", "[1]"] {
                assert_eq!(through(text, same).unwrap(), text, "{length}");
            }
            assert!(through("[1,2", same).is_err() && through("]", same).is_err());
        }
    }

    #[test]
    fn a_nested_list_is_found_by_its_key_only() {
        let text = r#"{"M":{"L":"\"L\":[","\"L":[]},"L": [{"A":1},{"A":2}],"Z":[]}"#;
        let kept = text.replace(r#"{"A":1},"#, "");
        for length in 1..text.len() + 1 {
            let member = |name| block_on(Elements::of_member(cut(text, length), name)).unwrap();
            assert_eq!(member("X").err().unwrap(), text);
            let streamed = block_on(member("L").unwrap().through(even).whole());
            assert_eq!(streamed.unwrap(), kept);
            let collected = block_on(member("L").unwrap().collect(is_even));
            assert_eq!(collected.unwrap().into_text(), kept);
        }
    }

    #[test]
    fn no_more_than_result_bytes_max_is_collected() {
        let row = Bytes::from(format!(",\"{}\"", "x".repeat(SLICE_BYTES - 3)));
        let pieces = std::iter::once("[0".into()).chain(std::iter::repeat(row));
        let endless = Elements::of(JsonStream::made(stream::iter(pieces.map(Ok))));
        let mut rows = 0_usize;
        let refused = block_on(endless.collect(|_| {
            rows += 1;
            Ok(true)
        }));
        assert_eq!(refused.unwrap_err().kind, FailureKind::TooLarge);
        assert!(rows.abs_diff(RESULT_BYTES_MAX / SLICE_BYTES) <= 1, "{rows}");
    }
}
