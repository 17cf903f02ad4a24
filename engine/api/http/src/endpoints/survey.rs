//! `/v1/operator/servers`, `top` and `clients`: each server's resources, the heaviest clients, and the client agents.
//!
//! The server that answers asks all others. One that is silent, or of a release before 0.4, is listed as unreachable.

use ahash::AHashMap;
use curia_acl::{Access, Resource};
use curia_gateway::{Gateway, ServerRequests};
use curia_membership::{
    operator::Operation,
    survey::{ClientLoad, ClientVersions, Resources, Survey, Topic},
};
use serde::{Serialize, de::DeserializeOwned};

use super::agent::info::document;
use crate::{
    error::HttpError,
    handler::call::{Call, Outcome},
    response::reply::{Content, Reply},
};

/// The reports of all servers, in the order of their names.
pub(super) struct Reports<T> {
    pub(super) answered: Vec<(String, T)>,
    pub(super) unreachable: Vec<String>,
}

pub(super) async fn survey<G: Gateway, T: DeserializeOwned>(
    gateway: &G,
    topic: Topic,
) -> Result<Reports<T>, HttpError> {
    let json = gateway.server()?.operate(Operation::Survey(topic)).await?;
    let mut all: Survey<T> = serde_json::from_slice(&json)
        .map_err(|error| HttpError::internal(format!("internal error: {error}")))?;
    all.sort_by(|a, b| a.0.cmp(&b.0));
    let (mut answered, mut unreachable) = (Vec::new(), Vec::new());
    for (name, report) in all {
        match report {
            Some(report) => answered.push((name, report)),
            None => unreachable.push(name),
        }
    }
    Ok(Reports {
        answered,
        unreachable,
    })
}

pub(crate) async fn servers<G: Gateway>(call: Call<'_, G>) -> Outcome<G> {
    call.acquire(false)?;
    let reports = survey::<G, Resources>(&call.context.gateway, Topic::Resources).await?;
    let servers = Vec::from_iter(reports.answered.iter().map(|(_, report)| report));
    let shown = serde_json::json!({ "Servers": servers, "Unreachable": reports.unreachable });
    let style = call.context.style(call.params.pretty);
    Ok(Reply::json(Content::Whole(document(&shown, style))))
}

pub(crate) async fn top<G: Gateway>(mut call: Call<'_, G>) -> Outcome<G> {
    call.acquire(false)?;
    let sees_accessors = call
        .principal()
        .await?
        .may(Resource::Acl, b"", Access::Read);
    let reports = survey::<G, Vec<ClientLoad>>(&call.context.gateway, Topic::Top).await?;
    let parts = reports.answered.into_iter().flat_map(|(_, report)| report);
    let clients = ClientLoad::heaviest(parts.map(|mut part| {
        if !sees_accessors {
            part.accessor_id.clear();
        }
        part
    }));
    let shown = serde_json::json!({ "Clients": clients, "Unreachable": reports.unreachable });
    let style = call.context.style(call.params.pretty);
    Ok(Reply::json(Content::Whole(document(&shown, style))))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Clients<'a> {
    clients: Vec<Client<'a>>,
    unreachable: &'a [String],
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Client<'a> {
    name: &'a str,
    address: &'a str,
    status: &'static str,
    /// The server that hears it; empty if none has said so.
    server: &'a str,
    /// Empty without a server, and for releases before 0.4.
    version: &'a str,
}

pub(crate) async fn clients<G: Gateway>(mut call: Call<'_, G>) -> Outcome<G> {
    call.acquire(false)?;
    let (context, principal) = (call.context, call.principal().await?);
    let reports = survey::<G, ClientVersions>(&context.gateway, Topic::Clients).await?;
    let mut reported = AHashMap::<&str, (&str, &str)>::new();
    for (server, versions) in &reports.answered {
        for (version, ids) in versions {
            reported.extend(ids.iter().map(|id| (&**id, (&**server, &**version))));
        }
    }
    let nodes = context.gateway.client_nodes();
    let visible = (nodes.iter())
        .filter(|(_, node)| principal.may(Resource::Node, node.name.as_bytes(), Access::Read));
    let clients = Vec::from_iter(visible.map(|(id, node)| {
        let (server, version) = reported.get(&*id.to_string()).copied().unwrap_or_default();
        Client {
            name: &node.name,
            address: &node.address,
            status: if node.is_alive { "alive" } else { "failed" },
            server,
            version,
        }
    }));
    let is_filtered = clients.len() < nodes.iter().len() && principal.reports_filtering();
    call.acl_filtered.set(Some(is_filtered));
    let shown = Clients {
        clients,
        unreachable: &reports.unreachable,
    };
    let style = context.style(call.params.pretty);
    Ok(Reply::json(Content::Whole(document(&shown, style))))
}
