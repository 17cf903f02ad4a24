//! Compares the services and checks that each standby's agent will have with those in Consul's archive.
//!
//! An agent removes from the catalog what it does not have, and the removal of a check ends its sessions. A standby
//! cannot find all such items itself, because ACLs may hide them from its tokens. So it lists digests of its own items
//! in a rehearsal, and the command, which has the archive, compares them.
//!
//! The list is the `Problem` of the standby's report, so a command that does not compare it refuses the switch. A
//! report has room for one part of a long list. The attempt's number selects the part, and the command asks until it
//! has them all.
//!
//! ```text
//! registrations=PART/PARTS:DIGEST…; ADVICE        a digest is 8 hexadecimal digits
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use curia_collections::Collect;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{Report, inventory::Inventory, names::named};

const TAG: &str = "registrations=";
const ADVICE: &str = "use the command of release 0.10 or later";
const DIGEST_CHARS: usize = 8;
/// Most digests in one report.
const PART_DIGESTS_MAX: usize = 64;
/// Most parts of a list. They hold more than an agent's limits on services and checks allow.
const PARTS_MAX: u64 = 4096;
/// How often the command asks for each part of a list, because the number of parts may change meanwhile.
const ASKS_PER_PART_MAX: u64 = 3;

/// A service or check of one node, by its ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// A service.
    Service(String),
    /// A check of the node, or of a service.
    Check(String),
}

/// The hash of an [`Item`]. Standbys and commands of different releases must agree on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ItemHash(u64);

impl ItemHash {
    fn of(item: &Item) -> Self {
        Self(match item {
            Item::Service(id) => xxh3_64_with_seed(id.as_bytes(), 0),
            Item::Check(id) => xxh3_64_with_seed(id.as_bytes(), 1),
        })
    }

    fn part(self, parts: u64) -> u64 {
        (self.0 >> u32::BITS) % parts
    }

    fn digest(self) -> u32 {
        self.0 as u32
    }
}

/// The part of the list of `items` that answers the rehearsal with the number `attempt`.
pub fn list(items: impl IntoIterator<Item = Item>, attempt: u64) -> String {
    let hashes = items
        .into_iter()
        .map(|item| ItemHash::of(&item))
        .collect_set();
    let fits = |parts: u64| {
        let mut sizes = vec![0; parts as usize];
        for hash in &hashes {
            sizes[hash.part(parts) as usize] += 1;
        }
        sizes.iter().all(|size| *size <= PART_DIGESTS_MAX)
    };
    // A power of two, so that a few registrations more or less seldom change it.
    let mut parts = 1;
    while parts < PARTS_MAX && !fits(parts) {
        parts *= 2;
    }
    let part = attempt % parts;
    let mut text = format!("{TAG}{part}/{parts}:");
    for hash in hashes.iter().filter(|hash| hash.part(parts) == part) {
        write!(text, "{:0DIGEST_CHARS$x}", hash.digest()).expect("a string grows");
    }
    format!("{text}; {ADVICE}")
}

/// The result of [`list`], parsed.
struct Part {
    number: u64,
    parts: u64,
    digests: BTreeSet<u32>,
}

impl Part {
    fn parse(text: &str) -> Option<Self> {
        let (number, rest) = text.strip_prefix(TAG)?.split_once('/')?;
        let (parts, rest) = rest.split_once(':')?;
        let digests = rest.split_once(';')?.0.as_bytes().chunks(DIGEST_CHARS);
        let digest = |digits| u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let part = Self {
            number: number.parse().ok()?,
            parts: parts.parse().ok()?,
            digests: digests.map(digest).collect::<Option<_>>()?,
        };
        (part.number < part.parts && part.parts <= PARTS_MAX).then_some(part)
    }
}

/// What one standby has listed so far.
#[derive(Debug, Default)]
struct List {
    parts: u64,
    /// By the number of their part.
    digests: BTreeMap<u64, BTreeSet<u32>>,
    answers: u64,
}

