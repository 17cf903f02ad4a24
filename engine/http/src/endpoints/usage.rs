//! `/v1/operator/usage`: counts of what is registered in the catalog.

use curia_gateway::Gateway;
use curia_query::usage::UsageQuery;
use http::Method;

use super::txn::Level;
use crate::{
    handler::call::{Call, Outcome},
    request::reads::ReadOptions,
    response::reply::{Content, Reply},
};

/// `?global` is for all datacenters, of which there is one.
pub(crate) async fn answer<G: Gateway>(mut call: Call<'_, G>) -> Outcome<G> {
    if let Some(reply) = call.unless(&[Method::GET]) {
        return Ok(reply);
    }
    let asked = ReadOptions::parse(&call.params)?;
    let datacenter = call.context.info.datacenter.clone();
    let question = UsageQuery { datacenter };
    let (meta, document) = call.ask(asked, question.into()).await?;
    let level = Level::new(&meta, asked.mode()).told(false);
    let document = call.styled(level.after(&document));
    let reply = Reply::json(Content::Whole(document));
    Ok(reply.meta(meta).level(asked.mode()))
}
