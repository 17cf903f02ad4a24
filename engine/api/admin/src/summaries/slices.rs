//! Reads the inventory a slice at a time.

use bytes::Bytes;
use curia_gateway::{json_elements::Elements, json_stream::JsonStream};
use curia_query::shared::Listing;
use curia_runtime::pacing::wait_for_slice;
use wire::Failure;

/// Text that is read between two yields, bytes; its last row may go beyond.
const SLICE_BYTES: usize = 64 * 1024;

/// The unread rows of the inventory.
pub(super) enum Slices {
    /// Cached rows, whose ends are known, and how many were read.
    Shared(Listing, usize),
    /// Text that must be scanned for the ends of its rows.
    Text(Elements),
}

impl Slices {
    pub(super) async fn of(mut inventory: JsonStream) -> Self {
        match inventory.listing().await {
            Some(listing) => Self::Shared(listing.clone(), 0),
            None => Self::Text(Elements::of(inventory)),
        }
    }

    /// Some rows, as a JSON list; `None` after the last.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        let (listing, read) = match self {
            Self::Shared(listing, read) => (listing, read),
            Self::Text(elements) => return elements.next().await,
        };
        if *read == listing.len() {
            return Ok(None);
        }
        wait_for_slice().await;
        let mut list = Vec::new();
        while *read < listing.len() && list.len() < SLICE_BYTES {
            list.push(if list.is_empty() { b'[' } else { b',' });
            list.extend_from_slice(listing.row(*read).text);
            *read += 1;
        }
        list.push(b']');
        Ok(Some(list.into()))
    }
}

#[cfg(test)]
mod tests {
    use curia_query::shared::{ARRAY, RowsBuilder};
    use curia_runtime::executor::spawn_thread;

    use super::*;

    #[test]
    fn shared_rows_come_in_order_and_in_lists_of_slice_bytes() {
        let texts = Vec::from_iter((0..5).map(|at| at.to_string().repeat(SLICE_BYTES / 2)));
        let read = async move || {
            let mut rows = RowsBuilder::new(ARRAY);
            for text in &texts {
                rows.push_text(format!("\"{text}\"").as_bytes());
            }
            let mut slices = Slices::of(Listing::from(rows.finish()).into()).await;
            assert!(matches!(slices, Slices::Shared(..)));
            for expected in texts.chunks(2) {
                let list = slices.next().await.unwrap().unwrap();
                assert!(serde_json::from_slice::<Vec<String>>(&list).unwrap() == expected);
            }
            assert_eq!(slices.next().await.unwrap(), None);
        };
        spawn_thread(read).join().unwrap();
    }
}
