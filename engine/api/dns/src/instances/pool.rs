//! The records of a long list of instances, updated in place by the runs of rows that have changed.
//!
//! Each response draws its own order, so the records are kept in none.
//!
//! Invariant: `rows` counts the digests in `runs`, and each of its groups is in `direct` or in `aliases`.

use std::{
    collections::{BTreeMap, hash_map::Entry},
    mem,
    rc::Rc,
};

use ahash::AHashMap;
use curia_query::shared::Listing;
use curia_runtime::pacing::wait_for_slice;
use hickory_proto::rr::RecordType;

use super::{Builder, KNOWN_ROW_BYTES, Member, SLICE_BYTES, data_of, table_bytes};
use crate::{
    answer::{Answer, Group},
    catalog::ReadError,
    groups::Groups,
};

/// The rows behind the answer to one question.
#[derive(Default)]
pub(super) struct Pool {
    /// That of the builder which has made the records.
    salt: u128,
    /// The digest of each [run](Listing::runs), with those of its rows that have the tag.
    runs: Vec<(u128, Box<[u128]>)>,
    /// By digest, with the number of equal rows.
    rows: AHashMap<u128, (usize, Member)>,
    healthy_rows: usize,
    rows_bytes: usize,
    /// Addresses or SRV records.
    direct: Distinct,
    /// The groups of `direct`, spare or not, whose target is a host name.
    named_targets: usize,
    /// CNAME records.
    aliases: Distinct,
    /// The rows that its updates have looked at.
    #[cfg(test)]
    pub(super) visited: usize,
}

impl Pool {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Its memory, bytes.
    pub(super) fn bytes(&self) -> usize {
        let runs = self
            .runs
            .iter()
            .map(|run| 2 * size_of_val(run) + size_of_val(&*run.1));
        let groups = self.direct.bytes() + self.aliases.bytes();
        size_of::<Self>() + self.rows_bytes + table_bytes(&self.rows) + groups + runs.sum::<usize>()
    }

    /// The pool with the rows of `listing`.
    pub(super) async fn updated(
        mut self,
        builder: &Builder<'_>,
        listing: &Listing,
    ) -> Result<Self, ReadError> {
        if self.salt != builder.salt {
            self = Self {
                salt: builder.salt,
                ..Self::default()
            };
        }
        if self.runs.is_empty() && builder.tag.is_none() {
            self.rows.reserve(listing.len());
        }
        let mut known = AHashMap::with_capacity(self.runs.len());
        let mut gone = Vec::<Box<[u128]>>::new();
        for (digest, rows) in mem::take(&mut self.runs) {
            gone.extend(known.insert(digest, rows));
        }
        let mut parsed = 0;
        for (digest, run) in listing.runs() {
            if let Some(rows) = known.remove(&digest) {
                self.runs.push((digest, rows));
                continue;
            }
            #[cfg(test)]
            {
                self.visited += run.len();
            }
            let mut rows = Vec::new();
            for at in run {
                pause_if_due(&mut parsed).await;
                let row = listing.row_digest(at);
                if let Some((count, _)) = self.rows.get_mut(&row) {
                    *count += 1;
                } else {
                    let (member, bytes) = builder.parse(listing.row(at).text)?;
                    parsed += bytes;
                    let Some(member) = member else { continue };
                    self.add(row, member);
                }
                rows.push(row);
            }
            self.runs.push((digest, rows.into()));
        }
        for row in gone.iter().chain(known.values()).flatten() {
            pause_if_due(&mut parsed).await;
            self.remove(*row);
        }
        Ok(self)
    }

    /// The answer with its records.
    pub(super) fn answer(&self, builder: &Builder<'_>) -> Answer {
        let has_only_aliases = self.direct.groups.is_empty();
        let (groups, has_alias) = match has_only_aliases {
            true => (&self.aliases.groups, !self.aliases.groups.is_empty()),
            false => (&self.direct.groups, self.named_targets > 0),
        };
        Answer {
            groups: groups.clone(),
            tiers: vec![groups.len()],
            has_alias,
            ..builder.empty_answer(self.healthy_rows > 0, has_only_aliases)
        }
    }

    fn add(&mut self, row: u128, member: Member) {
        self.healthy_rows += usize::from(member.is_healthy);
        if let Some((data, group)) = &member.group {
            self.rows_bytes += group.bytes();
            self.named_targets += usize::from(has_named_target(group));
            self.place_of(group).add(*data, row, Rc::clone(group));
        }
        self.rows.insert(row, (1, member));
    }

    fn remove(&mut self, row: u128) {
        let Entry::Occupied(mut entry) = self.rows.entry(row) else {
            unreachable!("the rows of each run are counted");
        };
        entry.get_mut().0 -= 1;
        if entry.get().0 > 0 {
            return;
        }
        let (_, member) = entry.remove();
        self.healthy_rows -= usize::from(member.is_healthy);
        if let Some((data, group)) = &member.group {
            self.rows_bytes -= group.bytes();
            self.named_targets -= usize::from(has_named_target(group));
            self.place_of(group).remove(*data, row);
        }
    }

    fn place_of(&mut self, group: &Group) -> &mut Distinct {
        match group.answers[0].kind {
            RecordType::CNAME => &mut self.aliases,
            _ => &mut self.direct,
        }
    }
}

fn has_named_target(group: &Group) -> bool {
    group.alias.is_some() && group.answers[0].kind == RecordType::SRV
}

/// Counts a row, and yields at the end of a slice.
async fn pause_if_due(parsed: &mut usize) {
    *parsed += KNOWN_ROW_BYTES;
    if *parsed > SLICE_BYTES {
        *parsed = 0;
        wait_for_slice().await;
    }
}

/// Groups of which no two have the same data.
#[derive(Default)]
struct Distinct {
    groups: Groups,
    /// By the digest of the data.
    positions: AHashMap<u128, usize>,
    /// The groups whose data another row provides, by the digests of the data and of their row.
    spare: BTreeMap<(u128, u128), Rc<Group>>,
}

impl Distinct {
    fn bytes(&self) -> usize {
        table_bytes(&self.positions)
            + self.groups.len() * size_of::<Rc<Group>>()
            + 2 * self.spare.len() * size_of::<(u128, u128, Rc<Group>)>()
    }

    fn add(&mut self, data: u128, row: u128, group: Rc<Group>) {
        match self.positions.entry(data) {
            Entry::Occupied(_) => drop(self.spare.insert((data, row), group)),
            Entry::Vacant(entry) => {
                entry.insert(self.groups.len());
                self.groups.push(group);
            }
        }
    }

    fn remove(&mut self, data: u128, row: u128) {
        if self.spare.remove(&(data, row)).is_some() {
            return;
        }
        let at = self.positions[&data];
        let equal = (data, 0)..=(data, u128::MAX);
        if let Some((_, group)) = self.spare.extract_if(equal, |_, _| true).next() {
            return self.groups.set(at, group);
        }
        self.positions.remove(&data);
        if let Some(last) = self.groups.pop().filter(|_| at < self.groups.len()) {
            self.positions.insert(data_of(&last), at);
            self.groups.set(at, last);
        }
    }
}
