//! Indexes that are declared as a list of fields.
//!
//! Consul's generic indexers look a field up by name at run time. Here a field is its accessor, so a
//! misspelt one does not compile. Encodings are Consul's: strings end in NUL and are optionally
//! lower-cased; UUIDs are 16 bytes.

use wire::Uuid;

use super::{Attributes, IndexDef, IndexError, Key, Keys, Lookup, Writer};

/// Calls a closure with each string of a list in an object.
pub type Each<R> = fn(&R, &mut dyn FnMut(&str));

/// One field of an object, and how it is encoded.
#[derive(Debug)]
pub enum Field<R: 'static> {
    /// A string as it is; empty means missing.
    Text(fn(&R) -> &str),
    /// A string in lower case; empty means missing.
    Lower(fn(&R) -> &str),
    /// A string in lower case; the empty string is a valid value.
    LowerOrEmpty(fn(&R) -> &str),
    /// A UUID as its 36 characters, kept as 16 bytes; anything else means missing.
    UuidText(fn(&R) -> &str),
    /// A number; 0 means missing.
    Integer(fn(&R) -> u64),
    /// Any number of strings, for a multi-value index. Each non-empty string is a key, in lower case.
    LowerList(Each<R>),
    /// Like [`Self::LowerList`], with UUIDs encoded as in [`Self::UuidText`].
    UuidList(Each<R>),
    /// Whether a condition holds.
    Condition(fn(&R) -> bool),
}

/// One value of a query, in the order of the index's fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arg<'a> {
    /// For text fields and lists of text.
    Text(&'a str),
    /// For UUID fields: 16 bytes, or the leading bytes in a prefix query.
    Uuid(&'a [u8]),
    /// For numbers.
    Integer(u64),
    /// For conditions.
    Condition(bool),
}

/// An index over one field, or over several one after the other (compound).
#[derive(Debug)]
pub struct DeclaredIndex<R: 'static> {
    /// Name of the index, unique within the table.
    pub name: &'static str,
    /// Constraints and capabilities of the index.
    pub attributes: Attributes,
    /// The fields, most significant first.
    pub fields: &'static [Field<R>],
}

/// Adds the keys of `row`: one for each combination of list elements, none if a field is missing.
pub(super) fn write<R>(fields: &[Field<R>], row: &R, keys: &mut Keys) {
    let lists = fields
        .iter()
        .any(|field| matches!(field, Field::LowerList(_) | Field::UuidList(_)));
    if lists {
        write_combinations(fields, row, &mut Key::default(), keys);
    } else {
        keys.add_if(|key| fields.iter().all(|field| write_one(field, row, key)));
    }
}

/// Whether two rows have the same values in these fields. Lists are not compared, and count as different.
pub(super) fn are_equal<R>(fields: &[Field<R>], a: &R, b: &R) -> bool {
    fields.iter().all(|field| match field {
        Field::Text(text)
        | Field::Lower(text)
        | Field::LowerOrEmpty(text)
        | Field::UuidText(text) => text(a) == text(b),
        Field::Integer(number) => number(a) == number(b),
        Field::Condition(holds) => holds(a) == holds(b),
        Field::LowerList(_) | Field::UuidList(_) => false,
    })
}

fn write_combinations<R>(fields: &[Field<R>], row: &R, key: &mut Key, keys: &mut Keys) {
    let Some((field, rest)) = fields.split_first() else {
        return keys.add(|complete| {
            complete.raw(key.as_bytes());
        });
    };
    let length = key.len();
    let (list, write): (_, fn(&str, &mut Key) -> bool) = match field {
        Field::LowerList(list) => (list, write_lower),
        Field::UuidList(list) => (list, write_uuid),
        _ => {
            if write_one(field, row, key) {
                write_combinations(rest, row, key, keys);
            }
            return key.truncate(length);
        }
    };
    list(row, &mut |text| {
        if write(text, key) {
            write_combinations(rest, row, key, keys);
        }
        key.truncate(length);
    });
}

