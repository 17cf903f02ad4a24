//! Tests of the native client when answers are lost, endless or malformed.

use super::*;

/// Takes one write on each connection and closes without an answer; then behaves.
fn forgetful(server: FakeServer, times: usize, seen: &Seen) {
    let seen = Arc::clone(seen);
    server.serve(move |number, talk| {
        let mut talk = talk.lead();
        if number < times {
            if let Some(asked) = talk.asked() {
                note(&seen, "lost", &asked.key);
            }
            talk.close();
            return;
        }
        while let Some(asked) = talk.asked() {
            note(&seen, "done", &asked.key);
            if asked.is_write {
                talk.written(asked.request, 8);
            } else {
                talk.reply(asked.request, ReplyBody::Rows(vec![row("k", "v")]));
            }
        }
    });
}

#[test]
fn a_write_without_an_answer_is_unknown_and_not_sent_again() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let server = FakeServer::bind();
    let address = server.address;
    let seen = Seen::default();
    forgetful(server, 1, &seen);
    on_executor(async move || {
        let client = Client::connect(options(&[address])).await.unwrap();
        let error = client.put(b"once", b"v", PLAIN).await.unwrap_err();
        assert!(matches!(error, ClientError::OutcomeUnknown(_)), "{error:?}");
        assert!(error.to_string().contains("closed"), "{error}");
        client.put(b"next", b"v", PLAIN).await.unwrap();
    });
    assert_eq!(*seen.lock().unwrap(), ["lost once", "done next"]);

    let server = FakeServer::bind();
    let address = server.address;
    let seen = Seen::default();
    forgetful(server, 1, &seen);
    let mut client = blocking::Client::connect(options(&[address])).unwrap();
    let error = client.put(b"once", b"v", PLAIN).unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown(_)), "{error:?}");
    client.put(b"next", b"v", PLAIN).unwrap();
    assert_eq!(*seen.lock().unwrap(), ["lost once", "done next"]);
}

#[test]
fn a_read_without_an_answer_is_asked_again() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let server = FakeServer::bind();
    let address = server.address;
    let seen = Seen::default();
    forgetful(server, 2, &seen);
    on_executor(async move || {
        let client = Client::connect(options(&[address])).await.unwrap();
        let read = client.get(b"k", ReadMode::Default).await.unwrap();
        assert_eq!(read.value, Some(row("k", "v")));
    });
    assert_eq!(*seen.lock().unwrap(), ["lost k", "lost k", "done k"]);

    let server = FakeServer::bind();
    let address = server.address;
    let seen = Seen::default();
    forgetful(server, 2, &seen);
    let mut client = blocking::Client::connect(options(&[address])).unwrap();
    let read = client.get(b"k", ReadMode::Default).unwrap();
    assert_eq!(read.value, Some(row("k", "v")));
    assert_eq!(*seen.lock().unwrap(), ["lost k", "lost k", "done k"]);
}

/// A server that says of a forwarded write that nobody knows: the same for the caller.
#[test]
fn a_server_may_not_know_either() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let server = FakeServer::bind();
    let address = server.address;
    server.serve(|_, talk| {
        let mut talk = talk.lead();
        let asked = talk.asked().unwrap();
        talk.fail(asked.request, FailureKind::OutcomeUnknown, "");
        let asked = talk.asked().unwrap();
        talk.fail(asked.request, FailureKind::Busy, "");
        talk.answer_all();
    });
    on_executor(async move || {
        let client = Client::connect(options(&[address])).await.unwrap();
        let unknown = client.put(b"k", b"v", PLAIN).await.unwrap_err();
        assert_eq!(
            unknown,
            ClientError::OutcomeUnknown("OutcomeUnknown by script".into())
        );
        let busy = client.put(b"k", b"v", PLAIN).await.unwrap_err();
        assert!(
            matches!(&busy, ClientError::Refused(why) if why.kind == FailureKind::Busy),
            "{busy:?}"
        );
        client.put(b"k", b"v", PLAIN).await.unwrap();
    });
}

#[test]
fn an_answer_without_end_is_cut_off() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let server = FakeServer::bind();
    let address = server.address;
    server.serve(|_, talk| {
        let mut talk = talk.lead();
        let asked = talk.asked().unwrap();
        for _ in 0..100 {
            let long = "v".repeat(10_000);
            talk.piece(asked.request, ReplyBody::Rows(vec![row("k", &long)]), true);
        }
        talk.answer_all();
    });
    on_executor(async move || {
        let options = ClientOptions {
            answer_bytes_max: 100_000,
            ..options(&[address])
        };
        let client = Client::connect(options).await.unwrap();
        let error = client.list(b"k", ReadMode::Default).await.unwrap_err();
        assert_eq!(error, ClientError::AnswerTooLong { max: 100_000 });
        client.put(b"still", b"fine", PLAIN).await.unwrap();
    });
}

