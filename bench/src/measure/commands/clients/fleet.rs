//! Simulates many idle client agents in one thread.
//!
//! Each runs the connector of a real client over a connection of its own, without the local agent and HTTP API.

use std::{
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use curia_datapath::{
    routing::upstream::Upstream,
    transport::greeter::{Greeter, SharedDirectory},
};
use curia_membership::{
    Directory, LinkDetails,
    clients::{KnownServers, advice::AclMode},
};
use curia_registry::tokens::Tokens;
use curia_runtime::{executor::block_on, security::Security, timer::sleep};
use curia_server::startup::{
    connector::{Connector, LocalAgent},
    retry_join::seed,
    server_search::ServerSearch,
};
use curia_state::records::Node;
use wire::{Hello, ServerId, Uuid};

use crate::{Context, Result};

/// Between the starts of two clients.
const START_INTERVAL: Duration = Duration::from_millis(1);
/// Between two looks at whether to stop.
const STOP_LOOK: Duration = Duration::from_millis(50);
const DATACENTER: &str = "dc1";

/// The start of the names of all simulated nodes.
pub(super) const NAME_PREFIX: &str = "simulated-";

/// The simulated clients. Dropping it closes their connections.
pub(super) struct Fleet {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Fleet {
    /// Starts `count` clients that know only the server at `first`.
    pub(super) fn start(count: u32, first: SocketAddr) -> Result<Self> {
        let stop = Arc::<AtomicBool>::default();
        let is_stopped = Arc::clone(&stop);
        let run = move || {
            block_on(async {
                let mut clients = Vec::new();
                while !is_stopped.load(Ordering::Relaxed) {
                    let number = clients.len() as u32;
                    if number < count {
                        let client = connector(number, first);
                        clients.push(curia_runtime::spawn_local(
                            async move { client.run().await },
                        ));
                    }
                    sleep(if number < count {
                        START_INTERVAL
                    } else {
                        STOP_LOOK
                    })
                    .await;
                }
            });
        };
        let thread = thread::Builder::new().name("clients".into()).spawn(run);
        let thread = Some(thread.context(|| "start the simulated clients".into())?);
        Ok(Self { stop, thread })
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // A panic of the thread has been printed, and the run has failed for want of clients.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

struct Idle(Node);

impl LocalAgent for Idle {
    fn node(&self) -> Node {
        self.0.clone()
    }
    fn admitted(&self) {}
    fn event(&self, _: &[u8]) {}
    fn tokens_changed(&self, _: &curia_membership::clients::TokenChanges, _: u64) {}
    fn acl_mode(&self) -> AclMode {
        AclMode::Disabled
    }
    fn store(&self, _: &KnownServers) -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(async {})
    }
    fn was_deleted(&self) -> Pin<Box<dyn Future<Output = bool> + '_>> {
        Box::pin(async { false })
    }
}

fn connector(number: u32, first: SocketAddr) -> Connector {
    let node = Node {
        id: Uuid((u128::from(number) + 1).to_be_bytes()).to_string(),
        node: format!("{NAME_PREFIX}{number}"),
        address: Ipv4Addr::LOCALHOST.to_string(),
        datacenter: DATACENTER.into(),
        ..Node::default()
    };
    let greeter = Greeter {
        directory: SharedDirectory::new(Directory::new(ServerId(0), 0)),
        bind: Ipv4Addr::UNSPECIFIED.into(),
        security: Security::new(&Default::default()),
        hello: Rc::new(Hello::default),
    };
    let own = LinkDetails {
        is_server: false,
        node: node.node.clone(),
        datacenter: DATACENTER.into(),
    };
    let seeds = vec![seed(&first.to_string(), Duration::MAX)];
    let upstream = Upstream::new(Tokens::of(Default::default()), Duration::ZERO);
    let search = ServerSearch::new(greeter, own, seeds);
    Connector::new(Rc::new(upstream), search, Box::new(Idle(node)))
}