fn write_lower(text: &str, key: &mut Key) -> bool {
    !text.is_empty() && key.lower(text).len() > 0
}

fn write_uuid(text: &str, key: &mut Key) -> bool {
    Uuid::parse(text).is_some_and(|uuid| key.uuid(uuid).len() > 0)
}

/// Appends a field that has one value; false where it is missing.
fn write_one<R>(field: &Field<R>, row: &R, key: &mut Key) -> bool {
    match field {
        Field::Text(text) => !text(row).is_empty() && key.text(text(row)).len() > 0,
        Field::Lower(text) => write_lower(text(row), key),
        Field::LowerOrEmpty(text) => key.lower(text(row)).len() > 0,
        Field::UuidText(uuid) => write_uuid(uuid(row), key),
        Field::Integer(number) => number(row) > 0 && key.unsigned(number(row)).len() > 0,
        Field::Condition(holds) => key.flag(holds(row)).len() > 0,
        Field::LowerList(_) | Field::UuidList(_) => unreachable!("lists are combined"),
    }
}

impl<R> DeclaredIndex<R> {
    fn error(&self, why: &'static str) -> IndexError {
        IndexError::Query {
            index: self.name,
            why,
        }
    }

    fn read_arg(&self, field: &Field<R>, arg: Arg<'_>, key: &mut Key) -> Result<(), IndexError> {
        match (field, arg) {
            (Field::Text(_), Arg::Text(text)) => key.text(text),
            (Field::Lower(_) | Field::LowerOrEmpty(_) | Field::LowerList(_), Arg::Text(text)) => {
                key.lower(text)
            }
            (Field::UuidText(_) | Field::UuidList(_), Arg::Uuid(bytes)) => {
                key.uuid(Uuid::from_slice(bytes).ok_or(self.error("a UUID has 16 bytes"))?)
            }
            (Field::Integer(_), Arg::Integer(number)) => key.unsigned(number),
            (Field::Condition(_), Arg::Condition(holds)) => key.flag(holds),
            _ => return Err(self.error("the query's value is of another type than the field")),
        };
        Ok(())
    }
}

impl<R: 'static> Lookup<R> for DeclaredIndex<R> {
    type Query<'q> = &'q [Arg<'q>];

    fn def(&self) -> IndexDef<R> {
        IndexDef {
            name: self.name,
            attributes: self.attributes,
            writer: Writer::Declared(self.fields),
        }
    }

    fn read(&self, query: &[Arg<'_>], key: &mut Key) -> Result<(), IndexError> {
        if query.len() != self.fields.len() {
            return Err(self.error("a query needs one value for each field"));
        }
        self.fields
            .iter()
            .zip(query)
            .try_for_each(|(field, arg)| self.read_arg(field, *arg, key))
    }

    /// Matches the leading fields exactly, and the last given field by prefix if it is text or a UUID.
    fn read_prefix(&self, query: &[Arg<'_>], key: &mut Key) -> Result<(), IndexError> {
        let Some((last, whole)) = query.split_last() else {
            return Ok(());
        };
        let field = self
            .fields
            .get(whole.len())
            .ok_or(self.error("more values than fields"))?;
        self.fields
            .iter()
            .zip(whole)
            .try_for_each(|(field, arg)| self.read_arg(field, *arg, key))?;
        match (field, last) {
            (Field::Text(_), Arg::Text(text)) => {
                key.text_prefix(text);
            }
            (Field::Lower(_) | Field::LowerOrEmpty(_) | Field::LowerList(_), Arg::Text(text)) => {
                key.lower_prefix(text);
            }
            // Consul finds nodes by the beginning of their UUID.
            (Field::UuidText(_) | Field::UuidList(_), Arg::Uuid(bytes)) if bytes.len() <= 16 => {
                key.raw(bytes);
            }
            _ => self.read_arg(field, *last, key)?,
        }
        Ok(())
    }
}