/// Answers each request of the first connection with `bytes`, as they are.
fn garbling(bytes: Vec<u8>) -> (SocketAddr, Seen) {
    let server = FakeServer::bind();
    let address = server.address;
    let seen = Seen::default();
    let log = Arc::clone(&seen);
    server.serve(move |number, talk| {
        let mut talk = talk.lead();
        while let Some(asked) = talk.asked() {
            note(
                &log,
                if number == 0 { "garbled" } else { "done" },
                &asked.key,
            );
            match (number, asked.is_write) {
                (0, _) => talk.raw(&bytes),
                (_, true) => talk.written(asked.request, 1),
                (_, false) => talk.reply(asked.request, ReplyBody::Rows(vec![])),
            }
        }
    });
    (address, seen)
}

#[test]
fn malformed_frames_cost_the_connection_only() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let mut damaged = Vec::new();
    damaged.extend_from_slice(b"CURF");
    damaged.extend_from_slice(&[1, 5, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0]);
    damaged.extend_from_slice(&[0; 16]);
    let too_long = {
        let mut header = damaged.clone();
        header[16..20].fill(0xff);
        header
    };
    for bytes in [b"HTTP/1.1 400 Bad Request\r\n".to_vec(), damaged, too_long] {
        let (address, seen) = garbling(bytes.clone());
        on_executor(async move || {
            let client = Client::connect(options(&[address])).await.unwrap();
            let error = client.put(b"w", b"", PLAIN).await.unwrap_err();
            assert!(matches!(error, ClientError::OutcomeUnknown(_)), "{error:?}");
            assert!(
                error.to_string().contains("does not speak this protocol"),
                "{error}"
            );
            client.put(b"x", b"", PLAIN).await.unwrap();
        });
        assert_eq!(*seen.lock().unwrap(), ["garbled w", "done x"]);

        let (address, seen) = garbling(bytes);
        let mut client = blocking::Client::connect(options(&[address])).unwrap();
        assert_eq!(client.get(b"r", ReadMode::Default).unwrap().value, None);
        assert_eq!(*seen.lock().unwrap(), ["garbled r", "done r"]);
    }
}

#[test]
fn a_server_that_never_answers_runs_into_the_timeout() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let server = FakeServer::bind();
    let address = server.address;
    server.serve(|_, talk| silent(talk));
    let short = ClientOptions {
        request_timeout: Duration::from_millis(100),
        ..options(&[address])
    };
    let check = |write: ClientError, read: ClientError| {
        assert!(matches!(write, ClientError::OutcomeUnknown(_)), "{write:?}");
        assert!(matches!(read, ClientError::Timeout { .. }), "{read:?}");
    };
    let options = short.clone();
    on_executor(async move || {
        let client = Client::connect(options).await.unwrap();
        let write = client.put(b"k", b"v", PLAIN).await.unwrap_err();
        let read = client.get(b"k", ReadMode::Default).await.unwrap_err();
        check(write, read);
    });
    let mut client = blocking::Client::connect(short).unwrap();
    let write = client.put(b"k", b"v", PLAIN).unwrap_err();
    let read = client.get(b"k", ReadMode::Default).unwrap_err();
    check(write, read);
}

/// The hung server is left for one that answers.
#[test]
fn a_server_that_never_answers_is_left() {
    if curia_testing::lacks_io_uring() {
        return;
    }
    let (hung, alive) = (FakeServer::bind(), FakeServer::bind());
    let seeds = [hung.address, alive.address];
    hung.serve(|_, talk| silent(talk));
    alive.serve(|_, talk| talk.lead().answer_all());
    on_executor(async move || {
        let options = ClientOptions {
            request_timeout: Duration::from_millis(200),
            ..options(&seeds)
        };
        let client = Client::connect(options).await.unwrap();
        let error = client.put(b"a", b"", PLAIN).await.unwrap_err();
        assert!(matches!(error, ClientError::OutcomeUnknown(_)), "{error:?}");
        while client.put(b"b", b"", PLAIN).await.is_err() {}
    });
}
