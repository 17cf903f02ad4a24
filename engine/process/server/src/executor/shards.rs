//! Finds a server's cluster, and opens and runs the shards of an executor's log.

use std::rc::Rc;

use curia_cluster::identity::DataDir;
use curia_consensus::Configuration;
use curia_datapath::{
    driver::{event_loop, shard_0_role},
    reply::admission::{Admission, AdmissionLimits},
    rpc::{dispatch::Serving, listener::Phase},
};
use curia_shard::Event;
use wire::{PeerSet, ShardId};

use super::Executor;
use crate::{
    leader::restores,
    startup::{
        discovery,
        error::{Context, StartError},
        logs::warn_of_mismatch,
        other_clusters,
        recover::{Opened, RepairTransport, tick},
    },
};

impl Executor {
    /// Finds the cluster, and serves until the log is idle after a shutdown.
    pub(super) async fn join_and_serve(
        self: &Rc<Self>,
        mut data: DataDir,
    ) -> Result<(), StartError> {
        let joined = self.place.joined()?;
        let restarted = joined.is_some();
        let joined = match joined {
            Some(joined) => joined,
            None => match self.join(&mut data).await? {
                Some(joined) => joined,
                None => return Ok(()),
            },
        };
        let opened = Opened::recover(&self.config, &self.place, 0, &joined)?;
        let system = opened.peers.clone();
        (self.place.directory).with(|directory| directory.learn(ShardId(0), &system));
        // A recovery of this server is the operator's answer to the refusal.
        if !system.is_recovering()
            && let Some(explanation) = self.place.last_served.newer_cluster()
        {
            let directory = &self.place.directory;
            directory.with(|directory| directory.recall_newer_cluster(explanation));
        }
        discovery::refuse_copy(&self.config, &self.greeter, &system)
            .await
            .context(format_args!("-data-dir: {}", self.place.path.display()))?;
        warn_of_mismatch(&self.config, &system.placement(), self.place.logs());
        self.adapt_to_logs();
        self.has_cluster.set();
        let cluster = system.clone();
        self.core_channels.run_on_others(|other: Rc<Self>| {
            other.router.set_placement(cluster.placement());
            other.cluster.replace(cluster);
            other.adapt_to_logs();
            other.has_cluster.set();
        });
        let event_loop = Rc::clone(&self.event_loop);
        let has_leader = move || event_loop.leader(ShardId(0)).server.is_some();
        let status_cache = &self.event_loop.status_cache;
        let search = discovery::find_members(
            self.config.clone(),
            self.greeter.clone(),
            status_cache.clone(),
            has_leader,
        );
        let last_served = self.place.last_served.clone();
        let directory = self.place.directory.clone();
        let recording = last_served.keep(status_cache.clone(), directory, system.shards);
        let _recording = (!self.config.dev).then(|| curia_runtime::spawn_local(recording));
        let _searching = curia_runtime::spawn_local(search);
        let _watching = curia_runtime::spawn_local(other_clusters::watch(
            self.config.clone(),
            self.greeter.clone(),
            system.is_recovering(),
        ));
        self.serve_shards(opened, &system, restarted).await
    }

    fn serving(&self) -> Serving {
        let limits = AdmissionLimits::of_server(self.place.logs());
        Serving {
            event_loop: Rc::clone(&self.event_loop),
            router: self.router.clone(),
            meter: Rc::new(self.event_loop.status_cache.meter().clone()),
            admission: Admission::shared(limits, &self.place.native_requests),
            acl_resolver: self.service.acl_resolver(),
            service: self.service.clone(),
            link_routes: self.link_routes.clone(),
        }
    }

    /// Opens the shards of this executor's log and runs them.
    pub(super) async fn serve_shards(
        self: &Rc<Self>,
        opened: Opened,
        system: &PeerSet,
        restarted: bool,
    ) -> Result<(), StartError> {
        let is_first = self.core_channels.index() == 0;
        self.router.set_placement(system.placement());
        self.event_loop.follow_directory();
        let down = Rc::clone(&self.event_loop);
        (self.event_loop.peers)
            .on_down(Rc::new(move |server| down.post(Event::PeerDown { server })));
        let greeted = Rc::clone(&self.event_loop);
        let post_greeted = move |server| greeted.post(Event::PeerGreeted { server });
        self.event_loop.peers.on_greeted(Rc::new(post_greeted));
        let open_port = || {
            if is_first {
                self.enter(|executor| Phase::Repairing(executor.serving()));
            }
        };
        let reach = RepairTransport {
            event_loop: &self.event_loop,
            stopping: &self.stopping,
            open_port: &open_port,
        };
        let (core, devices, origin) = opened
            .into_core(&self.config, &self.place, system, restarted, &reach)
            .await?;
        if is_first {
            self.enter(|executor| Phase::Serving(executor.serving()));
            self.keep_acl();
            self.keep_entries();
            self.keep_clients();
            self.issue_certificates();
            self.federate();
            curia_runtime::spawn_local(self.router.clone().send_session_outbox()).detach();
            curia_runtime::spawn_local(self.router.clone().start_watermark()).detach();
            curia_runtime::spawn_local(self.router.clone().sample_figures()).detach();
            log::info!(
                target: "agent.server",
                "serving: cluster={} servers={} quorum={} shards={}",
                system.cluster_id, system.members.len(), Configuration::of(system).quorum(), system.shards
            );
        }
        if system.shards > 1 {
            let (router, last) = (self.router.clone(), ShardId(system.shards - 1));
            curia_runtime::spawn_local(restores::finish(router, Rc::clone(&self.event_loop), last))
                .detach();
        }
        curia_runtime::spawn_local(shard_0_role::pass_on(Rc::clone(&self.event_loop))).detach();
        let renewals = origin.keep(Rc::clone(&self.event_loop), self.stopping.clone());
        let renewals = curia_runtime::spawn_local(renewals);
        event_loop::run(
            Rc::clone(&self.event_loop),
            core,
            Box::new(devices),
            tick(&self.config),
            &self.place.path,
        )
        .await?;
        self.waiters_answered().await;
        if self.stopping.is_set() {
            renewals.await?;
        }
        Ok(())
    }
}
