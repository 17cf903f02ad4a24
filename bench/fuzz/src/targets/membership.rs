//! Fuzzes the messages and files of membership: what is accepted is the same after it is written and read again.
//!
//! `{kind, bytes}`: the details of a Hello, a report, an operation, a presence message, a catalog write, a line of news,
//! `known-servers` or `peers.json`.

use std::fmt::Debug;

use bytes::Bytes;
use curia_membership::{
    Greeting, Report,
    clients::{CatalogWrite, KnownServers, News, PresenceMessage},
    operator::Operation,
    peers_file,
};
use wire::{Frame, PeerSet, ServerId};

use crate::feed::Feed;

/// Decodes.
pub fn run(data: &[u8]) {
    let mut feed = Feed::new(data);
    let (kind, bytes) = (feed.below(8), feed.rest());
    match kind {
        0 => greeting(bytes),
        1 => {
            let report = round_trip(bytes, |it| Report::decode(it).ok(), Report::encode);
            report.and_then(|it| it.peer_set()).inspect(peer_set);
        }
        2 => drop(round_trip(
            bytes,
            |it| Operation::decode(it).ok(),
            Operation::encode,
        )),
        3 => {
            let decode = |bytes: &[u8]| PresenceMessage::decode(bytes).ok();
            round_trip(bytes, decode, PresenceMessage::encode);
        }
        4 => {
            let decode = |bytes: &[u8]| {
                let write = CatalogWrite::decode(bytes).ok()?;
                Some((write.command.to_vec(), write.tokens))
            };
            round_trip(bytes, decode, |it| {
                CatalogWrite::encode(&it.0, it.1.clone())
            });
        }
        5 => {
            let line = round_trip(bytes, News::parse, News::line).map(|news| news.line());
            let line_feeds = |line: Bytes| line.iter().filter(|byte| **byte == b'\n').count();
            assert_eq!(line.map_or(1, line_feeds), 1);
        }
        6 => {
            let parse = |bytes: &[u8]| Some(KnownServers::parse(&String::from_utf8_lossy(bytes)));
            round_trip(bytes, parse, |known| known.encode().into());
        }
        _ => {
            let encode = |listed: &Vec<_>| serde_json::to_vec(listed).expect("plain data").into();
            round_trip(bytes, |it| peers_file::parse(it).ok(), encode);
        }
    }
}

fn round_trip<T: PartialEq + Debug>(
    bytes: &[u8],
    decode: impl Fn(&[u8]) -> Option<T>,
    encode: impl Fn(&T) -> Bytes,
) -> Option<T> {
    let message = decode(bytes)?;
    assert_eq!(decode(&encode(&message)).as_ref(), Some(&message));
    Some(message)
}

fn greeting(details: &[u8]) {
    let decode = |blob: &[u8]| {
        let frame = Frame {
            blob: Bytes::copy_from_slice(blob),
            ..Greeting::anonymous().frame()
        };
        Greeting::decode(&frame).ok()
    };
    let Some(greeting) = round_trip(details, decode, |it| it.frame().blob) else {
        return;
    };
    let sets = greeting.details.iter().flat_map(|it| it.peer_sets());
    sets.flatten().for_each(|set| peer_set(&set));
    for own in (1..4).map(ServerId) {
        let sets = greeting.admits(own).unwrap_or_default();
        assert!(sets.iter().all(|set| set.member(own).is_some()));
    }
}

fn peer_set(set: &PeerSet) {
    assert_eq!(PeerSet::decode(&set.encode()).as_ref(), Ok(set));
}
