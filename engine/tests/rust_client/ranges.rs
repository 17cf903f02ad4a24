//! Tests of the client's TTLs, counters, sequences, ranges and scans.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use curia_client::{Client, Config, Error, Event, KvRow, Range, Scan, Txn, TxnErrorCode, Watch};
use serde_json::json;
use wire::{Command, Frame, FrameDecoder, FrameKind, Hello, TxnVerb, limits};

use super::{connect, connect_with, next, run, soon, through};
use crate::{
    cluster::{
        PATIENCE,
        acl::{self, ROOT},
        group::Group,
    },
    links::client_agents::client,
};

const HOUR: Duration = Duration::from_secs(3600);

fn keys(rows: &[KvRow]) -> String {
    Vec::from_iter(rows.iter().map(|row| row.key.escape_ascii().to_string())).join(" ")
}

async fn rest(scan: &mut Scan) -> Vec<KvRow> {
    let mut rows = Vec::new();
    while let Some(row) = soon(scan.next()).await {
        rows.push(row.unwrap());
    }
    rows
}

#[test]
fn every_call_works_across_shards_and_through_a_client_agent() {
    let group = Group::formed(1, &["-shards=4", "-executors=2"]);
    let agent = client(&group, 4, "a", 0, &[]);
    run(async {
        for client in [connect(&group).await, connect_with(through(&agent)).await] {
            ttls(&client).await;
            counters_and_sequences(&client).await;
            mistakes(&client).await;
            client.delete_all().await.unwrap();
            ranges(&client).await;
            long_scan(&client).await;
        }
    });
}

