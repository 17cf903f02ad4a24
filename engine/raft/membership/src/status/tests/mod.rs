//! Tests of each rule of the status at its threshold.

mod alerts;
mod fleet;
mod hold;
mod may_stop;
mod memory;
mod protection;
mod samples;
mod shards;

use super::{
    agent_rules::*, cluster_rules::*, memory_rules::MEMORY_LOW_PERCENT, network_rules::*,
    recent::*, server_rules::*, symptom_rules::*, *,
};
use crate::clients::Standing;

const NOW_MS: u64 = 1_000_000;

/// Healthy voters `s0`, `s1` and so on with two shards, which `s0` leads.
fn cluster(size: u64) -> Vec<Observation> {
    let member = |id| Observation {
        id,
        name: format!("s{id}"),
        address: String::new(),
        is_voter: true,
        response: Response::Report(Box::new(Figures {
            leaders: vec![
                Some(KnownLeader {
                    term: 1,
                    raft_id: 0
                });
                2
            ],
            state_age_ms: Some(BEHIND_MS - 1),
            flush: flush(SLOW_FLUSH_MS - 1.0, SAMPLES_MAX),
            round_trips_ms: (0..size)
                .filter(|to| *to != id)
                .map(|to| (to, SLOW_ROUND_TRIP_MS - 1.0))
                .collect(),
            state_bytes: MEMORY_LOW_PERCENT - 1,
            state_capacity_bytes: 100,
            disk_free_bytes: Some(1 << 30),
            disk_room_bytes: Some(DISK_LOW_BYTES),
            certificates: certificate(5, false),
            time_ms: NOW_MS,
            samples: SAMPLES_MAX,
            links_max: 1000,
            commit_wait_ms: STALLED_COMMIT_MS - 1,
            without_archive_s: NO_BACKUP_S,
            ..Figures::default()
        })),
    };
    (0..size).map(member).collect()
}

fn flush(ms: f64, samples: usize) -> Option<Flush> {
    Some(Flush { ms, samples })
}

fn certificate(left_s: i64, is_due: bool) -> Vec<Certificate> {
    let what = "a.pem".to_owned();
    vec![Certificate {
        what,
        left_s,
        is_due,
        is_verified_by_peers: true,
    }]
}

fn figures(member: &mut Observation) -> &mut Figures {
    match &mut member.response {
        Response::Report(figures) => figures,
        other => panic!("{other:?}"),
    }
}

/// The verdict and the problems, as `s1` finds them.
fn found(members: &[Observation]) -> String {
    shown(&assess("s1", members, true))
}

fn shown(status: &Status) -> String {
    let problems = status
        .problems
        .iter()
        .map(|it| format!(" {}@{}", it.kind, it.server));
    status.verdict.name().to_owned() + &problems.collect::<String>()
}

fn states(members: &[Observation]) -> Vec<String> {
    assess("s1", members, true)
        .servers
        .into_iter()
        .map(|it| it.state)
        .collect()
}

#[test]
#[rustfmt::skip]
fn each_figure_causes_its_own_problem_from_its_threshold() {
    let check = |change: fn(&mut Figures), expected: &str| {
        let mut members = cluster(3);
        change(figures(&mut members[2]));
        assert_eq!(found(&members), expected);
    };
    check(|_| {}, "healthy");
    check(|it| it.flush = flush(SLOW_FLUSH_MS, FLUSH_SAMPLES_MIN), "warning slow-disk@s2");
    check(|it| it.flush = flush(900.0, FLUSH_SAMPLES_MIN - 1), "healthy");
    check(|it| it.state_age_ms = Some(BEHIND_MS), "warning server-behind@s2 no-failure-tolerance@");
    check(|it| it.state_age_ms = None, "warning server-behind@s2 no-failure-tolerance@");
    check(|it| it.state_bytes += 1, "warning memory-low@s2");
    check(|it| it.state_bytes = 150, "warning memory-low@s2");
    check(|it| it.state_capacity_bytes = 0, "healthy");
    check(|it| it.is_memory_full = true, "critical memory-full@s2");
    check(|it| it.refusals.memory = 1, "critical memory-full@");
    check(|it| { it.refusals.memory = 1; it.is_memory_full = true }, "critical memory-full@s2");
    check(|it| it.disk_room_bytes = Some(DISK_LOW_BYTES - 1), "warning disk-low@s2");
    check(|it| { it.disk_room_bytes = Some(0); it.disk_free_bytes = None }, "healthy");
    check(|it| { it.is_disk_full = true; it.state_bytes += 1 }, "critical disk-full@s2 memory-low@s2");
    check(|it| it.refusals.disk = 1, "critical disk-full@");
    check(|it| it.refusals.limits = 1, "warning requests-refused@s2");
    check(|it| it.certificates = certificate(0, true), "warning certificate-expiring@s2");
    check(|it| it.certificates = certificate(-1, true), "critical certificate-expired@s2");
    check(|it| it.commit_wait_ms += 1, "critical stalled-commits@");
    check(|it| { it.refusals.failed_writes = 1; it.refusals.limits = 1 }, "warning failed-writes@ requests-refused@s2");
    check(|figures| figures.time_ms = NOW_MS + CLOCK_SKEW_MS - 1, "healthy");
    check(|figures| figures.time_ms = NOW_MS + CLOCK_SKEW_MS, "warning clock-skew@s2");
    check(|figures| figures.time_ms = NOW_MS - CLOCK_SKEW_MS, "warning clock-skew@s2");
    check(|it| it.refused_registrations = 1, "warning registrations-refused@s2");
    check(|it| it.servers_of_other_clusters = vec!["x".into()], "critical other-cluster@s2");
    check(|it| it.ignored_settings = vec!["a".into(), "b".into()], "warning ignored-settings@s2");
    check(|figures| figures.lost_address = Some([10, 0, 0, 1].into()), "warning address-lost@s2");
    check(|it| it.failovers = FAILOVERS_MAX, "healthy");
    check(|it| it.are_backups_failing = true, "warning backups-failing@");
    check(|it| { it.are_backups_failing = true; it.state_age_ms = None }, "warning server-behind@s2 no-failure-tolerance@");
}

