//! Contacts servers outside the peer connections: to join a cluster, and to find members that have moved.

use std::{cell::Cell, net::SocketAddr, rc::Rc, time::Duration};

use bytes::BytesMut;
use curia_collections::Collect;
use curia_config::{AgentConfig, BootstrapMode, GOSSIP_PORT, SERVER_PORT};
use curia_datapath::{
    driver::status::StatusCache,
    transport::greeter::{Greeted, Greeter},
};
use curia_membership::{Greeting, NewerCluster, floor, operator::Operation};
use curia_runtime::{
    dial::{DIAL_TIMEOUT, DialError, frame, next_frame},
    timer::{self, sleep_aligned},
};
use futures_lite::{AsyncWriteExt, StreamExt};
use wire::{FLAG_OPERATION, Frame, FrameKind, PeerSet, Reply, ReplyBody, Role};

use super::retry_join::{look_up, seed, seeds};

/// Added to the error for an address to join at which nothing listens.
pub const ONLY_SERVERS: &str = "only servers can be joined, not client agents";

/// Between two searches for the other members.
const SEARCH_PAUSE: Duration = Duration::from_millis(500);
/// How long a sole voter waits for the answers of other servers before it elects itself.
const SEEDS_TIMEOUT: Duration = Duration::from_secs(1);
/// The same without `-retry-join`, where it asks only its non-voters. One that is down must not hold up the start.
const NON_VOTERS_TIMEOUT: Duration = Duration::from_millis(50);
/// Searches without a leader after which the log names outage recovery, and after which it does so again.
const SEARCHES_UNTIL_ADVICE: u32 = 20;
const SEARCHES_BETWEEN_ADVICE: u32 = 120;

/// Probes `address`. A server that is named by Consul's usual gossip port listens there only if it was told to
/// (`ports.serf_lan`), so the usual server port is tried next.
pub async fn probe(
    greeter: &Greeter,
    address: SocketAddr,
    own_port: u16,
    own: &Greeting,
) -> Result<Greeted, DialError> {
    let found = greeter.greet(address, own).await;
    match usual_port(address, own_port) {
        // A silent address has used up the time of a round.
        Some(usual) if !matches!(found, Ok(_) | Err(DialError::Timeout(_))) => {
            greeter.greet(usual, own).await
        }
        _ => found,
    }
}

/// A server whose own port is the gossip port means others like it.
fn usual_port(address: SocketAddr, own_port: u16) -> Option<SocketAddr> {
    let is_gossip = address.port() == GOSSIP_PORT && own_port != GOSSIP_PORT;
    is_gossip.then(|| SocketAddr::new(address.ip(), SERVER_PORT))
}

/// `host[:port]` with a port, the usual server port if it has none.
pub fn with_port(address: &str) -> String {
    match address.trim_matches(['[', ']']).parse() {
        Ok(ip) => SocketAddr::new(ip, SERVER_PORT).to_string(),
        Err(_) if address.contains(':') => address.to_owned(),
        Err(_) => format!("{address}:{SERVER_PORT}"),
    }
}

/// Probes the addresses of a `host:port` until a server answers.
pub async fn contact(
    config: &AgentConfig,
    greeter: &Greeter,
    name: &str,
) -> Result<Greeted, String> {
    let seed = [seed(name, config.retry_interval)];
    look_up(&seed, DIAL_TIMEOUT).await;
    let mut result = Err("the name cannot be resolved".to_owned());
    let own = greeter.greeting(Role::Probe);
    for address in seed[0].addresses().unwrap_or_default() {
        let found = probe(greeter, address, config.server_bind.port(), &own).await;
        result = found.map_err(|error| match error {
            DialError::Refused(why) => format!("no connection to {address}: {why}"),
            error => format!("no server answers at {address}: {error}; {ONLY_SERVERS}"),
        });
        if result.is_ok() {
            break;
        }
    }
    result
}

