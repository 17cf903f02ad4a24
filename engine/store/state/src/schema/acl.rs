//! Declares the tables of tokens, policies, roles, auth methods and binding rules.

use super::{SOME, SOME_MULTI, UNIQUE, UNIQUE_PREFIX};
use crate::{
    index::{Attributes, DeclaredIndex, Field, FunctionalIndex, Key, Write},
    records::{AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, RecordRow},
};

record_table! {
    /// ACL tokens. Consul: `acl-tokens`.
    AclTokens: AclToken = 14 "acl-tokens", by ACL_TOKENS_ACCESSOR, and [
        ACL_TOKENS_ID, ACL_TOKENS_POLICIES, ACL_TOKENS_ROLES, ACL_TOKENS_AUTHMETHOD,
        ACL_TOKENS_LOCALITY, ACL_TOKENS_EXPIRES_GLOBAL, ACL_TOKENS_EXPIRES_LOCAL,
        ACL_TOKENS_SERVICE_NAME, ACL_TOKENS_LOCAL_AUTHMETHOD
    ]
}

/// `acl-tokens.accessor`: the accessor id.
pub const ACL_TOKENS_ACCESSOR: DeclaredIndex<RecordRow<AclToken>> = DeclaredIndex {
    name: "accessor",
    attributes: UNIQUE_PREFIX,
    fields: &[Field::UuidText(|token| &token.accessor_id)],
};

/// `acl-tokens.id`: the secret, case-sensitive.
pub const ACL_TOKENS_ID: DeclaredIndex<RecordRow<AclToken>> = DeclaredIndex {
    name: "id",
    attributes: UNIQUE,
    fields: &[Field::Text(|token| &token.secret_id)],
};

/// `acl-tokens.policies`: the id of each policy.
pub const ACL_TOKENS_POLICIES: DeclaredIndex<RecordRow<AclToken>> = DeclaredIndex {
    name: "policies",
    attributes: SOME_MULTI,
    fields: &[Field::UuidList(|token, each| {
        token.policies.iter().for_each(|link| each(&link.id));
    })],
};

/// `acl-tokens.roles`: the id of each role.
pub const ACL_TOKENS_ROLES: DeclaredIndex<RecordRow<AclToken>> = DeclaredIndex {
    name: "roles",
    attributes: SOME_MULTI,
    fields: &[Field::UuidList(|token, each| {
        token.roles.iter().for_each(|link| each(&link.id));
    })],
};

/// `acl-tokens.authmethod`: the auth method that created the token, if any.
pub const ACL_TOKENS_AUTHMETHOD: DeclaredIndex<RecordRow<AclToken>> = DeclaredIndex {
    name: "authmethod",
    attributes: SOME,
    fields: &[Field::Lower(|token| &token.auth_method)],
};

/// `acl-tokens.local-authmethod`: the same, for local tokens only.
pub const ACL_TOKENS_LOCAL_AUTHMETHOD: DeclaredIndex<RecordRow<AclToken>> = DeclaredIndex {
    name: "local-authmethod",
    attributes: SOME,
    fields: &[Field::Lower(|token| match token.local {
        true => &token.auth_method,
        false => "",
    })],
};

/// `acl-tokens.locality`: whether the token is local to this datacenter.
pub const ACL_TOKENS_LOCALITY: DeclaredIndex<RecordRow<AclToken>> = DeclaredIndex {
    name: "locality",
    attributes: Attributes::NONE,
    fields: &[Field::Condition(|token| token.local)],
};

const BY_TIME: Attributes = Attributes {
    prefix: true,
    ..SOME
};

fn read_time(time: &u64, key: &mut Key) {
    key.unsigned(*time);
}

fn write_time(token: &RecordRow<AclToken>, local: bool, key: &mut Key) -> bool {
    token.expiration_time > 0
        && token.local == local
        && !key.unsigned(token.expiration_time).as_bytes().is_empty()
}

/// `acl-tokens.expires-global`: the expiration time of a global token, if it has one. Any prefix query visits
/// all such tokens, earliest first.
pub const ACL_TOKENS_EXPIRES_GLOBAL: FunctionalIndex<RecordRow<AclToken>, u64> = FunctionalIndex {
    name: "expires-global",
    attributes: BY_TIME,
    read: read_time,
    write: Write::One(|token, key| write_time(token, false, key)),
    prefix: Some(|_, _| ()),
};

