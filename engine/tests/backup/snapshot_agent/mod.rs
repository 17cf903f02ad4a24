//! Tests of `curia snapshot agent` with real servers, directories and a real S3 server.

mod disaster;
mod metrics;
mod rebuilt;
mod seaweedfs;

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use serde_json::{Value, json};

use self::seaweedfs::{SECRET, Seaweedfs};
use crate::{
    cli_support::{Outcome, Running, curia, finish},
    cluster::{
        acl::{ROOT, bearer, get, guarded},
        check,
        group::Group,
        server::Server,
        wait_for,
    },
};

const SAVING: &str = "Consul Snapshot Agent Saving Snapshots";

/// An agent of `server` without the environment, and so without the machine's AWS variables and files.
fn agent(server: &Server, flags: &[&str]) -> Command {
    let address = format!("-http-addr={}", server.http_address());
    let mut command = curia(&["snapshot", "agent", &address]);
    command.env_clear().args(flags);
    command
}

fn s3_agent(server: &Server, s3: &Seaweedfs, key_id: &str, flags: &[&str]) -> Command {
    let mut command = agent(server, flags);
    command.args([
        "-aws-s3-bucket=backups",
        "-aws-s3-region=us-east-1",
        "-log-level=trace",
    ]);
    command.arg(format!("-aws-s3-endpoint={}", s3.endpoint));
    command
        .env("AWS_ACCESS_KEY_ID", key_id)
        .env("AWS_SECRET_ACCESS_KEY", SECRET);
    command
}

