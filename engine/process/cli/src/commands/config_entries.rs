//! `curia config`: reads and writes config entries, the centrally stored settings of services.

use clap::{Args, Subcommand};
use curia_definitions::config_entry::misspelt_field;
use serde_json::{Map, Value};

use super::document_file;
use crate::{
    client::{Client, flags::ClientFlags, pair, path_of},
    error::{CliError, Context},
    format::{
        arguments::{only, reject_arguments},
        output::{Format, say, say_json},
    },
};

/// Reads and writes config entries.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    List(ConfigList),
    Read(ConfigRead),
    Write(ConfigWrite),
    Delete(ConfigDelete),
}

/// Lists the names of the config entries of one kind.
///
///   curia config list -kind=service-defaults
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ConfigList {
    /// Kind of the entries
    #[arg(
        long,
        value_name = "KIND",
        default_value = "",
        hide_default_value = true
    )]
    kind: String,
    /// Lists only entries that match this filter expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    #[command(flatten)]
    format: Format,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Prints a config entry as JSON.
///
///   curia config read -kind=service-defaults -name=web
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ConfigRead {
    /// Kind of the entry
    #[arg(
        long,
        value_name = "KIND",
        default_value = "",
        hide_default_value = true
    )]
    kind: String,
    /// Name of the entry
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    name: String,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Creates or updates a config entry from a file.
///
///   curia config write web.hcl
///   curia config write -cas -modify-index=42 web.json
///   echo '{"Kind":"proxy-defaults","Name":"global"}' | curia config write -
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ConfigWrite {
    /// Check-and-set: writes only if the entry's modify index equals -modify-index (0: only if the
    /// entry does not exist)
    #[arg(long)]
    cas: bool,
    /// Modify index that -cas expects
    #[arg(long, value_name = "INDEX", default_value = "0")]
    modify_index: u64,
    /// File in JSON or HCL; - for standard input
    #[arg(value_name = "FILE")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Deletes a config entry.
///
///   curia config delete -kind=service-defaults -name=web
///   curia config delete -filename=web.hcl
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ConfigDelete {
    /// Kind of the entry
    #[arg(
        long,
        value_name = "KIND",
        default_value = "",
        hide_default_value = true
    )]
    kind: String,
    /// Name of the entry
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    name: String,
    /// File in JSON or HCL that has the entry's kind and name; - for standard input
    #[arg(long, value_name = "FILE")]
    filename: Option<String>,
    /// Check-and-set: deletes only if the entry's modify index equals -modify-index
    #[arg(long)]
    cas: bool,
    /// Modify index that -cas expects
    #[arg(long, value_name = "INDEX", default_value = "0")]
    modify_index: u64,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(command: &ConfigCommand) -> Result<(), CliError> {
    match command {
        ConfigCommand::List(flags) => list(flags),
        ConfigCommand::Read(flags) => read(flags),
        ConfigCommand::Write(flags) => write(flags),
        ConfigCommand::Delete(flags) => delete(flags),
    }
}

fn given(flag: &str, text: &str) -> Result<(), CliError> {
    match text {
        "" => Err(CliError(format!("Must specify the -{flag} parameter"))),
        _ => Ok(()),
    }
}

fn list(flags: &ConfigList) -> Result<(), CliError> {
    reject_arguments(&flags.args)?;
    given("kind", &flags.kind)?;
    let query: Vec<String> = flags
        .filter
        .iter()
        .map(|text| pair("filter", text))
        .collect();
    let entries: Option<Vec<Value>> = Client::new(&flags.client)?
        .list(&path_of("/v1/config", &flags.kind), &query)
        .and_then(|reply| reply.json())
        .context(format_args!(
            "Error listing config entries for kind {:?}",
            flags.kind
        ))?;
    let entries = entries.unwrap_or_default();
    if flags.format.json()? {
        return say_json(&entries);
    }
    for entry in entries {
        let name = entry["Name"].as_str();
        say(name.unwrap_or_else(|| default_name(&flags.kind)))?;
    }
    Ok(())
}

/// The name of an entry that shows none. It is empty for the kinds whose entries need a name.
fn default_name(kind: &str) -> &'static str {
    match kind {
        "mesh" => "mesh",
        "proxy-defaults" => "global",
        _ => "",
    }
}

fn path(kind: &str, name: &str) -> String {
    path_of(&path_of("/v1/config", kind), name)
}

fn read(flags: &ConfigRead) -> Result<(), CliError> {
    reject_arguments(&flags.args)?;
    given("kind", &flags.kind)?;
    given("name", &flags.name)?;
    let mut entry: Map<String, Value> = Client::new(&flags.client)?
        .get(&path(&flags.kind, &flags.name), &[])
        .and_then(|reply| reply.json())
        .context(format_args!(
            "Error reading config entry {}/{}",
            flags.kind, flags.name
        ))?;
    // A restored entry has Consul's hash, which `consul config read` omits and `consul config write` refuses.
    entry.remove("Hash");
    say_json(&entry)
}

