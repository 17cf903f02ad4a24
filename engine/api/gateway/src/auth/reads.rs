//! Authorizes reads of the native protocol and decides how their results are filtered.
//!
//! Over HTTP the route determines the permission (`engine/api/http/src/endpoints/routes.rs`). Both tables lead to
//! the same permissions; `engine/tests/acl/native.rs` compares them. A query is rewritten to the form that
//! the caller may run, for example with secrets hidden. Queries that only servers use are restricted to the
//! operator, and so is a query that a later version adds, until it has a rule here.

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_query::{
    AclQuery, CatalogQuery, ConfigQuery, CoordinatesQuery, PreparedQueryRead, RecordQuery,
    acl::View, catalog::About, shared::Listing,
};
use curia_state::KvQuery;
use wire::{Failure, QueryBody, Select, WatchFrom};

use super::{
    config_entries::config_entry,
    filter::{AclFilter, sees_all, sees_none},
    internal,
    keys::{Folders, ListingMarks, list_all, must_read},
    narrowed::Narrowed,
    prepared_queries::{executed, found, hides_secrets, must_explain, must_see},
    principal::Principal,
    resolver::AclResolver,
};
use crate::{Cluster, json_stream::JsonStream};

/// A read in the form that its caller may run.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthorizedRead {
    /// The query to run.
    pub body: QueryBody,
    /// How its result is filtered.
    pub shown: Shown,
    /// The marks of a listing of keys.
    pub marks: ListingMarks,
    /// What `body` is made of, if it is a transaction that was [narrowed](Self::narrow).
    pub narrowed: Option<Box<Narrowed>>,
}

/// How a result is filtered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shown {
    /// The result is not filtered.
    Whole,
    /// The readable keys, up to this limit; 0 for all.
    Keys(u64),
    /// The same for key names and folders.
    Names(u64, Folders),
    /// The number of readable keys.
    Count,
    /// What passes the ACL filter, and whether that is [everything](sees_all).
    Filtered(AclFilter, bool),
    /// The same for rows that a filter expression has selected. The result is always marked as filtered, or the mark
    /// would reveal whether hidden rows match.
    Selected(AclFilter),
    /// A prepared query or nothing.
    Query,
    /// The prepared query that a name stands for, or nothing.
    Explained,
    /// The instances of an executed query, up to this limit; 0 for all.
    Executed(u64),
}

impl AuthorizedRead {
    /// Refuses a read that is not permitted. `now_ns`: the time, ns since 1970. The operations of a
    /// transaction are authorized one by one, by [`wrong_keys`](super::wrong_keys) and
    /// [`wrong_ops`](super::wrong_ops).
    pub fn authorize(
        acl_resolver: &AclResolver,
        principal: &Principal,
        body: &QueryBody,
        now_ns: u64,
    ) -> Result<Self, Failure> {
        let mut body = body.clone();
        let mut marks = ListingMarks::default();
        let shown = match &mut body {
            QueryBody::KvGet { key } => {
                must_read(acl_resolver, principal, key, false)?;
                Shown::Whole
            }
            QueryBody::KvList { .. } | QueryBody::KvKeys { .. } | QueryBody::KvRange(_) => {
                let listing = KvQuery::of(&body).expect("it is a listing");
                must_read(acl_resolver, principal, listing.prefix, true)?;
                if principal.may_read_prefix(listing.prefix) {
                    Shown::Whole
                } else {
                    marks = ListingMarks::of(principal, listing.prefix);
                    let shown = listed(&listing);
                    list_all(&mut body);
                    shown
                }
            }
            QueryBody::KvWatch {
                prefix,
                from,
                exact,
                ..
            } => {
                must_read(acl_resolver, principal, prefix, !*exact)?;
                if *from == WatchFrom::Rows && !*exact {
                    marks = ListingMarks::of(principal, prefix);
                }
                match principal.may_read_prefix(prefix) {
                    true => Shown::Whole,
                    false => Shown::Keys(0),
                }
            }
            // As `/v1/status/leader` and `/v1/status/peers`.
            QueryBody::Status => Shown::Whole,
            QueryBody::Txn(_) => Shown::Keys(0),
            QueryBody::Record(query) => {
                let mut asked = RecordQuery::decode(query)
                    .map_err(|error| super::invalid(error.to_string()))?;
                let shown = authorize_record_query(principal, &mut asked, now_ns)?;
                *query = asked.encode();
                shown
            }
        };
        Ok(Self {
            body,
            shown,
            marks,
            narrowed: None,
        })
    }

