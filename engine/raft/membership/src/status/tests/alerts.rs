//! Holds the problems of the status against the alerts for Prometheus, and against the manual.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::status::document::{CAUSES, SYMPTOMS};

const ALERTS: &str = include_str!("../../../../../../docs/operating/alerts.yml");
const MANUAL: &str = include_str!("../../../../../../docs/operating/monitoring.md");

/// The problems that no alert has, with the reason.
#[rustfmt::skip]
const WITHOUT_ALERT: [(&str, &[&str]); 4] = [
    ("the alert of a related problem fires", &["server-waiting", "server-refused", "server-outdated", "other-cluster", "certificate-expired"]),
    ("the rules cover servers, and no client agents", &["no-server", "agent-not-registered"]),
    ("the alerts name causes, and leave latency and errors to each application", &["slow-commits", "stalled-commits", "failed-writes"]),
    ("no metric has the quantity", &["server-removed", "address-lost", "ignored-settings", "hold-missing", "plain-text", "packet-loss", "clock-skew", "registrations-refused", "replication-failing", "agents-attaching", "too-many-agents"]),
];

/// How the thresholds of an alert and of its problem relate. An alert also waits, whereas a problem shows at once.
enum Threshold {
    /// The alert's expression has this text, with the constants of the status.
    Same(String),
    /// An exception: the status measures this instead.
    Other(&'static str),
}

/// An alert, its problem, their threshold, and a change to three healthy voters that reaches it.
type Pair = (
    &'static str,
    &'static str,
    Threshold,
    fn(&mut [Observation]),
);

#[rustfmt::skip]
fn pairs() -> Vec<Pair> {
    use Threshold::{Other, Same};
    let same = |text: &str| Same(text.to_owned());
    vec![
        ("CuriaNoLeader", "no-leader", same("is_leader) == 0\n"),
            |it| figures(&mut it[0]).leaders.fill(None)),
        ("CuriaAllServersDown", "no-quorum", Other("the voters that a running server reaches"),
            |it| { it[0].response = Response::Silent; it[2].response = Response::Silent }),
        ("CuriaShardWithoutLeader", "stalled-sessions", Other("whether the same change still waits"),
            |it| figures(&mut it[0]).are_sessions_stalled = true),
        ("CuriaServerDown", "server-unreachable", Other("the server port, and not the scrape"),
            |it| it[2].response = Response::Silent),
        ("CuriaServerUnhealthy", "server-unhealthy", same("autopilot_healthy == 0\n"),
            |it| figures(&mut it[0]).has_unhealthy_server = true),
        ("CuriaNoFailureTolerance", "no-failure-tolerance", Other("the voters that are current, unless one was meant"),
            |it| it[2].is_voter = false),
        ("CuriaFrequentElections", "frequent-elections", Same(format!("[{}m])) > {FAILOVERS_MAX}\n", FAILOVERS_WINDOW.as_secs() / 60)),
            |it| { figures(&mut it[0]).failovers = FAILOVERS_MAX; figures(&mut it[1]).failovers = 1 }),
        ("CuriaSlowDisk", "slow-disk", Same(format!("> {SLOW_FLUSH_MS}\n")),
            |it| figures(&mut it[0]).flush = flush(SLOW_FLUSH_MS, SAMPLES_MAX)),
        ("CuriaSlowNetwork", "slow-network", Same(format!(">= {SLOW_ROUND_TRIP_MS}\n")),
            |it| it.iter_mut().flat_map(|it| figures(it).round_trips_ms.values_mut()).for_each(|ms| *ms = SLOW_ROUND_TRIP_MS)),
        ("CuriaHeavyClient", "heavy-client", same("heavy > 0\n"),
            |it| figures(&mut it[0]).heavy_clients.push(ClientRate::default())),
        ("CuriaServerBehind", "server-behind", Same(format!(">= {BEHIND_MS} ")),
            |it| figures(&mut it[2]).state_age_ms = Some(BEHIND_MS)),
        ("CuriaDiskNearlyFull", "disk-low", Same(format!("< 2^{}\n", (DISK_LOW_BYTES as f64).log2())),
            |it| figures(&mut it[0]).disk_room_bytes = Some(DISK_LOW_BYTES - 1)),
        ("CuriaWritesRefused", "disk-full", same(") > 0\n"),
            |it| figures(&mut it[0]).refusals.disk = 1),
        ("CuriaMemoryNearlyFull", "memory-low", Same(format!(">= {}\n", MEMORY_LOW_PERCENT as f64 / 100.0)),
            |it| figures(&mut it[0]).state_bytes = MEMORY_LOW_PERCENT),
        ("CuriaMemoryFull", "memory-full", same(") > 0\n"),
            |it| figures(&mut it[0]).refusals.memory = 1),
        ("CuriaDiskDamage", "disk-damage", same("damaged > 0\n"),
            |it| figures(&mut it[2]).damaged_files = 1),
        ("CuriaNoBackup", "no-backup", Same(format!("[{}h])) == 0\n", NO_BACKUP_S / 3600)),
            |it| figures(&mut it[0]).has_had_snapshot_agent = true),
        ("CuriaBackupsFail", "backups-failing", Same(format!("== 1\n        for: {}m\n", PENDING_BACKUP_SAMPLES_MAX / 60)),
            |it| figures(&mut it[0]).are_backups_failing = true),
        ("CuriaCertificateExpires", "certificate-expiring", same("certificates_due > 0\n"),
            |it| figures(&mut it[2]).certificates = certificate(1, true)),
        ("CuriaAuditEventsDropped", "audit-events-dropped", same(") > 0\n"),
            |it| figures(&mut it[2]).refusals.audit_events = 1),
        ("CuriaRequestsRefused", "requests-refused", same(") > 0\n"),
            |it| figures(&mut it[2]).refusals.limits = 1),
    ]
}

#[test]
fn each_alert_has_a_problem_with_its_threshold() {
    let rules = ALERTS.split("- alert: ").skip(1);
    let mut rules = BTreeMap::from_iter(rules.filter_map(|it| it.split_once('\n')));
    for (alert, kind, threshold, cause) in pairs() {
        let rule = rules
            .remove(alert)
            .unwrap_or_else(|| panic!("alerts.yml lacks {alert}"));
        let measure = match &threshold {
            Threshold::Same(text) => {
                assert!(rule.contains(text), "{alert} lacks {text:?}");
                text.as_str()
            }
            Threshold::Other(measure) => measure,
        };
        let mut members = cluster(3);
        cause(&mut members);
        let found = found(&members);
        assert!(
            found.contains(&format!(" {kind}@")),
            "{alert} ({measure}): {found}"
        );
    }
    assert!(rules.is_empty(), "no problem for {:?}", rules.keys());
}

#[test]
fn each_problem_has_an_alert_or_a_reason_and_its_row_in_the_manual() {
    let alerts = BTreeMap::from_iter(pairs().into_iter().map(|(alert, kind, ..)| (kind, alert)));
    let exceptions = BTreeSet::from_iter(WITHOUT_ALERT.iter().flat_map(|(_, kinds)| *kinds));
    for kind in SYMPTOMS.iter().chain(CAUSES) {
        assert_ne!(
            alerts.contains_key(kind),
            exceptions.contains(kind),
            "{kind}"
        );
        let row = MANUAL
            .lines()
            .find(|it| it.starts_with(&format!("| `{kind}`")));
        let end = alerts
            .get(kind)
            .map_or("| |".to_owned(), |it| format!("| `{it}` |"));
        assert!(row.is_some_and(|it| it.ends_with(&end)), "{kind}: {row:?}");
    }
}
