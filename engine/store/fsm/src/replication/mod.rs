//! Applies the commands that replicate ACL objects and config entries from the primary datacenter.
//!
//! A secondary datacenter stores the [`Source`] that it follows. The source is set by a check-and-set on the
//! replicated tables, so it covers exactly the objects that were inspected, or confirmed by an operator. While
//! it is set, only commands that name it change those objects. It outlasts a restore.

mod object;
mod plan;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use curia_acl::{ANONYMOUS_ACCESSOR, builtin_policy};
use curia_fault::mutant;
use curia_state::{Tables, Txn, records::AclToken};
pub use object::{Id, Kind, Object};
pub use plan::{Loss, losses, plan};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{
    Feature, Outcome, Refusal, acl,
    command::{
        self, Described, Properties, Sender,
        growth::Growth,
        need::{Need, stored},
    },
    records::RecordOp,
    rules,
    system::{LastRestore, ReplicationSource},
};

/// The cluster that a datacenter replicates from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct Source {
    /// Name of the primary datacenter.
    pub datacenter: String,
    /// Its cluster id. A primary that was rebuilt is another source.
    pub cluster: String,
    /// Whether ACL objects are replicated; config entries always are.
    pub acls: bool,
    /// Its [`last_restore`]. After another one the leader stores the source again, without a confirmation.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub restore: String,
}

impl Source {
    /// Whether objects of this kind are replicated.
    pub fn covers(&self, kind: Kind) -> bool {
        Kind::replicated(self.acls).contains(&kind)
    }
}

/// A replication command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Replication {
    /// Sets the source. Returns false if a replicated table has changed after `index`.
    Follow {
        /// The new source.
        source: Source,
        /// The [`tables_index`] at which the datacenter's own objects were inspected.
        index: u64,
    },
    /// Removes the source. The replicated objects become the datacenter's own.
    Unfollow,
    /// Deletes and then writes objects. Returns false if a token was skipped because a local token has its
    /// accessor id or secret.
    Copy {
        /// Where the objects come from. Any but the stored source is refused.
        source: Source,
        /// Objects that the source lacks.
        delete: Vec<Id>,
        /// Objects that are new or changed.
        #[serde(serialize_with = "curia_state::msgpack::list")]
        put: Vec<Object>,
    },
}

impl Replication {
    /// The encoded [`wire::Command`].
    pub fn encode(&self) -> Bytes {
        command::encode_system(command::REPLICATION, self)
    }
}

/// The source that this datacenter follows. One that the last restore here has not kept does not count.
pub fn source(tables: &Tables) -> Option<Source> {
    let stored = tables.system_index(ReplicationSource)?;
    if tables.system_index(LastRestore) > Some(stored) {
        return None;
    }
    tables.system(ReplicationSource)
}

/// The id of the last restore in this datacenter; empty for none.
pub fn last_restore(tables: &Tables) -> String {
    tables.system(LastRestore).unwrap_or_default().to_owned()
}

/// Index of the last change to a table with replicated objects.
pub fn tables_index(tables: &Tables) -> Index {
    tables.max_index(&Kind::ALL.map(Kind::table))
}

impl Described for Replication {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| Some(Feature::Replication),
        sender: |command| match command {
            Self::Follow { .. } => Sender::SERVER,
            Self::Unfollow | Self::Copy { .. } => Sender::Leader("Replication"),
        },
        growth: |command, _| match command {
            Self::Follow { .. } | Self::Unfollow => Growth::Grows,
            // Revocations in the primary datacenter must arrive.
            Self::Copy { put, .. } => Growth::shrinks_if(put.is_empty()),
        },
        need: |command, classifier| match command {
            // They write a few system rows.
            Self::Follow { .. } | Self::Unfollow => Need::Update,
            Self::Copy { put, .. } => classifier.update(put.iter().map(|object| match object {
                Object::Policy(policy) => stored(&classifier.tables.acl_policies, policy),
                Object::Role(role) => stored(&classifier.tables.acl_roles, role),
                Object::Token(token) => stored(&classifier.tables.acl_tokens, token),
                Object::ConfigEntry(entry) => stored(&classifier.tables.config_entries, entry),
            })),
        },
        expansion: |command, estimate| {
            let Self::Copy { put, .. } = command else {
                return;
            };
            for object in put {
                match object {
                    Object::Policy(policy) => estimate.row(policy),
                    Object::Role(role) => estimate.role(role),
                    Object::Token(token) => estimate.token(token),
                    Object::ConfigEntry(entry) => estimate.row(entry),
                }
            }
        },
    };
}

