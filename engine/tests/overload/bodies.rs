//! Tests that a request costs memory and time in proportion to its size.

use std::{env, fs, io::Write};

use bytes::BytesMut;
use curia_harness::http::Http;
use serde_json::{Value, json};
use wire::{Command, FrameKind, RecordCommand, RecordKind, Reply, ReplyBody, Role};

use crate::cluster::{
    PATIENCE,
    acl::{ROOT, bearer, get, guarded, guarded_with, put, token, with},
    frames::{Raw, frame},
    group::Group,
    server::Server,
};

const LIMIT_MIB: u64 = 128;
/// Processor time that only quadratic work takes, even without optimization.
const REQUEST_MS_MAX: u64 = 5000;
const BODY_BYTES_MAX: usize = 512 * 1024;
/// Just below the most objects and lists that a body may have.
const CONTAINERS: usize = 24_500;

/// Bodies in which `@` is a field that the route builds. Every route also gets `@` alone and in an unknown field.
const FIELDS: [(&str, &str); 16] = [
    ("/v1/txn", r#"[{"KV":{"VERB":"set","Key":"k","Value":@}}]"#),
    ("/v1/txn", r#"[{"Service":{"Service":{"Proxy":{"X":@}}}}]"#),
    ("/v1/session/create", r#"{"Node":"n","ServiceChecks":@}"#),
    ("/v1/catalog/register", r#"{"Node":"n","Checks":@}"#),
    ("/v1/catalog/register", r#"{"Service":{"Connect":{"X":@}}}"#),
    ("/v1/agent/service/register", r#"{"Name":"a","Checks":@}"#),
    ("/v1/agent/service/register", r#"{"Ports":@}"#),
    ("/v1/agent/service/register", r#"{"TaggedAddresses":@}"#),
    ("/v1/agent/service/register", r#"{"Proxy":{"Upstreams":@}}"#),
    ("/v1/acl/token", r#"{"ServiceIdentities":@}"#),
    ("/v1/acl/role", r#"{"Name":"a","Policies":@}"#),
    ("/v1/acl/auth-method", r#"{"Name":"a","Config":{"X":@}}"#),
    ("/v1/query", r#"{"Service":{"Failover":{"Targets":@}}}"#),
    ("/v1/config", r#"{"Kind":"service-intentions","Sources":@}"#),
    ("/v1/config", r#"{"Kind":"service-resolver","Subsets":@}"#),
    ("/v1/config", r#"{"Kind":"mesh","Meta":@}"#),
];

/// The method and path of each operation in the API's description that takes a body.
fn routes() -> Vec<(String, String)> {
    let description = fs::read_to_string("../docs/reference/openapi.yaml").unwrap();
    let mut routes = Vec::new();
    let mut path = "";
    let mut method = "";
    for line in description.lines() {
        let key = line.trim_start().split(':').next().unwrap_or_default();
        match line.len() - line.trim_start().len() {
            2 => path = key,
            4 => method = key,
            6 if key == "requestBody" => routes.push((method.to_uppercase(), path.to_owned())),
            _ => {}
        }
    }
    routes
}

/// A list of `count` items, or as many as fit into `bytes`.
fn list(item: &str, count: usize, bytes: usize) -> String {
    let count = count.min(bytes / (item.len() + 1));
    format!("[{}]", vec![item; count].join(","))
}

/// An object with as many members as fit into `bytes`.
fn object(value: &str, bytes: usize) -> String {
    let numbers = 0..bytes / (value.len() + 8);
    let members = numbers.map(|number| format!(r#""{number:x}":{value}"#));
    format!("{{{}}}", Vec::from_iter(members).join(","))
}

/// The values of at most `bytes` that take the most memory: those that a bound refuses, and those that just pass.
fn shapes(bytes: usize) -> [Vec<String>; 2] {
    let objects = format!("{}0{}", r#"{"":"#.repeat(100), "}".repeat(100));
    let lists = format!("{}0{}", "[".repeat(100), "]".repeat(100));
    let hidden = json!({"$serde_json::private::RawValue": list(&objects, usize::MAX, bytes / 2)});
    let mut refused = vec![hidden.to_string()];
    let mut passing = vec![
        list("0", usize::MAX, bytes),
        list(r#""a""#, usize::MAX, bytes),
        object("null", bytes),
        object("0", bytes),
        format!(
            r#"{{"{}":{}}}"#,
            "k".repeat(bytes / 2),
            object("0", bytes / 2)
        ),
    ];
    for (item, containers) in [
        ("{}", 1),
        ("null", 1),
        (r#"{"":0}"#, 1),
        (objects.as_str(), 100),
        (lists.as_str(), 100),
    ] {
        refused.push(list(item, usize::MAX, bytes));
        passing.push(list(item, CONTAINERS / containers, bytes));
    }
    [refused, passing]
}

/// The processor time of all threads, in ns. Unlike the time of day, it does not depend on other tests.
fn processor_ns(server: &Server) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
    let time = |thread: fs::DirEntry| {
        let figures = fs::read_to_string(thread.path().join("schedstat")).ok()?;
        figures.split(' ').next()?.parse::<u64>().ok()
    };
    threads.flatten().filter_map(time).sum()
}

fn limited() -> Group {
    let limit = format!("-set=limits.memory_mb={LIMIT_MIB}");
    guarded_with(1, json!({}), &[&limit, "-executors=1"])
}

/// Each run draws a seed and prints it. `SEED=n` repeats its requests.
#[test]
fn no_route_takes_a_server_past_its_memory_limit() {
    let seed = env::var("SEED").map_or_else(|_| fastrand::u64(..), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let group = limited();
    let server = &group[0];
    let http = Http::new(server.http_address(), PATIENCE);
    let [long, short] = [BODY_BYTES_MAX, 64 * 1024].map(|bytes| shapes(bytes - 128));
    let routes = routes();
    assert!(routes.len() >= 34, "{routes:?}");
    let has_route = |(path, _): &(&str, &str)| routes.iter().any(|(_, route)| route == path);
    assert!(FIELDS.iter().all(has_route));
    for (method, route) in &routes {
        let segments = route.split('/').map(|segment| match segment {
            "{id}" => "11111111-2222-3333-4444-555555555555",
            _ if segment.starts_with('{') => "1",
            _ => segment,
        });
        let path = Vec::from_iter(segments).join("/");
        let [refused, passing] = if route == "/v1/acl/login" {
            &short
        } else {
            &long
        };
        let fields = FIELDS.iter().filter(|(path, _)| path == route);
        let anywhere = random.choice(["@", r#"{"Namespace":"","X":@}"#]);
        for template in fields.map(|(_, template)| *template).chain(anywhere) {
            let mut secrets = ["", ROOT];
            random.shuffle(&mut secrets);
            for (secret, shapes) in secrets.into_iter().zip([refused, passing]) {
                let body = template.replace('@', random.choice(shapes).unwrap());
                let before_ns = processor_ns(server);
                // A refusal of the path may close the connection during the upload.
                let answer = match method.as_str() {
                    "PUT" => http.put(&with(&path, secret), body.as_bytes()),
                    _ => http.post(&with(&path, secret), body.as_bytes()),
                };
                let status = answer.map(|answer| answer.status);
                let peak = server.peak_mib();
                let ms = processor_ns(server).saturating_sub(before_ns) / 1_000_000;
                assert!(
                    peak < LIMIT_MIB && ms < REQUEST_MS_MAX,
                    "{peak} MiB and {ms} ms after {status:?} for {method} {path}, token {secret:?}: {body:.200}"
                );
            }
        }
    }
    assert!(put(server, "/v1/kv/k", ROOT, "v").is_true());
}

#[test]
fn a_costly_body_is_refused_in_words_before_it_is_built() {
    let group = limited();
    let server = &group[0];
    let reader = bearer(server, "reader", r#"key_prefix "" { policy = "read" }"#);
    let before = server.peak_mib();
    let many = |item: &str, count| list(item, count, BODY_BYTES_MAX);
    let service = |more: &str, checks: String| format!(r#"{{"Name":"a",{more}"Checks":{checks}}}"#);
    let checks = many(r#"{"TTL":"1h"}"#, 1000);
    let long = "x".repeat(100_000);
    let template = json!({"Type": "name_prefix_match", "Regexp": r"\pL".repeat(50_000)});
    let query = json!({"Service": {"Service": "a"}, "Template": template});
    let node = json!({"Node": &long[..2048], "Checks": vec![json!({"Name": "c"}); 5000]});
    let register = "/v1/agent/service/register";
    for (path, secret, body, status, why) in [
        (
            "/v1/txn",
            "",
            many("{}", 170_000),
            413,
            "too many operations (170000 > 128)",
        ),
        (
            register,
            ROOT,
            service("", many("{}", 170_000)),
            413,
            "too many objects and lists",
        ),
        (
            register,
            "",
            service("", many("{}", 5000)),
            403,
            "needs a token with a write permission",
        ),
        (
            "/v1/txn",
            reader.as_str(),
            format!("[{}]", many("0", 5000)),
            403,
            "5001 values",
        ),
        (
            register,
            "",
            service(&format!(r#""Token":"{long}","#), checks.clone()),
            400,
            "Too many checks",
        ),
        (
            register,
            ROOT,
            service(&format!(r#""Tags":["{long}"],"#), checks.clone()),
            400,
            "Too many checks",
        ),
        (
            register,
            "",
            service(&format!(r#""ID":"{long}","#), checks),
            400,
            "Service ID",
        ),
        (
            "/v1/catalog/register",
            ROOT,
            node.to_string(),
            400,
            "Too many checks",
        ),
        (
            "/v1/query/11111111-2222-3333-4444-555555555555",
            "",
            query.to_string(),
            400,
            "at most 4096 bytes",
        ),
    ] {
        let answer = put(server, path, secret, body);
        let text = answer.text();
        assert!(
            answer.status == status && text.contains(why),
            "{why}: {} {text:.300}",
            answer.status
        );
    }

    // MessagePack for {"Checks": [{}, …]}.
    let mut body = b"\x81\xa6Checks\xdd".to_vec();
    body.extend(600_000_u32.to_be_bytes());
    body.extend(vec![0x80; 600_000]);
    let command = Command::Record(RecordCommand {
        kind: RecordKind::Register,
        body: &body,
    });
    let mut raw = Raw::upgraded(server.http_address()).unwrap();
    raw.greet(Role::Client, "");
    raw.send(&frame(FrameKind::Propose, 1, command.encode()));
    let reply = Reply::decode(&raw.next().unwrap().unwrap().payload).unwrap();
    let ReplyBody::Failed(failure) = reply.body else {
        panic!("the registration was accepted");
    };
    assert!(
        failure.message.contains("too many maps and arrays"),
        "{failure:?}"
    );
    let grown = server.peak_mib().saturating_sub(before);
    assert!(grown < 32, "{grown} MiB");
}

#[test]
fn long_bodies_of_real_clients_pass() {
    let group = guarded(1, json!({}));
    let server = &group[0];
    let writer = bearer(server, "writer", r#"key "k" { policy = "write" }"#);
    let bytes = json!([{"KV": {"Verb": "set", "Key": "k", "Value": vec![7; 250_000]}}]);
    let sources = (0..5000).map(|number| json!({"Name": format!("s{number}"), "Action": "allow"}));
    let intentions =
        json!({"Kind": "service-intentions", "Name": "a", "Sources": Value::from_iter(sources)});
    let check = json!({"CheckID": "c", "Output": "[{},".repeat(100_000)});
    let node = json!({"Node": "n", "Address": "192.0.2.1", "Check": check});
    for (path, secret, body) in [
        ("/v1/txn", writer.as_str(), bytes),
        ("/v1/config", ROOT, intentions),
        ("/v1/catalog/register", ROOT, node),
    ] {
        let answer = put(server, path, secret, body.to_string());
        assert_eq!(answer.status, 200, "{path}: {:.300}", answer.text());
    }
}

#[test]
fn the_work_for_a_list_grows_linearly() {
    let group = guarded(1, json!({}));
    let server = &group[0];
    let names = |start: &str, count: usize| {
        Vec::from_iter((0..count).map(|number| format!("{start}{number:05}")))
    };
    let expand = |count| {
        let identities = names("s", count)
            .into_iter()
            .map(|name| json!({"ServiceName": name}));
        let made = token(
            server,
            json!({"ServiceIdentities": Value::from_iter(identities)}),
        );
        let path = format!(
            "/v1/acl/token/{}?expanded=true",
            made["AccessorID"].as_str().unwrap()
        );
        let expanded = get(server, &path, ROOT).json();
        assert_eq!(
            expanded["ExpandedPolicies"].as_array().unwrap().len(),
            count
        );
    };
    let bind = |count: usize| {
        let session = json!({"NodeChecks": names("a", 4 * count), "Checks": names("b", 4 * count)});
        assert_eq!(
            put(server, "/v1/session/create", ROOT, session.to_string()).status,
            500
        );
    };
    for (name, work) in [
        ("expanded token", &expand as &dyn Fn(usize)),
        ("session", &bind as &dyn Fn(usize)),
    ] {
        let [few, many] = [400, 6400].map(|count| {
            let before = processor_ns(server);
            work(count);
            processor_ns(server) - before
        });
        // Linear work grows by 16, and quadratic work by 256.
        assert!(many < 48 * few, "{name}: {few} ns, and {many} ns");
    }
}

#[test]
fn the_server_port_refuses_a_long_frame_at_its_header() {
    let group = Group::formed(1, &[]);
    let address = group[0].server_address();
    let mut header = BytesMut::new();
    frame(FrameKind::Propose, 1, Default::default()).encode(&mut header);
    header[16..20].copy_from_slice(&(7_u32 << 20).to_le_bytes());
    let mut raw = Raw::introduced(address, Role::Client);
    raw.stream.write_all(&header).unwrap();
    raw.expect_close();
    group[0].wait_for_log("bytes is over the limit");
}
