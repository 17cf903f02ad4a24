//! Tests of clusters whose disks fill up, of the scrub, and of throttled and interrupted snapshot transfers.

use std::{fs, os::unix::fs::FileExt, path::Path, thread};

use crate::cluster::{
    check,
    group::{Group, STEADY},
    http::Answer,
    mounts::SmallDisk,
    server::Server,
    wait_for,
};

static VALUE: [u8; 64 << 10] = [b'v'; 64 << 10];
const REFUSING: &str = "no space left, so writes are refused";

/// Repeats a request until it succeeds.
fn succeeds<E: std::fmt::Debug>(what: &str, request: impl Fn() -> Result<Answer, E>) -> Answer {
    wait_for(what, || {
        let answer = request().map_err(|why| format!("{why:?}"))?;
        check(answer.status == 200, || answer.text())?;
        Ok(answer)
    })
}

/// Writes until the server refuses, and returns the acknowledged keys.
fn write_until_refused(server: &Server, prefix: &str) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for number in 0..1000 {
        let key = format!("{prefix}/{number}");
        let answer = server.http().put(&format!("/v1/kv/{key}"), &VALUE).unwrap();
        match answer.status {
            200 => acknowledged.push(key),
            507 => return acknowledged,
            _ => assert!(answer.text().contains("leader"), "{}", answer.text()),
        }
    }
    panic!("the disks took more than they hold");
}

