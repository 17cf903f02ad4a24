//! Deserializes JSON objects as leniently as Go's decoder.
//!
//! Field names match in any case, `null` counts as absent, and unknown fields are ignored. A struct that is
//! read through [`LenientObject`] names its fields in lower case
//! (`#[serde(rename_all = "lowercase", default)]`); the keys of nested maps are left unchanged.

use std::collections::BTreeMap;

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error},
};
use serde_json::{Map, Value};

/// A struct read that way.
#[derive(Debug, Default)]
pub(crate) struct LenientObject<T>(pub(crate) T);

impl<'de, T: DeserializeOwned> Deserialize<'de> for LenientObject<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let object = Map::<String, Value>::deserialize(deserializer)?;
        let lowered = object
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(name, value)| (name.to_lowercase(), value))
            .collect();
        T::deserialize(Value::Object(lowered))
            .map(LenientObject)
            .map_err(D::Error::custom)
    }
}

/// A map in which `null` is as good as an empty value.
pub(crate) fn map<'de, D, V>(deserializer: D) -> Result<BTreeMap<String, V>, D::Error>
where
    D: Deserializer<'de>,
    V: Default + Deserialize<'de>,
{
    let given = BTreeMap::<String, Option<V>>::deserialize(deserializer)?;
    let members = given.into_iter();
    Ok(members
        .map(|(name, value)| (name, value.unwrap_or_default()))
        .collect())
}

/// A list, likewise.
pub(crate) fn list<'de, D, V>(deserializer: D) -> Result<Vec<V>, D::Error>
where
    D: Deserializer<'de>,
    V: Default + Deserialize<'de>,
{
    let given = Vec::<Option<V>>::deserialize(deserializer)?;
    Ok(given.into_iter().map(Option::unwrap_or_default).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, Deserialize)]
    #[serde(rename_all = "lowercase", default)]
    struct Body {
        checkid: String,
        meta: BTreeMap<String, String>,
        inner: Option<LenientObject<Box<Body>>>,
    }

    #[test]
    fn names_of_fields_count_in_any_case_and_keys_of_maps_as_they_are() {
        let text = r#"{"CheckID": "a", "META": {"Key": "v"}, "Inner": {"checkId": "b", "meta": null}, "x": 1}"#;
        let LenientObject(body) = serde_json::from_str::<LenientObject<Body>>(text).expect("fits");
        assert_eq!((&*body.checkid, &*body.meta["Key"]), ("a", "v"));
        assert_eq!(body.inner.expect("given").0.checkid, "b");
        for bad in [r#"{"CheckID": 1}"#, "[]", r#"{"Inner": []}"#] {
            assert!(
                serde_json::from_str::<LenientObject<Body>>(bad).is_err(),
                "{bad}"
            );
        }
    }
}
