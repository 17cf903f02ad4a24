//! Tests of `curia operator raft recover` on data directories without a server.

use std::os::unix::fs::{MetadataExt, symlink};

use curia_cluster::identity::DataDir;
use curia_wal::{EntryRef, LogConfig, LogIdentity};
use tempfile::TempDir;
use wire::{Index, ShardId, Term, Uuid};

use super::*;

fn member(no: u8) -> Member {
    Member {
        raft_id: ServerId(no.into()),
        node_id: Uuid([no; 16]),
        name: format!("s{no}"),
        address: format!("10.0.0.{no}:8300"),
        voter: no != 3,
        leader: false,
    }
}

/// The directory of `s1` with twenty entries. Its cluster began with `s2`; `s3` joined later as a non-voter.
fn data_dir() -> TempDir {
    let place = tempfile::tempdir().unwrap();
    let mut data = DataDir::open(place.path(), Some(member(1).node_id), "dc1", 1).unwrap();
    let mut peers = PeerSet {
        cluster_id: Uuid([9; 16]),
        shards: 1,
        members: vec![member(1), member(2)],
        ..PeerSet::default()
    };
    peers.members[0].raft_id = data.identity().server_id();
    data.join_cluster(peers.cluster_id, &peers.encode())
        .unwrap();
    fs::create_dir_all(data.log_path(0)).unwrap();
    let disk = Dir::open(&data.log_path(0)).unwrap();
    let name = &data.identity().logs[0];
    let identity = LogIdentity {
        log_id: name.id,
        salt: name.salt,
    };
    let config = LogConfig {
        segment_bytes: 1 << 20,
        ..LogConfig::default()
    };
    let mut log = Log::create(&disk, config, identity).unwrap();
    for index in 1..=20 {
        let entry = EntryRef {
            index: Index(index),
            term: Term(1),
            kind: 0,
            data: &[7; 2000],
        };
        log.append(ShardId(0), entry);
        log.flush_blocking(&disk, 0).unwrap();
    }
    peers.members.push(member(3));
    peers.index = Index(5);
    log.put_configuration(ShardId(0), peers.encode());
    log.flush_blocking(&disk, 0).unwrap();
    place
}

fn recover(dir: &Path, servers: &[&str]) -> Result<Vec<Listed>, String> {
    let flags = Recover {
        data_dir: Some(dir.to_owned()),
        servers: servers.iter().map(|it| (*it).to_owned()).collect(),
        ..Recover::default()
    };
    super::recover(&flags, |_| false).map_err(|CliError(why)| why)?;
    parse(&fs::read(dir.join(PEERS_FILE)).unwrap()).map_err(|why| why.to_string())
}

#[track_caller]
fn is_refused(dir: &Path, servers: &[&str], why: &str) {
    let error = recover(dir, servers).unwrap_err();
    assert!(error.contains(why), "{error}");
    assert!(!dir.join(PEERS_FILE).exists());
}

fn voter(no: u8, address: &str) -> Listed {
    Listed {
        id: member(no).node_id.to_string(),
        address: address.to_owned(),
        non_voter: false,
    }
}

#[test]
fn survivors_of_the_newest_peer_set_are_listed_as_voters_in_a_private_file() {
    let place = data_dir();
    let dir = place.path();
    assert_eq!(recover(dir, &[]).unwrap(), [voter(1, "10.0.0.1:8300")]);
    let moved = format!("{}=[::1]:9300", member(3).node_id);
    assert_eq!(
        recover(dir, &["S1", &moved]).unwrap(),
        [voter(1, "10.0.0.1:8300"), voter(3, "[::1]:9300")]
    );
    let mode = |name: &str| fs::metadata(dir.join(name)).unwrap().mode() & 0o777;
    assert_eq!((mode("raft"), mode(PEERS_FILE)), (0o700, 0o600));
}

