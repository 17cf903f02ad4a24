//! `/v1/session/ended`: why sessions have ended, from the records of all servers.

use curia_acl::{Access, Resource};
use curia_collections::ColdSort;
use curia_gateway::auth::Principal;
use curia_gateway::{ClusterView, dynamic::DynGateway};
use curia_http::support::{Call, Content, HttpError, Outcome, Params, Reply, document};
use curia_membership::{
    ended_sessions::{Lookup, Recorded, merged},
    survey::Topic,
};
use curia_state::ends::{END_KEYS_MAX, SessionEnd};
use curia_syntax::times::rfc3339;
use serde::Serialize;
use wire::limits::{KEY_BYTES_MAX, SESSION_BYTES_MAX};

use crate::survey::{Reports, survey};

/// Most ends in a response.
const SHOWN_ENDS_MAX: usize = 100;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown<'a> {
    sessions: Vec<ShownEnd<'a>>,
    unreachable: &'a [String],
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownEnd<'a> {
    #[serde(flatten)]
    end: SessionEnd,
    time: String,
    server: &'a str,
    message: String,
}

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let principal = call.principal().await?;
    let session = parameter(&call.params, "session", SESSION_BYTES_MAX)?;
    let key = parameter(&call.params, "key", KEY_BYTES_MAX)?;
    if let Some(key) = key {
        principal.must(Resource::Key, key.as_bytes(), Access::Read)?;
    }
    let lookup = match (session, key) {
        (Some(id), _) => Lookup::of_sessions([id]),
        (None, Some(key)) => Lookup::Key(key.to_owned()),
        (None, None) => Lookup::All,
    };
    let reports = collect(&call.context.gateway, &principal, lookup).await?;
    let mut ends = merged(&reports.answered);
    ends.retain(|(_, it)| key.is_none_or(|key| it.end.keys.iter().any(|it| it == key)));
    let is_filtered = apply_acls(&principal, &mut ends);
    ends.truncate(SHOWN_ENDS_MAX);
    call.acl_filtered
        .set(Some(is_filtered && principal.reports_filtering()));
    let sessions = ends
        .into_iter()
        .map(|(server, Recorded { time_ns, mut end })| {
            // Several shards together may name more keys, and the one that was asked for must stay.
            end.keys.cold_sort_by_key(|held| Some(held.as_str()) != key);
            end.more_keys |= end.keys.len() > END_KEYS_MAX;
            end.keys.truncate(END_KEYS_MAX);
            ShownEnd {
                time: rfc3339(time_ns),
                server,
                message: end.message(),
                end,
            }
        });
    let shown = Shown {
        sessions: sessions.collect(),
        unreachable: &reports.unreachable,
    };
    let style = call.context.style(call.params.pretty);
    Ok(Reply::json(Content::Whole(document(&shown, style))))
}

fn parameter<'p>(
    params: &'p Params<'_>,
    name: &str,
    bytes_max: usize,
) -> Result<Option<&'p str>, HttpError> {
    match params.get(name) {
        Some(value) if !(1..=bytes_max).contains(&value.len()) => Err(HttpError::bad(format!(
            "Invalid {name} of {} bytes: it must have 1 to {bytes_max}",
            value.len()
        ))),
        value => Ok(value),
    }
}

/// The matching records of all servers, and what other shards have recorded about the same sessions.
async fn collect(
    gateway: &DynGateway,
    principal: &Principal,
    lookup: Lookup,
) -> Result<Reports<Vec<Recorded>>, HttpError> {
    let is_complete = matches!(lookup, Lookup::Sessions(_)) || gateway.info().shards == 1;
    let mut reports = survey(gateway, Topic::EndedSessions(lookup)).await?;
    if is_complete {
        return Ok(reports);
    }
    let mut found = merged(&reports.answered);
    // Only shard 0 knows the node.
    found.retain(|(_, it)| it.end.node.is_empty() || may_read(principal, &it.end));
    if !found.is_empty() {
        let ids = found.iter().take(SHOWN_ENDS_MAX).map(|(_, it)| &*it.end.id);
        let rest = survey(gateway, Topic::EndedSessions(Lookup::of_sessions(ids))).await?;
        reports.answered.extend(rest.answered);
        reports.unreachable.extend(rest.unreachable);
        reports.unreachable.cold_sort();
        reports.unreachable.dedup();
    }
    Ok(reports)
}

fn may_read(principal: &Principal, end: &SessionEnd) -> bool {
    match end.node.as_bytes() {
        [] => principal.may_read_all(Resource::Session),
        node => principal.may(Resource::Session, node, Access::Read),
    }
}

/// Removes the sessions and keys that the caller may not read. Returns whether there may have been any.
fn apply_acls(principal: &Principal, ends: &mut Vec<(&str, Recorded)>) -> bool {
    let all = ends.len();
    let hides_keys = !principal.may_read_prefix(b"");
    ends.retain_mut(|(_, Recorded { end, .. })| {
        end.keys
            .retain(|key| principal.may(Resource::Key, key.as_bytes(), Access::Read));
        // The further keys may be hidden ones, and a destroy is recorded only for its keys.
        end.more_keys &= !hides_keys;
        may_read(principal, end) && !end.is_destroy_without_keys()
    });
    hides_keys || ends.len() < all
}
