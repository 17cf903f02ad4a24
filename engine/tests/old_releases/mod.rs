//! Checks that only the replay of old logs, the readers of formats and their tests name a release before 0.10.
//!
//! Older agents are refused, so any other code for such a release would be dead.

use super::{files, read, root};

/// The starts of the paths that may name such a release.
const ALLOWED: &[&str] = &[
    // The replay of old logs.
    "engine/store/fsm/src/legacy",
    "engine/store/fsm/src/level.rs",
    "engine/store/fsm/src/tests/replay",
    // The readers of formats, and their tests.
    "engine/api/config/src/acl.rs",
    "engine/api/config/src/security.rs",
    "engine/api/registry/src/consul_dir.rs",
    "engine/api/registry/src/local/files.rs",
    "engine/api/registry/src/local/tests/newer_kinds.rs",
    "engine/process/cli/src/commands/cluster/state.rs",
    "engine/process/cli/src/commands/cluster/survey.rs",
    "engine/process/cli/src/config/last_start.rs",
    "engine/process/cli/src/config/options.rs",
    "engine/process/cli/src/config/server_port.rs",
    "engine/process/server/src/executor/logs.rs",
    "engine/process/server/src/start.rs",
    "engine/process/server/src/startup/logs.rs",
    "engine/raft/cluster/src/departure.rs",
    "engine/raft/cluster/src/origin.rs",
    "engine/raft/membership/src/clients/known_servers.rs",
    "engine/raft/wal/src/walk.rs",
    "engine/store/archive/src/container.rs",
    "engine/store/archive/src/shapes.rs",
    "engine/store/archive/src/tests/current_consul.rs",
    "engine/store/definitions/src/registration/parser/check.rs",
    "engine/tests/acl/safe_defaults.rs",
    "engine/tests/cli/cluster/mod.rs",
    "engine/tests/links/client_identity.rs",
    "engine/tests/releases/data.rs",
    "engine/tests/releases/protection.rs",
    "wire/frames/src/members.rs",
    "wire/frames/src/peer_set.rs",
    "wire/tests/peer_set.rs",
    // The refusals, their tests, and the test of this rule.
    "engine/process/cli/src/config/check.rs",
    "engine/tests/releases/floor.rs",
    "engine/tests/releases/hold.rs",
    "engine/tests/old_releases/",
];

/// A number after one of these words is a release, unless a unit follows it.
const BEFORE_RELEASE: [&str; 7] = [
    "release", "releases", "curia", "before", "since", "until", "than",
];
const UNITS: [&str; 4] = ["s", "ms", "µs", "%"];

/// The first words of `text` that name a release from 0.1 to 0.9. They may span lines, or be part of an identifier.
fn old_release(text: &str) -> Option<String> {
    let text = text
        .to_lowercase()
        .replace("_0_", " 0.")
        .replace("up to", "until");
    let words = text.split(|c: char| !(c.is_alphanumeric() || c == '.' || c == '%'));
    let words = words
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| !word.is_empty());
    let words = Vec::from_iter(words.chain([""]));
    let is_old = |number: &str| {
        matches!(
            number.as_bytes(),
            [b'0', b'.', b'1'..=b'9'] | [b'0', b'.', b'1'..=b'9', b'.', ..]
        )
    };
    let found = words.windows(3).find(|words| {
        BEFORE_RELEASE.contains(&words[0]) && is_old(words[1]) && !UNITS.contains(&words[2])
    })?;
    Some(found[..2].join(" "))
}

#[test]
fn a_release_is_told_from_other_numbers() {
    for (text, names_one) in [
        ("Release 0.1 sends none.", true),
        ("// a server of release\n// 0.8.", true),
        ("never up to 0.7", true),
        ("fn release_0_4_opens()", true),
        ("needs curia 0.6.0", true),
        ("release 0.9", true),
        ("release 0.10", false),
        ("more than 0.5 s, or up to 0.2 %", false),
        ("raft-rs 0.7", false),
    ] {
        assert_eq!(old_release(text).is_some(), names_one, "{text}");
    }
}

#[test]
fn only_replay_and_the_readers_of_formats_name_a_release_before_0_10() {
    let mut found = Vec::new();
    for extension in ["rs", "js", "go"] {
        for path in files(&["engine", "wire", "bench"], extension) {
            let inside = path.strip_prefix(root()).unwrap().to_string_lossy();
            let is_allowed = ALLOWED.iter().any(|start| inside.starts_with(start));
            if !is_allowed
                && !inside.contains("node_modules")
                && let Some(words) = old_release(&read(&path))
            {
                found.push(format!("{inside}: {words}"));
            }
        }
    }
    assert!(
        found.is_empty(),
        "the oldest peer is 0.10: delete the code for an older one, or add a reader of its stored data to ALLOWED: {found:#?}"
    );
}
