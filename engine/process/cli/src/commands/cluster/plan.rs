//! The content of a folder's `cluster.json`, and the rules by which it changes.
//!
//! A token is created at most once: one that is missing later was revoked, or lost by a restore, and only new secrets
//! replace it.

use std::{collections::BTreeMap, fmt, net::IpAddr};

use clap::ValueEnum;
use curia_collections::{ColdSort, Collect};
use curia_io::random::random_uuid;
use curia_tls::cluster_key::ClusterKey;
use serde::{Deserialize, Serialize};
use wire::limits::VOTERS_MAX;

use crate::error::CliError;

/// The version of the folder's format.
pub(super) const FORMAT: u32 = 1;
/// Longest name of a machine or of a datacenter, bytes: that of a DNS label.
const LABEL_BYTES_MAX: usize = 63;

/// A cluster as it should be.
#[derive(Clone, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    format: u32,
    pub(super) datacenter: String,
    pub(super) shards: u16,
    /// The values of the servers' `shard_depth`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) shard_depth: Vec<String>,
    pub(super) cluster_key: String,
    pub(super) phase: Phase,
    /// The number of servers that form the cluster.
    pub(super) bootstrap_expect: usize,
    /// The servers' `initial_management`, which is fresh for each build of the cluster. `finish` deletes its token.
    pub(super) bootstrap_secret: String,
    pub(super) machines: BTreeMap<String, Machine>,
    /// The accessor IDs of tokens that must not exist. They stay here, because a restore can bring a token back.
    pub(super) revoked: Vec<String>,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    /// The management token is yet to be created.
    New,
    /// The management token is yet to be restored from an archive.
    Rebuilding,
    Running,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    Server,
    Client,
}

#[derive(Clone, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Machine {
    pub(super) role: Role,
    pub(super) address: IpAddr,
    /// It tells this machine's data directory from any other.
    pub(super) node_id: String,
    pub(super) recovery_secret: String,
    pub(super) tokens: BTreeMap<Purpose, Token>,
}

/// What a machine needs a token for.
#[derive(Clone, Copy, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Purpose {
    Agent,
    Dns,
    /// Only servers have it, because it can read every token.
    Backup,
}

#[derive(Clone, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Token {
    pub(super) accessor: String,
    pub(super) secret: String,
    pub(super) was_created: bool,
}

/// A new secret or ID.
pub(super) fn random_id() -> String {
    random_uuid().to_string()
}

/// Refuses a name that is not a DNS label in lower case.
pub(super) fn check_label(what: &str, name: &str) -> Result<(), CliError> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if (1..=LABEL_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_allowed)
        && !name.starts_with('-')
    {
        return Ok(());
    }
    Err(CliError(format!(
        "Error: {name:?} cannot be {what}: use up to {LABEL_BYTES_MAX} lowercase letters, digits and hyphens"
    )))
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Server => "server",
            Self::Client => "client agent",
        })
    }
}

impl Machine {
    pub(super) fn accessors(&self) -> impl Iterator<Item = String> {
        self.tokens.values().map(|it| it.accessor.clone())
    }

    /// Whether one of its tokens is yet to be created.
    pub(super) fn has_pending_token(&self) -> bool {
        self.tokens.values().any(|token| !token.was_created)
    }

    /// Tells its tokens from earlier ones. It is a part of an accessor ID, and no secret.
    pub(super) fn tokens_mark(&self) -> &str {
        let first = self.tokens.values().next();
        first
            .and_then(|it| it.accessor.split('-').next())
            .unwrap_or_default()
    }

    pub(super) fn new(role: Role, address: IpAddr) -> Self {
        let backup = (role == Role::Server).then_some(Purpose::Backup);
        let token = |purpose| {
            let (accessor, secret) = (random_id(), random_id());
            (
                purpose,
                Token {
                    accessor,
                    secret,
                    was_created: false,
                },
            )
        };
        Self {
            role,
            address,
            node_id: random_id(),
            recovery_secret: random_id(),
            tokens: [Purpose::Agent, Purpose::Dns]
                .into_iter()
                .chain(backup)
                .map(token)
                .collect_map(),
        }
    }
}

