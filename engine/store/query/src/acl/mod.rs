//! Queries for Consul's ACL endpoints, and the internal queries that authorization needs.
//!
//! The public queries return tokens, policies and roles as Consul shows them. A missing object is
//! `null`, which the endpoint turns into its 404. Secrets are hidden from callers without ACL write
//! permission.
//!
//! [`AclQuery::Resolve`] collects everything that determines a token's permissions at one point in
//! time: its own policies, those of its roles, its identities and its
//! templated policies. [`AclQuery::Duties`] serves the
//! leader task: it reports missing built-in objects and expired tokens.

pub(crate) mod json;
#[cfg(test)]
mod tests;

use curia_acl::{ANONYMOUS_ACCESSOR, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, Template};
use curia_fsm::{access, acl, acl::has_ended, queries};
use curia_state::{
    Tables,
    index::{Arg, DeclaredIndex},
    records::{
        AclPolicy, AclRole, AclToken, NodeIdentity, PolicyLink, PreparedQuery, ServiceIdentity,
        TemplatedPolicy,
    },
    schema::{
        ACL_ROLES_POLICIES, ACL_TOKENS_AUTHMETHOD, ACL_TOKENS_POLICIES, ACL_TOKENS_ROLES,
        ACL_TOKENS_SERVICE_NAME, AclPolicies, AclRoles, AclTokens, CHECKS_ID, InSchema,
        SERVICES_ID,
    },
    table::TableDef,
};
use json::{PolicyShown, RoleShown, TokenShown};
use serde::{Deserialize, Serialize};
use wire::{Index, Uuid};

use crate::{
    Subject, append, json,
    list::{Made, Rows},
};

/// What stands for a secret that is not shown.
pub const HIDDEN: &str = "<hidden>";

/// Ended tokens that one look of the leader finds at most; the next look finds the next.
pub const ENDED_TOKENS_MAX: usize = 64;

/// A query on tokens, policies or roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclQuery {
    /// A token by its public name.
    Token {
        /// The accessor id.
        accessor: String,
        /// How it is shown.
        view: View,
    },
    /// A token by its secret: a caller that knows the secret may read the token.
    TokenSelf {
        /// The secret.
        secret: String,
        /// How it is shown.
        view: View,
    },
    /// All tokens, or those with this policy (by id), role (by id), auth method and service.
    Tokens {
        /// Empty for any.
        policy: String,
        /// Empty for any.
        role: String,
        /// Empty for any.
        auth_method: String,
        /// Empty for any.
        service: String,
        /// How they are shown.
        view: View,
    },
    /// A policy by its id.
    Policy {
        /// The id.
        id: String,
    },
    /// A policy by its name.
    PolicyByName {
        /// The name.
        name: String,
    },
    /// All policies, without their rules.
    Policies,
    /// A role by its id.
    Role {
        /// The id.
        id: String,
    },
    /// A role by its name.
    RoleByName {
        /// The name.
        name: String,
    },
    /// All roles, or those with this policy (by id).
    Roles {
        /// Empty for any.
        policy: String,
    },
    /// The data that determines a token's permissions; a [`Resolved`] or `null`.
    Resolve {
        /// The secret.
        secret: String,
        /// This server's datacenter: policies of others do not count.
        datacenter: String,
    },
    /// What a leader has to do; a [`Duties`].
    Duties {
        /// The time, ns since 1970.
        now_ns: u64,
        /// A secret that is to have all rights; empty for none.
        initial_management: String,
    },
    /// The name of a service on a node, or of the service that a check is of; a text, or `null` for
    /// what is not there. Empty for a check of the node.
    ServiceOf {
        /// The node.
        node: String,
        /// The service's id; looked at if it is not empty.
        service_id: String,
        /// The check's id; looked at otherwise.
        check_id: String,
    },
    /// The node of a session; a text, or `null` where there is none of this id.
    SessionNode {
        /// The id.
        id: String,
    },
    /// The name by which a prepared query is authorized. `null` for an unknown id, and for a query without a name that
    /// is no template.
    QueryName {
        /// The id.
        id: String,
    },
}

