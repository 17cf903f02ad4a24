//! Sends a client agent the changes of a list that it holds, instead of the whole list.
//!
//! The request is authorized, read and filtered like any other. The delta leads from whatever text the agent holds to
//! that result, so it is right after any change of rules or a restore too. [`X_CURIA_DELTA`] has these values, in
//! hexadecimal:
//!
//! | in | value | body |
//! |---|---|---|
//! | a request | the name of the text that the agent holds, or 0 | |
//! | a response | the name of the result | its text |
//! | a response | the name of the result, that of the base, and the digest of the result's text | a delta |
//!
//! Agents and servers of release 0.4 ignore the header.

mod agent;
mod server;
#[cfg(test)]
mod tests;

use curia_link::BUFFERED_BYTES_MAX;
use http::{HeaderMap, HeaderName};
pub(crate) use server::{Offer, SentLists};

const X_CURIA_DELTA: HeaderName = HeaderName::from_static("x-curia-delta");

/// Shortest list that is worth a delta, bytes.
const LIST_BYTES_MIN: usize = 4096;
/// Longest list that an agent holds, bytes.
const LIST_BYTES_MAX: usize = 4 * BUFFERED_BYTES_MAX;

/// The numbers in the header; `None` if it is missing or malformed.
fn numbers(headers: &HeaderMap) -> Option<Vec<u128>> {
    let parts = headers.get(X_CURIA_DELTA)?.to_str().ok()?.split(',');
    parts
        .map(|part| u128::from_str_radix(part, 16).ok())
        .collect()
}
