//! The part of a gateway that servers and client agents share: requests to the agent's own process.

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    pin::Pin,
    rc::Rc,
    sync::Arc,
};

use curia_budget::{Budget, Kind};
use curia_gateway::{JoinError, ServerInfo, audit::AuditLog};
use wire::Failure;

use super::agent_rpc::AgentRpc;
use crate::driver::event_loop::EventLoop;

/// The result of a [`Control`] request.
pub type Pending<E, T = ()> = Pin<Box<dyn Future<Output = Result<T, E>>>>;

/// The requests of [`AgentProcess`](curia_gateway::AgentProcess) that a higher layer answers.
pub trait Control {
    /// Reloads the configuration.
    fn reload(&self) -> Pending<String, curia_config::Changes>;
    /// The names of the settings that the agent does not apply.
    fn ignored_settings(&self) -> Vec<String>;
    /// The feature level that the agent [holds](curia_membership::hold), as of its last reload.
    fn held_level(&self) -> Option<u32>;
    /// Contacts a server, so that the one without a cluster joins the other.
    fn join(&self, address: String) -> Pending<JoinError>;
    /// Leaves the cluster, and stops.
    fn leave(&self) -> Pending<Failure>;
}

/// One executor's handle on its process.
pub struct Process {
    pub(super) event_loop: Rc<EventLoop>,
    pub(super) calls: Rc<AgentRpc>,
    pub(super) info: RefCell<ServerInfo>,
    pub(super) audit: Arc<AuditLog>,
    control: OnceCell<Box<dyn Control>>,
}

impl Process {
    /// A handle for the tasks of `event_loop`'s executor.
    pub fn new(
        event_loop: Rc<EventLoop>,
        calls: Rc<AgentRpc>,
        info: ServerInfo,
        audit: Arc<AuditLog>,
    ) -> Rc<Self> {
        Rc::new(Self {
            event_loop,
            calls,
            info: RefCell::new(info),
            audit,
            control: OnceCell::new(),
        })
    }

    /// Sets the handler of [`Control`] requests. It is called once, before any request.
    pub fn set_control(&self, control: Box<dyn Control>) {
        assert!(self.control.set(control).is_ok(), "it is set once");
    }

    pub(super) fn control(&self) -> &dyn Control {
        &**self.control.get().expect("it is set before any request")
    }

    /// The names of the settings that the agent does not apply, as of its last reload.
    pub fn ignored_settings(&self) -> Vec<String> {
        self.control().ignored_settings()
    }

    /// The counters and gauges of the whole process.
    pub(super) fn metrics(&self) -> BTreeMap<String, f64> {
        let mut metrics = self.event_loop.status_cache.metrics();
        metrics.extend(self.event_loop.peers.greeter().security.gauges());
        let budget = Budget::process();
        let used = Kind::ALL.map(|kind| (kind.gauge(), budget.used_bytes(kind)));
        let size = ("curia.memory.budget_bytes", budget.bytes().unwrap_or(0));
        let gauges = used.into_iter().chain([size]);
        metrics.extend(gauges.map(|(name, bytes)| (name.to_owned(), bytes as f64)));
        let allocated = curia_runtime::heap::allocated_bytes() as f64;
        let state = metrics.get("curia.memory.used_bytes").unwrap_or(&0.0);
        let counted = state + used.iter().map(|(_, bytes)| *bytes as f64).sum::<f64>();
        metrics.insert("curia.memory.allocated_bytes".into(), allocated);
        metrics.insert("curia.memory.uncounted_bytes".into(), allocated - counted);
        let total = curia_runtime::heap::total_allocated_bytes() as f64;
        metrics.insert("curia.memory.total_allocated_bytes".into(), total);
        let shared_writes = curia_budget::shared_writes::total() as f64;
        metrics.insert("curia.crossing.shared_writes".into(), shared_writes);
        metrics
    }
}
