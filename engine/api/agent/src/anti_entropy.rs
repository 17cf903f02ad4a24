//! The anti-entropy task, which syncs this agent's registrations to the catalog.
//!
//! A change is synced at once. A full sync runs after a snapshot restore, and every minute or more often, since other
//! clients may have written to this node's part of the catalog. Changes of a check's output alone wait for it. One
//! task sends the commands, one after the other; while there is no leader it retries with backoff. As in
//! Consul, a client that registers something waits until the sync is done or has failed.
//!
//! With ACLs on, the sync uses tokens with their permissions at that time. What they do not allow is
//! logged and retried at the next full sync, which starts at once when the server gets a new token.
//!
//! If the catalog refuses a change, other clients may merely have written to it since it was read (a
//! check whose service was deregistered), so a full sync follows soon. What the catalog refuses then
//! waits for the next full sync, and delays nothing else.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use curia_acl::Resource;
use curia_collections::Collect;
use curia_fsm::records::RecordOp;
use curia_gateway::{
    AnswerBody, Gateway,
    auth::{Bearer, SyncAuthorizer},
};
use curia_query::{AgentQuery, NodeRows, RecordQuery};
use curia_registry::local::{Item, Origin};
use curia_runtime::timer::{self, sleep};
use wire::{Command, Failure, FailureKind, Index, Query, QueryBody, ReadMode, Wait};

use crate::{
    service::{Agent, now_ms, random_below},
    sync::{CatalogUpdate, Seen, portions},
};

/// Between two comparisons of everything (Consul: `aeInterval`).
const FULL_INTERVAL: Duration = Duration::from_secs(60);
/// The least, where outputs of checks are to be told sooner (`check_update_interval`).
const FULL_INTERVAL_LEAST: Duration = Duration::from_secs(1);
/// First and longest pause after something failed.
const RETRY_FIRST: Duration = Duration::from_millis(500);
const RETRY_LONGEST: Duration = Duration::from_secs(15);
/// Longest time after the start until a node is written only for its `consul-version`. That write wakes the queries of
/// all services on the node, and an upgrade restarts a whole fleet within minutes.
const VERSION_DELAY_MS_MAX: u64 = 60 * 60 * 1_000;
/// Registrations that are compared without letting others run.
const COMPARED_AT_ONCE: usize = 256;

/// Keeps the catalog in step with an agent.
pub struct AntiEntropy<G> {
    agent: Rc<Agent>,
    gateway: G,
    authorizer: SyncAuthorizer<G>,
    /// `None`: it must be read.
    seen: Option<Seen>,
    /// When it is read again at the latest, by [`now_ms`].
    full_at_ms: u64,
    /// From when a different `consul-version` alone is written, by [`now_ms`].
    version_at_ms: u64,
    /// Whether it was said that the node is in it.
    said: bool,
    /// Whether the catalog has refused something in this step.
    refused: bool,
    /// The items whose last update the catalog or an ACL has refused.
    refused_items: BTreeSet<Item>,
    /// Whether the servers have lacked disk space or memory for something in this step.
    lacked_space: bool,
}

fn bearer(origin: Origin, token: &str) -> Bearer<'_> {
    match origin {
        Origin::Client => Bearer::Client(token),
        Origin::Configuration => Bearer::File(token),
        Origin::Agent => Bearer::Agent,
    }
}

impl<G: Gateway> AntiEntropy<G> {
    /// Of the agent of this node.
    pub fn new(agent: Rc<Agent>, gateway: G, authorizer: SyncAuthorizer<G>) -> Self {
        Self {
            agent,
            gateway,
            authorizer,
            seen: None,
            full_at_ms: 0,
            version_at_ms: now_ms() + random_below(VERSION_DELAY_MS_MAX),
            said: false,
            refused: false,
            refused_items: BTreeSet::new(),
            lacked_space: false,
        }
    }

    /// For ever.
    pub async fn run(mut self) {
        let mut pause = RETRY_FIRST;
        loop {
            let version = self.agent.with_local(|local| local.version());
            let items = self.agent.with_local(|local| local.take_unsynced());
            let compares = self.seen.is_none();
            (self.refused, self.lacked_space) = (false, false);
            let result = self.step(&items).await;
            if result.is_err() {
                self.agent.with_local(|local| local.not_synced(items));
            }
            self.agent.record_sync(result.is_ok().then_some(version));
            match result {
                Ok(()) if self.refused && !compares => {
                    self.seen = None;
                    sleep(pause).await;
                }
                Ok(()) => {
                    pause = RETRY_FIRST;
                    self.gateway
                        .meter()
                        .set_refused_registrations(self.refused_items.len());
                    if compares {
                        self.full_at_ms = self.next_full_ms();
                    }
                    if self.lacked_space {
                        let retry_at_ms = now_ms() + RETRY_LONGEST.as_millis() as u64;
                        self.full_at_ms = self.full_at_ms.min(retry_at_ms);
                    }
                    self.wait().await;
                }
                Err(failure) => {
                    self.seen = None;
                    log::debug!(target: "agent", "cannot sync the catalog: {}", failure.message);
                    timer::timeout(pause, self.agent.retry.notified()).await;
                    pause = (pause * 2).min(RETRY_LONGEST);
                }
            }
        }
    }

