//! Executes a prepared query in other datacenters when this one has no instance.
//!
//! The query is stored only here, so its rendered definition is sent along. Datacenters are asked one after the
//! other until one has an instance that the token may see; those that fail are skipped, as in Consul.

use bytes::Bytes;
use curia_gateway::{
    Cluster,
    auth::{ExecutedParts, ask},
};
use curia_query::{
    PreparedQueryRead,
    prepared::{Definition, Execution, Failover},
};
use serde::{Deserialize, Serialize};
use wire::{Failure, ReadMode};

use super::links::Wan;
use crate::LinkRequest;

/// The internal route that takes a [`RemoteExecution`], and returns what `/v1/query/…/execute` would.
pub const EXECUTE_ROUTE: &str = "wan/execute";

/// The body of a call to [`EXECUTE_ROUTE`].
#[derive(Debug, Serialize, Deserialize)]
pub struct RemoteExecution {
    /// The rendered query, without its token.
    pub query: Definition,
    /// [`Execution::connect`].
    pub connect: bool,
    /// Most instances; 0 for all.
    pub limit: u64,
    /// Whether any server may answer.
    pub stale: bool,
}

impl Wan {
    /// Takes `local`, the result of `how` here, which has no visible instance, and returns the result after failover.
    /// `token` is the caller's, which applies unless the query has its own.
    pub async fn fail_over<G: Cluster>(
        &self,
        gateway: &G,
        how: &Execution,
        mode: ReadMode,
        token: &str,
        local: Bytes,
    ) -> Result<Bytes, Failure> {
        let others = self.state.pool().datacenters().split_off(1);
        if others.is_empty() {
            return Ok(local);
        }
        let explain = PreparedQueryRead::Explain {
            asked: how.asked.clone(),
            hide_tokens: false,
        };
        let Some(mut query) = definition(ask(gateway, mode, &explain.into()).await?) else {
            return Ok(local);
        };
        let datacenters = order(&query.service.failover, &others);
        if datacenters.is_empty() {
            return Ok(local);
        }
        let own_token = std::mem::take(&mut query.token);
        let token = [&*own_token, token][usize::from(own_token.is_empty())];
        // Nodes of different datacenters have no distance.
        query.service.near.clear();
        let execution = RemoteExecution {
            query,
            connect: how.connect,
            limit: how.limit,
            stale: mode == ReadMode::Stale,
        };
        let request =
            LinkRequest::internal(EXECUTE_ROUTE, curia_query::json(&execution).into(), true)
                .with_token(self.outgoing_token(gateway, token).await?);
        let (mut result, mut failovers, hold) = (local, 0, gateway.info().hold);
        for datacenter in datacenters {
            failovers += 1;
            let asked = async { crate::call(&*self.links(datacenter)?, &request, hold).await };
            match asked.await {
                Ok(remote) => result = remote,
                Err(failure) => {
                    let why = failure.message;
                    log::debug!(target: "agent.server.wan", "query failover skips a datacenter: datacenter={datacenter} error={why}");
                }
            }
            if !ExecutedParts::of(&result)?.nodes.is_empty() {
                break;
            }
        }
        let parts = ExecutedParts {
            failovers,
            ..ExecutedParts::of(&result)?
        };
        Ok(curia_query::json(&parts).into())
    }
}

/// The query in an explanation; `None` if it has been deleted since its execution.
fn definition(mut explained: serde_json::Value) -> Option<Definition> {
    serde_json::from_value(explained.get_mut("Query")?.take()).ok()
}

/// The datacenters to try, each once: the nearest, then the named ones. `others` are the known ones by distance.
fn order<'a>(failover: &Failover, others: &'a [String]) -> Vec<&'a str> {
    let nearest = others
        .iter()
        .take(failover.nearest_n.try_into().unwrap_or(0));
    let targets = failover.targets.iter().map(|target| &target.datacenter);
    let named = failover.datacenters.iter().chain(targets);
    let named = named.filter_map(|name| others.iter().find(|known| *known == name));
    let mut order = Vec::new();
    for name in nearest.chain(named) {
        if !order.contains(&name.as_str()) {
            order.push(name.as_str());
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_datacenters_come_before_the_named_ones() {
        let others = ["near", "middle", "far"].map(String::from);
        let failover = Failover {
            nearest_n: 1,
            datacenters: ["unknown", "far", "near", "middle"]
                .map(String::from)
                .into(),
            targets: Vec::new(),
        };
        assert_eq!(order(&failover, &others), ["near", "far", "middle"]);
        assert!(order(&Failover::default(), &others).is_empty());
    }
}
