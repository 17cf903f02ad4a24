//! Decodes the MessagePack of records, commands, queries and the messages between servers.
//!
//! `rmp_serde` offers every kind of value to every visitor, so it compiles each struct's decoder several times, in each
//! crate that reads the struct. Here a struct, a list, a map, an enum or a name is offered only the kinds that it can
//! accept. Each such method is `#[inline(never)]`, which makes later crates reuse the first crate's copy.
//!
//! Invariant: [`decode`] accepts what `rmp_serde::from_slice` accepts, with the same result. Logs hold commands that
//! it has accepted, and older servers decode with it. This holds for derived types without `flatten` or `untagged`.

mod reader;
#[cfg(test)]
mod tests;

use std::fmt;

use reader::{Reader, Token};
use rmp::Marker;
use rmp_serde::decode::Error as Cause;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{
        self, DeserializeSeed, EnumAccess, Error as _, Expected, IntoDeserializer, MapAccess,
        SeqAccess, Unexpected, VariantAccess, Visitor,
    },
    forward_to_deserialize_any,
    ser::SerializeTupleStruct,
};

/// Decodes the value at the start of `bytes`, and ignores any bytes after it.
pub fn decode<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, DecodeError> {
    T::deserialize(&mut Reader::new(bytes))
}

/// Encodes a list, for `serialize_with`. The bytes are those of a sequence, for which `rmp_serde` compiles the encoder
/// of the items twice.
pub fn list<S: Serializer>(items: &[impl Serialize], serializer: S) -> Result<S::Ok, S::Error> {
    let mut list = serializer.serialize_tuple_struct("", items.len())?;
    for item in items {
        list.serialize_field(item)?;
    }
    list.end()
}

/// Bytes that are not MessagePack of the expected type. It is one pointer, which keeps every `Result` small.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct DecodeError(Box<Cause>);

impl From<Cause> for DecodeError {
    #[cold]
    #[inline(never)]
    fn from(cause: Cause) -> Self {
        Self(Box::new(cause))
    }
}

impl de::Error for DecodeError {
    #[cold]
    #[inline(never)]
    fn custom<T: fmt::Display>(message: T) -> Self {
        Cause::custom(message).into()
    }
}

type Result<T, E = DecodeError> = std::result::Result<T, E>;

/// The names of a struct's fields, or of an enum's variants.
type Names = &'static [&'static str];

macro_rules! scalars {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            visit_scalar(self, visitor)
        }
    )*};
}

#[inline(never)]
fn visit_scalar<'de, V: Visitor<'de>>(reader: &mut Reader<'de>, visitor: V) -> Result<V::Value> {
    match reader.scalar()? {
        Token::Unsigned(number) => visitor.visit_u64(number),
        Token::Signed(number) => visitor.visit_i64(number),
        Token::Float(number) => visitor.visit_f64(number),
        Token::Bool(value) => visitor.visit_bool(value),
        token => Err(token.mismatch(&visitor)),
    }
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    fn is_human_readable(&self) -> bool {
        false
    }

    scalars! {
        deserialize_bool deserialize_f32 deserialize_f64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
    }

    // These have few visitors, all from libraries.
    forward_to_deserialize_any! { char str string bytes byte_buf unit identifier ignored_any }

    #[inline(never)]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.token()? {
            Token::Nil => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Unsigned(number) => visitor.visit_u64(number),
            Token::Signed(number) => visitor.visit_i64(number),
            Token::Float(number) => visitor.visit_f64(number),
            Token::Text([]) => visitor.visit_borrowed_str(""),
            Token::Text(bytes) => match str::from_utf8(bytes) {
                Ok(text) => visitor.visit_borrowed_str(text),
                Err(error) => visitor
                    .visit_borrowed_bytes(bytes)
                    .map_err(|_: DecodeError| Cause::Utf8Error(error).into()),
            },
            Token::Binary(bytes) => visitor.visit_borrowed_bytes(bytes),
            Token::List(length) => {
                Items::new(self, length, Shape::List)?.read(|items| visitor.visit_seq(items))
            }
            Token::Map(length) => {
                Items::new(self, length, Shape::Map)?.read(|items| visitor.visit_map(items))
            }
            // It can only be ignored.
            Token::Extension => visitor.visit_newtype_struct(().into_deserializer()),
        }
    }

    #[inline(never)]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.refuse_byte(&visitor)?;
        if self.skip(Marker::Null) {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        self.refuse_byte(&visitor)?;
        if self.skip(Marker::Null) || self.skip(Marker::FixArray(0)) {
            visitor.visit_unit()
        } else {
            Err(self.mismatch(&visitor))
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        self.refuse_byte(&visitor)?;
        visitor.visit_newtype_struct(self)
    }

    #[inline(never)]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        Items::open(self, Some(Shape::List), &visitor)?.read(|items| visitor.visit_seq(items))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    #[inline(never)]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        Items::open(self, Some(Shape::Map), &visitor)?.read(|items| visitor.visit_map(items))
    }

    #[inline(never)]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value> {
        Items::open(self, None, &visitor)?.read(|items| match items.shape {
            Shape::Map => visitor.visit_map(Fields { items, names }),
            Shape::List => visit_positional(items, visitor),
        })
    }

    #[inline(never)]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value> {
        self.refuse_byte(&visitor)?;
        visitor.visit_enum(Variant {
            has_content: self.skip_map_of_one()?,
            reader: self,
            names,
        })
    }
}

