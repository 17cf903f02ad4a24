//! Splits MessagePack into tokens. Nothing here depends on the decoded type.

use std::{io, mem};

use rmp::Marker;
use serde::de::{Error as _, Expected, Unexpected};

use super::{Cause, DecodeError, Names, Result};

/// Most lists and maps around a value.
const DEPTH_MAX: u16 = 1023;

/// A scalar, a string, or the head of a list or a map with its number of items.
#[derive(Clone, Copy)]
pub(super) enum Token<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    /// It may not be UTF-8.
    Text(&'de [u8]),
    Binary(&'de [u8]),
    List(u32),
    Map(u32),
    Extension,
}

impl Token<'_> {
    /// The error of a type that cannot begin with this token.
    #[cold]
    #[inline(never)]
    pub(super) fn mismatch(self, expected: &dyn Expected) -> DecodeError {
        let found = match self {
            Self::Nil => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(value),
            Self::Unsigned(number) => Unexpected::Unsigned(number),
            Self::Signed(number) => Unexpected::Signed(number),
            Self::Float(number) => Unexpected::Float(number),
            Self::Text(bytes) => match str::from_utf8(bytes) {
                Ok(text) => Unexpected::Str(text),
                Err(error) => return Cause::Utf8Error(error).into(),
            },
            Self::Binary(bytes) => Unexpected::Bytes(bytes),
            Self::List(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
            Self::Extension => Unexpected::NewtypeStruct,
        };
        DecodeError::invalid_type(found, expected)
    }
}

/// A position in MessagePack.
pub(super) struct Reader<'de> {
    rest: &'de [u8],
    /// What follows the binary that is being read as a list. Meanwhile each byte of `rest` is a number.
    after_binary: Option<&'de [u8]>,
    depth: u16,
}

