//! Remembers the outcome of the ACL filter for recent results.
//!
//! Invariant: an outcome is used only for the same bytes and the same compiled permissions. The caller resolves
//! the token for each request, so a changed or expired token takes effect as it does without the memo.

use bytes::Bytes;
use curia_gateway::auth::{AclFilter, Filtered, Principal};
use curia_query::shared::Listing;
use wire::{Failure, limits::REPLY_BYTES_MAX};

use crate::response::memo::Memo;

/// Shortest result that is remembered, bytes. Shorter ones are cheap to filter, and would evict the others.
const REMEMBERED_BYTES_MIN: usize = 4096;

#[derive(Default)]
pub(crate) struct AclMemo {
    /// What remained of each text; `None` if nothing was removed.
    texts: Memo<(AclFilter, Principal), Option<Bytes>>,
    /// The text of each selection of shared rows, whoever made it.
    selections: Memo<(), Bytes>,
}

impl AclMemo {
    /// The text of a selection that is sent in one piece, so that callers who see the same rows share one copy.
    pub(crate) fn text_of(&self, listing: &Listing) -> Option<Bytes> {
        let is_kept = (REMEMBERED_BYTES_MIN..=REPLY_BYTES_MAX).contains(&listing.text_bytes());
        let identity = is_kept.then(|| listing.identity())??;
        self.selections.get(&identity, |()| true).or_else(|| {
            let text = listing.clone().into_text();
            self.selections.put(&identity, (), text.clone(), text.len());
            Some(text)
        })
    }

    /// As [`AclFilter::apply_acls`].
    pub(crate) fn apply(
        &self,
        acl_filter: AclFilter,
        principal: &Principal,
        json: Bytes,
    ) -> Result<Filtered, Failure> {
        if json.len() < REMEMBERED_BYTES_MIN {
            return acl_filter.apply_acls(principal, json);
        }
        let is_key = |key: &(AclFilter, Principal)| key.0 == acl_filter && key.1.is(principal);
        let remains = match self.texts.get(&json, is_key) {
            Some(remains) => remains,
            None => {
                let outcome = acl_filter.apply_acls(principal, json.clone())?;
                // A copy, because the filter's buffer is as large as the whole result.
                let remains = (outcome.filtered).then(|| Bytes::copy_from_slice(&outcome.json));
                let bytes = remains.as_ref().map_or(0, Bytes::len);
                let key = (acl_filter, principal.clone());
                self.texts.put(&json, key, remains.clone(), bytes);
                remains
            }
        };
        Ok(Filtered {
            filtered: remains.is_some(),
            json: remains.unwrap_or(json),
        })
    }
}
