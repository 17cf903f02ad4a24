//! Classifies commands by the memory that they need.
//!
//! Unlike on disk, a row that is replaced frees its room at once, so the class depends on the state. Only a shard
//! that is short of memory asks.

use std::cell::Cell;

use curia_state::{
    RecordRow, Tables,
    index::Key,
    records::{Check, Record, Service, catalog::SERF_HEALTH},
    table::{Table, TableDef},
};
use wire::{KeyOp, KvVerb, Ttl, TxnOp};

use super::{
    ClassifiedCommand,
    growth::{COORDINATION_COMMAND_BYTES_MAX, Growth},
};
use crate::{
    catalog::{CatalogVerb, RegisterRequest, checks, services},
    txn_catalog::MixedOp,
};

/// The flags of the keys of Consul's semaphore, one of which lists the holders.
pub const SEMAPHORE_FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;
/// How the ids of the checks of maintenance mode begin. A new one counts as an update, so that an instance can be drained.
const MAINTENANCE_CHECKS: [&str; 2] = ["_node_maintenance", "_service_maintenance:"];
/// Bytes by which an update may be longer than each record that it replaces: its own fields, and a new status.
const UPDATE_SLACK_BYTES: usize = 256;
/// The same for a growing update. A check's output has up to 4 KiB.
const GROWING_UPDATE_SLACK_BYTES: usize = UPDATE_SLACK_BYTES + 4096;
/// Most bytes of tags that the checks of an update copy. It bounds the work of comparing them.
const UPDATE_TAGS_BYTES_MAX: usize = 4 << 20;

/// The memory that a command needs. Later kinds are refused earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// It deletes, renews or releases.
    Nothing,
    /// It replaces values by ones that are no longer. Views may keep the old ones.
    Replacement,
    /// It replaces records by ones of about their size, such as a check with another status.
    Update,
    /// It creates a session, acquires a lock, or registers the node of an agent, which sessions need.
    Coordination,
    /// It replaces records by somewhat larger ones.
    GrowingUpdate,
    /// It loads a piece of a restore.
    Restore,
    /// It may add any data.
    Data,
}

impl Need {
    /// The need of a command.
    pub fn of(command: &ClassifiedCommand, tables: &Tables) -> Self {
        let command_bytes = command.bytes().len();
        let classifier = Classifier {
            tables,
            command_bytes,
            copied_bytes: Cell::new(0),
        };
        match command.content() {
            Ok(content) => content.need(&classifier),
            Err(_) => Self::Data,
        }
    }
}

/// Finds the need of a command from the rows that it would replace.
pub(crate) struct Classifier<'a> {
    pub tables: &'a Tables,
    command_bytes: usize,
    /// The tags that the checks so far copy, bytes.
    copied_bytes: Cell<usize>,
}

