//! The definition of a prepared query.
//!
//! It has all fields in Consul's order (`structs.PreparedQuery`), since this is the JSON that the state
//! stores and clients receive. The state machine interprets the id, name, session and template type;
//! the rest is interpreted here, when the query is executed.

pub mod template;

use std::collections::BTreeMap;

use curia_state::records::{JsonText, PreparedQuery, QueryTemplate};
use serde::{Deserialize, Serialize, Serializer};

/// What stands for no list and no pairs, as Go writes them.
fn or_null<T: Serialize, S: Serializer>(items: &[T], serializer: S) -> Result<S::Ok, S::Error> {
    Some(items)
        .filter(|items| !items.is_empty())
        .serialize(serializer)
}

fn pairs_or_null<S: Serializer>(pairs: &Pairs, serializer: S) -> Result<S::Ok, S::Error> {
    Some(pairs)
        .filter(|pairs| !pairs.is_empty())
        .serialize(serializer)
}

/// A list that may be `null`.
fn list<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

type Pairs = BTreeMap<String, String>;

/// A prepared query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Definition {
    /// UUID as text.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name to execute it by; may be empty.
    pub name: String,
    /// The session it dies with; empty for none.
    pub session: String,
    /// The secret that it is executed with, in place of the caller's; empty for none.
    pub token: String,
    /// Whether it stands for all names that begin as its own.
    pub template: Template,
    /// The service to look up.
    pub service: ServiceQuery,
    /// How its result is served over DNS.
    #[serde(rename = "DNS")]
    pub dns: Dns,
}

/// Consul: `structs.QueryTemplateOptions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Template {
    /// `name_prefix_match`, or empty for no template.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Takes a name apart for `${match(N)}`; empty for none.
    pub regexp: String,
    /// Whether tags that come out empty are left out.
    pub remove_empty_tags: bool,
}

/// Consul: `structs.ServiceQuery`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceQuery {
    /// The service's name.
    pub service: String,
    /// Always empty: an Enterprise feature.
    pub sameness_group: String,
    /// Where to look if there is nothing here.
    pub failover: Failover,
    /// Whether instances with a warning are left out as well as those with a critical check.
    pub only_passing: bool,
    /// Checks that do not count.
    #[serde(
        rename = "IgnoreCheckIDs",
        serialize_with = "or_null",
        deserialize_with = "list"
    )]
    pub ignore_check_ids: Vec<String>,
    /// The node by distance from which instances are sorted; `_agent` and `_ip` stand for the caller;
    /// empty for a random order.
    pub near: String,
    /// Tags that an instance must have, or with a `!` must not have, in any case.
    #[serde(serialize_with = "or_null", deserialize_with = "list")]
    pub tags: Vec<String>,
    /// Pairs that the node must have in its meta.
    #[serde(serialize_with = "pairs_or_null", deserialize_with = "list")]
    pub node_meta: Pairs,
    /// Pairs that the instance must have in its meta.
    #[serde(serialize_with = "pairs_or_null", deserialize_with = "list")]
    pub service_meta: Pairs,
    /// Whether to return the service's mesh endpoints instead of its instances.
    pub connect: bool,
    /// Always empty: clusters are not peered.
    pub peer: String,
}

/// The datacenters to try if this one has no instance; unknown ones are skipped. Consul:
/// `structs.QueryFailoverOptions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Failover {
    /// How many of the nearest other datacenters.
    pub nearest_n: i64,
    /// Which others.
    #[serde(serialize_with = "or_null", deserialize_with = "list")]
    pub datacenters: Vec<String>,
    /// Datacenters and peers, in place of both.
    #[serde(serialize_with = "or_null", deserialize_with = "list")]
    pub targets: Vec<Target>,
}

/// Consul: `structs.QueryFailoverTarget`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Target {
    /// A peered cluster; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer: String,
    /// A datacenter; empty for none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub datacenter: String,
}

/// Consul: `structs.QueryDNSOptions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Dns {
    /// How long an answer holds, as Go writes durations; empty for DNS's default.
    #[serde(rename = "TTL")]
    pub ttl: String,
}

impl Definition {
    /// Parses a row of the table; `Err` for a body that the APIs of this build would have rejected.
    pub fn of(row: &PreparedQuery) -> Result<Self, serde_json::Error> {
        serde_json::from_str(row.body.as_str())
    }

    /// As the state keeps it.
    pub fn record(&self) -> PreparedQuery {
        let text = serde_json::to_string(self).expect("plain data");
        PreparedQuery {
            id: self.id.clone(),
            name: self.name.clone(),
            session: self.session.clone(),
            template: QueryTemplate {
                kind: self.template.kind.clone(),
            },
            body: JsonText::parse(&text).expect("it was written as JSON"),
            ..PreparedQuery::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_kept_in_consuls_order_and_read_back() {
        let mut query = Definition {
            id: "i".into(),
            name: "n".into(),
            ..Definition::default()
        };
        query.service.service = "web".into();
        let text = r#"{"ID":"i","Name":"n","Session":"","Token":"","Template":{"Type":"","Regexp":"","RemoveEmptyTags":false},"Service":{"Service":"web","SamenessGroup":"","Failover":{"NearestN":0,"Datacenters":null,"Targets":null},"OnlyPassing":false,"IgnoreCheckIDs":null,"Near":"","Tags":null,"NodeMeta":null,"ServiceMeta":null,"Connect":false,"Peer":""},"DNS":{"TTL":""}}"#;
        assert_eq!(query.record().body.as_str(), text);
        query.service.failover.targets = vec![Target {
            datacenter: "dc2".into(),
            ..Target::default()
        }];
        query.service.node_meta = [("a".to_owned(), "b".to_owned())].into();
        query.template.kind = "name_prefix_match".into();
        let record = query.record();
        assert!(record.is_template());
        assert_eq!(Definition::of(&record).ok(), Some(query));
    }
}
