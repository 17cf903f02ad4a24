//! Finds the data that users have written to a cluster, which another cluster's archive would replace.
//!
//! A new cluster is not empty. Its servers register themselves and their configured services, a leader creates the
//! configured config entries, a secondary datacenter copies its primary, and the operator needs tokens for the restore
//! and for the servers. None of that counts. The reads are not filtered by ACLs, because the caller has `acl:write`.

use std::collections::BTreeMap;

use bytes::Bytes;
use curia_acl::{ANONYMOUS_ACCESSOR, GLOBAL_MANAGEMENT, builtin_policy};
use curia_archive::summary::Summary;
use curia_fsm::{replication::Kind, usage::CONFIG_KINDS};
use curia_gateway::{
    AnswerBody, ClusterRequests, ClusterView,
    auth::unix_time_ns,
    dynamic::{DynGateway, DynRows},
    json_elements::Elements,
};
use curia_http::support::HttpError;
use curia_membership::status::SNAPSHOT_LOCK_KEY;
use curia_query::{
    AclQuery, CatalogQuery, ConfigQuery, PreparedQueryRead, RecordQuery, SessionQuery,
    acl::View,
    catalog::{About, Narrow},
    login::LoginQuery,
};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use wire::{Index, Query, QueryBody, ReadMode, Wait, texts};

/// A kind of data that users write.
#[derive(Clone, Copy)]
pub(super) enum UserData {
    Keys,
    Nodes,
    Services,
    Sessions,
    PreparedQueries,
    ConfigEntries,
    Tokens,
    Policies,
    Roles,
    AuthMethods,
}

impl UserData {
    pub(super) const ALL: [Self; 10] = [
        Self::Keys,
        Self::Nodes,
        Self::Services,
        Self::Sessions,
        Self::PreparedQueries,
        Self::ConfigEntries,
        Self::Tokens,
        Self::Policies,
        Self::Roles,
        Self::AuthMethods,
    ];

    /// The name of the first of `kinds` that the cluster has.
    pub(super) async fn find(
        kinds: &[Self],
        gateway: &DynGateway,
        archive: &Summary,
    ) -> Result<Option<&'static str>, HttpError> {
        for kind in kinds {
            if kind.exists(gateway, archive).await? {
                return Ok(Some(kind.name()));
            }
        }
        Ok(None)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Nodes => "nodes other than its servers",
            Self::Services => "services",
            Self::Sessions => "sessions",
            Self::PreparedQueries => "prepared queries",
            Self::ConfigEntries => "config entries",
            Self::Tokens => "ACL tokens",
            Self::Policies => "ACL policies",
            Self::Roles => "ACL roles",
            Self::AuthMethods => "auth methods",
        }
    }

    async fn exists(self, gateway: &DynGateway, archive: &Summary) -> Result<bool, HttpError> {
        match self {
            Self::Keys => has_keys(gateway).await,
            Self::Nodes => {
                let members = gateway.status().members;
                let servers = Vec::from_iter(members.iter().map(|one| one.node_id.to_string()));
                let is_other = |node: &Value| !servers.iter().any(|id| node["ID"] == **id);
                any(gateway, catalog(About::Nodes), is_other).await
            }
            Self::Services => has_services(gateway, archive).await,
            Self::Sessions => {
                let all = RecordQuery::Session(SessionQuery::List).encode();
                any(gateway, all, |session| {
                    session["Name"] != texts::SNAPSHOT_SESSION
                })
                .await
            }
            Self::PreparedQueries => {
                let all = RecordQuery::Queries(PreparedQueryRead::List { hide_tokens: true });
                any(gateway, all.encode(), |_| true).await
            }
            Self::ConfigEntries => has_config_entries(gateway, archive).await,
            Self::Tokens => has_tokens(gateway).await,
            Self::Policies if is_replicated(gateway, Kind::Policy).await? => Ok(false),
            Self::Policies => {
                let all = RecordQuery::from(AclQuery::Policies).encode();
                let is_own = |policy: &Value| builtin_policy(text(&policy["ID"])).is_none();
                any(gateway, all, is_own).await
            }
            Self::Roles if is_replicated(gateway, Kind::Role).await? => Ok(false),
            Self::Roles => {
                let policy = String::new();
                let all = RecordQuery::from(AclQuery::Roles { policy });
                any(gateway, all.encode(), |_| true).await
            }
            Self::AuthMethods => any(gateway, LoginQuery::Methods.encode(), |_| true).await,
        }
    }
}

