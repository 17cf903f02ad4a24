//! `/v1/operator/servers`, `top` and `clients`: each server's resources, the heaviest clients, and the client agents.
//!
//! The server that answers asks all others. One that is silent is listed as unreachable.

use std::{collections::BTreeMap, mem, rc::Rc, sync::Arc};

use ahash::AHashMap;
use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_budget::{Budget, Charge, Kind};
use curia_collections::ColdSort;
use curia_gateway::{
    ClusterView, Gateway, ServerRequests,
    auth::{ask, unix_time_ns},
    dynamic::DynGateway,
    json_stream::JsonStream,
};
use curia_http::support::{Call, Content, HttpError, Outcome, Reply, document};
use curia_membership::{
    clients::{ClientNode, ClientNodes},
    operator::Operation,
    survey::{ClientLoad, Resources, Survey, Topic},
};
use curia_query::{AclQuery, acl::View};
use curia_runtime::pacing::wait_for_slice;
use futures_lite::stream;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use wire::{NodeId, ReadMode, Uuid};

/// Client agents that are handled between two yields.
const SLICE_CLIENTS: usize = 1024;
/// Most characters of a token's description in the list of the heaviest clients.
const DESCRIPTION_CHARS_MAX: usize = 256;

/// The reports of all servers, in the order of their names.
pub(super) struct Reports<T> {
    pub(super) answered: Vec<(String, T)>,
    pub(super) unreachable: Vec<String>,
}

