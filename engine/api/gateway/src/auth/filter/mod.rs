//! The ACL filter: removes from a JSON result what a token may not read.
//!
//! Results are produced as JSON where the state is, which may be on another server. The server that received
//! the request filters them. Shared rows carry the names of their node and service. Of a text, only the fields
//! with those names are parsed. The elements that remain keep their bytes, and a result from which nothing is removed
//! is passed on unchanged.

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_query::{
    ConfigQuery, PreparedQueryRead, RecordQuery, SessionQuery, catalog::About, shared::Listing,
};
use serde::{Deserialize, Deserializer, de::MapAccess};
use serde_json::value::RawValue;
use wire::{Failure, limits};

use super::{
    config_entries::config_entry,
    resolver::{Principal, forbidden, internal},
};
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

/// The resource and name for which a whole result is denied.
#[derive(Debug, PartialEq, Eq)]
struct Hidden(Resource, String);

/// The names that an element has.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Names<'a> {
    #[serde(borrow)]
    node: Named<'a>,
    #[serde(borrow)]
    service: Named<'a>,
    #[serde(borrow)]
    service_name: std::borrow::Cow<'a, str>,
    #[serde(borrow)]
    name: std::borrow::Cow<'a, str>,
    #[serde(borrow)]
    template: Named<'a>,
}

/// A name, or an object that has it under `Node`, `Service` or `Name`, or its `Type`.
#[derive(Default)]
struct Named<'a>(std::borrow::Cow<'a, str>);

