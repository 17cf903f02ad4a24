//! What `kv history` and `kv usage` share: their request, and the printing of keys and values with any bytes.

use std::{ffi::OsString, fmt::Write};

use curia_syntax::go_compat::quote;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde::Deserialize;

use super::{fail, from_base64};
use crate::{
    client::{Client, Reply},
    error::{CliError, Context},
};

/// The usual characters of keys stay short, so that the longest key fits a request line.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b':');

pub(super) const UNEXPECTED: &str = "Error! unexpected response from the server";

/// The only argument, without a leading slash and escaped for a query; empty if there is none.
pub(super) fn escaped_argument(args: &[OsString], name: &str) -> Result<String, CliError> {
    if let n @ 2.. = args.len() {
        return fail(format!(
            "Too many arguments (expected 1, got {n}); flags come before {name}"
        ));
    }
    let key = args.first().map_or(&[][..], |it| it.as_encoded_bytes());
    let key = key.strip_prefix(b"/").unwrap_or(key);
    Ok(percent_encode(key, ESCAPED).to_string())
}

/// The successful response of the route of `kv COMMAND`.
pub(super) fn get(client: &Client, command: &str, query: &[String]) -> Result<Reply, CliError> {
    let getting = format!("Error getting the {command}");
    let path = format!("/v1/operator/kv/{command}");
    let reply = client.get(&path, query).context(&getting)?;
    match reply.status {
        200 => Ok(reply),
        _ if reply.has_found_no_leader() => Err(CliError(format!(
            "{getting}: the cluster has no leader; -stale reads the state of one server"
        ))),
        _ => Err(reply.refusal()).context(getting),
    }
}

/// A prefix in a response.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Prefix {
    prefix: String,
    prefix_base64: Option<String>,
}

impl Prefix {
    pub(super) fn quoted(&self) -> String {
        match self.prefix_base64.as_deref().map(from_base64) {
            Some(Ok(bytes)) => quoted(&bytes),
            _ => quote(&self.prefix),
        }
    }

    /// The prefix itself, or quoted if it has a space or needs an escape.
    pub(super) fn shown(&self) -> String {
        let quoted = self.quoted();
        match quoted[1..quoted.len() - 1] == self.prefix && !self.prefix.contains(' ') {
            true => self.prefix.clone(),
            false => quoted,
        }
    }
}

/// Go's `%q` of any bytes.
pub(super) fn quoted(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        let text = quote(chunk.valid());
        out.push_str(&text[1..text.len() - 1]);
        for byte in chunk.invalid() {
            let _ = write!(out, "\\x{byte:02x}");
        }
    }
    out + "\""
}
