//! Carries requests from any executor to the agent, which runs on the first one.

use std::{cell::OnceCell, rc::Rc};

use curia_agent::service::Agent;
use curia_registry::request::{AgentReply, AgentRequest};

use crate::transport::cross_core::CoreChannels;

/// One executor's handle on the agent.
pub struct AgentRpc {
    channels: Rc<CoreChannels>,
    /// Only on the first executor.
    agent: OnceCell<Rc<Agent>>,
}

impl AgentRpc {
    /// A handle whose agent is not set yet.
    pub fn new(channels: Rc<CoreChannels>) -> Rc<Self> {
        let agent = OnceCell::new();
        Rc::new(Self { channels, agent })
    }

    /// Sets the agent, on the executor that runs it.
    pub fn settle(&self, agent: Rc<Agent>) {
        self.channels.provide(&agent);
        assert!(self.agent.set(agent).is_ok(), "a server has one agent");
    }

    /// The agent, on its own executor.
    pub fn agent(&self) -> Option<&Rc<Agent>> {
        self.agent.get()
    }

    /// Sends a request to the agent. Dropping the future cancels it.
    pub async fn ask(&self, request: AgentRequest) -> AgentReply {
        let asked = (self.channels).ask(0, |agent: Rc<Agent>| {
            Box::pin(async move { agent.serve(request).await })
        });
        asked.await.unwrap_or(AgentReply::Gone)
    }
}
