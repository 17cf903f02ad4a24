//! The text of KV rows, whose large values are rendered only when the client reads them.
//!
//! Such a value stays in its batch, which on the shard's executor shares it with the state. The text's length is
//! known beforehand, so the response can still have a `Content-Length`.

use std::{
    collections::VecDeque,
    mem,
    rc::Rc,
    task::{Context, Poll},
};

use bytes::Bytes;
use curia_budget::{Charge, HELD_BYTES_MIN};
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_gateway::RowBatch;
use curia_runtime::unsent;
use wire::{KvRow, KvRowRef};

use super::{
    json::{self, Style},
    shared_base64,
};

/// Shortest value that is rendered lazily, bytes. A shorter one costs little more than a reference to it.
const DEFERRED_BYTES_MIN: usize = 512;

/// A queue of text: appended at its end, taken from its start.
#[derive(Clone, Default)]
pub struct RowText {
    parts: VecDeque<Part>,
    /// Rendered length of `parts`.
    parts_bytes: usize,
    /// What follows the parts.
    pub(crate) tail: Vec<u8>,
    /// A piece was just handed out, so other tasks run before the next.
    must_yield: bool,
    /// Counts a text that is longer than a piece, until its last piece is taken.
    pub(crate) charge: Option<Rc<Charge>>,
}

#[derive(Clone)]
enum Part {
    Text(Bytes),
    /// Text that other responses have too, and that is therefore a piece of its own.
    Shared(Bytes),
    /// The value of a row, from a byte on.
    Value {
        batch: Rc<dyn RowBatch>,
        row: usize,
        from: usize,
        is_base64: bool,
    },
}

impl From<&[u8]> for RowText {
    fn from(start: &[u8]) -> Self {
        Self {
            tail: start.to_vec(),
            ..Self::default()
        }
    }
}

impl RowText {
    /// A row's value as it is.
    pub(crate) fn raw(batch: Rc<dyn RowBatch>, row: usize) -> Self {
        let mut text = Self::default();
        text.defer(batch, row, false);
        text
    }

    /// Bytes that were not taken.
    pub(crate) fn len(&self) -> usize {
        self.parts_bytes + self.tail.len()
    }

    /// Whether no value is still to be rendered.
    pub(crate) fn is_rendered(&self) -> bool {
        self.parts.is_empty()
    }

    /// Appends a row as [`json::row`] does.
    pub(crate) fn push_row(
        &mut self,
        style: Style,
        batch: &Rc<impl RowBatch + 'static>,
        at: usize,
        first: bool,
    ) {
        // A page is longer than a piece, and many waiters may gather theirs at once.
        if self.tail.len() >= ANSWER_PIECE_BYTES && self.charge.is_none() {
            self.end_tail();
            self.tail
                .reserve(ANSWER_PIECE_BYTES + 2 * DEFERRED_BYTES_MIN);
        }
        let row = batch.row(at);
        let ttl_ms = batch.ttl_ms(at);
        if self.fits(row.value) {
            return json::row(&mut self.tail, style, &row, ttl_ms, first);
        }
        json::row_before_value(&mut self.tail, style, &row, first);
        self.defer(batch.clone(), at, true);
        json::row_after_value(&mut self.tail, style, &row, ttl_ms);
    }

    /// Appends what [`json::row_members`] does, for a row that many get at once. `owned` returns the same row.
    pub(crate) fn push_members(&mut self, row: &KvRowRef<'_>, owned: impl FnOnce() -> KvRow) {
        if self.fits(row.value) {
            return json::row_members(&mut self.tail, Style::Compact, row);
        }
        json::members_before_value(&mut self.tail, Style::Compact, row);
        self.tail.push(b'"');
        let owned = owned();
        let is_long = row.value.len() >= HELD_BYTES_MIN;
        match is_long.then(|| shared_base64::of(&owned.value)).flatten() {
            Some(text) => {
                self.end_tail();
                self.parts_bytes += text.len();
                self.parts.push_back(Part::Shared(text));
            }
            None => self.defer(Rc::new(vec![owned]), 0, true),
        }
        self.tail.push(b'"');
        json::members_after_value(&mut self.tail, Style::Compact, row);
    }

