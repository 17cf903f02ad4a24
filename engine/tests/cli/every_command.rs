//! Runs every command against `agent -dev`, where it works or says what it needs.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::ErrorKind,
    net::TcpListener,
    path::Path,
    process::Command,
};

use crate::{
    cli_support::{Dev, Outcome, curia, finish},
    cluster::group::Group,
};

/// A command line, its exit code, and a part of its output. `{id}` stands for the last id that a `create` has printed.
type Row = (&'static str, i32, &'static str);

const FILES: [(&str, &str); 5] = [
    (
        "agent.hcl",
        "data_dir = \"data\"\nbind_addr = \"127.0.0.1\"",
    ),
    ("keys.json", r#"[{"key": "b", "value": "MQ=="}]"#),
    (
        "entry.json",
        r#"{"Kind": "service-defaults", "Name": "web"}"#,
    ),
    ("jwt", "a.b.c"),
    (
        "method.json",
        r#"{"JWTSupportedAlgs": ["EdDSA"], "JWTValidationPubKeys": ["-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA+w/qa4/EtaFHmueqdQHed6bsefH7UWzsZnxkb8EAghc=\n-----END PUBLIC KEY-----\n"]}"#,
    ),
];

/// In this order. `{ip}` is the agent's address.
#[rustfmt::skip]
const ROWS: &[Row] = &[
    ("agent -dev -bind={ip} -client={ip} -executors=1", 1, "already in use by another process: stop it"),
    ("validate agent.hcl", 0, "Configuration is valid"),
    ("cluster init prod s1={ip}", 0, "curia cluster finish prod"),
    ("cluster bundle -role=client prod web=127.0.0.2", 0, "curia cluster finish prod"),
    ("cluster install", 1, "pipe the output of `curia cluster bundle`"),
    ("cluster list -role=client prod", 0, "web"),
    ("cluster address prod", 0, "no server answers"),
    ("cluster rotate prod", 1, "not set up yet"),
    ("cluster remove prod web", 0, "Removed web"),
    ("cluster finish -timeout=1ms prod", 1, "s1: no server answers"),
    ("reload", 0, "reload triggered"),
    ("acl mode", 0, "ACL mode is off"),
    ("import-agent consul data", 1, "consul: No such file or directory"),
    ("migrate check -consul-addr={ip}:1", 1, "Name a running server of that cluster"),
    ("migrate switch -no-fence -consul-addr={ip}:1", 1, "Name a running server of that cluster"),
    ("migrate remove web", 1, "no standby \"web\" is listed"),
    ("kv put app/a one", 0, "Data written to: app/a"),
    ("kv get app/a", 0, "one"),
    ("kv expire app/a 0", 0, "Changed the TTL of: app/a"),
    ("kv add -min=-5 count -2", 0, "-2"),
    ("kv append jobs/ one", 0, "jobs/0000"),
    ("kv take -modify-index=1 jobs/gone", 1, "it is gone"),
    ("kv watch -cursor=7 app/a", 1, "not the cursor of a watch"),
    ("kv history app/a", 0, "\"one\""),
    ("kv usage", 0, "app/"),
    ("kv shard app/a", 0, "\"app\""),
    ("kv export app/", 0, "\"key\": \"app/a\""),
    ("kv import @keys.json", 0, "Imported: b"),
    ("snapshot save a.snap", 0, "Saved and verified"),
    ("snapshot save -", 0, "Saved and verified"),
    ("kv delete app/a", 0, "Deleted key: app/a"),
    ("kv restore a.snap app", 0, "1 created"),
    ("snapshot inspect a.snap", 0, "KVS"),
    ("snapshot decode a.snap", 0, "app/a"),
    ("snapshot agent -interval=0", 0, "Saved snapshot"),
    ("lock job echo inside", 0, "inside"),
    ("lock -child-exit-code job false", 2, "exit status 1"),
    ("lock -timeout=5s job echo released", 0, "released"),
    ("watch -type=key -key=app/a", 0, "\"Key\": \"app/a\""),
    ("session create", 0, "-"),
    ("session list", 0, "{id}"),
    ("session info {id}", 0, "{id}"),
    ("session renew {id}", 0, "{id}"),
    ("session destroy {id}", 0, "Session destroyed"),
    ("session ended", 0, "Cause"),
    ("catalog datacenters", 0, "dc1"),
    ("catalog nodes", 0, "{ip}"),
    ("catalog services", 0, "consul"),
    ("services register -name=web", 0, "Registered service: web"),
    ("services health web", 0, "passing"),
    ("services deregister web", 1, "use -id=web"),
    ("services deregister -id=web", 0, "Deregistered service: web"),
    ("event -name=deploy", 0, "Event ID"),
    ("maint -enable", 0, "now enabled"),
    ("maint -disable", 0, "now disabled"),
    ("config write entry.json", 0, "Config entry written"),
    ("config list -kind=service-defaults", 0, "web"),
    ("config read -kind=service-defaults -name=web", 0, "\"Name\": \"web\""),
    ("config delete -kind=service-defaults -name=web", 0, "Config entry deleted"),
    ("members", 0, "alive"),
    ("info", 0, "leader = true"),
    ("join {ip}", 0, "Successfully joined"),
    ("force-leave dev", 0, "it stays a member"),
    ("operator raft list-peers", 0, "leader"),
    ("operator raft remove-peer -address={ip}:8300", 1, "add another server"),
    ("operator raft transfer-leader", 1, "no other voter is available"),
    ("operator raft recover -data-dir=data", 1, "specify a server's data directory"),
    ("operator autopilot set-config -min-quorum=1", 0, "Configuration updated"),
    ("operator autopilot get-config", 0, "MinQuorum = 1"),
    ("operator autopilot state", 0, "Feature Level"),
    ("operator autopilot may-stop dev", 2, "add a server first"),
    ("operator replication status", 0, "primary"),
    ("operator replication confirm -id=x", 1, "send the confirmation to a secondary one"),
    ("operator events", 0, "election"),
    ("operator top", 0, "Requests"),
    ("operator usage instances", 0, "Billable Service Instances"),
    ("benchmark -duration=200ms -keys=50 -concurrency=4", 0, "HTTP puts"),
    ("benchmark -duration=200ms -keys=50 -concurrency=4 -op=get", 0, "HTTP gets"),
    ("benchmark -duration=200ms -keys=50 -concurrency=4 -protocol=native", 0, "native puts"),
    ("log inspect data", 1, "specify a server's data directory"),
    ("log repair data", 1, "specify a server's data directory"),
    ("tls ca create", 0, "Saved consul-agent-ca.pem"),
    ("tls cert create -server", 0, "Saved dc1-server-consul-0.pem"),
    ("keygen", 0, "="),
    ("generate completion bash", 0, "complete"),
    ("generate man man", 0, ""),
    ("version", 0, "curia v"),
    ("snapshot restore a.snap", 0, "Restored snapshot"),
    ("leave", 0, "Graceful leave complete"),
];

/// Commands whose result depends on the load of the machine, or that run until they are stopped.
const TESTED_APART: [&str; 2] = ["status", "monitor"];

/// Without ACLs, each of these says how to enable them. The row has its result with ACLs.
#[rustfmt::skip]
const ACL_ROWS: &[Row] = &[
    ("acl bootstrap", 1, "no longer allowed"),
    ("acl policy create -name=p", 0, "Name:"),
    ("acl policy update -name=p -description=changed", 0, "changed"),
    ("acl policy read -name=p", 0, "changed"),
    ("acl policy list", 0, "changed"),
    ("acl role create -name=r -policy-name=p", 0, "Name:"),
    ("acl role update -name=r -description=changed", 0, "changed"),
    ("acl role read -name=r", 0, "changed"),
    ("acl role list", 0, "changed"),
    ("acl token create -policy-name=p", 0, "SecretID"),
    ("acl token update -id={id} -description=changed", 0, "changed"),
    ("acl token read -id={id}", 0, "changed"),
    ("acl token clone -id={id}", 0, "changed"),
    ("acl token list", 0, "{id}"),
    ("acl token delete -id={id}", 0, "deleted"),
    ("acl role delete -name=r", 0, "deleted"),
    ("acl policy delete -name=p", 0, "deleted"),
    ("acl templated-policy list", 0, "builtin/dns"),
    ("acl templated-policy read -name=builtin/dns", 0, "builtin/dns"),
    ("acl templated-policy preview -name=builtin/dns", 0, "node_prefix"),
    ("acl auth-method create -name=m -type=jwt -config=@method.json", 0, "jwt"),
    ("acl auth-method update -name=m -description=changed", 0, "changed"),
    ("acl auth-method read -name=m", 0, "changed"),
    ("acl auth-method list", 0, "changed"),
    ("acl binding-rule create -method=m -bind-name=a", 0, "BindName"),
    ("acl binding-rule update -id={id} -description=changed", 0, "changed"),
    ("acl binding-rule read -id={id}", 0, "changed"),
    ("acl binding-rule list", 0, "{id}"),
    ("login -method=m -bearer-token-file=jwt -token-sink-file=sink", 1, "is not a JWT"),
    ("acl binding-rule delete -id={id}", 0, "deleted"),
    ("acl auth-method delete -name=m", 0, "deleted"),
    ("logout", 1, "login"),
    ("acl set-agent-token dns secret", 0, "set successfully"),
];

fn write_files(dir: &Path) {
    for (name, text) in FILES {
        fs::write(dir.join(name), text).unwrap();
    }
}

/// Runs a command whose standard error is on a full disk.
fn finish_without_stderr(mut command: Command) -> Outcome {
    let full = File::options().write(true).open("/dev/full").unwrap();
    let output = command.stderr(full).output().unwrap();
    Outcome {
        code: output.status.code(),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::new(),
    }
}

/// Runs rows in the agent's folder. Returns the outcome of each, and the text that it must print.
fn run_rows(
    (dev, token): &(Dev, String),
    rows: &[Row],
    run: fn(Command) -> Outcome,
) -> Vec<(Outcome, String)> {
    write_files(dev.dir());
    let address = dev.address();
    let (ip, _) = address.rsplit_once(':').unwrap();
    let (mut id, mut outcomes) = ("1234".to_owned(), Vec::new());
    for (line, _, text) in rows {
        let [line, text] = [line, text].map(|it| it.replace("{ip}", ip).replace("{id}", &id));
        let mut command = dev.command(&Vec::from_iter(line.split(' ')));
        command
            .current_dir(dev.dir())
            .env("CONSUL_HTTP_TOKEN", token);
        let done = run(command);
        let printed = done
            .out
            .split_whitespace()
            .find(|word| wire::Uuid::parse(word).is_some());
        if let Some(printed) = printed.filter(|_| line.contains(" create")) {
            printed.clone_into(&mut id);
        }
        outcomes.push((done, text));
    }
    outcomes
}

/// Checks the rows at two agents, each with its token. At the second, standard error cannot be written.
fn check_rows([first, second]: &[(Dev, String); 2], rows: &[Row]) {
    let usual = run_rows(first, rows, |command| finish(command, ""));
    let without_stderr = run_rows(second, rows, finish_without_stderr);
    let mut failures = Vec::new();
    for (at, (line, code, _)) in rows.iter().enumerate() {
        let is_on_stderr = usual[at].0.err.contains(&usual[at].1);
        for (how, (done, text)) in [("", &usual[at]), (" 2>/dev/full", &without_stderr[at])] {
            if done.code != Some(*code) || !(is_on_stderr || done.out.contains(text)) {
                failures.push(format!("{line}{how}: {done:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn every_command_works_or_says_what_it_needs() {
    let agents = [(); 2].map(|()| (Dev::start(), String::new()));
    let dev = &agents[0].0;
    for status in [
        dev.run(&["status"]),
        finish_without_stderr(dev.command(&["status"])),
    ] {
        assert!(
            status.out.contains("Leader: dev") && matches!(status.code, Some(0..=2)),
            "{status:?}"
        );
    }
    let monitor = dev.start_command("monitor", &["monitor"]);
    let without_acls = ACL_ROWS
        .iter()
        .map(|(line, ..)| (*line, 1, "-set=acl.enabled=true"));
    check_rows(
        &agents,
        &Vec::from_iter(without_acls.chain(ROWS.iter().copied())),
    );
    monitor.wait_for_output("[INFO]");
}

#[test]
fn the_commands_for_acls_reach_an_agent_that_has_them() {
    let agents = [(); 2].map(|()| {
        let dev = Dev::start_with_acls();
        let root: serde_json::Value =
            serde_json::from_str(&dev.run(&["acl", "bootstrap", "-format=json"]).out).unwrap();
        (dev, root["SecretID"].as_str().unwrap().to_owned())
    });
    check_rows(&agents, ACL_ROWS);
}

fn all_lines() -> impl Iterator<Item = &'static str> {
    ROWS.iter()
        .chain(ACL_ROWS)
        .map(|row| row.0)
        .chain(TESTED_APART)
}

#[test]
fn a_help_flag_after_the_arguments_changes_nothing() {
    let (group, dir) = (Group::empty(), tempfile::tempdir().unwrap());
    write_files(dir.path());
    let agent = TcpListener::bind((group.ip(0), 0)).unwrap();
    agent.set_nonblocking(true).unwrap();
    let address = agent.local_addr().unwrap();
    // The rows of `lock` end with the child's command line.
    let lines = all_lines().filter(|line| !line.starts_with("lock "));
    let flags = ["--help", "-help", "-h"].into_iter().cycle();
    for (line, flag) in lines.chain(["lock job"]).zip(flags) {
        let line = format!("{line} {flag}").replace("{ip}", &address.ip().to_string());
        let mut command = curia(&Vec::from_iter(line.split(' ')));
        command
            .current_dir(&dir)
            .env("CONSUL_HTTP_ADDR", address.to_string());
        let done = finish(command, "");
        assert!(done.out.contains("Usage: curia "), "{line}: {done:?}");
        assert_eq!(done.code, Some(done.err.contains("`--`").into()), "{line}");
        let connection = agent.accept().map(drop).map_err(|error| error.kind());
        assert_eq!(connection, Err(ErrorKind::WouldBlock), "{line}");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), FILES.len(), "{line}");
    }
}

#[test]
fn a_help_flag_is_a_value_only_after_two_dashes_or_for_a_child() {
    #[rustfmt::skip]
    const LINES: &[Row] = &[
        ("kv put -- k --help", 0, "Success"),
        ("kv put k -h", 1, "put `--` before"),
        ("kv put -token -h k v", 1, "write --token=-h"),
        ("kv put -h k -h", 0, "Usage: curia kv put"),
        ("kv get k", 0, "--help\n"),
        ("kv put k -- -h", 0, "Success"),
        ("kv get k", 0, "-h\n"),
        ("kv put k --", 0, "Success"),
        ("kv get k", 0, "--\n"),
        ("lock job -verbose -h", 1, "Usage: curia lock"),
        ("lock job echo child -h -- -h", 0, "child -h -- -h\n"),
        ("watch -type=nodes echo child -h ; false", 1, "child -h\n"),
    ];
    let dev = Dev::start();
    for (line, code, text) in LINES {
        dev.run(&Vec::from_iter(line.split(' '))).has(*code, text);
    }
}

/// The commands at and below `path` that have no subcommands, according to the help.
fn commands(path: &[&str]) -> Vec<String> {
    let help = finish(curia(&[path, &["-help"]].concat()), "").out;
    let Some((_, listed)) = help.split_once("\nCommands:\n") else {
        return vec![path.join(" ")];
    };
    let lines = listed
        .lines()
        .take_while(|line| line.is_empty() || line.starts_with(' '));
    let names = lines.filter_map(|line| {
        line.strip_prefix("  ")?
            .split(' ')
            .next()
            .filter(|it| !it.is_empty())
    });
    names
        .flat_map(|name| commands(&[path, &[name]].concat()))
        .collect()
}

#[test]
fn every_command_has_a_row() {
    let mut missing = BTreeSet::from_iter(commands(&[]));
    assert!(
        missing.len() >= 100,
        "the help was not understood: {missing:?}"
    );
    for line in all_lines() {
        missing.retain(|command| !format!("{line} ").starts_with(&format!("{command} ")));
    }
    assert!(missing.is_empty(), "add rows for {missing:?}");
}
