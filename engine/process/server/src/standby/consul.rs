//! What a standby takes from the machine's Consul client: its data directory, and its answers.

use std::{collections::BTreeSet, error::Error, fs, path::Path, time::Duration};

use curia_acl::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET};
use curia_collections::Collect;
use curia_config::{
    AgentConfig, HttpAddress,
    acl::{AclOptions, AclTokens, Secret},
    options::ScriptChecks,
};
use curia_migration::registrations::Item;
use curia_registry::{
    consul_dir::{Imported, at},
    local::{Origin, Place, script_refusal},
    tokens::Tokens,
};
use curia_runtime::{read_capability, timer};
use http::{Method, Request, StatusCode, header, response::Parts};
use http_body_util::{BodyExt, Either, Full, Limited};
use serde_json::{Value, json};
use wire::limits::DOCUMENT_BYTES_MAX;

use super::{TARGET, proxy::Onward};

/// How long Consul's client may take to answer a question of the standby.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a standby that starts keeps requests for Consul's client.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// Between two questions to that client meanwhile.
const RESTART_POLL: Duration = Duration::from_millis(10);

/// Waits until Consul's client reaches its servers. It serves HTTP before that, with errors.
pub(super) async fn await_client(address: &HttpAddress) {
    let answering = async {
        while !matches!(exchange(address, "/v1/status/leader", "", None).await, Ok((head, _)) if !head.status.is_server_error())
        {
            timer::sleep(RESTART_POLL).await;
        }
    };
    if timer::timeout(RESTART_TIMEOUT, answering).await.is_none() {
        log::warn!(
            target: TARGET,
            "Consul's client at {address} has not reached its servers within {RESTART_TIMEOUT:?}, so requests are no \
             longer kept for it; start it, or correct standby.consul_http_addr"
        );
    }
}

/// Converts Consul's data directory, and brings the directory `to` up to date with it. A TTL check that had not expired
/// at `renewed_until`, since 1970, gets a whole TTL. Blocks.
pub(super) fn import(from: &Path, to: &Path, renewed_until: Duration) -> Result<Imported, String> {
    let from = from.to_owned();
    let mut imported = read_capability::with(move || Imported::read(&from))?;
    if !imported.invalid.is_empty() {
        let (count, all) = (imported.invalid.len(), imported.invalid.join("; "));
        return Err(format!(
            "curia cannot take {count} of its registrations; deregister or change them: {all}"
        ));
    }
    imported.restart_ttls(renewed_until);
    (imported.update(to)).map_err(|error| format!("{}: {error}", to.display()))?;
    Ok(imported)
}

/// Refuses the script checks among the imported `checks` in `dir` if the agent would not run them, because they would turn
/// critical and end their sessions. Blocks.
pub(super) fn admit_scripts(
    dir: &Path,
    checks: &BTreeSet<String>,
    enabled: ScriptChecks,
) -> Result<(), String> {
    if script_refusal(enabled, Origin::Client).is_none() {
        return Ok(());
    }
    let mut scripts = Vec::new();
    for id in checks {
        let file = dir.join(Place::Check(id.clone()).path());
        let stored = fs::read(&file).map_err(at(&file))?;
        let stored: Value = serde_json::from_slice(&stored).unwrap_or_default();
        if stored["Check"]["Args"].is_array() {
            scripts.push(id);
        }
    }
    if scripts.is_empty() {
        return Ok(());
    }
    Err(format!(
        "set enable_script_checks = true and restart the standby, or deregister these script checks, which would \
         turn critical: {scripts:?}"
    ))
}

/// The tokens that the agent will have after the switch. Blocks.
pub(super) fn tokens(from: &Path, acl: AclOptions) -> Result<AclTokens, String> {
    let (tokens, mut imported) = (Tokens::of(acl.tokens), Imported::default());
    if acl.enable_token_persistence {
        let from = from.to_owned();
        imported = read_capability::with(move || imported.read_tokens(&from).map(|()| imported))?;
    }
    for (kind, secret) in imported.tokens {
        tokens.set(kind, secret);
    }
    Ok(tokens.now())
}

/// The one among them with which the agent is admitted.
pub(super) fn agent_token(tokens: &AclTokens) -> &str {
    let token = tokens.agent.as_ref().or(tokens.default.as_ref());
    token.map_or(ANONYMOUS_SECRET, Secret::expose)
}

/// The services and checks that the agent will have after the switch.
pub(super) fn items(config: &AgentConfig, imported: &Imported) -> BTreeSet<Item> {
    let services = config.services.iter().map(|service| &service.id);
    let of_services = config.services.iter().flat_map(|service| &service.checks);
    let checks = of_services.chain(&config.checks).map(|check| &check.id);
    let services = services.chain(&imported.services).cloned();
    let checks = checks.chain(&imported.checks).cloned();
    let services = services.map(Item::Service);
    services.chain(checks.map(Item::Check)).collect_set()
}

/// Consul's client, and the agent that is to replace it.
pub(super) struct Client<'c> {
    pub(super) config: &'c AgentConfig,
    pub(super) address: HttpAddress,
    pub(super) tokens: AclTokens,
}

