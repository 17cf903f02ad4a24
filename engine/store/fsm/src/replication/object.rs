//! The objects that are replicated between datacenters, and how a copy is written and deleted.
//!
//! A copy is stored as the primary has it, with this datacenter's indexes. Its links are not checked: the kinds
//! are replicated independently, and a link to a missing policy or role grants nothing.

use curia_acl::{ANONYMOUS_ACCESSOR, builtin_policy};
use curia_state::{
    RecordRow, Txn,
    records::{AclPolicy, AclRole, AclToken, ConfigEntry, Record},
    schema::{AclPolicies, AclRoles, AclTokens, ConfigEntries, InSchema},
    table::TableDef,
    tree::Keyed,
};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{
    Refusal, acl, config,
    config::{ConfigRequest, ConfigVerb},
    rules,
};

/// A kind of replicated object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// ACL policies.
    Policy,
    /// ACL roles.
    Role,
    /// Global ACL tokens.
    Token,
    /// Config entries.
    ConfigEntry,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Policy, Self::Role, Self::Token, Self::ConfigEntry];

    /// The kinds that a datacenter replicates, with ACLs enabled or not.
    pub fn replicated(acls: bool) -> &'static [Self] {
        match acls {
            true => &Self::ALL,
            false => &[Self::ConfigEntry],
        }
    }

    /// Its name in paths and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Role => "role",
            Self::Token => "token",
            Self::ConfigEntry => "config-entry",
        }
    }

    /// The name of its table.
    pub fn table(self) -> &'static str {
        match self {
            Self::Policy => AclPolicies::NAME,
            Self::Role => AclRoles::NAME,
            Self::Token => AclTokens::NAME,
            Self::ConfigEntry => ConfigEntries::NAME,
        }
    }
}

/// Identifies an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Id {
    /// Its kind.
    pub kind: Kind,
    /// In lower case: its id, its accessor id, or `KIND/NAME` for a config entry.
    #[serde(rename = "ID")]
    pub id: String,
}

impl Id {
    /// Deletes the object, unless it is a local token.
    pub(super) fn delete(&self, txn: &mut Txn<'_>, index: Index) -> Result<(), Refusal> {
        let (tables, id) = (txn.tables(), &*self.id);
        match self.kind {
            Kind::Policy => {
                let held = acl::policy(tables, id).cloned();
                remove::<AclPolicies>(txn, index, held);
            }
            Kind::Role => {
                let held = acl::role(tables, id).cloned();
                remove::<AclRoles>(txn, index, held);
            }
            Kind::Token => {
                let held = acl::token(tables, id).filter(|held| !held.local).cloned();
                if let Some(held) = &held {
                    crate::rules::note_deleted_token(txn, index, held);
                }
                remove::<AclTokens>(txn, index, held);
            }
            Kind::ConfigEntry => {
                let (kind, name) = id.split_once('/').unwrap_or_default();
                let entry = ConfigEntry {
                    kind: kind.to_owned(),
                    name: name.to_owned(),
                    ..ConfigEntry::default()
                };
                let op = ConfigVerb::Delete;
                config::apply(txn, index, &ConfigRequest { op, entry })?;
            }
        }
        Ok(())
    }
}

/// A replicated object. Its indexes are 0, so that copies in different datacenters are equal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Object {
    /// An ACL policy.
    Policy(AclPolicy),
    /// An ACL role.
    Role(AclRole),
    /// A global ACL token.
    Token(AclToken),
    /// A config entry.
    ConfigEntry(ConfigEntry),
}

macro_rules! object_from {
    ($($Variant:ident: $Record:ident,)*) => {$(
        impl From<&$Record> for Object {
            fn from(record: &$Record) -> Self {
                Self::$Variant($Record { create_index: 0, modify_index: 0, ..record.clone() })
            }
        }
    )*};
}

object_from! {
    Policy: AclPolicy,
    Role: AclRole,
    Token: AclToken,
    ConfigEntry: ConfigEntry,
}