/// How tokens are shown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The time, ns since 1970: tokens that have ended are not there.
    pub now_ns: u64,
    /// Secrets are hidden.
    pub hide_secrets: bool,
}

/// The data that determines a token's permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolved {
    /// Public name.
    pub accessor: String,
    /// What its bearer shows.
    pub secret: String,
    /// When it ends, ns since 1970; 0 for never.
    pub expiration_time: u64,
    /// Texts of the policies that count here.
    pub rules: Vec<String>,
    /// Services that it has the identity of.
    pub services: Vec<String>,
    /// Nodes that it has the identity of.
    pub nodes: Vec<String>,
}

/// What a leader has to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Duties {
    /// Ids of built-in policies that are missing.
    pub policies: Vec<String>,
    /// The anonymous token is missing.
    pub anonymous: bool,
    /// The initial management token is missing, and was not deleted.
    pub management: bool,
    /// The reset index of the ACL bootstrap; 0 if there has been no token but the anonymous one.
    pub bootstrapped_index: u64,
    /// Accessor ids of tokens that have ended.
    pub ended: Vec<String>,
}

impl From<AclQuery> for crate::RecordQuery {
    fn from(query: AclQuery) -> Self {
        Self::Acl(query)
    }
}

impl AclQuery {
    pub(crate) fn subject(&self) -> Subject {
        match self {
            Self::Token { accessor, .. } => of_token(accessor),
            Self::TokenSelf { .. } | Self::Tokens { .. } | Self::Duties { .. } => {
                Subject::table(AclTokens::ID)
            }
            Self::Policy { id } => Subject::named(AclPolicies::ID, id),
            Self::PolicyByName { .. } | Self::Policies => Subject::table(AclPolicies::ID),
            Self::Role { id } => Subject::named(AclRoles::ID, id),
            Self::RoleByName { .. } | Self::Roles { .. } => Subject::table(AclRoles::ID),
            // These queries never block.
            Self::Resolve { .. }
            | Self::ServiceOf { .. }
            | Self::SessionNode { .. }
            | Self::QueryName { .. } => Subject::table(AclTokens::ID),
        }
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        match self {
            Self::Token { .. } | Self::TokenSelf { .. } | Self::Tokens { .. } => {
                tables.max_index(&[AclTokens::NAME])
            }
            Self::Policy { .. } | Self::PolicyByName { .. } | Self::Policies => {
                tables.max_index(&[AclPolicies::NAME])
            }
            Self::Role { .. } | Self::RoleByName { .. } | Self::Roles { .. } => {
                tables.max_index(&[AclRoles::NAME])
            }
            Self::Resolve { .. }
            | Self::Duties { .. }
            | Self::ServiceOf { .. }
            | Self::SessionNode { .. }
            | Self::QueryName { .. } => acl::decisions_index(tables),
        }
    }