    /// Whether it is a listing under which nothing is readable. The index of a watch does not depend on its prefix.
    pub fn is_unreadable_listing(&self) -> bool {
        self.marks.nothing_readable && !matches!(self.body, QueryBody::KvWatch { .. })
    }

    /// Replaces a transaction by its narrowed form.
    pub fn narrow(&mut self, narrowed: Box<Narrowed>) {
        self.body = match self.body {
            QueryBody::Txn(_) => QueryBody::Txn(narrowed.key_command()),
            _ => QueryBody::Record(RecordQuery::Txn(narrowed.mixed()).encode()),
        };
        self.narrowed = Some(narrowed);
    }
}

/// The filter for a listing that may have hidden keys.
fn listed(listing: &KvQuery<'_>) -> Shown {
    let limit = listing.range.limit;
    match listing.select {
        Select::Rows => Shown::Keys(limit),
        Select::Names => Shown::Names(limit, Folders::new(listing.prefix.len(), listing.separator)),
        Select::Count => Shown::Count,
    }
}

fn authorize_record_query(
    principal: &Principal,
    query: &mut RecordQuery,
    now_ns: u64,
) -> Result<Shown, Failure> {
    let must = |resource, name: &str, access| principal.must(resource, name.as_bytes(), access);
    let sees_all = sees_all(principal, query);
    let sees_none = sees_none(principal, query);
    let acl_filtered = |acl_filter| Shown::Filtered(acl_filter, sees_all);
    Ok(match query {
        RecordQuery::Acl(query) => {
            authorize_acl_query(principal, query, now_ns)?;
            Shown::Whole
        }
        RecordQuery::Agent(_) => {
            must(Resource::Operator, "", Access::Write)?;
            Shown::Whole
        }
        RecordQuery::Catalog(query) => {
            let acl_filter = match query.about {
                About::Nodes => AclFilter::Nodes,
                About::Services => AclFilter::ServiceNames,
                About::Service(_) => AclFilter::ServiceRows,
                About::Node { .. } => AclFilter::NodeServices,
                About::NodeServices { .. } => AclFilter::NodeServiceList,
                About::Health(_) => AclFilter::CheckedServices,
                About::ChecksOfNode { .. }
                | About::ChecksOfService { .. }
                | About::ChecksInState { .. } => AclFilter::Checks,
            };
            match sees_none || selects_among_hidden(principal, query) {
                false => acl_filtered(acl_filter),
                true => Shown::Selected(acl_filter),
            }
        }
        RecordQuery::Txn(_) => acl_filtered(AclFilter::Results),
        RecordQuery::Config(ConfigQuery::Get { kind, name }) => {
            if let Some((resource, name)) = config_entry(kind, name, Access::Read) {
                must(resource, name, Access::Read)?;
            }
            Shown::Whole
        }
        RecordQuery::Config(ConfigQuery::List { .. }) => acl_filtered(AclFilter::ConfigEntries),
        RecordQuery::Coordinates(CoordinatesQuery::Nodes { .. }) => acl_filtered(AclFilter::Nodes),
        RecordQuery::Coordinates(CoordinatesQuery::Node { node, .. }) => {
            must(Resource::Node, node, Access::Read)?;
            Shown::Whole
        }
        RecordQuery::Queries(query) => match query {
            PreparedQueryRead::Get { hide_tokens, .. } => {
                *hide_tokens = hides_secrets(principal);
                Shown::Query
            }
            PreparedQueryRead::List { hide_tokens } => {
                *hide_tokens = hides_secrets(principal);
                acl_filtered(AclFilter::Queries)
            }
            PreparedQueryRead::Explain { hide_tokens, .. } => {
                *hide_tokens = hides_secrets(principal);
                Shown::Explained
            }
            // The limit applies after filtering.
            PreparedQueryRead::Execute(how) => Shown::Executed(std::mem::take(&mut how.limit)),
        },
        RecordQuery::Session(_) => acl_filtered(AclFilter::Sessions),
        // An archive contains all secrets.
        RecordQuery::Archive => {
            must(Resource::Acl, "", Access::Write)?;
            Shown::Whole
        }
        RecordQuery::Autopilot | RecordQuery::Usage(_) => {
            must(Resource::Operator, "", Access::Read)?;
            Shown::Whole
        }
    })
}

