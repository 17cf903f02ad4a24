//! Tests of the decoders against the JSON files in `golden/`, which the Go client's tests read too.
//!
//! `schema/README.md` describes these files. `WIRE_GOLDEN=write` writes the fields of a new sample.

mod common;

use std::{env, fs, path::PathBuf};

use bytes::Bytes;
use common::{feed, read_content, samples};
use raft::eraftpb::Snapshot;
use serde_json::{Value, json};
use wire::{
    Bootstrap, BootstrapAnswer, ClusterStatus, Command, Credit, Cursor, EntriesChunk, EntriesFetch,
    Frame, FrameDecoder, FrameKind, Hello, KvChanges, KvRow, Member, Placement, Query, QueryBody,
    RaftEnvelope, Reply, ReplyBody, SnapshotChunk, SnapshotFetch, Ttl, TxnArgs, TxnOp, TxnVerb,
    WatchFrom, WireError, decode_raft_frame,
};

fn path(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("golden/{file}"))
}

fn read_json(file: &str) -> Value {
    let text = fs::read(path(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
    serde_json::from_slice(&text).unwrap()
}

fn read_list(file: &str) -> Vec<Value> {
    let list: Vec<Value> = serde_json::from_value(read_json(file)).unwrap();
    assert!(!list.is_empty(), "{file} is empty");
    list
}

#[test]
fn frames_have_their_recorded_fields() {
    for (name, _) in samples() {
        let golden = fs::read(path(&format!("{name}.frame"))).unwrap();
        let (frames, _) = feed(&mut FrameDecoder::default(), &golden);
        let mut fields = frame(&frames[0]).unwrap();
        remove_defaults(&mut fields);
        let file = format!("{name}.json");
        if env::var_os("WIRE_GOLDEN").is_some_and(|how| how == "write") {
            fs::write(path(&file), format!("{fields:#}\n")).unwrap();
        }
        assert_eq!(fields, read_json(&file), "{name}");
    }
}

#[test]
fn keys_have_their_recorded_shards() {
    for (file, depths) in [
        ("shards.json", wire::Depths::NONE),
        ("shards-depths.json", common::sample_depths()),
    ] {
        let placement = |shards| Placement::with_depths(shards, depths.clone());
        for case in read_list(file) {
            let key = case["key"].as_str().unwrap();
            let shard = |shards| placement(shards).shard_of(key.as_bytes()).0;
            let found = json!({
                "key": key, "of_4": shard(4), "of_7": shard(7), "of_64": shard(64),
                "spans": placement(4).spans_shards(key.as_bytes()),
            });
            assert_eq!(found, case);
        }
    }
}

#[test]
fn recorded_damage_is_an_error() {
    for case in read_list("damaged.json") {
        let hex = case["hex"].as_str().unwrap();
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let damaged: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        let (frames, error) = feed(&mut FrameDecoder::default(), &damaged);
        let is_refused = error.is_some() || read_content(&frames[0]).is_err();
        assert!(is_refused, "{}", case["damage"]);
    }
}

fn remove_defaults(value: &mut Value) {
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(remove_defaults),
        Value::Object(fields) => {
            let defaults = json!([null, false, 0, "", [], {}]);
            fields.values_mut().for_each(remove_defaults);
            fields.retain(|_, field| !defaults.as_array().unwrap().contains(field));
        }
        _ => {}
    }
}

fn bytes(bytes: &[u8]) -> Value {
    if bytes.iter().all(|byte| (b' '..=b'~').contains(byte)) {
        return json!(String::from_utf8_lossy(bytes));
    }
    let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    json!({ "hex": digits.concat() })
}

fn list<T>(elements: impl IntoIterator<Item = T>, fields: impl FnMut(T) -> Value) -> Value {
    elements.into_iter().map(fields).collect()
}

fn frame(frame: &Frame) -> Result<Value, WireError> {
    let payload = match frame.kind {
        FrameKind::Hello => hello(&Hello::decode(&frame.payload)?),
        FrameKind::Propose => command(&frame.payload),
        FrameKind::Query => query(&Query::decode(&frame.payload)?),
        FrameKind::Reply => reply(&Reply::decode(&frame.payload)?),
        _ => peer_payload(frame)?,
    };
    Ok(json!({
        "kind": frame.kind as u8, "shard": frame.shard.0, "request": frame.request.0, "flags": frame.flags,
        "payload": payload, "blob": bytes(&frame.blob),
    }))
}

fn hello(hello: &Hello) -> Value {
    json!({
        "protocol": hello.protocol, "role": hello.role as u8, "node_id": bytes(&hello.node_id.0),
        "raft_id": hello.raft_id.0, "name": hello.name, "address": hello.address, "datacenter": hello.datacenter,
        "cluster_id": bytes(&hello.cluster_id.0), "lane": hello.lane, "lanes": hello.lanes, "shards": hello.shards,
        "expect": hello.expect, "has_state": hello.has_state, "leader": hello.leader,
        "members": list(&hello.members, member), "http_address": hello.http_address, "token": hello.token.expose(),
        "affiliation": hello.affiliation.as_ref().map(|affiliation| affiliation.encode()).unwrap_or_default(),
        "depths": list(hello.depths.iter(), |depth| json!({"prefix": depth.prefix(), "segments": depth.segments()})),
    })
}

fn member(member: &Member) -> Value {
    json!({
        "raft_id": member.raft_id.0, "node_id": bytes(&member.node_id.0), "name": member.name,
        "address": member.address, "voter": member.voter, "leader": member.leader,
    })
}

fn command(encoded: &Bytes) -> Value {
    let version = wire::limits::COMMAND_VERSION;
    let (body_type, body) = match Command::decode(encoded).unwrap() {
        Command::Kv(kv) => {
            let op = TxnOp {
                verb: TxnVerb::Kv(kv.verb),
                key: kv.key,
                value: kv.value,
                flags: kv.flags,
                index: kv.index,
                session: kv.session,
                args: TxnArgs::None,
            };
            ("KvCommand", operation(op))
        }
        Command::DigestCheck { index, digest } => {
            ("DigestCheck", json!({ "index": index.0, "digest": digest }))
        }
        Command::Txn(ops) => ("TxnCommand", json!({ "ops": list(ops.iter(), operation) })),
        Command::Record(record) => (
            "RecordCommand",
            json!({ "kind": record.kind as u8, "body": bytes(record.body) }),
        ),
        Command::Ignorable => return json!({ "version": version, "ignore_unknown": true }),
    };
    json!({ "version": version, "body_type": body_type, "body": body })
}

fn operation(op: TxnOp<'_>) -> Value {
    json!({
        "verb": op.verb.number(), "key": bytes(op.key), "value": bytes(op.value), "flags": op.flags,
        "index": op.index, "session": bytes(op.session), "args": arguments(op.args),
    })
}

/// The bounds of an addition are decimal strings, because 0 is not their default.
fn arguments(args: TxnArgs<'_>) -> Value {
    let addition = args.addition();
    let range = args.range();
    let bound = |bound: i64, default| (bound != default).then(|| bound.to_string());
    let ttl_ms = match args.ttl() {
        Ttl::Ms(ms) => ms,
        Ttl::None | Ttl::Keep => 0,
    };
    json!({
        "ttl_ms": ttl_ms, "keep_ttl": args.ttl() == Ttl::Keep, "delta": addition.delta,
        "min": bound(addition.min, i64::MIN), "max": bound(addition.max, i64::MAX), "start": bytes(range.start),
        "end": bytes(range.end), "reverse": range.reverse, "limit": range.limit,
    })
}

fn query(query: &Query) -> Value {
    let (body_type, body) = match &query.body {
        QueryBody::KvGet { key } => ("KvGet", json!({ "key": bytes(key) })),
        QueryBody::KvList {
            prefix,
            start_after,
            limit,
        } => (
            "KvList",
            json!({ "prefix": bytes(prefix), "start_after": bytes(start_after), "limit": limit }),
        ),
        QueryBody::KvKeys {
            prefix,
            separator,
            start_after,
            limit,
        } => (
            "KvKeys",
            json!({
                "prefix": bytes(prefix), "separator": bytes(separator), "start_after": bytes(start_after),
                "limit": limit,
            }),
        ),
        QueryBody::Status => ("Status", json!({})),
        QueryBody::Txn(encoded) => ("TxnRead", json!({ "command": command(encoded) })),
        QueryBody::Record(question) => ("RecordRead", json!({ "question": bytes(question) })),
        QueryBody::KvWatch {
            prefix,
            from,
            exact,
            of_shard,
        } => {
            let (from, cursor) = match *from {
                WatchFrom::Now => (0, Cursor::default()),
                WatchFrom::Rows => (1, Cursor::default()),
                WatchFrom::Cursor(cursor) => (2, cursor),
            };
            let body = json!({
                "prefix": bytes(prefix), "from": from, "index": cursor.index.0, "position": cursor.position,
                "exact": exact, "of_shard": of_shard,
            });
            ("KvWatch", body)
        }
        QueryBody::KvRange(range) => (
            "KvRange",
            json!({
                "prefix": bytes(&range.prefix), "start": bytes(&range.start), "end": bytes(&range.end),
                "reverse": range.reverse, "limit": range.limit, "select": range.select as u8,
                "separator": bytes(&range.separator),
            }),
        ),
    };
    json!({
        "mode": query.mode as u8, "min_index": query.min_index.0, "body_type": body_type, "body": body,
        "wait_index": query.wait.index.0, "wait_ms": query.wait.ms,
    })
}

fn reply(reply: &Reply) -> Value {
    let (body_type, body) = match &reply.body {
        ReplyBody::Written { ok, index, .. } => ("Written", json!({ "ok": ok, "index": index.0 })),
        ReplyBody::Rows(rows) => ("Rows", json!({ "rows": list(rows, row) })),
        ReplyBody::Keys(keys) => {
            let keys = list(keys, |key| json!({ "key": bytes(key) }));
            ("Keys", json!({ "keys": keys }))
        }
        ReplyBody::Failed(failure) => (
            "Failed",
            json!({
                "kind": failure.kind as u8, "message": failure.message, "leader": failure.leader,
                "retry_after_ms": failure.retry_after_ms,
            }),
        ),
        ReplyBody::Status(status) => ("ClusterStatus", cluster_status(status)),
        ReplyBody::Txn(result) => {
            let rows = list(&result.rows, row);
            let errors = list(
                &result.errors,
                |e| json!({ "op": e.op, "what": e.what, "code": e.code as u8 }),
            );
            let counts = Vec::from_iter(result.row_counts.iter());
            (
                "TxnResult",
                json!({ "rows": rows, "errors": errors, "row_counts": counts }),
            )
        }
        ReplyBody::Document(text) => ("Document", json!({ "json": bytes(text) })),
        ReplyBody::Changes(changes) => ("KvChanges", kv_changes(changes)),
        ReplyBody::Count(count) => ("Count", json!({ "count": count })),
    };
    json!({
        "index": reply.index.0, "known_leader": reply.known_leader, "last_contact_ms": reply.last_contact_ms,
        "more": reply.more, "body_type": body_type, "body": body, "filtered": reply.filtered,
        "nothing_readable": reply.nothing_readable,
    })
}

fn row(row: &KvRow) -> Value {
    json!({
        "key": bytes(&row.key), "value": bytes(&row.value), "flags": row.flags, "create_index": row.create_index.0,
        "modify_index": row.modify_index.0, "lock_index": row.lock_index, "session": bytes(&row.session),
        "ttl_ms": row.ttl_ms,
    })
}

fn cluster_status(status: &ClusterStatus) -> Value {
    let peers = list(
        &status.peers,
        |peer| json!({ "raft_id": peer.raft_id.0, "silent_ms": peer.silent_ms, "last_index": peer.last_index.0 }),
    );
    json!({
        "leader": status.leader, "term": status.term.0, "commit": status.commit.0, "applied": status.applied.0,
        "members": list(&status.members, member), "last_index": status.last.0.0, "last_term": status.last.1.0,
        "image_index": status.image.0.0, "image_term": status.image.1.0, "peers": peers,
    })
}

fn kv_changes(changes: &KvChanges) -> Value {
    let each = list(&changes.changes, |change| {
        json!({
            "op": change.op as u8, "index": change.at.index.0, "position": change.at.position,
            "row": row(&change.row), "expired": change.expired,
        })
    });
    json!({
        "origin": changes.origin, "index": changes.next.index.0, "position": changes.next.position,
        "caught_up": changes.caught_up, "gone": changes.gone, "changes": each,
    })
}

/// The payload of a frame between servers; null if the frame has none.
fn peer_payload(frame: &Frame) -> Result<Value, WireError> {
    let payload = &frame.payload;
    Ok(match frame.kind {
        FrameKind::Raft => {
            let mut offset = 0;
            let messages = decode_raft_frame(payload, &frame.blob)?;
            json!({ "messages": list(&messages, |message| raft_message(message, &mut offset)) })
        }
        FrameKind::BootstrapPropose | FrameKind::BootstrapCommit => {
            let bootstrap = Bootstrap::decode(payload)?;
            json!({
                "cluster_id": bytes(&bootstrap.cluster_id.0), "shards": bootstrap.shards,
                "members": list(&bootstrap.members, member),
            })
        }
        FrameKind::BootstrapAnswer => {
            let answer = BootstrapAnswer::decode(payload)?;
            json!({ "accepted": answer.accepted, "reason": answer.reason })
        }
        FrameKind::ImageFetch => {
            let fetch = SnapshotFetch::decode(payload)?;
            json!({ "index": fetch.index.0, "term": fetch.term.0, "offset": fetch.offset, "length": fetch.length })
        }
        FrameKind::ImageChunk => {
            let chunk = SnapshotChunk::decode(payload)?;
            json!({
                "index": chunk.index.0, "term": chunk.term.0, "offset": chunk.offset, "total": chunk.total,
                "crc": chunk.crc, "missing": chunk.missing,
            })
        }
        FrameKind::EntriesFetch => {
            let fetch = EntriesFetch::decode(payload)?;
            json!({
                "first": fetch.first.0, "last": fetch.last.0, "next_index": fetch.next_index.0,
                "next_term": fetch.next_term.0, "round": fetch.round, "image": fetch.image, "commit": fetch.commit.0,
                "leaderless": fetch.leaderless,
            })
        }
        FrameKind::EntriesChunk => entries_chunk(&EntriesChunk::decode(payload, &frame.blob)?),
        FrameKind::Credit => json!({ "pieces": Credit::decode(payload)?.pieces }),
        _ => Value::Null,
    })
}

/// The fields of an entry whose data is at `offset` in the blob. Advances `offset`.
fn entry_header(index: u64, term: u64, kind: u32, data: &[u8], offset: &mut usize) -> Value {
    let fields = json!({
        "index": index, "term": term, "offset": *offset, "length": data.len(), "kind": kind,
        "crc": crc32c::crc32c(data),
    });
    *offset += data.len();
    fields
}

fn entries_chunk(chunk: &EntriesChunk) -> Value {
    let mut offset = 0;
    let entries = list(&chunk.entries, |e| {
        entry_header(e.index.0, e.term.0, e.kind, &e.data, &mut offset)
    });
    json!({
        "term": chunk.term.0, "commit": chunk.commit.0, "last_index": chunk.last_index.0, "leader": chunk.leader,
        "refused": chunk.refused, "reason": chunk.reason, "entries": entries, "image_index": chunk.image_index.0,
        "image_term": chunk.image_term.0, "other_history": chunk.other_history, "round": chunk.round,
        "in_doubt": chunk.in_doubt, "last_term": chunk.last_term.0,
    })
}

fn raft_message(envelope: &RaftEnvelope, offset: &mut usize) -> Value {
    let message = &envelope.message;
    let entries = list(message.entries.iter(), |e| {
        entry_header(e.index, e.term, e.get_entry_type() as u32, &e.data, offset)
    });
    json!({
        "kind": message.get_msg_type() as u8, "to": message.to, "from": message.from, "term": message.term,
        "log_term": message.log_term, "index": message.index, "commit": message.commit,
        "commit_term": message.commit_term, "request_snapshot": message.request_snapshot, "reject": message.reject,
        "reject_hint": message.reject_hint, "priority": message.priority, "context": bytes(&message.context),
        "entries": entries, "snapshot": snapshot(message.get_snapshot()), "sent_at": envelope.sent_at,
        "echo": envelope.echo,
    })
}

fn snapshot(snapshot: &Snapshot) -> Value {
    let metadata = snapshot.get_metadata();
    let conf = metadata.get_conf_state();
    json!({
        "index": metadata.index, "term": metadata.term, "voters": conf.voters, "learners": conf.learners,
        "voters_outgoing": conf.voters_outgoing, "learners_next": conf.learners_next, "auto_leave": conf.auto_leave,
        "image": bytes(&snapshot.data),
    })
}