#[track_caller]
fn assert_no_secret(output: &str) {
    for secret in [SECRET, ROOT, "X-Amz-"] {
        assert!(!output.contains(secret), "{secret}: {output}");
    }
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let mut names: Vec<String> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Waits until the agents' checks are these: the count of all, and the statuses of [`SAVING`].
fn wait_for_checks(server: &Server, count: usize, saving: &[&str]) {
    wait_for("the agents' checks", || {
        let checks = get(server, "/v1/health/checks/consul-snapshot", ROOT).json();
        let all = checks.as_array().unwrap();
        let of_saving = all.iter().filter(|check| check["Name"] == SAVING);
        let mut statuses: Vec<&str> = of_saving
            .map(|check| check["Status"].as_str().unwrap())
            .collect();
        statuses.sort_unstable();
        check(all.len() == count && statuses == saving, || {
            checks.to_string()
        })
    });
}

#[test]
fn an_agent_that_cannot_save_says_so_and_hands_over() {
    let group = guarded(1, json!({}));
    let server = &group[0];
    // The policy of docs/operating/snapshot-agent.md.
    let rules = r#"acl = "write"
        key "consul-snapshot/lock" { policy = "write" }
        session_prefix "" { policy = "write" }
        service "consul-snapshot" { policy = "write" }"#;
    let token = bearer(server, "snapshot-agent", rules);
    let start = |name: &str| {
        let folder = group.home().join(name);
        fs::create_dir(&folder).unwrap();
        let file = folder.with_extension("json");
        let snapshot = json!({"interval": "200ms", "retain": 2, "max_failures": 2,
            "local_scratch_path": group.home()});
        let config =
            json!({"token": token, "snapshot": snapshot, "local_storage": {"path": folder}});
        fs::write(&file, json!({ "snapshot_agent": config }).to_string()).unwrap();
        let command = agent(server, &[&format!("-config-file={}", file.display())]);
        (
            Running::start(command, folder.with_extension("out")),
            folder,
        )
    };
    let (mut first, first_folder) = start("first");
    first.wait_for_output("Saved snapshot");
    // It does not stop the agent, which the rest of the test needs.
    first.signal(libc::SIGHUP);
    let (mut second, folder) = start("second");
    wait_for_checks(server, 3, &["passing"]);
    assert_eq!(names_in(&folder), [""; 0], "a standby saves nothing");
    let foreign = [
        "backup.snap",
        "consul-0000000000000000001.snap",
        "consul-20260101.snap",
    ];
    fs::write(folder.join(foreign[0]), "").unwrap();
    fs::create_dir(folder.join(foreign[1])).unwrap();
    fs::write(folder.join(foreign[2]), "").unwrap();

    fs::rename(&first_folder, group.home().join("unmounted")).unwrap();
    first.wait_for_output("Lost leadership: 2 backups in a row failed");
    second.wait_for_output("Deleted snapshot");
    wait_for_checks(server, 4, &["critical", "passing"]);
    let checks = get(server, "/v1/agent/checks", ROOT).text();
    assert!(
        checks.contains(&format!("directory {}: ", first_folder.display())),
        "{checks}"
    );

    for agent in [&mut first, &mut second] {
        agent.signal(libc::SIGTERM);
        let (status, log) = agent.wait();
        assert!(status.success() && !log.contains(&token), "{log}");
    }
    wait_for_checks(server, 0, &[]);
    let lock = get(server, "/v1/kv/consul-snapshot/lock", ROOT).json();
    assert_eq!(lock[0]["Session"], Value::Null);

    // A signal may fall between a save and its retention, so the count is that of a complete run.
    let path = format!("-local-path={}", folder.display());
    let once = finish(
        agent(
            server,
            &["-interval=0", "-retain=2", &path, "-token", &token],
        ),
        "",
    );
    assert_eq!((once.code, &*once.err), (Some(0), ""));
    let mut names = names_in(&folder);
    assert_eq!(names.len(), foreign.len() + 2, "{names:?}");
    names.retain(|name| !foreign.contains(&&**name));
    assert_eq!(names.len(), 2, "{names:?}");
    for name in names {
        let file = folder.join(name);
        assert_eq!(
            fs::metadata(&file).unwrap().permissions().mode() & 0o777,
            0o600
        );
        let inspected = finish(curia(&["snapshot", "inspect", file.to_str().unwrap()]), "");
        assert!(inspected.out.contains("ACLToken"), "{inspected:?}");
    }
}

#[test]
fn an_agent_takes_over_its_registration_after_a_crash_of_its_machine() {
    let mut group = Group::formed(1, &[]);
    let path = format!("-local-path={}", group.home().display());
    let start = |group: &Group, log: &str| {
        Running::start(agent(&group[0], &[&path]), group.home().join(log))
    };
    let mut crashed = start(&group, "crashed.out");
    wait_for_checks(&group[0], 2, &["passing"]);
    crashed.signal(libc::SIGKILL);
    crashed.wait();
    group[0].kill();
    group[0].start();
    group[0].get_until_ok("/v1/catalog/nodes");

    // Its former session still has the lock, so it is a standby.
    let _restarted = start(&group, "restarted.out");
    wait_for_checks(&group[0], 1, &[]);
}

#[test]
fn a_directory_that_fails_does_not_stop_the_other_destinations() {
    let group = Group::formed(1, &[]);
    let folders = ["first", "second"].map(|name| group.home().join(name));
    for folder in &folders {
        fs::create_dir(folder).unwrap();
    }
    let blocks = folders.each_ref().map(|path| json!({ "path": path }));
    let config = json!({"snapshot_agent": {"backup_destinations": {"local_storage": blocks}}});
    let file = group.home().join("snapshot-agent.json");
    fs::write(&file, config.to_string()).unwrap();
    let file = format!("-config-file={}", file.display());
    let mut command = agent(&group[0], &["-interval=200ms", "-retain=0", &file]);
    command.env("TMPDIR", group.home());
    let running = Running::start(command, group.home().join("snapshot-agent.out"));
    running.wait_for_output("Saved snapshot");

    fs::rename(&folders[0], group.home().join("unmounted")).unwrap();
    running.wait_for_output(&format!(
        "Backup failed: directory {}: ",
        folders[0].display()
    ));
    let count = names_in(&folders[1]).len();
    wait_for("another archive", || {
        check(names_in(&folders[1]).len() > count, || running.output())
    });
}

#[test]
fn s3_loses_an_archive_only_after_a_newer_one_is_verified() {
    let group = Group::formed(1, &[]);
    let Some(s3) = Seaweedfs::start(group.home(), group.ip(1)) else {
        return;
    };
    let server = &group[0];
    let run = |command: Command| -> Outcome {
        let outcome = finish(command, "");
        assert_no_secret(&format!("{outcome:?}"));
        outcome
    };
    let once = |key_id: &str, flag: &str| {
        let flags = ["-interval=0", "-retain=1", "-aws-s3-key-prefix=a b+é", flag];
        s3_agent(server, &s3, key_id, &flags)
    };
    let foreign = [
        "a b+é/consul-1.snap",
        "a b+é/consul-old/consul-1000000000000000000.snap",
    ];
    foreign.iter().for_each(|key| s3.put(key, "foreign"));
    let archives = || {
        let mut keys = s3.keys("a b+é/");
        assert!(
            foreign
                .iter()
                .all(|key| keys.iter().any(|found| found == key)),
            "{keys:?}"
        );
        keys.retain(|key| !foreign.contains(&&**key));
        keys
    };
    let saved = run(once("admin", "-stale"));
    assert_eq!(saved.code, Some(0), "{saved:?}");
    let first = archives();
    assert_eq!(first.len(), 1);

    let mut wrong_secret = once("admin", "-stale=false");
    wrong_secret.env("AWS_SECRET_ACCESS_KEY", format!("{SECRET}!"));
    for (command, why) in [
        (wrong_secret, "status 403 (SignatureDoesNotMatch)"),
        (
            once("read-only", "-stale=false"),
            "(s3:PutObject): status 403",
        ),
    ] {
        let failed = run(command);
        assert!(
            failed.code == Some(1) && failed.err.contains(why),
            "{failed:?}"
        );
        assert_eq!(archives(), first);
    }
    let unverified = run(once("write-only", "-stale=false"));
    assert!(
        unverified.code == Some(1) && unverified.err.contains("(s3:GetObject)"),
        "{unverified:?}"
    );
    assert!(archives().contains(&first[0]));

    let flag = "-aws-s3-static-snapshot-name=latest.snap";
    for _ in 0..2 {
        assert_eq!(run(once("admin", flag)).code, Some(0));
    }
    assert_eq!(s3.keys("latest"), ["latest.snap"]);

    // More than one part, of values that do not compress.
    let mut rng = curia_fault::Rng(1);
    for key in 0..17 {
        let words = (0..64 * 1024).flat_map(|_| rng.next().to_le_bytes());
        server.put_through_elections(&format!("/v1/kv/{key}"), &words.collect::<Vec<u8>>());
    }
    let saved = run(once("admin", "-stale=false"));
    assert_eq!(saved.code, Some(0), "{saved:?}");
    let last = archives();
    assert!(last.len() == 1 && last != first, "{last:?}");
    let file = group.home().join("large.snap");
    let etag = s3.download(&last[0], &file);
    assert!(
        etag.ends_with("-2\""),
        "the ETag of an upload in two parts: {etag}"
    );
    let inspected = run(curia(&["snapshot", "inspect", file.to_str().unwrap()]));
    assert!(inspected.out.contains("8.5MB"), "{inspected:?}");
}
