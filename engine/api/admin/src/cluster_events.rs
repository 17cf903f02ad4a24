//! `/v1/operator/events`: the recent events of all servers, newest first.

use curia_acl::{Access, Resource};
use curia_gateway::auth::Principal;
use curia_http::support::{Call, Content, Outcome, Reply, document};
use curia_membership::{
    events::{DeletedPrefix, EventKind, merged},
    survey::Topic,
};
use curia_syntax::times::rfc3339;
use serde::Serialize;

use crate::survey::survey;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown {
    events: Vec<ShownEvent>,
    unreachable: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownEvent {
    time: String,
    first_time: String,
    count: u64,
    kind: EventKind,
    server: String,
    node: String,
    message: String,
    #[serde(flatten)]
    deleted: Option<DeletedPrefix>,
}

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let context = call.context;
    let params = &call.params;
    let reports = survey(&context.gateway, Topic::Events).await?;
    let mut events = merged(reports.answered);
    let principal = call.resolve_token(params).await?;
    let all = events.len();
    events.retain_mut(|(_, it)| {
        it.what
            .deleted
            .as_mut()
            .is_none_or(|it| apply_acls(&principal, it))
    });
    let events = events.into_iter().map(|(server, event)| ShownEvent {
        time: rfc3339(event.last_ns),
        first_time: rfc3339(event.first_ns),
        count: event.what.count,
        kind: event.what.kind,
        server,
        message: event.what.text(),
        node: event.what.node,
        deleted: event.what.deleted,
    });
    let is_visible = |it: &ShownEvent| {
        it.node.is_empty() || principal.may(Resource::Node, it.node.as_bytes(), Access::Read)
    };
    let shown = Shown {
        events: events.filter(is_visible).collect(),
        unreachable: reports.unreachable,
    };
    let hides_authors = shown.events.iter().any(|it| it.deleted.is_some())
        && !principal.may(Resource::Acl, b"", Access::Read);
    let is_filtered = (shown.events.len() < all || hides_authors) && principal.reports_filtering();
    let body = document(&shown, context.style(params.pretty));
    Ok(Reply::json(Content::Whole(body)).filtered(is_filtered))
}

/// Removes the token of a recursive delete unless the caller may read it. False if the caller may not read the prefix.
fn apply_acls(principal: &Principal, deleted: &mut DeletedPrefix) -> bool {
    if !principal.may(Resource::Acl, b"", Access::Read) {
        deleted.accessor_id.clear();
    }
    match deleted.prefix_truncated {
        true => principal.may_read_prefix(deleted.prefix.as_bytes()),
        false => principal.may(Resource::Key, deleted.prefix.as_bytes(), Access::Read),
    }
}
