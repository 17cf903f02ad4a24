//! The kinds of work on an executor, and their shares of a round.

/// A kind of work. Each has a queue of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// The event loop's turn. It is only measured here: the core bounds it.
    Shard,
    /// Renewals of sessions, and heartbeats of client agents.
    Renewal,
    /// The parsing of every HTTP request; writes of keys, and reads of one key.
    KeyRequest,
    /// Requests of native clients, and those that a peer forwards.
    Native,
    /// The HTTP/2 connections of links.
    Link,
    /// HTTP requests of no other kind, such as transactions, registrations and logins.
    OtherRequest,
    /// DNS requests.
    Dns,
    /// Blocking queries for one key, such as the monitors of locks.
    KeyWatch,
    /// Other blocking queries and watches.
    BlockingQuery,
    /// Those that have got a long result, and still have to filter and send it.
    LongResult,
    /// Listings, reads of records, and long responses.
    Read,
    /// The lookup and compilation of the token of a [`Self::KeyRequest`].
    Acl,
    /// TLS handshakes of HTTPS.
    Handshake,
    /// Handshakes and greetings on the server port.
    Greeting,
    /// The agent's health checks.
    Check,
}

impl Work {
    pub(super) const ALL: [Self; 15] = [
        Self::Shard,
        Self::Renewal,
        Self::KeyRequest,
        Self::Native,
        Self::Link,
        Self::OtherRequest,
        Self::Dns,
        Self::KeyWatch,
        Self::BlockingQuery,
        Self::LongResult,
        Self::Read,
        Self::Acl,
        Self::Handshake,
        Self::Greeting,
        Self::Check,
    ];

    pub(super) fn bit(self) -> u16 {
        1 << self as u16
    }

    /// Its time in one round. A write takes several rounds, so the shares of costly work are small. Those of
    /// short requests leave room for batches of several hundred.
    pub(super) fn share_ns(self) -> u64 {
        match self {
            Self::Shard => u64::MAX,
            Self::Renewal | Self::KeyRequest => 3_000_000,
            Self::Native | Self::Link => 2_000_000,
            Self::OtherRequest | Self::Dns | Self::Greeting => 1_000_000,
            Self::KeyWatch | Self::BlockingQuery | Self::LongResult | Self::Read | Self::Acl => {
                500_000
            }
            Self::Handshake | Self::Check => 250_000,
        }
    }

    /// Its name in the log.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Shard => "shards",
            Self::Renewal => "renewals and heartbeats",
            Self::KeyRequest => "requests for keys",
            Self::Native => "native and forwarded requests",
            Self::Link => "links",
            Self::OtherRequest => "transactions and other requests",
            Self::Dns => "DNS",
            Self::KeyWatch => "blocking queries for keys",
            Self::BlockingQuery => "blocking queries",
            Self::LongResult => "long results of blocking queries",
            Self::Read => "listings and reads of records",
            Self::Acl => "token lookups",
            Self::Handshake => "HTTPS handshakes",
            Self::Greeting => "handshakes on the server port",
            Self::Check => "health checks",
        }
    }
}
