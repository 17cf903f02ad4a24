//! Decodes, validates and dispatches commands on records.
//!
//! All tables other than the KV table are changed by commands whose bodies are MessagePack with field
//! names. [`RecordOp`] is a decoded body; each family of tables has a module that implements its
//! operations. A body is decoded twice: in the API layer ([`check`]), so that a malformed one is
//! rejected and never proposed, and when it is applied. A body in the log that this build cannot decode
//! comes from a later build and stops the server, like any unknown command.

use bytes::Bytes;
use curia_state::{
    Txn,
    canonical::{self, Canonical},
    msgpack,
};
use serde::{Serialize, de::DeserializeOwned};
use wire::{Command, Index, RecordCommand, RecordKind, WireError};

use crate::{
    Outcome, Refusal, acl,
    acl::{Bootstrap, PolicyDelete, PolicySet, RoleDelete, RoleSet, TokenDelete, TokenSet},
    autopilot,
    autopilot::AutopilotRequest,
    catalog,
    catalog::{CoordinatesRequest, DeregisterRequest, RegisterRequest},
    command::{LogCommand, Sender},
    config,
    config::ConfigRequest,
    dry_run::DryRun,
    legacy,
    observers::Flush,
    queries,
    queries::QueryRequest,
    replication,
    restore::RestoreStep,
    sessions,
    sessions::{Renewals, SessionRequest, Tick},
    tombstones,
    tombstones::Reap,
    txn_catalog,
    txn_catalog::MixedTxn,
};

/// Room that most queries and short commands fit into, bytes.
const SHORT_BODY_BYTES: usize = 64;
/// The same for a renewal or the update of a check.
const USUAL_BODY_BYTES: usize = 512;

/// A decoded record command.
#[derive(Clone, Debug, PartialEq)]
#[allow(
    clippy::large_enum_variant,
    reason = "there is one at a time, where it is read"
)]
pub enum RecordOp {
    /// Registers a node, optionally with a service and checks.
    Register(RegisterRequest),
    /// Deregisters a node, service or check.
    Deregister(DeregisterRequest),
    /// Updates the network coordinates of nodes.
    Coordinates(CoordinatesRequest),
    /// Creates, destroys or renews a session.
    Session(SessionRequest),
    /// Renews several sessions.
    Renewals(Renewals),
    /// Reaps old tombstones.
    Tombstone(Reap),
    /// Sets autopilot's configuration.
    Autopilot(AutopilotRequest),
    /// Creates the first management token.
    AclBootstrap(Bootstrap),
    /// Creates or updates tokens.
    AclTokenSet(TokenSet),
    /// Deletes tokens.
    AclTokenDelete(TokenDelete),
    /// Creates or updates policies.
    AclPolicySet(PolicySet),
    /// Deletes policies.
    AclPolicyDelete(PolicyDelete),
    /// Creates or updates roles.
    AclRoleSet(RoleSet),
    /// Deletes roles.
    AclRoleDelete(RoleDelete),
    /// Writes or deletes a config entry.
    ConfigEntry(ConfigRequest),
    /// Creates, changes or deletes a prepared query.
    PreparedQuery(QueryRequest),
    /// Changes records and keys together.
    Txn(MixedTxn),
    /// Advances the lease clock.
    LeaseClock(Tick),
    /// Performs one step of restoring a snapshot archive.
    Restore(RestoreStep),
}

