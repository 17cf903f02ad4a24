//! The answer to a question: encoded records, in the groups that are shuffled and dropped together.
//!
//! An answer depends on no single request, so it can be cached and shared.

use std::rc::Rc;

use ahash::AHashMap;
use hickory_proto::{
    op::ResponseCode,
    rr::{Name, RData, Record, RecordType},
    serialize::binary::{BinEncodable, BinEncoder, NameEncoding},
};

use crate::groups::Groups;

/// Items whose positions a shuffle keeps in a list. Of the others, it keeps only those that it has moved.
const LISTED_POSITIONS_MAX: usize = 1024;

/// A resource record in wire format, without compression.
#[derive(Clone, Debug)]
pub(crate) struct Encoded {
    pub(crate) wire: Rc<[u8]>,
    /// Length of the owner name at its start.
    pub(crate) owner_bytes: usize,
    pub(crate) kind: RecordType,
}

impl Encoded {
    /// `None` for a record that cannot be encoded.
    pub(crate) fn new(owner: &Name, ttl_s: u32, data: RData) -> Option<Self> {
        let record = Record::from_rdata(owner.clone(), ttl_s, data);
        let mut wire = Vec::new();
        let mut encoder = BinEncoder::new(&mut wire);
        encoder.set_name_encoding(NameEncoding::Uncompressed);
        record.emit(&mut encoder).ok()?;
        Some(Self {
            wire: wire.into(),
            owner_bytes: wire_bytes(owner),
            kind: record.record_type(),
        })
    }

    /// As [`Self::new`], for data that is encoded already. A service has an address record for each instance.
    pub(crate) fn raw(owner: &Name, ttl_s: u32, kind: RecordType, data: &[u8]) -> Self {
        const CLASS_IN: u16 = 1;
        let mut wire = Vec::with_capacity(owner.len() + 12 + data.len());
        for label in owner {
            wire.push(label.len() as u8);
            wire.extend_from_slice(label);
        }
        wire.push(0);
        let owner_bytes = wire.len();
        wire.extend(u16::from(kind).to_be_bytes());
        wire.extend(CLASS_IN.to_be_bytes());
        wire.extend(ttl_s.to_be_bytes());
        wire.extend((data.len() as u16).to_be_bytes());
        wire.extend_from_slice(data);
        Self {
            wire: wire.into(),
            owner_bytes,
            kind,
        }
    }
}

/// What an [`Rc`] allocates for a value of so many bytes.
pub(crate) fn rc_bytes(value_bytes: usize) -> usize {
    (2 * size_of::<usize>() + value_bytes).next_multiple_of(16)
}

/// Length of a name in wire format, without compression.
pub(crate) fn wire_bytes(name: &Name) -> usize {
    name.iter().map(|label| 1 + label.len()).sum::<usize>() + 1
}

/// Records that are sent together or not at all, such as those of one instance.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub(crate) answers: Vec<Encoded>,
    pub(crate) authorities: Vec<Encoded>,
    /// For the additional section: the addresses of an SRV target.
    pub(crate) addresses: Vec<Encoded>,
    /// For the additional section, if there is room after all answers.
    pub(crate) extras: Vec<Encoded>,
    /// The host name in its CNAME or SRV record, whose addresses are yet to be looked up.
    pub(crate) alias: Option<Box<Name>>,
    /// The records of that host name. A response has as many of them as fit after all groups.
    pub(crate) of_alias: Vec<Encoded>,
}

impl Group {
    /// Its memory in an [`Rc`], bytes.
    pub(crate) fn bytes(&self) -> usize {
        let lists = [
            &self.answers,
            &self.authorities,
            &self.addresses,
            &self.extras,
            &self.of_alias,
        ];
        let of_list = |list: &Vec<Encoded>| {
            let records = list.iter().map(|record| rc_bytes(record.wire.len()));
            list.capacity() * size_of::<Encoded>() + records.sum::<usize>()
        };
        let alias = (self.alias.as_ref()).map_or(0, |name| size_of::<Name>() + name.len());
        rc_bytes(size_of::<Self>()) + lists.into_iter().map(of_list).sum::<usize>() + alias
    }

    /// A group with one answer.
    pub(crate) fn of(answer: Encoded) -> Self {
        Self {
            answers: vec![answer],
            ..Self::default()
        }
    }
}

/// The answer to a question.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) code: ResponseCode,
    pub(crate) groups: Groups,
    /// Where each run of groups ends that every response has in a random order. Empty for a fixed order.
    pub(crate) tiers: Vec<usize>,
    /// Whether any group has an alias.
    pub(crate) has_alias: bool,
    /// Most groups in a response. Leaving out the rest does not count as truncation.
    pub(crate) groups_max: usize,
    /// Whether it may depend on the client's address.
    pub(crate) per_client: bool,
}

impl Answer {
    /// A successful answer with all of these groups, in this order.
    pub(crate) fn of(groups: Vec<Group>) -> Self {
        Self::shared(groups.into_iter().map(Rc::new).collect())
    }

    /// The same for groups that other answers have too.
    pub(crate) fn shared(groups: Vec<Rc<Group>>) -> Self {
        Self {
            code: ResponseCode::NoError,
            has_alias: groups.iter().any(|group| group.alias.is_some()),
            groups: groups.into(),
            tiers: Vec::new(),
            groups_max: usize::MAX,
            per_client: false,
        }
    }

    /// An answer without records.
    pub(crate) fn empty(code: ResponseCode) -> Self {
        Self {
            code,
            ..Self::of(Vec::new())
        }
    }

    /// The groups for one response.
    pub(crate) fn draw(&self) -> impl Iterator<Item = &Rc<Group>> {
        let drawn = positions(self.groups.len(), &self.tiers).take(self.groups_max);
        drawn.map(|at| &self.groups[at])
    }

    /// Its memory in an [`Rc`], without that of its groups, bytes.
    pub(crate) fn own_bytes(&self) -> usize {
        rc_bytes(size_of::<Self>())
            + (self.groups.capacity() + self.tiers.capacity()) * size_of::<usize>()
    }
}

/// The items, shuffled within each run that ends at one of `tiers` (Fisher-Yates, one step per item taken).
pub(crate) fn permutation<'a, T>(
    items: &'a [T],
    tiers: &'a [usize],
) -> impl Iterator<Item = &'a T> {
    positions(items.len(), tiers).map(|at| &items[at])
}

fn positions(len: usize, mut tiers: &[usize]) -> impl Iterator<Item = usize> {
    let mut listed: Vec<u32> = (0..len.min(LISTED_POSITIONS_MAX) as u32).collect();
    let mut moved: Option<AHashMap<usize, u32>> = None;
    let mut replace = move |at: usize, new: u32| match listed.get_mut(at) {
        Some(old) => std::mem::replace(old, new),
        None => moved
            .get_or_insert_default()
            .insert(at, new)
            .unwrap_or(at as u32),
    };
    (0..len).map(move |at| {
        while tiers.first().is_some_and(|end| *end <= at) {
            tiers = &tiers[1..];
        }
        let drawn = tiers
            .first()
            .map_or(at, |end| fastrand::usize(at..len.min(*end)));
        let first = replace(at, 0);
        (if drawn == at {
            first
        } else {
            replace(drawn, first)
        }) as usize
    })
}