impl Object {
    /// What identifies it in every datacenter.
    pub fn id(&self) -> Id {
        let (kind, id) = match self {
            Self::Policy(policy) => (Kind::Policy, policy.id.clone()),
            Self::Role(role) => (Kind::Role, role.id.clone()),
            Self::Token(token) => (Kind::Token, token.accessor_id.clone()),
            Self::ConfigEntry(it) => (Kind::ConfigEntry, format!("{}/{}", it.kind, it.name)),
        };
        // As in primary keys: `str::to_lowercase` has a rule for a final sigma.
        let id = id.chars().flat_map(char::to_lowercase).collect();
        Id { kind, id }
    }

    /// Its name; a token's description.
    pub fn name(&self) -> &str {
        match self {
            Self::Policy(policy) => &policy.name,
            Self::Role(role) => &role.name,
            Self::Token(token) => &token.description,
            Self::ConfigEntry(entry) => &entry.name,
        }
    }

    /// Whether it is one that every cluster creates by itself, and nobody has given it a name or permissions.
    pub fn is_builtin(&self) -> bool {
        match self {
            Self::Policy(policy) => {
                builtin_policy(&policy.id).is_some_and(|builtin| builtin.name == policy.name)
            }
            Self::Token(token) => {
                token.accessor_id == ANONYMOUS_ACCESSOR
                    && token.policies.is_empty()
                    && token.roles.is_empty()
                    && token.service_identities.is_empty()
                    && token.node_identities.is_empty()
                    && token.templated_policies.is_empty()
            }
            Self::Role(_) | Self::ConfigEntry(_) => false,
        }
    }

    /// Writes the object. Returns false for a token that would displace a local one.
    ///
    /// Another object with the same name or secret is removed. The primary has deleted or renamed it, and a
    /// renamed one is written again.
    pub(super) fn put(self, txn: &mut Txn<'_>, index: Index) -> Result<bool, Refusal> {
        // A row without a primary key would make every later Raft snapshot unreadable.
        if let Self::Policy(AclPolicy { id, .. })
        | Self::Role(AclRole { id, .. })
        | Self::Token(AclToken {
            accessor_id: id, ..
        }) = &self
            && rules::refuses_replicated_id(txn, id)
        {
            return Err(format!(
                "the primary datacenter has an ACL object whose ID {id:?} is not a UUID; delete it there"
            ).into());
        }
        let tables = txn.tables();
        match self {
            Self::Policy(mut new) => {
                let held = acl::policy(tables, &new.id);
                new.create_index = held.map_or(index.0, |held| held.create_index);
                new.modify_index = index.0;
                let other = acl::policy_by_name(tables, &new.name).filter(|it| it.id != new.id);
                replace::<AclPolicies, _>(txn, index, other, new)
            }
            Self::Role(mut new) => {
                let held = acl::role(tables, &new.id);
                new.create_index = held.map_or(index.0, |held| held.create_index);
                new.modify_index = index.0;
                let other = acl::role_by_name(tables, &new.name).filter(|it| it.id != new.id);
                replace::<AclRoles, _>(txn, index, other, new)
            }
            Self::Token(mut new) => {
                let held = acl::token(tables, &new.accessor_id);
                let other = acl::token_by_secret(tables, &new.secret_id);
                let other = other.filter(|it| it.accessor_id != new.accessor_id);
                if held.into_iter().chain(&other).any(|token| token.local) {
                    return Ok(false);
                }
                new.create_index = held.map_or(index.0, |held| held.create_index);
                new.modify_index = index.0;
                replace::<AclTokens, _>(txn, index, other, new)
            }
            Self::ConfigEntry(entry) => {
                let op = ConfigVerb::Upsert;
                config::apply(txn, index, &ConfigRequest { op, entry })
            }
        }
    }
}

fn remove<D: InSchema>(txn: &mut Txn<'_>, index: Index, row: Option<D::Row>) {
    if let Some(row) = row {
        txn.remove::<D>(row.key());
        txn.touch::<D>(index);
    }
}

fn replace<D: InSchema<Row = RecordRow<T>>, T: Record>(
    txn: &mut Txn<'_>,
    index: Index,
    displaced: Option<RecordRow<T>>,
    new: T,
) -> Result<bool, Refusal> {
    remove::<D>(txn, index, displaced);
    txn.put_record::<D, _>(new)?;
    txn.touch::<D>(index);
    Ok(true)
}
