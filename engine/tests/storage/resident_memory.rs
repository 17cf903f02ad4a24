//! Tests of the memory that a process takes beyond its state, and of the advice for a full store.

use std::{fs, io::Write, net::TcpStream};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::json;

use crate::{
    cluster::{check, group::Group, server::Server, wait_for},
    links::client_agents::client,
};

/// Stores about `total_bytes` in values of `bytes`: one in twelve under `kept/`, the others under `gone/`.
/// Returns the text of a 507.
fn write_generation(server: &Server, bytes: usize, total_bytes: usize) -> Result<(), String> {
    let value = BASE64_STANDARD.encode(vec![b'v'; bytes]);
    for batch in 0..total_bytes / bytes / 12 {
        let set = |number| {
            let folder = if number == 0 { "kept" } else { "gone" };
            let key = format!("{folder}/{bytes}/{batch}/{number}");
            // Unoptimised, serde would take seconds to escape the values.
            format!(r#"{{"KV":{{"Verb":"set","Key":"{key}","Value":"{value}"}}}}"#)
        };
        let operations = Vec::from_iter((0..12).map(set)).join(",");
        let answer = server.put_any("/v1/txn", format!("[{operations}]"));
        if answer.status == 507 {
            return Err(answer.text());
        }
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    Ok(())
}

fn resident_mib(server: &Server) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let (_, figure) = status.split_once("RssAnon:").unwrap();
    let kib = figure.split_whitespace().next().unwrap();
    kib.parse::<u64>().unwrap() >> 10
}

fn wait_for_advice(server: &Server, advice: &str) {
    wait_for(advice, || {
        let status = server.get_any("/v1/operator/status").text();
        let holds = status.contains("memory-") && status.contains(advice);
        check(holds, || status.clone())
    });
}

/// A server that has stayed within its limit through generations of ever longer values, and now refuses new data.
fn fragmented_server() -> Group {
    let group = Group::formed(1, &["-set=limits.memory_mb=160"]);
    let sizes = [3900, 4900, 5900, 6900, 7900, 9900, 11_900, 13_900, 15_900];
    let refusal = sizes.into_iter().find_map(|bytes| {
        let written = write_generation(&group[0], bytes, 22 << 20);
        let resident = resident_mib(&group[0]);
        assert!(resident <= 160, "{resident} MiB with values of {bytes}");
        if written.is_ok() {
            group[0].delete_true("/v1/kv/gone/?recurse");
        }
        written.err()
    });
    let refusal = refusal.expect("a refusal");
    assert!(refusal.contains("restart the servers"), "{refusal}");
    group
}

#[test]
fn a_fragmented_server_takes_data_again_once_its_pages_are_empty() {
    let group = fragmented_server();
    group[0].delete_true("/v1/kv/?recurse");
    wait_for("the end of the fragmentation", || {
        let bytes = group[0].metric("curia.memory.fragmented_resident_bytes");
        check(bytes == 0.0, || bytes.to_string())
    });
    assert_eq!(write_generation(&group[0], 20_000, 22 << 20), Ok(()));
}

#[test]
fn churn_is_refused_within_the_limit_until_a_restart() {
    let mut group = fragmented_server();
    wait_for_advice(&group[0], "rolling restart");
    group[0].put_ok("/v1/session/create", "");

    group[0].stop();
    group[0].start();
    group[0].put_until_true("/v1/kv/restarted", "");
    assert_eq!(write_generation(&group[0], 20_000, 4 << 20), Ok(()));
}

#[test]
fn generations_that_leave_whole_are_never_refused_and_make_a_snapshot_due() {
    let group = Group::formed(1, &["-set=limits.memory_mb=160"]);
    for bytes in [7900, 11_900, 15_900, 23_900] {
        assert_eq!(write_generation(&group[0], bytes, 22 << 20), Ok(()));
        let before = group[0].snapshots();
        group[0].delete_true("/v1/kv/?recurse");
        wait_for("a snapshot of the empty store", || {
            let names = group[0].snapshots();
            check(names != before, || format!("{names:?}"))
        });
    }
}

#[test]
fn an_idle_client_agent_returns_the_memory_of_a_burst() {
    const BODY_BYTES: usize = 500_000;
    let group = Group::formed(1, &[]);
    let agent = client(&group, 4, "client", 0, &[]);
    agent.put_until_true("/v1/kv/key", "");
    let idle_mib = resident_mib(&agent);
    let begin_upload = |_| {
        let mut stream = TcpStream::connect(agent.http_address()).unwrap();
        let head = format!("PUT /v1/kv/key HTTP/1.1\r\nHost: a\r\nContent-Length: {BODY_BYTES}");
        write!(stream, "{head}\r\n\r\n{}", "v".repeat(BODY_BYTES - 1)).unwrap();
        stream
    };
    let uploads = Vec::from_iter((0..60).map(begin_upload));
    let wait_for_growth = |range: std::ops::Range<u64>| {
        wait_for("the resident memory", || {
            let grown = resident_mib(&agent).saturating_sub(idle_mib);
            check(range.contains(&grown), || format!("{grown} MiB more"))
        })
    };
    wait_for_growth(20..u64::MAX);
    drop(uploads);
    wait_for_growth(0..12);
}

#[test]
fn the_status_says_when_sessions_fill_the_store() {
    let group = Group::formed(1, &["-set=limits.memory_mb=16"]);
    let session = json!({"Name": "n".repeat(8000)}).to_string();
    group[0].put_until_ok("/v1/session/create", &session);
    let is_refused = |_| group[0].put_any("/v1/session/create", &session).status == 507;
    assert!((0..1000).any(is_refused));
    wait_for_advice(&group[0], "curia session destroy");
}
