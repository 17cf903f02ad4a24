//! Deserializes JSON as leniently as Go's `encoding/json`.
//!
//! Field names match in any case, and of repeated ones the last counts. `null` is the zero value of any type.
//! The keys of maps are left unchanged. A struct that is read here needs `#[serde(default)]`.
//!
//! Unlike Go, it refuses an unknown field that is a near miss of an absent one.
//!
//! The generic methods are compiled for each type that is read, so they leave their work to functions that are not.

use std::{borrow::Cow, fmt, vec};

use curia_definitions::fields::check_spelling;
use serde::{
    Deserialize, Deserializer,
    de::{
        DeserializeSeed, Error as _, Expected, IntoDeserializer, MapAccess, SeqAccess, Visitor,
        value::SeqDeserializer,
    },
    forward_to_deserialize_any,
};
use serde_json::{Error, Value, de::StrRead, value::RawValue};

use crate::error::HttpError;

/// Room for the members of most objects.
const USUAL_MEMBERS: usize = 16;

/// Reads a document. An error names the fields that lead to the wrong value.
pub(crate) fn from_slice<'de, T: Deserialize<'de>>(json: &'de [u8]) -> Result<T, Error> {
    T::deserialize(validated(json)?)
}

fn validated(json: &[u8]) -> Result<Lenient<'_>, Error> {
    // Raw values have no limit on nesting, and parts that are stored must be readable again.
    if serde_json::from_slice::<Readable>(json).is_err() {
        serde_json::from_slice::<Value>(json)?;
    }
    let text = str::from_utf8(json).map_err(Error::custom)?;
    Ok(Lenient(text.trim_ascii()))
}

/// Refuses near misses of `fields`, in a document that is read without a struct.
pub fn check_fields(document: &Value, fields: &[&str]) -> Result<(), HttpError> {
    let members = document.as_object().into_iter().flatten();
    let given = members.filter(|(_, value)| !value.is_null());
    let names = Vec::from_iter(given.map(|(name, _)| name.as_str()));
    let is_absent = |field: &&str| !names.iter().any(|name| name.eq_ignore_ascii_case(field));
    let absent = Vec::from_iter(fields.iter().copied().filter(is_absent));
    check_spelling(names.iter().copied(), absent.iter().copied())
        .map_err(|why| HttpError::bad(format!("Request decode failed: {why}")))
}

/// Reads a document without building it, and succeeds only if [`Value`] would.
struct Readable;

impl<'de> Deserialize<'de> for Readable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

macro_rules! accept {
    ($($method:ident($($value:ty)?)),*) => {$(
        fn $method<E>(self $(, _: $value)?) -> Result<Self, E> {
            Ok(self)
        }
    )*};
}

impl<'de> Visitor<'de> for Readable {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    accept!(
        visit_unit(),
        visit_bool(bool),
        visit_i64(i64),
        visit_u64(u64),
        visit_f64(f64)
    );

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Self, E> {
        match text.starts_with("$serde_json") {
            true => Err(E::custom("`Value` interprets such a key")),
            false => Ok(self),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self, A::Error> {
        while members.next_entry::<Self, Self>()?.is_some() {}
        Ok(self)
    }
}

/// One valid value, as text: a [`Value`] would lose the order of an object's members.
struct Lenient<'de>(&'de str);

impl<'de> Lenient<'de> {
    fn parser(&self) -> serde_json::Deserializer<StrRead<'de>> {
        serde_json::Deserializer::from_str(self.0)
    }

    fn is_null(&self) -> bool {
        self.0 == "null"
    }

    /// The value, or `zero` in place of `null`.
    fn or(&self, zero: impl Into<Value>) -> Result<Value, Error> {
        match self.is_null() {
            true => Ok(zero.into()),
            false => serde_json::from_str(self.0),
        }
    }

