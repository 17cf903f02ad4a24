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
use curia_query::prepared::{Explained, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use wire::Failure;

use super::{
    filter::{AclFilter, Filtered},
    resolver::{AclResolver, Principal, internal},
};
use crate::Gateway;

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
    let Named { name, template } = read(query.get().as_bytes())?;
    Ok((!name.is_empty() || !template.kind.is_empty()).then_some(name))
}

fn read<'a, T: Deserialize<'a>>(document: &'a [u8]) -> Result<T, Failure> {
    serde_json::from_slice(document).map_err(|error| internal(format!("internal error: {error}")))
}

/// Whether secrets are hidden from the caller.
pub fn hides_secrets(principal: &Principal) -> bool {
    !principal.may(Resource::Acl, b"", Access::Write)
}

/// Authorizes reading a query by id. The document is a list with the query, or `null`.
pub fn must_see(principal: &Principal, document: &[u8]) -> Result<(), Failure> {
    let found: Option<[&RawValue; 1]> = read(document)?;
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
    let explained: Option<Explained<'_>> = read(document)?;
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

/// Filters an execution's result by the query's token, or else the caller's. Keeps at most `limit` instances; 0 for
/// all.
pub async fn executed<G: Gateway>(
    acl_resolver: Option<&AclResolver>,
    gateway: &G,
    principal: &Principal,
    outcome: &RawValue,
    limit: u64,
) -> Result<Filtered, Failure> {
    let outcome: Outcome<'_> = read(outcome.get().as_bytes())?;
    let executed = Bytes::copy_from_slice(outcome.executed.get().as_bytes());
    let Some(acl_resolver) = acl_resolver else {
        let filtered = false;
        return Ok(Filtered {
            json: executed,
            filtered,
        });
    };
    let own;
    let principal = match &*outcome.token {
        "" => principal,
        secret => {
            own = acl_resolver.bearer_of(gateway, secret).await?;
            &own
        }
    };
    let Filtered { json, filtered } = AclFilter::Executed.apply_acls(principal, executed)?;
    Ok(Filtered {
        json: cut(&json, limit)?,
        filtered: filtered && principal.reports_filtering(),
    })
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
        read(executed)
    }
}

/// At most `limit` instances of a result; all for 0.
fn cut(executed: &Bytes, limit: u64) -> Result<Bytes, Failure> {
    if limit == 0 {
        return Ok(executed.clone());
    }
    let mut parts = ExecutedParts::of(executed)?;
    parts
        .nodes
        .truncate(usize::try_from(limit).unwrap_or(usize::MAX));
    Ok(curia_query::json(&parts).into())
}
