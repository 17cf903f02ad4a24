//! ACL records: tokens, policies, roles, auth methods and binding rules.
//!
//! Token times are wall-clock times that the creator sets and clients read: ns since 1970, 0 for none.
//! Expiry is decided before a command enters the log, never while it is applied.

use serde::{Deserialize, Serialize};
use wire::Index;

use super::{JsonText, Record};
use crate::{index::Key, memory::list_bytes, schema::uuid_key};

macro_rules! acl_struct {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }
    };
}

acl_struct! {
    /// A link from a token or role to a policy. Only the id is stored; the name is filled in on reads.
    PolicyLink {
        /// UUID as text.
        #[serde(rename = "ID")]
        id: String,
        /// The policy's name.
        name: String,
    }
}

acl_struct! {
    /// A link from a token to a role. Only the id is stored; the name is filled in on reads.
    RoleLink {
        /// UUID as text.
        #[serde(rename = "ID")]
        id: String,
        /// The role's name.
        name: String,
    }
}

acl_struct! {
    /// Grants the permissions of a named service. Consul: `structs.ACLServiceIdentity`.
    ServiceIdentity {
        /// The service.
        service_name: String,
        /// Datacenters in which the identity is valid; all if empty.
        datacenters: Vec<String>,
    }
}

acl_struct! {
    /// Grants the permissions of a named node. Consul: `structs.ACLNodeIdentity`.
    NodeIdentity {
        /// The node.
        node_name: String,
        /// Datacenter in which the identity is valid.
        datacenter: String,
    }
}

acl_struct! {
    /// Values for a template's variables. Consul: `structs.ACLTemplatedPolicyVariables`.
    TemplateVariables {
        /// Value of the template's `name` variable.
        name: String,
    }
}

acl_struct! {
    /// Grants the permissions of a built-in template. Consul: `structs.ACLTemplatedPolicy`.
    TemplatedPolicy {
        /// UUID of the template, as text.
        #[serde(rename = "TemplateID")]
        template_id: String,
        /// `builtin/service`, `builtin/node`, ….
        template_name: String,
        /// Values of the template's variables.
        template_variables: TemplateVariables,
        /// Datacenters in which the policy is valid; all if empty.
        datacenters: Vec<String>,
    }
}

acl_struct! {
    /// A token. Consul: `structs.ACLToken`.
    AclToken {
        /// UUID as text: the token's public identifier.
        #[serde(rename = "AccessorID")]
        accessor_id: String,
        /// The secret that clients present; case-sensitive.
        #[serde(rename = "SecretID")]
        secret_id: String,
        /// Human-readable description.
        description: String,
        /// Policies.
        policies: Vec<PolicyLink>,
        /// Roles.
        roles: Vec<RoleLink>,
        /// Service identities.
        service_identities: Vec<ServiceIdentity>,
        /// Node identities.
        node_identities: Vec<NodeIdentity>,
        /// Templated policies.
        templated_policies: Vec<TemplatedPolicy>,
        /// Whether the token is valid only in this datacenter.
        local: bool,
        /// The auth method that created the token; empty for none.
        auth_method: String,
        /// Expiration time, ns since 1970; 0 for never.
        expiration_time: u64,
        /// Creation time, ns since 1970.
        create_time: u64,
        /// Digest of what clients can change.
        #[serde(with = "serde_bytes")]
        hash: Vec<u8>,
        /// Index of the command that created the record.
        create_index: u64,
        /// Index of the last command that changed the record.
        modify_index: u64,
    }
}

/// The memory of the links that list datacenters, beside their text.
fn scoped_bytes(services: &[ServiceIdentity], templates: &[TemplatedPolicy]) -> usize {
    let lists = services.iter().map(|it| &it.datacenters[..]);
    let lists = lists.chain(templates.iter().map(|it| &it.datacenters[..]));
    list_bytes(services) + list_bytes(templates) + lists.map(list_bytes).sum::<usize>()
}

