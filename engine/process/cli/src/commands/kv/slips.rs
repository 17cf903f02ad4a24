//! Finds the stored keys that an argument of `kv get`, `kv delete` or `kv restore` may have meant.
//!
//! Those are the keys in a folder of that name, and the keys that begin with a slash. The commands drop an
//! argument's first slash, as Consul's do, but a transaction or an escaped path can store a key with one.

use crate::{
    client::{Client, kv_path},
    error::CliError,
};

/// The first three names that begin with `prefix`. A refusal counts as none, because a token may lack the permission
/// to list, and other servers may lack the parameters.
fn first_names(client: &Client, prefix: &str) -> Result<Vec<String>, CliError> {
    let query = ["keys", "separator=%2F", "limit=3"].map(String::from);
    let reply = client.get(&kv_path(prefix), &query)?;
    match reply.status {
        200 | 429 | 500.. => reply.json(),
        _ => Ok(Vec::new()),
    }
}

/// A key, taken as the name of a folder.
pub(super) struct Folder {
    /// The key with one slash at its end.
    pub(super) prefix: String,
    /// Whether `prefix` is itself a key.
    pub(super) is_key: bool,
}

impl Folder {
    /// The folder that `key` names, if there are keys below it.
    pub(super) fn find(client: &Client, key: &str) -> Result<Option<Self>, CliError> {
        let prefix = format!("{}/", key.strip_suffix('/').unwrap_or(key));
        let names = first_names(client, &prefix)?;
        let has_keys = names.iter().any(|name| *name != prefix);
        let is_key = names.contains(&prefix);
        Ok(has_keys.then_some(Self { prefix, is_key }))
    }
}

/// A name that begins with `key`, but is neither that nor in its folder, if `key` names a folder without its slash.
pub(super) fn outside_of_folder(client: &Client, key: &str) -> Result<Option<String>, CliError> {
    let folder = format!("{key}/");
    if key.is_empty() || key.ends_with('/') || first_names(client, &folder)?.is_empty() {
        return Ok(None);
    }
    let mut names = first_names(client, key)?.into_iter();
    Ok(names.find(|name| name != key && *name != folder))
}

/// Whether `argument` has a first slash that the command drops. Two slashes leave one, so they are never ambiguous.
pub(super) fn has_dropped_slash(argument: &str) -> bool {
    argument.starts_with('/') && !argument.starts_with("//")
}

/// Whether `argument` names a stored key with its dropped slash. With `is_prefix`, any key that begins with it counts.
pub(super) fn is_stored_with_slash(
    client: &Client,
    argument: &str,
    is_prefix: bool,
) -> Result<bool, CliError> {
    if !has_dropped_slash(argument) {
        return Ok(false);
    }
    let names = first_names(client, argument)?;
    Ok(names.iter().any(|name| is_prefix || name == argument))
}
