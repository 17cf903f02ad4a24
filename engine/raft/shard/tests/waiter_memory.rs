//! Tests of the memory that a blocked query uses.
//!
//! The allocator counts the bytes, so that the figure does not depend on the machine. The query's
//! connection and its entry among the event loop's pending requests are not included.

use bytes::Bytes;
use curia_shard::{
    Ticket,
    blocking::{BlockingQueries, Waiter},
};
use curia_testkit::counting::{Counting, live_bytes};
use wire::{Index, Query, QueryBody, ReadMode, Wait};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const WAITERS: u64 = 100_000;
const WAITER_BYTES_MAX: isize = 1024;

fn park_all(name: &str, body: impl Fn(Bytes) -> QueryBody) {
    // A frame that a blocked query must not keep alive.
    let frame = Bytes::from(vec![b'k'; 4096]);
    let before = live_bytes();
    let mut blocking_queries = BlockingQueries::default();
    for number in 0..WAITERS {
        let key = match name {
            "one key" => frame.slice(..32),
            _ => Bytes::from(format!("service/instances/{number:014}")),
        };
        let waiter = Waiter {
            client: Default::default(),
            ticket: Ticket(number),
            query: Query {
                mode: ReadMode::Default,
                min_index: Index(0),
                wait: Wait {
                    index: Index(1),
                    ms: 300_000,
                },
                body: body(key),
            },
            deadline_ns: number,
        };
        blocking_queries.park(waiter).expect("it can be watched");
    }
    let each = (live_bytes() - before) / WAITERS as isize;
    println!("{name}: {each} bytes for each waiter");
    assert!(each <= WAITER_BYTES_MAX, "{name}: {each} bytes each");
    for number in 0..WAITERS {
        blocking_queries.take(Ticket(number)).expect("it waits");
    }
    let left = live_bytes() - before;
    assert!(left < 64 << 10, "{left} bytes left when all have gone");
}

/// One test, since the counter is the process's.
#[test]
fn a_hundred_thousand_waiters_cost_at_most_a_kibibyte_each() {
    park_all("one key", |key| QueryBody::KvGet { key });
    park_all("keys", |key| QueryBody::KvGet { key });
    park_all("prefixes", |prefix| QueryBody::KvList {
        prefix,
        start_after: Bytes::new(),
        limit: 0,
    });
}