impl RecordOp {
    /// The kind of the command.
    pub fn kind(&self) -> RecordKind {
        match self {
            Self::Register(_) => RecordKind::Register,
            Self::Deregister(_) => RecordKind::Deregister,
            Self::Coordinates(_) => RecordKind::Coordinates,
            Self::Session(_) | Self::Renewals(_) => RecordKind::Session,
            Self::Tombstone(_) => RecordKind::Tombstone,
            Self::Autopilot(_) => RecordKind::Autopilot,
            Self::AclBootstrap(_) => RecordKind::AclBootstrap,
            Self::AclTokenSet(_) => RecordKind::AclTokenSet,
            Self::AclTokenDelete(_) => RecordKind::AclTokenDelete,
            Self::AclPolicySet(_) => RecordKind::AclPolicySet,
            Self::AclPolicyDelete(_) => RecordKind::AclPolicyDelete,
            Self::AclRoleSet(_) => RecordKind::AclRoleSet,
            Self::AclRoleDelete(_) => RecordKind::AclRoleDelete,
            Self::ConfigEntry(_) => RecordKind::ConfigEntry,
            Self::PreparedQuery(_) => RecordKind::PreparedQuery,
            Self::Txn(_) => RecordKind::Txn,
            Self::LeaseClock(_) => RecordKind::LeaseClock,
            Self::Restore(_) => RecordKind::Restore,
        }
    }

    /// Decodes a body. Returns `Malformed` if it does not match its kind or is of a later version.
    pub fn decode(command: &RecordCommand<'_>) -> Result<Self, WireError> {
        match command.kind {
            RecordKind::Register => canonical_body(command, Self::Register),
            RecordKind::Deregister => body(command).map(Self::Deregister),
            RecordKind::Coordinates => body(command).map(Self::Coordinates),
            RecordKind::Session if Renewals::is_in(command) => {
                Renewals::decode(command).map(Self::Renewals)
            }
            RecordKind::Session => canonical_body(command, Self::Session),
            RecordKind::Tombstone => body(command).map(Self::Tombstone),
            RecordKind::Autopilot => body(command).map(Self::Autopilot),
            RecordKind::AclBootstrap => body(command).map(Self::AclBootstrap),
            RecordKind::AclTokenSet => body(command).map(Self::AclTokenSet),
            RecordKind::AclTokenDelete => body(command).map(Self::AclTokenDelete),
            RecordKind::AclPolicySet => body(command).map(Self::AclPolicySet),
            RecordKind::AclPolicyDelete => body(command).map(Self::AclPolicyDelete),
            RecordKind::AclRoleSet => body(command).map(Self::AclRoleSet),
            RecordKind::AclRoleDelete => body(command).map(Self::AclRoleDelete),
            RecordKind::ConfigEntry => body(command).map(Self::ConfigEntry),
            RecordKind::PreparedQuery => body(command).map(Self::PreparedQuery),
            RecordKind::Txn => body(command).map(Self::Txn),
            RecordKind::LeaseClock => body(command).map(Self::LeaseClock),
            RecordKind::Restore => body(command).map(Self::Restore),
            kind => Err(malformed(format!("{kind:?} is not known to this build"))),
        }
    }

    /// The encoded [`Command`].
    pub fn encode(&self) -> Bytes {
        let body = match self {
            Self::Register(request) => canonical_packed(request),
            Self::Deregister(request) => packed(request),
            Self::Coordinates(request) => packed(request),
            Self::Session(request) => canonical_packed(request),
            Self::Renewals(renewals) => canonical_packed(renewals),
            Self::Tombstone(reap) => packed(reap),
            Self::Autopilot(request) => packed(request),
            Self::AclBootstrap(request) => packed(request),
            Self::AclTokenSet(request) => packed(request),
            Self::AclTokenDelete(request) => packed(request),
            Self::AclPolicySet(request) => packed(request),
            Self::AclPolicyDelete(request) => packed(request),
            Self::AclRoleSet(request) => packed(request),
            Self::AclRoleDelete(request) => packed(request),
            Self::ConfigEntry(request) => packed(request),
            Self::PreparedQuery(request) => packed(request),
            Self::Txn(ops) => packed(ops),
            Self::LeaseClock(tick) => packed(tick),
            Self::Restore(step) => packed(step),
        };
        let kind = self.kind();
        Command::Record(RecordCommand { kind, body: &body }).encode()
    }
}

