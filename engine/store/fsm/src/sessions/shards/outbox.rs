//! The outbox of shard 0: numbered messages about sessions, and the rule for what a shard gets next.
//!
//! Invariant: within an epoch, a number stands for one set of live sessions. Where that set changes without
//! messages, a number is skipped, and the gap makes every shard take a full set.

use curia_fault::mutant;
use curia_state::{
    Tables, Txn,
    index::Key,
    records::Session,
    schema::{Change, SystemMetadatas},
};
use serde::{Deserialize, Serialize};
use wire::Index;

use super::{Cursor, Holder, Message, OutboxStep};
use crate::{
    Refusal, restore, rules, sessions,
    system::{OutboxMessage, SessionOutbox, SystemRow},
};

/// Messages that wait for a shard, from which no session is created. An end is never refused.
pub const OUTBOX_MESSAGES_MAX: u64 = 16_384;
/// Most messages, or sessions of a full set, in one command.
pub const BATCH_SESSIONS_MAX: usize = 512;

/// The state of the outbox. The default is that of one that is not open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct OutboxState {
    /// The recovery epoch.
    pub epoch: u64,
    /// The last number in use.
    pub last: u64,
    /// Index of the command that took that number.
    pub last_index: u64,
    /// The last number that all shards have applied.
    pub delivered: u64,
}

impl OutboxState {
    /// The value of `delivered` from which all shards know the sessions of this moment. Opening takes number 1.
    pub fn awaited(&self) -> u64 {
        self.last.max(1)
    }

    /// The numbers that not all shards have applied.
    pub fn pending(&self) -> u64 {
        self.last - self.delivered
    }

    /// Takes the next number, and stores the outbox.
    fn advance(&mut self, txn: &mut Txn<'_>, index: Index) {
        (self.last, self.last_index) = (self.last + 1, index.0);
        txn.set_system(SessionOutbox, self, index);
    }

    /// Drops all messages and skips a number.
    fn skip(mut self, txn: &mut Txn<'_>, index: Index) {
        txn.remove_prefix::<SystemMetadatas>(OutboxMessage::PREFIX.as_bytes());
        self.advance(txn, index);
    }
}

/// The outbox, if it is open.
pub fn get(tables: &Tables) -> Option<OutboxState> {
    tables.system(SessionOutbox)
}

/// Index of the last change of the outbox.
pub fn modify_index(tables: &Tables) -> Index {
    tables.system_index(SessionOutbox).unwrap_or_default()
}

/// Whether this is a change of the outbox.
pub fn is_change(change: &Change) -> bool {
    SessionOutbox.is_set_by(change)
}

fn message(tables: &Tables, number: u64) -> Option<Message> {
    tables.system(OutboxMessage(number))
}

/// Appends the message of a new session. Fails if the outbox is full.
pub(crate) fn created(txn: &mut Txn<'_>, index: Index, session: &Session) -> Result<(), Refusal> {
    let Some(outbox) = get(txn.tables()) else {
        return Ok(());
    };
    if outbox.pending() >= OUTBOX_MESSAGES_MAX {
        return Err(format!(
            "no session can be created: {OUTBOX_MESSAGES_MAX} changes of sessions have not reached every shard; \
             check that each shard has a leader, and try again"
        ).into());
    }
    let holder = rules::new_holder(txn, session);
    append(txn, index, outbox, &Message::Created(holder));
    Ok(())
}

/// Appends the message of a session's end.
pub(crate) fn ended(txn: &mut Txn<'_>, index: Index, session: &Session) {
    if let Some(outbox) = get(txn.tables()) {
        append(txn, index, outbox, &Message::Ended(Holder::of(session)));
    }
}

fn append(txn: &mut Txn<'_>, index: Index, mut outbox: OutboxState, message: &Message) {
    outbox.advance(txn, index);
    txn.set_system(OutboxMessage(outbox.last), message, index);
}

