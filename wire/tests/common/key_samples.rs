//! Sample frames of TTLs, counters, sequences and ranges.

use bytes::Bytes;
use wire::{
    Addition, ChangeOp, Command, Cursor, FrameKind, Index, KeyRange, KvChange, KvChanges, KvRange,
    KvRow, Query, QueryBody, ReadMode, ReplyBody, RowCounts, Select, Ttl, TxnArgs, TxnError,
    TxnErrorCode, TxnOp, TxnOps, TxnResult, TxnVerb, Wait, WatchFrom,
};

use super::{frame, reply, sample_row};

pub fn samples() -> Vec<(&'static str, Vec<u8>)> {
    let bare = |kind, payload| frame(kind, 7, payload, Bytes::new());
    let query = |body| Query {
        mode: ReadMode::Consistent,
        min_index: Index(0),
        wait: Wait::default(),
        body,
    };
    let mut samples = vec![("propose-txn-args", bare(FrameKind::Propose, transaction()))];
    for (name, body) in queries() {
        samples.push((name, bare(FrameKind::Query, query(body).encode())));
    }
    for (name, body) in replies() {
        samples.push((name, bare(FrameKind::Reply, reply(body).encode())));
    }
    samples
}

fn transaction() -> Bytes {
    let op = |verb, key: &'static str, args| TxnOp {
        args,
        ..TxnOp::new(verb, key.as_bytes())
    };
    let write = |verb, key, index, ttl| TxnOp {
        value: b"value",
        flags: 42,
        index,
        ..op(verb, key, TxnArgs::Ttl(ttl))
    };
    let bounded = Addition {
        delta: -3,
        min: 0,
        max: 100,
        ttl: Ttl::Ms(60_000),
    };
    let range = KeyRange {
        start: b"app/jobs/a",
        end: b"app/jobs/z",
        reverse: true,
        limit: 10,
    };
    let ops = [
        write(TxnVerb::SetTtl, "app/key", 0, Ttl::Ms(30_000)),
        write(TxnVerb::CasTtl, "app/key", 7, Ttl::Keep),
        op(TxnVerb::Expire, "app/key", TxnArgs::Ttl(Ttl::Ms(1000))),
        op(TxnVerb::Expire, "app/key", TxnArgs::Ttl(Ttl::None)),
        op(TxnVerb::Add, "app/count", TxnArgs::Add(Addition::new(1))),
        op(TxnVerb::Add, "app/quota", TxnArgs::Add(bounded)),
        write(TxnVerb::Append, "app/jobs/", 0, Ttl::Ms(5000)),
        op(TxnVerb::GetRange, "app/jobs/", TxnArgs::Range(range)),
    ];
    Command::Txn(TxnOps::new(&ops)).encode()
}

fn queries() -> [(&'static str, QueryBody); 5] {
    let range = |select, reverse, limit, separator: &'static str| {
        QueryBody::KvRange(Box::new(KvRange {
            prefix: "service/".into(),
            start: "service/db\0".into(),
            end: "service/web".into(),
            reverse,
            limit,
            select,
            separator: separator.into(),
        }))
    };
    let watch = |exact: bool| QueryBody::KvWatch {
        prefix: "service".into(),
        from: WatchFrom::Rows,
        exact,
        of_shard: !exact,
    };
    [
        ("query-range", range(Select::Rows, true, 10, "")),
        ("query-range-names", range(Select::Names, false, 20, "/")),
        ("query-range-count", range(Select::Count, false, 0, "")),
        ("query-watch-exact", watch(true)),
        ("query-watch-shard", watch(false)),
    ]
}

fn replies() -> [(&'static str, ReplyBody); 5] {
    let unlocked = |ttl_ms| KvRow {
        session: Bytes::new(),
        ttl_ms,
        ..sample_row()
    };
    let applied = TxnResult {
        rows: vec![unlocked(29_500), sample_row(), unlocked(1)],
        errors: Vec::new(),
        row_counts: RowCounts::from_iter([1, 0, 2]),
    };
    let error = |(op, code)| TxnError {
        op,
        what: format!("{code:?}"),
        code,
    };
    // The golden frame has the codes of release 0.10.
    let failed = TxnResult {
        errors: (0..).zip(TxnErrorCode::ALL).take(7).map(error).collect(),
        ..TxnResult::default()
    };
    let expiry = KvChanges {
        origin: 0x0191_f3ab_00ff_0000,
        next: Cursor::behind(Index(99)),
        caught_up: true,
        gone: false,
        changes: vec![KvChange {
            op: ChangeOp::Delete,
            at: Cursor {
                index: Index(99),
                position: 1,
            },
            row: unlocked(0),
            expired: true,
        }],
    };
    [
        ("reply-rows-ttl", ReplyBody::Rows(vec![unlocked(29_500)])),
        ("reply-count", ReplyBody::Count(250_000)),
        ("reply-txn-counts", ReplyBody::Txn(applied)),
        ("reply-txn-codes", ReplyBody::Txn(failed)),
        ("reply-changes-expired", ReplyBody::Changes(expiry)),
    ]
}