impl Plan {
    pub(super) fn new(
        datacenter: &str,
        shards: u16,
        servers: &[(String, IpAddr)],
    ) -> Result<Self, CliError> {
        let mut plan = Self {
            format: FORMAT,
            datacenter: datacenter.to_owned(),
            shards,
            shard_depth: Vec::new(),
            cluster_key: ClusterKey::generate(),
            phase: Phase::New,
            bootstrap_expect: 0,
            bootstrap_secret: String::new(),
            machines: BTreeMap::new(),
            revoked: Vec::new(),
        };
        plan.begin_build(servers)?;
        Ok(plan)
    }

    /// Replaces all servers by new ones, which form an empty cluster.
    pub(super) fn rebuild(&mut self, servers: &[(String, IpAddr)]) -> Result<(), CliError> {
        for (name, _) in self.servers() {
            self.revoke(&name);
        }
        // An archive exists, so another copy of the folder has finished the set-up.
        if self.phase == Phase::New {
            self.assume_tokens_created();
        }
        self.phase = Phase::Rebuilding;
        self.begin_build(servers)
    }

    /// For an outdated copy, which cannot tell a revoked token from one that never existed.
    pub(super) fn assume_tokens_created(&mut self) {
        let machines = self.machines.values_mut();
        for token in machines.flat_map(|it| it.tokens.values_mut()) {
            token.was_created = true;
        }
    }

    fn begin_build(&mut self, servers: &[(String, IpAddr)]) -> Result<(), CliError> {
        (self.bootstrap_expect, self.bootstrap_secret) = (servers.len(), random_id());
        servers
            .iter()
            .try_for_each(|(name, address)| self.add(name, Role::Server, *address))
    }

    /// The names and addresses of the servers, by name.
    pub(super) fn servers(&self) -> Vec<(String, IpAddr)> {
        let servers = self
            .machines
            .iter()
            .filter(|(_, it)| it.role == Role::Server);
        servers
            .map(|(name, it)| (name.clone(), it.address))
            .collect()
    }

    /// Whether it has these servers, and no other.
    pub(super) fn has_servers(&self, servers: &[(String, IpAddr)]) -> bool {
        let mut sorted = servers.to_vec();
        sorted.cold_sort();
        self.servers() == sorted
    }

    /// The accessor IDs of the machines' present tokens.
    pub(super) fn accessors(&self) -> impl Iterator<Item = String> {
        self.machines.values().flat_map(Machine::accessors)
    }

    pub(super) fn backup_accessors(&self) -> impl Iterator<Item = String> {
        (self.machines.values())
            .filter_map(|it| Some(it.tokens.get(&Purpose::Backup)?.accessor.clone()))
    }

    /// Whether it has all secrets and node IDs of an earlier version. Those of a machine change together.
    pub(super) fn has_secrets_of(&self, earlier: &Self) -> bool {
        self.cluster_key == earlier.cluster_key
            && earlier.machines.iter().all(|(name, machine)| {
                (self.machines.get(name))
                    .is_some_and(|it| it.recovery_secret == machine.recovery_secret)
            })
    }

    pub(super) fn machine(&self, name: &str) -> Result<&Machine, CliError> {
        self.machines.get(name).ok_or_else(|| {
            CliError(format!(
                "Error: the folder has no machine {name:?}; check the name, or add the machine with \
                 `curia cluster bundle -role=client FOLDER NAME=ADDRESS` or -role=server"
            ))
        })
    }

    pub(super) fn add(&mut self, name: &str, role: Role, address: IpAddr) -> Result<(), CliError> {
        if let Some(known) = self.machines.get(name) {
            let (role, address) = (known.role, known.address);
            return Err(CliError(format!(
                "Error: {name} is already the {role} at {address}; choose another name"
            )));
        }
        self.check_free(address, name)?;
        if role == Role::Server && self.servers().len() >= VOTERS_MAX {
            return Err(CliError(format!(
                "Error: a cluster has at most {VOTERS_MAX} voting servers; 3 or 5 suit most"
            )));
        }
        self.machines
            .insert(name.to_owned(), Machine::new(role, address));
        Ok(())
    }

    /// As [`Self::renew`], and gives the machine this address.
    pub(super) fn replace(&mut self, name: &str, address: IpAddr) -> Result<Vec<String>, CliError> {
        self.check_free(address, name)?;
        let moved = Machine {
            address,
            ..self.machine(name)?.clone()
        };
        self.machines.insert(name.to_owned(), moved);
        Ok(self.renew(name))
    }

