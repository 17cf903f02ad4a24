//! Tests of how the native client finds its server and executor.

use super::*;

/// A follower's Hello names the leader: nothing is asked of the follower.
#[test]
fn a_follower_sends_the_client_to_the_leader() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let (follower, leader) = (FakeServer::bind(), FakeServer::bind());
    let (seed, target) = (follower.address, leader.address);
    let seen = Seen::default();
    let log = Arc::clone(&seen);
    follower.serve(move |_, mut talk| {
        let hello = talk.hello(Some(target), &[seed, target]);
        talk.greet(&hello);
        while let Some(asked) = talk.asked() {
            note(&log, "follower", &asked.key);
        }
    });
    let log = Arc::clone(&seen);
    leader.serve(move |_, talk| {
        let mut talk = talk.lead();
        while let Some(asked) = talk.asked() {
            note(&log, "leader", &asked.key);
            talk.written(asked.request, 5);
        }
    });
    on_executor(async move || {
        let client = Client::connect(options(&[seed])).await.unwrap();
        assert_eq!(client.put(b"k", b"v", PLAIN).await.unwrap().index, Index(5));
    });
    assert_eq!(*seen.lock().unwrap(), ["leader k"]);
    let mut client = blocking::Client::connect(options(&[seed])).unwrap();
    assert_eq!(client.put(b"k2", b"v", PLAIN).unwrap().index, Index(5));
    assert_eq!(*seen.lock().unwrap(), ["leader k", "leader k2"]);
}

/// A leader that has lost its office refuses; what it refused is done by the new one, once. What
/// it still answers itself counts.
#[test]
fn a_refusal_to_lead_sends_the_client_on() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let (old, new) = (FakeServer::bind(), FakeServer::bind());
    let (seed, target) = (old.address, new.address);
    let seen = Seen::default();
    let log = Arc::clone(&seen);
    old.serve(move |_, talk| {
        let mut talk = talk.lead();
        let first = talk.asked().unwrap();
        let second = talk.asked().unwrap();
        note(&log, "old", &first.key);
        note(&log, "old", &second.key);
        talk.fail(first.request, FailureKind::NotLeader, &target.to_string());
        talk.written(second.request, 2);
        assert!(talk.asked().is_none(), "nothing more is asked of it");
    });
    let log = Arc::clone(&seen);
    new.serve(move |_, talk| {
        let mut talk = talk.lead();
        while let Some(asked) = talk.asked() {
            note(&log, "new", &asked.key);
            talk.written(asked.request, 3);
        }
    });
    on_executor(async move || {
        let client = Client::connect(options(&[seed])).await.unwrap();
        let both =
            futures_lite::future::zip(client.put(b"a", b"", PLAIN), client.put(b"b", b"", PLAIN));
        let (a, b) = both.await;
        assert_eq!((a.unwrap().index, b.unwrap().index), (Index(3), Index(2)));
    });
    assert_eq!(*seen.lock().unwrap(), ["old a", "old b", "new a"]);
}

#[test]
fn a_refusal_to_lead_sends_the_blocking_client_on() {
    let (old, new) = (FakeServer::bind(), FakeServer::bind());
    let (seed, target) = (old.address, new.address);
    old.serve(move |_, talk| {
        let mut talk = talk.lead();
        let asked = talk.asked().unwrap();
        talk.fail(asked.request, FailureKind::NotLeader, &target.to_string());
        assert!(talk.asked().is_none(), "nothing more is asked of it");
    });
    new.serve(|_, talk| {
        let mut talk = talk.lead();
        let asked = talk.asked().unwrap();
        talk.written(asked.request, 3);
    });
    let mut client = blocking::Client::connect(options(&[seed])).unwrap();
    assert_eq!(client.put(b"a", b"", PLAIN).unwrap().index, Index(3));
}

/// A server that serves nothing: the others are tried.
#[test]
fn a_server_outside_the_peer_set_is_left() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let (outside, member) = (FakeServer::bind(), FakeServer::bind());
    let (first, second) = (outside.address, member.address);
    outside.serve(move |_, talk| {
        let mut talk = talk.lead();
        while let Some(asked) = talk.asked() {
            talk.fail(asked.request, FailureKind::NotMember, "");
        }
    });
    member.serve(|_, talk| talk.lead().answer_all());
    on_executor(async move || {
        let client = Client::connect(options(&[first, second])).await.unwrap();
        assert!(client.put(b"k", b"v", PLAIN).await.unwrap().ok);
    });
}

