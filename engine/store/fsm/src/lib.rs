//! The replicated state machine.
//!
//! It is deterministic: an outcome depends only on the state, the command and its index. This crate
//! uses no clock and no random source, and never iterates over a hash map. A run of committed entries
//! is applied in one state transaction; a command that fails partway rolls back only its own changes.
//!
//! State, digest and applied index change in one step. No entry is applied twice or skipped: an entry's
//! index must be the applied index plus one, or the server stops.
//!
//! Rows and outcomes carry the *client index*: the log index plus the state's index offset, which a restore,
//! an [`index_gap`] or the [`watermark`] raises. [`Fsm::applied`], views and digests use the log index.
//!
//! A command that this build cannot decode also stops the server, unless it is marked as safe to skip:
//! continuing without it would make this replica diverge.
//!
//! Internal to curia: this API may change in any release.

pub mod access;
pub mod acl;
pub mod autopilot;
pub mod catalog;
pub mod cluster_facts;
pub mod command;
pub mod config;
mod digests;
mod dry_run;
pub mod expiry;
pub mod index_gap;
mod kept_indexes;
mod kv;
mod legacy;
pub mod level;
pub mod login;
mod lookahead;
pub mod migration;
mod observers;
mod passed_on;
pub mod prefix_part;
pub mod queries;
pub mod records;
mod refusal;
pub mod replication;
pub mod restore;
mod rules;
pub mod sessions;
pub mod system;
pub mod tombstones;
mod txn_args;
pub mod txn_catalog;
mod txn_writes;
pub mod usage;
pub mod watermark;

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
mod txn;

pub use command::LogCommand;
use curia_fault::mutant;
pub use curia_state::Feature;
use curia_state::{
    KvRow, Store, TableViews, Tables, Txn,
    ends::Ends,
    schema::{Change, Kvs},
};
use digests::DigestHistory;
pub use digests::INTERVAL as DIGEST_INTERVAL;
use lookahead::{Decoded, Lookahead};
use observers::{CHANGES_KEPT_MAX, Observers, Watched};
pub use refusal::Refusal;
use restore::{
    RestoreError,
    piecewise::{self, Staged},
};
pub use txn::{Row as TxnRow, TxnOutcome, read_only};
use wire::{Command, Index, Term, WireError};

/// The highest feature level that this build knows. Every log starts at level 1; see [`level`].
pub const FEATURE_LEVEL: u32 = Feature::ALL[Feature::ALL.len() - 1].level();

/// The result of applying one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Applied; `ok` is Consul's result (`false`: a cas or lock that did not take effect).
    Done {
        /// Whether it took effect.
        ok: bool,
    },
    /// In the log, but changed nothing, for this reason.
    Refused(Refusal),
    /// The result of a KV transaction.
    Txn(Box<TxnOutcome>),
    /// The result of a transaction on records and keys.
    Mixed(Box<TxnOutcome>),
}

/// Callback that receives the client index and the changes of each entry. Many changes may come in several calls.
pub type Watch<'w> = &'w mut dyn FnMut(Index, &[Change]);

/// A fatal error: the server must stop, or it would serve a state that differs from the cluster's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FsmError {
    /// An entry that this build cannot read and that is not marked as safe to skip.
    #[error(
        "entry {index} holds a command that this build cannot apply ({source}); \
         start a build at least as new as the one that wrote it"
    )]
    UnknownCommand {
        /// Index of the entry.
        index: Index,
        /// The decoding error.
        source: WireError,
    },
    /// This server's state differs from the majority's at the same index.
    #[error(
        "the state of this server differs from that of most others at index {index}: digest {ours:016x} here, \
         {theirs:016x} there. Check its memory and disk, then move the images of this shard out of its data \
         directory, so that it takes one from its peers, and start it again"
    )]
    Divergence {
        /// Index at which the digests were taken.
        index: Index,
        /// This server's digest.
        ours: u64,
        /// The majority's digest.
        theirs: u64,
    },
}

/// The state at one applied index: O(1) to take, may be kept across awaits.
#[derive(Clone, Debug)]
pub struct FsmView {
    /// Last applied index.
    pub index: Index,
    /// Term of the last applied entry.
    pub term: Term,
    /// Digest of `tables`.
    pub digest: u64,
    /// Feature level at `index`.
    pub feature_level: u32,
    /// The tables.
    pub tables: TableViews,
}

