//! Tests of the WAN pool: who becomes a member, and whose word counts.

use std::{net::SocketAddr, time::Duration};

use wire::limits::MEMBERS_MAX;

use crate::wan::*;

const NOW: Duration = Duration::ZERO;

fn at(port: u16) -> SocketAddr {
    ([10, 0, 0, 1], port).into()
}

fn name(datacenter: &str, port: u16) -> WanName {
    WanName {
        datacenter: datacenter.to_owned(),
        node: format!("s{port}"),
    }
}

/// The report of the server at `port`, which hears `alive`.
fn report(datacenter: &str, port: u16, alive: &[(&str, u16)]) -> WanReport {
    WanReport {
        server: WanServer {
            name: name(datacenter, port),
            id: String::new(),
            cluster: datacenter.to_owned(),
            epoch: Some(0),
            address: at(port),
            primary: "dc1".to_owned(),
            version: "0.10.0".to_owned(),
            acls: false,
        },
        peers: (0..100).map(|port| format!("s{port}")).collect(),
        alive: (alive.iter().map(|(dc, port)| (name(dc, *port), at(*port)))).collect(),
        left: Vec::new(),
    }
}

fn answer(pool: &mut WanPool, report: WanReport) -> Result<bool, WanRefusal> {
    let round_trip = Duration::from_millis(report.server.address.port().into());
    pool.answered(report.server.address, report, round_trip, NOW)
}

fn pool_with(members: &[(&str, u16)]) -> WanPool {
    let mut pool = WanPool::new(name("dc1", 1), Vec::new());
    for (datacenter, port) in members {
        assert_eq!(answer(&mut pool, report(datacenter, *port, &[])), Ok(true));
    }
    pool
}

fn ports(pool: &mut WanPool) -> Vec<u16> {
    let peers = [1, 2].map(|port| (format!("s{port}"), at(port)));
    pool.targets(&peers).keys().map(SocketAddr::port).collect()
}

#[test]
fn a_datacenter_is_known_only_once_it_answers_a_probe() {
    let mut pool = pool_with(&[]);
    assert_eq!(ports(&mut pool), [0; 0]);
    pool.probed_by(&report("dc2", 20, &[("dc3", 30), ("dc1", 9), ("<b>", 40)]));
    assert_eq!(pool.route("dc2"), Err(NoRoute::Unknown));
    assert_eq!(ports(&mut pool), [20, 30]);
    answer(&mut pool, report("dc2", 20, &[])).unwrap();
    assert_eq!(ports(&mut pool), [2, 20]);
    assert_eq!(pool.silent(at(20)), Some(name("dc2", 20)));
    assert_eq!(pool.route("dc2"), Err(NoRoute::Unreachable));
    pool.reap(Duration::from_secs(9), Duration::from_secs(10));
    assert_eq!(pool.datacenters(), ["dc1", "dc2"]);
    pool.reap(Duration::from_secs(10), Duration::from_secs(10));
    assert_eq!(pool.datacenters(), ["dc1"]);
}

#[test]
fn only_its_own_members_and_our_peers_extend_a_live_datacenter() {
    let mut pool = pool_with(&[("dc2", 20), ("dc3", 30)]);
    pool.probed_by(&report("dc2", 21, &[("dc2", 22)]));
    answer(&mut pool, report("dc3", 30, &[("dc2", 23)])).unwrap();
    answer(&mut pool, report("dc2", 20, &[("dc2", 24)])).unwrap();
    answer(&mut pool, report("dc1", 2, &[("dc2", 25)])).unwrap();
    assert_eq!(ports(&mut pool), [2, 20, 24, 25, 30]);
    // Its servers may all have moved.
    pool.silent(at(20));
    pool.probed_by(&report("dc2", 21, &[]));
    assert_eq!(ports(&mut pool), [2, 20, 21, 30]);
}

