//! Opens a whole data directory of each release, as `scripts/record-data` packed it.
//!
//! The release's own answers to a list of reads are packed with it. This build must give the same, before and
//! after a restart at its own feature level.

use std::{collections::BTreeSet, env, fs, fs::File, path::Path};

use flate2::read::GzDecoder;
use serde_json::Value;

use crate::cluster::{check, group::Group, server::Server, wait_for};

#[test]
fn release_0_1_opens() {
    opens("0.1", 1);
}

#[test]
fn release_0_2_opens() {
    opens("0.2", 1);
}

#[test]
fn release_0_2_with_four_shards_opens() {
    opens("0.2", 4);
}

#[test]
fn release_0_3_opens() {
    opens("0.3", 1);
}

#[test]
fn release_0_3_with_four_shards_opens() {
    opens("0.3", 4);
}

#[test]
fn release_0_4_opens() {
    opens("0.4", 1);
}

#[test]
fn release_0_4_with_four_shards_opens() {
    opens("0.4", 4);
}

#[test]
fn release_0_5_opens() {
    opens("0.5", 1);
}

#[test]
fn release_0_5_with_four_shards_opens() {
    opens("0.5", 4);
}

#[test]
fn release_0_6_opens() {
    opens("0.6", 1);
}

#[test]
fn release_0_6_with_four_shards_opens() {
    opens("0.6", 4);
}

#[test]
fn release_0_7_opens() {
    opens("0.7", 1);
}

#[test]
fn release_0_7_with_four_shards_opens() {
    opens("0.7", 4);
}

#[test]
fn release_0_8_opens() {
    opens("0.8", 1);
}

#[test]
fn release_0_8_with_four_shards_opens() {
    opens("0.8", 4);
}

#[test]
fn release_0_9_opens() {
    opens("0.9", 1);
}

#[test]
fn release_0_9_with_four_shards_opens() {
    opens("0.9", 4);
}

#[test]
fn release_0_10_opens() {
    opens("0.10", 1);
}

#[test]
fn release_0_10_with_four_shards_opens() {
    opens("0.10", 4);
}

fn opens(release: &str, shards: usize) {
    let mut group = Group::with_defaults();
    let home = group.home().to_owned();
    let name = format!("tests/released_data/{release}-shards-{shards}.tar.gz");
    let packed = File::open(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).unwrap();
    tar::Archive::new(GzDecoder::new(packed))
        .unpack(&home)
        .unwrap();
    let answers = fs::read_to_string(home.join("answers.txt")).unwrap();
    let (root, _) = answers.split_once(' ').unwrap();
    assert!(answers.lines().count() >= 19);

    let server = group.add_plain(&[
        format!("-config-file={}", home.join("config.hcl").display()),
        format!("-shards={shards}"),
        format!("-executors={}", shards.min(2)),
    ]);
    // `scripts/test-arm64` names its emulated build.
    if let Some(other) = env::var_os("CURIA_TEST_DATA_WITH") {
        server.program[0] = other;
    }
    fs::rename(home.join("data"), &server.data).unwrap();
    assert!(
        server.snapshots().len() >= shards,
        "{:?}",
        server.snapshots()
    );

    server.start();
    wait_for("this build's feature level", || {
        let state = get(server, root, "operator/autopilot/state")?;
        check(state["FeatureLevel"] == curia_fsm::FEATURE_LEVEL, || {
            state.to_string()
        })
    });
    assert_same_answers(server, &answers);
    if shards > 1 && matches!(release, "0.2" | "0.3") {
        assert_index_exceeds_former_sum(server, root, shards);
    }
    server.put_through_elections(&format!("/v1/kv/later/key?token={root}"), b"written");
    server.kill();

    server.start();
    let later = wait_for("the new key", || get(server, root, "kv/later/key"));
    assert_eq!(later[0]["Value"], "d3JpdHRlbg==");
    assert_same_answers(server, &answers);
    // With several shards, release 0.2 refuses this listing.
    let all = wait_for("all keys", || get(server, root, "kv/?keys"));
    let all: Vec<String> = serde_json::from_value(all).unwrap();
    let holding = (all.iter()).map(|key| {
        wire::Placement::new(shards as u16)
            .shard_of(key.as_bytes())
            .0
    });
    assert_eq!(BTreeSet::from_iter(holding).len(), shards);
    assert!(all.is_sorted() && all.iter().any(|key| key == "later/key"));
    if release == "0.10" {
        assert_ttls_of_a_year(server, root);
    }
    // The agent registers this with the token that the release has stored.
    wait_for("the agent's service in the catalog", || {
        let found = get(server, root, "catalog/service/local-new")?;
        check(found[0]["Address"] == server.ip.to_string(), || {
            found.to_string()
        })
    });
}

/// Below feature level 6, the index of a listing across shards was the sum of each shard's last change.
fn assert_index_exceeds_former_sum(server: &Server, token: &str, shards: usize) {
    let index = |path: &str| -> u64 {
        let answer = server
            .http()
            .get(&format!("/v1/kv/{path}?recurse&token={token}"))
            .unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.header("x-consul-index").parse().unwrap()
    };
    let folders = wait_for("the folders", || get(server, token, "kv/?keys&separator=/"));
    let folders: Vec<String> = serde_json::from_value(folders).unwrap();
    let mut parts = vec![0; shards];
    for folder in folders {
        let shard = usize::from(
            wire::Placement::new(shards as u16)
                .shard_of(folder.as_bytes())
                .0,
        );
        parts[shard] = index(&folder).max(parts[shard]);
    }
    let listed = index("");
    assert!(listed > parts.iter().sum(), "{parts:?}, then {listed}");
    server.put_through_elections(&format!("/v1/kv/later/first?token={token}"), b"");
    assert!(index("later/first") > listed);
}

/// The rest of a TTL falls, so the recorded answers leave these keys out.
fn assert_ttls_of_a_year(server: &Server, token: &str) {
    for key in ["kv/timed/old", "kv/timed/new"] {
        let rows = wait_for(key, || get(server, token, key));
        let rest = rows[0]["TTL"].as_str().unwrap_or_default();
        assert!(
            rest.starts_with("8759h") || rest.starts_with("8760h"),
            "{rows}"
        );
    }
}

fn get(server: &Server, token: &str, path: &str) -> Result<Value, String> {
    let answer = server
        .http()
        .get_with(&format!("/v1/{path}"), "X-Consul-Token", token);
    let answer = answer.map_err(|why| format!("{why:?}"))?;
    check(answer.status == 200, || answer.text())?;
    Ok(answer.json())
}

fn assert_same_answers(server: &Server, answers: &str) {
    for line in answers.lines() {
        let [token, path, recorded] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("not a token, a path and an answer: {line}");
        };
        let recorded: Value = serde_json::from_str(recorded).unwrap();
        let now = wait_for(path, || get(server, token, path));
        assert!(
            contains(&now, &recorded),
            "{path}:\n{now}\ninstead of\n{recorded}"
        );
    }
}

/// Whether `now` equals `recorded`, apart from fields that later releases have added.
fn contains(now: &Value, recorded: &Value) -> bool {
    match (now, recorded) {
        (Value::Object(now), Value::Object(recorded)) => recorded
            .iter()
            .all(|(name, recorded)| now.get(name).is_some_and(|now| contains(now, recorded))),
        (Value::Array(now), Value::Array(recorded)) => {
            now.len() == recorded.len() && now.iter().zip(recorded).all(|(a, b)| contains(a, b))
        }
        _ => now == recorded,
    }
}