/// `acl-tokens.expires-local`: like `expires-global`, for local tokens.
pub const ACL_TOKENS_EXPIRES_LOCAL: FunctionalIndex<RecordRow<AclToken>, u64> = FunctionalIndex {
    name: "expires-local",
    attributes: BY_TIME,
    read: read_time,
    write: Write::One(|token, key| write_time(token, true, key)),
    prefix: Some(|_, _| ()),
};

/// `acl-tokens.service-name`: each service that it has an identity or a templated policy for.
pub const ACL_TOKENS_SERVICE_NAME: DeclaredIndex<RecordRow<AclToken>> = DeclaredIndex {
    name: "service-name",
    attributes: SOME_MULTI,
    fields: &[Field::LowerList(|token, each| {
        for identity in &token.service_identities {
            each(&identity.service_name);
        }
        for policy in &token.templated_policies {
            each(&policy.template_variables.name);
        }
    })],
};

record_table! {
    /// ACL policies. Consul: `acl-policies`.
    AclPolicies: AclPolicy = 15 "acl-policies", by ACL_POLICIES_ID, and [ACL_POLICIES_NAME]
}

/// `acl-policies.id`: the id.
pub const ACL_POLICIES_ID: DeclaredIndex<RecordRow<AclPolicy>> = DeclaredIndex {
    name: "id",
    attributes: UNIQUE_PREFIX,
    fields: &[Field::UuidText(|policy| &policy.id)],
};

/// `acl-policies.name`: the name.
pub const ACL_POLICIES_NAME: DeclaredIndex<RecordRow<AclPolicy>> = DeclaredIndex {
    name: "name",
    attributes: UNIQUE,
    fields: &[Field::Lower(|policy| &policy.name)],
};

record_table! {
    /// ACL roles. Consul: `acl-roles`.
    AclRoles: AclRole = 16 "acl-roles", by ACL_ROLES_ID, and [ACL_ROLES_NAME, ACL_ROLES_POLICIES]
}

/// `acl-roles.id`: the id.
pub const ACL_ROLES_ID: DeclaredIndex<RecordRow<AclRole>> = DeclaredIndex {
    name: "id",
    attributes: UNIQUE_PREFIX,
    fields: &[Field::UuidText(|role| &role.id)],
};

/// `acl-roles.name`: the name.
pub const ACL_ROLES_NAME: DeclaredIndex<RecordRow<AclRole>> = DeclaredIndex {
    name: "name",
    attributes: UNIQUE,
    fields: &[Field::Lower(|role| &role.name)],
};

/// `acl-roles.policies`: the id of each policy.
pub const ACL_ROLES_POLICIES: DeclaredIndex<RecordRow<AclRole>> = DeclaredIndex {
    name: "policies",
    attributes: SOME_MULTI,
    fields: &[Field::UuidList(|role, each| {
        role.policies.iter().for_each(|link| each(&link.id));
    })],
};

record_table! {
    /// ACL auth methods. Consul: `acl-auth-methods`.
    AclAuthMethods: AclAuthMethod = 23 "acl-auth-methods", by ACL_AUTH_METHODS_ID, and []
}

/// `acl-auth-methods.id`: the name.
pub const ACL_AUTH_METHODS_ID: DeclaredIndex<RecordRow<AclAuthMethod>> = DeclaredIndex {
    name: "id",
    attributes: UNIQUE_PREFIX,
    fields: &[Field::Lower(|method| &method.name)],
};

record_table! {
    /// ACL binding rules. Consul: `acl-binding-rules`.
    AclBindingRules: AclBindingRule = 24 "acl-binding-rules", by ACL_BINDING_RULES_ID, and [
        ACL_BINDING_RULES_AUTHMETHOD
    ]
}

/// `acl-binding-rules.id`: the id.
pub const ACL_BINDING_RULES_ID: DeclaredIndex<RecordRow<AclBindingRule>> = DeclaredIndex {
    name: "id",
    attributes: UNIQUE_PREFIX,
    fields: &[Field::UuidText(|rule| &rule.id)],
};

/// `acl-binding-rules.authmethod`: the name of its method.
pub const ACL_BINDING_RULES_AUTHMETHOD: DeclaredIndex<RecordRow<AclBindingRule>> = DeclaredIndex {
    name: "authmethod",
    attributes: Attributes::NONE,
    fields: &[Field::Lower(|rule| &rule.auth_method)],
};
