//! `/v1/operator/kv/`: the history of a key, and the usage of a prefix.

pub(crate) mod history;
pub(crate) mod usage;

use std::ops::RangeInclusive;

use base64::{Engine, engine::general_purpose::STANDARD};
use curia_gateway::{AnswerBody, ClusterView, Gateway, ServerRequests, dynamic::DynRows};
use curia_http::support::{Call, Content, Freshness, HttpError, Meta, Params, Reply};
use curia_query::keys::{self, KeysQuery};
use curia_syntax::go_compat::quote;
use serde::{Serialize, de::DeserializeOwned};
use wire::ShardId;

fn parse_limit(
    params: &Params<'_>,
    allowed: RangeInclusive<usize>,
) -> Result<Option<usize>, HttpError> {
    let Some(text) = params.limit.as_deref() else {
        return Ok(None);
    };
    match text.parse() {
        Ok(limit) if allowed.contains(&limit) => Ok(Some(limit)),
        _ => Err(HttpError::bad(format!(
            "Invalid limit {}: give a number from {} to {}",
            quote(text),
            allowed.start(),
            allowed.end()
        ))),
    }
}

/// The reads of one request.
struct Reader<'r, 'c> {
    call: &'r Call<'c>,
    freshness: Freshness,
    /// Of all results so far.
    meta: Meta,
}

impl<'r, 'c> Reader<'r, 'c> {
    fn new(call: &'r Call<'c>) -> Result<Self, HttpError> {
        Ok(Self {
            call,
            freshness: call.params.freshness()?,
            meta: Meta {
                index: 0,
                known_leader: true,
                last_contact_ms: 0,
            },
        })
    }

    async fn ask<T: DeserializeOwned>(
        &mut self,
        shard: ShardId,
        query: &KeysQuery,
    ) -> Result<T, HttpError> {
        let server = self.call.context.gateway.server()?;
        let answer = loop {
            let query = query.query(self.freshness.mode);
            let answer = server.read_shard(shard, query).await?;
            if (self.freshness.max_stale_ms).is_none_or(|most| answer.last_contact_ms <= most) {
                break answer;
            }
            self.freshness = Freshness::default();
        };
        self.meta.index = self.meta.index.max(answer.index.0);
        self.meta.known_leader &= answer.known_leader;
        self.meta.last_contact_ms = self.meta.last_contact_ms.max(answer.last_contact_ms);
        let result = match answer.body {
            AnswerBody::Document(text) => keys::parse(&self.call.unless_gone(text.whole()).await??),
            _ => None,
        };
        result.ok_or_else(|| HttpError::internal("internal error: no result of a query on keys"))
    }

    /// The placement. A server that has not joined its cluster reports one shard, so this holds only after a read.
    fn placement(&self) -> wire::Placement {
        self.call.context.gateway.info().placement()
    }

    fn reply(self, document: &impl Serialize) -> Reply<DynRows> {
        let text = self.call.styled(curia_query::json(document).into());
        Reply::json(Content::Whole(text)).meta(self.meta)
    }
}

/// A prefix in JSON. One that is not UTF-8 has its exact bytes too.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Prefix {
    prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix_base64: Option<String>,
}

impl Prefix {
    fn of(bytes: &[u8]) -> Self {
        Self {
            prefix: String::from_utf8_lossy(bytes).into_owned(),
            prefix_base64: std::str::from_utf8(bytes)
                .is_err()
                .then(|| STANDARD.encode(bytes)),
        }
    }
}
