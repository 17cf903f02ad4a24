//! Tests of shared rows against plain vectors of texts.

use std::collections::BTreeSet;

use curia_budget::Budget;
use proptest::prelude::*;

use super::*;
use crate::Document;

fn rows(texts: &[String], memory: &Budget) -> SharedRows {
    let mut builder = RowsBuilder::counted(ARRAY, memory);
    for text in texts {
        let (node, service, text) = (&text[..1], "", text.as_bytes());
        builder.push(Row {
            node,
            service,
            text,
        });
    }
    builder.finish()
}

fn digits(count: usize, bytes: usize) -> Vec<String> {
    let text = |number: usize| (number % 10).to_string().repeat(bytes);
    (0..count).map(text).collect()
}

fn text(listing: Listing) -> String {
    let bytes = listing.text_bytes();
    let text = String::from_utf8(Document::from(listing).whole()).unwrap();
    assert_eq!(text.len(), bytes);
    text
}

fn without(old: &SharedRows, gap: std::ops::Range<usize>, memory: &Budget) -> SharedRows {
    let mut builder = RowsBuilder::counted(ARRAY, memory);
    for mut range in [0..gap.start, gap.end..old.len()] {
        while !range.is_empty() {
            builder.take(old, &mut range);
        }
    }
    builder.finish()
}

proptest! {
    #[test]
    fn chunks_hold_the_text_and_stay_merged(
        lengths in prop::collection::vec(prop_oneof![4 => 1..700usize, 1 => 2040..2050usize], 0..40),
        gaps in prop::collection::vec((0..40usize, 0..5usize), 1..9),
    ) {
        let numbered = lengths.iter().enumerate();
        let mut texts: Vec<_> = numbered.map(|(at, bytes)| (at % 10).to_string().repeat(*bytes)).collect();
        let memory = Budget::default();
        let mut shared = rows(&texts, &memory);
        for (start, count) in gaps {
            let gap = start.min(texts.len())..(start + count).min(texts.len());
            texts.drain(gap.clone());
            shared = without(&shared, gap, &memory);
            let chunks: Vec<&[u8]> = shared.chunks().map(|it| &it.text[..it.text.len() - 1]).collect();
            let expected = format!("[{}]", texts.join(","));
            prop_assert!(texts.is_empty() || chunks.concat() == expected.as_bytes()[..expected.len() - 1]);
            prop_assert!(chunks.windows(2).all(|two| two[0].len() + two[1].len() >= CHUNK_BYTES_MAX));
            prop_assert_eq!(text(shared.clone().into()), expected);
            prop_assert_eq!(memory.used_bytes(Kind::Views), shared.bytes());
        }
    }
}

#[test]
fn a_new_version_shares_the_chunks_without_a_change() {
    let memory = Budget::default();
    let old = rows(&digits(1000, 100), &memory);
    let new = without(&old, 510..511, &memory);
    assert_eq!(new.len(), 999);
    assert!(memory.used_bytes(Kind::Views) < old.bytes() + 2 * CHUNK_BYTES_MAX);
}

#[test]
fn a_text_beyond_a_reply_is_complete_in_every_form() {
    let mut texts = digits(3000, 500);
    let mut listing = Listing::from(rows(&texts, &Budget::default()));
    assert!(text(listing.clone()) == format!("[{}]", texts.join(",")));
    (listing.head, listing.tail) = ("<".into(), ">".into());
    assert!(text(listing.clone()) == format!("<[{}]>", texts.join(",")));
    assert!(listing.retain(|row| row.node != "0"));
    texts.retain(|text| !text.starts_with('0'));
    assert!(text(listing) == format!("<[{}]>", texts.join(",")));
}

#[test]
fn rows_are_filtered_then_shuffled_within_their_rank_then_limited() {
    let shared = rows(&digits(6, 1), &Budget::default());
    let drawn = (0..200).map(|seed| {
        let picks = vec![(0, 4), (0, 5), (7, 0), (7, 1), (7, 2), (9, 3)];
        let mut listing = Listing::new(shared.clone(), Some(picks), Some(seed));
        listing.retain(|row| row.node != "1");
        listing.limit(3);
        text(listing)
    });
    let expected = ["[4,5,0]", "[4,5,2]", "[5,4,0]", "[5,4,2]"].map(String::from);
    assert_eq!(drawn.collect::<BTreeSet<_>>(), expected.into());
}

#[test]
fn a_version_depends_on_the_visible_rows_and_their_ranks_only() {
    let listing = |count, picks| {
        let shared = rows(&digits(count, 1), &Budget::default());
        Listing::new(shared, picks, Some(count as u64))
    };
    let mut filtered = listing(3, None);
    assert_ne!(filtered.version().digest, listing(2, None).version().digest);
    filtered.retain(|row| row.node != "2");
    assert_eq!(filtered.version(), listing(2, None).version());
    let [one, other] = [0, 1].map(|at| listing(2, Some(vec![(0, at), (1, 1 - at)])).version());
    assert_ne!(one.digest, other.digest);
    assert_eq!(Version::parse(&one.to_string()), Some(one));
    let (digest, tiers) = (0xab, vec![1, 20]);
    assert_eq!(Version { digest, tiers }.to_string(), "ab,1,20");
}
