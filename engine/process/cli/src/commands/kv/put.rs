//! `curia kv put`: writes a key unconditionally, with check-and-set, or as a lock operation.

use clap::Args;

use super::{fail, from_base64, key_of, number, post::post, read_data, report_outcome};
use crate::{
    client::{Client, check_key, flags::ClientFlags, kv_path, kv_row::Row, pair},
    commands::ended_sessions::explain_refusal,
    error::{CliError, Context},
    format::encoding::decode,
};

const FAILED: &str = "Error! Failed writing data";
/// How often a put without a value reads the key again after another client has changed it.
const ATTEMPTS_MAX: u32 = 5;

/// Writes a key.
///
///   curia kv put app/colour blue
///   curia kv put app/config @config.json      # from a file; - for standard input
///   curia kv put -ttl=30s workers/a idle
///   curia kv put -cas -modify-index=42 app/colour green
///   curia kv put -acquire -session=ID app/leader me
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct KvPut {
    /// Decodes DATA from Base64 before writing it
    #[arg(long)]
    base64: bool,
    /// Check-and-set: writes only if the key's modify index equals -modify-index (0: only if the key
    /// does not exist)
    #[arg(long)]
    cas: bool,
    /// Modify index that -cas expects
    #[arg(long, value_name = "INDEX", default_value = "0")]
    modify_index: String,
    /// Unsigned integer to store with the key, for the application's own use [default: 0]
    #[arg(long, value_name = "N")]
    flags: Option<String>,
    /// Deletes the key after this time, from 1s to 365d [default: remove its TTL]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Keeps the key's TTL
    #[arg(long)]
    keep_ttl: bool,
    /// Acquires the key as a lock for -session
    #[arg(long)]
    acquire: bool,
    /// Releases the lock that -session holds on the key
    #[arg(long)]
    release: bool,
    /// ID of the session for -acquire and -release
    #[arg(long, value_name = "ID")]
    session: Option<String>,
    /// The key and its value. DATA is text, @FILE, or - for standard input. Only "" empties a key that has a
    /// value; no DATA, an empty file and an empty input do not. Without DATA, -release keeps the value and flags
    #[arg(value_name = "KEY [DATA]", allow_hyphen_values = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &KvPut) -> Result<(), CliError> {
    let data = match &flags.args[..] {
        [] => return fail("Missing KEY argument"),
        [_] => Vec::new(),
        [_, data] => read_data(data)?,
        args => {
            return fail(format!(
                "Too many arguments (expected 1 or 2, got {})",
                args.len()
            ));
        }
    };
    let key = key_of(&flags.args);
    if key.is_empty() {
        return fail("Missing KEY argument");
    }
    check_key(&key).or_else(|why| fail(format!("Failed writing data: {why}")))?;
    let mut data = match flags.base64 {
        false => data,
        true => decode(&data)
            .and_then(|text| from_base64(text.trim()).map_err(|error| error.to_string()))
            .or_else(|why| fail(format!("Cannot base64 decode data: {why}")))?,
    };
    let session = flags.session.as_deref().unwrap_or_default();
    if (flags.acquire || flags.release) && session.is_empty() {
        return fail("Missing -session (required with -acquire and -release)");
    }
    if flags.session.is_some() && !flags.acquire && !flags.release {
        return fail(
            "Cannot specify -session without -acquire or -release: a plain write ignores the lock",
        );
    }
    if [flags.cas, flags.acquire, flags.release]
        .iter()
        .filter(|given| **given)
        .count()
        > 1
    {
        return fail("Cannot specify more than one of -cas, -acquire and -release");
    }
    let index = number("-modify-index", &flags.modify_index)?;
    if index != 0 && !flags.cas {
        return fail("Cannot specify -modify-index without -cas");
    }
    let given_flags = flags.flags.as_deref().map(|text| number("-flags", text));
    let mut key_flags = given_flags.transpose()?;
    let mut query = Vec::new();
    let ttl = match (&flags.ttl, flags.keep_ttl) {
        (None, false) => None,
        _ if flags.acquire || flags.release => {
            return fail(
                "Cannot specify a TTL with -acquire or -release: a lock ends with its session",
            );
        }
        (None, true) => Some("keep-ttl".to_owned()),
        (Some(ttl), false) => Some(pair("ttl", ttl)),
        (Some(_), true) => return fail("Cannot specify both -ttl and -keep-ttl"),
    };
    let (did, did_not) = if flags.cas {
        query.push(format!("cas={index}"));
        (
            format!("Data written to: {key}"),
            format!("Did not write to {key}: CAS failed"),
        )
    } else if flags.acquire {
        query.push(pair("acquire", session));
        (
            format!("Lock acquired on: {key}"),
            "Did not acquire lock".into(),
        )
    } else if flags.release {
        query.push(pair("release", session));
        (
            format!("Lock released on: {key}"),
            "Did not release lock".into(),
        )
    } else {
        (
            format!("Data written to: {key}"),
            "Failed writing data".into(),
        )
    };
    let client = Client::new(&flags.client)?;
    let source = flags.args.get(1).map(String::as_str);
    let mut refusal = data
        .is_empty()
        .then(|| refusal_to_empty(&key, source))
        .flatten();
    let is_conditional = flags.cas || flags.acquire || flags.release;
    if source.is_none() && flags.release {
        let row = current(&client, &key)?;
        data = row.bytes()?;
        key_flags.get_or_insert(row.flags);
        refusal = None;
    }
    if let Some(key_flags @ 1..) = key_flags {
        query.push(format!("flags={key_flags}"));
    }
    let put = |query: &[String]| {
        let reply = match &ttl {
            Some(ttl) => post(
                &client,
                &key,
                &[query, std::slice::from_ref(ttl)].concat(),
                &data,
            ),
            None => client.put(&kv_path(&key), query, &data),
        };
        reply.and_then(|reply| reply.took_effect()).context(FAILED)
    };
    let written = match &refusal {
        None => put(&query)?,
        Some(refusal) if is_conditional => {
            index_of_empty(&client, &key, refusal)?;
            put(&query)?
        }
        Some(refusal) => put_empty(&client, &key, refusal, |cas| {
            put(&[&query[..], &[cas]].concat())
        })?,
    };
    if !written && (flags.acquire || flags.release) {
        let why = explain_refusal(&client, &key, flags.acquire);
        return fail(format!("{did_not}\n{why}"));
    }
    report_outcome(written, &did, did_not)
}