impl<'de> Reader<'de> {
    #[inline]
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        Self {
            rest: bytes,
            after_binary: None,
            depth: 0,
        }
    }

    /// Takes a token that is no string, list, map or extension.
    #[inline(always)]
    pub(super) fn scalar(&mut self) -> Result<Token<'de>> {
        if let [marker @ (0x80..=0xbf | 0xc4..=0xc9 | 0xd4..=0xdf), ..] = *self.rest
            && self.after_binary.is_none()
        {
            return Err(Cause::TypeMismatch(Marker::from_u8(marker)).into());
        }
        self.token()
    }

    /// Takes the next token. Its few callers match on it at once, which inlining joins with the match on the marker.
    #[inline(always)]
    pub(super) fn token(&mut self) -> Result<Token<'de>> {
        if self.after_binary.is_some() {
            return self.number::<1>().map(Token::Unsigned);
        }
        Ok(match self.marker()? {
            Marker::Null => Token::Nil,
            Marker::False => Token::Bool(false),
            Marker::True => Token::Bool(true),
            Marker::FixPos(number) => Token::Unsigned(number.into()),
            Marker::U8 => Token::Unsigned(self.number::<1>()?),
            Marker::U16 => Token::Unsigned(self.number::<2>()?),
            Marker::U32 => Token::Unsigned(self.number::<4>()?),
            Marker::U64 => Token::Unsigned(self.number::<8>()?),
            Marker::FixNeg(number) => Token::Signed(number.into()),
            Marker::I8 => Token::Signed((self.number::<1>()? as i8).into()),
            Marker::I16 => Token::Signed((self.number::<2>()? as i16).into()),
            Marker::I32 => Token::Signed((self.number::<4>()? as i32).into()),
            Marker::I64 => Token::Signed(self.number::<8>()? as i64),
            Marker::F32 => Token::Float(f32::from_bits(self.number::<4>()? as u32).into()),
            Marker::F64 => Token::Float(f64::from_bits(self.number::<8>()?)),
            Marker::FixStr(length) => Token::Text(self.take(length.into())?),
            Marker::Str8 => Token::Text(self.sized::<1>()?),
            Marker::Str16 => Token::Text(self.sized::<2>()?),
            Marker::Str32 => Token::Text(self.sized::<4>()?),
            Marker::Bin8 => Token::Binary(self.sized::<1>()?),
            Marker::Bin16 => Token::Binary(self.sized::<2>()?),
            Marker::Bin32 => Token::Binary(self.sized::<4>()?),
            Marker::FixArray(length) => Token::List(length.into()),
            Marker::Array16 => Token::List(self.number::<2>()? as u32),
            Marker::Array32 => Token::List(self.number::<4>()? as u32),
            Marker::FixMap(length) => Token::Map(length.into()),
            Marker::Map16 => Token::Map(self.number::<2>()? as u32),
            Marker::Map32 => Token::Map(self.number::<4>()? as u32),
            marker => {
                self.skip_extension(marker)?;
                Token::Extension
            }
        })
    }

    /// Skips the rest of an extension, which counts as a list of its type and its data.
    #[cold]
    fn skip_extension(&mut self, marker: Marker) -> Result<()> {
        let length = match marker {
            Marker::FixExt1 => 1,
            Marker::FixExt2 => 2,
            Marker::FixExt4 => 4,
            Marker::FixExt8 => 8,
            Marker::FixExt16 => 16,
            Marker::Ext8 => self.number::<1>()?,
            Marker::Ext16 => self.number::<2>()?,
            Marker::Ext32 => self.number::<4>()?,
            marker => return Err(Cause::TypeMismatch(marker).into()),
        };
        self.descend()?;
        self.number::<1>()?;
        self.take(length)?;
        self.ascend();
        Ok(())
    }

    /// Takes the first byte of a token.
    #[inline]
    pub(super) fn marker(&mut self) -> Result<Marker> {
        let first = self.rest.split_off_first();
        let first = first.ok_or_else(|| truncated(Cause::InvalidMarkerRead))?;
        Ok(Marker::from_u8(*first))
    }

    /// Takes a token of one byte, if it is next.
    #[inline]
    pub(super) fn skip(&mut self, marker: Marker) -> bool {
        let rest = self.rest.strip_prefix(&[marker.to_u8()]);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Takes a short string, if it is next and among `names`, and drops the names up to it.
    ///
    /// Fields usually come in their order, so one comparison replaces the check for UTF-8.
    #[inline]
    pub(super) fn known_name(&mut self, names: &mut Names) -> Option<&'static str> {
        let [marker @ 0xa0..=0xbf, rest @ ..] = self.rest else {
            return None;
        };
        let (text, rest) = rest.split_at_checked(usize::from(marker & 0x1f))?;
        let at = names.iter().position(|name| name.as_bytes() == text)?;
        let name = names[at];
        *names = &names[at + 1..];
        self.rest = rest;
        Some(name)
    }

    /// Takes the head of a map, if it is next. It must have one entry.
    #[inline(never)]
    pub(super) fn skip_map_of_one(&mut self) -> Result<bool> {
        if !matches!(self.rest, [0x80..=0x8f | 0xde | 0xdf, ..]) {
            return Ok(false);
        }
        match self.token()? {
            Token::Map(length) if length != 1 => Err(Cause::LengthMismatch(length).into()),
            _ => Ok(true),
        }
    }

    /// Takes a big-endian number.
    #[inline]
    fn number<const BYTES: usize>(&mut self) -> Result<u64> {
        let split = self.rest.split_first_chunk::<BYTES>();
        let (digits, rest) = split.ok_or_else(|| truncated(Cause::InvalidDataRead))?;
        self.rest = rest;
        let mut number = [0; 8];
        number[8 - BYTES..].copy_from_slice(digits);
        Ok(u64::from_be_bytes(number))
    }

    /// Takes a length and as many bytes.
    #[inline]
    fn sized<const BYTES: usize>(&mut self) -> Result<&'de [u8]> {
        let length = self.number::<BYTES>()?;
        self.take(length)
    }

    #[inline]
    fn take(&mut self, length: u64) -> Result<&'de [u8]> {
        let bytes = self.rest.split_off(..length as usize);
        bytes.ok_or_else(|| Cause::InvalidDataRead(io::ErrorKind::UnexpectedEof.into()).into())
    }

    /// Enters a list or a map.
    #[inline]
    pub(super) fn descend(&mut self) -> Result<()> {
        if self.depth == DEPTH_MAX {
            return Err(Cause::DepthLimitExceeded.into());
        }
        self.depth += 1;
        Ok(())
    }

    /// Leaves a list or a map.
    #[inline]
    pub(super) fn ascend(&mut self) {
        self.depth -= 1;
    }

    /// Reads the binary that was just taken again, as a list of numbers.
    pub(super) fn enter_binary(&mut self, bytes: &'de [u8]) {
        self.after_binary = Some(mem::replace(&mut self.rest, bytes));
    }

    /// Continues after such a binary. Returns `false` outside of one.
    #[inline]
    pub(super) fn leave_binary(&mut self) -> bool {
        let after = self.after_binary.take();
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    /// Fails inside such a binary: its bytes are plain numbers, never options, newtypes or enums.
    #[inline]
    pub(super) fn refuse_byte(&mut self, expected: &dyn Expected) -> Result<()> {
        match self.after_binary {
            Some(_) => Err(self.mismatch(expected)),
            None => Ok(()),
        }
    }

    /// The error of a type that cannot begin with the next token.
    #[cold]
    #[inline(never)]
    pub(super) fn mismatch(&mut self, expected: &dyn Expected) -> DecodeError {
        self.token()
            .map_or_else(|error| error, |token| token.mismatch(expected))
    }
}

#[cold]
fn truncated(cause: fn(io::Error) -> Cause) -> DecodeError {
    let kind = io::ErrorKind::UnexpectedEof;
    cause(io::Error::new(kind, "failed to fill whole buffer")).into()
}
