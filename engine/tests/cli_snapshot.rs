//! Tests of `curia snapshot` against a real server: messages and exit codes match Consul's.

use std::{fs, os::unix::fs::PermissionsExt};

use curia_query::archive::container::{Meta, pack};

use crate::cli_support::Dev;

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
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["Meta"]["Index"], index);

    // A Consul server has its own lying open, with what is said of them in the same folder.
    let state = path("state.bin");
    let golden = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/query/golden/archive/state.bin"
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
        "/query/golden/archive/consul-1.8.7.snap"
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
    for command in ["save", "restore", "inspect"] {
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
