//! Tests auth methods, binding rules, login and logout on real processes, with a key server on loopback.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant, SystemTime},
};

use curia_login::{
    fetch::{FETCH_INTERVAL, RESPONSE_BYTES_MAX},
    signer::TestSigner,
};
use serde_json::{Value, json};

use crate::{
    cli_support::{Dev, finish},
    cluster::{
        acl::{ROOT, delete, get, policy, post, put},
        check,
        group::Group,
        http::Answer,
        server::Server,
        wait_for,
    },
};

const ACLS: [&str; 3] = [
    "-set=primary_datacenter=dc1",
    "-set=acl.enabled=true",
    "-set=acl.default_policy=deny",
];

/// Serves a key set and a discovery document.
struct KeyServer {
    url: String,
    /// The key set, or `None` to leave requests unanswered; and the number of requests so far.
    state: Arc<Mutex<(Option<String>, u32)>>,
}

impl KeyServer {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new((Some(TestSigner::new(1).key_set()), 0)));
        let shared = Arc::clone(&state);
        let discovery = json!({"issuer": url, "jwks_uri": format!("{url}/keys")}).to_string();
        thread::spawn(move || {
            let mut unanswered = Vec::new();
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                let mut state = shared.lock().unwrap();
                state.1 += 1;
                let Some(keys) = &state.0 else {
                    unanswered.push(stream);
                    continue;
                };
                let body = if head.contains("openid") {
                    &discovery
                } else {
                    keys
                };
                // The server stops reading a response that is too long.
                let _ = write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                    body.len()
                );
            }
        });
        Self { url, state }
    }

    fn publish(&self, keys: Option<String>) {
        self.state.lock().unwrap().0 = keys;
    }

    fn requests(&self) -> u32 {
        self.state.lock().unwrap().1
    }

    fn method(&self, name: &str) -> Value {
        json!({"Name": name, "Type": "jwt", "Config": {
            "JWKSURL": format!("{}/keys", self.url),
            "JWTSupportedAlgs": ["EdDSA"],
            "BoundAudiences": ["consul.io"],
            "ClaimMappings": {"service": "service"},
        }})
    }
}

fn claims() -> Value {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    json!({"iat": now, "exp": now + 3600, "aud": "consul.io", "service": "web"})
}

fn with(mut object: Value, field: &str, value: Value) -> Value {
    object[field] = value;
    object
}

#[track_caller]
fn expect(answer: Answer, status: u16, text: &str) -> Answer {
    let found = (answer.status, answer.text());
    assert!(found.0 == status && found.1.contains(text), "{found:?}");
    answer
}

fn primary(size: usize, more: &[&str]) -> Group {
    let root = format!("-set=acl.tokens.initial_management={ROOT}");
    Group::formed(size, &[&ACLS[..], &[&root], more].concat())
}

/// Writes a method, with a rule that binds the claim `service`.
fn create(server: &Server, method: &Value) {
    wait_for("the feature level and the management token", || {
        let made = put(server, "/v1/acl/auth-method", ROOT, method.to_string());
        check(made.status == 200, || made.text())
    });
    let rule = json!({"AuthMethod": method["Name"], "Selector": "\"service\" in value",
        "BindType": "service", "BindName": "${value.service}"});
    expect(
        put(server, "/v1/acl/binding-rule", ROOT, rule.to_string()),
        200,
        "\"ID\"",
    );
}

fn try_login(server: &Server, method: &str, jwt: &str) -> Answer {
    let body = json!({"AuthMethod": method, "BearerToken": jwt, "Meta": {"task": "t"}});
    post(server, "/v1/acl/login", "ignored", body.to_string())
}

fn login(server: &Server, method: &str) -> String {
    let answer = try_login(server, method, &TestSigner::new(1).sign(&claims()));
    let token = expect(answer, 200, "\"ServiceName\":\"web\"").json();
    token["SecretID"].as_str().unwrap().to_owned()
}

fn logout(server: &Server, secret: &str) -> Answer {
    post(server, "/v1/acl/logout", secret, "")
}

fn own(server: &Server, secret: &str) -> Answer {
    get(server, "/v1/acl/token/self", secret)
}

