//! Builds the answer for a list of instances, in slices.
//!
//! A row is parsed and encoded only if the previous answer to the question did not have it. An answer has all
//! instances, and each response draws its own. A long list without an order is updated in a [`Pool`].

mod pool;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, rc::Rc};

use ahash::{AHashMap, AHashSet};
use curia_gateway::{json_elements::Elements, json_stream::JsonStream};
use curia_query::shared::{Listing, digest};
use curia_runtime::pacing::wait_for_slice;
use hickory_proto::{op::ResponseCode, rr::RecordType};
use pool::Pool;
use serde_json::value::RawValue;

use crate::{
    answer::{Answer, Group},
    catalog::ReadError,
    records::{Executed, Instance, Records},
};

/// Text that is parsed between two yields, bytes.
const SLICE_BYTES: usize = 64 * 1024;
/// How much text a row counts as that need not be parsed, bytes.
const KNOWN_ROW_BYTES: usize = 16;
/// Rows from which a list is pooled.
const POOLED_ROWS_MIN: usize = 1024;

/// What a row contributes to an answer.
#[derive(Clone)]
pub(crate) struct Member {
    is_healthy: bool,
    /// Its records, with the digest of the first one's data.
    group: Option<(u128, Rc<Group>)>,
}

/// The rows behind an answer.
#[derive(Default)]
pub(crate) struct Members {
    by_digest: AHashMap<u128, Member>,
    /// In place of that, for a long list. The next answer takes it over.
    pool: RefCell<Option<Box<Pool>>>,
}

impl Members {
    pub(crate) fn len(&self) -> usize {
        self.by_digest.len() + self.pool.borrow().as_deref().map_or(0, Pool::len)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The memory of the rows and of their groups, bytes.
pub(crate) fn members_bytes(members: &Members) -> usize {
    let groups = members
        .by_digest
        .values()
        .filter_map(|member| member.group.as_ref());
    let pool = members.pool.borrow().as_deref().map_or(0, Pool::bytes);
    pool + table_bytes(&members.by_digest) + groups.map(|(_, group)| group.bytes()).sum::<usize>()
}

/// The memory of a hash table, which has a control byte for each slot, and fills at most seven of eight; bytes.
fn table_bytes<V>(table: &AHashMap<u128, V>) -> usize {
    (table.capacity() * 8).div_ceil(7) * (1 + size_of::<(u128, V)>())
}

/// The digest of a group's first record without its owner, which has the case of whichever question came first.
fn data_of(group: &Group) -> u128 {
    let first = &group.answers[0];
    digest(&first.wire[first.owner_bytes..])
}

type Built = Result<(Answer, Members), ReadError>;

/// The healthy instances of a service that have the tag, in a random order.
pub(crate) async fn of_service(
    records: Records<'_>,
    service: &str,
    tag: Option<&str>,
    mut text: JsonStream,
    known: &Members,
) -> Built {
    let mut builder = Builder::new(records, records.options.service_ttl_s(service), known);
    builder.tag = tag.map(str::to_lowercase);
    if let Some(listing) = text.listing().await {
        if listing.len() >= POOLED_ROWS_MIN {
            return builder.pooled(listing).await;
        }
        builder.add_all(listing).await?;
    } else {
        let mut elements = Elements::of(text);
        while let Some(some) = elements.next().await? {
            for row in serde_json::from_slice::<Vec<&RawValue>>(&some)? {
                builder.add(digest(row.get().as_bytes()), row.get().as_bytes())?;
            }
        }
    }
    Ok(builder.finish(&[usize::MAX]))
}

/// The instances that a prepared query has selected, in their order, which is random within each of `tiers`.
pub(crate) async fn of_execution(
    records: Records<'_>,
    mut text: JsonStream,
    tiers: &[usize],
    known: &Members,
) -> Built {
    let listing = match text.listing().await {
        Some(listing) => listing.clone(),
        None => {
            let elements = Elements::of_member(text, "Nodes").await?;
            let elements = elements.map_err(|_| ReadError::NotFound)?;
            elements.collect(|_| Ok(true)).await?
        }
    };
    let executed = [&listing.head[..], b"[]", &listing.tail].concat();
    let executed: Executed = serde_json::from_slice(&executed)?;
    let there = Records {
        datacenter: &executed.datacenter,
        ..records
    };
    let mut builder = Builder::new(there, executed.ttl_s(records.options), known);
    builder.is_execution = true;
    if listing.len() >= POOLED_ROWS_MIN && tiers == [listing.len()] {
        return builder.pooled(&listing).await;
    }
    builder.add_all(&listing).await?;
    Ok(builder.finish(tiers))
}

struct Builder<'a> {
    records: Records<'a>,
    ttl_s: u32,
    /// A prepared query has its own rules of health.
    is_execution: bool,
    /// The tag that instances must have, in lower case.
    tag: Option<String>,
    /// The digest of what else the records depend on, besides the question and the options.
    salt: u128,
    known: &'a Members,
    members: AHashMap<u128, Member>,
    /// Each with the position of its row.
    groups: Vec<(usize, Rc<Group>)>,
    seen: AHashSet<u128>,
    rows: usize,
    has_healthy: bool,
}

impl<'a> Builder<'a> {
    fn new(records: Records<'a>, ttl_s: u32, known: &'a Members) -> Self {
        Self {
            records,
            ttl_s,
            is_execution: false,
            tag: None,
            salt: digest(records.datacenter.as_bytes()) ^ u128::from(ttl_s),
            known,
            members: AHashMap::with_capacity(known.by_digest.len()),
            groups: Vec::new(),
            seen: AHashSet::with_capacity(known.by_digest.len()),
            rows: 0,
            has_healthy: false,
        }
    }