    /// Whether a value is rendered at once.
    fn fits(&self, value: &[u8]) -> bool {
        value.len() < DEFERRED_BYTES_MIN || self.len() + value.len() <= ANSWER_PIECE_BYTES
    }

    /// Makes the tail a part, which is counted or shared.
    fn end_tail(&mut self) {
        self.parts_bytes += self.tail.len();
        let text = unsent::keep(mem::take(&mut self.tail).into());
        self.parts.push_back(Part::Text(text));
    }

    fn defer(&mut self, batch: Rc<dyn RowBatch>, row: usize, is_base64: bool) {
        let bytes = batch.row(row).value.len();
        self.end_tail();
        self.parts_bytes += if is_base64 {
            bytes.div_ceil(3) * 4
        } else {
            bytes
        };
        self.parts.push_back(Part::Value {
            batch,
            row,
            from: 0,
            is_base64,
        });
    }

    /// Takes the next piece; it is empty at the end.
    pub(crate) fn take_piece(&mut self) -> Bytes {
        match self.parts.front() {
            Some(Part::Shared(text)) => {
                let text = text.clone();
                self.parts.pop_front();
                self.parts_bytes -= text.len();
                text
            }
            _ => self.take(ANSWER_PIECE_BYTES),
        }
    }

    /// About `bytes` from about `offset` on. They stay in the queue, and nothing before them is rendered.
    pub(crate) fn sample(&self, mut offset: usize, bytes: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(bytes);
        for mut part in self.parts.iter().cloned() {
            offset = part.skip(offset);
            if out.len() >= bytes || !part.render(bytes - out.len(), &mut out) {
                return out;
            }
        }
        out.extend(
            self.tail
                .iter()
                .skip(offset)
                .take(bytes.saturating_sub(out.len())),
        );
        out
    }

    /// All of a text without [shared members](Self::push_members).
    pub(crate) fn whole(mut self) -> Bytes {
        self.take(self.len())
    }

    /// As [`Self::take_piece`], for a response body.
    pub(crate) fn poll_piece(&mut self, cx: &Context<'_>) -> Poll<Option<Bytes>> {
        self.must_yield = !self.must_yield;
        if !self.must_yield {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(Some(self.take_piece()).filter(|piece| !piece.is_empty()))
    }

    /// Takes about `bytes`, or what precedes a shared part.
    fn take(&mut self, bytes: usize) -> Bytes {
        if self.is_rendered() {
            self.charge = None;
            return mem::take(&mut self.tail).into();
        }
        // Base64 and the end of a row may go a little beyond.
        let own_bytes = match (self.parts.front(), self.parts.get(1)) {
            (Some(Part::Text(text)), Some(Part::Shared(_))) => text.len(),
            _ => self.len(),
        };
        let mut out = Vec::with_capacity(own_bytes.min(bytes + DEFERRED_BYTES_MIN));
        while out.len() < bytes
            && let Some(part) = self.parts.front_mut()
            && !matches!(part, Part::Shared(_))
        {
            if part.render(bytes - out.len(), &mut out) {
                self.parts.pop_front();
            }
        }
        self.parts_bytes -= out.len();
        if self.is_rendered() {
            self.charge = None;
            out.append(&mut self.tail);
        }
        out.into()
    }
}

impl Part {
    /// Drops about `bytes` of the part's text. Returns how many of them lie beyond its end.
    fn skip(&mut self, bytes: usize) -> usize {
        match self {
            Self::Text(text) | Self::Shared(text) => {
                bytes - text.split_to(bytes.min(text.len())).len()
            }
            Self::Value {
                batch,
                row,
                from,
                is_base64,
            } => {
                let rest = batch.row(*row).value.len() - *from;
                let (skipped, text_bytes) = match is_base64 {
                    true => (bytes / 4 * 3, rest.div_ceil(3) * 4),
                    false => (bytes, rest),
                };
                *from += skipped.min(rest);
                bytes.saturating_sub(text_bytes)
            }
        }
    }

