//! Classifies commands by what they do to the size of the state.
//!
//! Only a shard that is short of space asks, so ordinary writes are not decoded for this.

use wire::{KvVerb, TxnVerb};

use super::LogCommand;
use crate::{
    config::ConfigVerb,
    login::LoginCommand,
    migration::MigrationStep,
    queries::QueryVerb,
    records::RecordOp,
    replication::Replication,
    restore::{RestoreStep, piecewise::StagedStep},
    sessions::SessionVerb,
};

/// Longest command that counts as a lock or a session and not as data, bytes.
pub const COORDINATION_COMMAND_BYTES_MAX: usize = 4096;

/// Memory that admission reserves for each byte of a pending command that may add data, beside its
/// [expansion](super::expansion).
pub const MEMORY_PER_PENDING_BYTE: i64 = 8;

/// What a command does to the size of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// It deletes.
    Shrinks,
    /// It adds next to nothing: a renewal, the release of a lock, or a leader task.
    Keeps,
    /// It creates a session or acquires a lock.
    Coordinates,
    /// It may add data.
    Grows,
}

impl LogCommand<'_> {
    /// What this command, whose encoding has `bytes` bytes, does to the size of the state.
    pub fn growth(&self, bytes: usize) -> Growth {
        let shrinks_if = |deletes| match deletes {
            true => Growth::Shrinks,
            false => Growth::Grows,
        };
        match self {
            Self::Kv(kv) => Growth::of_verb(kv.verb).with_length(bytes),
            Self::KvTxn(ops) => shrinks_if(ops.iter().all(|op| match op.verb {
                TxnVerb::Kv(verb) => Growth::of_verb(verb) == Growth::Shrinks,
                _ => true,
            })),
            Self::Record(op) => Growth::of_record(op).with_length(bytes),
            // Ends of sessions must reach a shard that is full, and shard 0 has admitted the creations.
            Self::Outbox(_) => Growth::Keeps,
            Self::ReapEarly(_) => Growth::Shrinks,
            // Blocking queries must see the deletions that make room.
            Self::RaiseIndex(_) => Growth::Keeps,
            Self::Login(LoginCommand::DeleteMethod(_) | LoginCommand::DeleteRule(_)) => {
                Growth::Shrinks
            }
            // It drops the old state. A refusal would waste the pieces, or leave some shards unrestored.
            Self::StagedRestore(StagedStep::Switch { .. }) => Growth::Shrinks,
            // A full cluster must still be able to decide.
            Self::Migration(MigrationStep::Abort(_) | MigrationStep::Switch { .. }) => {
                Growth::Keeps
            }
            // Revocations in the primary datacenter must arrive.
            Self::Replication(Replication::Copy { put, .. }) => shrinks_if(put.is_empty()),
            Self::Login(
                LoginCommand::SetMethod(_)
                | LoginCommand::SetRule { .. }
                | LoginCommand::Login { .. },
            )
            | Self::StagedRestore(StagedStep::Open { .. } | StagedStep::Load { .. })
            | Self::Replication(Replication::Follow { .. } | Replication::Unfollow)
            | Self::Fact(_)
            | Self::Migration(_)
            | Self::RaiseLevel(_)
            | Self::DigestCheck { .. }
            | Self::Ignorable => Growth::Grows,
        }
    }
}

impl Growth {
    /// Classifies an encoded command.
    pub fn of(command: &[u8]) -> Self {
        match &LogCommand::decode(command) {
            Ok(decoded) => decoded.growth(command.len()),
            Err(_) => Self::Grows,
        }
    }

    pub(super) fn with_length(self, bytes: usize) -> Self {
        match self {
            _ if bytes <= COORDINATION_COMMAND_BYTES_MAX => self,
            // A release also writes a value.
            Self::Keeps => Self::Coordinates,
            Self::Coordinates | Self::Grows => Self::Grows,
            Self::Shrinks => Self::Shrinks,
        }
    }

