//! The ACL filter: removes from a result the rows that a token may not read.
//!
//! Results are produced where the state is, which may be on another server. The server that received the request
//! filters them. One [rule](rule) decides by a row's names. Shared rows carry theirs, and those of a [text](text) are
//! parsed. The rows that remain keep their bytes, and a result from which nothing is removed is passed on unchanged.

mod rule;
mod text;

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_query::{
    ConfigQuery, PreparedQueryRead, RecordQuery, SessionQuery,
    catalog::About,
    shared::{Hidden, Listing, Selection},
};
use curia_runtime::pacing::wait_for_slice;
use rule::Names;
pub(super) use rule::Rule;
use wire::{Failure, limits};

use super::{config_entries::config_entry, forbidden, internal, principal::Principal};
use crate::{json_elements::Elements, json_stream::JsonStream};

/// The JSON shape of a result, which determines where its names are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclFilter {
    /// `[{Node}]`.
    Nodes,
    /// `{service: tags}`.
    ServiceNames,
    /// `[{Node, ServiceName}]`, of services.
    ServiceRows,
    /// `{Node: {Node}, Services: {id: {Service}}}`.
    NodeServices,
    /// `{Node: {Node}, Services: [{Service}]}`.
    NodeServiceList,
    /// `[{Node, ServiceName}]`, of checks: without a service they are the node's.
    Checks,
    /// `[{Node: {Node}, Service: {Service}, Checks}]`.
    CheckedServices,
    /// `[{Node}]`, of sessions.
    Sessions,
    /// `[{Name}]`, of members.
    Members,
    /// `{id: {Service}}`.
    OwnServices,
    /// `{id: {Node, ServiceName}}`. A service's check needs only access to the service, as in Consul.
    OwnChecks,
    /// `{Service}`, or `{Service: {Service}}`; the whole answer or none.
    OwnService,
    /// `[{Name}]`, of events.
    Events,
    /// `[{Name, Template: {Type}}]`, of prepared queries.
    Queries,
    /// `{Service, Nodes: [{Node: {Node}, Service: {Service}}]}`.
    Executed,
    /// `{Results: [{KV: {Key}} or {Node: {Node}} or {Service: {Service}} or {Check: {Node, …}}]}`.
    Results,
    /// `[{Kind, Name}]`, of config entries.
    ConfigEntries,
}

/// Whether `principal` may read the whole result of a query that may return a long list. Names compare without case, as
/// in the catalog.
pub fn sees_all(principal: &Principal, query: &RecordQuery) -> bool {
    let all = |resource| principal.may_read_all(resource);
    // Rules fold a final sigma differently from the indexes, so there a row may have another name than was asked.
    let one = |resource, name: &str| match name.contains(['Σ', 'σ']) {
        true => all(resource),
        false => principal.may(resource, name.as_bytes(), Access::Read),
    };
    match query {
        RecordQuery::Catalog(query) => match &query.about {
            About::Nodes => all(Resource::Node),
            About::Services => all(Resource::Service),
            // A proxy has a service name of its own.
            About::Service(asked) | About::Health(asked) if !asked.connect => {
                all(Resource::Node) && one(Resource::Service, &asked.service)
            }
            About::ChecksOfService { service } => {
                all(Resource::Node) && one(Resource::Service, service)
            }
            About::ChecksOfNode { node } => one(Resource::Node, node) && all(Resource::Service),
            _ => all(Resource::Node) && all(Resource::Service),
        },
        RecordQuery::Config(ConfigQuery::List { kind }) => {
            let needed = config_entry(kind, "", Access::Read);
            needed.is_none_or(|(resource, _)| match resource.is_named() {
                true => all(resource),
                false => one(resource, ""),
            })
        }
        RecordQuery::Coordinates(_) => all(Resource::Node),
        RecordQuery::Queries(PreparedQueryRead::List { .. }) => {
            principal.may(Resource::Acl, b"", Access::Write)
        }
        RecordQuery::Session(SessionQuery::Node { node }) => one(Resource::Session, node),
        RecordQuery::Session(_) => all(Resource::Session),
        _ => false,
    }
}

/// Whether the answer to a question is the empty list for `principal`. A connect query needs `service:read`
/// on the name asked for, which the filter cannot check: the proxies that it finds have names of their own.
pub fn sees_none(principal: &Principal, query: &RecordQuery) -> bool {
    let RecordQuery::Catalog(query) = query else {
        return false;
    };
    let (About::Service(asked) | About::Health(asked)) = &query.about else {
        return false;
    };
    asked.connect && !principal.may(Resource::Service, asked.service.as_bytes(), Access::Read)
}

/// A filtered result.
pub struct Filtered {
    /// The document.
    pub json: Bytes,
    /// Whether anything was left out.
    pub filtered: bool,
}

