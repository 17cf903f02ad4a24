//! Maps commands and queries to shards.
//!
//! A key's partition decides, and records live in the system shard, 0. A transaction or a watch that would span
//! shards is refused with an error that names the cause. Listings and recursive deletes [go to all](super::spanning).

use curia_fsm::{
    command::{ClassifiedCommand, CommandClass, LogCommand, need::SEMAPHORE_FLAGS},
    records::RecordOp,
    txn_catalog::{MixedOp, MixedTxn},
};
use curia_membership::operator::Operation;
use curia_query::{QueryFamily, RecordQuery, spanning::prefix_of};
use curia_shard::Request;
use wire::{
    Command, Failure, FailureKind, KvVerb, Placement, Query, QueryBody, ShardId, TxnVerb, WireError,
};

use super::spanning::deletes_in_all;

/// Most bytes of a key that an error message quotes.
const QUOTED_BYTES_MAX: usize = 128;

/// Applies a placement to whole requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Placer<'p>(pub(crate) &'p Placement);

/// What an operation of a transaction acts on.
#[derive(Clone, Copy)]
enum Operand<'a> {
    Key(TxnVerb, &'a [u8]),
    Catalog,
}

impl Placer<'_> {
    /// Refuses a command or query whose key does not belong to `shard`. A sender with another placement would
    /// write where no reader looks.
    pub(crate) fn check(&self, shard: ShardId, request: &Request) -> Result<(), Failure> {
        if self.0.shards() == 1 {
            return Ok(());
        }
        let wanted = match request {
            Request::Write(command) if command.class() == CommandClass::PerShard => return Ok(()),
            // Each shard deletes its own keys of the prefix.
            Request::Write(command) if deletes_in_all(command, self.0) => return Ok(()),
            Request::Write(command) => self.of_command(command)?,
            Request::Operator(it) if matches!(**it, Operation::Transfer(_)) => return Ok(()),
            Request::Operator(_) => ShardId(0),
            Request::Read(query) if self.is_for_any_shard(query) => return Ok(()),
            Request::Read(query) => self.of_query(query)?,
        };
        if wanted == shard {
            return Ok(());
        }
        Err(self.misplaced(wanted, shard))
    }

    #[cold]
    fn misplaced(&self, wanted: ShardId, named: ShardId) -> Failure {
        let mut why = format!(
            "with {} this key belongs to {wanted}, not to {named}",
            self.0
        );
        if !self.0.depths().is_empty() {
            why += "; upgrade the client and its client agent to a release that knows depths, or use HTTP";
        }
        Failure::new(FailureKind::Invalid, why)
    }

    /// Refuses a contender of a semaphore whose folder a depth divides. Contenders drop the holders whose keys a listing
    /// lacks, so a listing that shows no single point in time could admit too many.
    #[inline(never)]
    pub(crate) fn check_semaphore(&self, command: &ClassifiedCommand) -> Result<(), Failure> {
        if command.class() != CommandClass::Kv(KvVerb::Lock) {
            return Ok(());
        }
        let Ok(Command::Kv(lock)) = Command::decode(command.bytes()) else {
            return Ok(());
        };
        let slash = lock.key.iter().rposition(|byte| *byte == b'/');
        match slash.map(|slash| &lock.key[..=slash]) {
            Some(folder) if lock.flags == SEMAPHORE_FLAGS && self.0.spans_shards(folder) => {
                let cause = incomplete(folder, self.0);
                let why = format!("a semaphore cannot span shards: {cause}");
                Err(Failure::new(FailureKind::SpansShards, why))
            }
            _ => Ok(()),
        }
    }

    /// Each shard has a status, a history, a cursor in the session outbox, and its own part of an archive, a listing and a watch.
    fn is_for_any_shard(&self, query: &Query) -> bool {
        match &query.body {
            QueryBody::Status => true,
            QueryBody::KvWatch {
                prefix,
                exact,
                of_shard,
                ..
            } => *of_shard && !exact && self.0.spans_shards(prefix),
            QueryBody::Record(it) => match QueryFamily::of(it) {
                QueryFamily::Position | QueryFamily::Outbox | QueryFamily::Keys => true,
                _ => RecordQuery::decode(it) == Ok(RecordQuery::Archive),
            },
            body => prefix_of(body, self.0).is_some(),
        }
    }

    /// The shard that a command's key belongs to.
    pub(crate) fn of_command(&self, command: &ClassifiedCommand) -> Result<ShardId, Failure> {
        match command.class() {
            _ if self.0.shards() == 1 => Ok(ShardId(0)),
            CommandClass::Kv(_) => Ok(self.0.shard_of(command.key())),
            CommandClass::KvTxn | CommandClass::MixedTxn => self.of_encoded_txn(command.bytes()),
            _ => Ok(ShardId(0)),
        }
    }

    fn of_encoded_txn(&self, txn: &[u8]) -> Result<ShardId, Failure> {
        match LogCommand::decode(txn).map_err(malformed)? {
            LogCommand::KvTxn(ops) => {
                self.of_txn(ops.keys().map(|(verb, key)| Operand::Key(verb, key)))
            }
            LogCommand::Record(RecordOp::Txn(txn)) => self.of_mixed_txn(&txn),
            _ => Ok(ShardId(0)),
        }
    }

    fn of_mixed_txn(&self, txn: &MixedTxn) -> Result<ShardId, Failure> {
        self.of_txn(txn.ops.iter().map(|op| match op {
            MixedOp::Kv(op) => Operand::Key(op.verb, &op.key),
            _ => Operand::Catalog,
        }))
    }

    /// The shard that all operations of a transaction lie in.
    fn of_txn<'a>(&self, operands: impl Iterator<Item = Operand<'a>>) -> Result<ShardId, Failure> {
        let refusal = |cause: String| {
            let why = format!(
                "the transaction involves more than one shard, and nothing was applied: {cause}"
            );
            Err(Failure::new(FailureKind::SpansShards, why))
        };
        let mut first = None;
        for operand in operands {
            let shard = match operand {
                Operand::Key(verb, prefix)
                    if verb.takes_prefix() && self.0.spans_shards(prefix) =>
                {
                    return refusal(incomplete(prefix, self.0));
                }
                Operand::Key(_, key) => self.0.shard_of(key),
                Operand::Catalog => ShardId(0),
            };
            let (first, its_shard) = *first.get_or_insert((operand, shard));
            if shard != its_shard {
                let (first, other) = (first.name(), operand.name());
                return refusal(format!(
                    "{first} is in shard {its_shard} and {other} in shard {shard}; split the transaction, or use keys \
                     of one shard"
                ));
            }
        }
        Ok(first.map_or(ShardId(0), |(_, shard)| shard))
    }

    /// The shard that can answer a query alone. A listing that spans shards has none, and is not passed here.
    pub(crate) fn of_query(&self, query: &Query) -> Result<ShardId, Failure> {
        if self.0.shards() == 1 {
            return Ok(ShardId(0));
        }
        let refusal = |why| Err(Failure::new(FailureKind::SpansShards, why));
        match &query.body {
            QueryBody::KvGet { key } => Ok(self.0.shard_of(key)),
            QueryBody::Status => Ok(ShardId(0)),
            QueryBody::Record(question) => match RecordQuery::decode(question) {
                Ok(RecordQuery::Archive) => {
                    refusal("a single query for an archive spans shards".to_owned())
                }
                Ok(RecordQuery::Txn(txn)) => self.of_mixed_txn(&txn),
                _ => Ok(ShardId(0)),
            },
            QueryBody::Txn(txn) => self.of_encoded_txn(txn),
            QueryBody::KvWatch {
                prefix,
                exact: false,
                ..
            } if self.0.spans_shards(prefix) => refusal(format!(
                "a watch cannot span shards: {}, or watch each shard with of_shard",
                incomplete(prefix, self.0)
            )),
            QueryBody::KvRange(range) => Ok(self.0.shard_of(&range.prefix)),
            QueryBody::KvList { prefix, .. }
            | QueryBody::KvKeys { prefix, .. }
            | QueryBody::KvWatch { prefix, .. } => Ok(self.0.shard_of(prefix)),
        }
    }
}