/// The replicated state machine of one shard.
#[derive(Debug)]
pub struct Fsm {
    store: Store,
    /// The state that a restore is building.
    staged: Option<Staged>,
    /// For each entry of the last run that raised the offset: its log index, and the index offset before it.
    earlier_offsets: Vec<(Index, u64)>,
    kept_indexes: kept_indexes::KeptIndexes,
    applied: Index,
    term: Term,
    digests: DigestHistory,
    /// Buffer in which rows are built before they get their own allocation.
    scratch: Vec<u8>,
}

fn decoded<B: AsRef<[u8]>>(entries: &[(Index, Term, B)]) -> impl Iterator<Item = Decoded<'_>> {
    entries.iter().map(|(index, term, bytes)| {
        let command = match bytes.as_ref() {
            [] => Ok(None),
            bytes => Command::decode(bytes).map(Some),
        };
        (*index, *term, command)
    })
}

impl Default for Fsm {
    fn default() -> Self {
        Self::new()
    }
}

impl Fsm {
    /// The state before the first entry.
    pub fn new() -> Self {
        Self::from_parts(Store::new(), Index(0), Term(0), 1)
    }

    /// The state loaded from a snapshot.
    pub fn from_parts(mut store: Store, applied: Index, term: Term, feature_level: u32) -> Self {
        store.set_feature_level(feature_level);
        Self {
            store,
            staged: None,
            earlier_offsets: Vec::new(),
            kept_indexes: Default::default(),
            applied,
            term,
            digests: DigestHistory::default(),
            scratch: Vec::new(),
        }
    }

    /// Applies committed entries in one state transaction and appends one outcome for each.
    ///
    /// Indexes continue from [`Self::applied`] without a gap (asserted): entries that are no
    /// commands (raft's empty ones, configuration changes) are given with empty bytes.
    /// On an error the entries before the bad one are applied and have their outcomes.
    pub fn apply_run<B: AsRef<[u8]>>(
        &mut self,
        entries: &[(Index, Term, B)],
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), FsmError> {
        self.apply_run_while(entries, outcomes, None, |_| true)
    }

    /// Like [`Self::apply_run`], and passes each entry's changes to `watch`, oldest first, before the run is
    /// committed. A write that changes nothing is not reported.
    pub fn apply_run_watched<B: AsRef<[u8]>>(
        &mut self,
        entries: &[(Index, Term, B)],
        outcomes: &mut Vec<Outcome>,
        watch: Option<Watch<'_>>,
    ) -> Result<(), FsmError> {
        self.apply_commands(decoded(entries), outcomes, watch, Watched::All, |_| true)
    }

    /// Like [`Self::apply_run_watched`], and ends after the first entry at which `goes_on` returns false for the
    /// outcomes so far. `watch` may miss the changes that no query shows.
    pub fn apply_run_while<B: AsRef<[u8]>>(
        &mut self,
        entries: &[(Index, Term, B)],
        outcomes: &mut Vec<Outcome>,
        watch: Option<Watch<'_>>,
        goes_on: impl FnMut(&[Outcome]) -> bool,
    ) -> Result<(), FsmError> {
        self.apply_commands(decoded(entries), outcomes, watch, Watched::Visible, goes_on)
    }