#[test]
fn only_a_cluster_that_was_meant_to_have_one_voter_may_lack_failure_tolerance() {
    let mut members = cluster(2);
    assert_eq!(found(&members), "warning no-failure-tolerance@");
    members[1].is_voter = false;
    assert_eq!(found(&members), "healthy");
    figures(&mut members[0]).expects_peers = true;
    assert_eq!(found(&members), "warning no-failure-tolerance@");
    let mut members = cluster(5);
    members[4].response = Response::Silent;
    figures(&mut members[0]).has_unhealthy_server = true;
    assert_eq!(found(&members), "warning server-unreachable@s4");
}

#[test]
fn an_archive_of_any_server_is_a_backup() {
    let mut members = cluster(3);
    figures(&mut members[0]).has_had_snapshot_agent = true;
    assert_eq!(found(&members), "warning no-backup@");
    figures(&mut members[2]).without_archive_s -= 1;
    assert_eq!(found(&members), "healthy");
}

#[test]
#[rustfmt::skip]
fn cut_and_lossy_paths_are_the_problems_of_the_servers_behind_them() {
    let check = |paths: &[(usize, u64, Probes)], expected: &str| {
        let mut members = cluster(3);
        figures(&mut members[1]).samples = CUT_PROBES_MIN - 1;
        for (from, to, probes) in paths {
            figures(&mut members[*from]).probes.insert(*to, *probes);
        }
        assert_eq!(found(&members), expected);
    };
    let probes = |late, unanswered| Probes { late, unanswered, only_pings_answered: 0 };
    let (lossy, cut) = (probes(LATE_PROBES_MIN, 0), probes(LATE_PROBES_MIN, CUT_PROBES_MIN));
    check(&[(0, 2, probes(LATE_PROBES_MIN - 1, CUT_PROBES_MIN - 1))], "healthy");
    check(&[(0, 2, cut), (2, 0, cut)], "warning server-unreachable@s0 server-unreachable@s2");
    check(&[(0, 2, probes(LATE_PROBES_MIN - 1, 0)), (2, 0, probes(1, 0))], "warning packet-loss@s0 packet-loss@s2");
    check(&[(0, 2, lossy), (1, 2, lossy)], "warning packet-loss@s2");
    // s1 has just started.
    check(&[(0, 1, probes(0, SAMPLES_MAX))], "healthy");
}

#[test]
fn a_refused_server_has_its_cause_and_no_advice_to_start_or_recover() {
    let mut members = cluster(3);
    figures(&mut members[1]).refused_peers = [0, 2].map(|id| (id, "too old".to_owned())).into();
    // Both have just been corrected.
    assert_eq!(found(&members), "healthy");
    members[0].response = Response::Silent;
    members[2].response = Response::Silent;
    assert_eq!(
        found(&members),
        "critical no-quorum@ server-refused@s0 server-refused@s2"
    );
    assert_eq!(states(&members), ["refused", "follower", "refused"]);
    let problems = assess("s1", &members, true).problems;
    assert!(
        problems[1].message.ends_with("from s1: too old"),
        "{problems:?}"
    );
    assert!(!problems[0].remedy.contains("recover"), "{problems:?}");
}

