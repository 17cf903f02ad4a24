//! The limits of the HTTP API, for one client and for all clients of an executor.
//!
//! Admission comes first: a request that is refused has cost only the parsing of its header. Limits are
//! per executor unless stated otherwise, because executors share nothing.

use std::time::Duration;

use wire::limits::{TXN_OPS_MAX, VALUE_BYTES_MAX, WAIT_MS_DEFAULT, WAIT_MS_MAX};

use crate::{
    changes::{APPLIED, RESTART, Reload},
    keys::Kind::{self, Number},
    setting::{choice, computed, duration, integer, no_key, number, rate, section, settings},
};

/// Connections of one executor; further ones are answered `503` and closed.
pub const CONNECTIONS_MAX: usize = 32_768;
/// Requests in flight on one executor; further ones are answered `429`.
pub const REQUESTS_MAX: usize = 8_192;
/// Blocking queries on one executor; further ones are answered `429`. They are not among
/// [`REQUESTS_MAX`]: however many wait, others are served.
pub const WAITERS_MAX: usize = CONNECTIONS_MAX;
/// Watches on one executor; further ones are answered `429`. They are neither among [`REQUESTS_MAX`]
/// nor among [`WAITERS_MAX`].
pub const WATCHERS_MAX: usize = 4_096;
/// Archives that are made or restored on one executor; further ones are answered `429`. Each has a thread and
/// files of the state's length.
pub const ARCHIVES_MAX: usize = 4;
/// Longest archive that is restored unless `limits.snapshot_max_size` says otherwise, packed and unpacked, bytes:
/// the state must fit into the memory of each server, several times while it is restored.
pub const ARCHIVE_BYTES_MAX: usize = 4 << 30;
/// Bytes of request bodies in flight on one executor; what would pass it is answered `429`.
pub const BODY_BYTES_IN_FLIGHT_MAX: usize = 64 * 1024 * 1024;
/// Longest body of a transaction unless `limits.txn_max_req_len` says otherwise, bytes.
pub const TXN_BODY_BYTES_MAX: usize = 512 * 1024;
/// Operations in a transaction unless `limits.txn_max_ops` says otherwise: Consul's bound.
pub const TXN_OPS_DEFAULT: usize = 128;
/// Request line and headers together, bytes; more is answered `431`. It has room for the longest key as a prefix and
/// again in `start-after`, with every byte escaped.
pub const HEADER_BYTES_MAX: usize = 64 * 1024;
/// Longest request line and headers for which a connection gets no larger buffers than [`BUFFER_BYTES_MAX`], bytes.
pub const USUAL_HEADER_BYTES_MAX: usize = 16 * 1024;
/// Headers of one request; more is answered `431`.
pub const HEADERS_MAX: usize = 100;
/// Bytes of an answer gathered before they are handed to the socket.
pub const ANSWER_PIECE_BYTES: usize = 32 * 1024;
/// Bytes of a body that nobody wants which are read and thrown away, so that the connection can go
/// on. Go's server: the same.
pub const UNWANTED_BYTES_MAX: usize = 256 * 1024;
/// Bytes that are read and thrown away after a refusal, so that the client sees the answer
/// instead of a reset.
pub const LINGER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Socket buffer of hyper in each direction, bytes; a little over [`USUAL_HEADER_BYTES_MAX`]. It grows to
/// this for large values and stays so for the life of the connection, which is why it is not more.
pub const BUFFER_BYTES_MAX: usize = 20 * 1024;

/// The least allowed `session_ttl_min`: the lease clock moves up to 20 ms at once, and a TTL must be
/// several times that (`curia_shard::leader_tasks`).
const SESSION_TTL_MIN_LEAST: Duration = Duration::from_millis(100);
/// Longest TTL of a session, Consul's.
const SESSION_TTL_MAX: Duration = Duration::from_secs(86_400);

const LIMITS: Reload = APPLIED.named("limits");
const TIMEOUTS: Reload = RESTART.named("http_config.*_timeout");

