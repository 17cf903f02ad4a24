//! Tests of the commands for TTLs, counters, sequences and ranges.

use serde_json::Value;

use crate::cli_support::{Dev, Outcome};

fn kv(dev: &Dev, line: &str) -> Outcome {
    dev.run(&Vec::from_iter(["kv"].into_iter().chain(line.split(' '))))
}

/// The whole hours that a key has left.
fn hours_left(dev: &mut Dev, key: &str) -> Option<u64> {
    let rows: Value = dev.server().get_ok(&format!("/v1/kv/{key}")).json();
    rows[0]["TTL"].as_str()?.split_once('h')?.0.parse().ok()
}

#[test]
fn a_ttl_is_set_kept_and_removed() {
    let mut dev = Dev::start();
    for (line, hours) in [
        ("put -ttl=5h30m k 1", Some(5)),
        ("put -keep-ttl k 2", Some(5)),
        ("add k 1", Some(5)),
        ("expire k 7h30m", Some(7)),
        ("expire k 0", None),
        ("add -ttl=2h30m k 1", Some(2)),
        ("put k 1", None),
    ] {
        kv(&dev, line).has(0, "");
        assert_eq!(hours_left(&mut dev, "k"), hours, "{line}");
    }
    for (line, why) in [
        ("put -ttl=30 k v", "give a duration"),
        ("put -ttl=0 k v", "give a duration"),
        ("put -ttl=1h -keep-ttl k v", "both"),
        (
            "put -ttl=1h -acquire -session=s k v",
            "a lock ends with its session",
        ),
        ("put -ttl=1h k", "Missing DATA"),
        ("put -ttl=1h -cas k v", "CAS failed"),
        ("expire missing 1h", "\"missing\""),
        ("expire k", "Give KEY and TTL"),
        ("add -max=1 k 1", "Failed adding"),
        ("add k one", "decimal integer"),
        ("get -limit=1 k", "need -recurse or -keys"),
    ] {
        kv(&dev, line).has(1, why);
    }
    assert_eq!(dev.value("k").as_deref(), Some("1"));
}

#[test]
fn ttls_survive_an_export_and_a_restore_of_keys() {
    let mut dev = Dev::start();
    let keys = ["a/1", "a/2", "b/1"];
    for key in keys {
        kv(&dev, &format!("put -ttl=3h30m {key} v")).has(0, "");
    }
    let archive = dev.dir().join("keys.snap").display().to_string();
    dev.run(&["snapshot", "save", &archive]).has(0, "");
    // Two keys are written in a transaction, and one by its path.
    let exports = ["a/", "b/"].map(|prefix| dev.run(&["kv", "export", prefix]).out);
    kv(&dev, "delete -all").has(0, "");
    for export in exports {
        dev.run_with(&export, &["kv", "import", "-"]).has(0, "");
    }
    assert_eq!(keys.map(|key| hours_left(&mut dev, key)), [Some(3); 3]);
    kv(&dev, "delete -all").has(0, "");
    for prefix in ["a/", "b/"] {
        dev.run(&["kv", "restore", &archive, prefix]).has(0, "");
    }
    assert_eq!(keys.map(|key| hours_left(&mut dev, key)), [Some(3); 3]);
    let restore = ["kv", "restore", "-overwrite", "-all", &archive];
    dev.run(&restore).has(0, "3 equal");
    for line in ["expire a/1 0", "expire a/2 10m", "expire b/1 9h"] {
        kv(&dev, line).has(0, "");
    }
    dev.run(&restore).has(0, "3 overwritten");
    assert_eq!(keys.map(|key| hours_left(&mut dev, key)), [Some(3); 3]);
    kv(&dev, "get -detailed a/1").has(0, "TTL              3h");
    let import = ["kv", "import", r#"[{"key": "c", "ttl": "0s"}]"#];
    dev.run(&import).has(1, "is not a duration");
}

#[test]
fn a_restore_of_keys_removes_a_later_ttl() {
    let mut dev = Dev::start();
    kv(&dev, "put k v").has(0, "");
    let archive = dev.dir().join("keys.snap").display().to_string();
    dev.run(&["snapshot", "save", &archive]).has(0, "");
    kv(&dev, "expire k 5h").has(0, "");
    dev.run(&["kv", "restore", &archive, "k"])
        .has(0, "1 differing");
    dev.run(&["kv", "restore", "-overwrite", &archive, "k"])
        .has(0, "1 overwritten");
    assert_eq!(hours_left(&mut dev, "k"), None);
}

#[test]
fn a_listing_has_bounds_an_order_and_a_count() {
    let dev = Dev::start();
    for key in ["a", "b", "c", "d"] {
        kv(&dev, &format!("put q/{key} {key}")).has(0, "");
    }
    for (line, out) in [
        ("get -count q/", "4\n"),
        ("get -count -start=q/b -end=q/d q/", "2\n"),
        ("get -count -start=/q/b -end=/q/d /q/", "2\n"),
        ("get -keys -start-after=/q/c /q/", "q/d\n"),
        ("get -count other/", "0\n"),
        ("get -keys -reverse -start-after=q/c q/", "q/b\nq/a\n"),
        ("get -recurse -reverse -limit=1 q/", "q/d:d\n"),
        ("get -recurse -start=q/x q/", ""),
    ] {
        let outcome = kv(&dev, line);
        assert_eq!((outcome.code, &*outcome.out), (Some(0), out), "{line}");
    }
    let page = kv(&dev, "get -keys -limit=2 q/");
    assert!(page.err.contains("-start-after=\"q/b\""), "{page:?}");
}
