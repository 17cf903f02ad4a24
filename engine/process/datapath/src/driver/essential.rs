//! The requests that an overloaded shard queues, and does not refuse.
//!
//! Go's client takes a refused read of its key for the loss of its lock, and a session ends without renewals. The
//! admission of each protocol bounds their number.

use curia_query::{AclQuery, QueryFamily, RecordQuery, SessionQuery};
use curia_shard::Request;
use wire::{Query, QueryBody};

/// Whether a request is the renewal of a session, or an [essential read](is_essential_read).
pub fn is_essential(request: &Request) -> bool {
    match request {
        Request::Read(query) => is_essential_read(query),
        Request::Write(command) => command.class().is_renewal(),
        Request::Operator(_) => false,
    }
}

/// Whether a query blocks, reads one key, or is a lookup that these and renewals need.
pub fn is_essential_read(query: &Query) -> bool {
    match &query.body {
        _ if query.waits() => true,
        QueryBody::KvGet { .. } => true,
        QueryBody::Record(question) if QueryFamily::of(question) == QueryFamily::Renewable => true,
        QueryBody::Record(question) => matches!(
            RecordQuery::decode(question),
            Ok(
                RecordQuery::Acl(AclQuery::Resolve { .. } | AclQuery::SessionNode { .. })
                    | RecordQuery::Session(SessionQuery::Info { .. })
            )
        ),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use curia_fsm::{
        records::RecordOp,
        sessions::{SessionRequest, SessionVerb},
    };
    use curia_query::renewable::RenewableQuery;
    use wire::{Index, ReadMode, Wait};

    use super::*;

    #[test]
    fn only_what_a_lock_depends_on_is_essential() {
        let read = |body, ms| {
            let (mode, min_index, wait) = (
                ReadMode::Default,
                Index(0),
                Wait {
                    ms,
                    index: Index(1),
                },
            );
            is_essential(&Request::Read(Query {
                mode,
                min_index,
                wait,
                body,
            }))
        };
        let record = |query: RecordQuery| QueryBody::Record(query.encode());
        assert!(read(QueryBody::KvGet { key: "a".into() }, 0));
        assert!(read(
            record(RecordQuery::Session(SessionQuery::Info { id: "a".into() })),
            0
        ));
        let renewable = RenewableQuery(Vec::new()).encode();
        assert!(read(QueryBody::Record(renewable), 0));
        assert!(
            read(record(RecordQuery::Autopilot), 1) && !read(record(RecordQuery::Autopilot), 0)
        );
        let session = |op| {
            let request = SessionRequest {
                op,
                session: Default::default(),
            };
            is_essential(&Request::write(RecordOp::Session(request).encode()))
        };
        assert!(session(SessionVerb::Renew) && !session(SessionVerb::Create));
    }
}