    pub(crate) fn made(self, tables: &Tables) -> Made {
        let token = |token: Option<&AclToken>, view: &View| {
            let token = token.filter(|token| !has_ended(token, view.now_ns));
            json(&token.map(|token| TokenShown::new(tables, token, view)))
        };
        let policy = |policy: Option<&AclPolicy>| json(&policy.map(|p| PolicyShown::new(p, true)));
        let role = |role: Option<&AclRole>| json(&role.map(|role| RoleShown::new(tables, role)));
        Made::Whole(match self {
            Self::Token { accessor, view } => {
                token(acl::token(tables, &accessor).map(|row| &**row), &view)
            }
            Self::TokenSelf { secret, view } => {
                token(acl::token_by_secret(tables, &secret).as_deref(), &view)
            }
            Self::Tokens {
                policy,
                role,
                auth_method,
                service,
                view,
            } => {
                let rows = match &*auth_method {
                    "" => tokens_with(tables, &policy, &role, &service),
                    name => {
                        Rows::<AclTokens>::under(tables, &ACL_TOKENS_AUTHMETHOD, &[Arg::Text(name)])
                    }
                };
                let is_wanted = move |token: &AclToken| {
                    let mut roles = token.roles.iter();
                    (policy.is_empty() || has_policy(&token.policies, &policy))
                        && (role.is_empty()
                            || roles.any(|link| link.id.eq_ignore_ascii_case(&role)))
                        && (auth_method.is_empty()
                            || token.auth_method.eq_ignore_ascii_case(&auth_method))
                        && (service.is_empty() || has_service(token, &service))
                };
                return Made::of(rows, move |tables, token, out| {
                    if is_wanted(token) && !has_ended(token, view.now_ns) {
                        append(&TokenShown::new(tables, token, &view), out);
                    }
                });
            }
            Self::Policy { id } => policy(acl::policy(tables, &id).map(|row| &**row)),
            Self::PolicyByName { name } => policy(acl::policy_by_name(tables, &name).as_deref()),
            Self::Policies => {
                let rows = Rows::<AclPolicies>::all(tables);
                return Made::of(rows, |_, policy, out| {
                    append(&PolicyShown::new(policy, false), out);
                });
            }
            Self::Role { id } => role(acl::role(tables, &id).map(|row| &**row)),
            Self::RoleByName { name } => role(acl::role_by_name(tables, &name).as_deref()),
            Self::Roles { policy } => {
                let rows = match Uuid::parse(&policy) {
                    Some(id) => linked::<AclRoles>(tables, &ACL_ROLES_POLICIES, id),
                    None => Rows::all(tables),
                };
                return Made::of(rows, move |tables, role, out| {
                    if policy.is_empty() || has_policy(&role.policies, &policy) {
                        append(&RoleShown::new(tables, role), out);
                    }
                });
            }
            Self::Resolve { secret, datacenter } => json(&resolve(tables, &secret, &datacenter)),
            Self::Duties {
                now_ns,
                initial_management,
            } => json(&duties(tables, now_ns, &initial_management)),
            Self::ServiceOf {
                node,
                service_id,
                check_id,
            } => json(&service_of(tables, &node, &service_id, &check_id)),
            Self::SessionNode { id } => {
                let found = curia_fsm::sessions::get(tables, &id);
                json(&found.map(|session| &session.node))
            }
            Self::QueryName { id } => {
                let named = |query: &&curia_state::RecordRow<PreparedQuery>| {
                    !query.name.is_empty() || query.is_template()
                };
                let found = queries::by_id(tables, &id).filter(named);
                json(&found.map(|query| &query.name))
            }
        })
    }
}

fn has_policy(links: &[PolicyLink], id: &str) -> bool {
    links.iter().any(|link| link.id.eq_ignore_ascii_case(id))
}

fn has_service(token: &AclToken, service: &str) -> bool {
    let is_for_it = |policy: &TemplatedPolicy| {
        policy.template_name == "builtin/service" && policy.template_variables.name == service
    };
    token
        .service_identities
        .iter()
        .any(|known| known.service_name == service)
        || token.templated_policies.iter().any(is_for_it)
}

/// The rows that `index` lists as linked to this policy or role.
fn linked<D: InSchema>(tables: &Tables, index: &DeclaredIndex<D::Row>, id: Uuid) -> Rows<D> {
    Rows::<D>::under(tables, index, &[Arg::Uuid(&id.0)])
}

/// The tokens among which those with a policy, a role and a service are; each may be empty for any.
fn tokens_with(tables: &Tables, policy: &str, role: &str, service: &str) -> Rows<AclTokens> {
    if let Some(id) = Uuid::parse(policy) {
        return linked::<AclTokens>(tables, &ACL_TOKENS_POLICIES, id);
    }
    if let Some(id) = Uuid::parse(role) {
        return linked::<AclTokens>(tables, &ACL_TOKENS_ROLES, id);
    }
    match service {
        "" => Rows::all(tables),
        name => Rows::<AclTokens>::under(tables, &ACL_TOKENS_SERVICE_NAME, &[Arg::Text(name)]),
    }
}