impl<'de: 'a, 'a> Deserialize<'de> for Named<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> serde::de::Visitor<'de> for Visitor {
            type Value = Named<'de>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a name or an object with one")
            }
            fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Named<'de>, E> {
                Ok(Named(text.into()))
            }
            fn visit_str<E>(self, text: &str) -> Result<Named<'de>, E> {
                Ok(Named(text.to_owned().into()))
            }
            fn visit_unit<E>(self) -> Result<Named<'de>, E> {
                Ok(Named::default())
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Named<'de>, A::Error> {
                let mut found = Named::default();
                while let Some(key) = map.next_key::<std::borrow::Cow<'de, str>>()? {
                    let value: &RawValue = map.next_value()?;
                    if matches!(&*key, "Node" | "Service" | "Name" | "Type")
                        && let Ok(name) = serde_json::from_str::<String>(value.get())
                    {
                        found = Named(name.into());
                    }
                }
                Ok(found)
            }
        }
        deserializer.deserialize_any(Visitor)
    }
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
        let acl_filtered = self
            .apply(principal, json)
            .map_err(|error| internal(format!("internal error: {error}")))?;
        acl_filtered.map_err(|Hidden(resource, name)| {
            forbidden(principal.lacks(resource, name.as_bytes(), Access::Read))
        })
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
            let kept = self.inner(&principal, some);
            Ok(kept
                .map_err(|error| internal(format!("internal error: {error}")))?
                .json)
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
        let names = self.row_names();
        let (by_node, by_service) =
            names.ok_or_else(|| internal("internal error: rows of another shape"))?;
        let mut node = ReadableNames::new(principal, Resource::Node, by_node);
        let mut service = ReadableNames::new(principal, Resource::Service, by_service);
        if node.has_all && service.has_all {
            return Ok(false);
        }
        Ok(listing.retain(|row| {
            let of_node = self == Self::Checks && row.service.is_empty();
            node.has(row.node) && (of_node || service.has(row.service))
        }))
    }

    /// For a catalog result: whether the name of a row's node, and that of its service, decide who may read it.
    fn row_names(self) -> Option<(bool, bool)> {
        match self {
            Self::Nodes => Some((true, false)),
            Self::ServiceNames | Self::NodeServices | Self::NodeServiceList => Some((false, true)),
            Self::ServiceRows | Self::Checks | Self::CheckedServices | Self::Executed => {
                Some((true, true))
            }
            _ => None,
        }
    }

    /// Whether a catalog result need not be looked at. `sees_all` must be [that](sees_all) of the same principal.
    pub fn hides_nothing(self, principal: &Principal, sees_all: bool) -> bool {
        let all = |resource| principal.may_read_all(resource);
        match self {
            _ if self.row_names().is_none() => false,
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

    /// Filters a document. One of another shape is an error, and is never passed through.
    fn apply(
        self,
        principal: &Principal,
        json: Bytes,
    ) -> Result<Result<Filtered, Hidden>, serde_json::Error> {
        if json.is_empty() || &json[..] == b"null" {
            let filtered = false;
            return Ok(Ok(Filtered { json, filtered }));
        }
        match self {
            Self::ServiceNames => members(json, |name, _| {
                Ok(principal.may(Resource::Service, name.as_bytes(), Access::Read))
            })
            .map(Ok),
            Self::OwnServices | Self::OwnChecks => {
                members(json, |_, value| self.keeps(principal, value)).map(Ok)
            }
            Self::NodeServices | Self::NodeServiceList | Self::Executed | Self::Results => {
                self.nested(principal, json).map(Ok)
            }
            Self::OwnService => {
                let names: Names<'_> = serde_json::from_slice(&json)?;
                let (resource, name) = (Resource::Service, &names.service.0);
                if !principal.may(resource, name.as_bytes(), Access::Read) {
                    return Ok(Err(Hidden(resource, name.clone().into_owned())));
                }
                drop(names);
                let filtered = false;
                Ok(Ok(Filtered { json, filtered }))
            }
            _ => elements(json, |element| self.keeps(principal, element)).map(Ok),
        }
    }

    /// Whether an element may be seen.
    pub(super) fn keeps(
        self,
        principal: &Principal,
        element: &RawValue,
    ) -> Result<bool, serde_json::Error> {
        if self == Self::Results {
            return result(principal, element);
        }
        if self == Self::ConfigEntries {
            // The other fields are user input of any type.
            #[derive(Deserialize)]
            #[serde(rename_all = "PascalCase")]
            struct Entry {
                kind: String,
                name: String,
            }
            let entry: Entry = serde_json::from_str(element.get())?;
            let needed = config_entry(&entry.kind, &entry.name, Access::Read);
            return Ok(needed.is_none_or(|(resource, name)| {
                principal.may(resource, name.as_bytes(), Access::Read)
            }));
        }
        let names: Names<'_> = serde_json::from_str(element.get())?;
        let may = |resource, name: &str| principal.may(resource, name.as_bytes(), Access::Read);
        let node = || may(Resource::Node, &names.node.0);
        Ok(match self {
            Self::Nodes => node(),
            Self::ServiceRows => node() && may(Resource::Service, &names.service_name),
            Self::Checks => {
                let of_node = names.service_name.is_empty();
                node() && (of_node || may(Resource::Service, &names.service_name))
            }
            Self::OwnChecks => match &*names.service_name {
                "" => node(),
                name => may(Resource::Service, name),
            },
            Self::CheckedServices | Self::Executed => {
                node() && may(Resource::Service, &names.service.0)
            }
            Self::Sessions => may(Resource::Session, &names.node.0),
            Self::Members => may(Resource::Node, &names.name),
            Self::OwnServices | Self::NodeServices | Self::NodeServiceList => {
                may(Resource::Service, &names.service.0)
            }
            Self::Events => may(Resource::Event, &names.name),
            // A query without a name is listed only for management tokens. An unnamed template counts as having the
            // empty name.
            Self::Queries => {
                let is_named = !names.name.is_empty() || !names.template.0.is_empty();
                principal.may(Resource::Acl, b"", Access::Write)
                    || is_named && may(Resource::Query, &names.name)
            }
            Self::ServiceNames | Self::OwnService | Self::Results | Self::ConfigEntries => false,
        })
    }

    /// Filters the list or map within a [nested](Self::nested) document.
    fn inner(self, principal: &Principal, json: Bytes) -> Result<Filtered, serde_json::Error> {
        match self {
            Self::NodeServices => members(json, |_, value| self.keeps(principal, value)),
            _ => elements(json, |value| self.keeps(principal, value)),
        }
    }

    /// An object with a list or map to filter, and a node that must itself be visible.
    fn nested(self, principal: &Principal, json: Bytes) -> Result<Filtered, serde_json::Error> {
        let object = Pairs::parse(&json)?;
        let mut filtered = false;
        let mut out = Vec::with_capacity(json.len());
        for (at, (name, value)) in object.0.iter().enumerate() {
            out.push(if at == 0 { b'{' } else { b',' });
            out.extend_from_slice(&curia_query::json(name));
            out.push(b':');
            let inner = match (self, &**name) {
                (Self::NodeServices | Self::NodeServiceList, "Node") => {
                    let node: Named<'_> = serde_json::from_str(value.get())?;
                    if !principal.may(Resource::Node, node.0.as_bytes(), Access::Read) {
                        // The result for a missing node.
                        let nothing: &'static [u8] = match self {
                            Self::NodeServiceList => b"{\"Node\":null,\"Services\":[]}",
                            _ => b"null",
                        };
                        return Ok(Filtered {
                            json: Bytes::from_static(nothing),
                            filtered: true,
                        });
                    }
                    None
                }
                (_, "Services" | "Nodes" | "Results") if value.get() != "null" => {
                    let inner = Bytes::copy_from_slice(value.get().as_bytes());
                    Some(self.inner(principal, inner)?)
                }
                _ => None,
            };
            match inner {
                Some(acl_filtered) => {
                    filtered |= acl_filtered.filtered;
                    out.extend_from_slice(&acl_filtered.json);
                }
                None => out.extend_from_slice(value.get().as_bytes()),
            }
        }
        out.push(b'}');
        let json = if filtered { out.into() } else { json.clone() };
        Ok(Filtered { json, filtered })
    }
}