    /// Gives a known machine new secrets, and returns the accessor IDs of its old tokens. Its node ID stays, so that it
    /// may keep its data.
    pub(super) fn renew(&mut self, name: &str) -> Vec<String> {
        let old = self.machines[name].clone();
        let new = Machine {
            node_id: old.node_id.clone(),
            ..Machine::new(old.role, old.address)
        };
        self.revoke(name);
        self.machines.insert(name.to_owned(), new);
        old.accessors().collect()
    }

    /// Returns the role that the machine had.
    pub(super) fn remove(&mut self, name: &str) -> Result<Role, CliError> {
        let role = self.machine(name)?.role;
        let needed = if self.phase == Phase::Running {
            1
        } else {
            self.bootstrap_expect
        };
        if role == Role::Server && self.servers().len() <= needed {
            return Err(CliError(format!(
                "Error: without {name} the cluster has too few servers; add another one first"
            )));
        }
        self.revoke(name);
        Ok(role)
    }

    fn revoke(&mut self, name: &str) {
        let tokens = self.machines.remove(name).map(|it| it.tokens);
        self.revoked.extend(
            tokens
                .into_iter()
                .flatten()
                .map(|(_, token)| token.accessor),
        );
    }

    fn check_free(&self, address: IpAddr, name: &str) -> Result<(), CliError> {
        match self
            .machines
            .iter()
            .find(|(other, it)| it.address == address && *other != name)
        {
            Some((other, _)) => Err(CliError(format!(
                "Error: {address} is already the address of {other}; correct it, or first remove that machine"
            ))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    fn servers(count: usize) -> Vec<(String, IpAddr)> {
        (1..=count as u8)
            .map(|number| (format!("s{number}"), ip(number)))
            .collect()
    }

    fn running() -> Plan {
        let mut plan = Plan::new("dc1", 1, &servers(3)).unwrap();
        plan.add("web", Role::Client, ip(11)).unwrap();
        plan.assume_tokens_created();
        Plan {
            phase: Phase::Running,
            ..plan
        }
    }

    #[test]
    fn a_rebuild_from_a_copy_before_finish_creates_only_the_new_servers_tokens() {
        let mut plan = Plan::new("dc1", 1, &servers(1)).unwrap();
        plan.add("web", Role::Client, ip(11)).unwrap();
        plan.rebuild(&servers(1)).unwrap();
        let was_created = |name: &str| plan.machines[name].tokens[&Purpose::Agent].was_created;
        assert!(was_created("web") && !was_created("s1"));
    }

    #[test]
    fn a_replacement_revokes_the_old_tokens() {
        let old = running();
        let mut plan = old.clone();
        plan.replace("s1", ip(4)).unwrap();
        let (before, after) = (&old.machines["s1"], &plan.machines["s1"]);
        assert!(
            before
                .tokens
                .values()
                .map(|it| &it.accessor)
                .eq(&plan.revoked)
        );
        assert!(after.node_id == before.node_id && after.recovery_secret != before.recovery_secret);
        assert!(plan.replace("s1", ip(2)).is_err());
    }

    #[test]
    fn a_rebuild_renews_the_servers_and_keeps_the_client_agents() {
        let old = running();
        let mut plan = old.clone();
        plan.rebuild(&servers(3)).unwrap();
        assert!(plan.bootstrap_secret != old.bootstrap_secret && plan.revoked.len() == 9);
        assert!(plan.machines["s1"].node_id != old.machines["s1"].node_id);
        assert!(plan.machines["web"] == old.machines["web"]);
        assert!(!plan.has_secrets_of(&old) && plan.remove("s1").is_err());
    }

    #[test]
    fn names_and_servers_are_limited() {
        let lengths = [0, LABEL_BYTES_MAX, LABEL_BYTES_MAX + 1];
        assert_eq!(
            lengths.map(|it| check_label("", &"a".repeat(it)).is_ok()),
            [false, true, false]
        );
        assert!(
            ["a\"b", "../a", "-a", "A"]
                .iter()
                .all(|name| check_label("", name).is_err())
        );
        let counts = [VOTERS_MAX, VOTERS_MAX + 1];
        assert_eq!(
            counts.map(|it| Plan::new("dc1", 1, &servers(it)).is_ok()),
            [true, false]
        );
    }

    #[test]
    fn the_golden_file_of_format_1_is_read_and_written_unchanged() {
        let golden = include_str!("../../../golden/cluster-1.json");
        let plan: Plan = serde_json::from_str(golden).unwrap();
        assert_eq!(
            serde_json::to_string_pretty(&plan).unwrap(),
            golden.trim_end()
        );
    }
}
