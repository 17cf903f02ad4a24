//! Operations shared by the commands on ACL objects.
//!
//! Each is a [`Kind`] of object that is listed, read, created, updated and deleted by the same calls.
//! Errors are wrapped in Consul's messages.

use clap::Args;
use curia_acl::{GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use super::show::Shape;
use crate::{
    client::{Client, flags::ClientFlags, path_of},
    error::{CliError, Context},
    format::{arguments::reject_arguments, output::say},
};

/// Client and output flags.
#[derive(Args, Debug, Default)]
pub(super) struct Shown {
    #[command(flatten)]
    shape: Shape,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

impl Shown {
    /// The client, once it is clear that no argument is one too many.
    pub(super) fn client(&self) -> Result<Client, CliError> {
        reject_arguments(&self.args)?;
        Client::new(&self.client)
    }

    /// Prints a document of the API: as it is, or as `pretty` says.
    pub(super) fn print<T: DeserializeOwned>(
        &self,
        body: &[u8],
        pretty: impl Fn(&T, bool) -> String,
    ) -> Result<(), CliError> {
        self.shape.print(body, pretty)
    }
}

/// Client flags, for commands that print no object.
#[derive(Args, Debug, Default)]
pub(super) struct Asked {
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Selects a policy or role.
#[derive(Args, Debug, Default)]
pub(super) struct Which {
    /// ID, or unique ID prefix
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    id: String,
    /// Name; in an update with -id, the new name
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
}

/// The description of an object.
#[derive(Args, Debug, Default)]
pub(super) struct Description {
    /// Human-readable description
    #[arg(long, value_name = "TEXT")]
    pub(super) description: Option<String>,
}

/// A kind of object.
pub(super) struct Kind {
    /// What it is called.
    noun: &'static str,
    /// Path of all of them.
    all: &'static str,
    /// Path before the id of one.
    one: &'static str,
}

pub(super) const TOKEN: Kind = Kind {
    noun: "token",
    all: "/v1/acl/tokens",
    one: "/v1/acl/token",
};

pub(super) const POLICY: Kind = Kind {
    noun: "policy",
    all: "/v1/acl/policies",
    one: "/v1/acl/policy",
};

pub(super) const ROLE: Kind = Kind {
    noun: "role",
    all: "/v1/acl/roles",
    one: "/v1/acl/role",
};

pub(super) const AUTH_METHOD: Kind = Kind {
    noun: "auth method",
    all: "/v1/acl/auth-methods",
    one: "/v1/acl/auth-method",
};

pub(super) const BINDING_RULE: Kind = Kind {
    noun: "binding rule",
    all: "/v1/acl/binding-rules",
    one: "/v1/acl/binding-rule",
};

/// Length of a whole id; shorter ones are looked for in a list.
const ID_LEN: usize = 36;

#[derive(Deserialize)]
struct Listed {
    #[serde(rename = "AccessorID", alias = "ID")]
    id: String,
}

impl Kind {
    pub(super) fn path(&self, id: &str) -> String {
        path_of(self.one, id)
    }

    /// The whole of an id of which the beginning was given.
    pub(super) fn whole_id(&self, client: &Client, part: &str) -> Result<String, CliError> {
        self.begins_with(client, part).context(self.undetermined())
    }

    /// The whole of an id by which something is linked to.
    pub(super) fn linked_id(&self, client: &Client, part: &str) -> Result<String, CliError> {
        if part.is_empty() {
            // Every id begins with nothing.
            return Err(CliError(format!(
                "Error resolving {} ID: it is empty",
                self.noun
            )));
        }
        self.begins_with(client, part)
            .context(format_args!("Error resolving {} ID {part}", self.noun))
    }

    fn begins_with(&self, client: &Client, part: &str) -> Result<String, CliError> {
        if part.len() >= ID_LEN {
            return Ok(part.to_owned());
        }
        let noun = self.noun;
        // As in Consul, policies that every cluster has may be given by name.
        let mut builtin = [GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY].into_iter();
        if noun == POLICY.noun
            && let Some(policy) = builtin.find(|policy| policy.name == part)
        {
            return Ok(policy.id.to_owned());
        }
        let listed: Vec<Listed> = client.get(self.all, &[])?.json()?;
        let mut found = listed.into_iter().filter(|one| one.id.starts_with(part));
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only.id),
            (None, _) => Err(CliError(format!("No such {noun} ID with prefix: {part}"))),
            _ => Err(CliError(format!("{noun} ID prefix {part} is ambiguous"))),
        }
    }

    fn undetermined(&self) -> String {
        format!("Error determining {} ID", self.noun)
    }

    /// The id of what is named by id, or else by name.
    pub(super) fn id_of(&self, client: &Client, which: &Which) -> Result<String, CliError> {
        match (&*which.id, which.name.as_deref().unwrap_or_default()) {
            ("", "") => Err(CliError(
                "Must specify either the -id or -name parameters".into(),
            )),
            ("", name) => client
                .get(&path_of(&format!("{}/name", self.one), name), &[])
                .and_then(|reply| reply.json())
                .map(|Listed { id }| id)
                .context(self.undetermined()),
            (id, _) => self.whole_id(client, id),
        }
    }

    /// As [`Self::id_of`], and it refuses an id and a name of two different objects.
    pub(super) fn id_to_delete(&self, client: &Client, which: &Which) -> Result<String, CliError> {
        let id = self.id_of(client, which)?;
        let name = which.name.as_deref().unwrap_or_default();
        if which.id.is_empty() || name.is_empty() {
            return Ok(id);
        }
        let found: Value = self.current(client, &id)?;
        let stored = found["Name"].as_str().unwrap_or_default();
        if !stored.eq_ignore_ascii_case(name) {
            return Err(CliError(format!(
                "Error deleting {} {id:?}: its name is {stored:?}, not {name:?}; give only one of -id and -name",
                self.noun
            )));
        }
        Ok(id)
    }

    /// Shows all of them.
    pub(super) fn list<T: DeserializeOwned>(
        &self,
        shown: &Shown,
        pretty: impl Fn(&[T], bool) -> String,
    ) -> Result<(), CliError> {
        self.list_with(&[], shown, pretty)
    }

    /// Shows those that `query` selects.
    pub(super) fn list_with<T: DeserializeOwned>(
        &self,
        query: &[String],
        shown: &Shown,
        pretty: impl Fn(&[T], bool) -> String,
    ) -> Result<(), CliError> {
        let all = shown
            .client()?
            .list(self.all, query)
            .and_then(|reply| reply.success())
            .context(format_args!("Failed to retrieve the {} list", self.noun))?;
        shown.print(&all, |all: &Vec<T>, meta| pretty(all, meta))
    }

    /// Shows one.
    pub(super) fn read<T: DeserializeOwned>(
        &self,
        client: &Client,
        id: &str,
        query: &[String],
        shown: &Shown,
        pretty: impl Fn(&T, bool) -> String,
    ) -> Result<(), CliError> {
        let one = client
            .get(&self.path(id), query)
            .and_then(|reply| reply.success())
            .context(format_args!("Error reading {} {id:?}", self.noun))?;
        shown.print(&one, pretty)
    }

    /// One as it is now, to be changed.
    pub(super) fn current<T: DeserializeOwned>(
        &self,
        client: &Client,
        id: &str,
    ) -> Result<T, CliError> {
        client
            .get(&self.path(id), &[])
            .and_then(|reply| reply.json())
            .context(format_args!("Error when retrieving current {}", self.noun))
    }

    /// Makes one and shows it.
    pub(super) fn create<T: DeserializeOwned>(
        &self,
        client: &Client,
        body: &Value,
        shown: &Shown,
        pretty: impl Fn(&T, bool) -> String,
    ) -> Result<(), CliError> {
        let made = client
            .put(self.one, &[], body.to_string().as_bytes())
            .and_then(|reply| reply.warned().success())
            .context(format_args!("Failed to create new {}", self.noun))?;
        shown.print(&made, pretty)
    }

    /// Deletes the one that `id` finds.
    pub(super) fn delete(
        &self,
        asked: &Asked,
        id: impl Fn(&Client) -> Result<String, CliError>,
    ) -> Result<(), CliError> {
        reject_arguments(&asked.args)?;
        let client = Client::new(&asked.client)?;
        let id = id(&client)?;
        let noun = self.noun;
        client
            .delete(&self.path(&id), &[])
            .and_then(|reply| reply.success())
            .context(format_args!("Error deleting {noun} {id:?}"))?;
        let (first, rest) = noun.split_at(1);
        let noun = first.to_uppercase() + rest;
        say(format!("{noun} {id:?} deleted successfully"))
    }
}
