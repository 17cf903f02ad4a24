//! `curia acl policy`: lists, reads, creates, updates and deletes policies.

use clap::{ArgAction, Args, Subcommand};
use curia_acl::Rules;
use serde_json::json;

use super::{
    super::document_file,
    kind::{Asked, Description, POLICY, Shown, Which},
    show,
    show::Policy,
};
use crate::error::{CliError, Context};

/// Lists, reads, creates, updates and deletes policies.
#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    List(PolicyList),
    Read(PolicyRead),
    Create(PolicyCreate),
    Update(PolicyUpdate),
    Delete(PolicyDelete),
}

/// Lists the policies.
#[derive(Args, Debug, Default)]
pub(crate) struct PolicyList {
    #[command(flatten)]
    shown: Shown,
}

/// Shows a policy.
///
///   curia acl policy read -name=web
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct PolicyRead {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    shown: Shown,
}

/// Creates a policy.
///
///   curia acl policy create -name=web -rules='service "web" { policy = "write" }'
///   curia acl policy create -name=web -rules=@web.hcl      # from a file; - for standard input
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct PolicyCreate {
    /// Name of the policy
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    name: String,
    #[command(flatten)]
    about: Description,
    /// The rules, in HCL or JSON: text, @FILE, or - for standard input
    #[arg(
        long,
        value_name = "RULES",
        default_value = "",
        hide_default_value = true
    )]
    rules: String,
    /// Datacenter in which the policy is valid. Repeatable [default: all]
    #[arg(long, value_name = "NAME", action = ArgAction::Append)]
    valid_datacenter: Vec<String>,
    #[command(flatten)]
    shown: Shown,
}

/// Updates a policy. Fields that are not given are kept, unless -no-merge is set.
///
///   curia acl policy update -name=web -rules=@web.hcl
///   curia acl policy update -name=web -rules='{}'      # removes all rules
///   curia acl policy update -id=ID -name=new-name
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct PolicyUpdate {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    about: Description,
    /// The rules, in HCL or JSON: text, @FILE, or - for standard input
    #[arg(long, value_name = "RULES")]
    rules: Option<String>,
    /// Datacenter in which the policy is valid. Repeatable.
    #[arg(long, value_name = "NAME", action = ArgAction::Append)]
    valid_datacenter: Vec<String>,
    /// Replaces the policy with the given values instead of merging them into it
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    shown: Shown,
}

/// Deletes a policy.
///
///   curia acl policy delete -name=web
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct PolicyDelete {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    asked: Asked,
}

pub(super) fn run(command: &PolicyCommand) -> Result<(), CliError> {
    match command {
        PolicyCommand::List(flags) => POLICY.list(&flags.shown, show::policies),
        PolicyCommand::Read(PolicyRead { which, shown }) => {
            let client = shown.client()?;
            let id = POLICY.id_of(&client, which)?;
            POLICY.read(&client, &id, &[], shown, show::policy)
        }
        PolicyCommand::Create(flags) => create(flags),
        PolicyCommand::Update(flags) => update(flags),
        PolicyCommand::Delete(PolicyDelete { which, asked }) => {
            POLICY.delete(asked, |client| POLICY.id_to_delete(client, which))
        }
    }
}

/// The rules of a flag: text, `@FILE`, or `-` for standard input.
fn rules_of(text: &str) -> Result<String, CliError> {
    let loading = "Error loading rules";
    match text.strip_prefix('@') {
        Some(file) => document_file::text(file).context(loading),
        None if text == "-" => document_file::text(text).context(loading),
        None => Ok(text.to_owned()),
    }
}

fn create(flags: &PolicyCreate) -> Result<(), CliError> {
    if flags.name.is_empty() {
        return Err(CliError("Missing require '-name' flag".into()));
    }
    let body = json!({
        "Name": flags.name,
        "Description": flags.about.description.as_deref().unwrap_or_default(),
        "Rules": rules_of(&flags.rules)?,
        "Datacenters": flags.valid_datacenter,
    });
    POLICY.create(&flags.shown.client()?, &body, &flags.shown, show::policy)
}

fn update(flags: &PolicyUpdate) -> Result<(), CliError> {
    let client = flags.shown.client()?;
    let id = POLICY.id_of(&client, &flags.which)?;
    let mut policy = match flags.no_merge {
        true => Policy {
            id: id.clone(),
            ..Policy::default()
        },
        false => POLICY.current(&client, &id)?,
    };
    let mut rules = flags.rules.as_deref().map(rules_of).transpose()?;
    // Unknown keys are ignored, so a wrong file can have no rules, as can the output of a program that has failed.
    if flags.rules.as_deref() == Some("{}") {
        rules = Some(String::new());
    } else if let Some(text) = &rules
        && Rules::parse(text) == Ok(Rules::default())
        && Rules::parse_stored(&POLICY.current::<Policy>(&client, &id)?.rules)
            != Ok(Rules::default())
    {
        return Err(CliError(format!(
            "Error updating policy {id:?}: -rules has no rule, such as key_prefix \"app/\" {{ policy = \"read\" }}; \
             to remove all rules, write -rules='{{}}'"
        )));
    }
    for (field, given) in [
        (&mut policy.name, flags.which.name.clone()),
        (&mut policy.description, flags.about.description.clone()),
        (&mut policy.rules, rules),
    ] {
        if let Some(text) = given {
            *field = text;
        }
    }
    if !flags.valid_datacenter.is_empty() {
        policy.datacenters.clone_from(&flags.valid_datacenter);
    }
    let updated = client
        .put_json(&POLICY.path(&id), &policy)
        .context(format_args!("Error updating policy {id:?}"))?;
    flags.shown.print(&updated, show::policy)
}