/// Why empty data from the argument `source` may not replace a value; `None` if the caller has spelt it out. An empty
/// file or input is what a program leaves that has failed.
fn refusal_to_empty(key: &str, source: Option<&str>) -> Option<String> {
    let (cause, remedy) = match source {
        None => (
            "Missing DATA argument".to_owned(),
            "To store standard input, give - as DATA",
        ),
        Some("-") => (
            "Standard input is empty".to_owned(),
            "Check the command that writes to it",
        ),
        Some(text) => (
            format!("File {} is empty", text.strip_prefix('@')?),
            "Check the command that has written the file",
        ),
    };
    Some(format!(
        "{cause}: {key} has a value, which was kept. {remedy}; to store an empty value, give \"\""
    ))
}

/// Writes an empty value, but over no other value, even one that is written meanwhile. `put` gets the parameter `cas`.
fn put_empty(
    client: &Client,
    key: &str,
    refusal: &str,
    put: impl Fn(String) -> Result<bool, CliError>,
) -> Result<bool, CliError> {
    for _ in 0..ATTEMPTS_MAX {
        if put(format!("cas={}", index_of_empty(client, key, refusal)?))? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The modify index of a key that is missing or empty. A key with a value gives the error `refusal`.
fn index_of_empty(client: &Client, key: &str, refusal: &str) -> Result<u64, CliError> {
    let row = current(client, key)?;
    if !row.value.is_empty() {
        return fail(refusal);
    }
    Ok(row.modify_index)
}

/// The key's row; an empty one with the index 0 if it is missing.
fn current(client: &Client, key: &str) -> Result<Row, CliError> {
    let reply = client.get(&kv_path(key), &[]).context(FAILED)?;
    if reply.has_no_keys().context(FAILED)? {
        return Ok(Row::default());
    }
    let mut rows: Vec<Row> = reply.json().context(FAILED)?;
    Ok(rows.pop().unwrap_or_default())
}