/// While there is no leader, a follower is stayed with; it is left once it names one.
#[test]
fn the_leader_is_found_later() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let (follower, leader) = (FakeServer::bind(), FakeServer::bind());
    let (seed, target) = (follower.address, leader.address);
    follower.serve(move |_, mut talk| {
        let hello = talk.hello(None, &[seed, target]);
        talk.greet(&hello);
        while let Some(asked) = talk.asked() {
            if asked.is_write {
                talk.written(asked.request, 1);
            } else {
                let status = ClusterStatus {
                    leader: target.to_string(),
                    ..ClusterStatus::default()
                };
                talk.reply(asked.request, ReplyBody::Status(status.into()));
            }
        }
    });
    leader.serve(|_, talk| {
        let mut talk = talk.lead();
        while let Some(asked) = talk.asked() {
            talk.written(asked.request, 2);
        }
    });
    on_executor(async move || {
        let client = Client::connect(options(&[seed])).await.unwrap();
        // Served by the follower (which forwards) at first, by the leader in the end.
        loop {
            match client.put(b"k", b"v", PLAIN).await.unwrap().index {
                Index(1) => glommio::timer::sleep(Duration::from_millis(10)).await,
                Index(2) => break,
                other => panic!("{other}"),
            }
        }
    });
}

/// A server of another cluster took the address over: it is not written to.
#[test]
fn a_server_of_another_cluster_is_not_used() {
    let server = FakeServer::bind();
    let address = server.address;
    let seen = Seen::default();
    let log = Arc::clone(&seen);
    server.serve(move |number, mut talk| {
        let mut hello = talk.hello(None, &[]);
        if number > 0 {
            hello.cluster_id = wire::Uuid([2; 16]);
        }
        talk.greet(&hello);
        if let Some(asked) = talk.asked() {
            note(&log, "got", &asked.key);
        }
        talk.close();
    });
    let options = ClientOptions {
        request_timeout: Duration::from_millis(500),
        ..options(&[address])
    };
    let mut client = blocking::Client::connect(options).unwrap();
    client.put(b"a", b"", PLAIN).unwrap_err();
    let error = client.put(b"b", b"", PLAIN).unwrap_err();
    assert!(matches!(error, ClientError::Timeout { .. }), "{error:?}");
    assert!(error.to_string().contains("is of cluster"), "{error}");
    assert_eq!(*seen.lock().unwrap(), ["got a"]);
}

/// Writes 64 keys to a server with these numbers in its Hello. Returns the shard of each write with the `lane` and
/// `lanes` of its connection, and the number of connections.
fn lanes_used(shards: u16, lanes: u16) -> (Vec<[u16; 3]>, usize) {
    let server = FakeServer::bind();
    let address = server.address;
    let (seen, writes) = mpsc::channel();
    let closed = Arc::new(AtomicUsize::new(0));
    let ended = Arc::clone(&closed);
    let accepted = server.serve(move |_, mut talk| {
        let hello = wire::Hello {
            shards,
            lanes,
            ..talk.hello(Some(address), &[address])
        };
        let theirs = talk.greet(&hello);
        while let Some(asked) = talk.asked() {
            seen.send([asked.shard.0, theirs.lane, theirs.lanes])
                .unwrap();
            talk.written(asked.request, 1);
        }
        ended.fetch_add(1, Ordering::SeqCst);
    });
    let connections = on_executor(async move || {
        let client = Client::connect(options(&[address])).await.unwrap();
        for key in 0..64 {
            let key = format!("{key}/k");
            assert!(client.put(key.as_bytes(), b"v", PLAIN).await.unwrap().ok);
        }
        drop(client);
        // The executor still runs, so only the client can have closed them.
        let connections = accepted.load(Ordering::SeqCst);
        let began = std::time::Instant::now();
        while closed.load(Ordering::SeqCst) < connections {
            assert!(began.elapsed().as_secs() < 30, "a connection stays open");
            glommio::timer::sleep(Duration::from_millis(5)).await;
        }
        connections
    });
    (writes.try_iter().collect(), connections)
}

#[test]
fn a_key_goes_to_the_executor_of_its_shard() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let (writes, connections) = lanes_used(8, 3);
    assert_eq!((writes.len(), connections), (64, 4));
    for [shard, lane, lanes] in writes {
        assert_eq!((lane, lanes), (shard % 3, 3));
    }
}

#[test]
fn one_shard_or_one_executor_needs_one_connection() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    for (shards, lanes) in [(1, 8), (8, 1), (8, 0)] {
        let (writes, connections) = lanes_used(shards, lanes);
        assert_eq!((writes.len(), connections), (64, 1));
        assert!(writes.iter().all(|[_, _, lanes]| *lanes == 0));
    }
}
