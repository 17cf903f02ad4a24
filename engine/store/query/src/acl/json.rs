//! Writes tokens, policies and roles as Consul's JSON.
//!
//! Fields are in Consul's order, and links show current names. An empty field is omitted where Consul
//! omits it, and `null` elsewhere. Times are formatted as in Go: RFC 3339 with as many decimals as
//! needed.

use curia_fsm::acl;
use curia_state::{
    Tables,
    records::{
        AclPolicy, AclRole, AclToken, NodeIdentity, PolicyLink, RoleLink, ServiceIdentity,
        TemplatedPolicy,
    },
};
use curia_syntax::times::rfc3339;
use serde::Serialize;

use super::{HIDDEN, View};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LinkShown {
    #[serde(rename = "ID")]
    id: String,
    name: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceShown<'a> {
    service_name: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeShown<'a> {
    node_name: &'a str,
    datacenter: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplatedShown<'a> {
    #[serde(rename = "TemplateID", skip_serializing_if = "str::is_empty")]
    template_id: &'a str,
    template_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    template_variables: Option<VariablesShown<'a>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
}

/// Consul writes the names of variables in lower case.
#[derive(Serialize)]
struct VariablesShown<'a> {
    name: &'a str,
}

fn templated_shown(policies: &[TemplatedPolicy]) -> Vec<TemplatedShown<'_>> {
    let shown = policies.iter().map(|policy| {
        let name = &*policy.template_variables.name;
        TemplatedShown {
            template_id: &policy.template_id,
            template_name: &policy.template_name,
            template_variables: (!name.is_empty()).then_some(VariablesShown { name }),
            datacenters: &policy.datacenters,
        }
    });
    shown.collect()
}

fn policies_shown(tables: &Tables, links: &[PolicyLink]) -> Vec<LinkShown> {
    let shown = |link: &PolicyLink| {
        let policy = acl::policy(tables, &link.id)?;
        Some(LinkShown {
            id: policy.id.clone(),
            name: policy.name.clone(),
        })
    };
    links.iter().filter_map(shown).collect()
}

fn roles_shown(tables: &Tables, links: &[RoleLink]) -> Vec<LinkShown> {
    let shown = |link: &RoleLink| {
        let role = acl::role(tables, &link.id)?;
        Some(LinkShown {
            id: role.id.clone(),
            name: role.name.clone(),
        })
    };
    links.iter().filter_map(shown).collect()
}

fn services_shown(identities: &[ServiceIdentity]) -> Vec<ServiceShown<'_>> {
    let shown = identities.iter().map(|identity| ServiceShown {
        service_name: &identity.service_name,
        datacenters: &identity.datacenters,
    });
    shown.collect()
}

fn nodes_shown(identities: &[NodeIdentity]) -> Vec<NodeShown<'_>> {
    let shown = identities.iter().map(|identity| NodeShown {
        node_name: &identity.node_name,
        datacenter: &identity.datacenter,
    });
    shown.collect()
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TokenShown<'a> {
    #[serde(rename = "AccessorID")]
    accessor_id: &'a str,
    #[serde(rename = "SecretID")]
    secret_id: &'a str,
    description: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<LinkShown>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<LinkShown>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_identities: Vec<ServiceShown<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node_identities: Vec<NodeShown<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<TemplatedShown<'a>>,
    local: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    auth_method: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_time: Option<String>,
    create_time: String,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl<'a> TokenShown<'a> {
    pub(super) fn new(tables: &Tables, token: &'a AclToken, view: &View) -> Self {
        let expires = token.expiration_time;
        Self {
            accessor_id: &token.accessor_id,
            secret_id: match view.hide_secrets {
                true => HIDDEN,
                false => &token.secret_id,
            },
            description: &token.description,
            policies: policies_shown(tables, &token.policies),
            roles: roles_shown(tables, &token.roles),
            service_identities: services_shown(&token.service_identities),
            node_identities: nodes_shown(&token.node_identities),
            templated_policies: templated_shown(&token.templated_policies),
            local: token.local,
            auth_method: &token.auth_method,
            expiration_time: (expires > 0).then(|| rfc3339(expires)),
            create_time: rfc3339(token.create_time),
            hash: base64(&token.hash),
            create_index: token.create_index,
            modify_index: token.modify_index,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PolicyShown<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    description: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    rules: Option<&'a str>,
    /// Not there in a whole policy of all, `null` in a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    datacenters: Option<Option<&'a [String]>>,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl<'a> PolicyShown<'a> {
    pub(super) fn new(policy: &'a AclPolicy, whole: bool) -> Self {
        let some = (!policy.datacenters.is_empty()).then_some(&policy.datacenters[..]);
        Self {
            id: &policy.id,
            name: &policy.name,
            description: &policy.description,
            rules: whole.then_some(&policy.rules),
            datacenters: match whole {
                true => some.map(Some),
                false => Some(some),
            },
            hash: base64(&policy.hash),
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RoleShown<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    description: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<LinkShown>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_identities: Vec<ServiceShown<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node_identities: Vec<NodeShown<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<TemplatedShown<'a>>,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl<'a> RoleShown<'a> {
    pub(super) fn new(tables: &Tables, role: &'a AclRole) -> Self {
        Self {
            id: &role.id,
            name: &role.name,
            description: &role.description,
            policies: policies_shown(tables, &role.policies),
            service_identities: services_shown(&role.service_identities),
            node_identities: nodes_shown(&role.node_identities),
            templated_policies: templated_shown(&role.templated_policies),
            hash: base64(&role.hash),
            create_index: role.create_index,
            modify_index: role.modify_index,
        }
    }
}

fn base64(bytes: &[u8]) -> String {
    use base64::Engine;
    base64::engine::general_purpose::STANDARD.encode(bytes)
}