    /// [`Self::apply_run`] on decoded commands; `None` is an entry without a command.
    fn apply_commands<'a>(
        &mut self,
        commands: impl Iterator<Item = Decoded<'a>>,
        outcomes: &mut Vec<Outcome>,
        watch: Option<Watch<'_>>,
        watched: Watched,
        mut goes_on: impl FnMut(&[Outcome]) -> bool,
    ) -> Result<(), FsmError> {
        let Self {
            store,
            staged,
            earlier_offsets,
            kept_indexes,
            applied,
            term: last_term,
            digests,
            scratch,
            ..
        } = self;
        earlier_offsets.clear();
        kept_indexes.begin(*applied);
        let mut txn = store.begin();
        let mut result = Ok(());
        let mut observers = Observers::new(staged, watch, watched, *applied);
        let mut commands = Lookahead::new(commands);
        while let Some((index, term, command)) = commands.next(&txn) {
            assert_eq!(
                index.0,
                applied.0 + 1,
                "entries are applied once, in order, without a gap"
            );
            let offset = txn.index_offset();
            observers.begin(&mut txn, index);
            let outcome = command
                .map_err(|source| FsmError::UnknownCommand { index, source })
                .and_then(|command| match command {
                    None => Ok(Outcome::Done { ok: true }),
                    // A KV command has no body to decode, and is the most frequent by far.
                    Some(Command::Kv(kv)) => {
                        let client_index = Index(index.0 + offset);
                        let held = txn.get::<Kvs>(kv.key).cloned();
                        let modified = held.as_ref().map(KvRow::modify_index);
                        let outcome = kv::apply_over(&mut txn, client_index, &kv, held, scratch);
                        if let Some(modified) = modified
                            && kept_indexes::is_kept(&txn, client_index, kv.verb, &outcome)
                        {
                            kept_indexes.note(index, modified);
                        }
                        Ok(outcome)
                    }
                    Some(command) => {
                        apply(&mut txn, &mut observers, index, command, digests, scratch)
                    }
                });
            match outcome {
                Ok(outcome) => outcomes.push(outcome),
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
            (*applied, *last_term) = (index, term);
            if txn.index_offset() != offset {
                earlier_offsets.push((index, offset));
            }
            observers.notify(&mut txn);
            if DigestHistory::wants(index) {
                if !mutant!(DigestBeforeSettled) {
                    txn.settle();
                }
                digests.note(index, digest(txn.tables(), observers.staged.as_ref()));
            }
            if !goes_on(outcomes) {
                break;
            }
            // Committing early is safe: a later entry never undoes an earlier one.
            if txn.changes().len() >= CHANGES_KEPT_MAX {
                observers.commit(txn, *applied);
                txn = store.begin();
            }
        }
        observers.commit(txn, *applied);
        result
    }

    /// Index and term of the last applied entry; 0 before the first.
    pub fn applied(&self) -> (Index, Term) {
        (self.applied, self.term)
    }

    /// Converts a log index to the index that clients see. `log_index` must not lie before the last run of applied
    /// entries, because earlier offsets are not kept.
    #[inline]
    pub fn client_index(&self, log_index: Index) -> Index {
        let mut earlier_offsets = self.earlier_offsets.iter();
        let next = earlier_offsets.find(|(raised_at, _)| log_index < *raised_at);
        Index(log_index.0 + next.map_or(self.store.index_offset(), |(_, before)| *before))
    }

    /// The modify index that a key has kept because its put at `log_index`, in the last run, changed nothing; 0 for
    /// any other entry.
    #[inline]
    pub fn kept_index(&self, log_index: Index) -> Index {
        self.kept_indexes.at(log_index)
    }

    /// Digest of the state at the applied index, including what a restore has staged.
    pub fn digest(&self) -> u64 {
        digest(self.store.tables(), self.staged.as_ref())
    }

    /// The newest (index, digest) at a multiple of [`DIGEST_INTERVAL`]; `None` before there is one.
    pub fn latest_digest(&self) -> Option<(Index, u64)> {
        self.digests.latest()
    }

    /// The state digest after `index`, a multiple of [`DIGEST_INTERVAL`], if it is still kept.
    pub fn digest_at(&self, index: Index) -> Option<u64> {
        self.digests.at(index)
    }

    /// Feature level of the replicated state.
    pub fn feature_level(&self) -> u32 {
        self.store.feature_level()
    }

    /// The state, for reads.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The record of why sessions have ended, which is not part of the replicated state.
    #[inline]
    pub fn ends(&mut self) -> &mut Ends {
        self.store.ends()
    }

    /// The state at the applied index, for a snapshot. O(1).
    pub fn view(&self) -> FsmView {
        FsmView {
            index: match mutant!(AppliedIndexBehindState) {
                true => Index(self.applied.0 - 1),
                false => self.applied,
            },
            term: self.term,
            digest: self.store.digest(),
            feature_level: self.feature_level(),
            tables: self.store.views(),
        }
    }

    /// The tables that a restore is building. A Raft snapshot must contain them beside [`Self::view`].
    pub fn staged(&self) -> Option<&Tables> {
        self.staged.as_ref().map(|staged| staged.store.tables())
    }

    /// Adds the staged tables of a Raft snapshot. Fails if they do not match the restore that the state names.
    pub fn with_staged(mut self, staged: Tables) -> Result<Self, RestoreError> {
        self.staged = Staged::resume(self.store.tables(), staged)?;
        Ok(self)
    }

    /// Replaces the state with `new` (an installed snapshot). The old state is freed incrementally by
    /// [`Self::release_some`]; views of it stay valid.
    pub fn replace(&mut self, new: Self) {
        self.store.replace(new.store);
        if let Some(old) = std::mem::replace(&mut self.staged, new.staged) {
            self.store.discard(old.store);
        }
        self.earlier_offsets.clear();
        self.applied = new.applied;
        self.term = new.term;
        self.digests = new.digests;
    }

    /// Frees a slice of the rows that nothing refers to any longer, and returns whether more remain: see
    /// [`Store::release_some`].
    pub fn release_some(&mut self, rows: usize) -> bool {
        let staged = self.staged.as_mut();
        self.store.release_some(rows) | staged.is_some_and(|it| it.store.release_some(rows))
    }
}

