//! An encoded command with its class, which is all that routing and admission need to know about it.
//!
//! A server classifies a command once, where it enters, and passes the class on with the bytes. The class is neither
//! sent to other servers nor stored. Classifying allocates nothing and builds no record. Only a rule about the content
//! [decodes the body](ClassifiedCommand::content), such as the placement of a transaction's keys.

use bytes::Bytes;
use curia_state::Feature;
use serde::{Deserialize, de::IgnoredAny};
use wire::{Command, KvVerb, RecordCommand, RecordKind, WireError, limits};

use super::{LogCommand, OUTBOX, RAISE_INDEX, SYSTEM, growth::Growth, split_name};
use crate::{
    records::body,
    sessions::{Renewals, SessionVerb},
};

/// What decides how a command is routed and admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandClass {
    /// Writes or deletes [a key or a prefix](ClassifiedCommand::key).
    Kv(KvVerb),
    /// A transaction on keys.
    KvTxn,
    /// A transaction on records and keys.
    MixedTxn,
    /// Deregisters a node, a service or a check.
    Deregistration,
    /// Creates, destroys or renews a session.
    Session(SessionVerb),
    /// Renews several sessions.
    Renewals,
    /// Its sender chooses the shard: a step of a restore or of the session outbox, or a raise of the client index.
    PerShard,
    /// Any other command.
    Other,
}

impl CommandClass {
    /// Whether it renews one or several sessions.
    #[inline]
    pub fn is_renewal(self) -> bool {
        matches!(self, Self::Session(SessionVerb::Renew) | Self::Renewals)
    }
}

/// An encoded command and its class.
#[derive(Clone, Debug)]
pub struct ClassifiedCommand {
    bytes: Bytes,
    class: CommandClass,
    /// Where the key of a KV command is in `bytes`.
    key_start: u32,
    key_length: u16,
}

const _: () = {
    assert!(limits::COMMAND_BYTES_MAX <= u32::MAX as usize);
    assert!(limits::KEY_BYTES_MAX <= u16::MAX as usize);
    // Each future on the write path holds one.
    assert!(size_of::<ClassifiedCommand>() <= size_of::<Bytes>() + 8);
};

impl ClassifiedCommand {
    /// Classifies a command, with the errors of [`Command::decode`]. The body of a record command is not verified.
    #[inline]
    pub fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let (class, key) = classify(&bytes, &Command::decode(&bytes)?);
        Ok(Self::new(bytes, class, key))
    }

    /// Classifies `bytes`, from which the caller has decoded `command`.
    #[inline]
    pub fn of_decoded(bytes: &Bytes, command: &Command<'_>) -> Self {
        let (class, key) = classify(bytes, command);
        Self::new(bytes.clone(), class, key)
    }

    /// Classifies a command that the caller has encoded itself. Bytes that do not decode are of the class `Other`.
    pub fn trusted(bytes: Bytes) -> Self {
        let classified = Command::decode(&bytes).map(|command| classify(&bytes, &command));
        let (class, key) = classified.unwrap_or((CommandClass::Other, NO_KEY));
        Self::new(bytes, class, key)
    }

    #[inline]
    fn new(bytes: Bytes, class: CommandClass, (key_start, key_length): KeyPlace) -> Self {
        Self {
            bytes,
            class,
            key_start,
            key_length,
        }
    }

    /// The command's class.
    #[inline]
    pub fn class(&self) -> CommandClass {
        self.class
    }

    /// The key or prefix of a [KV command](CommandClass::Kv); empty for any other.
    #[inline]
    pub fn key(&self) -> &[u8] {
        &self.bytes[self.key_start as usize..][..usize::from(self.key_length)]
    }

    /// The encoded command.
    #[inline]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The encoded command, for the log or another server.
    #[inline]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Decodes the whole command, for a rule that depends on more than its class.
    pub fn content(&self) -> Result<LogCommand<'_>, WireError> {
        LogCommand::decode(&self.bytes)
    }

    /// As [`LogCommand::feature`]; `None` if the command does not decode.
    pub fn feature(&self) -> Option<Feature> {
        use CommandClass::{
            Deregistration, Kv, KvTxn, MixedTxn, Other, PerShard, Renewals, Session,
        };
        match self.class {
            Kv(_) | Deregistration | Session(_) => None,
            Renewals => Some(Feature::Renewals),
            KvTxn | MixedTxn | PerShard | Other => crate::level::required(&self.bytes),
        }
    }

    /// As [`Growth::of`].
    pub fn growth(&self) -> Growth {
        match self.class {
            CommandClass::Kv(verb) => Growth::of_verb(verb).with_length(self.bytes.len()),
            CommandClass::Session(verb) => Growth::of_session(verb).with_length(self.bytes.len()),
            CommandClass::Renewals => Growth::Keeps.with_length(self.bytes.len()),
            _ => Growth::of(&self.bytes),
        }
    }
}

/// The start and the length of a key in its command.
type KeyPlace = (u32, u16);
const NO_KEY: KeyPlace = (0, 0);

#[inline]
fn classify(bytes: &[u8], command: &Command<'_>) -> (CommandClass, KeyPlace) {
    match command {
        // An empty prefix is not part of the bytes.
        Command::Kv(kv) if kv.key.is_empty() => (CommandClass::Kv(kv.verb), NO_KEY),
        Command::Kv(kv) => {
            debug_assert!(bytes.as_ptr_range().contains(&kv.key.as_ptr()));
            let start = kv.key.as_ptr().addr() - bytes.as_ptr().addr();
            (
                CommandClass::Kv(kv.verb),
                (start as u32, kv.key.len() as u16),
            )
        }
        Command::Txn(_) => (CommandClass::KvTxn, NO_KEY),
        Command::Record(record) => (class_of_record(record), NO_KEY),
        Command::DigestCheck { .. } | Command::Ignorable => (CommandClass::Other, NO_KEY),
    }
}

/// A [`SessionRequest`](crate::sessions::SessionRequest) whose session is skipped.
#[derive(Deserialize)]
struct SessionHead {
    #[serde(rename = "Op")]
    op: SessionVerb,
    #[serde(rename = "Session")]
    _session: IgnoredAny,
}

/// The start of a renewal in its canonical form.
const RENEWAL: &[u8] = b"\x82\xa2Op\xa5renew\xa7Session";

fn class_of_record(record: &RecordCommand<'_>) -> CommandClass {
    match record.kind {
        RecordKind::Txn => CommandClass::MixedTxn,
        RecordKind::Deregister => CommandClass::Deregistration,
        RecordKind::Session if record.body.starts_with(RENEWAL) => {
            CommandClass::Session(SessionVerb::Renew)
        }
        RecordKind::Session if Renewals::is_in(record) => CommandClass::Renewals,
        RecordKind::Session => match body(record) {
            Ok(SessionHead { op, .. }) => CommandClass::Session(op),
            Err(_) => CommandClass::Other,
        },
        RecordKind::Restore => CommandClass::PerShard,
        SYSTEM if matches!(split_name(record), Some((OUTBOX | RAISE_INDEX, _))) => {
            CommandClass::PerShard
        }
        _ => CommandClass::Other,
    }
}
