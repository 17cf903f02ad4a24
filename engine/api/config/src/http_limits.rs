//! The limits of the HTTP API, for one client and for all clients of an executor.
//!
//! Admission comes first: a request that is refused has cost only the parsing of its header. Limits are
//! per executor unless stated otherwise, because executors share nothing.

use std::time::Duration;

use crate::SESSION_TTL_MIN;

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

/// Bounds of one executor's HTTP service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpLimits {
    /// Open connections.
    pub connections_max: usize,
    /// Open connections of one client address on the whole server (Consul
    /// `limits.http_max_conns_per_client`); `usize::MAX` for as many as there may be.
    pub client_connections_max: usize,
    /// Requests in a second to the whole server (Consul `limits.request_limits`).
    pub requests: RequestLimits,
    /// Requests in flight, from the end of their header to the end of their answer.
    pub requests_max: usize,
    /// Blocking queries, likewise; they are not among the requests in flight.
    pub waiters_max: usize,
    /// Watches.
    pub watchers_max: usize,
    /// Archives that are made or restored, which are among none of these.
    pub archives_max: usize,
    /// Longest archive that is restored, packed and unpacked, bytes (`limits.snapshot_max_size`).
    pub archive_bytes_max: usize,
    /// Most memory that a restore may take, bytes; less where the machine has less.
    pub restore_memory_bytes_max: usize,
    /// Bytes of request bodies in flight.
    pub body_bytes_in_flight_max: usize,
    /// How long a blocking query waits that does not say, ms: from 1 to `limits::WAIT_MS_MAX` (Consul
    /// `default_query_time`).
    pub wait_ms_default: u32,
    /// Longest wait of a blocking query that says, ms; what is longer is taken for this. From 1 to
    /// `limits::WAIT_MS_MAX` (Consul `max_query_time`).
    pub wait_ms_max: u32,
    /// Shortest TTL of a session (Consul `session_ttl_min`).
    pub session_ttl_min: Duration,
    /// Longest value of a key, bytes (Consul `limits.kv_max_value_size`).
    pub value_bytes_max: usize,
    /// Longest body of a transaction, bytes (Consul `limits.txn_max_req_len`).
    pub txn_bytes_max: usize,
    /// Most operations in a transaction (`limits.txn_max_ops`).
    pub txn_ops_max: usize,
    /// From the first byte of a request to the end of its header.
    pub header_timeout: Duration,
    /// From the end of the header to the end of the body.
    pub body_timeout: Duration,
    /// Without a byte of an answer being taken by the client.
    pub write_timeout: Duration,
    /// Between two requests.
    pub idle_timeout: Duration,
    /// Without a change, until a watch is told so; at most `limits::WAIT_MS_MAX`.
    pub watch_progress: Duration,
    /// For a refused client to stop sending.
    pub linger_timeout: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        Self {
            connections_max: CONNECTIONS_MAX,
            client_connections_max: usize::MAX,
            requests: RequestLimits::default(),
            requests_max: REQUESTS_MAX,
            waiters_max: WAITERS_MAX,
            watchers_max: WATCHERS_MAX,
            archives_max: ARCHIVES_MAX,
            archive_bytes_max: ARCHIVE_BYTES_MAX,
            restore_memory_bytes_max: usize::MAX,
            body_bytes_in_flight_max: BODY_BYTES_IN_FLIGHT_MAX,
            wait_ms_default: wire::limits::WAIT_MS_DEFAULT,
            wait_ms_max: wire::limits::WAIT_MS_MAX,
            session_ttl_min: SESSION_TTL_MIN,
            value_bytes_max: wire::limits::VALUE_BYTES_MAX,
            txn_bytes_max: TXN_BODY_BYTES_MAX,
            txn_ops_max: TXN_OPS_DEFAULT,
            header_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(300),
            watch_progress: Duration::from_secs(10),
            linger_timeout: Duration::from_secs(2),
        }
    }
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

/// `limits.request_limits`, for all clients of the server together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestLimits {
    /// `mode`.
    pub mode: RateMode,
    /// `read_rate`: reads in a second; `None` for as many as there may be.
    pub read_rate: Option<u32>,
    /// `write_rate`, likewise.
    pub write_rate: Option<u32>,
}
