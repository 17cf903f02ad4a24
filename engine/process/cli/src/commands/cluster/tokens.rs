//! Makes the cluster's tokens agree with the folder. Each step can be repeated.
//!
//! The order matters: the bootstrap token is deleted before a snapshot agent's token exists, so no archive has it.

use std::{collections::BTreeMap, fmt};

use curia_collections::Collect;
use curia_runtime::clock::unix_time;
use serde::Deserialize;
use serde_json::json;
use wire::RefusalCode;

use super::{
    folder::Folder,
    plan::{Machine, Phase, Plan, Purpose, Token},
};
use crate::{
    client::{Client, Reply, path_of},
    error::CliError,
    format::output::say,
};

/// The tag at the end of the description of each machine's token. Tokens have no field for labels.
const TAG: &str = "[curia-cluster]";
const BACKUP_POLICY: &str = "snapshot-agent";
const BACKUP_RULES: &str = r#"acl = "write"
key "consul-snapshot/lock" { policy = "write" }
session_prefix "" { policy = "write" }
service "consul-snapshot" { policy = "write" }
"#;

/// A token of the cluster.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listed {
    #[serde(rename = "AccessorID")]
    pub(super) accessor: String,
    #[serde(rename = "SecretID")]
    pub(super) secret: String,
    #[serde(default)]
    pub(super) description: String,
    pub(super) policies: Option<Vec<PolicyName>>,
    pub(super) create_index: u64,
}

/// A policy in a token, or in the list of policies.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PolicyName {
    pub(super) name: String,
}

impl Listed {
    /// Its purpose and its machine, if it is from some copy of the folder.
    pub(super) fn owner(&self) -> Option<(Purpose, &str)> {
        let (start, name) = self
            .description
            .strip_suffix(TAG)?
            .trim_end()
            .rsplit_once(' ')?;
        let mut purposes = [Purpose::Agent, Purpose::Dns, Purpose::Backup].into_iter();
        Some((purposes.find(|it| label(*it) == start)?, name))
    }
}

impl fmt::Display for Listed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {:?}", self.accessor, self.description)
    }
}

/// The cluster's tokens by accessor ID.
pub(super) struct Listing(BTreeMap<String, Listed>);

impl Listing {
    pub(super) fn fetch(client: &Client) -> Result<Self, CliError> {
        let listed: Vec<Listed> = client.get("/v1/acl/tokens", &consistent())?.json()?;
        Ok(Self(
            listed
                .into_iter()
                .map(|it| (it.accessor.clone(), it))
                .collect(),
        ))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Listed> {
        self.0.values()
    }

    /// The tokens that the plan neither has nor has revoked.
    pub(super) fn foreign<'a>(&'a self, plan: &Plan) -> impl Iterator<Item = &'a Listed> + use<'a> {
        let known = plan.accessors().chain(plan.revoked.clone()).collect_set();
        self.iter().filter(move |it| !known.contains(&it.accessor))
    }

    pub(super) fn has(&self, accessor: &str) -> bool {
        self.0.contains_key(accessor)
    }

    pub(super) fn has_all_of(&self, machine: &Machine) -> bool {
        machine.accessors().all(|it| self.0.contains_key(&it))
    }

    /// Whether a token of the machine was created, and is gone.
    pub(super) fn has_lost_token(&self, machine: &Machine) -> bool {
        (machine.tokens.values()).any(|it| it.was_created && !self.0.contains_key(&it.accessor))
    }

    /// Whether another copy of the folder has given the machine newer tokens.
    pub(super) fn has_newer_token(&self, plan: &Plan, name: &str) -> bool {
        let own = self.first_index(plan.machines[name].accessors());
        self.foreign(plan)
            .any(|it| it.create_index > own && it.owner().is_some_and(|owner| owner.1 == name))
    }

    /// The index after which the servers' present tokens can have made a backup.
    pub(super) fn backup_index(&self, plan: &Plan) -> u64 {
        self.first_index(plan.backup_accessors())
    }

    fn first_index(&self, accessors: impl Iterator<Item = String>) -> u64 {
        accessors
            .filter_map(|it| Some(self.0.get(&it)?.create_index))
            .min()
            .unwrap_or(0)
    }

    /// Deletes those of these tokens that exist.
    pub(super) fn revoke(&mut self, client: &Client, accessors: &[String]) -> Result<(), CliError> {
        for token in accessors.iter().filter_map(|it| self.0.remove(it)) {
            delete(client, &token.accessor)?;
            say(format!("Revoked the token {token}"))?;
        }
        Ok(())
    }
}