#[test]
fn a_server_that_answers_only_pings_counts_as_running() {
    for (only_pings_answered, responding, remedy) in [
        (ONLY_PINGS_MIN - 1, 1, "Start it"),
        (ONLY_PINGS_MIN, 3, "MTU"),
    ] {
        let mut members = cluster(3);
        for id in [0, 2] {
            members[id].response = Response::Silent;
            let probes = Probes {
                only_pings_answered,
                ..Probes::default()
            };
            figures(&mut members[1]).probes.insert(id as u64, probes);
        }
        let status = assess("s1", &members, true);
        assert_eq!(status.voters_responding, Some(responding));
        assert_eq!(shown(&status).contains("no-quorum"), responding == 1);
        let problem = status.problems.last().unwrap();
        assert_eq!(problem.kind, "server-unreachable");
        assert!(problem.remedy.contains(remedy), "{problem:?}");
    }
}

#[test]
#[rustfmt::skip]
fn a_client_agent_adds_its_own_problems() {
    let check = |change: fn(&mut ClientAgent), expected: &str| {
        let mut members = cluster(3);
        members[2].response = Response::Unsupported;
        let mut status = assess("s1", &members, true);
        let mut agent = ClientAgent { name: "a".into(), standing: Standing::Admitted, ..ClientAgent::default() };
        agent.figures.time_ms = NOW_MS;
        change(&mut agent);
        let count = if status.add_client_agent(&agent) { "1 problem" } else { "no problems" };
        assert_eq!(shown(&status), expected);
        assert_eq!(status.summary, format!("{count}; no figures from 1 server of another release"));
    };
    check(|it| it.round_trip_ms = Some(SLOW_ROUND_TRIP_MS - 1.0), "healthy");
    check(|it| it.round_trip_ms = Some(SLOW_ROUND_TRIP_MS), "warning slow-network@a");
    check(|agent| agent.silences = SILENCES_MIN - 1, "healthy");
    check(|agent| agent.silences = SILENCES_MIN, "warning packet-loss@a");
    check(|it| it.standing = Standing::Pending, "warning agent-not-registered@a");
    check(|it| it.standing = Standing::Forbidden("no token".into()), "critical agent-not-registered@a");
    check(|it| it.figures.refusals.failed_writes = 1, "warning failed-writes@a");
    check(|it| it.figures.slow_commits = Some(SlowCommits { ms: SLOW_COMMIT_MS, seconds: SLOW_SECONDS_MIN }), "warning slow-commits@a");
    check(|it| it.figures.refusals.limits = 1, "warning requests-refused@a");
    check(|it| it.figures.ignored_settings = vec!["b".into()], "warning ignored-settings@a");
    check(|member| member.figures.time_ms = 0, "warning clock-skew@a");
    check(|it| it.figures.certificates = certificate(-1, true), "critical certificate-expired@a");
}

#[test]
fn a_full_non_voter_is_only_a_warning() {
    let mut members = cluster(4);
    members[3].is_voter = false;
    figures(&mut members[3]).is_memory_full = true;
    assert_eq!(found(&members), "warning memory-full@s3");
}

#[test]
fn a_slow_network_is_the_problem_of_the_server_behind_it() {
    let with_slow = |is_slow: fn(u64, u64) -> bool| {
        let mut members = cluster(3);
        for (from, member) in (0..).zip(&mut members) {
            let trips = figures(member).round_trips_ms.iter_mut();
            trips
                .filter(|(to, _)| is_slow(from, **to))
                .for_each(|(_, ms)| *ms = SLOW_ROUND_TRIP_MS);
        }
        found(&members)
    };
    assert_eq!(
        with_slow(|a, b| a == 2 || b == 2),
        "warning slow-network@s2"
    );
    assert_eq!(
        with_slow(|a, b| a == 0 || b == 0),
        "warning slow-network@s0"
    );
    assert_eq!(with_slow(|a, b| a + b == 1), "warning slow-network@s1");
    assert_eq!(with_slow(|_, to| to == 0), "healthy");
    assert_eq!(with_slow(|_, _| true).matches("slow-network").count(), 3);
}

