//! Applies commands on tokens, policies and roles.
//!
//! They behave as Consul's, with one difference. Consul checks the state (that a name is free, that a
//! policy exists) before it writes to the log, so two concurrent writers may both pass. Here the check
//! runs when the command is applied, identically on every server. Whatever depends on the clock or on
//! randomness (ids, secrets, times), and whether a policy's rules parse, is decided before the command
//! is proposed.
//!
//! Links store only ids. A name in a request is resolved here, and a token is read with the current
//! names. As in Consul, a deleted policy stays in the links of tokens, where it grants nothing and is
//! not shown.

mod hash;
pub mod initial;
mod links;
pub mod mode;
mod policies;
mod roles;
#[cfg(test)]
mod tests;
mod tokens;

use curia_state::{
    RecordRow, Tables,
    index::{Arg, Key},
    records::{AclPolicy, AclRole, AclToken},
    schema::{ACL_POLICIES_NAME, ACL_ROLES_NAME, ACL_TOKENS_ID, AclPolicies, AclRoles, AclTokens},
    table::TableDef,
};
pub(crate) use policies::{delete as delete_policies, set as set_policies};
pub(crate) use roles::{delete as delete_roles, finish_role, set as set_roles};
use serde::{Deserialize, Serialize};
pub(crate) use tokens::{
    bootstrap, create_token, delete as delete_tokens, finish_token, set as set_tokens,
};
pub use tokens::{ended as ended_tokens, has_ended};
use wire::{Index, Uuid};

use crate::Refusal;

/// Row of the index table that holds the index of the last ACL bootstrap.
pub(crate) const BOOTSTRAPPED: &str = "acl-token-bootstrap";

macro_rules! request {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "PascalCase", deny_unknown_fields)]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }
    };
}

request! {
    /// Creates the first management token. Consul: `structs.ACLTokenBootstrapRequest`.
    Bootstrap {
        /// The token.
        token: AclToken,
        /// Index of the previous bootstrap, required to bootstrap again; otherwise 0.
        reset_index: u64,
    }
}

request! {
    /// Creates or updates tokens atomically. Consul: `structs.ACLTokenBatchSetRequest`.
    TokenSet {
        /// The tokens. In an update, an empty secret or a zero expiration time keeps the stored value.
        #[serde(serialize_with = "curia_state::msgpack::list")]
        tokens: Vec<AclToken>,
        /// Whether to create the tokens. If false, each must exist.
        create: bool,
        /// Check-and-set: if any token's modify index differs, writes nothing and returns false.
        cas: bool,
        /// Current time, ns since 1970. A token that has expired by then cannot be updated.
        now_ns: u64,
    }
}

request! {
    /// Deletes tokens. Consul: `structs.ACLTokenBatchDeleteRequest`.
    TokenDelete {
        /// Accessor ids. The command returns true if any of the tokens existed.
        ids: Vec<String>,
    }
}

request! {
    /// Creates or updates policies atomically. Consul: `structs.ACLPolicyBatchSetRequest`.
    PolicySet {
        /// The policies.
        #[serde(serialize_with = "curia_state::msgpack::list")]
        policies: Vec<AclPolicy>,
        /// Whether to create the policies. If false, each must exist.
        create: bool,
    }
}

request! {
    /// Deletes policies. Consul: `structs.ACLPolicyBatchDeleteRequest`.
    PolicyDelete {
        /// Policy ids. The command returns true if any of the policies existed.
        ids: Vec<String>,
    }
}

request! {
    /// Creates or updates roles atomically. Consul: `structs.ACLRoleBatchSetRequest`.
    RoleSet {
        /// The roles.
        #[serde(serialize_with = "curia_state::msgpack::list")]
        roles: Vec<AclRole>,
        /// Whether to create the roles. If false, each must exist.
        create: bool,
    }
}

request! {
    /// Deletes roles. Consul: `structs.ACLRoleBatchDeleteRequest`.
    RoleDelete {
        /// Role ids. The command returns true if any of the roles existed.
        ids: Vec<String>,
    }
}

type Done = Result<bool, Refusal>;

/// Index of the last change to tokens, policies or roles, on which ACL decisions depend.
pub fn decisions_index(tables: &Tables) -> Index {
    tables.max_index(&[AclTokens::NAME, AclPolicies::NAME, AclRoles::NAME])
}

/// Index of the last ACL bootstrap; 0 if there was none.
pub fn bootstrapped_index(tables: &Tables) -> Index {
    tables.max_index(&[BOOTSTRAPPED])
}

/// A token by its accessor id.
pub fn token<'t>(tables: &'t Tables, accessor: &str) -> Option<&'t RecordRow<AclToken>> {
    tables.acl_tokens.get(id_key(accessor)?.as_bytes())
}

/// A token by its secret id.
pub fn token_by_secret(tables: &Tables, secret: &str) -> Option<RecordRow<AclToken>> {
    let query: &[Arg<'_>] = &[Arg::Text(secret)];
    let found = tables.acl_tokens.first(&ACL_TOKENS_ID, query);
    found.expect("the query fits its index")
}

/// A policy by its id.
pub fn policy<'t>(tables: &'t Tables, id: &str) -> Option<&'t RecordRow<AclPolicy>> {
    tables.acl_policies.get(id_key(id)?.as_bytes())
}

/// A policy by its name, case-insensitive.
pub fn policy_by_name(tables: &Tables, name: &str) -> Option<RecordRow<AclPolicy>> {
    let query: &[Arg<'_>] = &[Arg::Text(name)];
    let found = tables.acl_policies.first(&ACL_POLICIES_NAME, query);
    found.expect("the query fits its index")
}

/// A role by its id.
pub fn role<'t>(tables: &'t Tables, id: &str) -> Option<&'t RecordRow<AclRole>> {
    tables.acl_roles.get(id_key(id)?.as_bytes())
}

/// A role by its name, case-insensitive.
pub fn role_by_name(tables: &Tables, name: &str) -> Option<RecordRow<AclRole>> {
    let query: &[Arg<'_>] = &[Arg::Text(name)];
    let found = tables.acl_roles.first(&ACL_ROLES_NAME, query);
    found.expect("the query fits its index")
}

pub(crate) fn id_key(text: &str) -> Option<Key> {
    let mut key = Key::default();
    key.uuid(Uuid::parse(text)?);
    Some(key)
}
