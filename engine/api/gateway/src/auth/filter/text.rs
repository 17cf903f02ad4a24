//! Finds the rows of a result that is only JSON text, and their names, and joins those that the rule shows.
//!
//! Such a result comes from another server, is streamed, or is not of the catalog. Only the fields with names are parsed.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, de::MapAccess};
use serde_json::value::RawValue;

use super::{AclFilter, Filtered, Rule, rule::Names};

/// The fields of a row that may hold a name.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Fields<'a> {
    #[serde(borrow)]
    node: Named<'a>,
    #[serde(borrow)]
    service: Named<'a>,
    #[serde(borrow)]
    service_name: Cow<'a, str>,
    #[serde(borrow)]
    name: Cow<'a, str>,
    #[serde(borrow)]
    template: Named<'a>,
}

/// The other fields of a config entry are user input of any type.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ConfigEntry {
    kind: String,
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KvRow {
    key: String,
}

/// A name, or an object that has it under `Node`, `Service` or `Name`, or its `Type`.
#[derive(Default)]
struct Named<'a>(Cow<'a, str>);

impl<'de: 'a, 'a> Deserialize<'de> for Named<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> serde::de::Visitor<'de> for Visitor {
            type Value = Named<'de>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a name or an object with one")
            }
            fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Named<'de>, E> {
                Ok(Named(text.into()))
            }
            fn visit_str<E>(self, text: &str) -> Result<Named<'de>, E> {
                Ok(Named(text.to_owned().into()))
            }
            fn visit_unit<E>(self) -> Result<Named<'de>, E> {
                Ok(Named::default())
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Named<'de>, A::Error> {
                let mut found = Named::default();
                while let Some(key) = map.next_key::<Cow<'de, str>>()? {
                    let value: &RawValue = map.next_value()?;
                    if matches!(&*key, "Node" | "Service" | "Name" | "Type")
                        && let Ok(name) = serde_json::from_str::<String>(value.get())
                    {
                        found = Named(name.into());
                    }
                }
                Ok(found)
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}

/// The names of a row of this shape.
pub(super) fn names(shape: AclFilter, row: &[u8]) -> Result<Names<'_>, serde_json::Error> {
    use AclFilter::*;
    let mut names = Names::default();
    match shape {
        ConfigEntries => {
            let ConfigEntry { kind, name } = serde_json::from_slice(row)?;
            (names.kind, names.name) = (kind.into(), name.into());
        }
        Results => names.name = serde_json::from_slice::<KvRow>(row)?.key.into(),
        _ => {
            let fields: Fields<'_> = serde_json::from_slice(row)?;
            (names.node, names.name) = match shape {
                Members => (fields.name, Cow::default()),
                _ => (fields.node.0, fields.name),
            };
            names.service = match shape {
                ServiceRows | Checks | OwnChecks => fields.service_name,
                _ => fields.service.0,
            };
            names.kind = fields.template.0;
        }
    }
    Ok(names)
}