/// The names of one resource that a principal may read. Consecutive rows often have the same one.
struct ReadableNames<'a> {
    principal: &'a Principal,
    resource: Resource,
    has_all: bool,
    last_name: String,
    has_last: Option<bool>,
}

impl<'a> ReadableNames<'a> {
    fn new(principal: &'a Principal, resource: Resource, is_checked: bool) -> Self {
        Self {
            principal,
            resource,
            has_all: !is_checked || principal.may_read_all(resource),
            last_name: String::new(),
            has_last: None,
        }
    }

    fn has(&mut self, name: &str) -> bool {
        if self.has_all {
            return true;
        }
        if self.last_name != name {
            name.clone_into(&mut self.last_name);
            self.has_last = None;
        }
        let may = || {
            self.principal
                .may(self.resource, name.as_bytes(), Access::Read)
        };
        *self.has_last.get_or_insert_with(may)
    }
}

/// Whether a transaction's result is visible. One of an unknown kind is not.
fn result(principal: &Principal, element: &RawValue) -> Result<bool, serde_json::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Key<'a> {
        #[serde(borrow)]
        key: std::borrow::Cow<'a, str>,
    }
    let may = |resource, name: &str| principal.may(resource, name.as_bytes(), Access::Read);
    let Pairs(pairs) = serde_json::from_str(element.get())?;
    let [(kind, value)] = &pairs[..] else {
        return Ok(false);
    };
    Ok(match &**kind {
        "KV" => {
            let Key { key } = serde_json::from_str(value.get())?;
            may(Resource::Key, &key)
        }
        "Node" => {
            let node: Named<'_> = serde_json::from_str(value.get())?;
            may(Resource::Node, &node.0)
        }
        "Service" => {
            let service: Named<'_> = serde_json::from_str(value.get())?;
            may(Resource::Service, &service.0)
        }
        "Check" => AclFilter::OwnChecks.keeps(principal, value)?,
        _ => false,
    })
}

/// The elements of a list that are kept.
fn elements(
    json: Bytes,
    mut keeps: impl FnMut(&RawValue) -> Result<bool, serde_json::Error>,
) -> Result<Filtered, serde_json::Error> {
    let all: Vec<&RawValue> = serde_json::from_slice(&json)?;
    let mut out = Vec::with_capacity(json.len());
    let mut filtered = false;
    for element in all {
        if !keeps(element)? {
            filtered = true;
            continue;
        }
        out.push(if out.is_empty() { b'[' } else { b',' });
        out.extend_from_slice(element.get().as_bytes());
    }
    if out.is_empty() {
        out.push(b'[');
    }
    out.push(b']');
    let json = if filtered { out.into() } else { json };
    Ok(Filtered { json, filtered })
}

/// The members of an object that are kept.
fn members(
    json: Bytes,
    mut keeps: impl FnMut(&str, &RawValue) -> Result<bool, serde_json::Error>,
) -> Result<Filtered, serde_json::Error> {
    let all = Pairs::parse(&json)?;
    let mut out = Vec::with_capacity(json.len());
    let mut filtered = false;
    for (name, value) in all.0 {
        if !keeps(&name, value)? {
            filtered = true;
            continue;
        }
        out.push(if out.is_empty() { b'{' } else { b',' });
        out.extend_from_slice(&curia_query::json(&name));
        out.push(b':');
        out.extend_from_slice(value.get().as_bytes());
    }
    if out.is_empty() {
        out.push(b'{');
    }
    out.push(b'}');
    let json = if filtered { out.into() } else { json };
    Ok(Filtered { json, filtered })
}

/// An object's members, in their order.
struct Pairs<'a>(Vec<(std::borrow::Cow<'a, str>, &'a RawValue)>);

impl<'a> Pairs<'a> {
    fn parse(json: &'a [u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Pairs<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> serde::de::Visitor<'de> for Visitor {
            type Value = Pairs<'de>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Pairs<'de>, A::Error> {
                let mut pairs = Vec::new();
                while let Some(name) = map.next_key::<String>()? {
                    pairs.push((name.into(), map.next_value::<&RawValue>()?));
                }
                Ok(Pairs(pairs))
            }
        }
        deserializer.deserialize_map(Visitor)
    }
}
