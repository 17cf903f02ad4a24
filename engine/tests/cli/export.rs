//! Tests that every stored key survives an export and an import, or that the export fails.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::{
    cli_support::{Dev, finish},
    cluster::{check, server::Server, wait_for},
};

fn contents(server: &Server) -> Vec<[Value; 3]> {
    let rows = server.get_ok("/v1/kv/?recurse").json();
    let content = |row: &Value| ["Key", "Flags", "Value"].map(|field| row[field].clone());
    rows.as_array().unwrap().iter().map(content).collect()
}

#[test]
fn unusual_keys_survive_in_a_batch_and_alone() {
    let mut dev = Dev::start();
    let long = "\u{1}".repeat(8192);
    let keys = [
        "a",
        "/a",
        "//a",
        "/",
        "a/",
        "a//b",
        "a/b",
        ".",
        "..",
        "a/./b",
        "a/../b",
        "a/..",
        " ",
        "%2F",
        "a?b#c",
        "a\n",
        "\0",
        "\u{1b}[2J",
        "\u{feff}a",
        "\u{fffd}",
        r"\ufffd",
        r"\\ufffd",
        "<\u{2028}>",
        &long,
    ];
    let sets = keys.iter().enumerate().map(|(at, key)| {
        let flags = [0, 1, u64::MAX][at % 3];
        json!({"KV": {"Verb": "set", "Key": key, "Flags": flags, "Value": vec![0xff; at % 4]}})
    });
    dev.server()
        .put_ok("/v1/txn", Value::from_iter(sets).to_string());
    let stored = contents(dev.server());
    assert_eq!(stored.len(), keys.len());
    let exported = dev.run(&["kv", "export"]);
    assert_eq!((exported.code, &*exported.err), (Some(0), ""));
    let entries: Vec<Value> = serde_json::from_str(&exported.out).unwrap();
    let alone = entries.iter().map(|entry| json!([entry]).to_string());
    for documents in [vec![exported.out.clone()], alone.collect()] {
        dev.run(&["kv", "delete", "-all"]).has(0, "");
        for document in documents {
            let imported = dev.run_with(&document, &["kv", "import", "-"]);
            imported.has(0, "Imported: ");
            assert!(!imported.out.contains('\u{1b}'), "{imported:?}");
        }
        assert_eq!(contents(dev.server()), stored);
    }
}

#[test]
fn keys_that_are_not_utf8_fail_the_export_and_survive_its_remedy() {
    let mut dev = Dev::start();
    let paths = ["/v1/kv/ids/%5C%FE", "/v1/kv/ids/%5C%FF"];
    for path in paths {
        dev.server().put_true(path, path);
    }
    for line in [&["kv", "export"][..], &["kv", "export", "-partial", "ids/"]] {
        let exported = dev.run(line);
        exported.has(1, "has bytes that are not UTF-8");
        assert_eq!(exported.out, "");
    }
    let archive = dev.dir().join("keys.snap").display().to_string();
    dev.run(&["snapshot", "save", &archive]).has(0, "");
    dev.run(&["kv", "delete", "-all"]).has(0, "");
    dev.run(&["kv", "restore", &archive, "ids/"]).has(0, "");
    for path in paths {
        assert_eq!(dev.server().get_ok(&format!("{path}?raw")).text(), path);
    }
}

#[test]
fn a_document_beyond_the_memory_passes_a_temporary_file() {
    let dev = Dev::start();
    let value = "QUJD".repeat(100_000);
    let entry = |number| json!({"key": format!("k/{number:02}"), "flags": 0, "value": value});
    let entries = Value::from_iter((0..22).map(entry));
    let document = entries.to_string();
    let run = |words: &[&str], input: &str, directory: &str| {
        let mut command = dev.command(words);
        command.env("TMPDIR", dev.dir().join(directory));
        finish(command, input)
    };
    let import = ["kv", "import", "-"];
    let cut = &document[..document.len() - 1];
    run(&import, cut, "").has(1, "EOF while parsing a list");
    run(&import, &document, "missing").has(1, "TMPDIR chooses");
    run(&["kv", "export"], "", "missing").says("[]\n");

    run(&import, &document, "").has(0, "Imported: k/21");
    let failed = run(&["kv", "export"], "", "missing");
    failed.has(1, "TMPDIR chooses");
    assert_eq!(failed.out, "");
    let exported = run(&["kv", "export"], "", "").out;
    assert!(serde_json::from_str::<Value>(&exported).unwrap() == entries);
}

#[test]
fn an_import_adapts_to_lower_limits_and_to_shards_on_its_way() {
    let dev = Dev::start_with(&["-shards=4", "-set=limits.txn_max_ops=50"]);
    wait_for("a leader", || {
        let listed = dev.run(&["kv", "get", "-recurse"]);
        check(listed.code == Some(0), || listed.err)
    });
    // The first keys share a shard, and end within a batch.
    let first = (0..200).map(|number| format!("a/{number:03}"));
    let keys = Vec::from_iter(first.chain((0..200).map(|number| format!("b{number:03}/k"))));
    let document = Value::from_iter(keys.iter().map(|key| json!({"key": key})));
    let imported = dev.run_with(&document.to_string(), &["kv", "import", "-"]);
    assert_eq!((imported.code, &*imported.err), (Some(0), ""));
    let mut reported = Vec::from_iter(imported.out.lines().map(|line| &line["Imported: ".len()..]));
    reported.sort_unstable();
    assert_eq!(reported, keys);
    let listing = dev.run(&["kv", "get", "-recurse", "-format=json"]).out;
    let rows: Vec<Value> = serde_json::from_str(&listing).unwrap();
    assert!(
        rows.iter()
            .map(|row| row["Key"].as_str().unwrap())
            .eq(&keys)
    );
    let indexes = BTreeSet::from_iter(rows.iter().map(|row| row["ModifyIndex"].as_u64()));
    assert!(indexes.len() <= 20, "{indexes:?}");
}