pub(super) fn open(txn: &mut Txn<'_>, index: Index, epoch: u64) -> bool {
    match get(txn.tables()) {
        Some(outbox) if outbox.epoch == epoch && mutant!(EndLostAtElection) => {
            let last = outbox.delivered.max(1);
            txn.set_system(SessionOutbox, &OutboxState { last, ..outbox }, index);
        }
        Some(outbox) if outbox.epoch == epoch => {}
        outbox => {
            let outbox = outbox.unwrap_or_default();
            OutboxState { epoch, ..outbox }.skip(txn, index);
        }
    }
    true
}

pub(super) fn trim(txn: &mut Txn<'_>, index: Index, epoch: u64, through: u64) -> bool {
    let Some(mut outbox) = get(txn.tables()).filter(|it| it.epoch == epoch) else {
        return false;
    };
    let through = through.min(outbox.last);
    if through > outbox.delivered {
        for number in outbox.delivered + 1..=through {
            txn.remove_system(OutboxMessage(number));
        }
        outbox.delivered = through;
        txn.set_system(SessionOutbox, &outbox, index);
    }
    true
}

/// Makes every other shard take a full set.
pub(crate) fn request_full_sets(txn: &mut Txn<'_>, index: Index) {
    if let Some(outbox) = get(txn.tables()) {
        outbox.skip(txn, index);
    }
}

/// The step that a shard with this cursor needs next, with at most `most` sessions.
///
/// If the cursor names a restore, `tables` must be at least as new as the cursor: a restore that is not in progress
/// here then is completed or given up, since shard 0 opens it before any shard switches.
pub fn next(tables: &Tables, epoch: u64, cursor: &Cursor, most: usize) -> Option<OutboxStep> {
    let outbox = get(tables).filter(|it| it.epoch == epoch)?;
    let most = most.clamp(1, BATCH_SESSIONS_MAX);
    let is_same_epoch = cursor.epoch == epoch;
    if is_same_epoch && cursor.number > outbox.last {
        return None;
    }
    let is_pending = |id: &String| {
        let is_under_way = restore::is_under_way(tables, id) && !mutant!(SetReleasesRestoredLocks);
        is_under_way || mutant!(EndLostBetweenSwitches)
    };
    let restore = cursor.restore.clone().filter(is_pending);
    if restore.is_none() {
        let lives = |id: &&String| sessions::get(tables, id).is_some();
        let sessions = Vec::from_iter(cursor.losers.iter().filter(lives).cloned());
        if !sessions.is_empty() {
            return Some(OutboxStep::End { sessions });
        }
    }
    let first = cursor.number.saturating_add(1);
    let has_gap = first <= outbox.last && message(tables, first).is_none();
    if !is_same_epoch || has_gap || restore != cursor.restore {
        let to = Cursor {
            epoch,
            number: outbox.last,
            set_after: None,
            restore,
            losers: Vec::new(),
        };
        return Some(page(tables, cursor, to, None, most));
    }
    if cursor.set_after.is_some() {
        let after = cursor.set_after.clone();
        return Some(page(tables, cursor, cursor.clone(), after, most));
    }
    let numbers = (first..=outbox.last).take(most);
    let messages: Vec<_> = numbers.map_while(|it| message(tables, it)).collect();
    (!messages.is_empty()).then_some(OutboxStep::Messages {
        epoch,
        first,
        messages,
    })
}

/// A page of the full set. Later pages may be newer than `to.number`: the messages after it then repeat changes.
fn page(
    tables: &Tables,
    from: &Cursor,
    mut to: Cursor,
    after: Option<String>,
    most: usize,
) -> OutboxStep {
    let mut rows = tables.sessions.view().cursor();
    if let Some(after) = &after {
        rows.seek(Key::default().lower(after).raw(&[0]).as_bytes());
    }
    let mut sessions = Vec::new();
    while sessions.len() < most
        && let Some(session) = rows.take(1).first()
    {
        sessions.push(Holder::of_live(session));
    }
    let has_more = !rows.take(1).is_empty();
    to.set_after = sessions.last().filter(|_| has_more).map(|it| it.id.clone());
    OutboxStep::Set {
        from: from.clone(),
        to,
        after,
        sessions,
    }
}
