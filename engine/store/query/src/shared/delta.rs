//! Deltas: the text of a list, as ranges of an earlier text and the rows that are new.
//!
//! The sender needs only the [`Outline`] of the earlier text, and the receiver only its bytes. A delta is a sequence of
//! these two instructions:
//!
//! ```text
//!   0   offset u32 LE   length u32 LE      copy from the earlier text
//!   1   length u32 LE   bytes              append these bytes
//! ```

use std::ops::Range;

use ahash::AHashMap;
use bytes::{Buf, BufMut, Bytes};
use xxhash_rust::xxh3::Xxh3;

use super::Listing;

const COPY: u8 = 0;
const APPEND: u8 = 1;

/// Where each row of a text is.
#[derive(Debug)]
pub struct Outline {
    /// The [`digest`](super::digest) of the whole text.
    pub digest: u128,
    /// The digest and the range of each row, in order.
    rows: Box<[(u128, Range<u32>)]>,
}

impl Outline {
    /// The outline of a listing that is not shuffled, and whose text is shorter than 4 GiB.
    pub fn of(listing: &Listing) -> Self {
        let ([open, close], mut whole) = (listing.brackets(), Xxh3::new());
        whole.update(&listing.head);
        whole.update(&[open]);
        let mut end = listing.head.len() as u32;
        let rows = (0..listing.len()).map(|at| {
            let text = listing.row(at).text;
            whole.update(if at == 0 { b"" } else { b"," });
            whole.update(text);
            let start = end + 1;
            end = start + text.len() as u32;
            (listing.row_digest(at), start..end)
        });
        let rows = rows.collect();
        whole.update(&[close]);
        whole.update(&listing.tail);
        let digest = whole.digest128();
        Self { digest, rows }
    }

    /// Its memory, bytes.
    pub fn bytes(&self) -> usize {
        size_of_val(&*self.rows)
    }

    /// The delta from the text with this outline to that of `listing`.
    pub fn delta_to(&self, listing: &Listing) -> Bytes {
        let places = self.rows.iter().map(|(digest, range)| (*digest, range));
        let (places, mut delta) = (AHashMap::from_iter(places), Delta::default());
        let [open, close] = listing.brackets();
        delta.append(&listing.head);
        delta.append(&[open]);
        for at in 0..listing.len() {
            let known = places.get(&listing.row_digest(at));
            match (&mut delta.copied, known) {
                // With the comma between them.
                (Some(copied), Some(row)) if copied.end + 1 == row.start => copied.end = row.end,
                _ => {
                    delta.append(if at == 0 { b"" } else { b"," });
                    match known {
                        Some(row) => delta.copy((*row).clone()),
                        None => delta.append(listing.row(at).text),
                    }
                }
            }
        }
        delta.append(&[close]);
        delta.append(&listing.tail);
        delta.flush();
        delta.out.into()
    }
}

/// A delta that is being written. At most one instruction is pending.
#[derive(Default)]
struct Delta {
    out: Vec<u8>,
    copied: Option<Range<u32>>,
    appended: Vec<u8>,
}

impl Delta {
    fn copy(&mut self, range: Range<u32>) {
        self.flush();
        self.copied = Some(range);
    }

    fn append(&mut self, bytes: &[u8]) {
        if self.copied.is_some() {
            self.flush();
        }
        self.appended.extend_from_slice(bytes);
    }

    fn flush(&mut self) {
        if let Some(range) = self.copied.take() {
            self.out.put_u8(COPY);
            self.out.put_u32_le(range.start);
            self.out.put_u32_le(range.end - range.start);
        } else if !self.appended.is_empty() {
            self.out.put_u8(APPEND);
            self.out.put_u32_le(self.appended.len() as u32);
            self.out.append(&mut self.appended);
        }
    }
}

/// The text that `delta` makes of `base`; `None` if the delta is malformed, or the text longer than `bytes_max`.
pub fn apply_delta(base: &[u8], mut delta: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let (mut parts, mut bytes) = (Vec::new(), 0);
    while let Ok(instruction) = delta.try_get_u8() {
        let number = delta.try_get_u32_le().ok()? as usize;
        let part = match instruction {
            COPY => base.get(number..number + delta.try_get_u32_le().ok()? as usize)?,
            APPEND => delta.split_off(..number)?,
            _ => return None,
        };
        bytes += part.len();
        parts.push(part);
    }
    (bytes <= bytes_max).then(|| parts.concat())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::shared::{ARRAY, Row, RowsBuilder, digest};

    fn listing(numbers: &[u16], head: &'static str) -> Listing {
        let mut rows = RowsBuilder::new(ARRAY);
        for number in numbers {
            let (node, service, text) = ("", "", format!("{{\"Port\":{number:100}}}"));
            let text = text.as_bytes();
            rows.push(Row {
                node,
                service,
                text,
            });
        }
        let mut listing = Listing::from(rows.finish());
        (listing.head, listing.tail) = (head.into(), head.into());
        listing
    }

    proptest! {
        #[test]
        fn a_delta_gives_the_same_bytes_as_the_whole_text(
            old in prop::collection::vec(0..40_u16, 0..60),
            new in prop::collection::vec(0..40_u16, 0..60),
            head in prop::sample::select(vec!["", "head"]),
            hidden in 0..10_u8,
        ) {
            let (mut old, mut new) = (listing(&old, head), listing(&new, head));
            for listing in [&mut old, &mut new] {
                listing.retain(|row| !row.text.ends_with(&[b'0' + hidden, b'}']));
            }
            let delta = Outline::of(&old).delta_to(&new);
            let text = apply_delta(&old.into_text(), &delta, usize::MAX).unwrap();
            prop_assert_eq!(digest(&text), Outline::of(&new).digest);
            prop_assert_eq!(text, new.into_text());
        }

        #[test]
        fn no_delta_gives_more_than_bytes_max(delta in prop::collection::vec(0..3_u8, 0..40)) {
            prop_assert!(apply_delta(&[0; 600], &delta, 2).is_none_or(|text| text.len() <= 2));
        }
    }

    #[test]
    fn a_delta_is_about_as_long_as_the_changed_row() {
        let mut numbers = Vec::from_iter(0..1000);
        let old = Outline::of(&listing(&numbers, ""));
        numbers[500] = 2000;
        assert!(old.delta_to(&listing(&numbers, "")).len() < 160);
    }
}