/// Whether a query has a filter that could select rows which the caller may not read.
pub fn selects_among_hidden(principal: &Principal, query: &CatalogQuery) -> bool {
    let sees_all =
        principal.may_read_all(Resource::Node) && principal.may_read_all(Resource::Service);
    !query.narrow.filter.is_empty() && !sees_all
}

fn authorize_acl_query(
    principal: &Principal,
    query: &mut AclQuery,
    now_ns: u64,
) -> Result<(), Failure> {
    match query {
        // The token's secret is the credential.
        AclQuery::TokenSelf { view, .. } => {
            let hide_secrets = false;
            *view = View {
                now_ns,
                hide_secrets,
            };
            return Ok(());
        }
        AclQuery::Token { view, .. } | AclQuery::Tokens { view, .. } => {
            let hide_secrets = hides_secrets(principal);
            *view = View {
                now_ns,
                hide_secrets,
            };
        }
        AclQuery::Policy { .. }
        | AclQuery::PolicyByName { .. }
        | AclQuery::Policies
        | AclQuery::Role { .. }
        | AclQuery::RoleByName { .. }
        | AclQuery::Roles { .. } => {}
        AclQuery::Resolve { .. }
        | AclQuery::Duties { .. }
        | AclQuery::ServiceOf { .. }
        | AclQuery::SessionNode { .. }
        | AclQuery::QueryName { .. } => {
            return principal.must(Resource::Operator, b"", Access::Write);
        }
    }
    principal.must(Resource::Acl, b"", Access::Read)
}

impl Shown {
    /// Filters a document, and returns whether anything was removed.
    pub async fn document<G: Cluster>(
        self,
        acl_resolver: &AclResolver,
        gateway: &G,
        principal: &Principal,
        text: JsonStream,
    ) -> Result<(JsonStream, bool), Failure> {
        match self {
            Self::Filtered(acl_filter, sees_all) => {
                acl_filter
                    .apply_acls_to_stream(principal, text, sees_all)
                    .await
            }
            Self::Selected(acl_filter) => Ok((
                acl_filter
                    .apply_acls_to_stream(principal, text, false)
                    .await?
                    .0,
                true,
            )),
            Self::Query => {
                let json = text.whole().await?;
                must_see(principal, &json)?;
                Ok((json.into(), false))
            }
            Self::Explained => {
                let json = text.whole().await?;
                if let Some(query) = found(&json)? {
                    must_explain(principal, query)?;
                }
                Ok((json.into(), false))
            }
            Self::Executed(limit) => {
                let executing = executed(Some(acl_resolver), gateway, principal, text, limit);
                Ok(match Box::pin(executing).await? {
                    Some(it) => (without_token(it.instances).into(), it.filtered),
                    None => (Bytes::from_static(b"null").into(), false),
                })
            }
            Self::Whole => Ok((text, false)),
            Self::Keys(_) | Self::Names(..) | Self::Count => {
                Err(internal("internal error: a document for keys"))
            }
        }
    }
}

/// An execution's result without the query's token.
fn without_token(mut executed: Listing) -> Listing {
    let head = br#"{"Query":{"Token":"","Executed":"#;
    executed.head = [head, &executed.head[..]].concat().into();
    executed.tail = [&executed.tail[..], b"}}"].concat().into();
    executed
}
