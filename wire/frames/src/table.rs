//! A flatbuffers table whose fields are checked as they are read.
//!
//! Each read makes the checks that the flatbuffers verifier makes for that field, and returns `None` if one fails.

/// A table in a buffer.
pub(crate) struct Table<'a> {
    bytes: &'a [u8],
    at: usize,
    vtable: &'a [u8],
}

/// A vector of tables.
#[derive(Clone, Copy, Default)]
pub(crate) struct Tables<'a> {
    bytes: &'a [u8],
    /// The position of the first offset.
    start: usize,
    len: usize,
}

/// The scalar at `at`, which must be aligned to its size.
fn aligned<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    let scalar = bytes.get(at..)?.first_chunk()?;
    at.is_multiple_of(N).then_some(*scalar)
}

/// The position that the offset at `at` points to.
fn follow(bytes: &[u8], at: usize) -> Option<usize> {
    at.checked_add(u32::from_le_bytes(aligned(bytes, at)?) as usize)
}

impl<'a> Table<'a> {
    /// The table that the offset at `at` points to. That of the root is at 0.
    #[inline]
    pub(crate) fn behind(bytes: &'a [u8], at: usize) -> Option<Self> {
        let at = follow(bytes, at)?;
        let back = i32::from_le_bytes(aligned(bytes, at)?);
        let start = at.checked_add_signed((back as isize).checked_neg()?)?;
        let length = usize::from(u16::from_le_bytes(aligned(bytes, start)?));
        let vtable = bytes.get(start..start + length)?;
        length
            .is_multiple_of(2)
            .then_some(Self { bytes, at, vtable })
    }

    /// Whether its vtable ends with the field `last`, or before it.
    pub(crate) fn ends_with(&self, last: u16) -> bool {
        self.vtable.len() <= usize::from(last) + 2
    }

    /// The position of a field; `None` if it is absent.
    #[inline]
    pub(crate) fn field(&self, slot: u16) -> Option<usize> {
        let offset = u16::from_le_bytes(aligned(self.vtable, usize::from(slot))?);
        (offset != 0).then_some(self.at + usize::from(offset))
    }

    /// An absent scalar is zero.
    #[inline]
    pub(crate) fn scalar<const N: usize>(&self, slot: u16) -> Option<[u8; N]> {
        self.scalar_or(slot, [0; N])
    }

    #[inline]
    pub(crate) fn scalar_or<const N: usize>(&self, slot: u16, absent: [u8; N]) -> Option<[u8; N]> {
        let field = self.field(slot);
        field.map_or(Some(absent), |at| aligned(self.bytes, at))
    }

    /// An absent vector is empty.
    #[inline]
    pub(crate) fn vector(&self, slot: u16) -> Option<&'a [u8]> {
        let Some(field) = self.field(slot) else {
            return Some(&[]);
        };
        let at = follow(self.bytes, field)?;
        let length = u32::from_le_bytes(aligned(self.bytes, at)?) as usize;
        self.bytes.get(at + 4..)?.get(..length)
    }

    /// Also `None` if the table is absent.
    #[inline]
    pub(crate) fn table(&self, slot: u16) -> Option<Self> {
        Self::behind(self.bytes, self.field(slot)?)
    }

    /// An absent vector is empty.
    pub(crate) fn tables(&self, slot: u16) -> Option<Tables<'a>> {
        let Some(field) = self.field(slot) else {
            return Some(Tables::default());
        };
        let at = follow(self.bytes, field)?;
        Some(Tables {
            bytes: self.bytes,
            start: at + 4,
            len: u32::from_le_bytes(aligned(self.bytes, at)?) as usize,
        })
    }
}

impl<'a> Tables<'a> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The table at a position below [`Self::len`].
    #[inline]
    pub(crate) fn get(&self, at: usize) -> Option<Table<'a>> {
        Table::behind(self.bytes, self.start + 4 * at)
    }
}