fn resolve(tables: &Tables, secret: &str, datacenter: &str) -> Option<Resolved> {
    let token = acl::token_by_secret(tables, secret)?;
    let mut resolved = Resolved {
        accessor: token.accessor_id.clone(),
        secret: token.secret_id.clone(),
        expiration_time: token.expiration_time,
        ..Resolved::default()
    };
    let mut policies: Vec<String> = Vec::new();
    let mut grant = |links: &[PolicyLink],
                     services: &[ServiceIdentity],
                     nodes: &[NodeIdentity],
                     templated: &[TemplatedPolicy]| {
        policies.extend(links.iter().map(|link| link.id.clone()));
        let here = |places: &[String]| places.is_empty() || places.iter().any(|p| p == datacenter);
        let templated = templated.iter().filter(|policy| here(&policy.datacenters));
        resolved.rules.extend(templated.filter_map(|policy| {
            Template::rules_of(&policy.template_name, &policy.template_variables.name)
        }));
        let services = services.iter().filter(|known| here(&known.datacenters));
        let services = services.map(|known| known.service_name.clone());
        resolved.services.extend(services);
        let nodes = nodes.iter().filter(|known| known.datacenter == datacenter);
        resolved
            .nodes
            .extend(nodes.map(|known| known.node_name.clone()));
    };
    grant(
        &token.policies,
        &token.service_identities,
        &token.node_identities,
        &token.templated_policies,
    );
    for link in &token.roles {
        if let Some(role) = acl::role(tables, &link.id) {
            grant(
                &role.policies,
                &role.service_identities,
                &role.node_identities,
                &role.templated_policies,
            );
        }
    }
    policies.sort();
    policies.dedup();
    let here = |policy: &&curia_state::RecordRow<AclPolicy>| {
        let places = &policy.datacenters;
        places.is_empty() || places.iter().any(|place| place == datacenter)
    };
    let found = policies.iter().filter_map(|id| acl::policy(tables, id));
    resolved
        .rules
        .extend(found.filter(here).map(|policy| policy.rules.clone()));
    Some(resolved)
}

fn duties(tables: &Tables, now_ns: u64, initial_management: &str) -> Duties {
    let missing = [GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY]
        .iter()
        .filter(|policy| acl::policy(tables, policy.id).is_none())
        .map(|policy| policy.id.to_owned())
        .collect();
    Duties {
        policies: missing,
        anonymous: acl::token(tables, ANONYMOUS_ACCESSOR).is_none(),
        management: !initial_management.is_empty()
            && acl::token_by_secret(tables, initial_management).is_none()
            && !acl::initial::was_deleted(tables, initial_management),
        // Below `Feature::BootstrapRecord`, tokens that were replicated or restored have left no index.
        bootstrapped_index: match acl::bootstrapped_index(tables).0 {
            0 => access::has_issued_token(tables).into(),
            index => index,
        },
        ended: acl::ended_tokens(tables, now_ns, ENDED_TOKENS_MAX),
    }
}

fn service_of(tables: &Tables, node: &str, service_id: &str, check_id: &str) -> Option<String> {
    if !service_id.is_empty() {
        let query: &[Arg<'_>] = &[Arg::Text(node), Arg::Text(service_id)];
        let found = tables.services.first(&SERVICES_ID, query);
        let found = found.expect("the query fits its index")?;
        return Some(found.service.clone());
    }
    let query: &[Arg<'_>] = &[Arg::Text(node), Arg::Text(check_id)];
    let found = tables.checks.first(&CHECKS_ID, query);
    let found = found.expect("the query fits its index")?;
    Some(found.service_name.clone())
}

/// The subjects of a token that was added, removed or changed.
pub(crate) fn touched_token(token: &AclToken, each: &mut dyn FnMut(Subject)) {
    each(Subject::table(AclTokens::ID));
    each(of_token(&token.accessor_id));
}

/// The subjects of a policy that was added, removed or changed.
pub(crate) fn touched_policy(policy: &AclPolicy, each: &mut dyn FnMut(Subject)) {
    each(Subject::table(AclPolicies::ID));
    each(Subject::named(AclPolicies::ID, &policy.id));
}

/// The subjects of a role that was added, removed or changed.
pub(crate) fn touched_role(role: &AclRole, each: &mut dyn FnMut(Subject)) {
    each(Subject::table(AclRoles::ID));
    each(Subject::named(AclRoles::ID, &role.id));
}

fn of_token(accessor: &str) -> Subject {
    Subject::named(AclTokens::ID, accessor)
}