impl AclFilter {
    /// Filters a document, or denies it as a whole.
    pub fn apply_acls(self, principal: &Principal, json: Bytes) -> Result<Filtered, Failure> {
        let mut rule = Rule::new(self, principal);
        let is_empty = json.is_empty() || &json[..] == b"null";
        if self == Self::OwnService && !is_empty {
            let names = text::names(self, &json).map_err(malformed)?;
            if !rule.shows(&names) {
                let service = names.service.as_bytes();
                return Err(forbidden(principal.lacks(
                    Resource::Service,
                    service,
                    Access::Read,
                )));
            }
        } else if !is_empty {
            return rule.filter_document(json).map_err(malformed);
        }
        let filtered = false;
        Ok(Filtered { json, filtered })
    }

    /// Filters a document of any length, and returns whether anything was removed. That flag is sent before the
    /// document, so for a streamed list it is set unless `principal` [sees all](sees_all).
    pub async fn apply_acls_to_stream(
        self,
        principal: &Principal,
        mut text: JsonStream,
        sees_all: bool,
    ) -> Result<(JsonStream, bool), Failure> {
        if self.hides_nothing(principal, sees_all) {
            return Ok((text, false));
        }
        if let Some(listing) = text.listing().await {
            if let Some(nothing) = self.without_node(principal, &listing.head)? {
                return Ok((nothing.into(), true));
            }
            let filtered = self.apply_acls_to_rows(principal, listing)?;
            return Ok((text, filtered));
        }
        if self.is_of_one_piece() || text.gather(limits::REPLY_BYTES_MAX).await? {
            let Filtered { json, filtered } = self.apply_acls(principal, text.whole().await?)?;
            return Ok((json.into(), filtered));
        }
        // Boxed, because it is rare and would enlarge every blocking query's future.
        let text = Box::pin(self.streamed(principal.clone(), text)).await?;
        Ok((text, !sees_all))
    }

    /// Filters a long text as it is read.
    async fn streamed(self, principal: Principal, text: JsonStream) -> Result<JsonStream, Failure> {
        if !matches!(self, Self::NodeServices | Self::NodeServiceList) {
            return text.through(move |some| Ok(self.apply_acls(&principal, some)?.json));
        }
        let services = Elements::of_member(text, "Services").await?;
        let services =
            services.map_err(|_| internal("internal error: a node lacks its services"))?;
        if let Some(nothing) = self.without_node(&principal, &services.head)? {
            return Ok(nothing.into());
        }
        Ok(services.through(move |some| {
            let kept = Rule::new(self, &principal).filter_list(some);
            Ok(kept.map_err(malformed)?.json)
        }))
    }

    /// The result in place of a node's services, if the node is hidden. `head` is the text before them.
    fn without_node(self, principal: &Principal, head: &[u8]) -> Result<Option<Bytes>, Failure> {
        if !matches!(self, Self::NodeServices | Self::NodeServiceList) {
            return Ok(None);
        }
        let node = self.apply_acls(principal, [head, b"null}"].concat().into())?;
        Ok(node.filtered.then_some(node.json))
    }

    /// Filters shared rows by their names, and returns whether any was removed.
    pub(super) fn apply_acls_to_rows(
        self,
        principal: &Principal,
        listing: &mut Listing,
    ) -> Result<bool, Failure> {
        if !self.has_rows() {
            return Err(internal("internal error: rows of another shape"));
        }
        let mut rule = Rule::new(self, principal);
        Ok(listing.retain(|row| rule.shows(&Names::of(row.node, row.service))))
    }

    /// Filters shared rows in slices, as [`Selection::apply`] does. `selection` must belong to these permissions.
    pub async fn select(
        self,
        principal: &Principal,
        selection: &mut Selection,
        listing: &mut Listing,
    ) -> Option<Hidden> {
        let mut rule = self.has_rows().then(|| Rule::new(self, principal))?;
        selection
            .apply(
                listing,
                |row| rule.shows(&Names::of(row.node, row.service)),
                wait_for_slice,
            )
            .await
    }

    /// Whether it is that of a catalog result, which may come as shared rows.
    fn has_rows(self) -> bool {
        use AclFilter::*;
        matches!(
            self,
            Nodes
                | ServiceNames
                | NodeServices
                | NodeServiceList
                | ServiceRows
                | Checks
                | CheckedServices
                | Executed
        )
    }

    /// Whether a catalog result need not be looked at. `sees_all` must be [that](sees_all) of the same principal.
    pub fn hides_nothing(self, principal: &Principal, sees_all: bool) -> bool {
        let all = |resource| principal.may_read_all(resource);
        match self {
            _ if !self.has_rows() => false,
            _ if sees_all => true,
            Self::Nodes => all(Resource::Node),
            Self::ServiceNames => all(Resource::Service),
            _ => all(Resource::Node) && all(Resource::Service),
        }
    }

    /// Whether a document of this shape cannot be streamed.
    fn is_of_one_piece(self) -> bool {
        matches!(self, Self::OwnService | Self::Executed | Self::Results)
    }
}

/// A document of another shape is an error, and is never passed through.
fn malformed(error: serde_json::Error) -> Failure {
    internal(format!("internal error: {error}"))
}