    /// Waits for a change, or until everything is due: changes that keep coming do not put that off.
    async fn wait(&mut self) {
        let left = Duration::from_millis(self.full_at_ms.saturating_sub(now_ms()));
        timer::timeout(left, self.agent.changed.notified()).await;
        if self.agent.take_resync() || now_ms() >= self.full_at_ms {
            self.seen = None;
        }
    }

    /// When everything is due again that has just been compared.
    fn next_full_ms(&self) -> u64 {
        let update_interval = self
            .agent
            .with_local(|local| local.outputs().update_interval);
        let interval = match update_interval.is_zero() {
            // They are told at once.
            true => FULL_INTERVAL,
            false => update_interval.clamp(FULL_INTERVAL_LEAST, FULL_INTERVAL),
        };
        // Servers that started together are not to go together.
        let interval_ms = interval.as_millis() as u64;
        now_ms() + interval_ms + random_below(interval_ms / 2)
    }

    /// Tells of these items, which have changed, and of everything when it is due.
    async fn step(&mut self, items: &BTreeSet<Item>) -> Result<(), Failure> {
        let items = match self.seen {
            Some(_) => items.clone(),
            None => {
                let seen = self.read().await?;
                if !std::mem::replace(&mut self.said, true) {
                    // Test suites for Consul wait for these words.
                    log::info!(target: "agent", "Synced node info");
                }
                let overridden = self
                    .agent
                    .with_local(|local| seen.overridden_tags(local, items));
                for (id, tags) in overridden {
                    self.agent
                        .with_local(|local| local.override_tags(&id, &tags));
                }
                let all = self.agent.with_local(|local| seen.all(local));
                let node = seen.node_update(&self.agent.own(), now_ms() >= self.version_at_ms);
                self.seen = Some(seen);
                self.refused_items.clear();
                if let Some(node) = node {
                    self.send(node).await?;
                }
                self.agent.after_sync().await;
                all.into_iter().chain(items.iter().cloned()).collect()
            }
        };
        let all = self
            .agent
            .with_local(|local| portions(local, items, COMPARED_AT_ONCE));
        for portion in all {
            self.send_all(portion).await?;
            curia_runtime::task::yield_now().await;
        }
        Ok(())
    }

    async fn send_all(&mut self, items: BTreeSet<Item>) -> Result<(), Failure> {
        let Some(seen) = &self.seen else {
            return Ok(());
        };
        let own = self.agent.own();
        let updates = self
            .agent
            .with_local(|local| seen.updates(local, &own, now_ms(), &items));
        for item in &items {
            self.refused_items.remove(item);
        }
        for update in updates {
            self.send(update).await?;
        }
        Ok(())
    }

    /// Sends an update to the catalog. What it refuses is logged, and again with the next comparison
    /// of everything; what failed otherwise is found again by it.
    async fn send(&mut self, update: CatalogUpdate) -> Result<(), Failure> {
        let Some(update) = self.allowed(update).await? else {
            return Ok(());
        };
        let command = update.command();
        let result = match Command::decode(&command).err() {
            None => self.gateway.sync(command, self.tokens(&update)).await,
            // The command is too long, so a retry would fail too.
            Some(error) => Err(Failure::new(FailureKind::Refused, error.to_string())),
        };
        match result {
            Ok(_) => {
                log::debug!(target: "agent", "synced: {:?}", update.items);
            }
            Err(failure)
                if matches!(failure.kind, FailureKind::Refused | FailureKind::Forbidden) =>
            {
                log::warn!(
                    target: "agent",
                    "the catalog refuses a local registration: {:?}: {}",
                    update.items,
                    failure.message
                );
                self.refused = true;
                self.refused_items.extend(update.items);
                return Ok(());
            }
            Err(failure) if failure.kind == FailureKind::NO_ROOM => {
                return self.send_singly(update, &failure).await;
            }
            Err(failure) => return Err(failure),
        }
        if let Some(seen) = &mut self.seen {
            seen.record(&update.op);
        }
        if let RecordOp::Register(request) = &update.op {
            self.agent.with_local(|local| {
                for check in &request.checks {
                    local.output_synced(&check.check_id, &check.output);
                }
            });
        }
        Ok(())
    }

