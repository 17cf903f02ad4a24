//! `/v1/internal/ui/services` and `nodes`: the catalog with its health, in the form that Consul's web UI reads.
//!
//! No figure may include a hidden instance or check. A token that may read all nodes sees a service wholly or not at
//! all, and one that may read all services a node, so these get rows of a cached result. For other tokens the
//! [inventory](InventoryQuery) is filtered and then counted, a slice at a time, on the executor that serves the request,
//! which [keeps](kept) the counts.

mod kept;
mod nodes;
mod services;
mod slices;

use curia_acl::{Access, Resource};
use curia_gateway::{
    AnswerBody,
    auth::{Derived, Principal},
    json_stream::JsonStream,
};
use curia_http::support::{Call, HttpError, Meta, Outcome, ReadOptions, Reply, reads};
use curia_query::{
    catalog::{InventoryQuery, InventoryRow},
    shared::Listing,
};
use kept::KeptSummaries;
use serde_json::value::RawValue;
use slices::Slices;
use wire::{Failure, FailureKind, QueryBody};

type Row<'a> = InventoryRow<'a, &'a RawValue>;

thread_local! {
    static KEPT: Derived<KeptSummaries> = Derived::default();
}

/// What is summarized.
#[derive(Clone, Copy)]
pub(crate) enum Of {
    Nodes,
    Services,
}

pub(crate) async fn answer(call: &mut Call<'_>, of: Of) -> Outcome {
    if !call.params.get("filter").unwrap_or_default().is_empty() {
        return Err(HttpError::bad(
            "The summaries take no ?filter=: use /v1/catalog or /v1/health",
        ));
    }
    let is_brief = call.params.get("brief").is_some() && !call.params.denies("brief");
    let mut asked = ReadOptions::parse(&call.params)?;
    let cached = match of {
        Of::Services => Some((
            InventoryQuery::ServiceSummaries { is_brief },
            Resource::Node,
        )),
        Of::Nodes => is_brief.then_some((InventoryQuery::NodeSummaries, Resource::Service)),
    };
    if let Some((query, counted)) = cached
        && call.principal().await?.may_read_all(counted)
    {
        let (meta, mut text) = read(call, asked, query).await?;
        if select(call, &mut text, counted).await? {
            let reply = Reply::json(call.content(text).await?);
            return Ok(reply.meta(meta).level(asked.mode()));
        }
        asked = asked.at_once();
    }
    let query = cached.map_or(InventoryQuery::Full, |_| InventoryQuery::Brief);
    let (meta, mut inventory) = read(call, asked, query).await?;
    let listing = call.listing(&mut inventory).await?;
    // The token may have changed during a wait.
    let principal = call.principal_now().await?;
    let mut visible = Visible::new(&principal);
    let kept = match listing.zip(cached) {
        Some((listing, (query, _))) if !principal.may_read_all(Resource::Node) => {
            Box::pin(narrow(listing, query, &mut visible)).await
        }
        _ => None,
    };
    let rows = Slices::of(inventory).await;
    let (text, is_filtered) = match (kept, of) {
        (Some(services), _) => (services.into(), visible.has_hidden_other),
        (None, Of::Services) => services::summarize(rows, visible, is_brief).await?,
        (None, Of::Nodes) => nodes::summarize(call, rows, visible, is_brief).await?,
    };
    (call.acl_filtered).set(Some(is_filtered && principal.reports_filtering()));
    let reply = Reply::json(call.content(text).await?);
    Ok(reply.meta(meta).level(asked.mode()))
}

/// As far as memory allows: removes the hidden rows of the inventory, and returns the summaries of services if `query`
/// asks for them.
async fn narrow(
    inventory: &mut Listing,
    query: InventoryQuery,
    visible: &mut Visible,
) -> Option<Listing> {
    let principal = visible.principal.clone();
    let work = async |kept: &mut KeptSummaries| {
        let hidden = kept.select(&principal, inventory).await?;
        visible.has_hidden_node = hidden.any;
        visible.has_hidden_other = hidden.of_service;
        match query {
            InventoryQuery::ServiceSummaries { is_brief } => {
                kept.services(inventory, is_brief).await.map(Some)
            }
            _ => Some(None),
        }
    };
    let all = KEPT.with(Derived::clone);
    all.update(&principal, query.encode(), KeptSummaries::bytes, work)
        .await?
}

/// Removes the summaries that the caller may not read. False if it must count its own: its token has changed during a
/// wait, or the rows are another server's text.
async fn select(
    call: &mut Call<'_>,
    text: &mut JsonStream,
    counted: Resource,
) -> Result<bool, HttpError> {
    let listing = call.listing(text).await?;
    let principal = call.principal_now().await?;
    let listed = match counted {
        Resource::Node => Resource::Service,
        _ => Resource::Node,
    };
    let is_filtered = match listing {
        _ if !principal.may_read_all(counted) => return Ok(false),
        _ if principal.may_read_all(listed) => false,
        None => return Ok(false),
        Some(listing) => listing.retain(|row| {
            let name = if listed == Resource::Node {
                row.node
            } else {
                row.service
            };
            principal.may(listed, name.as_bytes(), Access::Read)
        }),
    };
    (call.acl_filtered).set(Some(is_filtered && principal.reports_filtering()));
    Ok(true)
}

async fn read(
    call: &Call<'_>,
    asked: ReadOptions,
    query: InventoryQuery,
) -> Result<(Meta, JsonStream), HttpError> {
    call.acquire(asked.waits())?;
    let (gateway, body) = (&call.context.gateway, QueryBody::Record(query.encode()));
    let answer = reads::read(gateway, call.connection, asked, &body).await?;
    let meta = Meta::of(&answer);
    match answer.body {
        AnswerBody::Document(text) => Ok((meta, text)),
        _ => Err(malformed("it is no document").into()),
    }
}

fn malformed(why: impl std::fmt::Display) -> Failure {
    let message = format!("internal error: the inventory is not readable: {why}");
    Failure::new(FailureKind::Internal, message)
}

/// Selects the rows that a token may read: an instance or check needs its node too, as in `/v1/health`.
struct Visible {
    principal: Principal,
    sees_all: bool,
    /// Whether the node of the current rows may be read.
    has_node: bool,
    has_hidden_node: bool,
    has_hidden_other: bool,
}

impl Visible {
    fn new(principal: &Principal) -> Self {
        Self {
            principal: principal.clone(),
            sees_all: principal.may_read_all(Resource::Node)
                && principal.may_read_all(Resource::Service),
            has_node: false,
            has_hidden_node: false,
            has_hidden_other: false,
        }
    }

    /// Parses the next rows, which are a JSON list.
    fn rows<'a>(&mut self, some: &'a [u8]) -> Result<Vec<Row<'a>>, Failure> {
        let mut rows: Vec<Row<'a>> = serde_json::from_slice(some).map_err(malformed)?;
        if !self.sees_all {
            rows.retain(|row| self.keeps(row));
        }
        Ok(rows)
    }

    fn keeps(&mut self, row: &Row<'_>) -> bool {
        let may =
            |resource, name: &str| self.principal.may(resource, name.as_bytes(), Access::Read);
        let is_kept = match row {
            Row::Node(name, ..) => {
                self.has_node = may(Resource::Node, name);
                self.has_hidden_node |= !self.has_node;
                return self.has_node;
            }
            Row::Check(service, _) if service.is_empty() => self.has_node,
            Row::Instance(service, ..) | Row::Service(service, _) | Row::Check(service, _) => {
                self.has_node && may(Resource::Service, service)
            }
        };
        self.has_hidden_other |= !is_kept;
        is_kept
    }
}
