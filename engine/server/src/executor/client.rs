//! The executor of a client agent: it keeps a link to a server instead of running shards.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    rc::Rc,
    time::{Duration, Instant},
};

use curia_agent::service::Agent;
use curia_config::{GOSSIP_PORT, SERVER_PORT};
use curia_gateway::JoinError;
use curia_membership::LinkDetails;
use curia_registry::events::UserEvent;
use curia_runtime::worker_thread::WorkerThread;
use curia_state::records::Node;
use futures_lite::FutureExt;
use glommio::timer::sleep;

use super::{Executor, IDLE_SLEEP_MAX, STOP_LOOK, STOP_PATIENCE};
use crate::{
    routing::{token_refresh, upstream::Upstream},
    startup::{
        connector::{Connector, LocalAgent},
        discovery::with_port,
        retry_join::{seed, seeds},
        server_search::ServerSearch,
    },
};

/// The file with the addresses of the servers, one per line. It is only a hint for the next start.
const SERVERS_FILE: &str = "known-servers";
/// How long a leaving client waits for its deregistration.
const LEAVE_PATIENCE: Duration = Duration::from_secs(5);

struct ClientAgent {
    agent: Rc<Agent>,
    servers_file: PathBuf,
    files: Rc<WorkerThread>,
}

impl LocalAgent for ClientAgent {
    fn node(&self) -> Node {
        self.agent.own().node
    }

    fn admitted(&self) {
        self.agent.resync_now();
    }

    fn event(&self, event: &[u8]) {
        if let Ok(event) = UserEvent::decode(event) {
            self.agent.hear(event);
        }
    }

    fn servers_changed(&self, servers: &[String]) {
        let (path, files) = (self.servers_file.clone(), Rc::clone(&self.files));
        let text = servers.join("\n") + "\n";
        let write = async move {
            let write = move || {
                let temporary = path.with_extension("tmp");
                fs::write(&temporary, text).and_then(|()| fs::rename(&temporary, &path))
            };
            if let Err(error) = files.run(write).await.flatten() {
                log::warn!(
                    target: "agent.client",
                    "cannot write {SERVERS_FILE} in -data-dir: {error}; the next start knows only -retry-join"
                );
            }
        };
        glommio::spawn_local(write).detach();
    }
}

fn remembered_servers(path: &Path) -> Vec<SocketAddr> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

impl Executor {
    /// Stays attached to a server until this agent is told to stop.
    pub(super) async fn serve_as_client(&self, upstream: &Rc<Upstream>) -> Result<(), String> {
        let config = &self.config;
        let servers_file = self.place.path.join(SERVERS_FILE);
        let own = LinkDetails {
            is_server: false,
            node: config.node_name.clone(),
            datacenter: config.datacenter.clone(),
        };
        let search = ServerSearch::new(self.greeter.clone(), own, seeds(config));
        search.remember(remembered_servers(&servers_file));
        let agent = ClientAgent {
            agent: Rc::clone(self.calls.agent().expect("the agent starts first")),
            servers_file,
            files: WorkerThread::new("curia-servers"),
        };
        let connector = Connector::new(Rc::clone(upstream), search, Box::new(agent));
        let connector = self.connector.get_or_init(|| connector);
        let attached = async {
            connector.run().await;
            std::future::pending().await
        };
        let refresh = self.service.acl_resolver().map(|resolver| {
            let (router, upstream) = (self.router.clone(), Rc::clone(upstream));
            glommio::spawn_local(token_refresh::keep(router, upstream, resolver))
        });
        self.told_to_stop(IDLE_SLEEP_MAX).or(attached).await;
        drop(refresh);
        self.service.stop();
        upstream.stop();
        let deadline = Instant::now() + STOP_PATIENCE;
        while self.service.connections() > 0 && Instant::now() < deadline {
            sleep(STOP_LOOK).await;
        }
        Ok(())
    }

    /// Carries out `curia join` on a client agent.
    pub(super) async fn join_as_client(
        &self,
        connector: &Connector,
        address: &str,
    ) -> Result<(), JoinError> {
        let name = with_port(address);
        let join = |name: &str| connector.join(seed(name, self.config.retry_interval));
        let joined = match (
            join(&name).await,
            name.strip_suffix(&format!(":{GOSSIP_PORT}")),
        ) {
            (Err(_), Some(host)) => join(&format!("{host}:{SERVER_PORT}")).await,
            (joined, _) => joined,
        };
        joined.map_err(JoinError::Unreachable)
    }

    /// Removes this client's node from the catalog. If that fails, the node is marked as failed later.
    pub(super) async fn leave_as_client(&self, connector: &Connector, upstream: &Upstream) {
        let was_admitted = upstream.is_admitted();
        // Otherwise a heartbeat or anti-entropy would register the node again.
        connector.stop();
        upstream.set_standing(Default::default());
        if !was_admitted {
            return;
        }
        let left = async {
            let left = upstream.deregister(&self.config.node_name).await;
            left.map_err(|failure| failure.message)
        };
        let late = async {
            sleep(LEAVE_PATIENCE).await;
            Err(format!("no answer within {LEAVE_PATIENCE:?}"))
        };
        match left.or(late).await {
            Ok(()) => log::info!(target: "agent.client", "this agent has left the cluster"),
            Err(why) => log::warn!(
                target: "agent.client",
                "cannot deregister this node: {why}; the servers will mark it as failed"
            ),
        }
    }
}