#[test]
fn logins_work_on_followers_and_clients_and_survive_a_restore() {
    let (keys, group) = (
        KeyServer::start(),
        primary(
            3,
            &[
                "-shards=2",
                "-executors=2",
                "-set=telemetry.prometheus_retention_time=1h",
                "-set=audit.enabled=true",
            ],
        ),
    );
    let follower = &group[group.followers()[0]];
    let mut flags = ACLS.map(String::from).to_vec();
    flags.extend([
        "-server=false".to_owned(),
        "-node=client".to_owned(),
        "-set=audit.enabled=true".to_owned(),
        format!("-retry-join={}", follower.ip),
        format!("-set=acl.tokens.agent={ROOT}"),
    ]);
    create(
        follower,
        &with(keys.method("m"), "MaxTokenTTL", json!("1h")),
    );
    let mut clients = Group::empty();
    let client = clients.add_plain(&flags);
    client.start();
    client.wait_for_log("attached to server");
    // The client agent has never looked this token up when it is logged out.
    let secret = login(client, "m");
    let accessor = own(follower, &secret).json()["AccessorID"].clone();
    expect(logout(client, &secret), 200, "true");
    let end = |endpoint| super::audit::end_of(client, "POST", endpoint);
    assert_eq!(end("/v1/acl/login")["objects"][0]["accessor_id"], accessor);
    assert_eq!(end("/v1/acl/logout")["auth"]["accessor_id"], accessor);
    for agent in [follower, &*client] {
        let secret = login(agent, "m");
        let token = expect(own(agent, &secret), 200, "\"Local\":true").json();
        assert_eq!(
            token["Description"],
            r#"token created via login: {"task":"t"}"#
        );
        let time = |field: &str| token[field].as_str().unwrap();
        assert!(time("ExpirationTime") > time("CreateTime"), "{token}");
        let register = |name: &str| {
            let service = json!({"Name": name}).to_string();
            put(agent, "/v1/agent/service/register", &secret, service).status
        };
        assert_eq!([register("web"), register("db")], [200, 403]);
        let listed = get(agent, "/v1/acl/tokens?authmethod=m", ROOT).json();
        assert_eq!(listed.as_array().unwrap().len(), 1);
        expect(logout(agent, &secret), 200, "true");
        expect(logout(agent, &secret), 403, "ACL not found");
        expect(logout(agent, ROOT), 403, "not created by a login");
        expect(logout(agent, ""), 401, "");
        if agent.ip == client.ip {
            assert_eq!(register("web"), 403);
        }
    }
    let end = super::audit::end_of(follower, "POST", "/v1/acl/login");
    assert_eq!(
        end["objects"][0]["accessor_id"].as_str().map(str::len),
        Some(36)
    );
    let (leader, secret) = (&group[group.wait_for_leader()], login(follower, "m"));
    let shown = || {
        let method = get(leader, "/v1/acl/auth-method/m", ROOT).json();
        let rules = get(leader, "/v1/acl/binding-rules", ROOT).json();
        [&method["Config"], &rules[0]["ID"], &rules[0]["Selector"]].map(Value::clone)
    };
    let (before, archive) = (shown(), get(leader, "/v1/snapshot", ROOT).body);
    expect(delete(follower, "/v1/acl/auth-method/m", ROOT), 200, "true");
    expect(own(leader, &secret), 403, "ACL not found");
    expect(get(leader, "/v1/acl/binding-rules", ROOT), 200, "[]");
    create(leader, &keys.method("later"));
    expect(
        put(leader, "/v1/snapshot?accept-loss=tokens", ROOT, archive),
        200,
        "",
    );
    assert_eq!(shown(), before);
    expect(
        get(leader, "/v1/acl/auth-method/m", ROOT),
        200,
        "\"MaxTokenTTL\":\"1h0m0s\"",
    );
    expect(get(leader, "/v1/acl/auth-method/later", ROOT), 404, "");
    expect(own(leader, &secret), 200, "");
    login(client, "m");
    let metrics = get(follower, "/v1/agent/metrics?format=prometheus", ROOT).text();
    for name in ["consul_acl_apply_count", "consul_acl_ResolveToken_count"] {
        assert!(metrics.contains(name), "{name}: {metrics}");
    }
}