settings! {
    /// Bounds of one executor's HTTP service.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct HttpLimits {
        /// Open connections.
        pub connections_max: usize = CONNECTIONS_MAX => no_key().reload(LIMITS),
        /// Open connections of one client address on the whole server. As in Consul, a number below 1 is no limit.
        pub client_connections_max: usize = usize::MAX
            => integer("limits.http_max_conns_per_client").or_default()
                .map(|most| usize::try_from(most).unwrap_or(usize::MAX)).reload(LIMITS),
        /// Requests in a second to the whole server.
        pub requests: RequestLimits => section(),
        /// Requests in flight, from the end of their header to the end of their answer.
        pub requests_max: usize = REQUESTS_MAX => no_key().reload(LIMITS),
        /// Blocking queries, likewise; they are not among the requests in flight.
        pub waiters_max: usize = WAITERS_MAX => no_key().reload(LIMITS),
        /// Watches.
        pub watchers_max: usize = WATCHERS_MAX => no_key().reload(LIMITS),
        /// Archives that are made or restored, which are among none of these.
        pub archives_max: usize = ARCHIVES_MAX => no_key().reload(LIMITS),
        /// Longest archive that is restored, packed and unpacked, bytes.
        pub archive_bytes_max: usize = ARCHIVE_BYTES_MAX
            => number("limits.snapshot_max_size", 1..=i64::MAX).reload(LIMITS),
        /// Most memory that a restore may take, bytes; less where the machine has less.
        pub restore_memory_bytes_max: usize = usize::MAX => no_key().reload(LIMITS),
        /// Bytes of request bodies in flight.
        pub body_bytes_in_flight_max: usize = BODY_BYTES_IN_FLIGHT_MAX => no_key().reload(LIMITS),
        /// Longest value of a key, bytes.
        pub value_bytes_max: usize = VALUE_BYTES_MAX
            => computed(&[("limits.kv_max_value_size", Number)]).reload(LIMITS),
        /// Longest body of a transaction, bytes.
        pub txn_bytes_max: usize = TXN_BODY_BYTES_MAX => computed(&[("limits.txn_max_req_len", Number)]).reload(LIMITS),
        /// Most operations in a transaction.
        pub txn_ops_max: usize = TXN_OPS_DEFAULT => number("limits.txn_max_ops", 1..=TXN_OPS_MAX as i64).reload(LIMITS),
        /// Shortest TTL of a session. The default is Consul's.
        pub session_ttl_min: Duration = Duration::from_secs(10)
            => duration("session_ttl_min", SESSION_TTL_MIN_LEAST).or_default().and_then(session_ttl).reload(APPLIED),
        /// How long a blocking query waits that does not say, ms: from 1 to [`WAIT_MS_MAX`].
        pub wait_ms_default: u32 = WAIT_MS_DEFAULT
            => computed(&[("default_query_time", Kind::Duration)]).reload(APPLIED),
        /// Longest wait of a blocking query that says, ms; what is longer is taken for this. From 1 to [`WAIT_MS_MAX`].
        pub wait_ms_max: u32 = WAIT_MS_MAX => computed(&[("max_query_time", Kind::Duration)]).reload(APPLIED),
        /// From the first byte of a request to the end of its header.
        pub header_timeout: Duration = Duration::from_secs(10)
            => duration("http_config.read_header_timeout", Duration::ZERO).or_default().reload(TIMEOUTS),
        /// From the end of the header to the end of the body.
        pub body_timeout: Duration = Duration::from_secs(30)
            => duration("http_config.read_timeout", Duration::ZERO).or_default().reload(TIMEOUTS),
        /// Without a byte of an answer being taken by the client.
        pub write_timeout: Duration = Duration::from_secs(30)
            => duration("http_config.write_timeout", Duration::ZERO).or_default().reload(TIMEOUTS),
        /// Between two requests.
        pub idle_timeout: Duration = Duration::from_secs(300)
            => duration("http_config.idle_timeout", Duration::ZERO).or_default().reload(TIMEOUTS),
        /// Without a change, until a watch is told so; at most `limits::WAIT_MS_MAX`.
        pub watch_progress: Duration = Duration::from_secs(10) => no_key().reload(LIMITS),
        /// For a refused client to stop sending.
        pub linger_timeout: Duration = Duration::from_secs(2) => no_key().reload(LIMITS),
    }
}

fn session_ttl(ttl: Duration) -> Result<Duration, String> {
    if ttl > SESSION_TTL_MAX {
        return Err("exceeds the maximum session TTL: choose at most 24h".to_owned());
    }
    Ok(ttl)
}

impl HttpLimits {
    /// How often deadlines are looked at: an eighth of the shortest, within 10 to 500 ms.
    /// A client is therefore closed at most that much late.
    pub fn tick(&self) -> Duration {
        let shortest = [
            self.header_timeout,
            self.body_timeout,
            self.write_timeout,
            self.idle_timeout,
            self.linger_timeout,
        ]
        .into_iter()
        .min()
        .unwrap_or_default();
        (shortest / 8).clamp(Duration::from_millis(10), Duration::from_millis(500))
    }
}

/// What becomes of a request for which there is no token (`limits.request_limits.mode`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RateMode {
    /// Requests are not counted.
    #[default]
    Disabled,
    /// It is counted, and served.
    Permissive,
    /// It is refused.
    Enforcing,
}

settings! {
    /// `limits.request_limits`, for all clients of the server together.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct RequestLimits {
        /// What becomes of a request beyond a rate.
        pub mode: RateMode
            => choice("limits.request_limits.mode", &[
                ("disabled", RateMode::Disabled),
                ("permissive", RateMode::Permissive),
                ("enforcing", RateMode::Enforcing),
            ]).or_default().reload(LIMITS),
        /// Reads in a second; `None` for as many as there may be.
        pub read_rate: Option<u32> => rate("limits.request_limits.read_rate").reload(LIMITS),
        /// Writes, likewise.
        pub write_rate: Option<u32> => rate("limits.request_limits.write_rate").reload(LIMITS),
    }
}