/// Kind and name of an entry, whose spelling is made the API's.
fn identity(entry: &mut Value) -> Result<(String, String), CliError> {
    let Value::Object(fields) = entry else {
        return Err(CliError("the file holds no object".into()));
    };
    let mut take = |wanted: &str| -> String {
        let key = fields.keys().find(|key| key.eq_ignore_ascii_case(wanted));
        let Some(value) = key.cloned().and_then(|key| fields.remove(&key)) else {
            return String::new();
        };
        let text = value.as_str().unwrap_or_default().to_owned();
        fields.insert(wanted.into(), value);
        text
    };
    let (kind, name) = (take("Kind"), take("Name"));
    if kind.is_empty() {
        return Err(CliError("the file has no Kind".into()));
    }
    if name.is_empty() {
        let name = default_name(&kind).to_owned();
        return Ok((kind, name));
    }
    Ok((kind, name))
}

fn write(flags: &ConfigWrite) -> Result<(), CliError> {
    let failed = "Failed to decode config entry input";
    let file = only(&flags.args, "FILE")?;
    if flags.modify_index != 0 && !flags.cas {
        return Err(CliError("Cannot specify -modify-index without -cas".into()));
    }
    let text = document_file::text(file)?;
    let mut entry = document_file::parse(&text).context(failed)?;
    let (kind, name) = identity(&mut entry).context(failed)?;
    if let Some(slip) = misspelt_field(&entry) {
        return Err(CliError(format!(
            "Error writing config entry {kind}/{name}: {slip}; to store the key as it is, use PUT /v1/config"
        )));
    }
    let query = match flags.cas {
        true => vec![format!("cas={}", flags.modify_index)],
        false => Vec::new(),
    };
    let written = Client::new(&flags.client)?
        .put("/v1/config", &query, entry.to_string().as_bytes())
        .and_then(|reply| reply.took_effect())
        .context(format_args!("Error writing config entry {kind}/{name}"))?;
    match written {
        true => say(format!("Config entry written: {kind}/{name}")),
        false => Err(CliError(format!("Config entry not updated: {kind}/{name}"))),
    }
}

/// Kind and name of the entry to delete, from the flags or from the file.
fn entry_to_delete(flags: &ConfigDelete) -> Result<(String, String), CliError> {
    let has_flags = !flags.kind.is_empty() || !flags.name.is_empty();
    let Some(file) = flags.filename.as_deref().filter(|file| !file.is_empty()) else {
        if !has_flags {
            return Err(CliError(
                "Must specify the -kind or -filename parameter".into(),
            ));
        }
        given("kind", &flags.kind)?;
        given("name", &flags.name)?;
        return Ok((flags.kind.clone(), flags.name.clone()));
    };
    if has_flags {
        return Err(CliError("filename can't be used with kind or name".into()));
    }
    let failed = "Failed to decode config entry input";
    let mut entry = document_file::parse(&document_file::text(file)?).context(failed)?;
    match identity(&mut entry).context(failed)? {
        (_, name) if name.is_empty() => Err(CliError(format!("{failed}: the file has no Name"))),
        named => Ok(named),
    }
}

fn delete(flags: &ConfigDelete) -> Result<(), CliError> {
    reject_arguments(&flags.args)?;
    let (kind, name) = entry_to_delete(flags)?;
    let query = match (flags.cas, flags.modify_index) {
        (true, 0) => {
            return Err(CliError(
                "Must specify a -modify-index greater than 0 with -cas".into(),
            ));
        }
        (false, 1..) => {
            return Err(CliError("Cannot specify -modify-index without -cas".into()));
        }
        (true, index) => vec![format!("cas={index}")],
        (false, 0) => Vec::new(),
    };
    let entry = format!("{kind}/{name}");
    let body = Client::new(&flags.client)?
        .delete(&path(&kind, &name), &query)
        .and_then(|reply| reply.success())
        .context(format_args!("Error deleting config entry {entry}"))?;
    match flags.cas && body.trim_ascii() == b"false" {
        true => Err(CliError(format!("Config entry not deleted: {entry}"))),
        false => say(format!("Config entry deleted: {entry}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn kind_and_name_are_found_in_any_case() {
        let mut entry = document_file::parse(
            "kind = \"service-defaults\"\nName = \"web\"\nProtocol = \"http\"\n",
        )
        .unwrap();
        assert_eq!(
            identity(&mut entry).unwrap(),
            ("service-defaults".into(), "web".into())
        );
        assert_eq!(
            entry,
            json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http" })
        );
        assert!(identity(&mut json!({ "Name": "x" })).is_err());
        assert!(identity(&mut json!([])).is_err());
    }
}