/// The start of the description of a machine's token.
fn label(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::Agent => "agent",
        Purpose::Dns => "DNS",
        Purpose::Backup => "snapshot agent",
    }
}

fn consistent() -> [String; 1] {
    ["consistent".to_owned()]
}

/// Whether a reply says that a token does not exist. A blocked route has the status 403 too.
pub(super) fn is_unknown_token(reply: &Reply) -> bool {
    reply.is_refused_with(RefusalCode::TokenNotFound)
        || reply.is_refused_with(RefusalCode::NotBootstrapped)
}

/// The accessor ID of the client's own token; `None` if that does not exist.
pub(super) fn own_accessor(client: &Client) -> Result<Option<String>, CliError> {
    let reply = client.get("/v1/acl/token/self", &consistent())?;
    if is_unknown_token(&reply) {
        return Ok(None);
    }
    Ok(Some(reply.json::<Listed>()?.accessor))
}

pub(super) fn delete(client: &Client, accessor: &str) -> Result<(), CliError> {
    client
        .delete(&path_of("/v1/acl/token", accessor), &[])?
        .success()
        .map(drop)
}

/// Ends a build of the cluster. Its tokens are created only afterwards, so any that exist are from another copy of the
/// folder, which may have revoked the rest.
pub(super) fn end_build(plan: &mut Plan, listing: &Listing) {
    let is_outdated = match plan.phase {
        Phase::New => listing.iter().any(|it| it.owner().is_some()),
        // Only the servers' tokens cannot be from the archive.
        Phase::Rebuilding => plan
            .backup_accessors()
            .any(|it| listing.0.contains_key(&it)),
        Phase::Running => false,
    };
    if is_outdated {
        plan.assume_tokens_created();
    }
    plan.phase = Phase::Running;
}

/// Creates the tokens that never existed.
pub(super) fn create_all(
    folder: &mut Folder,
    client: &Client,
    listing: &mut Listing,
) -> Result<(), CliError> {
    for name in Vec::from_iter(folder.plan.machines.keys().cloned()) {
        if create_for(folder, client, listing, &name)? {
            say(format!("Created the tokens of {name}"))?;
        }
    }
    Ok(())
}

/// The same for one machine. Returns whether it has created any.
pub(super) fn create_for(
    folder: &mut Folder,
    client: &Client,
    listing: &mut Listing,
    name: &str,
) -> Result<bool, CliError> {
    let (mut machine, mut created) = (folder.plan.machine(name)?.clone(), Vec::new());
    for (purpose, token) in machine.tokens.iter_mut().filter(|(_, it)| !it.was_created) {
        if !listing.0.contains_key(&token.accessor) {
            created.push(create(
                client,
                name,
                &folder.plan.datacenter,
                *purpose,
                token,
            )?);
        }
        token.was_created = true;
    }
    if folder
        .plan
        .machines
        .insert(name.to_owned(), machine.clone())
        != Some(machine)
    {
        folder
            .state
            .record_change(name, Vec::new(), unix_time().as_secs());
        folder.save()?;
    }
    let has_created = !created.is_empty();
    listing
        .0
        .extend(created.into_iter().map(|it| (it.accessor.clone(), it)));
    Ok(has_created)
}

fn create(
    client: &Client,
    name: &str,
    datacenter: &str,
    purpose: Purpose,
    token: &Token,
) -> Result<Listed, CliError> {
    let (field, grant) = match purpose {
        Purpose::Agent => (
            "NodeIdentities",
            json!({"NodeName": name, "Datacenter": datacenter}),
        ),
        Purpose::Dns => ("TemplatedPolicies", json!({"TemplateName": "builtin/dns"})),
        Purpose::Backup => {
            create_backup_policy(client)?;
            ("Policies", json!({"Name": BACKUP_POLICY}))
        }
    };
    let body = json!({
        "AccessorID": token.accessor,
        "SecretID": token.secret,
        "Description": format!("{} {name} {TAG}", label(purpose)),
        field: [grant],
    });
    client
        .put("/v1/acl/token", &[], body.to_string().as_bytes())?
        .json()
}

fn create_backup_policy(client: &Client) -> Result<(), CliError> {
    let policies: Vec<PolicyName> = client.get("/v1/acl/policies", &consistent())?.json()?;
    if policies.iter().all(|policy| policy.name != BACKUP_POLICY) {
        client.put_json(
            "/v1/acl/policy",
            &json!({"Name": BACKUP_POLICY, "Rules": BACKUP_RULES}),
        )?;
    }
    Ok(())
}