impl Operand<'_> {
    fn name(self) -> String {
        match self {
            Self::Key(_, key) => format!("key {}", quoted(key)),
            Self::Catalog => "the catalog".to_owned(),
        }
    }
}

/// Why a prefix spans shards, and the remedy.
fn incomplete(prefix: &[u8], placement: &Placement) -> String {
    if !Placement::new(placement.shards()).spans_shards(prefix) {
        return format!(
            "with {placement}, prefix {} has several partitions; give a longer one that ends with \"/\"",
            quoted(prefix)
        );
    }
    format!(
        "prefix {} has no complete first segment; give one that ends with \"/\"",
        quoted(prefix)
    )
}

fn quoted(key: &[u8]) -> String {
    let shown = &key[..key.len().min(QUOTED_BYTES_MAX)];
    let rest = if shown.len() < key.len() { "..." } else { "" };
    format!("{:?}{rest}", String::from_utf8_lossy(shown))
}

/// The failure for a command that this server has encoded or verified, and cannot decode.
pub(super) fn malformed(error: WireError) -> Failure {
    Failure::new(FailureKind::Internal, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: TxnVerb = TxnVerb::Kv(wire::KvVerb::Set);

    fn placed(operands: &[Operand<'_>]) -> Result<u16, String> {
        let placed = Placer(&Placement::new(4)).of_txn(operands.iter().copied());
        placed
            .map(|shard| shard.0)
            .map_err(|failure| failure.message)
    }

    #[test]
    fn a_transaction_goes_to_the_shard_of_all_its_operands() {
        let (a, config) = (Operand::Key(SET, b"a"), Operand::Key(SET, b"config/x"));
        assert_eq!(placed(&[]), Ok(0));
        assert_eq!(placed(&[a, Operand::Key(TxnVerb::GetTree, b"/a/")]), Ok(3));
        assert_eq!(placed(&[Operand::Catalog, config]), Ok(0));
        let long = format!("a/{}", "x".repeat(QUOTED_BYTES_MAX));
        for (operands, cause) in [
            (
                [a, config],
                r#"key "a" is in shard 3 and key "config/x" in shard 0"#,
            ),
            (
                [Operand::Catalog, a],
                r#"the catalog is in shard 0 and key "a" in shard 3"#,
            ),
            (
                [a, Operand::Key(TxnVerb::GetTree, b"a")],
                r#"prefix "a" has no complete"#,
            ),
            (
                [config, Operand::Key(SET, long.as_bytes())],
                r#"xx"... in shard 3"#,
            ),
        ] {
            let why = placed(&operands).unwrap_err();
            assert!(why.contains(cause), "{why}");
        }
    }
}