    /// The items of a list.
    #[inline(never)]
    fn items(&self, expected: &dyn Expected) -> Result<Vec<&'de RawValue>, Error> {
        if self.0.starts_with('[') {
            Vec::deserialize(&mut self.parser())
        } else {
            self.null(expected).map(|()| Vec::new())
        }
    }

    /// The members of an object.
    #[inline(never)]
    fn members(&self, expected: &dyn Expected) -> Result<Vec<Member<'de>>, Error> {
        if self.0.starts_with('{') {
            self.parser().deserialize_map(InOrder)
        } else {
            self.null(expected).map(|()| Vec::new())
        }
    }

    /// Refuses any value but `null`.
    fn null(&self, expected: &dyn Expected) -> Result<(), Error> {
        self.or(Value::Null)?.deserialize_any(Null(expected))
    }

    /// The members of a struct, those of its `fields` first, and the error of a misspelt one.
    #[inline(never)]
    fn fields(
        &self,
        fields: &'static [&'static str],
        expected: &dyn Expected,
    ) -> Result<(Members<'de>, Option<Error>), Error> {
        let mut known = Vec::<Member<'de>>::with_capacity(fields.len());
        let mut unknown = Vec::new();
        for mut member in self.members(expected)? {
            let mut fields = fields.iter().copied();
            member.field = fields.find(|field| field.eq_ignore_ascii_case(&member.name));
            let earlier = known.iter().position(|other| other.field == member.field);
            match (member.field, earlier) {
                (Some(_), None) => known.push(member),
                _ if member.value.is_null() => {}
                (Some(_), Some(at)) => known[at] = member,
                (None, _) => unknown.push(member),
            }
        }
        let is_absent = |field: &&str| known.iter().all(|member| member.field != Some(*field));
        let absent = fields.iter().copied().filter(is_absent);
        let spelling = check_spelling(unknown.iter().map(|member| &*member.name), absent);
        known.append(&mut unknown);
        Ok((Members::new(known), spelling.err().map(Error::custom)))
    }
}

/// Accepts only `null`. Its errors name another expected type.
struct Null<'a>(&'a dyn Expected);

impl Visitor<'_> for Null<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Expected::fmt(self.0, formatter)
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }
}

macro_rules! scalars {
    ($($method:ident => $zero:expr,)*) => {$(
        #[inline(never)]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.or($zero)?.$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Lenient<'de> {
    type Error = Error;

    scalars! {
        deserialize_any => Value::Null,
        deserialize_bool => false,
        deserialize_i64 => 0,
        deserialize_u32 => 0,
        deserialize_u64 => 0,
        deserialize_f64 => 0,
        deserialize_str => "",
    }

    forward_to_deserialize_any! {
        i8 i16 i32 u8 u16 f32 char bytes byte_buf unit unit_struct tuple tuple_struct enum identifier
    }

    #[inline(never)]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
            Some(text) if !text.contains('\\') => visitor.visit_str(text),
            _ => self.deserialize_str(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.is_null() {
            true => visitor.visit_none(),
            false => visitor.visit_some(self),
        }
    }

    /// A field of type [`RawValue`] is read this way.
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.parser().deserialize_newtype_struct(name, visitor)
    }

    #[inline(never)]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let items = self.items(&visitor)?;
        let items = items.into_iter().map(|item| Lenient(item.get()));
        visitor.visit_seq(SeqDeserializer::new(items))
    }

    #[inline(never)]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let members = self.members(&visitor)?;
        visitor.visit_map(Members::new(members))
    }

    #[inline(never)]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (members, misspelt) = self.fields(fields, &visitor)?;
        // A struct that refuses all unknown fields does so first, in Consul's words.
        let value = visitor.visit_map(members)?;
        misspelt.map_or(Ok(value), Err)
    }
}

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// A member of an object.
struct Member<'de> {
    /// As the client wrote it.
    name: Cow<'de, str>,
    /// The field of a struct that it sets.
    field: Option<&'static str>,
    value: Lenient<'de>,
}

/// The name of a member, which is copied only if it has an escape.
#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// Collects the members of an object in the order in which they were written.
struct InOrder;

impl<'de> Visitor<'de> for InOrder {
    type Value = Vec<Member<'de>>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::with_capacity(USUAL_MEMBERS);
        while let Some((Name(name), value)) = object.next_entry::<_, &RawValue>()? {
            let (field, value) = (None, Lenient(value.get()));
            members.push(Member { name, field, value });
        }
        Ok(members)
    }
}

/// Hands members to a struct or a map.
struct Members<'de> {
    rest: vec::IntoIter<Member<'de>>,
    current: Option<Member<'de>>,
}

impl<'de> Members<'de> {
    fn new(members: Vec<Member<'de>>) -> Self {
        Self {
            rest: members.into_iter(),
            current: None,
        }
    }

    /// Moves to the next member, and returns its key.
    #[inline(never)]
    fn advance(&mut self) -> Option<&str> {
        self.current = self.rest.next();
        let member = self.current.as_ref()?;
        Some(member.field.unwrap_or(&member.name))
    }
}

impl<'de> MapAccess<'de> for Members<'de> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Error> {
        let Some(name) = self.advance() else {
            return Ok(None);
        };
        seed.deserialize(name.into_deserializer()).map(Some)
    }

    #[inline(never)]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let Member { name, value, .. } = self.current.take().expect("a key precedes its value");
        seed.deserialize(value)
            .map_err(|error| in_member(&name, error))
    }
}

