//! `?expanded=true`: a token with its policies and roles written out.
//!
//! This is Consul's response for diagnosing a denied request. It is meant for people, so the linked objects
//! are simply looked up one by one, in their current state. Identities and templated policies appear as synthetic
//! policies.

use std::collections::HashSet;

use curia_acl::Template;
use curia_collections::ColdSort;
use curia_config::acl::DownPolicy;
use curia_http::support::{Call, HttpError, ReadOptions};
use curia_query::AclQuery;
use curia_syntax::go_compat::quote;
use serde_json::{Map, Value, json};

use super::templates::{synthetic_policy, templated_policy};

/// Whether the expanded policies include those of service and node identities.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Identities {
    Include,
    Omit,
}

/// The token's document with its policies and roles.
pub(super) async fn token(
    call: &mut Call<'_>,
    asked: ReadOptions,
    token: &[u8],
    identities: Identities,
) -> Result<Vec<u8>, HttpError> {
    let asked = asked.at_once();
    let mut token: Map<String, Value> = serde_json::from_slice(token).expect("it was just written");
    let mut policies = linked(&token, "Policies");
    let mut seen = HashSet::new();
    let mut implied = |document: &Map<String, Value>| {
        let mut implied = match identities {
            Identities::Include => of_identities(document),
            Identities::Omit => Vec::new(),
        };
        implied.extend(templated(document));
        implied.retain(|policy| seen.insert(policy.to_string()));
        implied
    };
    let mut synthetic = implied(&token);
    let mut roles = Vec::new();
    for id in linked(&token, "Roles") {
        if let Some(role) = ask(call, asked, AclQuery::Role { id }).await? {
            policies.extend(linked(&role, "Policies"));
            synthetic.extend(implied(&role));
            roles.push(Value::Object(role));
        }
    }
    policies.cold_sort();
    policies.dedup();
    let mut expanded = Vec::new();
    for id in policies {
        expanded.extend(
            ask(call, asked, AclQuery::Policy { id })
                .await?
                .map(Value::Object),
        );
    }
    expanded.extend(synthetic);
    let info = &call.context.info;
    let default = call
        .context
        .acl_resolver
        .enabled()
        .map(|acl_resolver| acl_resolver.default_policy());
    let down = match info.acl.down_policy {
        DownPolicy::Allow => "allow",
        DownPolicy::Deny => "deny",
        DownPolicy::ExtendCache => "extend-cache",
        DownPolicy::AsyncCache => "async-cache",
    };
    for (name, value) in [
        ("ExpandedPolicies", Value::Array(expanded)),
        ("ExpandedRoles", Value::Array(roles)),
        ("NamespaceDefaultPolicyIDs", Value::Null),
        ("NamespaceDefaultRoleIDs", Value::Null),
        ("AgentACLDefaultPolicy", default.into()),
        ("AgentACLDownPolicy", down.into()),
        ("ResolvedByAgent", info.node_name.as_str().into()),
    ] {
        token.insert(name.to_owned(), value);
    }
    Ok(Value::Object(token).to_string().into_bytes())
}

/// The ids in a document's list of policies or roles.
fn linked(document: &Map<String, Value>, links: &str) -> Vec<String> {
    let links = document.get(links).and_then(Value::as_array);
    let ids = links
        .into_iter()
        .flatten()
        .filter_map(|link| link["ID"].as_str());
    ids.map(str::to_owned).collect()
}

/// The policies that the templated policies of a token or role stand for.
fn templated(document: &Map<String, Value>) -> Vec<Value> {
    let synthetic = |given: &Value| {
        let template = given["TemplateName"].as_str()?;
        let variable = given["TemplateVariables"]["name"].as_str();
        let rules = Template::rules_of(template, variable.unwrap_or_default())?;
        let mut policy = templated_policy(template, &rules);
        if let Some(datacenters) = given.get("Datacenters") {
            policy["Datacenters"] = datacenters.clone();
        }
        Some(policy)
    };
    let all = document.get("TemplatedPolicies").and_then(Value::as_array);
    all.into_iter().flatten().filter_map(synthetic).collect()
}

/// The policies that the service and node identities of a token or role stand for.
fn of_identities(document: &Map<String, Value>) -> Vec<Value> {
    let mut policies = Vec::new();
    for (kind, list, name_field) in [
        ("service", "ServiceIdentities", "ServiceName"),
        ("node", "NodeIdentities", "NodeName"),
    ] {
        let template = Template::named(&format!("builtin/{kind}")).expect("it is built in");
        let identities = document.get(list).and_then(Value::as_array);
        for identity in identities.into_iter().flatten() {
            let name = identity[name_field].as_str().unwrap_or_default();
            let Ok(rules) = template.render(Some(name)) else {
                continue;
            };
            let description = format!("synthetic policy for {kind} identity {}", quote(name));
            let mut policy = synthetic_policy(&description, &rules);
            if let Some(datacenters) = identity.get("Datacenters") {
                policy["Datacenters"] = datacenters.clone();
            } else if let Some(datacenter) = identity.get("Datacenter") {
                policy["Datacenters"] = json!([datacenter]);
            }
            policies.push(policy);
        }
    }
    policies
}

async fn ask(
    call: &mut Call<'_>,
    asked: ReadOptions,
    question: AclQuery,
) -> Result<Option<Map<String, Value>>, HttpError> {
    let (_, document) = call.ask(asked, question.into()).await?;
    Ok(serde_json::from_slice(&document).unwrap_or_default())
}
