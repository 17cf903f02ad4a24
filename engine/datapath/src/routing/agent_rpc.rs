//! Carries requests from any executor to the agent.
//!
//! The agent runs on the first executor. The others send it requests, and receive the answers, as
//! cross-core messages. A caller that stops waiting cancels its request, so that no abandoned request
//! stays pending.

use std::{
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
};

use ahash::AHashMap;
use curia_agent::service::Agent;
use curia_registry::request::{AgentReply, AgentRequest};
use curia_runtime::cancellation::Cancels;
use futures_channel::oneshot;

use crate::transport::cross_core::{AgentMessage, CoreChannels, CoreMessage};

/// The executor that the agent lives on.
const HOME: u16 = 0;

/// One executor's way to the agent.
pub struct AgentRpc {
    core_channels: Rc<CoreChannels>,
    /// On the executor that it lives on.
    agent: OnceCell<Rc<Agent>>,
    asked: RefCell<AHashMap<u64, oneshot::Sender<AgentReply>>>,
    next: Cell<u64>,
    serving: Cancels<(u16, u64)>,
}

impl AgentRpc {
    /// A way without an agent at its end yet.
    pub fn new(core_channels: Rc<CoreChannels>) -> Rc<Self> {
        Rc::new(Self {
            core_channels,
            agent: OnceCell::new(),
            asked: RefCell::default(),
            next: Cell::new(0),
            serving: Cancels::default(),
        })
    }

    /// The agent lives here.
    pub fn settle(&self, agent: Rc<Agent>) {
        let settled = self.agent.set(agent);
        assert!(settled.is_ok(), "a server has one agent");
    }

    /// The agent, where it lives.
    pub fn agent(&self) -> Option<&Rc<Agent>> {
        self.agent.get()
    }

    /// Has a request carried out. Dropped, it is forgotten.
    pub async fn ask(self: &Rc<Self>, request: AgentRequest) -> AgentReply {
        if let Some(agent) = self.agent.get() {
            return agent.serve(request).await;
        }
        let id = self.next.get() + 1;
        self.next.set(id);
        let (tell, told) = oneshot::channel();
        self.asked.borrow_mut().insert(id, tell);
        let asked = Asked {
            calls: Rc::clone(self),
            id,
        };
        let ask = AgentMessage::Ask {
            from: self.core_channels.index(),
            id,
            request: Box::new(request),
        };
        if !self.core_channels.send(HOME, CoreMessage::Agent(ask)).await {
            return AgentReply::Gone;
        }
        let reply = told.await;
        drop(asked);
        reply.unwrap_or(AgentReply::Gone)
    }

    /// Takes a message from another executor.
    pub fn take(self: &Rc<Self>, core_message: AgentMessage) {
        match core_message {
            AgentMessage::Ask { from, id, request } => {
                let calls = Rc::clone(self);
                let answer = async move {
                    let reply = match calls.agent.get() {
                        Some(agent) => agent.serve(*request).await,
                        None => AgentReply::Gone,
                    };
                    let reply = Box::new(reply);
                    let reply = CoreMessage::Agent(AgentMessage::Reply { id, reply });
                    calls.core_channels.send(from, reply).await;
                };
                // A requester's request ids are distinct.
                if let Some(entered) = self.serving.enter((from, id)) {
                    glommio::spawn_local(entered.or_cancelled(answer)).detach();
                }
            }
            AgentMessage::Reply { id, reply } => {
                if let Some(responder) = self.asked.borrow_mut().remove(&id) {
                    // It may have gone.
                    let _ = responder.send(*reply);
                }
            }
            AgentMessage::Cancel { from, id } => self.serving.cancel(&(from, id)),
        }
    }
}

/// A request that waits for its answer.
struct Asked {
    calls: Rc<AgentRpc>,
    id: u64,
}

impl Drop for Asked {
    fn drop(&mut self) {
        if self.calls.asked.borrow_mut().remove(&self.id).is_none() {
            return;
        }
        let (core_channels, id) = (Rc::clone(&self.calls.core_channels), self.id);
        let from = core_channels.index();
        glommio::spawn_local(async move {
            let cancel = CoreMessage::Agent(AgentMessage::Cancel { from, id });
            core_channels.send(HOME, cancel).await;
        })
        .detach();
    }
}
