//! `curia acl token` and `curia acl bootstrap`: manage tokens and create the first one.

use clap::{ArgAction, Args, Subcommand};
use curia_acl::ANONYMOUS_ACCESSOR;
use serde_json::{Value, json};

use super::{
    super::document_file,
    grants::{AppendFlags, GrantFlags, MergeFlags, add_links, links},
    kind::{Asked, Description, ROLE, Shown, TOKEN},
    show,
    show::{Shape, Token},
    template_flags::{CreateTemplated, UpdateTemplated},
};
use crate::{
    client::{Client, flags::ClientFlags},
    error::{CliError, Context},
};

/// Lists, reads, creates, updates, clones and deletes tokens.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    List(TokenList),
    Read(TokenRead),
    Create(Box<TokenCreate>),
    Update(Box<TokenUpdate>),
    Clone(TokenClone),
    Delete(TokenDelete),
}

/// Creates the initial management token. This can be done only once.
///
///   curia acl bootstrap
///   echo SECRET | curia acl bootstrap -        # with your own secret, a UUID
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct Bootstrap {
    #[command(flatten)]
    shape: Shape,
    /// File that contains the secret to use; - for standard input
    #[arg(value_name = "FILE")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Lists the tokens.
#[derive(Args, Debug, Default)]
pub(crate) struct TokenList {
    #[command(flatten)]
    shown: Shown,
}

/// Selects a token.
#[derive(Args, Debug, Default)]
struct Which {
    /// Accessor ID of the token, or a unique prefix of it; "anonymous" selects the token that applies
    /// to requests without one
    #[arg(
        long,
        value_name = "ID",
        alias = "id",
        default_value = "",
        hide_default_value = true
    )]
    accessor_id: String,
}

/// Roles to attach.
#[derive(Args, Debug, Default)]
struct RoleFlags {
    /// ID, or unique ID prefix, of a role to attach. Repeatable.
    #[arg(long, value_name = "ID", action = ArgAction::Append)]
    role_id: Vec<String>,
    /// Name of a role to attach. Repeatable.
    #[arg(long, value_name = "NAME", action = ArgAction::Append)]
    role_name: Vec<String>,
}

/// Shows a token.
///
///   curia acl token read -accessor-id=ID
///   curia acl token read -self
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct TokenRead {
    #[command(flatten)]
    which: Which,
    /// Shows the token that this command runs with
    #[arg(long = "self")]
    own: bool,
    /// Also prints the contents of the token's policies and roles, and the default policy
    #[arg(long)]
    expanded: bool,
    #[command(flatten)]
    shown: Shown,
}

/// Creates a token.
///
///   curia acl token create -description='web token' -policy-name=web -role-name=reader
///   curia acl token create -service-identity=web:dc1 -expires-ttl=24h
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct TokenCreate {
    /// Accessor ID of the new token [default: generated]
    #[arg(long, value_name = "ID")]
    accessor: Option<String>,
    /// Secret ID of the new token [default: generated]
    #[arg(long, value_name = "ID")]
    secret: Option<String>,
    #[command(flatten)]
    about: Description,
    /// Creates a token that is local to this datacenter
    #[arg(long)]
    local: bool,
    /// Time after which the token expires, such as 24h [default: never expires]
    #[arg(long, value_name = "DURATION")]
    expires_ttl: Option<String>,
    #[command(flatten)]
    grants: GrantFlags,
    #[command(flatten)]
    roles: RoleFlags,
    #[command(flatten)]
    templated: CreateTemplated,
    #[command(flatten)]
    shown: Shown,
}

/// Updates a token.
///
/// Policies, roles or identities that are given replace the existing ones of the same kind;
/// everything else is kept. Use the -append-* flags to add to them instead.
///
///   curia acl token update -accessor-id=ID -policy-name=web
///   curia acl token update -accessor-id=ID -append-policy-name=more
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct TokenUpdate {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    about: Description,
    #[command(flatten)]
    grants: GrantFlags,
    #[command(flatten)]
    roles: RoleFlags,
    #[command(flatten)]
    append: AppendFlags,
    /// ID, or unique ID prefix, of a role to add. Repeatable.
    #[arg(long, value_name = "ID", action = ArgAction::Append)]
    append_role_id: Vec<String>,
    /// Name of a role to add. Repeatable.
    #[arg(long, value_name = "NAME", action = ArgAction::Append)]
    append_role_name: Vec<String>,
    #[command(flatten)]
    merge: MergeFlags,
    #[command(flatten)]
    templated: UpdateTemplated,
    #[command(flatten)]
    shown: Shown,
}

/// Creates a token with the same permissions as an existing one.
///
///   curia acl token clone -accessor-id=ID -description='second web token'
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct TokenClone {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    about: Description,
    #[command(flatten)]
    shown: Shown,
}

/// Deletes a token.
///
///   curia acl token delete -accessor-id=ID
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct TokenDelete {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    asked: Asked,
}