/// Asks a probed member to have this server added to its cluster.
pub async fn ask_to_join(greeter: &Greeter, mut member: Greeted) -> Result<(), String> {
    floor::check_greeting(&member.theirs).map_err(|why| why.to_string())?;
    let join = Operation::Join(greeter.greeting(Role::Probe).candidate());
    let request = Frame {
        flags: FLAG_OPERATION,
        ..frame(FrameKind::Event, join.encode())
    };
    let mut out = BytesMut::new();
    request.encode(&mut out);
    let exchange = async {
        member.stream.write_all(&out).await?;
        let answer = next_frame(&mut member.stream, &mut member.decoder).await?;
        Ok::<_, DialError>(Reply::decode(&answer.payload)?.body)
    };
    match exchange.await {
        Ok(ReplyBody::Failed(failure)) => Err(failure.message),
        Ok(_) => Ok(()),
        Err(error) => Err(format!(
            "its leader has not admitted this server yet: {error}"
        )),
    }
}

/// Refuses to run on a copy of the data directory of a server that is running.
///
/// A sole voter needs no peer to elect itself, so none could refuse it. It therefore asks the other servers first, and
/// learns their peer sets, in case its directory is a copy from before the cluster grew or was recovered.
pub async fn refuse_copy(
    config: &AgentConfig,
    greeter: &Greeter,
    peers: &PeerSet,
) -> Result<(), String> {
    let own = greeter.greeting(Role::Probe);
    let listed = peers.member(own.hello.raft_id);
    if let Some(listed) = listed.filter(|listed| listed.address != own.hello.address)
        && let Some(theirs) = greeter.identify(&listed.address).await
    {
        refuse_twin(&theirs, &own)?;
    }
    let mut voters = peers.voters();
    if voters.all(|voter| voter.raft_id == own.hello.raft_id) {
        let asked = ask_before_election(config, greeter, &own);
        let patience = if seeds(config).is_empty() {
            NON_VOTERS_TIMEOUT
        } else {
            SEEDS_TIMEOUT
        };
        timer::timeout(patience, asked).await.transpose()?;
    }
    Ok(())
}

fn refuse_twin(theirs: &Greeting, own: &Greeting) -> Result<(), String> {
    if !theirs.is_twin_of(own) {
        return Ok(());
    }
    Err(format!(
        "it belongs to server {} at {}, which is running, and this one is {} at {}; stop that server first, \
         or choose another -data-dir",
        theirs.hello.name, theirs.hello.address, own.hello.name, own.hello.address
    ))
}

/// Learns from the servers at the `-retry-join` addresses and from the non-voters. Fails if one of them has the raft id
/// of `own`, or is of a later recovery or of another log: this server would lead a second cluster beside theirs.
async fn ask_before_election(
    config: &AgentConfig,
    greeter: &Greeter,
    own: &Greeting,
) -> Result<(), String> {
    let seeds = seeds(config);
    let own_port = config.server_bind.port();
    look_up(&seeds, SEEDS_TIMEOUT / 2).await;
    let members = greeter.directory.with(|directory| directory.peers());
    let members = members.values().filter_map(|address| address.parse().ok());
    let addresses = seeds.iter().filter_map(|seed| seed.addresses()).flatten();
    let mut addresses = addresses.chain(members).collect_set();
    addresses.remove(&config.server_advertise);
    // In the order of the answers, so that a silent address hides no other.
    let (answer, mut answers) = futures_channel::mpsc::unbounded();
    for address in addresses {
        let greeter = greeter.clone();
        let answer = answer.clone();
        let ask = async move {
            let greeted = probe(&greeter, address, own_port, &Greeting::anonymous()).await;
            answer.unbounded_send(greeted.ok()?.theirs).ok()
        };
        curia_runtime::spawn_local(ask).detach();
    }
    drop(answer);
    while let Some(theirs) = answers.next().await {
        refuse_twin(&theirs, own)?;
        let newer = greeter
            .directory
            .with(|directory| NewerCluster::find(directory, &theirs));
        greeter.learn_from(&theirs);
        let missed_change = greeter
            .directory
            .with(|directory| directory.missed_change());
        if let Some(newer) =
            newer.filter(|newer| newer.is_later_recovery || missed_change.is_some())
        {
            return Err(format!(
                "this server would elect itself beside a newer cluster: {}",
                newer.explanation
            ));
        }
    }
    Ok(())
}