#[test]
fn without_a_leader_each_server_has_its_own_state() {
    let mut members = cluster(3);
    figures(&mut members[0]).leaders[1] = None;
    figures(&mut members[1]).state_age_ms = None;
    assert_eq!(found(&members), "critical no-leader@");
    assert_eq!(states(&members), ["leader", "follower", "follower"]);
    members[0].response = Response::Silent;
    members[2].response = Response::Silent;
    figures(&mut members[1]).leaders.fill(None);
    assert_eq!(
        found(&members),
        "critical no-quorum@ server-unreachable@s0 server-unreachable@s2"
    );
    assert_eq!(
        states(&members),
        ["unreachable", "no-leader", "unreachable"]
    );
    assert_eq!(assess("s1", &members, true).servers[0].round_trip_ms, None);
    assert_eq!(found(&[]), "critical no-quorum@");
}

#[test]
fn a_waiting_server_is_neither_behind_nor_available() {
    let mut members = cluster(3);
    let waiting = figures(&mut members[2]);
    waiting.leaders.fill(None);
    waiting.state_age_ms = None;
    waiting.waits = vec![Wait::repair_in_progress()];
    assert_eq!(
        found(&members),
        "warning server-waiting@s2 no-failure-tolerance@"
    );
    figures(&mut members[0]).leaders.fill(None);
    assert_eq!(found(&members), "critical no-leader@ server-waiting@s2");
    let remedy = &assess("s1", &members, true).problems[0].remedy;
    assert!(remedy.starts_with("Servers that wait"), "{remedy}");
}

#[test]
fn only_a_shard_without_a_leader_among_responding_servers_may_be_in_a_handover() {
    let mut members = cluster(3);
    assert!(!super::may_be_handing_over(&members));
    figures(&mut members[0]).leaders[1] = None;
    assert!(super::may_be_handing_over(&members));
    members[2].response = Response::Silent;
    assert!(!super::may_be_handing_over(&members));
}

#[test]
fn a_server_that_is_no_member_does_not_advise_outage_recovery() {
    let mut members = cluster(3);
    members[0].response = Response::Silent;
    members[2].response = Response::Silent;
    figures(&mut members[1]).is_removed = true;
    assert_eq!(found(&members), "critical server-removed@s1");
    assert!(
        !assess("s1", &[], true).problems[0]
            .remedy
            .contains("recover")
    );
}

#[test]
fn the_leader_of_the_latest_term_counts_and_shows_that_there_is_a_quorum() {
    let mut members = cluster(5);
    figures(&mut members[2]).leaders.fill(Some(KnownLeader {
        term: 2,
        raft_id: 2,
    }));
    assert_eq!(assess("s1", &members, true).leader, "s2");
    for at in [0, 3, 4] {
        members[at].response = Response::Silent;
    }
    assert_eq!(assess("s1", &members, true).verdict, Verdict::Warning);
    assert_eq!(assess("s2", &members, true).verdict, Verdict::Critical);
}

#[test]
fn a_server_that_does_not_know_the_question_counts_for_the_quorum_and_is_unknown() {
    let mut members = cluster(3);
    members[0].response = Response::Unsupported;
    members[2].response = Response::Unsupported;
    assert_eq!(states(&members), ["leader", "follower", "unknown"]);
    let status = assess("s1", &members, true);
    assert_eq!(
        status.summary,
        "no problems; no figures from 2 servers of another release"
    );
    assert_eq!(status.servers[0].verdict, Verdict::Unknown);
    assert_eq!(status.servers[0].state_bytes, None);
}

#[test]
fn only_repeated_costly_requests_make_a_client_heavy() {
    for (work_ms, requests, mib, is_heavy) in [
        (250.0, 10.0, 0.0, true),
        (249.0, 1.0, 15.9, false),
        (250.0, 11.0, 0.0, false),
        (430.0, 170.0, 0.0, false),
        (10.0, 256.0, 16.0, true),
        (10.0, 257.0, 16.0, false),
        (900.0, 100e3, 50.0, false),
        (900.0, 0.5, 200.0, true),
        (900.0, 0.4, 200.0, false),
    ] {
        let rate = ClientRate {
            work_ms,
            requests,
            bytes: mib * 1_048_576.0,
            ..ClientRate::default()
        };
        assert_eq!(rate.is_heavy(), is_heavy, "{rate:?}");
    }
}

#[test]
fn a_heavy_clients_token_is_shown_only_on_request() {
    let mut members = cluster(1);
    let mut rate = ClientRate::default();
    rate.client.accessor_id = "f00d".to_owned();
    figures(&mut members[0]).heavy_clients.push(rate);
    assert_eq!(found(&members), "warning heavy-client@s0");
    for shows in [false, true] {
        let json = serde_json::to_string(&assess("s0", &members, shows)).unwrap();
        assert_eq!(json.contains("f00d"), shows);
    }
}
