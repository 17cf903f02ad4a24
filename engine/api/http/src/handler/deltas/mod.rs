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
use http::{HeaderMap, HeaderName, HeaderValue};
pub(crate) use server::{Offer, SentLists};

const X_CURIA_DELTA: HeaderName = HeaderName::from_static("x-curia-delta");

/// Shortest list that is worth a delta, bytes.
const LIST_BYTES_MIN: usize = 4096;
/// Longest list that an agent holds, bytes.
const LIST_BYTES_MAX: usize = 4 * BUFFERED_BYTES_MAX;

/// What the body of a response is, according to its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    /// The text of the list `name`.
    Whole { name: u128 },
    /// A delta from the list `base` to the list `name`, whose text has `digest`.
    Delta {
        name: u128,
        base: u128,
        digest: u128,
    },
}

impl Encoding {
    /// `None` if the header is malformed. No list has the name 0.
    fn parse(header: &HeaderValue) -> Option<Self> {
        let mut fields = header.to_str().ok()?.split(',').map(number);
        let name = fields.next()?.filter(|name| *name != 0)?;
        let Some(base) = fields.next() else {
            return Some(Self::Whole { name });
        };
        let delta = Self::Delta {
            name,
            base: base?,
            digest: fields.next()??,
        };
        fields.next().is_none().then_some(delta)
    }

    fn header(self) -> HeaderValue {
        let text = match self {
            Self::Whole { name } => format!("{name:x}"),
            Self::Delta { name, base, digest } => format!("{name:x},{base:x},{digest:x}"),
        };
        text.try_into().expect("digits are header text")
    }

    fn name(self) -> u128 {
        match self {
            Self::Whole { name } | Self::Delta { name, .. } => name,
        }
    }
}

/// The name of the list that the sender of a request holds; `None` if the header is missing or malformed.
fn held_name(headers: &HeaderMap) -> Option<u128> {
    let mut fields = headers.get(X_CURIA_DELTA)?.to_str().ok()?.split(',');
    number(fields.next()?)
}

fn number(field: &str) -> Option<u128> {
    u128::from_str_radix(field, 16).ok()
}