/// Applies a command at `index`. A refused command changes nothing.
pub(crate) fn apply(txn: &mut Txn<'_>, index: Index, command: Replication) -> Outcome {
    // The check-and-set must see the earlier commands of this run, since runs differ between servers.
    txn.settle();
    let before = txn.savepoint();
    let done = match command {
        Replication::Follow { index: seen, .. }
            if tables_index(txn.tables()).0 > seen && !mutant!(FollowUnchecked) =>
        {
            Ok(false)
        }
        Replication::Follow { source, .. } => follow(txn, index, &source),
        Replication::Unfollow => Ok(txn.remove_system(ReplicationSource)),
        Replication::Copy {
            source,
            delete,
            put,
        } => copy(txn, index, &source, &delete, put),
    };
    match done {
        Ok(ok) => {
            rules::note_tokens(txn, index);
            Outcome::Done { ok }
        }
        Err(why) => {
            txn.rollback_to(before);
            Outcome::Refused(why)
        }
    }
}

pub(crate) fn follow(txn: &mut Txn<'_>, index: Index, source: &Source) -> Result<bool, Refusal> {
    txn.try_set_system(ReplicationSource, source, index)?;
    Ok(true)
}

pub(crate) fn copy(
    txn: &mut Txn<'_>,
    index: Index,
    from: &Source,
    delete: &[Id],
    put: Vec<Object>,
) -> Result<bool, Refusal> {
    if source(txn.tables()).as_ref() != Some(from) {
        return Err(format!(
            "this datacenter does not replicate from cluster {} of datacenter {}",
            from.cluster, from.datacenter
        )
        .into());
    }
    for id in delete {
        id.delete(txn, index)?;
    }
    let mut is_complete = true;
    for object in put {
        is_complete &= object.put(txn, index)?;
    }
    Ok(is_complete)
}

/// The refusal of an ordinary command that would change a replicated object, which replication would undo.
#[inline]
pub(crate) fn refusal(txn: &Txn<'_>, op: &RecordOp) -> Option<String> {
    let kind = replicated_kind(txn, op)?;
    let primary = source(txn.tables()).filter(|source| source.covers(kind))?;
    Some(format!(
        "{} objects are replicated from datacenter {}: write them there",
        kind.name(),
        primary.datacenter
    ))
}

/// Every leader may create the built-in objects and delete expired tokens, also without its primary.
#[inline]
fn replicated_kind(txn: &Txn<'_>, op: &RecordOp) -> Option<Kind> {
    let (kind, is_replicated) = match op {
        RecordOp::ConfigEntry(_) => (Kind::ConfigEntry, true),
        RecordOp::AclRoleSet(_) | RecordOp::AclRoleDelete(_) => (Kind::Role, true),
        RecordOp::AclPolicyDelete(_) => (Kind::Policy, true),
        RecordOp::AclPolicySet(set) => {
            let mut policies = set.policies.iter();
            let are_builtin = policies.all(|policy| builtin_policy(&policy.id).is_some());
            (Kind::Policy, !(set.create && are_builtin))
        }
        RecordOp::AclBootstrap(request) => {
            let is_exempt = rules::secondary_may_bootstrap(txn, &request.token);
            (Kind::Token, !is_exempt)
        }
        RecordOp::AclTokenSet(set) => {
            let is_exempt = |token: &AclToken| {
                token.local || set.create && token.accessor_id == ANONYMOUS_ACCESSOR
            };
            (Kind::Token, !set.tokens.iter().all(is_exempt))
        }
        RecordOp::AclTokenDelete(delete) => {
            let mut tokens = delete
                .ids
                .iter()
                .filter_map(|id| acl::token(txn.tables(), id));
            let is_replicated = tokens.any(|token| !token.local && token.expiration_time == 0);
            (Kind::Token, is_replicated)
        }
        _ => return None,
    };
    is_replicated.then_some(kind)
}