#[cold]
#[inline(never)]
fn in_member(name: &str, error: Error) -> Error {
    Error::custom(format!("{name}: {error}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(default)]
    struct Body {
        checkid: String,
        port: u32,
        native: bool,
        meta: BTreeMap<String, String>,
        tags: Vec<String>,
        vec: Vec<f64>,
        inner: Vec<Body>,
        any: Option<Value>,
    }

    fn read(text: &str) -> Result<Body, String> {
        from_slice(text.as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn field_names_match_in_any_case_and_map_keys_are_unchanged() {
        let text = r#" {"CheckID": "a", "META": {"Key": "v", "key": "w"}, "Inner": [ {"checkId": "b"} ], "x": 1}"#;
        let body = read(text).unwrap();
        assert_eq!((&*body.checkid, &*body.inner[0].checkid), ("a", "b"));
        assert_eq!((&*body.meta["Key"], &*body.meta["key"]), ("v", "w"));
    }

    #[test]
    fn a_near_miss_of_an_absent_field_is_refused() {
        for (text, why) in [
            (
                r#"{"Prot": 1}"#,
                r#"unknown field "Prot" (did you mean "port"?)"#,
            ),
            (r#"{"check_id": "a"}"#, r#"unknown field "check_id""#),
            (
                r#"{"Inner": [{"Tag": []}]}"#,
                r#"Inner: unknown field "Tag""#,
            ),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.starts_with(why), "{text}: {error}");
        }
        for text in [
            r#"{"Prot": 1, "Port": 0}"#,
            r#"{"Prot": null}"#,
            r#"{"Other": 1}"#,
        ] {
            assert_eq!(read(text), Ok(Body::default()), "{text}");
        }
    }

    #[test]
    fn null_is_the_zero_value() {
        let fields = r#"{"CheckID": null, "Port": null, "Native": null, "Meta": null, "Tags": null, "Any": null}"#;
        for text in ["null", " null\r\n", fields] {
            assert_eq!(read(text), Ok(Body::default()), "{text}");
        }
        let text = r#"{"Meta": {"a": null}, "Tags": [null], "Vec": [null, 1], "Inner": [null]}"#;
        let body = read(text).unwrap();
        assert_eq!((&*body.meta["a"], &*body.tags[0]), ("", ""));
        assert_eq!(body.vec, [0.0, 1.0]);
        assert_eq!(body.inner, [Body::default()]);
    }

    #[test]
    fn the_last_of_repeated_fields_counts() {
        for text in [
            r#"{"Port": 1, "Port": 2}"#,
            r#"{"port": 1, "Port": 2}"#,
            r#"{"Port": 1, "port": 2}"#,
            r#"{"Port": null, "port": 2, "PORT": null}"#,
        ] {
            assert_eq!(read(text).unwrap().port, 2, "{text}");
        }
    }

    #[test]
    fn an_error_names_the_field() {
        for (text, why) in [
            (r#"{"CheckID": 1}"#, "CheckID: invalid type: integer `1`"),
            (r#"{"Tags": "a"}"#, "Tags: invalid type: string"),
            (r#"{"Inner": [[]]}"#, "Inner: invalid type: sequence"),
            // Go refuses this too.
            (
                r#"{"Inner": [{"Port": 80.0}]}"#,
                "Inner: Port: invalid type",
            ),
            ("[]", "invalid type: sequence, expected struct Body"),
            (
                r#"{"Meta": 1.5}"#,
                "Meta: invalid type: floating point `1.5`, expected a map",
            ),
            ("{} {}", "trailing characters"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.starts_with(why), "{text}: {error}");
        }
    }

    #[test]
    fn names_and_strings_may_have_escapes() {
        assert_eq!(
            read(r#"{"Check\u0049D": "a\"\n"}"#).unwrap().checkid,
            "a\"\n"
        );
    }

    #[test]
    fn an_unknown_field_is_refused_exactly_if_it_is_no_readable_value() {
        for value in [
            "[1, -1, 0.5, true, null, {}]",
            "1e999",
            r#""\ud800""#,
            r#""$serde_json""#,
            r#"{"$serde_json::private::RawValue": "["}"#,
        ] {
            let text = format!(r#"{{"x": {value}}}"#);
            let expected = serde_json::from_str::<Value>(&text).err();
            assert_eq!(read(&text).err(), expected.map(|it| it.to_string()));
        }
    }

    #[test]
    fn nesting_is_limited_in_the_whole_document() {
        let deep = |levels| format!(r#"{{"Any":{}{}}}"#, "[".repeat(levels), "]".repeat(levels));
        assert!(read(&deep(126)).is_ok());
        assert!(read(&deep(127)).is_err());
    }
}
