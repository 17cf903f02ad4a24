//! What `curia migrate` reads from Consul.

use std::{io::Read, time::Duration};

use curia_migration::obstacles::{self, Settings};
use serde_json::Value;

use super::{
    clusters::{NOT_FOR_STANDBYS, REMEDY},
    duration,
};
use crate::{
    client::{Client, Reply, flags::ClientFlags, path_of},
    error::CliError,
};

/// The status of a live member.
const ALIVE: u64 = 1;
/// Most objects of one kind that are named.
const NAMED_MAX: usize = 20;
/// The lists that are searched for writes after the archive, with the field that names an object.
const LISTS: [(&str, &str, &str); 6] = [
    ("sessions", "/v1/session/list", "ID"),
    ("tokens", "/v1/acl/tokens", "AccessorID"),
    ("policies", "/v1/acl/policies", "Name"),
    ("roles", "/v1/acl/roles", "Name"),
    ("auth methods", "/v1/acl/auth-methods", "Name"),
    ("binding rules", "/v1/acl/binding-rules", "ID"),
];

/// One of Consul's servers.
pub(super) struct Consul(Client);

fn of_consul(CliError(why): CliError) -> String {
    format!("Consul (-consul-addr): {why}")
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl Consul {
    pub(super) fn new(flags: &ClientFlags) -> Result<Self, String> {
        Ok(Self(
            Client::new(flags).map_err(of_consul)?.with_remedy(REMEDY),
        ))
    }

    fn ask(&self, path: &str, query: &[&str]) -> Result<Reply, String> {
        let query = Vec::from_iter(
            query
                .iter()
                .chain([&NOT_FOR_STANDBYS])
                .map(|it| it.to_string()),
        );
        self.0.get(path, &query).map_err(of_consul)
    }

    pub(super) fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        self.ask(path, &[])?.json().map_err(of_consul)
    }

    pub(super) fn get_with(&self, path: &str, parameter: &str) -> Result<Value, String> {
        self.ask(path, &[parameter])?.json().map_err(of_consul)
    }

    /// Consul has `null` for some empty lists.
    fn list(&self, path: &str) -> Result<Vec<Value>, String> {
        self.get(path).map(Option::unwrap_or_default)
    }

    pub(super) fn settings(&self) -> Result<Settings, String> {
        let own: Value = self.get("/v1/agent/self")?;
        let config = &own["DebugConfig"];
        // Consul 1.11 has moved the key.
        let places = [config, &config["ACLResolverSettings"]];
        let policy = places.iter().find_map(|it| it["ACLDefaultPolicy"].as_str());
        Ok(Settings {
            datacenter: text(&own["Config"]["Datacenter"]),
            default_policy: (config["ACLsEnabled"] == true)
                .then(|| policy.unwrap_or_default().to_owned()),
        })
    }

    fn members(&self, role: &str) -> Result<Vec<Value>, String> {
        let mut members = self.list("/v1/agent/members")?;
        members.retain(|it| it["Status"] == ALIVE && it["Tags"]["role"] == role);
        Ok(members)
    }

    pub(super) fn clients(&self) -> Result<Vec<obstacles::Client>, String> {
        let client = |member: &Value| obstacles::Client {
            node: text(&member["Name"]),
            node_id: text(&member["Tags"]["id"]),
            address: text(&member["Addr"]),
        };
        Ok(self.members("node")?.iter().map(client).collect())
    }

    pub(super) fn shortest_session_ttl(&self) -> Result<Option<Duration>, String> {
        let sessions = self.list("/v1/session/list")?;
        let ttls = sessions
            .iter()
            .filter_map(|it| duration(it["TTL"].as_str()?).ok());
        Ok(ttls.filter(|ttl| !ttl.is_zero()).min())
    }

    /// What a switch leaves to the operator.
    pub(super) fn warnings(&self) -> Result<Vec<String>, String> {
        let mut warnings = Vec::new();
        if self.list("/v1/catalog/datacenters")?.len() > 1 {
            warnings.push("this datacenter loses the others until they have moved too".to_owned());
        }
        let sessions = self.list("/v1/session/list")?;
        for server in self.members("consul")? {
            let name = text(&server["Name"]);
            let node: Value = self.get(&path_of("/v1/catalog/node", &name))?;
            let mut services = node["Services"].as_object().into_iter().flatten();
            if services.any(|(id, _)| id != "consul")
                || sessions.iter().any(|it| it["Node"] == name)
            {
                warnings.push(format!(
                    "applications use Consul's server {name:?}, which has no standby; move them to a client agent"
                ));
            }
        }
        Ok(warnings)
    }

    /// A consistent archive, and its index.
    pub(super) fn snapshot(&self) -> Result<(u64, impl Read + use<>), String> {
        self.0.download("/v1/snapshot").map_err(of_consul)
    }

    /// Names the keys, sessions and ACL objects that have changed after `index`.
    pub(super) fn changes_after(&self, index: u64) -> Result<Vec<String>, String> {
        let mut changes = Vec::new();
        // This listing is short, and has the index of all keys.
        if self.ask("/v1/kv/", &["keys", "separator=/"])?.index > index {
            changes.extend(self.changes_in(index, ("keys", "/v1/kv/", "Key"))?);
        }
        for list in LISTS {
            changes.extend(self.changes_in(index, list)?);
        }
        Ok(changes)
    }

    fn changes_in(
        &self,
        index: u64,
        (kind, path, name): (&str, &str, &str),
    ) -> Result<Option<String>, String> {
        let reply = self.ask(path, &["recurse"])?;
        // With ACLs off, the lists of ACL objects are refused.
        if reply.status == 401 || reply.status == 200 && reply.index <= index {
            return Ok(None);
        }
        let all: Option<Vec<Value>> = match reply.status {
            404 => None,
            _ => reply.json().map_err(of_consul)?,
        };
        let changed = all
            .iter()
            .flatten()
            .filter(|it| it["ModifyIndex"].as_u64() > Some(index));
        let names = Vec::from_iter(changed.map(|it| text(&it[name])));
        let named = match names.len() {
            0 => "some were deleted".to_owned(),
            count => format!("{:?} ({count})", &names[..count.min(NAMED_MAX)]),
        };
        Ok(Some(format!(
            "{kind} have changed in Consul after the copy, and not in curia; a program may use Consul's servers \
             directly: {named}"
        )))
    }
}
