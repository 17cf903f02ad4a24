//! `curia acl binding-rule`: lists, reads, creates, updates and deletes binding rules.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::{
    auth_method::required,
    kind::{Asked, BINDING_RULE, Description, Shown},
    show,
};
use crate::{
    client::{Client, pair},
    error::{CliError, Context},
    format::arguments::key_value,
};

/// Lists, reads, creates, updates and deletes binding rules, which give permissions to logins.
#[derive(Debug, Subcommand)]
pub(crate) enum RuleCommand {
    List(RuleList),
    Read(RuleRead),
    Create(RuleCreate),
    Update(RuleUpdate),
    Delete(RuleDelete),
}

#[derive(Args, Debug, Default)]
struct RuleId {
    /// ID of the binding rule, or a unique prefix
    #[arg(long, value_name = "ID")]
    id: Option<String>,
}

impl RuleId {
    fn whole(&self, client: &Client) -> Result<String, CliError> {
        BINDING_RULE.whole_id(client, required("id", &self.id)?)
    }
}

/// Lists the binding rules.
#[derive(Args, Debug, Default)]
pub(crate) struct RuleList {
    /// Lists only the rules of this auth method
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    #[command(flatten)]
    shown: Shown,
}

/// Shows a binding rule.
///
///   curia acl binding-rule read -id=5f42
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct RuleRead {
    #[command(flatten)]
    id: RuleId,
    #[command(flatten)]
    shown: Shown,
}

#[derive(Args, Debug, Default)]
struct RuleFields {
    #[command(flatten)]
    about: Description,
    /// Filter expression on value.NAME and list.NAME [default: every login]
    #[arg(long, value_name = "EXPRESSION")]
    selector: Option<String>,
    /// What is bound: service, node, role, policy or templated-policy [default: service]
    #[arg(long, value_name = "TYPE")]
    bind_type: Option<String>,
    /// Name of what is bound; ${value.NAME} is replaced by a claim
    #[arg(long, value_name = "NAME")]
    bind_name: Option<String>,
    /// Variable of a templated policy, such as name=${value.NAME}
    #[arg(long, value_name = "KEY=VALUE")]
    bind_vars: Vec<String>,
    #[command(flatten)]
    shown: Shown,
}

/// Creates a binding rule.
///
///   curia acl binding-rule create -method=nomad -bind-type=service -bind-name='${value.service}'
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct RuleCreate {
    /// Name of the auth method
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    #[command(flatten)]
    fields: RuleFields,
}

/// Updates a binding rule. Fields without a flag are kept, unless -no-merge is set.
///
///   curia acl binding-rule update -id=5f42 -bind-name=jobs
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct RuleUpdate {
    #[command(flatten)]
    id: RuleId,
    #[command(flatten)]
    fields: RuleFields,
    /// Replaces the binding rule with the given values instead of merging them into it
    #[arg(long)]
    no_merge: bool,
}

/// Deletes a binding rule. Tokens that it has contributed to stay valid.
///
///   curia acl binding-rule delete -id=5f42
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct RuleDelete {
    #[command(flatten)]
    id: RuleId,
    #[command(flatten)]
    asked: Asked,
}

pub(super) fn run(command: &RuleCommand) -> Result<(), CliError> {
    match command {
        RuleCommand::List(RuleList { method, shown }) => {
            let query = Vec::from_iter(method.iter().map(|name| pair("authmethod", name)));
            BINDING_RULE.list_with(&query, shown, |all: &[Value], meta| {
                Vec::from_iter(all.iter().map(|one| pretty(one, meta))).join("\n")
            })
        }
        RuleCommand::Read(RuleRead { id, shown }) => {
            let client = shown.client()?;
            BINDING_RULE.read(&client, &id.whole(&client)?, &[], shown, pretty)
        }
        RuleCommand::Create(RuleCreate { method, fields }) => {
            let rule = json!({"AuthMethod": required("method", method)?, "BindType": "service"});
            required("bind-name", &fields.bind_name)?;
            let rule = fields.merged_into(rule)?;
            BINDING_RULE.create(&fields.shown.client()?, &rule, &fields.shown, pretty)
        }
        RuleCommand::Update(flags) => {
            let (fields, client) = (&flags.fields, flags.fields.shown.client()?);
            let id = flags.id.whole(&client)?;
            let rule = fields.merged_into(match flags.no_merge {
                true => json!({"BindType": "service"}),
                false => BINDING_RULE.current(&client, &id)?,
            })?;
            let updated = client.put_json(&BINDING_RULE.path(&id), &rule);
            let updated = updated.context(format_args!("Error updating binding rule {id:?}"))?;
            fields.shown.print(&updated, pretty)
        }
        RuleCommand::Delete(RuleDelete { id, asked }) => {
            BINDING_RULE.delete(asked, |client| id.whole(client))
        }
    }
}

impl RuleFields {
    fn merged_into(&self, mut rule: Value) -> Result<Value, CliError> {
        for (field, given) in [
            ("Description", &self.about.description),
            ("Selector", &self.selector),
            ("BindType", &self.bind_type),
            ("BindName", &self.bind_name),
        ] {
            if let Some(given) = given {
                rule[field] = json!(given);
            }
        }
        if rule["BindType"] != "templated-policy" {
            rule["BindVars"] = Value::Null;
        }
        for variable in &self.bind_vars {
            let (key, value) = key_value("bind-vars", variable)?;
            if !key.eq_ignore_ascii_case("name") {
                return Err(CliError(format!(
                    "Error: -bind-vars: {key:?} is no variable; use name"
                )));
            }
            rule["BindVars"] = json!({ "name": value });
        }
        Ok(rule)
    }
}

fn pretty(rule: &Value, meta: bool) -> String {
    let fields = [
        "ID",
        "AuthMethod",
        "Description",
        "BindType",
        "BindName",
        "BindVars",
        "Selector",
    ];
    show::fields(rule, &fields, meta)
}
