//! Tells the shards of a leader whose process seems to have ended.
//!
//! The end of Raft's connection from the leader is the earliest sign, and follows its last message. A reset or a
//! reload of certificates looks the same, so the leader is dialled once. The result is only a hint: see
//! [`Event::PeerLost`].

use std::{net::SocketAddr, time::Duration};

use curia_membership::Greeting;
use curia_runtime::{dial::DialError, timer};
use curia_shard::Event;
use wire::{Hello, ServerId, ShardId};

use crate::{routing::router::Router, transport::greeter::Greeter};

/// How long the leader has to answer. The port of an ended process refuses at once, but its address may have vanished
/// with it, as that of a container does.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// Dials a peer whose connection has ended, if it leads one of the `shards` that the connection carried.
pub(super) fn check_leader(router: &Router, peer: &Hello, shards: Vec<ShardId>) {
    let (router, server) = (router.clone(), peer.raft_id);
    let leads = |shard: &ShardId| router.leader_of(*shard) == Some(server);
    let (true, Ok(address)) = (shards.iter().any(leads), peer.address.parse()) else {
        return;
    };
    let check = async move {
        if !answers(router.peers().greeter(), address, server).await {
            for shard in shards {
                router.to_shard(shard, Event::PeerLost { server, shard });
            }
        }
    };
    curia_runtime::spawn_local(check).detach();
}

/// Whether `server` runs at `address`. One that refuses this server's credentials does.
async fn answers(greeter: &Greeter, address: SocketAddr, server: ServerId) -> bool {
    let anonymous = Greeting::anonymous();
    match timer::timeout(ANSWER_TIMEOUT, greeter.greet(address, &anonymous)).await {
        Some(Ok(greeted)) => greeted.theirs.hello.raft_id == server,
        Some(Err(error)) => matches!(error, DialError::Refused(_)),
        None => false,
    }
}
