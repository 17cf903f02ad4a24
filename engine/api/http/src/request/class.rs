//! Classifies a request for pacing and admission, by its method and target alone.

use curia_runtime::{pacing::Work, shares::Rank};
use http::Method;

/// How a request is treated under pressure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Class {
    pub(crate) work: Work,
    /// A read of one key, the monitor of a semaphore or a renewal. Go's client takes its refusal for the loss of a lock.
    pub(crate) is_essential: bool,
}

impl Class {
    /// That of an ordinary request of the native protocol.
    pub(crate) const NATIVE: Self = Self {
        work: Work::Native,
        is_essential: false,
    };

    /// When it gives way at a shared limit.
    pub(crate) fn rank(self) -> Rank {
        if self.is_essential {
            Rank::Lock
        } else {
            Rank::Ordinary
        }
    }

    /// That of a request whose route has the kind of work `of_route`.
    pub(crate) fn of(method: &Method, of_route: Work, query: Option<&str>) -> Self {
        let is_read = method == Method::GET;
        let (mut blocks, mut lists) = (false, false);
        let mut is_consistent = false;
        for pair in query
            .filter(|_| is_read)
            .into_iter()
            .flat_map(|it| it.split('&'))
        {
            match pair.split_once('=').unwrap_or((pair, "")) {
                ("index" | "hash", "" | "0") => {}
                ("index" | "hash" | "watch", _) => blocks = true,
                ("consistent", _) => is_consistent = true,
                // An escaped name may be one of these.
                (name, _) => {
                    lists |= matches!(name, "recurse" | "keys" | "count") || name.contains('%')
                }
            }
        }
        let work = match of_route {
            Work::KeyRequest if blocks && !lists => Work::KeyWatch,
            _ if blocks => Work::BlockingQuery,
            Work::KeyRequest if lists => Work::Read,
            Work::Read if !is_read => Work::OtherRequest,
            work => work,
        };
        // The holder of a semaphore waits on its prefix, in the consistent mode.
        let may_guard_lock = !lists || blocks && is_consistent;
        let is_essential =
            work == Work::Renewal || is_read && may_guard_lock && of_route == Work::KeyRequest;
        Self { work, is_essential }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup;

    #[test]
    fn requests_have_their_classes() {
        for (request, work, is_essential) in [
            ("GET /v1/kv/a", Work::KeyRequest, true),
            ("GET /v1/kv/a?index=0", Work::KeyRequest, true),
            ("GET /v1/kv/a?consistent=&index=7", Work::KeyWatch, true),
            ("GET /v1/kv/a?index=7&keys", Work::BlockingQuery, false),
            (
                "GET /v1/kv/a?consistent=&index=7&recurse=",
                Work::BlockingQuery,
                true,
            ),
            ("GET /v1/kv/a?recurse=", Work::Read, false),
            ("GET /v1/kv/a?count", Work::Read, false),
            ("GET /v1/kv/a?%6beys", Work::Read, false),
            ("PUT /v1/kv/a?index=7", Work::KeyRequest, false),
            ("PUT /v1/session/renew/a", Work::Renewal, true),
            ("GET /v1/query/a/execute", Work::Read, false),
            ("POST /v1/acl/login", Work::OtherRequest, false),
        ] {
            let (method, target) = request.split_once(' ').unwrap();
            let (method, uri) = (method.parse().unwrap(), http::Uri::from_static(target));
            let class = Class::of(&method, lookup::find(&method, &uri).route.work, uri.query());
            assert_eq!(class, Class { work, is_essential }, "{request}");
        }
    }
}
