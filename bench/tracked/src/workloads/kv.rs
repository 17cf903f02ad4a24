//! Benchmarks of the write path and the read path, on three servers.

use bytes::Bytes;
use curia_fsm::command::ClassifiedCommand;
use curia_shard::{ReadBody, Reply, Request, SnapshotConfig};
use wire::{Index, Query, QueryBody, ReadMode, Wait};

use super::{
    BATCH, KEYS, VALUE,
    cluster::{Cluster, SERVERS},
    key,
};
use crate::counters::{Counter, Measured, measure};

/// A command as it reaches a shard. Its entry has decoded it, which `frames/client` counts.
fn command(number: u64) -> ClassifiedCommand {
    ClassifiedCommand::trusted(super::command(number))
}

fn write(cluster: &mut Cluster, commands: Vec<ClassifiedCommand>, batch: u64) {
    let mut requests = commands.into_iter().map(Request::Write);
    while requests.len() > 0 {
        cluster.ask(requests.by_ref().take(batch as usize), |reply| {
            assert!(matches!(reply, Reply::Written { ok: true, .. }));
        });
    }
}

/// A read that does not block.
pub fn read(mode: ReadMode, body: QueryBody) -> Request {
    Request::Read(Query {
        mode,
        min_index: Index(0),
        wait: Wait::default(),
        body,
    })
}

/// The result of a read.
pub fn body(reply: Reply) -> ReadBody {
    match reply {
        Reply::Read(answer) => answer.body,
        other => panic!("{other:?} does not answer a read"),
    }
}

fn filled() -> Cluster {
    let mut cluster = Cluster::start(SnapshotConfig::default());
    write(&mut cluster, (0..KEYS).map(command).collect(), BATCH);
    cluster
}

/// Commits `puts` writes, `batch` at a time. Every second one replaces a key; the others add one.
pub fn put(batch: u64, puts: u64) -> Measured {
    put_on(filled(), batch, puts)
}

/// The same with TLS between the servers.
pub fn put_with_tls(batch: u64, puts: u64) -> Measured {
    let mut cluster = filled();
    cluster.encrypt();
    put_on(cluster, batch, puts)
}

fn put_on(mut cluster: Cluster, batch: u64, puts: u64) -> Measured {
    // Followers apply a batch when the next arrives, so the one before the region must have the same size.
    write(&mut cluster, (0..batch).map(command).collect(), batch);
    let numbers = (0..puts).map(|number| number + number % 2 * KEYS);
    let mut commands = numbers.map(command).collect();
    measure(puts, || {
        write(&mut cluster, std::mem::take(&mut commands), batch);
    })
}

/// The bytes that a server writes to its disk for each byte of the commands in its log, in a steady state. `keys` are
/// overwritten `batch` at a time, with a Raft snapshot after each `cycle_bytes` of commands.
pub fn amplification(batch: u64, keys: u64, cycle_bytes: u64) -> f64 {
    /// Before the measurement, in which the log grows to its size; and in it.
    const CYCLES: usize = 3;
    const BATCH_INTERVAL_NS: u64 = 1_000_000;
    let mut cluster = Cluster::start(SnapshotConfig {
        threshold_bytes: cycle_bytes,
        threshold_entries: u64::MAX,
        ..SnapshotConfig::default()
    });
    let command_bytes = super::command(0).len() as u64;
    let mut numbers = (0..keys).cycle();
    let mut run_cycles = || {
        let end = cluster.snapshots() + CYCLES;
        let mut bytes = 0;
        while cluster.snapshots() < end {
            assert!(
                bytes < 2 * CYCLES as u64 * cycle_bytes,
                "a snapshot is overdue"
            );
            let commands = numbers.by_ref().take(batch as usize).map(command);
            write(&mut cluster, commands.collect(), batch);
            cluster.wait(BATCH_INTERVAL_NS);
            bytes += batch * command_bytes;
        }
        bytes
    };
    run_cycles();
    let mut logged_bytes = 0;
    let (_, counts) = measure(1, || logged_bytes = SERVERS as u64 * run_cycles());
    counts[Counter::DiskBytes as usize] as f64 / logged_bytes as f64
}

/// Reads every key from the leader, [`BATCH`] at a time.
pub fn get(mode: ReadMode) -> Measured {
    let mut cluster = filled();
    let get = |number| read(mode, QueryBody::KvGet { key: key(number) });
    let mut requests = (0..KEYS).map(get).collect::<Vec<_>>().into_iter();
    let mut get_batch = || {
        cluster.ask(requests.by_ref().take(BATCH as usize), |reply| {
            assert!(matches!(body(reply), ReadBody::Row(Some(_), _)));
        });
    };
    get_batch();
    measure(KEYS - BATCH, || (1..KEYS / BATCH).for_each(|_| get_batch()))
}

/// Lists all keys with their values. An operation is one row.
pub fn list() -> Measured {
    let mut cluster = filled();
    let mut rows = Vec::with_capacity(KEYS as usize);
    let measured = measure(KEYS, || {
        let all = QueryBody::KvList {
            prefix: Bytes::from_static(b"tracked/"),
            start_after: Bytes::new(),
            limit: 0,
        };
        cluster.ask([read(ReadMode::Default, all)].into_iter(), |reply| {
            if let ReadBody::List(mut list) = body(reply) {
                while list.next_rows(512, usize::MAX, &mut rows) {}
            }
        });
    });
    assert_eq!(rows.len() as u64, KEYS);
    assert!(rows.iter().all(|row| row.as_ref().value == VALUE));
    measured
}