async fn ttls(client: &Client) {
    let ttl = async || client.get("t/k").await.unwrap().unwrap().ttl();
    assert_eq!(client.expire("t/k", HOUR).await, Ok(false));
    let written = client.put_with_ttl("t/k", "1", HOUR).await.unwrap();
    assert!(ttl().await > Some(HOUR / 2));
    assert_eq!(client.expire("t/k", 4 * HOUR).await, Ok(true));

    let swap = Txn::new().cas("t/k", "2", written.index).keep_ttl();
    client.commit(swap.clone()).await.unwrap();
    let stale = client.commit(swap).await.unwrap_err();
    assert_eq!(stale.code(), Some(TxnErrorCode::Conflict));
    client.add("t/k", 1).await.unwrap();
    assert!(ttl().await > Some(2 * HOUR));
    let scanned = rest(&mut client.scan(Range::prefix("t/"))).await;
    assert!(scanned[0].ttl() > Some(2 * HOUR));

    assert_eq!(client.remove_ttl("t/k").await, Ok(true));
    assert_eq!(ttl().await, None);
    let second = Duration::from_secs(1);
    assert_eq!(client.expire("t/k", second).await, Ok(true));
    let expiry = async {
        while client.get("t/k").await.unwrap().is_some() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    soon(expiry).await;
}

async fn counters_and_sequences(client: &Client) {
    let added = client.add("q/count", 2).await.unwrap();
    let row = client.get("q/count").await.unwrap().unwrap();
    assert_eq!((added.value, added.index), (2, row.modify_index));
    let first = client.append("q/jobs/", "a").await.unwrap();
    assert!(first.index > added.index);
    for (failed, code) in [
        (
            client.add_within("q/count", -3, 0..=9).await,
            TxnErrorCode::OutOfBounds,
        ),
        (
            client.add("q/count", i64::MAX).await,
            TxnErrorCode::OutOfBounds,
        ),
        (client.add(&first.key, 1).await, TxnErrorCode::NotANumber),
    ] {
        assert_eq!(failed.unwrap_err().code(), Some(code));
    }

    let txn = Txn::new()
        .delete("q/other")
        .append("q/jobs/", "b")
        .with_ttl(HOUR)
        .range(Range::prefix("q/jobs/").reverse().limit(5))
        .add("q/count", -7);
    let committed = client.commit(txn).await.unwrap();
    let counts = [0, 1, 2, 3, 4].map(|op| committed.rows_of(op).map(<[_]>::len));
    assert_eq!(counts, [Some(0), Some(1), Some(2), Some(1), None]);
    let jobs = committed.rows_of(2).unwrap();
    assert_eq!(jobs[0].key, committed.row(1).unwrap().key);
    assert_eq!(jobs[0].modify_index, committed.index);
    assert!(jobs[0].ttl().is_some());
    assert_eq!(jobs[1].key, first.key);
    assert_eq!(committed.number(3), Some(-5));
}

async fn mistakes(client: &Client) {
    let long = vec![b'k'; limits::BOUND_BYTES_MAX + 1];
    for (txn, remedy) in [
        (Txn::new().put("k", "").with_ttl(Duration::ZERO), "1 s to"),
        (Txn::new().delete("k").with_ttl(HOUR), "must follow"),
        (Txn::new().append("k/", "").keep_ttl(), "must follow"),
        (Txn::new().put("k", "").within(0..=1), "must follow"),
        (Txn::new().range(Range::prefix("k/").end(long)), "the limit"),
    ] {
        let error = client.commit(txn).await.unwrap_err();
        assert!(
            matches!(&error, Error::Invalid(why) if why.contains(remedy)),
            "{error}"
        );
    }
}

async fn ranges(client: &Client) {
    for key in ["a/1", "a/2", "config/1", "service/1", "z/1"] {
        client.put(key, "").await.unwrap();
    }
    let all = || Range::prefix("");
    // The last number is that of the places in the scan's cursor.
    for (range, expected, places) in [
        (all(), "a/1 a/2 config/1 service/1 z/1", Some(4)),
        (Range::prefix("a/"), "a/1 a/2", Some(1)),
        (
            all().start("a/2").end("z/1"),
            "a/2 config/1 service/1",
            None,
        ),
        (all().after("service/1").reverse(), "config/1 a/2 a/1", None),
        (Range::prefix("a/").after("a/2"), "", None),
    ] {
        let mut paged = Vec::new();
        let mut next = Some(range.clone().limit(2));
        while let Some(range) = next {
            let page = client.page(range).await.unwrap();
            assert!(page.rows.len() <= 2);
            paged.extend(page.rows);
            next = page.next;
        }
        assert_eq!(keys(&paged), expected);
        assert_eq!(client.count(range.clone()).await, Ok(paged.len() as u64));
        let mut scan = client.scan(range);
        assert_eq!(rest(&mut scan).await, paged);
        assert_eq!(scan.cursor().map(|cursor| cursor.0.len()), places);
    }
}

/// The rows exceed what the sockets hold, so the server reads most of them after the deletion.
async fn long_scan(client: &Client) {
    const ROWS: usize = 60;
    for row in 0..ROWS {
        let put = client.put(format!("long/{row:02}"), vec![0; 400_000]);
        put.await.unwrap();
    }
    let mut scan = client.scan(Range::prefix("long/"));
    soon(scan.next()).await.unwrap().unwrap();
    let deleted = client.delete_tree("long/").await.unwrap().index;
    assert_eq!(scan.cursor(), None);
    assert_eq!(rest(&mut scan).await.len(), ROWS - 1);
    let cursor = scan.cursor().unwrap().clone();
    let mut updates = client.watch_with(Watch::prefix("long/").after(cursor));
    let expected = Event::DeleteTree {
        prefix: "long/".into(),
        index: deleted,
    };
    assert_eq!(next(&mut updates).await.event, Some(expected));
}

#[test]
fn a_scan_needs_no_history() {
    let group = Group::formed(1, &["-set=limits.watch_history_bytes=0"]);
    run(async {
        let client = connect(&group).await;
        client.put("app/1", "").await.unwrap();
        let mut scan = client.scan(Range::prefix("app/"));
        assert_eq!(keys(&rest(&mut scan).await), "app/1");
        assert_eq!(scan.cursor(), None);
    });
}

#[test]
fn a_range_has_only_what_the_token_may_read() {
    let group = acl::guarded(1, json!({}));
    let rules = r#"key_prefix "app/" { policy = "write" } key "app/2" { policy = "deny" }"#;
    let token = acl::bearer(&group[0], "app", rules);
    run(async {
        let client = connect(&group).await;
        for key in ["app/1", "app/2", "app/3"] {
            client.with_token(ROOT).put(key, "").await.unwrap();
        }
        let client = client.with_token(&*token);
        let range = Range::prefix("app/");
        let page = client.page(range.clone().limit(2)).await.unwrap();
        assert_eq!(keys(&page.rows), "app/1 app/3");
        assert_eq!(client.count(range.clone()).await, Ok(2));
        assert_eq!(rest(&mut client.scan(range.clone())).await, page.rows);
        let txn = Txn::new().range(range).add("app/count", 1);
        let committed = client.commit(txn).await.unwrap();
        assert_eq!(committed.rows_of(0), Some(&page.rows[..]));
        assert_eq!(committed.number(1), Some(1));
    });
}

/// Plays an agent until a transaction arrives, and returns its first verb without an answer.
fn take_a_write(mut socket: TcpStream) -> Option<TxnVerb> {
    let mut lines = BufReader::new(&socket).lines().map_while(Result::ok);
    lines.find(String::is_empty);
    let upgrade =
        "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: curia-native\r\n\r\n";
    socket.write_all(upgrade.as_bytes()).ok()?;
    let mut decoder = FrameDecoder::default();
    loop {
        let Some(frame) = decoder.next_frame().unwrap() else {
            let bytes = socket
                .read(decoder.space())
                .ok()
                .filter(|bytes| *bytes > 0)?;
            decoder.received(bytes);
            continue;
        };
        if frame.kind == FrameKind::Hello {
            let hello = Hello {
                protocol: limits::PROTOCOL_VERSION,
                shards: 1,
                ..Hello::default()
            };
            let answer = Frame {
                payload: hello.encode(),
                blob: Bytes::new(),
                ..frame
            };
            let mut bytes = BytesMut::new();
            answer.encode(&mut bytes);
            socket.write_all(&bytes).ok()?;
        } else if let Ok(Command::Txn(ops)) = Command::decode(&frame.payload) {
            return ops.iter().next().map(|op| op.verb);
        }
    }
}

#[test]
fn an_addition_and_an_append_are_not_repeated_after_an_unknown_outcome() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut config = Config::agent(&listener.local_addr().unwrap().to_string()).unwrap();
    config.timeout = PATIENCE;
    let (sender, verbs) = mpsc::channel();
    thread::spawn(move || {
        let mut writes = listener.incoming().flatten().filter_map(take_a_write);
        writes.try_for_each(|verb| sender.send(verb))
    });
    run(async {
        let client = Client::connect(config).await.unwrap();
        for result in [
            client.add("k", 1).await.map(drop),
            client.append("q/", "").await.map(drop),
            client.expire("k", HOUR).await.map(drop),
        ] {
            assert!(
                matches!(result, Err(Error::OutcomeUnknown(_))),
                "{result:?}"
            );
        }
    });
    let expected = [TxnVerb::Add, TxnVerb::Append, TxnVerb::Expire];
    assert_eq!(Vec::from_iter(verbs.iter().take(3)), expected);
}
