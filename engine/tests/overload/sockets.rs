//! Requests on sockets of their own, from a chosen address, whose responses are read later or never.

use std::{
    io::{Read, Write},
    net::{IpAddr, SocketAddr, TcpStream},
};

use bytes::BytesMut;
use socket2::{Domain, Socket, Type};
use wire::{FrameKind, Index, Query, QueryBody, ReadMode, Wait};

use crate::cluster::{PATIENCE, frames::frame, server::Server};

/// An index that no test reaches.
pub const NEVER: u64 = 99_999_999;

pub fn connect(from: IpAddr, to: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.bind(&SocketAddr::new(from, 0).into()).unwrap();
    socket.connect(&to.into()).unwrap();
    socket.into()
}

/// Sends the head of a request. Each of `headers` ends with its line end.
pub fn send(from: IpAddr, agent: &Server, line: &str, headers: &str) -> TcpStream {
    let mut stream = connect(from, agent.http_address());
    // A refused connection may be closed already.
    let _ = stream.write_all(format!("{line} HTTP/1.1\r\nHost: a\r\n{headers}\r\n").as_bytes());
    stream
}

/// Reads until `text` has arrived.
#[track_caller]
pub fn expect(mut stream: &TcpStream, text: &str) {
    let mut received = String::new();
    let mut buffer = [0; 4096];
    while !received.contains(text) {
        let read = match stream.read(&mut buffer) {
            Ok(read @ 1..) => read,
            // The kernel does not restart a read that has a timeout.
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
            end => panic!("{text} is not in {received}: {end:?}"),
        };
        received += &String::from_utf8_lossy(&buffer[..read]);
    }
}

/// The frames of `count` native blocking queries for one key.
pub fn native_queries(key: &str, index: u64, count: u64) -> BytesMut {
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(0),
        wait: Wait {
            index: Index(index),
            ms: 300_000,
        },
        body: QueryBody::KvGet {
            key: key.to_owned().into(),
        },
    };
    let payload = query.encode();
    let mut frames = BytesMut::new();
    (1..=count).for_each(|id| frame(FrameKind::Query, id, payload.clone()).encode(&mut frames));
    frames
}