    /// Appends about `bytes` of the part; whether that was the last of it.
    fn render(&mut self, bytes: usize, out: &mut Vec<u8>) -> bool {
        match self {
            Self::Text(text) | Self::Shared(text) => {
                out.extend_from_slice(&text.split_to(bytes.min(text.len())));
                text.is_empty()
            }
            Self::Value {
                batch,
                row,
                from,
                is_base64,
            } => {
                let rest = &batch.row(*row).value[*from..];
                let wanted = if *is_base64 {
                    bytes.div_ceil(4) * 3
                } else {
                    bytes
                };
                let slice = &rest[..wanted.min(rest.len())];
                match is_base64 {
                    true => json::base64(out, slice),
                    false => out.extend_from_slice(slice),
                }
                *from += slice.len();
                slice.len() == rest.len()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::Index;

    use super::*;

    fn rows(lengths: &[usize]) -> Rc<Vec<KvRow>> {
        let row = |length: &usize| KvRow {
            key: format!("k/{length}").into(),
            value: (0..*length).map(|at| (at % 251) as u8).collect(),
            flags: 1,
            create_index: Index(2),
            modify_index: Index(3),
            lock_index: 4,
            session: "s".into(),
            ttl_ms: *length as u64 % 2,
        };
        Rc::new(lengths.iter().map(row).collect())
    }

    fn pieces(mut text: RowText) -> Vec<u8> {
        let (length, mut all) = (text.len(), Vec::new());
        while text.len() > 0 {
            let piece = text.take_piece();
            assert!(piece.len() < ANSWER_PIECE_BYTES + 1024);
            all.extend_from_slice(&piece);
            assert_eq!(all.len() + text.len(), length);
        }
        all
    }

    #[test]
    fn a_long_text_of_short_rows_is_kept_in_counted_parts() {
        let batch = rows(&[100; 1000]);
        let (mut text, mut expected) = (RowText::default(), Vec::new());
        for at in 0..batch.len() {
            text.push_row(Style::Compact, &batch, at, at == 0);
            json::row(&mut expected, Style::Compact, &batch.row(at), 0, at == 0);
            assert!(text.tail.len() < ANSWER_PIECE_BYTES + 1024);
        }
        let mut all = Vec::new();
        while text.len() > 0 {
            all.extend_from_slice(&text.take_piece());
        }
        assert!(all == expected);
    }

    #[test]
    fn watches_share_the_text_of_a_long_value() {
        let batch = rows(&[7, 100_000, DEFERRED_BYTES_MIN, 100_001]);
        let (mut text, mut other) = (RowText::default(), RowText::default());
        let mut expected = Vec::new();
        for row in &*batch {
            text.push_members(&row.borrow(), || row.clone());
            other.push_members(&row.borrow(), || row.clone());
            json::row_members(&mut expected, Style::Compact, &row.borrow());
        }
        let mut all = Vec::new();
        while text.len() > 0 {
            let (piece, others) = (text.take_piece(), other.take_piece());
            assert!(piece.len() < 2048 || piece.as_ptr() == others.as_ptr());
            all.extend_from_slice(&piece);
        }
        assert!(all == expected);
    }

    #[test]
    fn large_values_are_rendered_piece_by_piece_to_the_same_text() {
        let batch = rows(&[0, 100_000, 100_001, DEFERRED_BYTES_MIN, 100_002, 7]);
        for style in [Style::Compact, Style::Pretty] {
            let (mut text, mut expected) = (RowText::default(), Vec::new());
            for at in 0..batch.len() {
                text.push_row(style, &batch, at, at == 0);
                json::row(
                    &mut expected,
                    style,
                    &batch.row(at),
                    batch.ttl_ms(at),
                    at == 0,
                );
            }
            assert!(text.tail.len() < 1024);
            assert!(text.clone().whole() == expected);
            for offset in [
                0,
                5,
                70_001,
                133_000,
                expected.len() / 2,
                expected.len() - 2048,
            ] {
                let sample = text.sample(offset, 2048);
                assert!((2048..2052).contains(&sample.len()));
                // Base64 is entered at a group of four characters.
                assert!(
                    (offset.saturating_sub(3)..=offset)
                        .any(|at| expected[at..].starts_with(&sample))
                );
            }
            assert!(pieces(text) == expected);
        }
        assert!(pieces(RowText::raw(batch.clone(), 2)) == batch[2].value);
    }
}
