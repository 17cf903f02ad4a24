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

impl Limit {
    /// Its name in the log, and what counts towards it.
    pub(super) fn row(self) -> (&'static str, &'static [Use]) {
        use Use::*;
        match self {
            Self::ConnectionMemory => (
                "memory for connections",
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
            Self::RequestMemory => ("memory for requests", &[HttpRequest, NativeRequest]),
            Self::Responses => ("memory for responses", &[Response]),
            Self::Descriptors => (
                "file descriptors",
                &[HttpConnection, NativeConnection, DnsConnection, Link],
            ),
            Self::HttpConnections => ("HTTP connections", &[HttpConnection]),
            Self::HttpRequests => ("HTTP requests", &[HttpRequest]),
            Self::HttpQueries => ("HTTP blocking queries", &[HttpQuery]),
            Self::Watches => ("watches", &[Watch]),
            Self::NativeConnections => ("native connections", &[NativeConnection]),
            Self::NativeRequests => ("native requests", &[NativeRequest]),
            Self::NativeQueries => ("native blocking queries", &[NativeQuery]),
            Self::DnsConnections => ("DNS connections", &[DnsConnection]),
            Self::DnsRequests => ("DNS requests", &[DnsRequest]),
            Self::Recursions => ("DNS recursions", &[Recursion]),
            Self::Links => ("links", &[Link]),
            Self::Archives => ("snapshot saves and restores", &[Archive]),
            Self::Logins => ("logins in progress", &[Login]),
            Self::LoginRate => ("logins per second", &[RecentLogin]),
            Self::Uncommitted => ("uncommitted commands", &[]),
            Self::Forwards => ("forwarded requests", &[]),
        }
    }

    /// Whether a holding counts with its size, and not as one.
    pub(super) fn counts_size(self) -> bool {
        matches!(
            self,
            Self::ConnectionMemory | Self::RequestMemory | Self::DnsRequests
        )
    }

    pub(super) fn is_per_executor(self) -> bool {
        use Limit::*;
        matches!(
            self,
            HttpConnections
                | HttpRequests
                | HttpQueries
                | Watches
                | DnsConnections
                | DnsRequests
                | Recursions
                | Archives
                | Logins
                | LoginRate
        )
    }
}