/// Encodes a value as MessagePack with field names. Panics if the value cannot be serialized.
#[inline(never)]
pub fn packed(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(SHORT_BODY_BYTES);
    rmp_serde::encode::write_named(&mut bytes, value)
        .expect("plain structures can be written to memory");
    bytes
}

/// [`packed`] without serde.
fn canonical_packed(value: &impl Canonical) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BODY_BYTES);
    value.pack(&mut bytes);
    bytes
}

/// Decodes a body, without serde if it has its canonical form. A native client may send any other.
#[inline]
fn canonical_body<T: Canonical + DeserializeOwned>(
    command: &RecordCommand<'_>,
    op: impl FnOnce(T) -> RecordOp,
) -> Result<RecordOp, WireError> {
    match canonical::decode(command.body) {
        Some(request) => Ok(op(request)),
        None => body(command).map(op),
    }
}

#[inline(never)]
pub(crate) fn body<T: DeserializeOwned>(command: &RecordCommand<'_>) -> Result<T, WireError> {
    msgpack::decode(command.body).map_err(|error| malformed(format!("{:?}: {error}", command.kind)))
}

pub(crate) fn malformed(why: String) -> WireError {
    WireError::Malformed {
        what: "record command",
        why,
    }
}

/// Checks that a client's command may be proposed: this build knows it, its body decodes, and it is not
/// reserved for the leader. An ignorable command of a later version is rejected too, because this server
/// cannot check what newer servers would apply.
///
/// Returns the decoded command and, for a record command, its operation.
pub fn check_sent(bytes: &[u8]) -> Result<(Command<'_>, Option<RecordOp>), WireError> {
    let command = Command::decode(bytes)?;
    // A KV command has no body to decode, and is the most frequent by far.
    if let Command::Kv(_) = command {
        return Ok((command, None));
    }
    let decoded = LogCommand::of(command)?;
    match (decoded.sender(), decoded) {
        (Sender::Client, LogCommand::Record(op)) => Ok((command, Some(op))),
        (Sender::Client, _) => Ok((command, None)),
        (Sender::Server(why), _) => Err(malformed(why.to_owned())),
        (Sender::Leader(name), _) => Err(leaders_own(name)),
    }
}

/// Like [`check_sent`], for a command that another server has checked and forwarded. Also accepts the commands
/// that only servers may send.
pub fn check(bytes: &[u8]) -> Result<(), WireError> {
    check_forwarded(&Command::decode(bytes)?)
}

/// [`check`] for a caller that needs the decoded command too.
#[inline]
pub fn check_forwarded(command: &Command<'_>) -> Result<(), WireError> {
    match *command {
        Command::Kv(_) => Ok(()),
        command => match LogCommand::of(command)?.sender() {
            Sender::Client | Sender::Server(_) => Ok(()),
            Sender::Leader(name) => Err(leaders_own(name)),
        },
    }
}

fn leaders_own(what: &str) -> WireError {
    malformed(format!("{what} is proposed by a leader only"))
}

/// Applies a command at `index`, and may move its parts into the state. A refused command changes nothing.
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    index: Index,
    op: &mut RecordOp,
    flush: Flush<'_>,
) -> Outcome {
    if let Some(why) = replication::refusal(txn, op) {
        return Outcome::Refused(why.into());
    }
    if matches!(op, RecordOp::Restore(_)) {
        // A restore reads and writes the index table itself. Settling after the savepoint would let a refusal
        // roll back the index updates of earlier commands in the run, and runs differ between servers.
        txn.settle();
    }
    let before = txn.savepoint();
    match try_apply(txn, index, op, flush) {
        Ok(outcome) => outcome,
        Err(refusal) => {
            txn.rollback_to(before);
            Outcome::Refused(refusal)
        }
    }
}

