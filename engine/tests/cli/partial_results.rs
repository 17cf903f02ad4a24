//! Tests that a command which shows less than all says so on standard error.

use serde_json::json;

use crate::{
    cli_support::{Outcome, Running, curia, finish},
    cluster::{
        acl::{self, ROOT, bearer, guarded, policy, put},
        check,
        group::Group,
        server::Server,
        wait_for,
    },
};

fn run(agent: &Server, token: &str, line: &str) -> Outcome {
    let mut command = curia(&Vec::from_iter(line.split(' ')));
    command.env("CONSUL_HTTP_ADDR", agent.http_address().to_string());
    command.env("CONSUL_HTTP_TOKEN", token);
    finish(command, "")
}

#[track_caller]
fn assert_notes(outcome: &Outcome, note: &str) {
    assert!(
        outcome.code == Some(0) && outcome.err.contains(note),
        "{note}: {outcome:?}"
    );
}

#[test]
fn lists_say_that_acls_hide_a_part_and_name_nothing_of_it() {
    let group = guarded(1, json!({}));
    let server = &group[0];
    let write = |path: &str, body: serde_json::Value| {
        let answer = put(server, path, ROOT, body.to_string());
        assert_eq!(answer.status, 200, "{answer}");
        answer
    };
    write(
        "/v1/catalog/register",
        json!({"Node": "secret", "Address": "192.0.2.1", "Service": {"Service": "secret"}}),
    );
    write(
        "/v1/config",
        json!({"Kind": "service-defaults", "Name": "secret"}),
    );
    let [live, ended] = [(); 2].map(|()| {
        let created = write(
            "/v1/session/create",
            json!({"Node": "secret", "Checks": []}),
        );
        created.json()["ID"].as_str().unwrap().to_owned()
    });
    for line in [
        &format!("kv put -acquire -session={ended} secret 1"),
        &format!("session destroy {ended}"),
        "kv put own/key 1",
        "kv delete -recurse own/",
        "maint -enable -reason=secret",
        "event -name=secret",
    ] {
        run(server, ROOT, line).has(0, "");
    }
    let narrow = bearer(
        server,
        "narrow",
        r#"operator = "read" key "own/key" { policy = "read" }"#,
    );
    for line in [
        "kv get -recurse",
        "kv get -keys",
        "kv usage",
        "catalog nodes",
        "catalog nodes -service=secret",
        "catalog services",
        "catalog services -node=secret",
        "config list -kind=service-defaults",
        "session list",
        "session ended",
        "members",
        "maint",
        "watch -type=nodes",
        "watch -type=event",
        "watch -type=keyprefix -prefix=s",
        "operator events",
        "operator top",
    ] {
        let all = run(server, ROOT, line);
        assert!(
            all.code == Some(0) && !all.err.contains("Warning"),
            "{line}: {all:?}"
        );
        for token in [&narrow, ""] {
            let part = run(server, token, line);
            let is_denied = token.is_empty() && line.starts_with("operator");
            assert_eq!(
                part.err.contains("ACLs may hide"),
                !is_denied,
                "{line}: {part:?}"
            );
            assert!(!format!("{part:?}").contains("secret"), "{line}: {part:?}");
        }
    }
    run(server, &narrow, &format!("session info {live}")).has(1, "or ACLs hide it");
    assert_notes(
        &run(server, &narrow, "kv history own/key"),
        "ACLs hide the prefix",
    );
    assert_notes(&run(server, &narrow, "kv usage"), "Only keys are counted");
}

#[test]
fn an_anonymous_export_fails_for_a_denial_although_the_default_policy_allows() {
    let group = guarded(1, json!({"default_policy": "allow"}));
    let server = &group[0];
    policy(
        server,
        "deny",
        r#"key "secret" { policy = "deny" } key_prefix "hidden/" { policy = "deny" }"#,
    );
    run(
        server,
        ROOT,
        "acl token update -accessor-id=anonymous -policy-name=deny",
    )
    .has(0, "deny");
    run(server, ROOT, "kv put secret 1").has(0, "Success");
    for token in ["", "anonymous"] {
        run(server, token, "kv export").has(1, "or give -partial");
        assert_notes(
            &run(server, token, "kv export -partial"),
            "may be incomplete",
        );
        assert_notes(
            &run(server, token, "kv get -recurse hidden/"),
            "ACLs may hide",
        );
        run(server, token, "kv export other/").says("[]\n");
    }
}

