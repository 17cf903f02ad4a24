//! Classifies a request for pacing, admission and the choice of its executor, by its method and target alone.

use curia_runtime::{pacing::Work, shares::Rank};
use http::Method;
use wire::texts::NATIVE_PATH;

use crate::connection::detached::Lasting;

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

/// Whether `input` begins with a lasting request. It is only a hint, so neither validity nor escapes matter.
pub(crate) fn lasting(input: &[u8]) -> Option<Lasting> {
    let target = input
        .strip_prefix(b"GET ")?
        .split(|byte| *byte == b' ')
        .next()?;
    let target = str::from_utf8(target).ok()?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut names = query.split('&').filter_map(|pair| pair.split('=').next());
    if path == NATIVE_PATH || names.any(|name| name == "watch") {
        return Some(Lasting::Stream);
    }
    let class = Class::of(&Method::GET, Work::Read, Some(query));
    (class.work == Work::BlockingQuery).then_some(Lasting::BlockingQuery)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup;

    #[test]
    fn upgrades_watches_and_blocking_queries_are_lasting() {
        for (request, expected) in [
            ("GET /v1/native", Some(Lasting::Stream)),
            ("GET /v1/native?token=t", Some(Lasting::Stream)),
            ("GET /v1/kv/a?index=7&watch=true", Some(Lasting::Stream)),
            ("GET /v1/kv/a?index=7", Some(Lasting::BlockingQuery)),
            (
                "GET /v1/agent/service/a?hash=b",
                Some(Lasting::BlockingQuery),
            ),
            ("GET /v1/kv/watch?index=0&recurse", None),
            ("GET /v1/kv/v1/native", None),
            ("PUT /v1/kv/a?watch", None),
        ] {
            let head = format!("{request} HTTP/1.1\r\nReferer: /?a&watch&index=7\r\n\r\n");
            assert_eq!(lasting(head.as_bytes()), expected, "{request}");
        }
    }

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
