//! `/v1/operator/usage`: counts of what is registered in the catalog.

use bytes::Bytes;
use curia_http::support::{Call, Content, Level, Outcome, ReadOptions, Reply};
use curia_query::usage::UsageQuery;
use serde_json::Value;
use wire::limits::REPLY_BYTES_MAX;

pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    let asked = ReadOptions::parse(&call.params)?;
    let datacenter = call.context.info.datacenter.clone();
    let question = UsageQuery { datacenter };
    let (meta, mut document) = call.ask(asked, question.into()).await?;
    if call.params.get("global").is_some() && !call.params.denies("global") {
        document = with_other_datacenters(call, document).await;
    }
    let level = Level::new(&meta, asked.mode()).filtered(false);
    let document = call.styled(level.after(&document));
    let reply = Reply::json(Content::Whole(document));
    Ok(reply.meta(meta).level(asked.mode()))
}

/// Adds the usage of the other datacenters. As in Consul, those that fail or refuse are left out.
async fn with_other_datacenters(call: &Call<'_>, own: Bytes) -> Bytes {
    let (context, others) = (call.context, call.context.datacenters().split_off(1));
    let Some(wan) = context.wan.get().filter(|_| !others.is_empty()) else {
        return own;
    };
    let mut all: Value = serde_json::from_slice(&own).expect("it was just written");
    let token = context.token(call.parts, &call.params);
    for name in others {
        let usage = async {
            let target = "/v1/operator/usage".to_owned();
            let mut response = wan
                .get(&context.gateway, &name, target, &token)
                .await
                .ok()?;
            let body = response.body_mut().whole(REPLY_BYTES_MAX).await.ok()?;
            let document: Value = serde_json::from_slice(&body).ok()?;
            document["Usage"].get(&name).cloned()
        };
        if let Some(usage) = usage.await {
            all["Usage"][&name] = usage;
        }
    }
    curia_query::json(&all).into()
}