#[test]
fn bounded_histories_and_the_state_beside_the_keys_are_named() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    assert_notes(
        &run(server, "", "operator events"),
        "only its newest events",
    );
    assert_notes(&run(server, "", "session ended"), "until it restarts");
    for _ in 0..257 {
        assert_eq!(put(server, "/v1/event/fire/a", "", "").status, 200);
    }
    for (line, note) in [
        ("watch -type=event", "keeps only 256"),
        ("kv usage", "of it is not keys, but the catalog"),
    ] {
        wait_for(note, || {
            let outcome = run(server, "", line);
            check(outcome.err.contains(note), || format!("{outcome:?}"))
        });
    }
}

#[test]
fn results_of_a_server_without_a_leader_are_marked() {
    let mut group = Group::formed(2, &[]);
    group[0].put_until_true("/v1/kv/a", "1");
    group[1].kill();
    let server = &group[0];
    wait_for("the loss of the leader", || {
        let export = run(server, "", "kv export -stale");
        check(export.err.contains("knows no leader"), || {
            format!("{export:?}")
        })
    });
    let mut save = curia(&["snapshot", "save", "-stale"]);
    save.arg(group.home().join("a.snap"));
    save.env("CONSUL_HTTP_ADDR", server.http_address().to_string());
    assert_notes(&finish(save, ""), "knows no leader");
    wait_for("a note on the members", || {
        let members = run(server, "", "members");
        check(members.err.contains("knows no leader"), || {
            format!("{members:?}")
        })
    });
    wait_for("peers without a lag", || {
        let peers = run(server, "", "operator raft list-peers -stale");
        let is_marked =
            peers.out.matches(" unknown\n").count() == 2 && peers.err.contains("0 is unknown");
        check(is_marked, || format!("{peers:?}"))
    });
}

#[test]
fn a_watch_tells_a_lost_permission_from_an_empty_prefix() {
    let group = guarded(1, json!({}));
    let server = &group[0];
    put(server, "/v1/kv/jobs/a", ROOT, "1");
    let id = policy(
        server,
        "reader",
        r#"key_prefix "jobs/" { policy = "read" }"#,
    );
    let token = acl::token(server, json!({"Policies": [{"Name": "reader"}]}));
    let start = |name: &str, args: &[&str]| {
        let mut command = curia(args);
        command.env("CONSUL_HTTP_ADDR", server.http_address().to_string());
        command.env("CONSUL_HTTP_TOKEN", token["SecretID"].as_str().unwrap());
        Running::start(command, group.home().join(name))
    };
    let handler = "echo \"$CURIA_FILTERED $(cat)\"";
    let watch = start(
        "watch",
        &["watch", "-type=keyprefix", "-prefix=jobs/", handler],
    );
    let stream = start("stream", &["kv", "watch", "-recurse", "jobs/"]);
    watch.wait_for_output("false [");
    stream.wait_for_output(r#""synced","Index""#);
    let path = format!("/v1/acl/policy/{id}");
    assert_eq!(acl::delete(server, &path, ROOT).status, 200);
    put(server, "/v1/kv/jobs/b", ROOT, "1");
    stream.wait_for_output(r#""synced","Filtered":true"#);
    watch.wait_for_output("may read no key");
    assert!(!watch.output().contains("null"), "{}", watch.output());
    for token in [token["SecretID"].as_str().unwrap(), ""] {
        run(server, token, "watch -type=keyprefix -prefix=jobs/").has(1, "may read no key");
    }
    // A token that is meant to see a part of the prefix has lost nothing when that part is empty.
    let worker = bearer(server, "worker", r#"key "jobs/own" { policy = "read" }"#);
    run(server, &worker, "watch -type=keyprefix -prefix=jobs/").has(0, "null");
}
