//! Who may send each command.

use super::LogCommand;
use crate::{records::RecordOp, replication::Replication};

/// Who may send a command to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// Any client whose token permits it.
    Client,
    /// Only a server. Holds the reason that a client is given.
    Server(&'static str),
    /// Nobody: the leader proposes it itself. Holds the command's name.
    Leader(&'static str),
}

impl LogCommand<'_> {
    /// Who may send this command.
    pub fn sender(&self) -> Sender {
        match self {
            Self::Kv(_)
            | Self::KvTxn(_)
            | Self::Record(
                RecordOp::Register(_)
                | RecordOp::Deregister(_)
                | RecordOp::Coordinates(_)
                | RecordOp::Session(_)
                | RecordOp::ConfigEntry(_)
                | RecordOp::Autopilot(_)
                | RecordOp::PreparedQuery(_)
                | RecordOp::Txn(_)
                | RecordOp::AclBootstrap(_)
                | RecordOp::AclTokenSet(_)
                | RecordOp::AclTokenDelete(_)
                | RecordOp::AclPolicySet(_)
                | RecordOp::AclPolicyDelete(_)
                | RecordOp::AclRoleSet(_)
                | RecordOp::AclRoleDelete(_),
            ) => Sender::Client,
            // This server cannot check what newer servers would apply.
            Self::Ignorable => Sender::Server("it is of a later version"),
            // Staged rows become the state, so a server must have validated the complete archive.
            Self::StagedRestore(_) | Self::Record(RecordOp::Restore(_)) => {
                Sender::Server("archives are restored over HTTP only (PUT /v1/snapshot)")
            }
            // A server must have verified the JWT, or validated the method or rule.
            Self::Login(_) => Sender::Server(
                "auth methods, binding rules and logins are written over HTTP only (/v1/acl)",
            ),
            Self::Replication(Replication::Follow { .. })
            | Self::Outbox(_)
            | Self::Fact(_)
            | Self::Migration(_)
            | Self::RaiseIndex(_) => Sender::Server("it is sent by servers only"),
            Self::Replication(Replication::Unfollow | Replication::Copy { .. }) => {
                Sender::Leader("Replication")
            }
            Self::Record(RecordOp::Tombstone(_)) | Self::ReapEarly(_) => {
                Sender::Leader("Tombstone")
            }
            Self::Record(RecordOp::LeaseClock(_)) => Sender::Leader("LeaseClock"),
            Self::RaiseLevel(_) => Sender::Leader("FeatureLevel"),
            Self::DigestCheck { .. } => Sender::Leader("DigestCheck"),
        }
    }
}
