//! The tracked benchmarks and the data that they share.
//!
//! Each prepares its input and warms its buffers, measures one region, and asserts the results, so that
//! work that is left undone cannot pass for an improvement.

mod catalog;
mod cluster;
mod crossing;
mod frames;
mod kv;
mod log;
mod records;
pub mod tls;

use bytes::Bytes;
use wire::{Command, KvCommand, KvVerb, ReadMode, ShardId};

use crate::counters::Measured;

/// A name, and the function that runs the benchmark.
pub type Benchmark<T = Measured> = (&'static str, fn() -> T);

/// The benchmarks that run under callgrind.
pub const ALL: &[Benchmark] = &[
    ("catalog/health", catalog::health),
    ("catalog/health-filter", catalog::health_with_filter),
    ("catalog/services", catalog::services),
    ("crossing/calls", crossing::calls),
    ("frames/client", frames::client),
    ("frames/raft", frames::raft),
    ("log/append", log::append),
    ("log/recover", log::recover),
    ("log/replay", log::replay),
    ("read/get", || kv::get(ReadMode::Default)),
    ("read/get-consistent", || kv::get(ReadMode::Consistent)),
    ("read/list", kv::list),
    ("write/batch", || kv::put(BATCH, 2048)),
    ("write/batch-tls", || kv::put_with_tls(BATCH, 2048)),
    ("write/check", records::check_update),
    ("write/renewal", records::renewal),
    ("write/single", || kv::put(1, 256)),
];

/// The benchmarks of bytes written per byte of log, which are too long for callgrind.
pub const AMPLIFICATION: &[Benchmark<f64>] = &[
    ("steady/batch", || kv::amplification(BATCH, KEYS, 8 << 20)),
    // Padding makes this cycle longer than the free segments that a log keeps in any case.
    ("steady/single", || kv::amplification(1, BATCH, 3 << 20)),
];

const SHARD: ShardId = ShardId(0);
/// Requests or entries that arrive together.
const BATCH: u64 = 256;
/// Keys in a filled store, and entries in a filled log.
const KEYS: u64 = 4096;
const VALUE: [u8; 256] = [b'v'; 256];

/// A key of 64 bytes. Consecutive numbers are far apart in key order.
fn key(number: u64) -> Bytes {
    let scattered = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    format!("tracked/{scattered:016x}/{number:039}").into()
}

fn set(key: &[u8]) -> KvCommand<'_> {
    KvCommand {
        verb: KvVerb::Set,
        key,
        value: &VALUE,
        flags: 0,
        index: 0,
        session: b"",
    }
}

/// The encoded command that sets [`key`] of this number.
fn command(number: u64) -> Bytes {
    Command::Kv(set(&key(number))).encode()
}
