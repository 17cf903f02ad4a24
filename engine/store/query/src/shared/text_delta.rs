//! The deltas that client agents of releases 0.5 and 0.6 take: ranges of an earlier text, and the bytes that are new.
//!
//! ```text
//!   0   offset u32 LE   length u32 LE      copy from the earlier text
//!   1   length u32 LE   bytes              append these bytes
//! ```

use bytes::{BufMut, Bytes};

use super::{
    Listing, Outline,
    delta::{Edit, put_text},
    digest,
};

const COPY: u8 = 0;
const APPEND: u8 = 1;

impl Outline {
    /// As [`Self::delta_to`], in that format. Also returns the digest of the whole text, which those agents check.
    pub fn text_delta_to(&self, later: &Self, listing: &Listing) -> (Bytes, u128) {
        let ([open, close], mut out) = (listing.brackets(), Vec::new());
        let mut appended = [&listing.head[..], &[open]].concat();
        for (at, edit) in self.edits_to(later).into_iter().enumerate() {
            appended.extend((at > 0).then_some(b','));
            match edit {
                Edit::New(at) => appended.extend_from_slice(listing.row(at).text),
                Edit::Keep(rows) => {
                    append(&mut out, &mut appended);
                    let before = rows.start.checked_sub(1);
                    let start = 1 + before.map_or(self.start, |it| self.ends[it]);
                    out.put_u8(COPY);
                    out.put_u32_le(start);
                    out.put_u32_le(self.ends[rows.end - 1] - start);
                }
            }
        }
        appended.push(close);
        appended.extend_from_slice(&listing.tail);
        append(&mut out, &mut appended);
        (out.into(), digest(&listing.clone().into_text()))
    }
}

fn append(out: &mut Vec<u8>, text: &mut Vec<u8>) {
    out.put_u8(APPEND);
    put_text(out, text);
    text.clear();
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use proptest::prelude::*;

    use super::*;
    use crate::shared::delta::tests::listing;

    /// What release 0.6 makes of a delta.
    fn applied(base: &[u8], mut delta: &[u8]) -> Vec<u8> {
        let mut text = Vec::new();
        while let Ok(instruction) = delta.try_get_u8() {
            let number = delta.get_u32_le() as usize;
            text.extend_from_slice(match instruction {
                0 => &base[number..number + delta.get_u32_le() as usize],
                1 => delta.split_off(..number).unwrap(),
                _ => panic!("instruction {instruction}"),
            });
        }
        text
    }

    proptest! {
        #[test]
        fn an_older_agent_gets_the_same_bytes_as_the_whole_text(
            old in prop::collection::vec(0..40_u16, 0..60),
            new in prop::collection::vec(0..40_u16, 0..60),
            around in prop::sample::select(vec!["", "head"]),
            hidden in 0..10_u8,
        ) {
            let (mut old, mut new) = (listing(&old, around), listing(&new, around));
            for listing in [&mut old, &mut new] {
                listing.retain(|row| !row.text.ends_with(&[b'0' + hidden, b'}']));
            }
            let (delta, expected) = Outline::of(&old).text_delta_to(&Outline::of(&new), &new);
            let text = applied(&old.into_text(), &delta);
            prop_assert_eq!(digest(&text), expected);
            prop_assert_eq!(text, new.into_text());
        }
    }
}