#[test]
fn another_cluster_gets_the_name_only_of_an_unreachable_datacenter() {
    let mut pool = pool_with(&[("dc2", 20)]);
    let mut other = report("dc2", 21, &[]);
    other.server.cluster = "other".to_owned();
    let refusal = answer(&mut pool, other.clone()).unwrap_err().to_string();
    assert!(refusal.contains("its own datacenter name"), "{refusal}");
    pool.silent(at(20));
    assert_eq!(answer(&mut pool, other), Ok(true));
    assert_eq!(pool.members().count(), 1);
}

#[test]
fn a_recovery_gets_the_requests_only_when_the_servers_that_it_left_out_are_silent() {
    let mut pool = pool_with(&[("dc2", 20), ("dc2", 21), ("dc2", 22)]);
    let mut recovered = report("dc2", 20, &[]);
    recovered.server.epoch = Some(1 << 32);
    recovered.peers = vec!["s20".to_owned()];
    for port in [20, 21, 22] {
        let refusal = answer(&mut pool, recovered.clone())
            .unwrap_err()
            .to_string();
        assert!(refusal.contains("outage recovery"), "{refusal}");
        pool.silent(at(port));
    }
    assert_eq!(answer(&mut pool, recovered), Ok(true));
    assert!(answer(&mut pool, report("dc2", 21, &[])).is_err());

    let mut without_epoch = report("dc2", 23, &[]);
    without_epoch.server.epoch = None;
    assert_eq!(answer(&mut pool, without_epoch), Ok(true));
}

#[test]
fn datacenters_are_ordered_by_round_trip_and_unreachable_ones_come_last() {
    let mut pool = pool_with(&[("a", 10), ("b", 90), ("c", 50), ("c", 51), ("c", 99)]);
    assert_eq!(pool.datacenters(), ["dc1", "a", "c", "b"]);
    pool.silent(at(10));
    assert_eq!(pool.datacenters(), ["dc1", "c", "b", "a"]);
    let restarted = WanPool::new(name("dc1", 1), pool.members().cloned().collect());
    assert_eq!(restarted.route("b"), Err(NoRoute::Unreachable));
}

#[test]
fn removed_and_forced_out_servers_are_no_longer_probed() {
    let mut pool = pool_with(&[("dc2", 20), ("dc2", 21), ("dc3", 30), ("dc4", 40)]);
    let mut reported = report("dc2", 20, &[]);
    reported.peers = vec!["s20".to_owned()];
    reported.left = vec![(name("dc3", 30), true), (name("dc4", 40), true)];
    pool.silent(at(30));
    answer(&mut pool, reported).unwrap();
    assert_eq!(ports(&mut pool), [2, 20, 40]);
    assert_eq!(pool.datacenters(), ["dc1", "dc2", "dc4"]);
    assert_eq!(answer(&mut pool, report("dc3", 30, &[])), Ok(true));
}

#[test]
fn datacenters_servers_and_hints_are_bounded() {
    let mut pool = pool_with(&[]);
    for port in 0..=MEMBERS_MAX {
        let taken = answer(&mut pool, report("dc2", port as u16, &[]));
        assert_eq!(taken.is_ok(), port < MEMBERS_MAX);
    }
    for known in 2..=DATACENTERS_MAX {
        let report = report(&format!("d{known}"), 100 + known as u16, &[]);
        assert_eq!(answer(&mut pool, report).is_ok(), known < DATACENTERS_MAX);
    }
    let mut pool = pool_with(&[]);
    let many: Vec<_> = (0..2 * HINTS_MAX as u16)
        .map(|port| ("dc2", port))
        .collect();
    pool.probed_by(&report("dc2", 0, &many));
    assert_eq!(ports(&mut pool).len(), HINTS_MAX);
}

#[test]
fn a_server_that_answers_with_too_old_a_version_is_no_member() {
    let mut pool = WanPool::new(name("dc1", 1), Vec::new());
    let mut theirs = report("dc2", 2, &[]);
    theirs.server.version = "0.9.0".to_owned();
    let why = answer(&mut pool, theirs).unwrap_err().to_string();
    assert!(
        why.contains("s2.dc2") && why.contains("upgrade to 0.10 first"),
        "{why}"
    );
    assert_eq!(pool.route("dc2"), Err(NoRoute::Unknown));
}
