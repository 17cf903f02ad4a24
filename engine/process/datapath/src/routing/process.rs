//! The part of a gateway that servers and client agents share: requests to the agent's own process.

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    pin::Pin,
    rc::Rc,
};

use curia_gateway::{AgentProcess, JoinError, ServerInfo, metrics::Meter};
use curia_registry::request::{AgentReply, AgentRequest};
use wire::Failure;

use super::{
    agent_rpc::AgentRpc, any_router::AnyRouter, client_router::ClientRouter, router::Router,
};
use crate::driver::event_loop::EventLoop;

/// The result of a [`Control`] request.
pub type Pending<E> = Pin<Box<dyn Future<Output = Result<(), E>>>>;

/// The requests of [`AgentProcess`] that a higher layer answers.
pub trait Control {
    /// [`AgentProcess::reload`].
    fn reload(&self) -> Pending<String>;
    /// [`AgentProcess::join`].
    fn join(&self, address: String) -> Pending<JoinError>;
    /// [`AgentProcess::leave`].
    fn leave(&self) -> Pending<Failure>;
}

/// One executor's handle on its process.
pub struct Process {
    pub(super) event_loop: Rc<EventLoop>,
    pub(super) calls: Rc<AgentRpc>,
    pub(super) info: RefCell<ServerInfo>,
    control: OnceCell<Box<dyn Control>>,
}

impl Process {
    /// A handle for the tasks of `event_loop`'s executor.
    pub fn new(event_loop: Rc<EventLoop>, calls: Rc<AgentRpc>, info: ServerInfo) -> Rc<Self> {
        Rc::new(Self {
            event_loop,
            calls,
            info: RefCell::new(info),
            control: OnceCell::new(),
        })
    }

    /// Sets the handler of [`Control`] requests. It is called once, before any request.
    pub fn set_control(&self, control: Box<dyn Control>) {
        assert!(self.control.set(control).is_ok(), "it is set once");
    }

    fn control(&self) -> &dyn Control {
        &**self.control.get().expect("it is set before any request")
    }
}

/// Implements [`AgentProcess`] for types whose method `process` returns a [`Process`].
macro_rules! impl_agent_process {
    ($($router:ty),*) => {$(
        impl AgentProcess for $router {
            async fn agent(&self, request: AgentRequest) -> AgentReply {
                self.process().calls.ask(request).await
            }

            fn info(&self) -> ServerInfo {
                self.process().info.borrow().clone()
            }

            async fn reload(&self) -> Result<(), String> {
                self.process().control().reload().await
            }

            async fn join(&self, address: &str) -> Result<(), JoinError> {
                self.process().control().join(address.to_owned()).await
            }

            async fn leave(&self) -> Result<(), Failure> {
                self.process().control().leave().await
            }

            async fn auto_encrypt_authority(&self) -> Option<String> {
                let asked = self.process().event_loop.channels.ask(0, |first: Rc<EventLoop>| {
                    Box::pin(async move { first.peers.greeter().security.auto_encrypt_authority() })
                });
                asked.await?
            }

            fn meter(&self) -> Meter {
                self.process().event_loop.status_cache.meter().clone()
            }

            fn metrics(&self) -> BTreeMap<String, f64> {
                let event_loop = &self.process().event_loop;
                let mut metrics = event_loop.status_cache.metrics();
                metrics.extend(event_loop.peers.greeter().security.gauges());
                metrics
            }
        }
    )*};
}

impl_agent_process!(Router, ClientRouter, AnyRouter);
