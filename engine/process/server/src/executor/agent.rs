//! Starts the agent, with its anti-entropy, on the first executor.

use std::{rc::Rc, sync::Arc};

use bytes::Bytes;
use curia_agent::{anti_entropy::AntiEntropy, service::Agent, sync::OwnNode};
use curia_datapath::services;
use curia_gateway::auth::SyncAuthorizer;
use curia_registry::{configured::Configured, events::UserEvent};
use curia_runtime::dial;
use wire::FrameKind;

use super::Executor;

impl Executor {
    /// The agent accepts registrations from the start, and syncs them once there is a cluster.
    pub(super) fn start_agent(&self) {
        let config = &self.config;
        let address = config.server_advertise.ip().to_string();
        let id = &self.place.identity.node_id;
        let mut own = OwnNode::new(id, &config.node_name, &address, &config.datacenter);
        own.set_meta(&config.node_meta);
        own.set_addresses(config.wan_advertise, &config.tagged_addresses);
        for (tag, address) in &config.advertised_by_version {
            let tagged = &mut own.node.tagged_addresses;
            tagged.insert((*tag).to_owned(), address.to_string());
        }
        let router = self.router.clone();
        let broadcast_event = Box::new(move |event: &UserEvent| {
            let mut frame = dial::frame(FrameKind::Event, Bytes::new());
            frame.blob = event.encode().into();
            router.peers().broadcast(&frame);
            router.client_agents().broadcast(&frame.blob);
        });
        let data = self.place.path.clone();
        let tokens = Arc::clone(&self.place.tokens);
        let security = Rc::clone(&self.greeter.security);
        let configured = Configured::of(config);
        let agent = Agent::start(own, data, tokens, security, configured, broadcast_event);
        let gateway = &services::http_context(&self.service).gateway;
        let authorizer = SyncAuthorizer::new(self.service.acl_resolver(), gateway.clone());
        let anti_entropy = AntiEntropy::new(Rc::clone(&agent), gateway.clone(), authorizer);
        curia_runtime::spawn_local(anti_entropy.run()).detach();
        services::follow_aliases(&agent, &self.service);
        self.calls.settle(agent);
    }
}