    async fn pooled(&self, listing: &Listing) -> Built {
        let last = self.known.pool.take().unwrap_or_default();
        let pool = Box::pin(last.updated(self, listing)).await?;
        let answer = pool.answer(self);
        let members = Members {
            pool: Some(Box::new(pool)).into(),
            ..Members::default()
        };
        Ok((answer, members))
    }

    async fn add_all(&mut self, listing: &Listing) -> Result<(), ReadError> {
        if self.tag.is_none() {
            self.members.reserve(listing.len());
            self.seen.reserve(listing.len());
            self.groups.reserve(listing.len());
        }
        let mut parsed = 0;
        for at in 0..listing.len() {
            if parsed > SLICE_BYTES {
                parsed = 0;
                wait_for_slice().await;
            }
            parsed += self.add(listing.row_digest(at), listing.row(at).text)?;
        }
        Ok(())
    }

    /// Adds a row. Returns how much text that counts as, bytes.
    fn add(&mut self, digest: u128, row: &[u8]) -> Result<usize, ReadError> {
        let (member, bytes) = match self.known.by_digest.get(&(digest ^ self.salt)) {
            Some(known) => (known.clone(), KNOWN_ROW_BYTES),
            None => match self.parse(row)? {
                (Some(member), bytes) => (member, bytes),
                (None, bytes) => return Ok(bytes),
            },
        };
        self.has_healthy |= member.is_healthy;
        if let Some((data, group)) = &member.group
            && self.seen.insert(*data)
        {
            self.groups.push((self.rows, Rc::clone(group)));
        }
        self.rows += 1;
        self.members.insert(digest ^ self.salt, member);
        Ok(bytes)
    }

    /// What a row contributes, and how much text that counts as, bytes. One without the tag is not kept, or each tag
    /// would hold the whole service.
    fn parse(&self, row: &[u8]) -> Result<(Option<Member>, usize), ReadError> {
        if !self.may_have_tag(row) {
            return Ok((None, KNOWN_ROW_BYTES));
        }
        let instance: Instance = serde_json::from_slice(row)?;
        let has_tag = self.tag.as_ref().is_none_or(|tag| instance.has_tag(tag));
        Ok((has_tag.then(|| self.member(&instance)), row.len()))
    }

    /// False if the text of a row shows, without being parsed, that it lacks the tag.
    fn may_have_tag(&self, row: &[u8]) -> bool {
        let Some(tag) = self.tag.as_ref().filter(|tag| !tag.is_empty()) else {
            return true;
        };
        let is_literal = row.is_ascii() && !row.contains(&b'\\');
        !is_literal || (row.windows(tag.len())).any(|it| it.eq_ignore_ascii_case(tag.as_bytes()))
    }

    fn member(&self, instance: &Instance) -> Member {
        let is_healthy = self.is_execution || self.records.is_healthy(instance);
        let group = is_healthy.then(|| self.records.instance(instance, self.ttl_s));
        let group = group.flatten().map(|it| (data_of(&it), Rc::new(it)));
        Member { is_healthy, group }
    }

    /// The answer without its groups.
    fn empty_answer(&self, has_healthy: bool, has_only_aliases: bool) -> Answer {
        Answer {
            // A name has either addresses or one CNAME (RFC 1034, section 3.6.2).
            groups_max: match self.records.kind {
                RecordType::SRV => usize::MAX,
                _ if has_only_aliases => 1,
                _ => self.records.options.addresses_max,
            },
            per_client: self.is_execution,
            ..Answer::empty(match has_healthy {
                true => ResponseCode::NoError,
                false => ResponseCode::NXDomain,
            })
        }
    }

    fn finish(mut self, tiers: &[usize]) -> (Answer, Members) {
        let mut groups = std::mem::take(&mut self.groups);
        let has_only_aliases = groups.iter().all(|(_, group)| group.alias.is_some());
        if self.records.kind != RecordType::SRV && !has_only_aliases {
            groups.retain(|(_, group)| group.alias.is_none());
        }
        let in_groups = |end: &usize| groups.partition_point(|(row, _)| row < end);
        let answer = Answer {
            tiers: tiers.iter().map(in_groups).collect(),
            has_alias: groups.iter().any(|(_, group)| group.alias.is_some()),
            groups: Vec::from_iter(groups.into_iter().map(|(_, group)| group)).into(),
            ..self.empty_answer(self.has_healthy, has_only_aliases)
        };
        let members = Members {
            by_digest: self.members,
            pool: RefCell::default(),
        };
        (answer, members)
    }
}