impl Rule<'_> {
    /// Filters a whole document.
    pub(super) fn filter_document(&mut self, json: Bytes) -> Result<Filtered, serde_json::Error> {
        use AclFilter::*;
        match self.shape {
            NodeServices | NodeServiceList | Executed | Results => self.filter_nested(json),
            _ => self.filter_list(json),
        }
    }

    /// Filters the array or object that holds the rows.
    pub(super) fn filter_list(&mut self, json: Bytes) -> Result<Filtered, serde_json::Error> {
        use AclFilter::*;
        match self.shape {
            ServiceNames => members(json, |name, _| Ok(self.shows(&Names::of("", name)))),
            NodeServices | OwnServices | OwnChecks => members(json, |_, row| self.shows_text(row)),
            _ => elements(json, |row| self.shows_text(row)),
        }
    }

    /// Whether a row may be seen. A transaction's result of an unknown kind may not.
    pub(in crate::auth) fn shows_text(
        &mut self,
        row: &RawValue,
    ) -> Result<bool, serde_json::Error> {
        let (mut shape, mut row) = (self.shape, row);
        if shape == AclFilter::Results {
            let Pairs(pairs) = serde_json::from_str(row.get())?;
            let [(kind, value)] = &pairs[..] else {
                return Ok(false);
            };
            row = value;
            shape = match &**kind {
                "KV" => AclFilter::Results,
                "Node" => AclFilter::Nodes,
                "Service" => AclFilter::OwnServices,
                "Check" => AclFilter::OwnChecks,
                _ => return Ok(false),
            };
        }
        Ok(self.shows_as(shape, &names(shape, row.get().as_bytes())?))
    }

    /// An object with a list or map to filter, and a node that must itself be visible.
    fn filter_nested(&mut self, json: Bytes) -> Result<Filtered, serde_json::Error> {
        let object = Pairs::parse(&json)?;
        let mut filtered = false;
        let mut out = Vec::with_capacity(json.len());
        for (at, (name, value)) in object.0.iter().enumerate() {
            out.push(if at == 0 { b'{' } else { b',' });
            out.extend_from_slice(&curia_query::json(name));
            out.push(b':');
            let inner = match (self.shape, &**name) {
                (AclFilter::NodeServices | AclFilter::NodeServiceList, "Node") => {
                    let node: Named<'_> = serde_json::from_str(value.get())?;
                    if !self.shows_as(AclFilter::Nodes, &Names::of(&node.0, "")) {
                        // The result for a missing node.
                        let nothing: &'static [u8] = match self.shape {
                            AclFilter::NodeServiceList => b"{\"Node\":null,\"Services\":[]}",
                            _ => b"null",
                        };
                        return Ok(Filtered {
                            json: Bytes::from_static(nothing),
                            filtered: true,
                        });
                    }
                    None
                }
                (_, "Services" | "Nodes" | "Results") if value.get() != "null" => {
                    let inner = Bytes::copy_from_slice(value.get().as_bytes());
                    Some(self.filter_list(inner)?)
                }
                _ => None,
            };
            match inner {
                Some(acl_filtered) => {
                    filtered |= acl_filtered.filtered;
                    out.extend_from_slice(&acl_filtered.json);
                }
                None => out.extend_from_slice(value.get().as_bytes()),
            }
        }
        out.push(b'}');
        let json = if filtered { out.into() } else { json.clone() };
        Ok(Filtered { json, filtered })
    }
}

/// The elements of a list that are kept.
fn elements(
    json: Bytes,
    mut keeps: impl FnMut(&RawValue) -> Result<bool, serde_json::Error>,
) -> Result<Filtered, serde_json::Error> {
    let all: Vec<&RawValue> = serde_json::from_slice(&json)?;
    let mut out = Vec::with_capacity(json.len());
    let mut filtered = false;
    for element in all {
        if !keeps(element)? {
            filtered = true;
            continue;
        }
        out.push(if out.is_empty() { b'[' } else { b',' });
        out.extend_from_slice(element.get().as_bytes());
    }
    if out.is_empty() {
        out.push(b'[');
    }
    out.push(b']');
    let json = if filtered { out.into() } else { json };
    Ok(Filtered { json, filtered })
}

/// The members of an object that are kept.
fn members(
    json: Bytes,
    mut keeps: impl FnMut(&str, &RawValue) -> Result<bool, serde_json::Error>,
) -> Result<Filtered, serde_json::Error> {
    let all = Pairs::parse(&json)?;
    let mut out = Vec::with_capacity(json.len());
    let mut filtered = false;
    for (name, value) in all.0 {
        if !keeps(&name, value)? {
            filtered = true;
            continue;
        }
        out.push(if out.is_empty() { b'{' } else { b',' });
        out.extend_from_slice(&curia_query::json(&name));
        out.push(b':');
        out.extend_from_slice(value.get().as_bytes());
    }
    if out.is_empty() {
        out.push(b'{');
    }
    out.push(b'}');
    let json = if filtered { out.into() } else { json };
    Ok(Filtered { json, filtered })
}

/// An object's members, in their order.
struct Pairs<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'a> Pairs<'a> {
    fn parse(json: &'a [u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Pairs<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl<'de> serde::de::Visitor<'de> for Visitor {
            type Value = Pairs<'de>;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Pairs<'de>, A::Error> {
                let mut pairs = Vec::new();
                while let Some(name) = map.next_key::<String>()? {
                    pairs.push((name.into(), map.next_value::<&RawValue>()?));
                }
                Ok(Pairs(pairs))
            }
        }
        deserializer.deserialize_map(Visitor)
    }
}