#[test]
fn invalid_logins_and_methods_are_refused() {
    let (keys, group) = (KeyServer::start(), primary(1, &["-executors=1"]));
    let (server, signer) = (&group[0], TestSigner::new(1));
    create(server, &keys.method("m"));
    let unsigned = signer.sign_with(&json!({"alg": "none"}), &claims());
    for (jwt, why) in [
        (signer.sign(&with(claims(), "exp", json!(1000))), "expired"),
        (
            unsigned[..=unsigned.rfind('.').unwrap()].to_owned(),
            "algorithm",
        ),
        (
            signer.sign_with(&json!({"alg": "HS256"}), &claims()),
            "algorithm",
        ),
        (
            TestSigner::new(2).sign_with(&json!({"alg": "EdDSA", "kid": "1"}), &claims()),
            "signature",
        ),
        (
            signer.sign(&with(claims(), "aud", json!("vault.io"))),
            "audience",
        ),
        (
            signer.sign(&with(claims(), "service", Value::Null)),
            "no binding rule",
        ),
        (String::new(), "not a JWT"),
    ] {
        expect(try_login(server, "m", &jwt), 403, why);
    }
    expect(
        try_login(server, "other", ""),
        403,
        "auth method \"other\" not found",
    );
    expect(try_login(server, "m", &"x".repeat(64 * 1024)), 413, "");
    let meta = json!({"Meta": {"a": "x".repeat(4096)}}).to_string();
    expect(post(server, "/v1/acl/login", "", meta), 400, "Meta is over");
    expect(get(server, "/v1/acl/tokens?authmethod=m", ROOT), 200, "[]");

    let write = |method: Value| put(server, "/v1/acl/auth-method", ROOT, method.to_string());
    for (field, value, why) in [
        ("Type", "kubernetes", "\"kubernetes\" is not supported"),
        ("Type", "aws-iam", "\"aws-iam\" is not supported"),
        ("Type", "oidc", "\"oidc\" is not supported"),
        ("Name", &"n".repeat(129), "Name must be"),
        ("MaxTokenTTL", "59s", "at least 1m"),
        ("TokenLocality", "near", "TokenLocality"),
    ] {
        let status = if field == "Type" { 400 } else { 500 };
        expect(
            write(with(keys.method("n"), field, json!(value))),
            status,
            why,
        );
    }
    let mut discovered = keys.method("d");
    discovered["Config"]["JWKSURL"] = Value::Null;
    discovered["Config"]["OIDCDiscoveryURL"] = json!(keys.url);
    create(server, &discovered);
    expect(
        try_login(server, "d", &signer.sign(&claims())),
        403,
        "issuer",
    );
    let issued = signer.sign(&with(claims(), "iss", json!(keys.url)));
    expect(try_login(server, "d", &issued), 200, "");

    keys.publish(Some(" ".repeat(RESPONSE_BYTES_MAX as usize + 1)));
    expect(
        write(keys.method("n")),
        500,
        "error checking JWKSURL: the response is over",
    );
}

#[test]
fn keys_rotate_and_a_silent_key_server_delays_nothing_else() {
    let (keys, group) = (KeyServer::start(), primary(1, &["-executors=1"]));
    let server = &group[0];
    create(server, &keys.method("m"));
    login(server, "m");
    let (started, before) = (Instant::now(), keys.requests());
    let rotated = TestSigner::new(2).sign(&claims());
    thread::scope(|scope| {
        for _ in 0..30 {
            scope.spawn(|| expect(try_login(server, "m", &rotated), 403, "signature"));
        }
    });
    assert!(FETCH_INTERVAL * (keys.requests() - before) <= started.elapsed() + FETCH_INTERVAL);

    keys.publish(None);
    thread::sleep(FETCH_INTERVAL + Duration::from_millis(100));
    let (before, http) = (keys.requests(), server.http());
    let body = json!({"AuthMethod": "m", "BearerToken": rotated}).to_string();
    let waiting = thread::spawn(move || http.post("/v1/acl/login", body.as_bytes()).unwrap());
    wait_for("a fetch", || check(keys.requests() > before, String::new));
    login(server, "m");
    assert!(!waiting.is_finished());
    expect(waiting.join().unwrap(), 500, "cannot fetch the keys");
    login(server, "m");

    keys.publish(Some(TestSigner::new(2).key_set()));
    wait_for("the new key", || {
        let answer = try_login(server, "m", &rotated);
        check(answer.status == 200, || answer.text())
    });
    expect(
        try_login(server, "m", &TestSigner::new(1).sign(&claims())),
        403,
        "signature",
    );
}