    pub(super) fn of_verb(verb: KvVerb) -> Self {
        match verb {
            KvVerb::Delete | KvVerb::DeleteCas | KvVerb::DeleteTree => Self::Shrinks,
            KvVerb::Unlock => Self::Keeps,
            KvVerb::Lock => Self::Coordinates,
            KvVerb::Set | KvVerb::Cas => Self::Grows,
        }
    }

    pub(super) fn of_session(verb: SessionVerb) -> Self {
        match verb {
            SessionVerb::Create => Self::Coordinates,
            SessionVerb::Renew => Self::Keeps,
            SessionVerb::Destroy => Self::Shrinks,
        }
    }

    fn of_record(op: &RecordOp) -> Self {
        match op {
            RecordOp::Session(request) => Self::of_session(request.op),
            RecordOp::ConfigEntry(request)
                if matches!(request.op, ConfigVerb::Delete | ConfigVerb::DeleteCas) =>
            {
                Self::Shrinks
            }
            RecordOp::PreparedQuery(request) if request.op == QueryVerb::Delete => Self::Shrinks,
            RecordOp::Deregister(_)
            | RecordOp::Tombstone(_)
            | RecordOp::AclTokenDelete(_)
            | RecordOp::AclPolicyDelete(_)
            | RecordOp::AclRoleDelete(_)
            | RecordOp::Restore(RestoreStep::Abort { .. }) => Self::Shrinks,
            RecordOp::LeaseClock(_) | RecordOp::Autopilot(_) => Self::Keeps,
            RecordOp::Register(_)
            | RecordOp::Coordinates(_)
            | RecordOp::ConfigEntry(_)
            | RecordOp::PreparedQuery(_)
            | RecordOp::Txn(_)
            | RecordOp::AclBootstrap(_)
            | RecordOp::AclTokenSet(_)
            | RecordOp::AclPolicySet(_)
            | RecordOp::AclRoleSet(_)
            | RecordOp::Restore(_) => Self::Grows,
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::{Command, KvCommand};

    use super::*;
    use crate::replication::{Object, Source, plan};

    #[test]
    fn a_restore_can_end_without_room_but_not_load() {
        let id = || "r".to_owned();
        let load = StagedStep::Load {
            id: id(),
            number: 1,
            bytes: vec![0],
        };
        let switch = StagedStep::Switch {
            id: id(),
            pieces: 1,
            servers: Vec::new(),
        };
        let abort = RecordOp::Restore(RestoreStep::Abort { id: id() });
        let found = [load.encode(), switch.encode(), abort.encode()].map(|it| Growth::of(&it));
        assert_eq!(found, [Growth::Grows, Growth::Shrinks, Growth::Shrinks]);
    }

    #[test]
    fn replicated_deletions_need_no_room() {
        let source = Source {
            datacenter: "dc1".into(),
            cluster: "c".into(),
            acls: true,
            restore: String::new(),
        };
        let growth = |local: &[Object], primary: &[Object]| {
            Growth::of(&plan(&source, local, primary)[0].encode())
        };
        let objects = [Object::Policy(Default::default())];
        assert_eq!(growth(&objects, &[]), Growth::Shrinks);
        assert_eq!(growth(&[], &objects), Growth::Grows);
    }

    #[test]
    fn a_lock_with_a_large_value_is_data() {
        let growth = |verb, bytes| {
            let command = Command::Kv(KvCommand {
                verb,
                key: b"k",
                value: &vec![0; bytes],
                flags: 0,
                index: 0,
                session: b"s",
            });
            Growth::of(&command.encode())
        };
        let verbs = [KvVerb::Set, KvVerb::Lock, KvVerb::Unlock, KvVerb::Delete];
        use Growth::{Coordinates, Grows, Keeps, Shrinks};
        let small = verbs.map(|verb| growth(verb, 100));
        assert_eq!(small, [Grows, Coordinates, Keeps, Shrinks]);
        let large = verbs.map(|verb| growth(verb, COORDINATION_COMMAND_BYTES_MAX));
        assert_eq!(large, [Grows, Grows, Coordinates, Shrinks]);
    }
}