impl Classifier<'_> {
    /// The need of a command that replaces nothing, and has this growth unless it is too long.
    pub(crate) fn by_length(&self, growth: Growth) -> Need {
        match growth.with_length(self.command_bytes) {
            Growth::Shrinks | Growth::Keeps => Need::Nothing,
            Growth::Coordinates => Need::Coordination,
            Growth::Grows => Need::Data,
        }
    }

    pub(crate) fn operation(&self, op: &TxnOp<'_>) -> Need {
        let Ok(checked) = op.check() else {
            return Need::Data;
        };
        if matches!(op.args.ttl(), Ttl::Ms(_)) && self.tables.ttl_ms(op.key).is_none() {
            return Need::Data;
        }
        let write = |verb| self.key(verb, op.key, op.value, op.flags);
        match checked {
            KeyOp::Put { .. } | KeyOp::PutWithTtl { .. } => write(KvVerb::Set),
            KeyOp::Lock { .. } => write(KvVerb::Lock),
            KeyOp::Unlock { .. } => write(KvVerb::Unlock),
            // A number grows by a few bytes at most.
            KeyOp::Add { key, .. } if self.tables.kvs.get(key).is_some() => Need::Replacement,
            KeyOp::Add { .. } | KeyOp::Append { .. } => Need::Data,
            KeyOp::Delete { .. }
            | KeyOp::DeleteTree { .. }
            | KeyOp::Expire { .. }
            | KeyOp::Read(_) => Need::Nothing,
        }
    }

    pub(crate) fn key(&self, verb: KvVerb, key: &[u8], value: &[u8], flags: u64) -> Need {
        use KvVerb::{Cas, Lock, Set, Unlock};
        if !matches!(verb, Set | Cas | Lock | Unlock) {
            return Need::Nothing;
        }
        let replaced = self
            .tables
            .kvs
            .get(key)
            .filter(|old| old.value().len() >= value.len());
        let is_small = self.command_bytes <= COORDINATION_COMMAND_BYTES_MAX;
        match (verb, replaced) {
            (Unlock, Some(_)) if is_small => Need::Nothing,
            (Lock, Some(old)) if old.session().is_empty() => Need::Coordination,
            (Lock, Some(_)) if is_small => Need::Update,
            (_, Some(_)) => Need::Replacement,
            (Lock | Unlock, None) if is_small => Need::Coordination,
            (_, None) if is_small && flags == SEMAPHORE_FLAGS => Need::Coordination,
            (_, None) => Need::Data,
        }
    }

    pub(crate) fn registration(&self, request: &RegisterRequest) -> Need {
        let (tables, mut node) = (self.tables, Key::default());
        node.lower(&request.node);
        let on_node = |id: &str, name: &str| {
            let mut key = node.clone();
            key.lower(if id.is_empty() { name } else { id });
            key
        };
        let service = request
            .service
            .iter()
            .map(|it| length(&tables.services, &on_node(&it.id, &it.service)));
        let checks = request.check.iter().chain(&request.checks);
        let checks = checks.map(|it| {
            let is_maintenance = MAINTENANCE_CHECKS
                .iter()
                .any(|id| it.check_id.starts_with(id));
            length(&tables.checks, &on_node(&it.check_id, &it.name)).or(is_maintenance.then_some(0))
        });
        let need = self.update(service.chain(checks).chain([length(&tables.nodes, &node)]));
        let mut checks = request.check.iter().chain(&request.checks).peekable();
        let written = Vec::from_iter(&request.service);
        if checks
            .clone()
            .any(|it| self.copies_more(&request.node, it, &written))
        {
            return Need::Data;
        }
        let is_agent = request.service.is_none()
            && checks.peek().is_some()
            && checks.all(|it| it.check_id == SERF_HEALTH)
            && self.command_bytes <= COORDINATION_COMMAND_BYTES_MAX;
        match is_agent {
            true => need.min(Need::Coordination),
            false => need,
        }
    }

    pub(crate) fn transaction(&self, ops: &[MixedOp]) -> Need {
        use CatalogVerb::{Cas, Set};
        let (tables, mut need, mut replaced) = (self.tables, Need::Nothing, Vec::new());
        let mut written = Vec::new();
        for op in ops {
            match op {
                MixedOp::Kv(op) => need = need.max(self.operation(&op.op())),
                MixedOp::Node {
                    verb: Set | Cas,
                    node,
                } => replaced.push(stored(&tables.nodes, node)),
                MixedOp::Service {
                    verb: Set | Cas,
                    service,
                } => {
                    written.push(&**service);
                    replaced.push(stored(&tables.services, service));
                }
                MixedOp::Check {
                    verb: Set | Cas,
                    check,
                } => {
                    if self.copies_more(&check.node, check, &written) {
                        return Need::Data;
                    }
                    replaced.push(stored(&tables.checks, check));
                }
                _ => {}
            }
        }
        need.max(self.update(replaced))
    }

    /// Whether a stored check would gain more of its service's tags than an update may add. `written` are the services
    /// that the command writes before it.
    fn copies_more(&self, node: &str, check: &Check, written: &[&Service]) -> bool {
        let id = match check.check_id.is_empty() {
            true => &check.name,
            false => &check.check_id,
        };
        let Some(held) = checks::get(self.tables, node, id) else {
            return false;
        };
        let bytes =
            |tags: &[String]| size_of_val(tags) + tags.iter().map(String::len).sum::<usize>();
        let stored = || services::get(self.tables, node, &check.service_id).map(|row| &**row);
        let service = written
            .iter()
            .copied()
            .rfind(|it| it.id == check.service_id)
            .or_else(stored);
        let new = service.map_or(0, |it| bytes(&it.tags));
        let old = bytes(&held.service_tags);
        self.copied_bytes.update(|sum| sum + new.max(old));
        new > old + GROWING_UPDATE_SLACK_BYTES || self.copied_bytes.get() > UPDATE_TAGS_BYTES_MAX
    }

    pub(crate) fn update_of<T: Record>(
        &self,
        table: &Table<impl TableDef<Row = RecordRow<T>>>,
        records: &[T],
    ) -> Need {
        self.update(records.iter().map(|record| stored(table, record)))
    }

    /// The need of a command that replaces records of these lengths; `None` for each new one.
    pub(crate) fn update(&self, replaced: impl IntoIterator<Item = Option<usize>>) -> Need {
        let add = |(rows, bytes), length: Option<usize>| Some((rows + 1, bytes + length?));
        let Some((rows, bytes)) = replaced.into_iter().try_fold((0, 0), add) else {
            return Need::Data;
        };
        match self.command_bytes.saturating_sub(bytes).checked_div(rows) {
            None => Need::Nothing,
            Some(growth) if growth <= UPDATE_SLACK_BYTES => Need::Update,
            Some(growth) if growth <= GROWING_UPDATE_SLACK_BYTES => Need::GrowingUpdate,
            Some(_) => Need::Data,
        }
    }
}

/// The length of the record that `new` would replace.
pub(crate) fn stored<T: Record>(
    table: &Table<impl TableDef<Row = RecordRow<T>>>,
    new: &T,
) -> Option<usize> {
    let mut key = Key::default();
    new.primary_key(&mut key);
    length(table, &key)
}

fn length<T: Record>(table: &Table<impl TableDef<Row = RecordRow<T>>>, key: &Key) -> Option<usize> {
    Some(table.get(key.as_bytes())?.encoded_bytes())
}
