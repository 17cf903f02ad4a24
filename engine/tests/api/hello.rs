//! Tests of the Hello that a client gets at the server port.

use wire::{FrameKind, Hello, limits};

use crate::cluster::{
    frames::{Raw, frame},
    group::{Group, STEADY},
};

#[test]
fn only_the_leader_is_marked_among_the_members() {
    let group = Group::formed(2, &[STEADY]);
    let leader = group[group.wait_for_leader()].server_address().to_string();
    let hello = Hello {
        protocol: limits::PROTOCOL_VERSION,
        ..Hello::default()
    };
    for server in &group.servers {
        let mut raw = Raw::connect(server.server_address());
        raw.send(&frame(FrameKind::Hello, 0, hello.encode()));
        let theirs = Hello::decode(&raw.next().unwrap().unwrap().payload).unwrap();
        let marked = theirs.members.iter().filter(|it| it.leader);
        assert_eq!(Vec::from_iter(marked.map(|it| &it.address)), [&leader]);
    }
}
