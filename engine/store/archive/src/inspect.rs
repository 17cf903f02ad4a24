//! Summarizes a snapshot archive without keeping its contents.
//!
//! Reports the number and size of the rows of each kind, and of KV rows by key prefix.

use std::{collections::BTreeMap, io::Read};

use curia_collections::ColdSort;

use super::{ArchiveError, consul, rows::Rows};

/// Some of an archive's rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The kind of row, or the beginning of keys.
    pub name: String,
    /// How many.
    pub count: u64,
    /// Their length, bytes.
    pub bytes: u64,
}

/// What an archive has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// By kind, the longest first.
    pub kinds: Vec<Stats>,
    /// By the beginnings of keys, the longest first.
    pub keys: Vec<Stats>,
}

/// How keys are grouped.
#[derive(Clone, Copy, Debug)]
pub struct KeyGroups<'f> {
    /// So many segments of a key count.
    pub depth: usize,
    /// What a key begins with, or it is passed over.
    pub filter: &'f str,
}

type Counts = BTreeMap<String, (u64, u64)>;

/// Looks through the rows of `state.bin`.
pub fn survey(state: impl Read, groups: Option<KeyGroups<'_>>) -> Result<Survey, ArchiveError> {
    survey_rows(Rows::new(state), groups)
}

fn survey_rows(mut rows: Rows<'_>, groups: Option<KeyGroups<'_>>) -> Result<Survey, ArchiveError> {
    let _: consul::Header = rows.value("header")?;
    let (mut kinds, mut keys) = (Counts::new(), Counts::new());
    loop {
        let begun = rows.offset();
        let Some(kind) = rows.next_kind()? else { break };
        let name = consul::kind_name(kind).map_or_else(|| format!("type {kind}"), str::to_owned);
        let mut group = None;
        match (kind, groups) {
            (consul::KVS, Some(groups)) => {
                let key: consul::Key = rows.value(&name)?;
                group = groups.of(&String::from_utf8_lossy(&key.key));
            }
            _ => rows.skip(&name)?,
        }
        let bytes = rows.offset() - begun;
        let count = |counts: &mut Counts, name| {
            let (count, sum) = counts.entry(name).or_default();
            (*count, *sum) = (*count + 1, *sum + bytes);
        };
        count(&mut kinds, name);
        if let Some(group) = group {
            count(&mut keys, group);
        }
    }
    let (kinds, keys) = (sorted(kinds), sorted(keys));
    Ok(Survey { kinds, keys })
}

impl KeyGroups<'_> {
    fn of(&self, key: &str) -> Option<String> {
        let segments = key.split('/').take(self.depth.max(1));
        let group = segments.collect::<Vec<_>>().join("/");
        key.starts_with(self.filter).then_some(group)
    }
}

fn sorted(counts: Counts) -> Vec<Stats> {
    let mut all: Vec<Stats> = counts
        .into_iter()
        .map(|(name, (count, bytes))| Stats { name, count, bytes })
        .collect();
    all.cold_sort_by_key(|stats| std::cmp::Reverse(stats.bytes));
    all
}
