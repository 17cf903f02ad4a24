//! Spares a client agent the transfer of a prepared query's instances that it already has for DNS.
//!
//! The agent sends the digest of its last result in [`X_CURIA_VERSION`]. The request is authorized, read and filtered
//! like any other. The response has the [`Version`] of what remains, and is a 304 if the digest is the same.

use curia_gateway::RowStream;
use curia_link::X_CURIA_VERSION;
use curia_query::shared::{Listing, Version};
use http::{HeaderValue, StatusCode};

use super::call::Call;
use crate::response::reply::{Content, Reply};

/// Most tiers in a header. A result with more has no version.
const TIERS_MAX: usize = 32;

/// The version of a result, for a caller that asks for it.
pub(crate) struct Versioned {
    header: HeaderValue,
    is_known: bool,
}

impl Versioned {
    pub(crate) fn of(call: &Call<'_>, listing: &Listing) -> Option<Self> {
        call.connection.origin()?;
        Self::compare(call.parts.headers.get(X_CURIA_VERSION)?, &listing.version())
    }

    fn compare(known: &HeaderValue, version: &Version) -> Option<Self> {
        let known = Version::parse(known.to_str().ok()?)?;
        let text = (version.tiers.len() <= TIERS_MAX).then(|| version.to_string())?;
        Some(Self {
            header: text.try_into().ok()?,
            is_known: known.digest == version.digest,
        })
    }

    /// The response, if the caller has this version.
    pub(crate) fn not_modified<R: RowStream>(&self) -> Option<Reply<R>> {
        (self.is_known).then(|| Reply::new(StatusCode::NOT_MODIFIED, Content::Empty))
    }

    pub(crate) fn add_header<R: RowStream>(self, reply: Reply<R>) -> Reply<R> {
        reply.header(X_CURIA_VERSION, self.header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_known_by_its_digest_up_to_tiers_max() {
        let is_known = |known, tiers| {
            let (digest, tiers) = (0xab, (1..=tiers).collect());
            let known = HeaderValue::from_static(known);
            Some(Versioned::compare(&known, &Version { digest, tiers })?.is_known)
        };
        assert_eq!(is_known("ab", TIERS_MAX), Some(true));
        assert_eq!(is_known("0", 1), Some(false));
        assert_eq!([is_known("ab", TIERS_MAX + 1), is_known("?", 1)], [None; 2]);
    }
}