/// Reads a struct from a list of its fields. curia writes none, so this stays apart from the usual path.
#[cold]
#[inline(never)]
fn visit_positional<'de, V: Visitor<'de>>(
    items: &mut Items<'_, 'de>,
    visitor: V,
) -> Result<V::Value> {
    visitor.visit_seq(items)
}

/// The name or the position that selects a field or a variant.
struct Identifier<'a, 'de> {
    reader: &'a mut Reader<'de>,
    /// The names that are likely.
    names: &'a mut Names,
}

enum Selector<'de> {
    Name(&'de str),
    Position(u64),
}

impl<'de> Identifier<'_, 'de> {
    #[inline(never)]
    fn read(self, expected: &dyn Expected) -> Result<Selector<'de>> {
        match self.reader.known_name(self.names) {
            Some(name) => Ok(Selector::Name(name)),
            None => self.read_unlikely(expected),
        }
    }

    #[cold]
    #[inline(never)]
    fn read_unlikely(self, expected: &dyn Expected) -> Result<Selector<'de>> {
        match self.reader.token()? {
            // A name that is not UTF-8 is merely unknown.
            Token::Text(name) | Token::Binary(name) => {
                Ok(Selector::Name(str::from_utf8(name).unwrap_or("\u{fffd}")))
            }
            Token::Unsigned(position) => Ok(Selector::Position(position)),
            token => Err(token.mismatch(expected)),
        }
    }
}

impl<'de> Deserializer<'de> for Identifier<'_, 'de> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.read(&visitor)? {
            Selector::Name(name) => visitor.visit_str(name),
            Selector::Position(position) => visitor.visit_u64(position),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Shape {
    List,
    Map,
}

/// The items of a list or a map, or the bytes of a binary that is read as a list of numbers.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    shape: Shape,
    length: u32,
    left: u32,
}

impl<'a, 'de> Items<'a, 'de> {
    fn new(reader: &'a mut Reader<'de>, length: u32, shape: Shape) -> Result<Self> {
        reader.descend()?;
        Ok(Self {
            reader,
            shape,
            length,
            left: length,
        })
    }

    /// Opens the next value if it has the `wanted` shape. `None` allows both.
    #[inline(never)]
    fn open(
        reader: &'a mut Reader<'de>,
        wanted: Option<Shape>,
        expected: &dyn Expected,
    ) -> Result<Self> {
        let allows = |shape| wanted.is_none_or(|wanted| wanted == shape);
        match reader.token()? {
            Token::Map(length) if allows(Shape::Map) => Self::new(reader, length, Shape::Map),
            Token::List(length) if allows(Shape::List) => Self::new(reader, length, Shape::List),
            Token::Binary(bytes) if allows(Shape::List) => {
                reader.enter_binary(bytes);
                Ok(Self {
                    reader,
                    shape: Shape::List,
                    length: bytes.len() as u32,
                    left: bytes.len() as u32,
                })
            }
            token => Err(token.mismatch(expected)),
        }
    }

    #[inline(always)]
    fn read<T>(mut self, visit: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let mut value = visit(&mut self);
        if value.is_ok()
            && let Err(error) = self.close()
        {
            value = Err(error);
        }
        value
    }

    /// Fails if a list or a map has items left. Those of a binary are skipped.
    #[inline(never)]
    fn close(&mut self) -> Result<()> {
        if self.reader.leave_binary() {
            return Ok(());
        }
        self.reader.ascend();
        match self.left {
            0 => Ok(()),
            left => Err(Cause::LengthMismatch(self.length - left).into()),
        }
    }

    /// The reader at the next item; `None` after the last.
    #[inline]
    fn next(&mut self) -> Option<&mut Reader<'de>> {
        self.left = self.left.checked_sub(1)?;
        Some(self.reader)
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = DecodeError;

    #[inline(never)]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next().map(|item| seed.deserialize(item)).transpose()
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = DecodeError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next().map(|item| seed.deserialize(item)).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

/// The entries of a map, as the fields of a struct.
struct Fields<'b, 'a, 'de> {
    items: &'b mut Items<'a, 'de>,
    names: Names,
}

impl<'de> MapAccess<'de> for Fields<'_, '_, 'de> {
    type Error = DecodeError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let names = &mut self.names;
        let key = |reader| seed.deserialize(Identifier { reader, names });
        self.items.next().map(key).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.items.next_value_seed(seed)
    }
}

/// A variant of an enum: its identifier alone, or a map from that to its content.
struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    has_content: bool,
    names: Names,
}

impl<'a, 'de> Variant<'a, 'de> {
    #[inline(never)]
    fn content(self, kind: &str) -> Result<&'a mut Reader<'de>> {
        if self.has_content {
            Ok(self.reader)
        } else {
            Err(DecodeError::invalid_type(Unexpected::UnitVariant, &kind))
        }
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = DecodeError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<(S::Value, Self)> {
        let variant = seed.deserialize(Identifier {
            reader: self.reader,
            names: &mut self.names,
        })?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = DecodeError;

    #[inline(never)]
    fn unit_variant(self) -> Result<()> {
        if !self.has_content {
            return Ok(());
        }
        match self.reader.marker()? {
            Marker::Null => Ok(()),
            marker => Err(Cause::TypeMismatch(marker).into()),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.content("newtype variant")?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.content("tuple variant")?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value> {
        let content = self.content("struct variant")?;
        content.deserialize_struct("", fields, visitor)
    }
}
