//! Authorizes access to the services and checks of this server's agent.
//!
//! Requests that become commands are authorized as commands ([`curia_gateway::auth`]). Registrations that the
//! agent keeps are authorized here, as their handler parsed them. They require the permission for the
//! service, or for the node if a check belongs to no service.

use curia_acl::{Access, Resource};
use curia_gateway::{
    Gateway,
    auth::{Principal, must_register},
};
use curia_registry::{
    local::ServiceDefinition,
    request::{AgentReply, AgentRequest},
};
use curia_state::records::{JsonText, Service};
use serde::Deserialize;
use wire::Failure;

use super::permissions::Permission;

/// Checks the permission that the path alone determines. `node` is this agent's node.
pub(crate) async fn check_path<G: Gateway>(
    gateway: &G,
    principal: &Principal,
    need: &Permission<'_>,
    node: &str,
) -> Result<(), Failure> {
    match need {
        Permission::Of(resource, name, access) => {
            principal.must(*resource, name.as_bytes(), *access)
        }
        Permission::OwnService(id, access) => match service(gateway, id).await {
            Some(name) => principal.must(Resource::Service, name.as_bytes(), *access),
            // The handler reports the unknown service.
            None => Ok(()),
        },
        Permission::OwnCheck(id) => check(gateway, principal, node, id).await,
        Permission::Nothing
        | Permission::Anyone
        | Permission::Filter(_)
        | Permission::Command
        | Permission::Registration => Ok(()),
    }
}

/// Checks the permission to register a service.
pub(crate) async fn check_service<G: Gateway>(
    gateway: &G,
    principal: &Principal,
    definition: &ServiceDefinition,
) -> Result<(), Failure> {
    if principal.is_anyone() {
        return Ok(());
    }
    let proxy = definition.proxy.as_ref();
    let proxy = proxy.and_then(|proxy| JsonText::parse(&proxy.to_string()).ok());
    must_register(
        principal,
        &Service {
            service: definition.name.clone(),
            kind: definition.kind.clone(),
            proxy: proxy.unwrap_or_default(),
            ..Service::default()
        },
    )?;
    // Replacing a service also requires write access to the old one.
    match service(gateway, &definition.id).await {
        Some(held) => principal.must(Resource::Service, held.as_bytes(), Access::Write),
        None => Ok(()),
    }
}

/// Checks write access to the existing checks that a service registration replaces.
pub(crate) async fn check_places<G: Gateway>(
    gateway: &G,
    principal: &Principal,
    node: &str,
    ids: impl Iterator<Item = &String>,
) -> Result<(), Failure> {
    if !principal.is_anyone() {
        for id in ids.filter(|id| !id.is_empty()) {
            check(gateway, principal, node, id).await?;
        }
    }
    Ok(())
}

/// Checks the permission to register a check.
pub(crate) async fn check_check<G: Gateway>(
    gateway: &G,
    principal: &Principal,
    node: &str,
    id: &str,
    service_id: &str,
) -> Result<(), Failure> {
    if principal.is_anyone() {
        return Ok(());
    }
    check(gateway, principal, node, id).await?;
    if service_id.is_empty() {
        return principal.must(Resource::Node, node.as_bytes(), Access::Write);
    }
    match service(gateway, service_id).await {
        Some(name) => principal.must(Resource::Service, name.as_bytes(), Access::Write),
        // The handler reports the unknown service.
        None => Ok(()),
    }
}

/// The name of the agent's service with this id.
async fn service<G: Gateway>(gateway: &G, id: &str) -> Option<String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Held {
        service: String,
    }
    let request = AgentRequest::Service {
        id: id.to_owned(),
        hash: String::new(),
        wait_ms: 0,
    };
    let AgentReply::Document { json, .. } = gateway.agent(request).await else {
        return None;
    };
    let held: Option<Held> = serde_json::from_slice(&json).ok();
    held.map(|held| held.service)
}

/// Requires write access to a check's service, or to the node if it has none. An unknown check needs no permission,
/// because nothing is changed.
async fn check<G: Gateway>(
    gateway: &G,
    principal: &Principal,
    node: &str,
    id: &str,
) -> Result<(), Failure> {
    let request = AgentRequest::CheckOwner { id: id.to_owned() };
    match gateway.agent(request).await {
        AgentReply::Owner(None) => Ok(()),
        AgentReply::Owner(Some(name)) if !name.is_empty() => {
            principal.must(Resource::Service, name.as_bytes(), Access::Write)
        }
        _ => principal.must(Resource::Node, node.as_bytes(), Access::Write),
    }
}
