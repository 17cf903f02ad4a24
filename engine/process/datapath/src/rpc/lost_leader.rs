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
        if !answers(router.peers().greeter(), address, server, ANSWER_TIMEOUT).await {
            for shard in shards {
                router.to_shard(shard, Event::PeerLost { server, shard });
            }
        }
    };
    curia_runtime::spawn_local(check).detach();
}

/// Whether `server` runs at `address`. One that refuses this server's credentials does.
async fn answers(
    greeter: &Greeter,
    address: SocketAddr,
    server: ServerId,
    timeout: Duration,
) -> bool {
    let anonymous = Greeting::anonymous();
    match timer::timeout(timeout, greeter.greet(address, &anonymous)).await {
        Some(Ok(greeted)) => greeted.theirs.hello.raft_id == server,
        Some(Err(error)) => matches!(error, DialError::Refused(_)),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{self, ErrorKind, Write},
        net::{Shutdown, TcpListener},
        rc::Rc,
    };

    use bytes::BytesMut;
    use curia_membership::Directory;
    use curia_runtime::{dial::DIAL_TIMEOUT, executor::block_on, security::Security};
    use wire::{Failure, FailureKind, Index, Reply, ReplyBody, RequestId};

    use super::*;
    use crate::transport::greeter::SharedDirectory;

    const LEADER: ServerId = ServerId(7);

    fn dial(address: SocketAddr, timeout: Duration) -> bool {
        block_on(async {
            let greeter = Greeter {
                directory: SharedDirectory::new(Directory::default()),
                bind: address.ip(),
                security: Security::new(&Default::default()),
                hello: Rc::new(Hello::default),
            };
            answers(&greeter, address, LEADER, timeout).await
        })
    }

    /// Dials a port that sends `answer` and closes. There must be no second connection.
    fn is_alive_after(answer: &[u8]) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let is_alive = std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                stream.write_all(answer).unwrap();
                stream.shutdown(Shutdown::Write).unwrap();
                let _ = io::copy(&mut stream, &mut io::sink());
            });
            dial(listener.local_addr().unwrap(), DIAL_TIMEOUT)
        });
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        is_alive
    }

    fn greeting_of(server: ServerId) -> BytesMut {
        let (mut greeting, mut bytes) = (Greeting::anonymous(), BytesMut::new());
        greeting.hello.raft_id = server;
        greeting.frame().encode(&mut bytes);
        bytes
    }

    #[test]
    fn a_leader_that_answers_the_dial_is_not_lost() {
        assert!(is_alive_after(&greeting_of(LEADER)));
    }

    /// Otherwise a reload of certificates would begin an election.
    #[test]
    fn a_leader_that_refuses_the_credentials_is_not_lost() {
        let refusal = Reply {
            index: Index(0),
            known_leader: false,
            last_contact_ms: 0,
            more: false,
            filtered: false,
            nothing_readable: false,
            body: ReplyBody::Failed(Failure::new(FailureKind::Forbidden, "another cluster key")),
        };
        let mut bytes = BytesMut::new();
        refusal.encode_frame(ShardId(0), RequestId(0), &mut bytes);
        assert!(is_alive_after(&bytes));
    }

    #[test]
    fn a_leader_is_lost_if_another_server_has_its_address() {
        assert!(!is_alive_after(&greeting_of(ServerId(8))));
    }

    /// A proxy does so when nothing is behind it.
    #[test]
    fn a_leader_is_lost_if_its_port_closes_without_an_answer() {
        assert!(!is_alive_after(b""));
    }

    #[test]
    fn a_leader_is_lost_if_its_port_is_silent_for_answer_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(!dial(listener.local_addr().unwrap(), ANSWER_TIMEOUT));
    }
}