impl List {
    fn is_complete(&self) -> bool {
        self.digests.len() as u64 == self.parts
    }

    fn lacks(&self, item: &Item) -> bool {
        let hash = ItemHash::of(item);
        let part = self.digests.get(&hash.part(self.parts));
        part.is_some_and(|digests| !digests.contains(&hash.digest()))
    }
}

/// The lists of all standbys.
#[derive(Debug, Default)]
pub struct Lists {
    /// By their nodes' names in lower case.
    by_node: BTreeMap<String, List>,
    /// The number of the last rehearsal.
    attempt: u64,
}

impl Lists {
    /// Takes the list out of each report that answers the rehearsal `attempt`, which leaves it without a problem.
    pub fn take(&mut self, attempt: u64, reports: &mut [Report]) {
        self.attempt = attempt;
        for report in reports {
            let Some(part) = Part::parse(&report.problem).filter(|_| report.attempt == attempt)
            else {
                continue;
            };
            report.problem.clear();
            let list = self.by_node.entry(report.node.to_lowercase()).or_default();
            if list.parts != part.parts {
                list.digests.clear();
                list.parts = part.parts;
            }
            list.digests.insert(part.number, part.digests);
            list.answers += 1;
        }
    }

    /// Whether one of these standbys should be asked for another part.
    pub fn awaits_more(&self, standbys: &[Report]) -> bool {
        let list_of = |standby: &Report| self.by_node.get(&standby.node.to_lowercase());
        let mut lists = standbys.iter().filter_map(list_of);
        lists.any(|list| !list.is_complete() && list.answers < ASKS_PER_PART_MAX * list.parts)
    }

    /// What a switch would lose, by an archive that was saved after the lists. `listed_after` is an index of Consul's from
    /// before the first list: a later registration may be missing from a list, and is imported at the switch.
    pub fn compare(&self, standbys: &[Report], copy: &Inventory, listed_after: u64) -> Vec<String> {
        let mut found = Vec::new();
        let mut unlisted = Vec::new();
        // Any other standby has an obstacle of its own.
        let is_ready = |standby: &&Report| standby.confirms(self.attempt);
        for standby in standbys.iter().filter(is_ready) {
            let node = standby.node.to_lowercase();
            let Some(list) = self.by_node.get(&node) else {
                unlisted.push(node);
                continue;
            };
            if !list.is_complete() {
                found.push(format!(
                    "the standby {node:?} has not listed all its services and checks; run the command again"
                ));
            }
            let items = copy.items(&node, listed_after);
            let missing = Vec::from_iter(items.filter(|item| list.lacks(item)));
            found.extend(losses(&node, &missing, copy));
        }
        if !unlisted.is_empty() {
            found.push(format!(
                "these standbys do not list their services and checks, and are too old for this command; upgrade to \
                 0.10 first: {}",
                named(unlisted)
            ));
        }
        found
    }
}