impl Record for AclToken {
    fn primary_key(&self, key: &mut Key) {
        uuid_key(&self.accessor_id, key);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
    fn collections_bytes(&self) -> usize {
        list_bytes(&self.policies)
            + list_bytes(&self.roles)
            + list_bytes(&self.node_identities)
            + scoped_bytes(&self.service_identities, &self.templated_policies)
    }
}

acl_struct! {
    /// A policy. Consul: `structs.ACLPolicy`.
    AclPolicy {
        /// UUID as text.
        #[serde(rename = "ID")]
        id: String,
        /// Unique name, case-insensitive.
        name: String,
        /// Human-readable description.
        description: String,
        /// The rules, as they were written.
        rules: String,
        /// Datacenters in which the policy is valid; all if empty.
        datacenters: Vec<String>,
        /// Digest of what clients can change.
        #[serde(with = "serde_bytes")]
        hash: Vec<u8>,
        /// Index of the command that created the record.
        create_index: u64,
        /// Index of the last command that changed the record.
        modify_index: u64,
    }
}

impl Record for AclPolicy {
    fn primary_key(&self, key: &mut Key) {
        uuid_key(&self.id, key);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
    fn collections_bytes(&self) -> usize {
        list_bytes(&self.datacenters)
    }
}

acl_struct! {
    /// A role. Consul: `structs.ACLRole`.
    AclRole {
        /// UUID as text.
        #[serde(rename = "ID")]
        id: String,
        /// Unique name, case-insensitive.
        name: String,
        /// Human-readable description.
        description: String,
        /// Policies.
        policies: Vec<PolicyLink>,
        /// Service identities.
        service_identities: Vec<ServiceIdentity>,
        /// Node identities.
        node_identities: Vec<NodeIdentity>,
        /// Templated policies.
        templated_policies: Vec<TemplatedPolicy>,
        /// Digest of what clients can change.
        #[serde(with = "serde_bytes")]
        hash: Vec<u8>,
        /// Index of the command that created the record.
        create_index: u64,
        /// Index of the last command that changed the record.
        modify_index: u64,
    }
}

impl Record for AclRole {
    fn primary_key(&self, key: &mut Key) {
        uuid_key(&self.id, key);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
    fn collections_bytes(&self) -> usize {
        list_bytes(&self.policies)
            + list_bytes(&self.node_identities)
            + scoped_bytes(&self.service_identities, &self.templated_policies)
    }
}

acl_struct! {
    /// An auth method. Consul: `structs.ACLAuthMethod`.
    AclAuthMethod {
        /// Unique name, case-insensitive.
        name: String,
        /// `jwt`. A restore also stores Consul's other types, which allow no login.
        #[serde(rename = "Type")]
        method_type: String,
        /// Name for user interfaces.
        display_name: String,
        /// Human-readable description.
        description: String,
        /// Lifetime of its tokens, ns; 0 for unlimited.
        #[serde(rename = "MaxTokenTTL")]
        max_token_ttl: i64,
        /// `global`, or `local` or empty.
        token_locality: String,
        /// The configuration of its type.
        config: JsonText,
        /// Index of the command that created the record.
        create_index: u64,
        /// Index of the last command that changed the record.
        modify_index: u64,
    }
}

impl Record for AclAuthMethod {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.name);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
}

acl_struct! {
    /// A rule that gives permissions to the logins that it selects. Consul: `structs.ACLBindingRule`.
    AclBindingRule {
        /// UUID as text.
        #[serde(rename = "ID")]
        id: String,
        /// Human-readable description.
        description: String,
        /// Name of its auth method.
        auth_method: String,
        /// A filter expression on the mapped claims; empty for every login.
        selector: String,
        /// `service`, `node`, `role`, `policy` or `templated-policy`.
        bind_type: String,
        /// Name of what is bound, with `${value.NAME}` for mapped claims.
        bind_name: String,
        /// Variables of a templated policy, likewise.
        bind_vars: TemplateVariables,
        /// Index of the command that created the record.
        create_index: u64,
        /// Index of the last command that changed the record.
        modify_index: u64,
    }
}

impl Record for AclBindingRule {
    fn primary_key(&self, key: &mut Key) {
        uuid_key(&self.id, key);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
}