#[test]
fn a_cluster_with_full_disks_serves_reads_and_locks_and_recovers_by_deletions() {
    let mut group = Group::new(3, &[]);
    let mut disks = Vec::new();
    for at in 0..3 {
        let Some(disk) = SmallDisk::tmpfs(group.home().join(format!("disk-{at}")), 20) else {
            return;
        };
        let flags = &mut group[at].flags;
        flags.retain(|flag| !flag.starts_with("-data-dir="));
        flags.push(format!("-data-dir={}", disk.data().display()));
        disks.push(disk);
    }
    group.start_all();
    group.wait_for_leader();
    let put =
        |group: &Group, path: &str, body: &[u8]| succeeds(path, || group[0].http().put(path, body));
    let session = put(&group, "/v1/session/create", br#"{"TTL": "600s"}"#).json();
    let session = session["ID"].as_str().unwrap();
    assert!(put(&group, &format!("/v1/kv/lock?acquire={session}"), b"").is_true());

    let mut acknowledged = Vec::new();
    wait_for("all disks are full", || {
        let round = acknowledged.len();
        thread::scope(|scope| {
            let write = |no: usize| {
                let server = &group[no % 3];
                scope.spawn(move || write_until_refused(server, &format!("data/{round}/{no}")))
            };
            let writers: Vec<_> = (0..6).map(write).collect();
            acknowledged.extend(writers.into_iter().flat_map(|it| it.join().unwrap()));
        });
        check(acknowledged.len() == round, || "some fitted".to_owned())
    });
    assert!(acknowledged.len() > 32, "{}", acknowledged.len());
    for server in &group.servers {
        server.wait_for_log(REFUSING);
        assert_eq!(server.log_text().matches(REFUSING).count(), 1);
    }

    (0..3).for_each(|at| group[at].kill());
    group.start_all();
    group.wait_for_leader();
    let rows = group.wait_for_equal_states();
    for key in &acknowledged {
        assert!(rows.iter().any(|row| row.key == *key), "{key} is lost");
    }
    write_until_refused(&group[1], "data/restarted");
    put(&group, &format!("/v1/session/renew/{session}"), b"");
    for verb in ["release", "acquire"] {
        assert!(put(&group, &format!("/v1/kv/lock?{verb}={session}"), b"").is_true());
    }

    for key in &acknowledged[..24] {
        succeeds(key, || group[2].http().delete(&format!("/v1/kv/{key}")));
    }
    for number in 0..8 {
        put(&group, &format!("/v1/kv/after/{number}"), &VALUE);
    }
    group.wait_for_equal_states();
}

fn damage(file: &Path, offset: u64) {
    let file = fs::File::options().write(true).open(file).unwrap();
    file.write_all_at(b"damage", offset).unwrap();
    file.sync_all().unwrap();
}

#[test]
fn the_scrub_repairs_the_log_and_the_snapshot_of_a_running_server() {
    let mut group = Group::formed(1, &["-set=log.scrub_interval=100ms"]);
    for number in 0..8 {
        group[0].put_through_elections(&format!("/v1/kv/{number}"), &VALUE);
    }
    let repaired = |count: f64| {
        wait_for("the damage is repaired", || {
            let repaired = group[0].metric("curia.scrub.repaired");
            check(repaired == count, || format!("{repaired} repaired"))
        });
    };
    let segment = group[0].segments().remove(0);
    damage(&segment, 200_000);
    repaired(1.0);
    let name = segment.file_name().unwrap().to_string_lossy();
    group[0].wait_for_log(&format!("scrub found damage in log segment {name}"));
    let snapshot = group[0].snapshots().into_iter().max().expect("a snapshot");
    damage(&group[0].data.join("images").join(snapshot), 100_000);
    repaired(2.0);
    assert_eq!(group[0].metric("curia.scrub.damaged"), 2.0);
    assert!(!segment.exists());
    // A single server would refuse to start on either damage.
    group[0].kill();
    group[0].start();
    group.wait_for_leader();
    assert_eq!(group.wait_for_equal_states().len(), 8);
}

#[test]
fn a_throttled_transfer_resumes_after_a_restart_of_the_follower() {
    const KEYS: usize = 64;
    let mut group = Group::formed(
        3,
        &[
            STEADY,
            "-set=log.transfer_mb_per_second=1",
            "-set=raft_snapshot_threshold=64",
            "-set=raft_snapshot_interval=50ms",
            "-set=raft_trailing_logs=0",
        ],
    );
    let (behind, other) = (group.followers()[0], group.followers()[1]);
    group[behind].kill();
    for number in 0..KEYS {
        group[other].put_through_elections(&format!("/v1/kv/{number}"), &VALUE);
    }
    let leader = group.wait_for_leader();
    let has_snapshot = |server: &Server| server.snapshots().iter().any(|it| it.ends_with(".image"));
    // The leader serves the entries from its log until the tick after the snapshot's checkpoint.
    wait_for("the leader has compacted its log", || {
        let cached = group[leader].metric("curia.raft.entry_cache_bytes");
        let is_compacted = has_snapshot(&group[leader]) && cached < f64::from(1 << 20);
        check(is_compacted, || format!("{cached} bytes are cached"))
    });
    group[behind].start();
    wait_for("a part of the snapshot has arrived", || {
        let folder = group[behind].data.join("images");
        let files = group[behind].snapshots().into_iter();
        let sizes = files.filter_map(|file| Some(fs::metadata(folder.join(file)).ok()?.len()));
        check(sizes.sum::<u64>() > 1 << 20, String::new)
    });
    group[behind].kill();
    assert!(!has_snapshot(&group[behind]), "it was not throttled");
    group[behind].start();
    group[behind].wait_for_log("resuming the transfer");
    assert_eq!(group.wait_for_equal_states().len(), KEYS);
    let sent = group[leader].metric("curia.snapshot.bytes_sent");
    let size = group[leader].metric("curia.snapshot.bytes");
    assert!(sent < size + f64::from(1 << 20), "{sent} of {size} bytes");
}

#[test]
fn a_save_on_a_full_disk_fails_with_the_cause() {
    let mut group = Group::new(1, &[]);
    let Some(disk) = SmallDisk::tmpfs(group.home().join("disk"), 20) else {
        return;
    };
    let flags = &mut group[0].flags;
    flags.retain(|flag| !flag.starts_with("-data-dir="));
    flags.push(format!("-data-dir={}", disk.data().display()));
    group.start_all();
    succeeds("a save", || group[0].http().get("/v1/snapshot"));
    fs::write(disk.data().join("filler"), vec![1; 20 << 20]).unwrap_err();
    let answer = group[0].http().get("/v1/snapshot?stale").unwrap();
    assert_eq!(answer.status, 500);
    assert!(
        answer.text().contains("failed to write snapshot file"),
        "{}",
        answer.text()
    );
}
