//! `/v1/operator/kv/history`: a page of the recent changes of one key, newest first.

use base64::{Engine, engine::general_purpose::STANDARD};
use curia_acl::{Access, Resource};
use curia_http::support::{Call, HttpError, Outcome, check_key, must_read};
use curia_query::keys::{
    KeysQuery,
    history::{
        ChangePosition, Earlier, HistoryQuery, KeyChange, NoHistory, StepEnd, StepResult, Version,
    },
};
use curia_syntax::go_compat::quote;
use serde::Serialize;

use super::{Prefix, Reader, parse_limit};

/// Changes in a page, without `?limit` and at most.
const PAGE_CHANGES_DEFAULT: usize = 100;
const PAGE_CHANGES_MAX: usize = 1000;
/// A page takes no further change once its values and prefixes have this length, bytes.
const PAGE_BYTES_MAX: usize = 256 << 10;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    key: String,
    changes: Vec<Change>,
    #[serde(flatten)]
    end: PageEnd,
}

#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
enum PageEnd {
    More { next: String },
    Last { since: u64, earlier: State },
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Change {
    index: u64,
    op: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    expired: bool,
    #[serde(flatten)]
    row: Option<Row>,
    #[serde(flatten)]
    prefix: Option<Prefix>,
}

#[derive(Serialize)]
#[serde(
    tag = "State",
    rename_all = "lowercase",
    rename_all_fields = "PascalCase"
)]
enum State {
    Present {
        index: u64,
        #[serde(flatten)]
        row: Row,
    },
    Absent,
    Unknown,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    flags: u64,
    value: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    session: String,
}

impl From<Version> for Row {
    fn from(row: Version) -> Self {
        Self {
            flags: row.flags,
            value: (!row.value.is_empty()).then(|| STANDARD.encode(&row.value)),
            session: row.session,
        }
    }
}

impl From<Earlier> for State {
    fn from(earlier: Earlier) -> Self {
        match earlier {
            Earlier::Present(row) => Self::Present {
                index: row.index,
                row: row.into(),
            },
            Earlier::Absent => Self::Absent,
            Earlier::Unknown => Self::Unknown,
        }
    }
}

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let key = call.params.bytes("key");
    check_key(&key, false)?;
    let limit = parse_limit(&call.params, 1..=PAGE_CHANGES_MAX)?.unwrap_or(PAGE_CHANGES_DEFAULT);
    let from = call.params.get("from").map(parse_from).transpose()?;
    let principal = call.principal().await?;
    must_read(call.context, &principal, &key, false)?;

    let mut reader = Reader::new(call)?;
    let (changes, end) = read_page(&mut reader, &key, from, limit).await?;
    let shown = |change: KeyChange| {
        let mut prefix = change.prefix_bytes.and_then(|bytes| key.get(..bytes));
        if prefix.is_some_and(|it| !principal.may(Resource::Key, it, Access::Read)) {
            call.acl_filtered.set(Some(principal.reports_filtering()));
            prefix = None;
        }
        Change {
            index: change.at.0,
            op: change.op,
            expired: change.expired,
            row: change.row.map(Row::from),
            prefix: prefix.map(Prefix::of),
        }
    };
    Ok(reader.reply(&Document {
        key: String::from_utf8_lossy(&key).into_owned(),
        changes: changes.into_iter().map(shown).collect(),
        end,
    }))
}

/// Takes steps until the history ends or a change does not fit. So `Next` is never the position of another key's change.
async fn read_page(
    reader: &mut Reader<'_, '_>,
    key: &[u8],
    mut from: Option<ChangePosition>,
    limit: usize,
) -> Result<(Vec<KeyChange>, PageEnd), HttpError> {
    let mut changes = Vec::new();
    let mut bytes = 0;
    let mut earlier = Earlier::Unknown;
    loop {
        let placement = reader.placement();
        let query = KeysQuery::History(HistoryQuery {
            key: key.to_vec(),
            from,
        });
        let step: StepResult = reader.ask(placement.shard_of(key), &query).await?;
        if reader.placement() != placement {
            continue;
        }
        let step = step.map_err(refusal)?;
        for change in step.changes {
            // A recursive delete has not changed a key that was deleted already.
            changes.pop_if(|later: &mut KeyChange| {
                change.row.is_none() && later.prefix_bytes.is_some()
            });
            if changes.len() == limit || bytes >= PAGE_BYTES_MAX {
                let next = format!("{}.{}", change.at.0, change.at.1);
                return Ok((changes, PageEnd::More { next }));
            }
            bytes += change.row.as_ref().map_or(0, |row| row.value.len());
            bytes += change.prefix_bytes.unwrap_or(0);
            changes.push(change);
        }
        earlier = step.earlier.unwrap_or(earlier);
        match step.end {
            StepEnd::Next(next) => from = Some(next),
            StepEnd::Since(since) => {
                let earlier = earlier.into();
                return Ok((changes, PageEnd::Last { since, earlier }));
            }
        }
    }
}

fn parse_from(text: &str) -> Result<ChangePosition, HttpError> {
    let parts = text.split_once('.');
    let from = parts.and_then(|(index, position)| index.parse().ok().zip(position.parse().ok()));
    from.ok_or_else(|| {
        let text = quote(text);
        HttpError::bad(format!(
            "Invalid from {text}: give the Next of the previous page"
        ))
    })
}

fn refusal(why: NoHistory) -> HttpError {
    HttpError::bad(match why {
        NoHistory::Off => {
            "This server keeps no history, because limits.watch_history_bytes is 0: \
             get older values from a snapshot archive with `curia kv restore`"
        }
        NoHistory::NotApplied => {
            "This server has not applied the change at which the page begins: \
             repeat the request without ?stale, or start again without ?from"
        }
    })
}
