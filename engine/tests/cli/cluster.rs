//! Tests of `curia cluster` without root or systemd. `scripts/test-manual` runs its tasks on several machines.

use std::fs;

use serde_json::Value;

use crate::{
    cli_support::{Outcome, Running, curia, finish, finish_on_terminal, read, shell},
    cluster::group::Group,
};

const INSTALL: &str = "curia cluster bundle prod s1 | curia cluster install -dir='s 1'";

fn run(group: &Group, script: &str) -> Outcome {
    finish(shell(group.home(), script), "")
}

/// The folder `prod` of one server.
fn initialized() -> Group {
    let group = Group::empty();
    let init = format!("curia cluster init prod s1={}", group.ip(0));
    run(&group, &init).has(
        0,
        "curia cluster bundle prod s1 | ssh root@s1 curia cluster install",
    );
    group
}

fn digest(group: &Group, dir: &str) -> String {
    run(
        group,
        &format!("find '{dir}' -type f -exec sha256sum {{}} + | sort"),
    )
    .out
}

#[test]
fn a_server_is_set_up_in_a_folder_and_a_deleted_token_stays_deleted() {
    let group = initialized();
    let (ip, dir) = (group.ip(0), group.home().join("s 1"));
    run(&group, "curia cluster finish -timeout=1ms prod").has(1, "s1: no server answers");
    run(&group, INSTALL).has(
        0,
        &format!("curia agent -config-dir='{}/curia.d'", dir.display()),
    );
    fs::write(
        dir.join("curia.d/own.hcl"),
        format!("client_addr = \"{ip}\"\nexecutors = 1"),
    )
    .unwrap();
    let start = |name: &str, args: &[&str]| {
        let mut command = curia(args);
        command
            .current_dir(dir.join("backups"))
            .env("CONSUL_HTTP_ADDR", format!("{ip}:8500"));
        Running::start(command, group.home().join(name))
    };
    let _agent = start("agent.log", &["agent", "-config-dir=../curia.d"]);
    let _backups = start(
        "backups.log",
        &["snapshot", "agent", "-config-dir=../curia-snapshot.d"],
    );
    run(&group, "curia cluster finish prod").has(0, "Quorum: 1 of 1");
    run(
        &group,
        ". prod/env; curia kv put a 1; curia snapshot inspect 's 1'/backups/consul-*",
    )
    .has(0, "ACLToken");
    run(&group, "curia cluster init -rebuild prod").has(1, "s1 still answers");

    let plan: Value = serde_json::from_str(&read(&group.home().join("prod/cluster.json"))).unwrap();
    let dns = plan["machines"]["s1"]["tokens"]["dns"]["accessor"]
        .as_str()
        .unwrap();
    run(
        &group,
        &format!(". prod/env; curia acl token delete -id={dns}"),
    )
    .has(0, "deleted");
    run(&group, "curia cluster finish prod").has(1, "curia cluster bundle -replace prod s1");
    run(
        &group,
        &format!(". prod/env; curia acl token read -id={dns}"),
    )
    .has(1, "not found");
    run(&group, &INSTALL.replace("bundle", "bundle -replace")).has(0, "secrets.hcl.previous");
    assert!(dir.join("curia.d/own.hcl").exists() && !dir.join("curia.d/bootstrap.hcl").exists());

    let before = digest(&group, "s 1/curia.d");
    let other = format!(
        "curia cluster init other s1={ip}; {}",
        INSTALL.replace("prod", "other")
    );
    run(&group, &other).has(1, "has the data of another cluster");
    assert_eq!(digest(&group, "s 1/curia.d"), before);
}

#[test]
fn a_mistake_gets_its_own_error_and_changes_no_folder() {
    let group = initialized();
    run(
        &group,
        "curia cluster bundle -role=client prod far=203.0.113.9 >far",
    )
    .has(0, "");
    run(
        &group,
        "mkdir -p broken/curia.d; echo 'log_level = 7' >broken/curia.d/own.hcl",
    )
    .has(0, "");
    run(
        &group,
        "curia cluster bundle prod s1 >s1; head -c -1 s1 >cut",
    )
    .has(0, "");
    let before = [digest(&group, "prod"), digest(&group, "broken")];
    for (command, why) in [
        ("init prod s1=10.0.0.1", "other servers or settings"),
        ("init broken s1=10.0.0.1", "new or empty directory"),
        ("init new s1", "needs its IP address"),
        ("init new s1=0.0.0.0", "one of that machine's IP addresses"),
        (
            "init new s1=10.0.0.1 s2=10.0.0.1",
            "already the address of s1",
        ),
        ("init new 'a\"b=10.0.0.1'", "cannot be a machine's name"),
        (
            "init s1=10.0.0.1 s2=10.0.0.2",
            "the first argument is the folder",
        ),
        ("bundle new s1", "`curia cluster init` has created"),
        ("bundle prod s2", "has no machine \"s2\""),
        ("bundle -role=client prod web", "needs its IP address"),
        ("bundle -role=server prod far", "far is a client agent"),
        ("bundle prod s1=10.0.0.1", "use -replace"),
        ("remove prod s1", "too few servers"),
        (
            "install -dir=new <far",
            "this bundle is for far at 203.0.113.9",
        ),
        ("install -dir=new <cut", "not a whole bundle"),
        ("install -dir=broken <s1", "no valid configuration"),
    ] {
        run(&group, &format!("curia cluster {command}")).has(1, why);
    }
    let escape = "mkdir x; tar -xzf s1 -C x; cd x; touch ../a; tar -czPf - bundle.json ../a | curia cluster install -dir=../new";
    run(&group, escape).has(1, "\"../a\" is not a file in");
    for command in ["bundle -role=client prod web=10.0.0.9", "install -dir=new"] {
        finish_on_terminal(shell(group.home(), &format!("curia cluster {command}")))
            .has(1, "terminal");
    }
    run(
        &group,
        &format!("curia cluster init prod s1={}", group.ip(0)),
    )
    .has(0, "finish");
    assert_eq!([digest(&group, "prod"), digest(&group, "broken")], before);
    assert!(!group.home().join("new").exists());
    assert_eq!(run(&group, "find prod -perm /077").out, "");
}

#[test]
fn machines_that_are_added_at_the_same_time_are_all_in_the_folder() {
    let group = initialized();
    let add = "for n in {1..20}; do curia cluster bundle -role=client prod w$n=10.0.0.$n >/dev/null & done; wait";
    run(&group, add).has(0, "");
    let plan: Value = serde_json::from_str(&read(&group.home().join("prod/cluster.json"))).unwrap();
    assert_eq!(plan["machines"].as_object().unwrap().len(), 21);
}
