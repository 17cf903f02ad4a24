//! Fuzzes the server port's challenge for the cluster key, over a pair of sockets.
//!
//! `{mode, …}`: all that a caller sends, or the changes that a caller with a key makes to its proof and its Hello. A
//! caller is admitted exactly if it proves an accepted key for the Hello that it sends, on this connection.

use bytes::{Bytes, BytesMut};
use curia_runtime::{
    dial::{frame, next_frame},
    executor::{Executor, Options},
    security::{Claim, Security},
    stream::Stream,
};
use curia_tls::{
    KeySettings, Settings,
    cluster_key::{ClusterKey, Nonce, Transcript},
};
use futures_lite::{AsyncWriteExt, future::zip};
use socket2::{Domain, Socket, Type};
use wire::{Frame, FrameDecoder, FrameKind};

use crate::feed::Feed;

/// The server's primary key, one that it accepts, and another cluster's.
const KEYS: [&str; 3] = [
    "AAAAAAAAAAAAAAAAAAAAAA==",
    "AQEBAQEBAQEBAQEBAQEBAQ==",
    "AgICAgICAgICAgICAgICAg==",
];
const FLAG_CHALLENGE: u32 = 1 << 31;

thread_local! {
    /// Never dropped: an executor cannot end while its thread's other locals do.
    static EXECUTOR: &'static Executor = Box::leak(Box::new(Executor::new(Options::default()).expect("an executor can be made")));
}

/// Connects.
pub fn run(data: &[u8]) {
    EXECUTOR.with(|executor| {
        executor.run(async {
            let (near, far) = Socket::pair(Domain::UNIX, Type::STREAM, None).expect("two sockets");
            let [mut near, far] = [near, far].map(|it| Stream::new(it).expect("a ring"));
            let call = async {
                let is_valid = call(&mut near, Feed::new(data)).await;
                // The server may have hung up already.
                let _ = near.shutdown_write();
                is_valid
            };
            let (is_valid, is_admitted) = zip(call, admits(far)).await;
            assert_eq!(is_admitted, is_valid);
        });
    });
}

fn key(number: usize) -> ClusterKey {
    ClusterKey::parse(KEYS[number]).expect("16 bytes")
}

async fn admits(mut stream: Stream) -> bool {
    let keys = KeySettings {
        primary: key(0),
        accepted: vec![key(1)],
        verify_incoming: true,
        verify_outgoing: true,
    };
    let security = Security::new(&Settings {
        key: Some(keys),
        ..Settings::default()
    });
    let mut decoder = FrameDecoder::default();
    let Ok(caller) = security.accept_rpc(&mut stream, &mut decoder).await else {
        return false;
    };
    let authorized = security.authorize(&mut stream, &caller, Claim::ClientAgent);
    authorized.await.is_ok()
}

fn encoded(frames: &[&Frame]) -> BytesMut {
    let mut bytes = BytesMut::new();
    frames.iter().for_each(|frame| frame.encode(&mut bytes));
    bytes
}

fn challenge(blob: &[u8]) -> Frame {
    Frame {
        flags: FLAG_CHALLENGE,
        blob: Bytes::copy_from_slice(blob),
        ..frame(FrameKind::Event, Bytes::new())
    }
}

/// Returns whether the caller has done what admits it.
async fn call(stream: &mut Stream, mut feed: Feed<'_>) -> bool {
    let mode = feed.below(8);
    if mode == 0 {
        let _ = stream.write_all(feed.rest()).await;
        return false;
    }
    let number = feed.below(KEYS.len());
    let mut own = vec![feed.byte(); size_of::<Nonce>()];
    let hello = frame(FrameKind::Hello, Bytes::copy_from_slice(feed.bytes(40)));
    if mode == 1 {
        feed.edit(&mut own, 2);
    }
    let first = encoded(&[&challenge(&own)]);
    stream.write_all(&first).await.expect("the server reads");
    let answer = next_frame(stream, &mut FrameDecoder::default()).await;
    let Ok(own) = Nonce::try_from(own) else {
        assert!(answer.is_err(), "a nonce of another length is answered");
        return false;
    };
    let theirs = Nonce::try_from(&answer.expect("an answer").blob[..]).expect("a nonce");
    let prove = |nonces: [Nonce; 2], answer: Option<&[u8]>| {
        challenge(&key(number).prove(&Transcript {
            nonces: &nonces,
            hello: &encoded(&[&hello]),
            answer,
        }))
    };
    let valid = prove([own, theirs], None);
    let (mut proof, mut sent) = (valid.clone(), hello.clone());
    let edited = |feed: &mut Feed<'_>, bytes: &Bytes| {
        let mut bytes = bytes.to_vec();
        feed.edit(&mut bytes, 2);
        Bytes::from(bytes)
    };
    match mode {
        2 => proof.blob = edited(&mut feed, &valid.blob),
        3 => sent.payload = edited(&mut feed, &hello.payload),
        4 => (sent.flags, sent.blob) = (feed.number() as u32, feed.rest().to_vec().into()),
        // The proof of another connection, and that of the other direction.
        5 => proof = prove([own, [feed.byte(); 32]], None),
        6 => proof = prove([own, theirs], Some(feed.rest())),
        _ => {}
    }
    let frames = encoded(&[&proof, &sent]);
    stream.write_all(&frames).await.expect("the server reads");
    number < 2 && frames == encoded(&[&valid, &hello])
}
