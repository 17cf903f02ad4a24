//! Tests that the status tells slow disks, a slow network, a heavy client and ordinary load apart.

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::Command,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use curia_testing::{Tool, lacks, lacks_root};
use serde_json::{Value, json};

use super::status::{STATUS, problems};
use crate::cluster::{
    acl::{self, ROOT},
    check,
    group::{Group, STEADY},
    load::Load,
    server::Server,
    wait_for,
};

/// What a slow proxy adds in each direction.
const DELAY: Duration = Duration::from_millis(40);

/// Waits until all round trips are measured, and the status has exactly these problems.
fn wait_for_problems(asked: &Server, expected: &[String]) -> Value {
    wait_for(&format!("the problems {expected:?}"), || {
        let status = asked.document(STATUS)?;
        let is_measured = (0..3).all(|at| status["Servers"][at]["RoundTripMs"].is_number());
        check(is_measured && problems(&status) == expected, || {
            status.to_string()
        })?;
        Ok(status)
    })
}

#[test]
fn slow_disks_of_followers_are_named_and_ordinary_load_is_not() {
    if lacks_root("tracing a process") || lacks(Tool::Strace) {
        return;
    }
    let group = Group::healthy(3, &[STEADY, "-set=io_backend=epoll"]);
    let leader = &group[group.wait_for_leader()];
    let followers = group.followers();
    let delay_writes = |at: &usize| {
        let mut strace = Command::new("strace");
        strace.args([
            "-qf",
            "-o/dev/null",
            "-etrace=pwritev2",
            "-einject=pwritev2:delay_enter=300000",
        ]);
        strace
            .arg(format!("-p{}", group[*at].pid()))
            .spawn()
            .unwrap()
    };
    let tracers = Vec::from_iter(followers.iter().map(delay_writes));
    let load = Load::start(&[leader.http_address()], 4, 100);
    let mut expected = vec!["slow-commits@".to_owned()];
    expected.extend(
        followers
            .iter()
            .map(|at| format!("slow-disk@{}", group[*at].name)),
    );
    wait_for_problems(leader, &expected);
    wait_for(
        "the flush time in the metrics and the dashboard's routes",
        || {
            let activity = leader.document("/v1/operator/raft/activity?cluster")?;
            let figures = [
                activity["Points"].as_array().unwrap().last().unwrap()["FlushP50"].as_f64(),
                leader.document("/v1/operator/servers")?["Servers"][followers[0]]["FlushMs"]
                    .as_f64(),
                Some(group[followers[0]].metric("curia.log.flush_ms")),
            ];
            check(figures.iter().all(|ms| *ms > Some(250.0)), || {
                format!("{figures:?}")
            })
        },
    );
    for mut tracer in tracers {
        tracer.kill().unwrap();
        tracer.wait().unwrap();
    }
    load.wait_for_more(1000);
    wait_for_problems(leader, &[]);
    load.finish();
}

/// Passes connections on to `server`, until `is_slow` is dropped.
fn proxy(listener: &TcpListener, server: SocketAddr, is_slow: &Weak<AtomicBool>) {
    listener.set_nonblocking(true).unwrap();
    while let Some(is_slow) = is_slow.upgrade() {
        match listener
            .accept()
            .and_then(|(near, _)| Ok((near, TcpStream::connect(server)?)))
        {
            Ok((near, far)) => {
                copy(
                    near.try_clone().unwrap(),
                    far.try_clone().unwrap(),
                    Arc::clone(&is_slow),
                );
                copy(far, near, is_slow);
            }
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    }
}

fn copy(mut from: TcpStream, mut to: TcpStream, is_slow: Arc<AtomicBool>) {
    let (sender, receiver) = mpsc::channel();
    to.set_nodelay(true).unwrap();
    thread::spawn(move || {
        let mut buffer = [0; 8192];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + DELAY * u32::from(is_slow.load(Relaxed));
            let _ = sender.send((due, buffer[..length].to_vec()));
        }
    });
    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            let _ = to.write_all(&bytes);
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

#[test]
fn a_slow_network_is_no_slow_disk() {
    let mut group = Group::empty();
    let is_slow = Arc::new(AtomicBool::new(true));
    for at in 0..3 {
        let listener = TcpListener::bind((group.ip(3 + at), 8300)).unwrap();
        let advertise = format!("-advertise={}", group.ip(3 + at));
        let server = group.add(3, &[&advertise, STEADY]).server_address();
        let is_slow = Arc::downgrade(&is_slow);
        thread::spawn(move || proxy(&listener, server, &is_slow));
    }
    group.start_all();
    group[0].put_until_true("/v1/kv/k", "v");
    // Through a follower, a write takes two round trips.
    let follower = usize::from(group[0].metric("curia.raft.is_leader") == 1.0);
    let load = Load::start(&[group[follower].http_address()], 1, 100);
    let mut expected = vec!["slow-commits@".to_owned()];
    expected.extend([1, 2, 3].map(|number| format!("slow-network@s{number}")));
    let status = wait_for_problems(&group[0], &expected);
    assert!(status["Servers"][0]["FlushMs"].is_number(), "{status}");
    assert!(group[1].metric("curia.raft.round_trip_ms") >= 2.0 * DELAY.as_millis() as f64);
    is_slow.store(false, Relaxed);
    wait_for_problems(&group[0], &[]);
    load.finish();
}

#[test]
fn a_heavy_client_behind_a_client_agent_is_named_to_those_who_may_see_its_token() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let mut agent = group.client(4, "a", "a", &[&format!("-retry-join={}", server.ip)]);
    agent.configure(&curia_harness::acl::config(json!({"agent": ROOT})));
    agent.start();
    let reader = acl::bearer(server, "reader", r#"key_prefix "" { policy = "read" }"#);
    let operator = acl::bearer(server, "operator", r#"operator = "read""#);
    let accessor = acl::accessor(server, &reader);
    for key in 0..16 {
        server.put_true(
            &acl::with(&format!("/v1/kv/{key}"), ROOT),
            vec![b'x'; 500_000],
        );
    }
    let listing = acl::with("/v1/kv/?recurse", &reader);
    agent.get_until_ok(&listing);
    // Several readers without pauses, so that the client is heavy on a busy machine too.
    let reading = Arc::new(());
    let readers = [(); 8].map(|()| {
        let http = agent.http();
        let listing = listing.clone();
        let reading = Arc::downgrade(&reading);
        thread::spawn(move || {
            while reading.strong_count() > 0 {
                assert_eq!(http.get(&listing).unwrap().status, 200);
            }
        })
    });
    let (shown, hidden) = wait_for("a heavy client", || {
        let [shown, hidden] = [ROOT, &operator].map(|token| acl::get(&agent, STATUS, token).json());
        let is_found = [&shown, &hidden]
            .iter()
            .all(|it| problems(it) == ["heavy-client@s1"]);
        check(is_found, || shown.to_string())?;
        Ok((shown, hidden))
    });
    drop(reading);
    for reader in readers {
        reader.join().unwrap();
    }
    assert_eq!(shown["Problems"][0]["Client"]["AccessorID"], accessor);
    assert_eq!(
        hidden["Problems"][0]["Client"]["Address"],
        agent.ip.to_string()
    );
    assert!(!hidden.to_string().contains(&accessor), "{hidden}");
    wait_for("its end", || {
        let status = acl::get(server, STATUS, ROOT).json();
        check(problems(&status).is_empty(), || status.to_string())
    });
}