impl Client<'_> {
    /// Runs `import`, and checks that the agent would have the tokens, services and node checks of Consul's client.
    /// That includes those which the catalog lacks; the command compares the catalog's.
    pub(super) async fn compare(
        &self,
        import: impl Future<Output = Result<Imported, String>>,
    ) -> Result<Imported, String> {
        let (acls, imported) = (
            self.compare_acls().await?,
            self.compare_registrations(import).await,
        );
        match imported {
            Ok(imported) if acls.is_empty() => Ok(imported),
            imported => {
                Err(Vec::from_iter(acls.into_iter().chain(imported.err())).join("; also, "))
            }
        }
    }

    async fn compare_registrations(
        &self,
        import: impl Future<Output = Result<Imported, String>>,
    ) -> Result<Imported, String> {
        // What comes or goes during the import is in only one of the two lists.
        let (before, imported) = (self.registrations().await?, import.await?);
        let after = self.registrations().await?;
        let known = items(self.config, &imported);
        let missing = before
            .intersection(&after)
            .filter(|item| !known.contains(*item));
        let missing = Vec::from_iter(missing.map(|(Item::Service(id) | Item::Check(id))| id));
        match missing.is_empty() {
            true => Ok(imported),
            false => Err(format!(
                "copy these services or checks from Consul's configuration to curia's, and reload it with SIGHUP: {missing:?}"
            )),
        }
    }

    /// The remedy for each difference.
    async fn compare_acls(&self) -> Result<Vec<String>, String> {
        let wanted =
            json!([{"Resource": "node", "Segment": self.config.node_name, "Access": "write"}]);
        let route = "/v1/internal/acl/authorize";
        let (status, verdict) = self
            .ask(route, agent_token(&self.tokens), Some(wanted))
            .await?;
        let has_acls = match status {
            StatusCode::OK | StatusCode::FORBIDDEN => true,
            StatusCode::UNAUTHORIZED => false,
            // It lacks the route, as Consul does before 1.7.
            StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED => return Ok(Vec::new()),
            _ => {
                return Err(format!(
                    "Consul's client at {} answers {status}; read its log",
                    self.address
                ));
            }
        };
        if has_acls != self.config.acl.enabled {
            return Ok(vec![format!(
                "set acl.enabled = {has_acls}, as Consul's client has it"
            )]);
        }
        let mut found = Vec::new();
        let (head, _) = exchange(&self.address, "/v1/status/leader", "", None).await?;
        let own_policy = self.config.acl.mode().word();
        if let Some(policy) = head.headers.get("x-consul-default-acl-policy")
            && has_acls
            && policy != own_policy
        {
            found.push(format!(
                "give this agent and Consul's client the same acl.default_policy: here it is {own_policy:?}, and \
                 there {policy:?}"
            ));
        }
        if has_acls && verdict[0]["Allow"] != true {
            found.push(
                "set acl.tokens.agent to a token of Consul's with node:write on this node"
                    .to_owned(),
            );
        }
        let default = self
            .tokens
            .default
            .as_ref()
            .map_or(ANONYMOUS_SECRET, Secret::expose);
        // Without a token, Consul may refuse the route instead of showing the anonymous token.
        let anonymous = json!(ANONYMOUS_ACCESSOR);
        let accessor = async |token| {
            let own = self.ask("/v1/acl/token/self", token, None).await;
            own.map(|(_, own)| own.get("AccessorID").unwrap_or(&anonymous).clone())
        };
        if accessor("").await? != accessor(default).await? {
            found.push(
                "set acl.tokens.default to the default token that Consul's client has".to_owned(),
            );
        }
        Ok(found)
    }

    /// The services, and the node's own checks, that the agent token or the default token may read.
    async fn registrations(&self) -> Result<BTreeSet<Item>, String> {
        let mut ids = BTreeSet::new();
        let service: fn(String) -> Item = Item::Service;
        for (route, item) in [
            ("/v1/agent/services", service),
            ("/v1/agent/checks", Item::Check),
        ] {
            for token in [agent_token(&self.tokens), ""] {
                let all = self.ask(route, token, None).await?.1;
                let all = all.as_object().into_iter().flatten();
                let own = all.filter(|(_, it)| it["ServiceID"].as_str().is_none_or(str::is_empty));
                ids.extend(own.map(|(id, _)| item(id.clone())));
            }
        }
        Ok(ids)
    }

    /// A failure of Consul's is no answer, and shows no difference.
    async fn ask(
        &self,
        route: &str,
        token: &str,
        body: Option<Value>,
    ) -> Result<(StatusCode, Value), String> {
        let address = &self.address;
        let (head, document) = exchange(address, route, token, body).await?;
        let answer = (head.status, document);
        match answer.0.is_server_error() && answer.0 != StatusCode::NOT_IMPLEMENTED {
            true => Err(format!(
                "Consul's client at {address} answers {route} with {}; read its log, and run the command again",
                answer.0
            )),
            false => Ok(answer),
        }
    }
}

/// Sends a `GET`, or a `POST` with `body`. An answer that is not JSON is `null`.
async fn exchange(
    address: &HttpAddress,
    route: &str,
    token: &str,
    body: Option<Value>,
) -> Result<(Parts, Value), String> {
    let asked = async {
        let request = Request::builder()
            .method(if body.is_some() {
                Method::POST
            } else {
                Method::GET
            })
            .uri(route)
            .header(header::HOST, "localhost")
            .header(curia_link::X_CONSUL_TOKEN, token.as_bytes())
            .body(Either::Right(
                body.map(|it| Full::from(it.to_string()))
                    .unwrap_or_default(),
            ))?;
        let mut onward = Onward::to_consul(address, None).await?;
        let (head, body) = onward.sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, DOCUMENT_BYTES_MAX)
            .collect()
            .await?
            .to_bytes();
        Ok((head, serde_json::from_slice(&body).unwrap_or_default()))
    };
    let late = || Err(format!("no answer within {ANSWER_TIMEOUT:?}").into());
    let answer: Result<_, Box<dyn Error + Send + Sync>> = timer::timeout(ANSWER_TIMEOUT, asked)
        .await
        .unwrap_or_else(late);
    answer.map_err(|why| format!("Consul's client at {address}: {why}"))
}
