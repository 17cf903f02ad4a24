//! Ranges of keys, and the query that reads one.
//!
//! A range has an inclusive start and an exclusive end, in byte order and whatever its direction. "After a key" is
//! therefore a start of that key and a zero byte, or in reverse an end of that key.

use bytes::Bytes;
use flatbuffers::WIPOffset;

use crate::{
    InvalidOp, Part, WireError,
    codec::{self, Builder},
    generated::wire as fb,
    limits,
};

/// A part of the keys under a prefix, and the order in which it is read. Bounds are whole keys; those outside the prefix
/// are clamped to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyRange<'a> {
    /// Only keys that are not less than this one; empty for no bound.
    pub start: &'a [u8],
    /// Only keys that are less than this one; empty for no bound.
    pub end: &'a [u8],
    /// Descending order, from the end.
    pub reverse: bool,
    /// Most rows or names to return; 0 for no limit.
    pub limit: u64,
}

impl KeyRange<'_> {
    /// Whether `key` is within the bounds.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start <= key && (self.end.is_empty() || key < self.end)
    }

    #[inline]
    pub(crate) fn check(&self) -> Result<(), InvalidOp> {
        Part::Start.check(self.start.len())?;
        Part::End.check(self.end.len())
    }
}

/// What a [`KvRange`] returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Select {
    /// The rows, as [`ReplyBody::Rows`](crate::ReplyBody::Rows).
    #[default]
    Rows = 0,
    /// The names, as [`ReplyBody::Keys`](crate::ReplyBody::Keys).
    Names = 1,
    /// The number of keys, as [`ReplyBody::Count`](crate::ReplyBody::Count). The limit does not apply.
    Count = 2,
}

impl Select {
    /// Every selection, in the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Rows, Self::Names, Self::Count];
}

/// A query for a range of the keys under a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvRange {
    /// The prefix; empty for all.
    pub prefix: Bytes,
    /// As [`KeyRange::start`].
    pub start: Bytes,
    /// As [`KeyRange::end`].
    pub end: Bytes,
    /// As [`KeyRange::reverse`].
    pub reverse: bool,
    /// As [`KeyRange::limit`].
    pub limit: u64,
    /// What to return.
    pub select: Select,
    /// With [`Select::Names`], names are cut after the first separator past the prefix; empty for none.
    pub separator: Bytes,
}

impl KvRange {
    /// The bounds, the order and the limit.
    pub fn range(&self) -> KeyRange<'_> {
        KeyRange {
            start: &self.start,
            end: &self.end,
            reverse: self.reverse,
            limit: self.limit,
        }
    }

    /// Narrows the range to what follows `key` in its order. An empty key changes nothing.
    pub fn continue_after(&mut self, key: &[u8]) {
        if key.is_empty() {
            return;
        }
        if !self.reverse && self.start[..] <= *key {
            self.start = Bytes::from([key, &[0]].concat());
        } else if self.reverse && (self.end.is_empty() || *key < self.end[..]) {
            self.end = Bytes::copy_from_slice(key);
        }
    }

    #[cold]
    pub(crate) fn detached(&self) -> Box<Self> {
        Box::new(Self {
            prefix: Bytes::copy_from_slice(&self.prefix),
            start: Bytes::copy_from_slice(&self.start),
            end: Bytes::copy_from_slice(&self.end),
            separator: Bytes::copy_from_slice(&self.separator),
            ..*self
        })
    }

    #[cold]
    pub(crate) fn read(bytes: &Bytes, table: &fb::KvRange<'_>) -> Result<Box<Self>, WireError> {
        let Some(&select) = Select::ALL.get(usize::from(table.select())) else {
            let why = format_args!("unknown selection {}", table.select());
            return Err(codec::malformed("range", why));
        };
        let read = Self {
            prefix: codec::shared(bytes, table.prefix()),
            start: codec::shared(bytes, table.start()),
            end: codec::shared(bytes, table.end()),
            reverse: table.reverse(),
            limit: table.limit(),
            select,
            separator: codec::shared(bytes, table.separator()),
        };
        codec::at_most("key", read.prefix.len(), limits::KEY_BYTES_MAX)?;
        codec::at_most("key", read.separator.len(), limits::KEY_BYTES_MAX)?;
        read.range().check().map_err(WireError::of_op)?;
        Ok(Box::new(read))
    }

    #[cold]
    pub(crate) fn build(&self, builder: &mut Builder) -> WIPOffset<fb::KvRange<'static>> {
        let args = fb::KvRangeArgs {
            prefix: codec::put_some(builder, &self.prefix),
            start: codec::put_some(builder, &self.start),
            end: codec::put_some(builder, &self.end),
            reverse: self.reverse,
            limit: self.limit,
            select: self.select as u8,
            separator: codec::put_some(builder, &self.separator),
        };
        fb::KvRange::create(builder, &args)
    }
}