pub(crate) fn bootstrap(flags: &Bootstrap) -> Result<(), CliError> {
    let body = match &flags.args[..] {
        [] => Vec::new(),
        [file] => {
            let secret = document_file::text(file)?;
            if secret.trim().is_empty() {
                return Err(CliError(
                    "Error: the secret is empty; for a random one, leave out FILE".into(),
                ));
            }
            json!({ "BootstrapSecret": secret.trim() })
                .to_string()
                .into_bytes()
        }
        _ => return Err(CliError("Too many command line arguments.".into())),
    };
    crate::format::output::make_private();
    let made = Client::new(&flags.client)?
        .put("/v1/acl/bootstrap", &[], &body)
        .and_then(bootstrapped)
        .context("Failed ACL bootstrapping")?;
    flags.shape.print(&made, show::token)
}

/// The body of a successful bootstrap. The text of a refusal is Consul's, and names no remedy.
fn bootstrapped(reply: crate::client::Reply) -> Result<Vec<u8>, CliError> {
    if reply.is_refused_with(wire::RefusalCode::BootstrapClosed) {
        return Err(CliError(
            reply.refusal().0
                + "\nIf no management token is left, write that index to the file acl-bootstrap-reset in this \
                   server's data directory, and repeat the command",
        ));
    }
    reply.success()
}

pub(super) fn run(command: &TokenCommand) -> Result<(), CliError> {
    if !matches!(command, TokenCommand::Delete(_)) {
        crate::format::output::make_private();
    }
    match command {
        TokenCommand::List(flags) => TOKEN.list(&flags.shown, show::tokens),
        TokenCommand::Read(flags) => read(flags),
        TokenCommand::Create(flags) => create(flags),
        TokenCommand::Update(flags) => update(flags),
        TokenCommand::Clone(flags) => clone(flags),
        TokenCommand::Delete(TokenDelete { which, asked }) => {
            TOKEN.delete(asked, |client| which.id(client))
        }
    }
}

impl Which {
    /// The whole accessor id.
    fn id(&self, client: &Client) -> Result<String, CliError> {
        if self.accessor_id.is_empty() {
            return Err(CliError("Must specify the -accessor-id parameter".into()));
        }
        if self.accessor_id == "anonymous" {
            return Ok(ANONYMOUS_ACCESSOR.to_owned());
        }
        TOKEN.whole_id(client, &self.accessor_id)
    }
}

fn read(flags: &TokenRead) -> Result<(), CliError> {
    let client = flags.shown.client()?;
    let id = match flags.own {
        true => "self".into(),
        false => flags.which.id(&client)?,
    };
    if flags.expanded {
        let query = ["expanded=true".to_owned()];
        return TOKEN.read(&client, &id, &query, &flags.shown, show::expanded);
    }
    TOKEN.read(&client, &id, &[], &flags.shown, show::token)
}

fn create(flags: &TokenCreate) -> Result<(), CliError> {
    let RoleFlags { role_id, role_name } = &flags.roles;
    let templated = flags.templated.policies()?;
    if flags.grants.none() && templated.is_empty() && role_id.is_empty() && role_name.is_empty() {
        return Err(CliError(
            "Cannot create a token without specifying -policy-name, -policy-id, -role-name, \
             -role-id, -service-identity, -node-identity, -templated-policy, or \
             -templated-policy-file at least once"
                .into(),
        ));
    }
    let client = flags.shown.client()?;
    let mut grants = flags.grants.grants(&client)?;
    grants.templated_policies = templated;
    let mut body = serde_json::to_value(grants).unwrap_or_default();
    body["Roles"] = json!(links(&ROLE, &client, role_id, role_name)?);
    body["Description"] = json!(flags.about.description.as_deref().unwrap_or_default());
    body["Local"] = json!(flags.local);
    for (name, text) in [
        ("AccessorID", &flags.accessor),
        ("SecretID", &flags.secret),
        ("ExpirationTTL", &flags.expires_ttl),
    ] {
        if let Some(text) = text {
            body[name] = json!(text);
        }
    }
    TOKEN.create(&client, &body, &flags.shown, show::token)
}

fn update(flags: &TokenUpdate) -> Result<(), CliError> {
    let client = flags.shown.client()?;
    let id = flags.which.id(&client)?;
    let mut token: Token = TOKEN.current(&client, &id)?;
    if let Some(description) = &flags.about.description {
        token.description.clone_from(description);
    }
    let grants = &mut token.grants;
    flags.grants.replace(&client, grants, &flags.merge)?;
    flags.append.add(&client, grants)?;
    flags.templated.apply(&mut grants.templated_policies)?;
    let RoleFlags { role_id, role_name } = &flags.roles;
    let roles = links(&ROLE, &client, role_id, role_name)?;
    if !roles.is_empty() && !flags.merge.merge_roles {
        token.roles.clear();
    }
    add_links(&mut token.roles, roles);
    let (ids, names) = (&flags.append_role_id, &flags.append_role_name);
    add_links(&mut token.roles, links(&ROLE, &client, ids, names)?);
    let updated = client
        .put_json(&TOKEN.path(&id), &token)
        .context(format_args!("Failed to update token {id}"))?;
    flags.shown.print(&updated, show::token)
}

fn clone(flags: &TokenClone) -> Result<(), CliError> {
    let client = flags.shown.client()?;
    let id = flags.which.id(&client)?;
    let body: Value = match &flags.about.description {
        None => json!({}),
        Some(text) => json!({ "Description": text }),
    };
    let made = client
        .put_json(&format!("{}/clone", TOKEN.path(&id)), &body)
        .context("Error cloning token")?;
    flags.shown.print(&made, show::token)
}
