//! Remembers the outcome of the ACL filter for recent results.
//!
//! Invariant: an outcome is used only for the same bytes and the same compiled permissions. The caller resolves
//! the token for each request, so a changed or expired token takes effect as it does without the memo.

use bytes::Bytes;
use curia_gateway::auth::{AclFilter, Filtered, Principal};
use wire::Failure;

use crate::response::memo::Memo;

/// Shortest result that is remembered, bytes. Shorter ones are cheap to filter, and would evict the others.
const REMEMBERED_BYTES_MIN: usize = 4096;

/// What remained of each result; `None` if nothing was removed.
#[derive(Default)]
pub(crate) struct AclMemo(Memo<(AclFilter, Principal), Option<Bytes>>);

impl AclMemo {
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
        let remains = match self.0.get(&json, is_key) {
            Some(remains) => remains,
            None => {
                let outcome = acl_filter.apply_acls(principal, json.clone())?;
                // A copy, because the filter's buffer is as large as the whole result.
                let remains = (outcome.filtered).then(|| Bytes::copy_from_slice(&outcome.json));
                let bytes = remains.as_ref().map_or(0, Bytes::len);
                let key = (acl_filter, principal.clone());
                self.0.put(&json, key, remains.clone(), bytes);
                remains
            }
        };
        Ok(Filtered {
            filtered: remains.is_some(),
            json: remains.unwrap_or(json),
        })
    }
}