    /// Sends each check of an update that found no space by itself: the servers may still take a new status. A
    /// service is not sent without its checks, because it would count as healthy.
    async fn send_singly(
        &mut self,
        update: CatalogUpdate,
        failure: &Failure,
    ) -> Result<(), Failure> {
        log::warn!(target: "agent", "the catalog has no space for a local registration: {:?}: {}", update.items, failure.message);
        self.lacked_space = true;
        if update.items.len() <= 1 {
            return Ok(());
        }
        for item in update
            .items
            .iter()
            .filter(|it| matches!(it, Item::Check(_)))
        {
            let others = update
                .items
                .iter()
                .filter(|it| *it != item)
                .cloned()
                .collect();
            let seen = self.seen.as_ref();
            if let Some(single) = seen.and_then(|seen| update.clone().without(&others, seen)) {
                Box::pin(self.send(single)).await?;
            }
        }
        Ok(())
    }

    /// The tokens with which the items of a command were registered.
    fn tokens(&self, update: &CatalogUpdate) -> Vec<String> {
        self.agent.with_local(|local| {
            let tokens = update.items.iter().filter_map(|item| match item {
                Item::Service(id) => Some(&local.services().get(id)?.definition.token),
                Item::Check(id) => Some(&local.checks().get(id)?.definition.token),
            });
            let tokens = tokens.filter(|token| !token.is_empty()).collect_set();
            tokens.into_iter().cloned().collect()
        })
    }

    /// The part of an update that its tokens allow. The rest is logged with Consul's message.
    async fn allowed(&mut self, update: CatalogUpdate) -> Result<Option<CatalogUpdate>, Failure> {
        let RecordOp::Register(request) = &update.op else {
            return Ok(Some(update));
        };
        let node = &request.node;
        if !request.skip_node_update {
            let may = self
                .authorizer
                .may_write(Bearer::Agent, Resource::Node, node);
            if may.await? {
                return Ok(Some(update));
            }
            log::warn!(target: "agent", "Node info update blocked by ACLs");
            return Ok(None);
        }
        let mut forbidden = BTreeSet::new();
        if let Some(service) = &request.service {
            let (origin, token) = self.agent.with_local(|local| {
                let held = local.services().get(&service.id);
                held.map_or_else(Default::default, |held| {
                    (held.origin, held.definition.token.clone())
                })
            });
            let bearer = bearer(origin, &token);
            let may = self.authorizer.may_register(bearer, service);
            if !may.await? {
                log::warn!(target: "agent", "Service registration blocked by ACLs: {:?}", service.id);
                forbidden.insert(Item::Service(service.id.clone()));
            }
        }
        for check in &request.checks {
            let (origin, token) = self.agent.with_local(|local| {
                let held = local.checks().get(&check.check_id);
                held.map_or_else(Default::default, |held| {
                    (held.origin, held.definition.token.clone())
                })
            });
            let bearer = bearer(origin, &token);
            let (resource, name) = match &*check.service_id {
                "" => (Resource::Node, node),
                _ => (Resource::Service, &check.service_name),
            };
            if !self.authorizer.may_write(bearer, resource, name).await? {
                log::warn!(target: "agent", "Check registration blocked by ACLs: {:?}", check.check_id);
                forbidden.insert(Item::Check(check.check_id.clone()));
            }
        }
        self.refused_items.extend(forbidden.iter().cloned());
        let Some(seen) = &self.seen else {
            return Ok(Some(update));
        };
        Ok(update.without(&forbidden, seen))
    }

    /// What the catalog holds of this node.
    async fn read(&self) -> Result<Seen, Failure> {
        let question = RecordQuery::Agent(AgentQuery::Node {
            node: self.agent.own().node.node.clone(),
        });
        let query = Query {
            mode: ReadMode::Default,
            body: QueryBody::Record(question.encode()),
            min_index: Index(0),
            wait: Wait::default(),
        };
        let answer = self.gateway.read(query).await?;
        let garbled = |why: String| Failure::new(FailureKind::Internal, why);
        match answer.body {
            AnswerBody::Document(text) => NodeRows::decode(&text.whole().await?)
                .map(Seen::new)
                .map_err(|error| garbled(error.to_string())),
            _ => Err(garbled("the query returned no JSON result".to_owned())),
        }
    }
}
