//! What a server must know about a command before it proposes it.
//!
//! Each command states all its [`Properties`] beside the code that applies it. They are functions in a constant, so
//! asking for one computes no other, and the compiler resolves the calls.

use curia_state::Feature;

use super::{
    LogCommand,
    expansion::Estimate,
    growth::Growth,
    need::{Classifier, Need},
};
use crate::{digests::DigestCheck, level::RaiseLevel, records::RecordOp, tombstones::ReapEarly};

/// The properties of the command `C`. It has no default, so that a new command cannot forget one.
pub(crate) struct Properties<C> {
    /// The feature without which a leader does not propose it; `None` if level 1 has it with all the fields it uses.
    pub feature: fn(&C) -> Option<Feature>,
    /// Who may send it.
    pub sender: fn(&C) -> Sender,
    /// What it does to the size of the state, given the length of its encoding.
    pub growth: fn(&C, usize) -> Growth,
    /// How early a shard that is short of memory refuses it.
    pub need: fn(&C, &Classifier<'_>) -> Need,
    /// Adds the records that take more memory than its length suggests.
    pub expansion: fn(&C, &mut Estimate<'_>),
}

/// The body of a command.
pub(crate) trait Described: Sized {
    const PROPERTIES: Properties<Self>;
}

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

impl Sender {
    /// Only a server, for a command that no HTTP route offers either.
    pub(crate) const SERVER: Self = Self::Server("it is sent by servers only");
}

/// [`LogCommand::Ignorable`].
struct Ignorable;

impl Described for Ignorable {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        // This server cannot check what newer servers would apply.
        sender: |_| Sender::Server("it is of a later version"),
        growth: |_, _| Growth::Grows,
        need: |_, _| Need::Data,
        expansion: |_, _| {},
    };
}

/// Evaluates `$answer` with `$body` bound to the [`Described`] body of `$command`.
macro_rules! with_body {
    ($command:expr, $body:ident => $answer:expr) => {
        match $command {
            LogCommand::Kv($body) => $answer,
            LogCommand::KvTxn($body) => $answer,
            LogCommand::Record(RecordOp::Register($body)) => $answer,
            LogCommand::Record(RecordOp::Deregister($body)) => $answer,
            LogCommand::Record(RecordOp::Coordinates($body)) => $answer,
            LogCommand::Record(RecordOp::Session($body)) => $answer,
            LogCommand::Record(RecordOp::Renewals($body)) => $answer,
            LogCommand::Record(RecordOp::Tombstone($body)) => $answer,
            LogCommand::Record(RecordOp::Autopilot($body)) => $answer,
            LogCommand::Record(RecordOp::AclBootstrap($body)) => $answer,
            LogCommand::Record(RecordOp::AclTokenSet($body)) => $answer,
            LogCommand::Record(RecordOp::AclTokenDelete($body)) => $answer,
            LogCommand::Record(RecordOp::AclPolicySet($body)) => $answer,
            LogCommand::Record(RecordOp::AclPolicyDelete($body)) => $answer,
            LogCommand::Record(RecordOp::AclRoleSet($body)) => $answer,
            LogCommand::Record(RecordOp::AclRoleDelete($body)) => $answer,
            LogCommand::Record(RecordOp::ConfigEntry($body)) => $answer,
            LogCommand::Record(RecordOp::PreparedQuery($body)) => $answer,
            LogCommand::Record(RecordOp::Txn($body)) => $answer,
            LogCommand::Record(RecordOp::LeaseClock($body)) => $answer,
            LogCommand::Record(RecordOp::Restore($body)) => $answer,
            LogCommand::Replication($body) => $answer,
            LogCommand::Outbox($body) => $answer,
            LogCommand::Login($body) => $answer,
            LogCommand::Fact($body) => $answer,
            LogCommand::StagedRestore($body) => $answer,
            LogCommand::RaiseIndex($body) => $answer,
            LogCommand::Migration($body) => $answer,
            // These have no body of a type of their own.
            LogCommand::RaiseLevel(_) => {
                let $body = &RaiseLevel;
                $answer
            }
            LogCommand::ReapEarly(_) => {
                let $body = &ReapEarly;
                $answer
            }
            LogCommand::DigestCheck { .. } => {
                let $body = &DigestCheck;
                $answer
            }
            LogCommand::Ignorable => {
                let $body = &Ignorable;
                $answer
            }
        }
    };
}

#[inline(always)]
fn properties<C: Described>(_: &C) -> Properties<C> {
    C::PROPERTIES
}

impl LogCommand<'_> {
    /// The feature without which a leader does not propose this command; `None` if level 1 has it.
    pub fn feature(&self) -> Option<Feature> {
        with_body!(self, body => (properties(body).feature)(body))
    }

    /// Who may send this command.
    pub fn sender(&self) -> Sender {
        with_body!(self, body => (properties(body).sender)(body))
    }

    /// What this command, whose encoding has `bytes` bytes, does to the size of the state.
    pub fn growth(&self, bytes: usize) -> Growth {
        with_body!(self, body => (properties(body).growth)(body, bytes))
    }

    pub(super) fn need(&self, classifier: &Classifier<'_>) -> Need {
        with_body!(self, body => (properties(body).need)(body, classifier))
    }

    pub(super) fn expand(&self, estimate: &mut Estimate<'_>) {
        with_body!(self, body => (properties(body).expansion)(body, estimate))
    }
}
