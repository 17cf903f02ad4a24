//! Tells which native queries give a management token the secrets of others.

use curia_query::{AclQuery, PreparedQueryRead, RecordQuery};
use wire::QueryBody;

/// Whether the result needs [`AclResolver::confirm_for_secrets`](super::AclResolver::confirm_for_secrets).
pub fn reveals_secrets(query: &QueryBody) -> bool {
    let QueryBody::Record(question) = query else {
        return false;
    };
    RecordQuery::decode(question).is_ok_and(|query| has_secrets(&query))
}

/// The same for a decoded query on records.
pub fn has_secrets(query: &RecordQuery) -> bool {
    match query {
        RecordQuery::Archive => true,
        RecordQuery::Acl(query) => {
            matches!(query, AclQuery::Token { .. } | AclQuery::Tokens { .. })
        }
        RecordQuery::Queries(query) => !matches!(query, PreparedQueryRead::Execute(_)),
        _ => false,
    }
}