#[test]
fn an_empty_key_set_is_an_answer_and_stricter_methods_are_named() {
    let (keys, group) = (KeyServer::start(), primary(1, &["-executors=1"]));
    let (server, empty) = (&group[0], || Some(r#"{"keys":[]}"#.to_owned()));
    let signed_by = |seed| try_login(server, "m", &TestSigner::new(seed).sign(&claims())).status;
    keys.publish(empty());
    create(server, &keys.method("m"));
    server.wait_for_log("auth method \"m\" allows no login until");
    assert_eq!(signed_by(1), 403);
    keys.publish(Some(TestSigner::new(1).key_set()));
    assert_eq!(signed_by(1), 200);
    keys.publish(empty());
    assert_eq!([2, 1].map(signed_by), [403, 403]);

    keys.publish(Some(TestSigner::new(1).key_set()));
    let open = with(
        keys.method("open"),
        "Config",
        json!({"OIDCDiscoveryURL": keys.url}),
    );
    let created = put(server, "/v1/acl/auth-method", ROOT, open.to_string());
    let restored = put(
        server,
        "/v1/snapshot",
        ROOT,
        get(server, "/v1/snapshot", ROOT).body,
    );
    for answer in [created, restored] {
        let warning = answer.header("x-curia-warning");
        assert!(warning.contains("\"open\" refuses every JWT"), "{warning}");
    }
}

#[test]
fn methods_belong_to_their_datacenter() {
    let (keys, dc1) = (KeyServer::start(), primary(1, &[]));
    let global = with(keys.method("m"), "TokenLocality", json!("global"));
    create(&dc1[0], &global);
    policy(&dc1[0], "copied", "");
    let of_primary = login(&dc1[0], "m");
    let seed = format!("-retry-join-wan={}", dc1[0].ip);
    let token = format!("-set=acl.tokens.replication={ROOT}");
    let dc2 = Group::formed(
        1,
        &[&ACLS[..], &["-datacenter=dc2", &seed, &token]].concat(),
    );
    let (one, two) = (&dc1[0], &dc2[0]);
    let wait_for_own = |secret: &str, status: u16| {
        wait_for("replication", || {
            let answer = own(two, secret);
            check(answer.status == status, || answer.text())
        });
    };
    wait_for_own(&of_primary, 200);
    expect(get(two, "/v1/acl/auth-methods", ROOT), 200, "[]");
    let refused = put(two, "/v1/acl/auth-method", ROOT, global.to_string());
    expect(refused, 500, "only be used in the primary");
    create(two, &keys.method("m"));
    let (first, second) = (login(two, "m"), login(two, "m"));
    expect(own(one, &first), 403, "ACL not found");
    expect(logout(two, &first), 200, "true");
    expect(delete(two, "/v1/acl/auth-method/m", ROOT), 200, "true");
    expect(own(two, &second), 403, "ACL not found");
    expect(own(two, &of_primary), 200, "\"AuthMethod\":\"m\"");

    expect(logout(two, &of_primary), 200, "true");
    expect(own(one, &of_primary), 403, "ACL not found");
    wait_for_own(&of_primary, 403);
}

#[test]
fn the_commands_manage_methods_and_log_in_and_out() {
    let (keys, dev) = (KeyServer::start(), Dev::start_with_acls());
    let root: Value =
        serde_json::from_str(&dev.run(&["acl", "bootstrap", "-format=json"]).out).unwrap();
    let root = format!("-token={}", root["SecretID"].as_str().unwrap());
    let run = |words: &str| {
        let mut command = dev.command(&Vec::from_iter(words.split(' ')));
        command.current_dir(dev.dir());
        let done = finish(command, "");
        assert_eq!(done.code, Some(0), "{words}: {}", done.err);
        done.out
    };
    let config = &keys.method("m")["Config"];
    run(&format!(
        "acl auth-method create {root} -name=m -type=jwt -config={config}"
    ));
    let updated = run(&format!(
        "acl auth-method update {root} -name=m -max-token-ttl=5m"
    ));
    assert!(
        updated.contains("MaxTokenTTL:   5m0s\n") && updated.contains("JWKSURL"),
        "{updated}"
    );
    assert!(!run(&format!("acl auth-method list {root}")).contains("JWKSURL"));
    let rule = run(&format!(
        "acl binding-rule create {root} -method=m -bind-name=a"
    ));
    let id = &rule.strip_prefix("ID:").unwrap().trim_start()[..8];
    let template =
        "-bind-type=templated-policy -bind-name=builtin/node -bind-vars=name=${value.service}";
    run(&format!(
        "acl binding-rule update {root} -id={id} {template}"
    ));
    assert!(run(&format!("acl binding-rule list {root} -method=m")).contains("builtin/node"));

    let (jwt, sink) = (dev.dir().join("jwt"), dev.dir().join("sink"));
    std::fs::write(&jwt, TestSigner::new(1).sign(&claims()) + "\n").unwrap();
    let mode = || sink.metadata().unwrap().permissions().mode() & 0o777;
    run("login -method=m -bearer-token-file=jwt -token-sink-file=sink -meta=a=b");
    assert_eq!(mode(), 0o600);
    assert!(run("acl token read -self -token-file=sink").contains("Name: web"));
    run("logout -token-file=sink");
    let again = dev.run(&["logout", &format!("-token-file={}", sink.display())]);
    assert!(again.err.contains("403 (ACL not found)"), "{}", again.err);
    run(&format!("acl binding-rule delete {root} -id={id}"));
    run(&format!("acl auth-method delete {root} -name=m"));
}
