//! Waits until the catalog shows this server as alive.
//!
//! The leader registers each server in the catalog as soon as it hears from it (`curia_shard::reconcile`),
//! moments after the cluster bootstraps, a leader is elected or a server returns. Sessions depend on that
//! health check by default. A request that creates a session earlier waits, at most as long as a request
//! waits for a leader, instead of failing on the missing check.

use std::time::{Duration, Instant};

use curia_gateway::{AnswerBody, ClusterRequests, dynamic::DynGateway};
use curia_query::{
    CatalogQuery, RecordQuery,
    catalog::{About, Narrow},
};
use curia_state::records::catalog::SERF_HEALTH;
use serde::Deserialize;
use wire::{Index, Query, QueryBody, ReadMode, Wait};

use crate::error::HttpError;

/// The fields of a check that are read here.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    check_id: String,
    status: String,
}

/// Waits at most `hold` until the catalog shows `node` as alive. Returns whether it does.
pub(crate) async fn wait(
    gateway: &DynGateway,
    node: &str,
    hold: Duration,
) -> Result<bool, HttpError> {
    let begun = Instant::now();
    let mut wait = Wait::default();
    loop {
        let (index, is_alive) = read_health(gateway, node, wait).await?;
        let left = hold.saturating_sub(begun.elapsed());
        let ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
        if is_alive || ms == 0 {
            return Ok(is_alive);
        }
        wait = Wait { index, ms };
    }
}

/// The index of a node's checks, and whether they show it as alive.
async fn read_health(
    gateway: &DynGateway,
    node: &str,
    wait: Wait,
) -> Result<(Index, bool), HttpError> {
    let question = RecordQuery::Catalog(CatalogQuery {
        about: About::ChecksOfNode {
            node: node.to_owned(),
        },
        narrow: Narrow::default(),
    });
    let answer = gateway
        .read(Query {
            mode: ReadMode::Default,
            min_index: Index(0),
            wait,
            body: QueryBody::Record(question.encode()),
        })
        .await?;
    let checks: Option<Vec<Check>> = match answer.body {
        AnswerBody::Document(text) => serde_json::from_slice(&text.whole().await?).ok(),
        _ => None,
    };
    let checks =
        checks.ok_or_else(|| HttpError::internal("internal error: no document for a question"))?;
    let mut checks = checks.iter();
    let is_alive = checks.any(|check| check.check_id == SERF_HEALTH && check.status == "passing");
    Ok((answer.index, is_alive))
}
