//! `/v1/acl/token/ACCESSOR/explain`: what a token may do with one resource, and the rule that decides.
//!
//! The token is resolved and compiled as it is for its own requests. Its policies are parsed a second time only to
//! name those that have the rule.

use std::collections::HashMap;

use curia_acl::{Access, Resource, Rule, Rules, node_identity, service_identity};
use curia_gateway::auth::ask;
use curia_http::support::{Call, Content, HttpError, Outcome, ReadOptions, Reply};
use curia_query::{AclQuery, acl::Resolved};
use curia_runtime::pacing::wait_for_slice;
use curia_syntax::go_compat::quote;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{expanded, ids, no_token, whole};

/// The fields of an expanded token that are needed here.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Expanded {
    #[serde(rename = "SecretID")]
    secret: String,
    expanded_policies: Vec<Policy>,
    expanded_roles: Vec<Role>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Policy {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    rules: String,
    datacenters: Option<Vec<String>>,
    /// 0 for the policy that a templated one stands for.
    create_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Role {
    name: String,
    policies: Option<Vec<Value>>,
}

/// A policy or identity that has the deciding rule.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Source {
    kind: &'static str,
    name: String,
    #[serde(rename = "ID", skip_serializing_if = "String::is_empty")]
    id: String,
    /// The token's roles that link the policy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<String>,
}

pub(super) async fn answer(call: &mut Call<'_>, accessor: &str) -> Outcome {
    ids::check("token", accessor)?;
    let context = call.context;
    let resolver = context.acl_resolver.enabled().ok_or_else(no_token)?;
    let resource = resource(call.params.get("resource").unwrap_or_default())?;
    let name = call.params.get("name").filter(|_| resource.is_named());
    let name = name.unwrap_or_default().to_owned();
    let asked = ReadOptions::parse(&call.params)?.at_once();

    let (accessor, view) = (accessor.to_owned(), whole());
    let query = AclQuery::Token { accessor, view };
    let (meta, token) = call.ask(asked, query.into()).await?;
    if token == "null" {
        return Err(no_token());
    }
    // `sources` takes the identities from the resolved token.
    let token = expanded::token(call, asked, &token, expanded::Identities::Omit).await?;
    let token: Expanded = serde_json::from_slice(&token)
        .map_err(|error| HttpError::internal(format!("internal error: {error}")))?;
    let datacenter = &context.info.datacenter;
    let query = AclQuery::Resolve {
        secret: token.secret.clone(),
        datacenter: datacenter.clone(),
    };
    let resolved: Option<Resolved> = ask(&context.gateway, asked.mode(), &query.into()).await?;
    let resolved = resolved.ok_or_else(no_token)?;
    let authorizer = resolver.compile(&resolved).await?;

    let has_list = resource == Resource::Key && resolver.lists_need_list();
    let mut allowed = Map::new();
    for access in [Access::Read, Access::List, Access::Write] {
        if access != Access::List || has_list {
            let is_allowed = authorizer.allows(resource, name.as_bytes(), access);
            allowed.insert(access.word().to_owned(), is_allowed.into());
        }
    }
    let rule = authorizer.deciding_rule(resource, name.as_bytes());
    let sources = match &rule {
        Some(rule) => sources(rule, &token, &resolved, datacenter).await,
        None => Vec::new(),
    };
    let shown = json!({
        "Resource": resource.word(),
        "Name": name,
        "Allowed": allowed,
        "Rule": rule.as_ref().map(Rule::to_string),
        "Sources": sources,
        "DefaultPolicy": resolver.default_policy(),
    });
    let document = call.styled(curia_query::json(&shown).into());
    Ok(Reply::json(Content::Whole(document)).meta(meta))
}

fn resource(word: &str) -> Result<Resource, HttpError> {
    let all = || Resource::ALL.iter().copied();
    all().find(|it| it.word() == word).ok_or_else(|| {
        let (word, known) = (quote(word), Vec::from_iter(all().map(Resource::word)));
        let known = known.join(", ");
        HttpError::bad(format!("Invalid resource {word}: give one of {known}"))
    })
}

async fn sources(
    rule: &Rule,
    token: &Expanded,
    resolved: &Resolved,
    datacenter: &String,
) -> Vec<Source> {
    let mut linking_roles = HashMap::<&str, Vec<String>>::new();
    for role in &token.expanded_roles {
        let links = role.policies.iter().flatten();
        for id in links.filter_map(|link| link["ID"].as_str()) {
            linking_roles.entry(id).or_default().push(role.name.clone());
        }
    }
    let mut sources = Vec::new();
    for policy in &token.expanded_policies {
        wait_for_slice().await;
        let places = policy.datacenters.as_deref().unwrap_or_default();
        if (places.is_empty() || places.contains(datacenter))
            && Rules::parse_stored(&policy.rules).is_ok_and(|rules| rules.has(rule))
        {
            let roles = linking_roles.remove(policy.id.as_str());
            sources.push(of_policy(policy, roles.unwrap_or_default()));
        }
    }
    let services =
        (resolved.services.iter()).map(|it| ("service-identity", it, service_identity(it)));
    let nodes = (resolved.nodes.iter()).map(|it| ("node-identity", it, node_identity(it)));
    let identities = services.chain(nodes).filter(|(.., rules)| rules.has(rule));
    sources.extend(identities.map(|(kind, name, _)| Source {
        kind,
        name: name.clone(),
        ..Source::default()
    }));
    sources
}

fn of_policy(policy: &Policy, roles: Vec<String>) -> Source {
    if policy.create_index == 0 {
        // The description ends with the template's name.
        let template = policy.description.rsplit(' ').next().unwrap_or_default();
        return Source {
            kind: "templated-policy",
            name: template.to_owned(),
            ..Source::default()
        };
    }
    Source {
        kind: "policy",
        name: policy.name.clone(),
        id: policy.id.clone(),
        roles,
    }
}
