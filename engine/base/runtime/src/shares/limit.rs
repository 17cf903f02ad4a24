//! The limits that clients share, what counts towards each, and the order in which a client gives way.

/// What a client holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// A connection to an HTTP address.
    HttpConnection,
    /// A native client's connection to the server port.
    NativeConnection,
    /// The buffers of the native protocol on an upgraded connection, or on a link.
    NativeStream,
    /// A TCP connection to the DNS port.
    DnsConnection,
    /// A request with a permit of the HTTP API.
    HttpRequest,
    /// A native request at a server.
    NativeRequest,
    /// UDP requests with one question.
    DnsRequest,
    /// A blocking query with a permit of the HTTP API.
    HttpQuery,
    /// A native blocking query at a server.
    NativeQuery,
    /// A watch, or a stream of logs or metrics.
    Watch,
    /// A long HTTP response.
    Response,
    /// A link of an address that has more than an agent needs.
    Link,
    /// The save or restore of a snapshot archive.
    Archive,
    /// A login in progress.
    Login,
    /// A login of the last second.
    RecentLogin,
    /// A DNS request that waits for a recursor.
    Recursion,
}

/// A client loses its lowest rank first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// A connection that has carried nothing of a higher rank.
    Idle,
    /// Any other request.
    Ordinary,
    /// A query on one key or on a semaphore, whose failure costs a lock. It also displaces its own client's lower ranks.
    Lock,
    /// A connection that may carry renewals.
    Session,
}

/// A limit that clients share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// The budget's share for connections, blocking queries and watches.
    ConnectionMemory,
    /// The bytes of the requests in flight.
    RequestMemory,
    /// The budget's shares for results that are not read yet.
    Responses,
    /// The file descriptors of the process.
    Descriptors,
    /// The HTTP connections of one executor.
    HttpConnections,
    /// Its HTTP requests in flight.
    HttpRequests,
    /// Its HTTP blocking queries.
    HttpQueries,
    /// Its watches.
    Watches,
    /// The native clients at the server port.
    NativeConnections,
    /// The native requests in flight.
    NativeRequests,
    /// The native blocking queries.
    NativeQueries,
    /// The DNS connections of one executor.
    DnsConnections,
    /// Its UDP requests in progress.
    DnsRequests,
    /// Its requests that wait for a recursor.
    Recursions,
    /// The links at the server port.
    Links,
    /// The snapshot saves and restores of one executor.
    Archives,
    /// Its logins in progress, or those that wait for one key server.
    Logins,
    /// Its logins per second.
    LoginRate,
    /// The uncommitted commands of a shard. The shard decides, so this only names the limit.
    Uncommitted,
    /// The requests that the leader takes from a follower. The leader decides, so this only names the limit.
    Forwards,
}

/// The holdings among which a limit is shared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Process,
    Executor,
}

/// How much a holding counts.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    /// One.
    Count,
    /// Its size.
    Size,
}

/// How a limit is counted.
pub(super) struct Rule {
    /// The limit's name in the log.
    pub(super) name: &'static str,
    pub(super) scope: Scope,
    pub(super) unit: Unit,
    /// What counts towards the limit.
    pub(super) uses: &'static [Use],
}

impl Limit {
    pub(super) fn rule(self) -> Rule {
        use {Scope::*, Unit::*, Use::*};
        let rule = |name, scope, unit, uses: &'static [Use]| Rule {
            name,
            scope,
            unit,
            uses,
        };
        match self {
            Self::ConnectionMemory => rule(
                "memory for connections",
                Process,
                Size,
                &[
                    HttpConnection,
                    NativeConnection,
                    NativeStream,
                    HttpQuery,
                    NativeQuery,
                    Watch,
                    Link,
                ],
            ),
            Self::RequestMemory => rule(
                "memory for requests",
                Process,
                Size,
                &[HttpRequest, NativeRequest],
            ),
            Self::Responses => rule("memory for responses", Process, Count, &[Response]),
            Self::Descriptors => rule(
                "file descriptors",
                Process,
                Count,
                &[HttpConnection, NativeConnection, DnsConnection, Link],
            ),
            Self::HttpConnections => rule("HTTP connections", Executor, Count, &[HttpConnection]),
            Self::HttpRequests => rule("HTTP requests", Executor, Count, &[HttpRequest]),
            Self::HttpQueries => rule("HTTP blocking queries", Executor, Count, &[HttpQuery]),
            Self::Watches => rule("watches", Executor, Count, &[Watch]),
            Self::NativeConnections => {
                rule("native connections", Process, Count, &[NativeConnection])
            }
            Self::NativeRequests => rule("native requests", Process, Count, &[NativeRequest]),
            Self::NativeQueries => rule("native blocking queries", Process, Count, &[NativeQuery]),
            Self::DnsConnections => rule("DNS connections", Executor, Count, &[DnsConnection]),
            Self::DnsRequests => rule("DNS requests", Executor, Size, &[DnsRequest]),
            Self::Recursions => rule("DNS recursions", Executor, Count, &[Recursion]),
            Self::Links => rule("links", Process, Count, &[Link]),
            Self::Archives => rule("snapshot saves and restores", Executor, Count, &[Archive]),
            Self::Logins => rule("logins in progress", Executor, Count, &[Login]),
            Self::LoginRate => rule("logins per second", Executor, Count, &[RecentLogin]),
            Self::Uncommitted => rule("uncommitted commands", Process, Count, &[]),
            Self::Forwards => rule("forwarded requests", Process, Count, &[]),
        }
    }
}
