//! `curia acl role`: lists, reads, creates, updates and deletes roles.

use clap::{Args, Subcommand};
use serde_json::json;

use super::{
    grants::GrantFlags,
    kind::{Asked, Description, ROLE, Shown, Which},
    show,
    show::Role,
    template_flags::{CreateTemplated, UpdateTemplated},
};
use crate::error::{CliError, Context};

/// Lists, reads, creates, updates and deletes roles.
#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    List(RoleList),
    Read(RoleRead),
    Create(RoleCreate),
    Update(Box<RoleUpdate>),
    Delete(RoleDelete),
}

/// Lists the roles.
#[derive(Args, Debug, Default)]
pub(crate) struct RoleList {
    #[command(flatten)]
    shown: Shown,
}

/// Shows a role.
///
///   curia acl role read -name=reader
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct RoleRead {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    shown: Shown,
}

/// Creates a role.
///
///   curia acl role create -name=reader -policy-name=read-keys
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct RoleCreate {
    /// Name of the role
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    name: String,
    #[command(flatten)]
    about: Description,
    #[command(flatten)]
    grants: GrantFlags,
    #[command(flatten)]
    templated: CreateTemplated,
    #[command(flatten)]
    shown: Shown,
}

/// Updates a role. Policies and identities are added to the existing ones, unless -no-merge is set.
///
///   curia acl role update -id=ID -name=readers -policy-name=read-more
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct RoleUpdate {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    about: Description,
    #[command(flatten)]
    grants: GrantFlags,
    #[command(flatten)]
    templated: UpdateTemplated,
    /// Replaces the role with the given values instead of merging them into it
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    shown: Shown,
}

/// Deletes a role.
///
///   curia acl role delete -name=reader
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct RoleDelete {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    asked: Asked,
}

pub(super) fn run(command: &RoleCommand) -> Result<(), CliError> {
    match command {
        RoleCommand::List(flags) => ROLE.list(&flags.shown, show::roles),
        RoleCommand::Read(RoleRead { which, shown }) => {
            let client = shown.client()?;
            let id = ROLE.id_of(&client, which)?;
            ROLE.read(&client, &id, &[], shown, show::role)
        }
        RoleCommand::Create(flags) => create(flags),
        RoleCommand::Update(flags) => update(flags),
        RoleCommand::Delete(RoleDelete { which, asked }) => {
            ROLE.delete(asked, |client| ROLE.id_to_delete(client, which))
        }
    }
}

fn create(flags: &RoleCreate) -> Result<(), CliError> {
    if flags.name.is_empty() {
        return Err(CliError("Missing require '-name' flag".into()));
    }
    let templated = flags.templated.policies()?;
    if flags.grants.none() && templated.is_empty() {
        return Err(CliError(
            "Cannot create a role without specifying -policy-name, -policy-id, \
             -service-identity, -node-identity, -templated-policy, or \
             -templated-policy-file at least once"
                .into(),
        ));
    }
    let client = flags.shown.client()?;
    let mut grants = flags.grants.grants(&client)?;
    grants.templated_policies = templated;
    let mut body = serde_json::to_value(grants).unwrap_or_default();
    body["Name"] = json!(flags.name);
    body["Description"] = json!(flags.about.description.as_deref().unwrap_or_default());
    ROLE.create(&client, &body, &flags.shown, show::role)
}

fn update(flags: &RoleUpdate) -> Result<(), CliError> {
    let client = flags.shown.client()?;
    let id = ROLE.id_of(&client, &flags.which)?;
    let mut role = match flags.no_merge {
        true => Role {
            id: id.clone(),
            ..Role::default()
        },
        false => ROLE.current(&client, &id)?,
    };
    if let Some(name) = &flags.which.name {
        role.name.clone_from(name);
    }
    if let Some(description) = &flags.about.description {
        role.description.clone_from(description);
    }
    flags.grants.add(&client, &mut role.grants)?;
    flags.templated.apply(&mut role.grants.templated_policies)?;
    let updated = client
        .put_json(&ROLE.path(&id), &role)
        .context(format_args!("Error updating role {id:?}"))?;
    flags.shown.print(&updated, show::role)
}