/// The lock of the snapshot agents does not count: they write it into an empty cluster too.
async fn has_keys(gateway: &DynGateway) -> Result<bool, HttpError> {
    let first_two = QueryBody::KvKeys {
        prefix: Bytes::new(),
        separator: Bytes::new(),
        start_after: Bytes::new(),
        limit: 2,
    };
    let AnswerBody::Keys(mut keys) = read(gateway, first_two).await? else {
        return Err(HttpError::internal("internal error: a shard sent no keys"));
    };
    while let Some(names) = keys.next().await? {
        if names.iter().any(|name| name != SNAPSHOT_LOCK_KEY) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Servers that were started with the configuration of the archive's have only services of that archive.
async fn has_services(gateway: &DynGateway, archive: &Summary) -> Result<bool, HttpError> {
    let is_own = |name: &String| {
        !["consul", texts::SNAPSHOT_SERVICE].contains(&name.as_str()) && !archive.has_service(name)
    };
    let has_own = |names: BTreeMap<String, IgnoredAny>| names.keys().any(is_own);
    any_slice(gateway, catalog(About::Services), has_own).await
}

/// An entry of `config_entries.bootstrap` is in the archive too, and nobody has changed it here.
async fn has_config_entries(gateway: &DynGateway, archive: &Summary) -> Result<bool, HttpError> {
    if is_replicated(gateway, Kind::ConfigEntry).await? {
        return Ok(false);
    }
    for kind in CONFIG_KINDS.iter().map(|kind| kind.name) {
        let is_own = |entry: &Value| {
            // The only entry of the kind `mesh` shows no name.
            let name = entry["Name"].as_str().unwrap_or(kind);
            entry["CreateIndex"] != entry["ModifyIndex"] || !archive.has_config_entry(kind, name)
        };
        let all = RecordQuery::Config(ConfigQuery::List { kind: kind.into() });
        if any(gateway, all.encode(), is_own).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The set-up of ACLs creates one management token, and the servers' agent and DNS tokens.
async fn has_tokens(gateway: &DynGateway) -> Result<bool, HttpError> {
    let copies_global_tokens = is_replicated(gateway, Kind::Token).await?;
    let members = gateway.status().members;
    let is_server = |name: &str| members.iter().any(|server| server.name == name);
    let mut management_tokens = 0;
    let is_own = |token: &Value| {
        if token["AccessorID"] == ANONYMOUS_ACCESSOR
            || copies_global_tokens && token["Local"] != true
        {
            return false;
        }
        let list = |field: &str| token[field].as_array().map_or(&[][..], Vec::as_slice);
        if list("Policies")
            .iter()
            .any(|link| link["ID"] == GLOBAL_MANAGEMENT.id)
        {
            management_tokens += 1;
            return management_tokens > 1;
        }
        let (nodes, templates) = (list("NodeIdentities"), list("TemplatedPolicies"));
        let is_for_servers = nodes.len() + templates.len() > 0
            && nodes.iter().all(|node| is_server(text(&node["NodeName"])))
            && templates
                .iter()
                .all(|one| one["TemplateName"] == "builtin/dns");
        let other_grants = ["Policies", "Roles", "ServiceIdentities"];
        !is_for_servers || other_grants.iter().any(|field| !list(field).is_empty())
    };
    any(gateway, all_tokens(unix_time_ns()), is_own).await
}

/// The query for the tokens that have not expired at `now_ns`, with their secrets.
pub(super) fn all_tokens(now_ns: u64) -> Bytes {
    let all = RecordQuery::from(AclQuery::Tokens {
        policy: String::new(),
        role: String::new(),
        auth_method: String::new(),
        service: String::new(),
        view: View {
            now_ns,
            hide_secrets: false,
        },
    });
    all.encode()
}

fn catalog(about: About) -> Bytes {
    let narrow = Narrow::default();
    RecordQuery::Catalog(CatalogQuery { about, narrow }).encode()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

async fn is_replicated(gateway: &DynGateway, kind: Kind) -> Result<bool, HttpError> {
    Ok(gateway.access_state(kind).await?.is_replicated())
}

/// Whether an element of the list that `query` returns passes `test`.
async fn any(
    gateway: &DynGateway,
    query: Bytes,
    mut test: impl FnMut(&Value) -> bool,
) -> Result<bool, HttpError> {
    any_slice(gateway, query, |slice: Vec<Value>| {
        slice.iter().any(&mut test)
    })
    .await
}

/// Reads the result of `query` a slice at a time, until one passes `test`.
pub(super) async fn any_slice<T: DeserializeOwned>(
    gateway: &DynGateway,
    query: Bytes,
    mut test: impl FnMut(T) -> bool,
) -> Result<bool, HttpError> {
    let AnswerBody::Document(document) = read(gateway, QueryBody::Record(query)).await? else {
        return Err(HttpError::internal("internal error: a shard sent no list"));
    };
    let mut list = Elements::of(document);
    while let Some(slice) = list.next().await? {
        let slice = serde_json::from_slice(&slice);
        if test(slice.map_err(|error| HttpError::internal(error.to_string()))?) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn read(gateway: &DynGateway, body: QueryBody) -> Result<AnswerBody<DynRows>, HttpError> {
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(0),
        wait: Wait::default(),
        body,
    };
    Ok(gateway.read(query).await?.body)
}