pub(super) async fn survey<T: DeserializeOwned>(
    gateway: &DynGateway,
    topic: Topic,
) -> Result<Reports<T>, HttpError> {
    let json = gateway.server()?.operate(Operation::Survey(topic)).await?;
    let mut all: Survey<T> = serde_json::from_slice(&json)
        .map_err(|error| HttpError::internal(format!("internal error: {error}")))?;
    all.cold_sort_by(|a, b| a.0.cmp(&b.0));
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

pub(crate) async fn servers(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let reports = survey::<Resources>(&call.context.gateway, Topic::Resources).await?;
    let servers = Vec::from_iter(reports.answered.iter().map(|(_, report)| report));
    let shown = serde_json::json!({ "Servers": servers, "Unreachable": reports.unreachable });
    let style = call.context.style(call.params.pretty);
    Ok(Reply::json(Content::Whole(document(&shown, style))))
}

pub(crate) async fn top(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let principal = call.principal().await?;
    let sees_accessors = principal.may(Resource::Acl, b"", Access::Read);
    call.acl_filtered
        .set(Some(!sees_accessors && principal.reports_filtering()));
    let reports = survey::<Vec<ClientLoad>>(&call.context.gateway, Topic::Top).await?;
    let parts = reports.answered.into_iter().flat_map(|(_, report)| report);
    let mut clients = ClientLoad::heaviest(parts.map(|mut part| {
        if !sees_accessors {
            part.accessor_id.clear();
        }
        part
    }));
    describe(&call.context.gateway, &mut clients).await;
    let shown = serde_json::json!({ "Clients": clients, "Unreachable": reports.unreachable });
    let style = call.context.style(call.params.pretty);
    Ok(Reply::json(Content::Whole(document(&shown, style))))
}

/// Adds the description of each token whose accessor is shown. It reads this server's state, which needs no leader.
pub(super) async fn describe(gateway: &DynGateway, clients: &mut [ClientLoad]) {
    for client in clients
        .iter_mut()
        .filter(|it| Uuid::parse(&it.accessor_id).is_some())
    {
        let query = AclQuery::Token {
            accessor: client.accessor_id.clone(),
            view: View {
                now_ns: unix_time_ns(),
                hide_secrets: true,
            },
        };
        let Ok(token) = ask::<_, serde_json::Value>(gateway, ReadMode::Stale, &query.into()).await
        else {
            return;
        };
        let description = token["Description"].as_str().unwrap_or_default();
        client.description = description.chars().take(DESCRIPTION_CHARS_MAX).collect();
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Client<'a> {
    name: &'a str,
    address: &'a str,
    status: &'static str,
    /// The server that hears it; empty if none has said so.
    server: &'a str,
    /// Empty without a server.
    version: &'a str,
}

/// The server that hears each client, and the client's version.
type Heard = AHashMap<NodeId, Rc<(String, String)>>;

pub(crate) async fn clients(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let principal = call.principal().await?;
    let reports = survey::<Box<RawValue>>(&call.context.gateway, Topic::Clients).await?;
    let nodes = call.context.gateway.client_nodes();
    let heard = heard(&reports.answered).await?;
    let may_report = principal.reports_filtering() && !principal.may_read_all(Resource::Node);
    let sees =
        move |it: &ClientNode| principal.may(Resource::Node, it.name.as_bytes(), Access::Read);
    call.acl_filtered.set(Some(false));
    for (at, (_, node)) in nodes.iter().enumerate().take_while(|_| may_report) {
        if !sees(node) {
            call.acl_filtered.set(Some(true));
            break;
        }
        if at % SLICE_CLIENTS == SLICE_CLIENTS - 1 {
            wait_for_slice().await;
        }
    }
    let list = ClientList {
        nodes,
        _charge: Budget::process()
            .charge(Kind::Responses, heard.capacity() * 2 * size_of::<NodeId>()),
        heard,
        unreachable: reports.unreachable,
        sees: Box::new(sees),
        last: None,
        has_rows: false,
    };
    let slices = stream::unfold(Some(list), |list| async {
        let mut list = list?;
        wait_for_slice().await;
        let (piece, goes_on) = list.next_slice();
        Some((Ok(piece), goes_on.then_some(list)))
    });
    Ok(Reply::json(call.content(JsonStream::made(slices)).await?))
}

/// Reads the [`ClientVersions`](curia_membership::survey::ClientVersions) of each server.
async fn heard(reports: &[(String, Box<RawValue>)]) -> Result<Heard, HttpError> {
    let mut heard = Heard::new();
    for (server, report) in reports {
        let versions: BTreeMap<String, Vec<&str>> = serde_json::from_str(report.get())
            .map_err(|error| HttpError::internal(format!("internal error: {error}")))?;
        for (version, ids) in versions {
            let source = Rc::new((server.clone(), version));
            for some in ids.chunks(SLICE_CLIENTS) {
                wait_for_slice().await;
                heard.extend(
                    some.iter()
                        .filter_map(|id| Some((Uuid::parse(id)?, Rc::clone(&source)))),
                );
            }
        }
    }
    Ok(heard)
}

/// The unsent part of `/v1/operator/clients`.
struct ClientList {
    nodes: Arc<ClientNodes>,
    heard: Heard,
    _charge: Charge,
    unreachable: Vec<String>,
    sees: Box<dyn Fn(&ClientNode) -> bool>,
    /// The last client that was looked at.
    last: Option<NodeId>,
    has_rows: bool,
}

impl ClientList {
    /// The next piece, and whether more follows.
    fn next_slice(&mut self) -> (Bytes, bool) {
        let mut out = Vec::new();
        if self.last.is_none() {
            out.extend_from_slice(br#"{"Clients":["#);
        }
        for (id, node) in self.nodes.after(self.last).take(SLICE_CLIENTS) {
            self.last = Some(id);
            if !(self.sees)(node) {
                continue;
            }
            let (server, version) = self
                .heard
                .get(&id)
                .map_or(("", ""), |it| (it.0.as_str(), it.1.as_str()));
            let client = Client {
                name: &node.name,
                address: &node.address,
                status: if node.is_alive { "alive" } else { "failed" },
                server,
                version,
            };
            out.extend(mem::replace(&mut self.has_rows, true).then_some(b','));
            serde_json::to_writer(&mut out, &client).expect("strings into memory");
        }
        let goes_on = self.nodes.after(self.last).next().is_some();
        if !goes_on {
            out.extend_from_slice(br#"],"Unreachable":"#);
            serde_json::to_writer(&mut out, &self.unreachable).expect("strings into memory");
            out.push(b'}');
        }
        (out.into(), goes_on)
    }
}
