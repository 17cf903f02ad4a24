//! A lock held through a client agent, whose release shows that the agent was declared failed.

use serde_json::Value;

use super::{REQUEST_MAX, document};
use crate::{
    Error, Result,
    harness::{
        cluster::{Node, client_agent::ClientAgent, curia::HTTP_PORT, operator, wait_until},
        http,
    },
};

impl ClientAgent {
    /// Locks the key with this client's name, with a session of its node.
    pub(super) fn lock(&self) -> Result<()> {
        let put = |path: &str| operator::request(&self.node, "PUT", path, REQUEST_MAX);
        let host = self.node.at(HTTP_PORT);
        // While a lock-delay runs, the leader writes its clock to the log.
        let create = http::request("PUT", "/v1/session/create", host, br#"{"LockDelay":"1ms"}"#);
        let created: Value = wait_until("a session", || {
            let response = http::fetch(host, &create, REQUEST_MAX)?;
            Ok(serde_json::from_slice(&response.body).ok())
        })?;
        let session = created["ID"].as_str().unwrap_or_default();
        match &put(&format!("/v1/kv/{}?acquire={session}", self.name))?[..] {
            b"true" => Ok(()),
            _ => Err(Error::Server(format!("{} got no lock", self.name))),
        }
    }

    /// Whether `server` shows this client's lock as held.
    pub(super) fn holds_lock(&self, server: &Node) -> Result<bool> {
        let rows = document(server, &format!("/v1/kv/{}", self.name))?;
        Ok(rows[0]["Session"].is_string())
    }
}