/// Names the `missing` items of a node, and what would end with them.
fn losses(node: &str, missing: &[&Item], copy: &Inventory) -> Vec<String> {
    let mut services = Vec::new();
    let mut checks = Vec::new();
    for item in missing {
        match item {
            Item::Service(id) => services.push(id),
            Item::Check(id) => checks.push(id),
        }
    }
    let mut lines = Vec::new();
    for (kind, ids) in [("services", services), ("checks", checks)] {
        if !ids.is_empty() {
            lines.push(format!(
                "the standby {node:?} lacks these {kind}, which a switch would remove; add them to curia's \
                 configuration and reload it with SIGHUP, or remove them from Consul: {}",
                named(ids)
            ));
        }
    }
    let sessions = copy.dependent_sessions(node, missing);
    if !sessions.is_empty() {
        lines.push(format!(
            "without those checks, the sessions {} of {node:?} would end, and lose their locks: {}",
            named(&sessions),
            named(copy.keys_held_by(&sessions))
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use curia_fsm::migration::REPORT_BYTES_MAX;
    use serde_json::json;

    use super::*;

    fn checks(count: usize) -> Vec<Item> {
        Vec::from_iter((0..count).map(|number| Item::Check(format!("c{number}"))))
    }

    /// Consul's node `App` with these items. A session depends on the check `c0`, and holds a lock.
    fn archive(items: &[Item]) -> Inventory {
        let mut copy = Inventory::default();
        for item in items.iter().chain([&Item::Check("serfHealth".into())]) {
            let row = match item {
                Item::Service(id) => {
                    json!({"Node": "App", "Service": {"ID": id, "CreateIndex": 5}})
                }
                Item::Check(id) => {
                    json!({"Node": "App", "Check": {"CheckID": id, "CreateIndex": 5}})
                }
            };
            copy.add("Register", &row);
        }
        let session = json!({"ID": "s", "Node": "App", "ServiceChecks": [{"ID": "c0"}]});
        copy.add("Session", &session);
        copy.add("KVS", &json!({"Key": "leader", "Session": "s"}));
        copy.add("KVS", &json!({"Key": "free"}));
        copy
    }

    fn report(attempt: u64, problem: String) -> Report {
        Report {
            node: "APP".into(),
            attempt,
            problem,
            ..Report::default()
        }
    }

    /// Asks as the command does. `answer` gives the standby's problem in an attempt.
    fn compare(answer: impl Fn(u64) -> String, copy: &Inventory, listed_after: u64) -> Vec<String> {
        let mut lists = Lists::default();
        let mut attempt = 7;
        loop {
            let mut reports = [report(attempt, answer(attempt))];
            assert!(reports[0].problem.len() <= REPORT_BYTES_MAX - 400);
            lists.take(attempt, &mut reports);
            if !lists.awaits_more(&reports) {
                return lists.compare(&reports, copy, listed_after);
            }
            attempt += 1;
        }
    }

    #[test]
    fn a_missing_check_is_named_with_its_sessions_and_locks_in_a_list_of_any_length() {
        for count in [1, PART_DIGESTS_MAX + 1, 2000] {
            let all = checks(count);
            let copy = archive(&all);
            let obstacles = |own: &[Item]| compare(|attempt| list(own.to_vec(), attempt), &copy, 5);
            assert_eq!(obstacles(&checks(count + 1)), [""; 0]);
            let found = obstacles(&all[1..]);
            assert_eq!(found.len(), 2, "{found:?}");
            assert!(found[0].contains("these checks") && found[0].ends_with(r#"["c0"]"#));
            assert!(found[1].contains(r#"["s"]"#) && found[1].ends_with(r#"["leader"]"#));
        }
    }

    #[test]
    fn a_check_does_not_stand_for_a_service_and_a_later_registration_is_not_compared() {
        let copy = archive(&[Item::Service("c0".into())]);
        let obstacles = |index| compare(|attempt| list(checks(1), attempt), &copy, index);
        let found = obstacles(5);
        assert!(found.len() == 1 && found[0].contains("these services"));
        assert_eq!(obstacles(4), [""; 0]);
    }

    #[test]
    fn a_list_that_never_becomes_complete_is_an_obstacle() {
        let found = compare(|_| list(checks(200), 0), &archive(&[]), 5);
        assert!(found[0].contains("has not listed all"));
        let parts = |parts| Part::parse(&format!("{TAG}0/{parts}:;")).is_some();
        assert!(parts(PARTS_MAX) && !parts(PARTS_MAX + 1) && !parts(0));
    }

    #[test]
    fn a_standby_without_a_list_is_too_old() {
        let found = compare(|_| String::new(), &archive(&[]), 5);
        assert!(found.len() == 1 && found[0].contains("upgrade to 0.10 first"));
    }

    #[test]
    fn the_format_of_a_list_stays() {
        let text = list([Item::Service("web".into()), Item::Check("web".into())], 3);
        assert_eq!(
            text,
            format!("registrations=0/1:bcfe2d1f777e20fa; {ADVICE}")
        );
    }
}
