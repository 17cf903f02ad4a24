//! Tests of `curia snapshot` against a real server: messages and exit codes match Consul's.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    os::unix::fs::PermissionsExt,
    process::{Command, Stdio},
    thread,
};

use curia_archive::container::{Meta, pack};
use serde_json::{Value, json};

use crate::cli_support::{Dev, curia, finish, open_terminal};

#[test]
fn what_was_saved_is_inspected_and_restored() {
    let dev = Dev::start();
    let path = |name: &str| dev.dir().join(name).display().to_string();
    let file = path("backup.snap");
    assert_eq!(dev.run(&["kv", "put", "app/colour", "blue"]).code, Some(0));
    let saved = dev.run(&["snapshot", "save", &file]);
    let index = saved
        .out
        .strip_prefix("Saved and verified snapshot to index ");
    let index: u64 = index
        .and_then(|index| index.trim().parse().ok())
        .expect("an index");
    let mode = fs::metadata(&file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "all secrets are in it");
    let mut names = fs::read_dir(dev.dir())
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    assert!(!names.any(|name| name.to_string_lossy().ends_with(".unverified")));
    let named = ["snapshot", "save", "-append-filename", "status,dc", &file];
    assert_eq!(dev.run(&named).code, Some(0));
    assert!(fs::exists(path("backup-dc1-leader.snap")).unwrap());

    let shown = dev.run(&["snapshot", "inspect", "-kvdetails", &file]);
    for line in [
        &format!(" Index        {index}\n"),
        " Register  ",
        " app/colour  ",
    ] {
        assert!(
            shown.out.contains(line),
            "{line:?}: {}{}",
            shown.out,
            shown.err
        );
    }
    let json = dev.run(&["snapshot", "inspect", "-format=json", &file]).out;
    let json: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["Meta"]["Index"], index);

    // A Consul server has its own lying open, with what is said of them in the same folder.
    let state = path("state.bin");
    let golden = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/store/archive/golden/archive/state.bin"
    );
    fs::copy(golden, &state).unwrap();
    let alone = dev.run(&["snapshot", "inspect", &state]).err;
    let why = "Error reading meta.json from internal snapshot dir: ";
    assert!(alone.starts_with(why), "{alone}");
    fs::write(path("meta.json"), r#"{"ID":"2-7-1","Index":7,"CRC":"x"}"#).unwrap();
    let shown = dev.run(&["snapshot", "inspect", &state]).out;
    assert!(
        shown.contains(" Index        7\n") && shown.contains(" Register  "),
        "{shown}"
    );

    assert_eq!(dev.run(&["kv", "put", "app/colour", "red"]).code, Some(0));
    dev.run(&["snapshot", "restore", &file])
        .says("Restored snapshot\n");
    assert_eq!(dev.value("app/colour").as_deref(), Some("blue"));

    // What is there under the name is kept until there is something better.
    let whole = fs::read(&file).unwrap();
    let refused = dev.run(&["snapshot", "save", "-http-addr=127.0.0.1:1", &file]);
    assert!(
        refused
            .err
            .starts_with("Error saving snapshot: no server answers"),
        "{}",
        refused.err
    );
    assert!(fs::read(&file).unwrap() == whole);
    let damaged = path("damaged.snap");
    fs::write(&damaged, &whole[..whole.len() - 1]).unwrap();
    let refused = dev.run(&["snapshot", "restore", &damaged]);
    let why = "Error restoring snapshot: Unexpected response code: 500 (";
    assert!(
        refused.code == Some(1) && refused.err.starts_with(why),
        "{}",
        refused.err
    );
    let refused = dev.run(&["snapshot", "inspect", &damaged]);
    assert!(
        refused.err.starts_with("Error reading snapshot: "),
        "{}",
        refused.err
    );
}

#[test]
fn what_a_restore_leaves_out_is_printed() {
    let dev = Dev::start();
    // The archive's one session has a TTL, so it continues.
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/store/archive/golden/archive/consul-1.8.7.snap"
    );
    let done = dev.run(&["snapshot", "restore", archive]);
    let warnings = ["FederationState", "Intention"].map(|kind| {
        format!("Warning: skipped snapshot rows that curia does not support: {kind} (1)\n")
    });
    assert_eq!(
        (done.code, &*done.out, &*done.err),
        (Some(0), "Restored snapshot\n", &*warnings.concat())
    );
}

#[test]
fn restored_config_entries_have_no_field_that_consuls_command_line_refuses() {
    let dev = Dev::start();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/store/archive/golden/archive/consul-1.16.4.snap"
    );
    dev.run(&["snapshot", "restore", archive])
        .says("Restored snapshot\n");
    let shown = |kind: &str, name: &str| -> serde_json::Value {
        let done = dev.run(&["config", "read", "-kind", kind, "-name", name]);
        serde_json::from_str(&done.out).unwrap()
    };
    let mesh = shown("mesh", "mesh");
    let gateway = shown("ingress-gateway", "ig");
    let service = &gateway["Listeners"][0]["Services"][0];
    assert_eq!(mesh["Kind"], "mesh");
    assert_eq!(service["Name"], "web");
    let refused = [mesh.get("Name"), mesh.get("Hash"), service.get("Meta")];
    assert_eq!(refused, [None; 3]);
    assert_eq!(service.get("MaxConnections"), None);
}

