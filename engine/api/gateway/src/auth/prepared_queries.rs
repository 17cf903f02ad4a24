//! Authorizes reads of prepared queries and filters the results of their execution.
//!
//! | request | permission |
//! |---|---|
//! | get by id | `query:read` on its name; for an unnamed query, knowing the id |
//! | list | shows what `query:read` allows; unnamed queries require `acl:write` |
//! | explain a name | `query:read` on the name of the matching query; `acl:write` if it is unnamed |
//! | execute | none; shows the instances that the query's own token may read, or else the caller's token |
//!
//! An unnamed template counts as having the empty name, which is a prefix of every name. A token with
//! `acl:write` sees every query; other tokens see `<hidden>` in place of a query's token.

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_query::{prepared::Explained, shared::Listing};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use wire::Failure;

use super::{
    filter::{AclFilter, Rule},
    internal,
    own_reads::parse,
    principal::Principal,
    resolver::AclResolver,
};
use crate::{Cluster, json_elements::Elements, json_stream::JsonStream};

/// The fields that decide who may see a query.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Named {
    name: String,
    template: Kind,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Kind {
    #[serde(rename = "Type")]
    kind: String,
}

/// The name that ACL rules are matched against, if the query has one.
fn name_of(query: &RawValue) -> Result<Option<String>, Failure> {
    let Named { name, template } = parse(query.get().as_bytes())?;
    Ok((!name.is_empty() || !template.kind.is_empty()).then_some(name))
}

/// Whether secrets are hidden from the caller.
pub fn hides_secrets(principal: &Principal) -> bool {
    !principal.may(Resource::Acl, b"", Access::Write)
}

/// Authorizes reading a query by id. The document is a list with the query, or `null`.
pub fn must_see(principal: &Principal, document: &[u8]) -> Result<(), Failure> {
    let found: Option<[&RawValue; 1]> = parse(document)?;
    let Some([query]) = found else {
        return Ok(());
    };
    match name_of(query)? {
        Some(name) if hides_secrets(principal) => {
            principal.must(Resource::Query, name.as_bytes(), Access::Read)
        }
        _ => Ok(()),
    }
}

/// The query that a name resolved to, if any. `Err` if its template cannot be rendered for that name.
pub fn found(document: &[u8]) -> Result<Option<&RawValue>, Failure> {
    let explained: Option<Explained<'_>> = parse(document)?;
    let Some(Explained { failed, query }) = explained else {
        return Ok(None);
    };
    match failed.is_empty() {
        true => Ok(query),
        false => Err(internal(failed)),
    }
}

/// Authorizes showing the query that a name resolved to.
pub fn must_explain(principal: &Principal, query: &RawValue) -> Result<(), Failure> {
    match name_of(query)? {
        Some(name) if hides_secrets(principal) => {
            principal.must(Resource::Query, name.as_bytes(), Access::Read)
        }
        _ => principal.must(Resource::Acl, b"", Access::Write),
    }
}

/// What a caller may see of an execution.
pub struct Executed {
    /// Consul's result, whose rows are the instances.
    pub instances: Listing,
    /// Whether the response says that instances were left out.
    pub filtered: bool,
}

/// Filters the result of an execution by the query's token, or else the caller's. Keeps at most `limit` instances;
/// 0 for all. `None` if there is no such query.
pub async fn executed<G: Cluster>(
    acl_resolver: Option<&AclResolver>,
    gateway: &G,
    principal: &Principal,
    mut text: JsonStream,
    limit: u64,
) -> Result<Option<Executed>, Failure> {
    let resolve = async |envelope: &Envelope| match acl_resolver {
        Some(resolver) if !envelope.token.is_empty() => {
            Box::pin(resolver.bearer_of(gateway, &envelope.token)).await
        }
        _ => Ok(principal.clone()),
    };
    if let Some(listing) = text.listing().await {
        let envelope = Envelope::of(&listing.head)?;
        let principal = resolve(&envelope).await?;
        let filtered = AclFilter::Executed.apply_acls_to_rows(&principal, listing)?;
        listing.limit(limit);
        return Ok(Some(envelope.remove(listing.clone(), filtered, &principal)));
    }
    let elements = match Elements::of_member(text, "Nodes").await? {
        Ok(elements) => elements,
        Err(other) => return found(&other).map(|_| None),
    };
    let envelope = Envelope::of(&elements.head)?;
    let principal = resolve(&envelope).await?;
    let sees_all = AclFilter::Executed.hides_nothing(&principal, false);
    let (mut filtered, mut visible) = (false, 0);
    let mut rule = Rule::new(AclFilter::Executed, &principal);
    let collecting = elements.collect(|instance| {
        let is_visible = sees_all || rule.shows_text(instance)?;
        filtered |= !is_visible;
        visible += u64::from(is_visible);
        Ok(is_visible && (limit == 0 || visible <= limit))
    });
    let listing = Box::pin(collecting).await?;
    Ok(Some(envelope.remove(listing, filtered, &principal)))
}

/// The text around Consul's result: an [`Outcome`](curia_query::prepared::Outcome), alone or in an [`Explained`].
struct Envelope {
    token: String,
    head_bytes: usize,
    tail_bytes: usize,
}

impl Envelope {
    /// Parses the text before the instances.
    fn of(head: &Bytes) -> Result<Self, Failure> {
        let parse = || {
            let within = head.strip_prefix(br#"{"Query":"#);
            let rest = within.unwrap_or(head).strip_prefix(br#"{"Token":"#)?;
            let mut values = serde_json::Deserializer::from_slice(rest).into_iter();
            let token = values.next()?.ok()?;
            let rest = rest[values.byte_offset()..].strip_prefix(br#","Executed":"#)?;
            Some(Self {
                token,
                head_bytes: head.len() - rest.len(),
                tail_bytes: 1 + usize::from(within.is_some()),
            })
        };
        parse().ok_or_else(|| internal("internal error: an execution's result is not readable"))
    }

    fn remove(self, mut instances: Listing, filtered: bool, principal: &Principal) -> Executed {
        instances.head = instances.head.slice(self.head_bytes..);
        (instances.tail).truncate(instances.tail.len().saturating_sub(self.tail_bytes));
        let filtered = filtered && principal.reports_filtering();
        Executed {
            instances,
            filtered,
        }
    }
}

/// The fields of an execution's result.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExecutedParts<'a> {
    /// The service's name.
    #[serde(borrow)]
    pub service: &'a RawValue,
    /// Its instances.
    #[serde(borrow)]
    pub nodes: Vec<&'a RawValue>,
    /// The query's DNS options.
    #[serde(borrow, rename = "DNS")]
    pub dns: &'a RawValue,
    /// The datacenter of the instances.
    #[serde(borrow)]
    pub datacenter: &'a RawValue,
    /// Always empty.
    #[serde(borrow)]
    pub peer_name: &'a RawValue,
    /// How many other datacenters were asked.
    pub failovers: u64,
}

impl<'a> ExecutedParts<'a> {
    /// Parses a result.
    pub fn of(executed: &'a [u8]) -> Result<Self, Failure> {
        parse(executed)
    }
}