/// Greets the `-retry-join` addresses and the members that they name, while there is no leader or this server's
/// address is not committed. Servers that all have new addresses find each other this way.
pub async fn find_members(
    config: AgentConfig,
    greeter: Greeter,
    status_cache: StatusCache,
    has_leader: impl Fn() -> bool,
) {
    let (seeds, own_port) = (seeds(&config), config.server_bind.port());
    let was_refused = Rc::new(Cell::new(false));
    let meet = |address: SocketAddr| {
        let (greeter, status_cache) = (greeter.clone(), status_cache.clone());
        let was_refused = Rc::clone(&was_refused);
        curia_runtime::spawn_local(async move {
            let own = greeter.greeting(Role::Probe);
            let probed = probe(&greeter, address, own_port, &own).await;
            if let Err(DialError::Refused(_)) = probed {
                was_refused.set(true);
            }
            let theirs = probed.ok()?.theirs;
            greeter.admit(&theirs).await.ok()?;
            // Reports say so too, but none arrives if the peers cannot dial this server.
            if !theirs.hello.leader.is_empty() {
                status_cache.ages().note_leader_elsewhere();
            }
            Some(theirs.hello.members)
        })
    };
    let own_address = config.server_advertise.to_string();
    let mut searches = 0;
    loop {
        sleep_aligned(SEARCH_PAUSE).await;
        let has_leader = has_leader();
        if !(greeter.directory).with(|it| it.needs_search(&own_address, has_leader)) {
            searches = 0;
            continue;
        }
        // An outage recovery of a refused or outdated server would create a second cluster.
        let may_need_recovery =
            !was_refused.take() && !has_leader && !greeter.directory.is_outdated();
        searches = if may_need_recovery { searches + 1 } else { 0 };
        if searches % SEARCHES_BETWEEN_ADVICE == SEARCHES_UNTIL_ADVICE {
            advise_recovery(&config);
        }
        look_up(&seeds, DIAL_TIMEOUT).await;
        let addresses = seeds.iter().filter_map(|seed| seed.addresses()).flatten();
        let others = addresses.filter(|address| *address != config.server_advertise);
        for met in others.map(meet).collect::<Vec<_>>() {
            let named = met.await.unwrap_or_default().into_iter();
            let known = greeter.directory.with(|directory| directory.peers());
            let moved =
                named.filter(|it| known.get(&it.raft_id).is_some_and(|old| *old != it.address));
            for address in moved.filter_map(|member| member.address.parse().ok()) {
                meet(address).detach();
            }
        }
    }
}

fn advise_recovery(config: &AgentConfig) {
    let bootstrap = match config.bootstrap {
        BootstrapMode::Alone => "; -bootstrap has no effect on a server with data",
        _ => "",
    };
    log::warn!(
        target: "agent.server",
        "no cluster leader{bootstrap}. Start a majority of the voters, and check their logs for a slow or full \
         disk; if they are lost for good, stop this server and run `curia operator raft recover`"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Consul's way to run several servers on one machine leaves the first at its default ports, and
    /// gives the others ports of their own. They name the first by port 8301, where nothing listens.
    #[test]
    fn a_server_at_its_usual_ports_is_found_by_the_one_for_gossip() {
        let port = |address: &str, own| {
            let usual = usual_port(address.parse().unwrap(), own);
            usual.map(|usual| usual.to_string())
        };
        assert_eq!(port("10.0.0.1:8301", 28300).unwrap(), "10.0.0.1:8300");
        assert_eq!(port("[::1]:8301", 8300).unwrap(), "[::1]:8300");
        assert_eq!(port("10.0.0.1:8300", 28300), None);
        assert_eq!(port("10.0.0.1:8301", 8301), None);
    }

    #[test]
    fn an_address_without_a_port_gets_the_usual_one() {
        for (given, full) in [
            ("10.0.0.1", "10.0.0.1:8300"),
            ("fd00::2", "[fd00::2]:8300"),
            ("[fd00::2]", "[fd00::2]:8300"),
            ("[fd00::2]:1", "[fd00::2]:1"),
            ("s2", "s2:8300"),
            ("s2:1", "s2:1"),
        ] {
            assert_eq!(with_port(given), full);
        }
    }
}