#[test]
fn a_restore_reports_only_the_sessions_that_it_ends() {
    let dev = Dev::start();
    // Two nodes with a session each, in MessagePack. Only `dev` is a server.
    let state = b"\x81\xa9LastIndex\x05\x00\x81\xa4Node\xa3dev\x00\x81\xa4Node\xa3old\
        \x03\x83\xa2ID\xa1a\xa4Node\xa3dev\xaaNodeChecks\x91\xaaserfHealth\
        \x03\x83\xa2ID\xa1b\xa4Node\xa3old\xaaNodeChecks\x91\xaaserfHealth";
    let meta = Meta {
        version: 1,
        size: state.len() as u64,
        ..Meta::default()
    };
    let file = dev.dir().join("a.snap").display().to_string();
    fs::write(&file, pack(&meta, 0, &state[..], Vec::new()).unwrap()).unwrap();
    let done = dev.run(&["snapshot", "restore", &file]);
    let warning = "Warning: ended sessions without a TTL that depend on the serfHealth of a node that is not a server (1)\n";
    assert_eq!((done.code, &*done.err), (Some(0), warning));
}

#[test]
fn mistakes_are_named_and_rights_are_asked_for() {
    let dev = Dev::start_with_acls();
    let file = dev.dir().join("a.snap").display().to_string();
    for command in ["save", "restore", "inspect", "decode"] {
        dev.run(&["snapshot", command])
            .fails("Missing FILE argument");
        dev.run(&["snapshot", command, "a", "b"])
            .fails("Too many arguments (expected 1, got 2); flags come before FILE");
    }
    let refused = dev.run(&["snapshot", "save", &file]);
    let why = "Error saving snapshot: Unexpected response code: 403 (Permission denied";
    assert!(refused.err.starts_with(why), "{}", refused.err);
    assert!(!fs::exists(&file).unwrap());
    // More than a server reads of a body that it does not want.
    fs::write(&file, vec![7; 32 << 20]).unwrap();
    let refused = dev.run(&["snapshot", "restore", &file]);
    let why = "Error restoring snapshot: Unexpected response code: 403 (Permission denied";
    assert!(refused.err.starts_with(why), "{}", refused.err);
}

#[test]
fn an_archive_is_decoded_to_json_lines() {
    let decode = |file: &str| finish(curia(&["snapshot", "decode", file]), "");
    let rows = |file: &str| -> Vec<Value> {
        let decoded = decode(file);
        assert_eq!((decoded.code, &*decoded.err), (Some(0), ""));
        decoded
            .out
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    };
    let golden = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/store/archive/golden/archive/consul-1.8.7.snap"
    );
    let all = rows(golden);
    assert_eq!(all[0]["Type"], "SnapshotHeader");
    let summary = finish(curia(&["snapshot", "inspect", "-format=json", golden]), "");
    let summary: Value = serde_json::from_str(&summary.out).unwrap();
    assert_eq!(all[0]["Data"]["Index"], summary["Meta"]["Index"]);
    for kind in summary["Stats"].as_array().unwrap() {
        let count = all.iter().filter(|row| row["Type"] == kind["Name"]).count();
        assert_eq!(kind["Count"], count, "{kind}");
    }
    let first = |kind: &str| &all.iter().find(|row| row["Type"] == kind).unwrap()["Data"];
    assert!(first("ConfigEntry")["Entry"]["Kind"].is_string());
    assert_eq!(first("ACLToken")["Hash"].as_str().unwrap().len(), 44);
    assert!(
        first("ACLToken")["CreateTime"]
            .as_str()
            .unwrap()
            .starts_with("2026-")
    );

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.snap").display().to_string();
    let state = b"\x81\xa9LastIndex\x05\x02\x82\xa3Key\xa2a\n\xa5Value\xa2\xff\x00";
    let meta = Meta {
        size: state.len() as u64,
        ..Meta::default()
    };
    let archive = pack(&meta, 0, &state[..], Vec::new()).unwrap();
    fs::write(&file, &archive).unwrap();
    assert_eq!(
        rows(&file)[1],
        json!({"Type": "KVS", "Data": {"Key": "a\n", "Value": "/wA="}})
    );
    fs::write(&file, &archive[..archive.len() - 1]).unwrap();
    let refused = decode(&file);
    assert_eq!((refused.code, &*refused.out), (Some(1), ""));
}

/// Runs a command to its successful end; what it wrote to standard error, which is a terminal.
fn on_terminal(mut command: Command) -> String {
    let [screen, mut terminal] = open_terminal();
    command.env("TERM", "xterm").stdout(Stdio::null());
    let mut child = command
        .stderr(terminal.try_clone().unwrap())
        .spawn()
        .unwrap();
    // The end is marked, because a server that another test starts may inherit the terminal and keep it open.
    let reader = thread::spawn(move || {
        let mut shown = Vec::new();
        BufReader::new(screen).read_until(0, &mut shown).unwrap();
        shown
    });
    assert!(child.wait().unwrap().success());
    terminal.write_all(&[0]).unwrap();
    let shown = reader.join().unwrap();
    String::from_utf8_lossy(&shown).into_owned()
}

#[test]
fn save_and_restore_show_their_steps_on_a_terminal() {
    let dev = Dev::start();
    let file = dev.dir().join("a.snap").display().to_string();
    for (command, steps) in [
        (
            "save",
            &["Waiting for the server", "Downloading", "Verifying"][..],
        ),
        ("restore", &["Uploading", "Waiting for the servers"]),
    ] {
        let shown = on_terminal(dev.command(&["snapshot", command, &file]));
        assert!(steps.iter().all(|step| shown.contains(step)), "{shown:?}");
    }
}