fn digest(live: &Tables, staged: Option<&Staged>) -> u64 {
    let staged = staged.map_or(0, |staged| staged.store.digest());
    live.digest().wrapping_add(staged)
}

fn apply(
    txn: &mut Txn<'_>,
    observers: &mut Observers<'_, '_>,
    log_index: Index,
    command: Command<'_>,
    digests: &DigestHistory,
    scratch: &mut Vec<u8>,
) -> Result<Outcome, FsmError> {
    if let Some(Ok(id)) = sessions::renewal::renewed_id(&command).map(str::from_utf8) {
        let ok = sessions::clock::renew(txn, id);
        return Ok(Outcome::Done { ok });
    }
    let index = Index(log_index.0 + txn.index_offset());
    let unknown = |source| FsmError::UnknownCommand {
        index: log_index,
        source,
    };
    let mut command = LogCommand::of(command).map_err(unknown)?;
    // Level 1 has an outcome for every `RecordOp`, also for one with later fields.
    if txn.feature_level() < FEATURE_LEVEL
        && !matches!(command, LogCommand::Record(_))
        && let Some(feature) = command.feature().filter(|feature| !txn.has(*feature))
    {
        return Ok(Refusal::BelowLevel(feature).into());
    }
    txn.ends().begin(log_index);
    let flush = &mut |txn: &mut Txn<'_>| observers.flush(txn);
    Ok(match command {
        LogCommand::Kv(kv) => kv::apply(txn, index, &kv, scratch),
        LogCommand::KvTxn(ops) => {
            let outcome = txn::apply(txn, index, &ops, scratch, dry_run::DryRun::default());
            Outcome::Txn(Box::new(outcome))
        }
        LogCommand::Record(ref mut op) => records::apply(txn, index, op, flush),
        LogCommand::RaiseLevel(level) => level::apply(txn, index, level).map_err(unknown)?,
        LogCommand::Replication(command) => replication::apply(txn, index, command),
        LogCommand::Outbox(step) => sessions::shards::apply(txn, index, step, flush),
        LogCommand::Login(command) => login::apply(txn, index, command),
        LogCommand::RaiseIndex(raise) => raise.apply(txn, index),
        LogCommand::Migration(step) => step.apply(txn, observers.staged, index),
        LogCommand::ReapEarly(reap) => {
            tombstones::reap_early(txn, &reap);
            Outcome::Done { ok: true }
        }
        LogCommand::Fact(fact) => fact.apply(txn, index),
        LogCommand::StagedRestore(step) => piecewise::apply(txn, observers.staged, index, step),
        LogCommand::DigestCheck {
            index,
            digest: theirs,
        } => match digests.at(index) {
            Some(ours) if ours != theirs => {
                return Err(FsmError::Divergence {
                    index,
                    ours,
                    theirs,
                });
            }
            _ => Outcome::Done { ok: true },
        },
        LogCommand::Ignorable => Outcome::Done { ok: true },
    })
}
