//! `/v1/operator/status`: the verdict on the cluster, with its problems and each server's figures.

use curia_acl::{Access, Resource};
use curia_http::support::{Call, Content, Outcome, Reply, document};
use curia_membership::{
    status::{Observation, assess},
    survey::Topic,
};

use crate::survey::survey;

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let sees_accessors = call
        .principal()
        .await?
        .may(Resource::Acl, b"", Access::Read);
    let reports = survey::<Observation>(&call.context.gateway, Topic::Status).await?;
    let members = Vec::from_iter(reports.answered.into_iter().map(|(_, member)| member));
    let status = assess(&call.context.info.node_name, &members, sees_accessors);
    let style = call.context.style(call.params.pretty);
    Ok(Reply::json(Content::Whole(document(&status, style))))
}