#[inline(always)]
fn try_apply(
    txn: &mut Txn<'_>,
    index: Index,
    op: &mut RecordOp,
    flush: Flush<'_>,
) -> Result<Outcome, Refusal> {
    let first = txn.changes().len();
    let ok = match op {
        RecordOp::Register(request) => {
            catalog::register_parts(txn, index, request).map(|()| true)?
        }
        RecordOp::Deregister(request) => catalog::deregister(txn, index, request).map(|()| true)?,
        RecordOp::Coordinates(request) => catalog::coordinates(txn, index, request)?,
        RecordOp::Session(request) => sessions::apply(txn, index, request)?,
        RecordOp::Tombstone(reap) => tombstones::reap(txn, reap),
        RecordOp::Autopilot(request) => autopilot::apply(txn, index, request)?,
        RecordOp::AclBootstrap(request) => acl::bootstrap(txn, index, request)?,
        RecordOp::AclTokenSet(request) => acl::set_tokens(txn, index, request)?,
        RecordOp::AclTokenDelete(request) => acl::delete_tokens(txn, index, request)?,
        RecordOp::AclPolicySet(request) => acl::set_policies(txn, index, request)?,
        RecordOp::AclPolicyDelete(request) => acl::delete_policies(txn, index, request)?,
        RecordOp::AclRoleSet(request) => acl::set_roles(txn, index, request)?,
        RecordOp::AclRoleDelete(request) => acl::delete_roles(txn, index, request)?,
        RecordOp::ConfigEntry(request) => config::apply(txn, index, request)?,
        RecordOp::PreparedQuery(request) => queries::apply(txn, index, request)?,
        RecordOp::Txn(ops) => {
            let outcome = txn_catalog::apply(txn, index, ops, flush, DryRun::default());
            return Ok(Outcome::Mixed(Box::new(outcome)));
        }
        RecordOp::Renewals(renewals) => {
            let ok = renewals.apply(txn, flush);
            return Ok(Outcome::Done { ok });
        }
        RecordOp::LeaseClock(tick) => {
            sessions::tick(txn, index, *tick, flush);
            return Ok(Outcome::Done { ok: true });
        }
        // A restore replaces sessions without ending them.
        RecordOp::Restore(step) => {
            let ok = legacy::restore::apply(txn, index, step)?;
            return Ok(Outcome::Done { ok });
        }
    };
    sessions::locks::release_ended(txn, index, first, flush);
    Ok(Outcome::Done { ok })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_read_back_and_others_are_refused() {
        let op = RecordOp::Tombstone(Reap {
            index: 7,
            start_after: b"a".to_vec(),
            up_to: b"b".to_vec(),
        });
        let bytes = op.encode();
        let Ok(Command::Record(record)) = Command::decode(&bytes) else {
            panic!("a record command");
        };
        assert_eq!(RecordOp::decode(&record), Ok(op));
        for length in 0..record.body.len() {
            let cut = RecordCommand {
                body: &record.body[..length],
                ..record
            };
            assert!(RecordOp::decode(&cut).is_err(), "cut to {length}");
        }
        let unknown = RecordCommand {
            kind: RecordKind::SystemMetadata,
            ..record
        };
        assert!(RecordOp::decode(&unknown).is_err());
    }

    /// The digest check of a client with a digest of its own would have stopped every server:
    /// the native port took it like any other command.
    #[test]
    fn commands_of_leader_tasks_are_not_taken_from_a_client() {
        let digest = Command::DigestCheck {
            index: Index(1000),
            digest: 1,
        };
        let reap = RecordOp::Tombstone(Reap::default());
        for bytes in [digest.encode(), reap.encode()] {
            let error = check(&bytes).unwrap_err().to_string();
            assert!(error.contains("a leader only"), "{error}");
        }
    }

    /// In a cluster of mixed versions, a client could send an old server a command that only the new
    /// ones understand, marked as safe to skip. No server would validate it, so it is rejected.
    #[test]
    fn unknown_commands_are_taken_from_servers_only() {
        let later = Command::Ignorable.encode();
        assert_eq!(check(&later), Ok(()));
        let Err(error) = check_sent(&later) else {
            panic!("nobody here knows what it does");
        };
        let error = error.to_string();
        assert!(error.contains("a later version"), "{error}");
    }
}
