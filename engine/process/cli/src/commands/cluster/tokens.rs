//! Makes the cluster's tokens agree with the folder. Each step can be repeated.
//!
//! The order matters: the bootstrap token is deleted before a snapshot agent's token exists, so no archive has it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    folder::Folder,
    plan::{Plan, Purpose, Token},
};
use crate::{
    client::{Client, path_of},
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

#[derive(Deserialize)]
struct Listed {
    #[serde(rename = "AccessorID")]
    accessor: String,
    #[serde(rename = "Description", default)]
    description: String,
    #[serde(rename = "CreateIndex")]
    create_index: u64,
}

/// What [`reconcile`] has found.
#[derive(Default)]
pub(super) struct Outcome {
    /// The machines of which a token was created, and is gone.
    pub(super) without_token: Vec<String>,
    /// The tokens that look like a machine's, but which the folder does not know: accessor ID and description.
    pub(super) unknown: Vec<(String, String)>,
    /// The index after which the servers' present tokens can have made a backup.
    pub(super) backup_index: Option<u64>,
}

fn consistent() -> [String; 1] {
    ["consistent".to_owned()]
}

/// The accessor ID of the client's own token; `None` if that does not exist.
pub(super) fn own_accessor(client: &Client) -> Result<Option<String>, CliError> {
    let reply = client.get("/v1/acl/token/self", &consistent())?;
    if reply.status == 403 {
        return Ok(None);
    }
    Ok(Some(reply.json::<Listed>()?.accessor))
}

pub(super) fn create_management(bootstrap: &Client, secret: &str) -> Result<(), CliError> {
    let policies = [json!({"Name": "global-management"})];
    let token = json!({"SecretID": secret, "Description": "management", "Policies": policies});
    bootstrap.put_json("/v1/acl/token", &token).map(drop)
}

pub(super) fn delete(client: &Client, accessor: &str) -> Result<(), CliError> {
    client
        .delete(&path_of("/v1/acl/token", accessor), &[])?
        .success()
        .map(drop)
}

/// Deletes the revoked tokens, and creates those that never existed.
pub(super) fn reconcile(folder: &mut Folder, client: &Client) -> Result<Outcome, CliError> {
    let listed: Vec<Listed> = client.get("/v1/acl/tokens", &consistent())?.json()?;
    let existing = BTreeMap::from_iter(listed.iter().map(|it| (&it.accessor, it.create_index)));
    for accessor in folder
        .plan
        .revoked
        .iter()
        .filter(|it| existing.contains_key(*it))
    {
        delete(client, accessor)?;
        say(format!("Revoked the token {accessor}"))?;
    }
    let mut outcome = Outcome {
        unknown: unknown(&folder.plan, &listed),
        ..Outcome::default()
    };
    for (name, mut machine) in folder.plan.machines.clone() {
        for (purpose, token) in &mut machine.tokens {
            let index = match existing.get(&token.accessor) {
                Some(index) => *index,
                None if token.was_created => {
                    outcome.without_token.push(name.clone());
                    continue;
                }
                None => create(client, &name, &folder.plan.datacenter, *purpose, token)?,
            };
            token.was_created = true;
            if *purpose == Purpose::Backup {
                outcome.backup_index = Some(outcome.backup_index.map_or(index, |it| it.min(index)));
            }
        }
        if folder.plan.machines.insert(name.clone(), machine.clone()) != Some(machine) {
            folder.save()?;
            say(format!("Created the tokens of {name}"))?;
        }
    }
    outcome.without_token.dedup();
    Ok(outcome)
}

/// The tokens of machines that only a later copy of the folder has.
fn unknown(plan: &Plan, listed: &[Listed]) -> Vec<(String, String)> {
    let tokens = plan.machines.values().flat_map(|it| it.tokens.values());
    let known = BTreeSet::from_iter(tokens.map(|it| &it.accessor).chain(&plan.revoked));
    let unknown = listed
        .iter()
        .filter(|it| it.description.ends_with(TAG) && !known.contains(&it.accessor));
    unknown
        .map(|it| (it.accessor.clone(), it.description.clone()))
        .collect()
}

/// Returns the new token's index.
fn create(
    client: &Client,
    name: &str,
    datacenter: &str,
    purpose: Purpose,
    token: &Token,
) -> Result<u64, CliError> {
    let (description, field, grant) = match purpose {
        Purpose::Agent => (
            "agent",
            "NodeIdentities",
            json!({"NodeName": name, "Datacenter": datacenter}),
        ),
        Purpose::Dns => (
            "DNS",
            "TemplatedPolicies",
            json!({"TemplateName": "builtin/dns"}),
        ),
        Purpose::Backup => {
            create_backup_policy(client)?;
            ("snapshot agent", "Policies", json!({"Name": BACKUP_POLICY}))
        }
    };
    let body = json!({
        "AccessorID": token.accessor,
        "SecretID": token.secret,
        "Description": format!("{description} {name} {TAG}"),
        field: [grant],
    });
    let created: Listed = client
        .put("/v1/acl/token", &[], body.to_string().as_bytes())?
        .json()?;
    Ok(created.create_index)
}

fn create_backup_policy(client: &Client) -> Result<(), CliError> {
    let policies: Vec<Value> = client.get("/v1/acl/policies", &consistent())?.json()?;
    if policies
        .iter()
        .all(|policy| policy["Name"] != BACKUP_POLICY)
    {
        client.put_json(
            "/v1/acl/policy",
            &json!({"Name": BACKUP_POLICY, "Rules": BACKUP_RULES}),
        )?;
    }
    Ok(())
}