#[test]
fn an_invalid_list_is_refused() {
    let place = data_dir();
    for (servers, why) in [
        (&["s1", "s9"][..], "which has s1, s2, s3"),
        (&["s2"], "this server is not listed"),
        (&["s1", "s1"], "listed twice"),
        (&["s1", "s2=10.0.0.1:8300"], "listed twice"),
        (&["s1=host:port"], "is not HOST:PORT"),
        (&["s1=no..such..name"], "cannot be resolved"),
        (&["s1", "-dry-run"], "put all flags first"),
    ] {
        is_refused(place.path(), servers, why);
    }
}

#[test]
fn a_running_majority_of_the_left_out_servers_needs_force() {
    let all: fn(&Member) -> bool = |_| true;
    let one: fn(&Member) -> bool = |it| it.name == "s2";
    // Each row: who answers, -force, -dry-run, whether the command succeeds, whether it writes.
    for (answers, force, dry_run, succeeds, writes) in [
        (all, false, false, false, false),
        (all, false, true, true, false),
        (all, true, false, true, true),
        (one, false, false, true, true),
    ] {
        let place = data_dir();
        let flags = Recover {
            data_dir: Some(place.path().to_owned()),
            dry_run,
            force,
            servers: Vec::new(),
        };
        let refusal = super::recover(&flags, answers).err();
        assert_eq!(refusal.is_none(), succeeds);
        assert!(refusal.is_none_or(|CliError(why)| why.contains("are running: s2, s3.")));
        assert_eq!(place.path().join(PEERS_FILE).exists(), writes);
    }
}

#[test]
fn a_directory_that_is_in_use_damaged_or_without_a_cluster_is_refused() {
    let place = data_dir();
    let held = DataDir::hold(place.path()).unwrap();
    is_refused(place.path(), &[], "in use");
    drop(held);
    let segment = place.path().join("log-0/0000000000000001.segment");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[10 * 4096 + 1000] ^= 1;
    fs::write(&segment, &bytes).unwrap();
    is_refused(place.path(), &[], "recover without this server");

    let new = tempfile::tempdir().unwrap();
    drop(DataDir::open(new.path(), None, "dc1", 1).unwrap());
    is_refused(new.path(), &[], "no data to recover");
}

#[test]
fn a_different_file_is_replaced_except_by_a_dry_run() {
    let place = tempfile::tempdir().unwrap();
    let stored = |no, dry_run| store(place.path(), &[voter(no, "10.0.0.1:8300")], dry_run).unwrap();
    assert!(stored(1, true).ends_with("was not written."));
    assert!(!place.path().join("raft").exists());
    assert!(stored(1, false).starts_with("Wrote "));
    assert!(stored(2, true).ends_with("would be replaced."));
    assert!(stored(1, false).starts_with("Wrote "));
    assert!(stored(2, false).starts_with("Replaced "));
}

#[test]
fn a_linked_folder_is_not_followed() {
    let (place, other) = (data_dir(), tempfile::tempdir().unwrap());
    symlink(other.path(), place.path().join("raft")).unwrap();
    is_refused(place.path(), &[], PEERS_FILE);
}

#[test]
fn the_report_names_what_may_be_lost_and_the_other_servers() {
    let place = data_dir();
    let stopped = Stopped::hold(place.path()).unwrap();
    let (own, logs) = (stopped.identity.server_id(), read_logs(&stopped).unwrap());
    let current = newest_peer_set(&logs[0], &PeerSet::default());
    let listed = list(&current, own, &["s1".into(), "s3".into()]).unwrap();
    let forced = recovered(&current, own, &listed).unwrap();
    let report = describe_server(&stopped.identity, &current, &logs)
        + &describe_recovery(&current, &forced, own, &logs);
    for part in [
        "Server:  s1 (node ID 01010101-",
        "10.0.0.3:8300  non-voter\n",
        "10.0.0.3:8300  voter\n",
        "writes after index 20 are lost",
        "entries 1 to 20 are not known to be committed",
        "left out: s2. ",
        "the same list on s3. ",
    ] {
        assert!(report.contains(part), "{part}: {report}");
    }
    // Until a leader confirms the recovery, it can be repeated with the server that it left out.
    assert_eq!(look_up(&forced, own, "s2"), Ok(&member(2)));
}
