//! Reads the cluster's rows for keys in ascending order, a page of the listing at a time.
//!
//! JSON shows bytes that are not UTF-8 as U+FFFD, so keys with either are read one by one.

use std::collections::VecDeque;

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};
use wire::RefusalCode;

use super::with_retries;
use crate::{
    client::{Client, kv_path, kv_row::Row, pair},
    error::{CliError, Context},
};

/// Most rows of a page. The server also limits its bytes.
const PAGE_ROWS_MAX: usize = 2000;
/// Longest path with its query that is sent, bytes. A server of 0.10 takes 16 KiB with the headers.
const TARGET_BYTES_MAX: usize = 15 * 1024;
/// The parameter that allows any key in a path.
pub(crate) const UNPRINTABLE: &str = "unprintable";

pub(super) struct Current<'c> {
    client: &'c Client,
    /// That of the prefix.
    path: String,
    rows: VecDeque<Row>,
    /// The next page starts after this key.
    after: String,
    is_over: bool,
    /// Whether ACLs may have hidden a row, which then counts as missing.
    pub(super) may_be_filtered: bool,
}

impl<'c> Current<'c> {
    pub(super) fn new(client: &'c Client, prefix: &str) -> Self {
        Self {
            client,
            path: kv_path(prefix),
            rows: VecDeque::new(),
            after: String::new(),
            is_over: false,
            may_be_filtered: false,
        }
    }

    /// The row of `key`, which must be greater than all earlier ones.
    pub(super) fn row(&mut self, key: &[u8]) -> Result<Option<Row>, CliError> {
        let Some(name) = str::from_utf8(key).ok().filter(|it| is_exact(it)) else {
            return get(self.client, key);
        };
        let row = loop {
            match self.rows.front().map(|it| it.key.as_str()) {
                Some(first) if first < name => drop(self.rows.pop_front()),
                Some(first) if first == name => break self.rows.pop_front(),
                Some(_) => break None,
                None if self.is_over => break None,
                None => {
                    if !self.read_page()? {
                        break get(self.client, key)?;
                    }
                }
            }
        };
        if self.after.as_str() < name {
            name.clone_into(&mut self.after);
        }
        Ok(row)
    }

    /// Returns whether the listing has advanced. It cannot do so after a very long key, or a page without exact names.
    fn read_page(&mut self) -> Result<bool, CliError> {
        let start = pair("start-after", &self.after);
        if self.path.len() + start.len() > TARGET_BYTES_MAX {
            return Ok(false);
        }
        let query = [
            "recurse".into(),
            UNPRINTABLE.into(),
            format!("limit={PAGE_ROWS_MAX}"),
            start,
        ];
        let reply = with_retries(|| self.client.get(&self.path, &query))?;
        self.may_be_filtered |= reply.may_be_filtered;
        if !reply.has_no_keys()? {
            self.rows = reply.json()?;
        }
        self.is_over = self.rows.is_empty();
        self.rows
            .retain(|it| is_exact(&it.key) && it.key > self.after);
        let Some(last) = self.rows.back() else {
            return Ok(self.is_over);
        };
        self.after.clone_from(&last.key);
        Ok(true)
    }
}

fn is_exact(name: &str) -> bool {
    !name.contains(char::REPLACEMENT_CHARACTER)
}

/// The path of a key, unless its escapes make it too long.
pub(crate) fn path_of(key: &[u8]) -> Option<String> {
    let escaped = |_| format!("/v1/kv/{}", percent_encode(key, NON_ALPHANUMERIC));
    let path = str::from_utf8(key).map_or_else(escaped, kv_path);
    (path.len() <= TARGET_BYTES_MAX).then_some(path)
}

/// The row of one key, which is UTF-8 or has a path; `None` if it is missing or hidden.
pub(super) fn get(client: &Client, key: &[u8]) -> Result<Option<Row>, CliError> {
    let Some(path) = path_of(key) else {
        let body = json!([{"KV": {"Verb": "get-or-empty", "Key": String::from_utf8_lossy(key)}}])
            .to_string();
        let result: Value = with_retries(|| client.put("/v1/txn", &[], body.as_bytes()))?.json()?;
        let row: Option<Row> = serde_json::from_value(result["Results"][0]["KV"].clone())
            .context("unexpected response from the server")?;
        return Ok(row.filter(|it| it.modify_index > 0));
    };
    let reply = with_retries(|| client.get(&path, &[UNPRINTABLE.into()]))?;
    if reply.has_no_keys()? || reply.is_refused_with(RefusalCode::PermissionDenied) {
        return Ok(None);
    }
    Ok(reply.json::<Vec<Row>>()?.pop())
}
