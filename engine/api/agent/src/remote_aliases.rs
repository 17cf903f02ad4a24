//! Keeps the alias checks that name a node (`AliasNode`) in step with the catalog.
//!
//! The catalog is read through the HTTP API with each check's token, so ACLs apply, and servers of every release can
//! answer. Reads are `stale`, as in Consul, which keeps them away from the leader.
//!
//! The load is bounded in three ways. All aliases with the same node and token share one task. That task waits in a
//! blocking query, and refreshes its aliases at most twice a second. And the refreshes of all tasks take turns.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    future::pending,
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_link::{LinkBody, LinkRequest, LocalFuture};
use curia_registry::local::{NodeChecks, RemoteAlias, Status};
use curia_runtime::{notify::Signal, owned_task::OwnedTask, timer::sleep};
use futures_lite::FutureExt;
use http::{Method, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, de::IgnoredAny};
use wire::limits::DOCUMENT_BYTES_MAX;

use crate::service::{Agent, now_ms, random_below};

/// Shortest time between the starts of two refreshes of one task. Up to as much again is added at random.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// Shortest time between the starts of any two refreshes of an agent.
const TURN: Duration = Duration::from_millis(5);
/// Longest pause after a failure, before the random part.
const RETRY_LONGEST: Duration = Duration::from_secs(4);
/// The wait of a blocking query. A change of the token's permissions wakes none, and is noticed after this.
const WAIT: Duration = Duration::from_secs(60);
/// Failed refreshes in a row that make the aliases critical, as in Consul.
const FAILURES_BEFORE_CRITICAL: u32 = 2;

const CHECKS_PATH: &str = "/v1/health/node";
const SERVICES_PATH: &str = "/v1/catalog/node";

/// Answers a `GET` of the HTTP API.
pub type Read =
    Box<dyn Fn(LinkRequest) -> LocalFuture<'static, Result<Response<LinkBody>, String>>>;

/// What the tasks of an agent share.
struct Shared {
    agent: Rc<Agent>,
    read: Read,
    /// When the next refresh of any task may start.
    next_turn: Cell<Instant>,
}

/// What the aliases of one task have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    node: String,
    /// Empty for the anonymous token.
    token: String,
}

/// The aliases of one source.
struct Group {
    shared: Rc<Shared>,
    source: Source,
    aliases: RefCell<Vec<RemoteAlias>>,
    aliases_changed: Signal,
}

/// The result of a read.
struct Document {
    json: Bytes,
    index: u64,
    /// Whether ACLs have hidden a part of it.
    is_filtered: bool,
}

/// The checks of a node.
struct Checks {
    rows: NodeChecks,
    index: u64,
    is_filtered: bool,
}

/// The part of `/v1/catalog/node/<node>` that says which instances exist.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instances {
    node: NodeName,
    services: Option<BTreeMap<String, IgnoredAny>>,
}

#[derive(Deserialize)]
struct NodeName {
    #[serde(rename = "Node")]
    name: String,
}

/// The indexes after which a refresh is outdated.
struct Indexes {
    checks: u64,
    /// `None` if the list of instances was not needed.
    services: Option<u64>,
}

/// Keeps a task running for each node and token that the aliases of `agent` name.
pub fn start(agent: Rc<Agent>, read: Read) {
    curia_runtime::spawn_local(follow(agent, read)).detach();
}

async fn follow(agent: Rc<Agent>, read: Read) {
    let next_turn = Cell::new(Instant::now());
    let shared = Rc::new(Shared {
        agent,
        read,
        next_turn,
    });
    let mut running: BTreeMap<Source, (Rc<Group>, OwnedTask)> = BTreeMap::new();
    loop {
        let wanted = aliases_by_source(&shared.agent);
        running.retain(|source, _| wanted.contains_key(source));
        for (source, aliases) in wanted {
            match running.get(&source) {
                Some((group, _)) if *group.aliases.borrow() == aliases => {}
                Some((group, _)) => {
                    group.aliases.replace(aliases);
                    group.aliases_changed.notify();
                }
                None => {
                    let group = Rc::new(Group {
                        shared: Rc::clone(&shared),
                        source: source.clone(),
                        aliases: RefCell::new(aliases),
                        aliases_changed: Signal::default(),
                    });
                    let task = OwnedTask::spawn(Rc::clone(&group).run());
                    running.insert(source, (group, task));
                }
            }
        }
        // Registrations often come in bursts, and each pass reads all checks.
        sleep(REFRESH_INTERVAL_MIN / 5).await;
        shared.agent.aliases_changed.notified().await;
    }
}

fn aliases_by_source(agent: &Agent) -> BTreeMap<Source, Vec<RemoteAlias>> {
    let mut by_source: BTreeMap<Source, Vec<RemoteAlias>> = BTreeMap::new();
    for (alias, token) in agent.with_local(|local| local.remote_aliases()) {
        let source = Source {
            node: alias.target.node.clone(),
            token: agent.token_for_reads(&token),
        };
        by_source.entry(source).or_default().push(alias);
    }
    by_source
}

/// Between `least` and twice that, so that the agents of a fleet do not read together.
fn jittered(least: Duration) -> Duration {
    least + Duration::from_nanos(random_below(least.as_nanos() as u64))
}

/// The ids of the aliased instances that have no check.
fn without_checks<'a>(aliases: &'a [RemoteAlias], checks: &Checks) -> BTreeSet<&'a str> {
    let ids = aliases.iter().map(|alias| &*alias.target.service_id);
    ids.filter(|id| !id.is_empty() && !checks.rows.has_any(id))
        .collect()
}

impl Group {
    async fn run(self: Rc<Self>) {
        let mut failures: u32 = 0;
        loop {
            self.take_turn().await;
            let started = Instant::now();
            let aliases = self.aliases.borrow().clone();
            let pause = match self.refresh(&aliases).await {
                Ok(indexes) => {
                    failures = 0;
                    // The pause comes afterwards: the index of checks rises with any check of the cluster, so a late
                    // query would return at once.
                    match self.wait_for_change(&indexes).await {
                        Ok(()) => REFRESH_INTERVAL_MIN,
                        Err(_) => RETRY_LONGEST,
                    }
                }
                Err(why) => {
                    failures = failures.saturating_add(1);
                    if failures >= FAILURES_BEFORE_CRITICAL {
                        let output = format!("Failure checking aliased node or service: {why}");
                        self.publish(&aliases, |_| (Status::Critical, output.clone()));
                    }
                    RETRY_LONGEST.min(REFRESH_INTERVAL_MIN.saturating_mul(failures))
                }
            };
            sleep(jittered(pause).saturating_sub(started.elapsed())).await;
        }
    }

    async fn take_turn(&self) {
        let now = Instant::now();
        let turn = self.shared.next_turn.get().max(now);
        self.shared.next_turn.set(turn + TURN);
        sleep(turn - now).await;
    }

    /// Reads the node, and sets the status of each alias.
    async fn refresh(&self, aliases: &[RemoteAlias]) -> Result<Indexes, String> {
        let mut checks = self.read_checks().await?;
        let mut instances = None;
        let mut services_index = None;
        let mut unchecked = without_checks(aliases, &checks);
        // Only the list of instances tells one without checks from a missing one. The checks are read again after that
        // list, or an instance that is registered between the two reads would pass whatever its checks say.
        while !unchecked.is_empty() {
            let listed = self.get(SERVICES_PATH, None).await?;
            let decoded: Option<Instances> =
                serde_json::from_slice(&listed.json).map_err(|error| error.to_string())?;
            // This route also finds a node by its id. That of checks does not, so every instance would pass.
            let name = self.source.node.to_lowercase();
            instances = decoded.filter(|found| found.node.name.to_lowercase() == name);
            services_index = Some(listed.index);
            checks = self.read_checks().await?;
            checks.is_filtered |= listed.is_filtered;
            let before = std::mem::replace(&mut unchecked, without_checks(aliases, &checks));
            if unchecked.is_subset(&before) {
                break;
            }
        }
        let listed = instances
            .and_then(|found| found.services)
            .unwrap_or_default();
        self.publish(aliases, |alias| {
            let is_listed = listed.contains_key(&alias.target.service_id);
            alias.judge(&checks.rows, is_listed).unwrap_or_else(|| {
                let mut output = alias.not_found();
                if checks.is_filtered {
                    output += "; the check's token needs node:read and service:read to see it";
                }
                (Status::Critical, output)
            })
        });
        Ok(Indexes {
            checks: checks.index,
            services: services_index,
        })
    }

    fn publish(&self, aliases: &[RemoteAlias], result: impl Fn(&RemoteAlias) -> (Status, String)) {
        self.shared.agent.record_results(|local| {
            for alias in aliases {
                let (status, output) = result(alias);
                local.set_alias_status(now_ms(), alias, status, output);
            }
        });
    }

    /// Waits until the node or this group's aliases may have changed.
    async fn wait_for_change(&self, indexes: &Indexes) -> Result<(), String> {
        let checks = async { self.get(CHECKS_PATH, Some(indexes.checks)).await.map(drop) };
        let services = async {
            match indexes.services {
                Some(index) => self.get(SERVICES_PATH, Some(index)).await.map(drop),
                None => pending().await,
            }
        };
        let aliases = async {
            self.aliases_changed.notified().await;
            Ok(())
        };
        aliases.or(checks).or(services).await
    }

    async fn read_checks(&self) -> Result<Checks, String> {
        let document = self.get(CHECKS_PATH, None).await?;
        Ok(Checks {
            rows: serde_json::from_slice(&document.json).map_err(|error| error.to_string())?,
            index: document.index,
            is_filtered: document.is_filtered,
        })
    }

    /// Reads the node below `path`. With an index, it is a blocking query.
    async fn get(&self, path: &str, after: Option<u64>) -> Result<Document, String> {
        let node = utf8_percent_encode(&self.source.node, NON_ALPHANUMERIC);
        let mut request = LinkRequest::new(Method::GET, format!("{path}/{node}?stale"));
        if let Some(index) = after {
            // With 0, the query would not block.
            request.target += &format!("&index={}&wait={}s", index.max(1), WAIT.as_secs());
            request.wait_until = Some(Instant::now() + WAIT);
        }
        if !self.source.token.is_empty() {
            request = request.with_token(&self.source.token);
        }
        let (head, mut body) = (self.shared.read)(request).await?.into_parts();
        let json = body.whole(DOCUMENT_BYTES_MAX).await;
        let json = json.map_err(|broken| broken.0)?;
        if !head.status.is_success() {
            let text = String::from_utf8_lossy(&json);
            return Err(format!("{}: {}", head.status, text.trim_end()));
        }
        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        let index = header("x-consul-index").and_then(|text| text.parse().ok());
        Ok(Document {
            json,
            index: index.ok_or("the response has no index")?,
            is_filtered: header("x-consul-results-filtered-by-acls") == Some("true"),
        })
    }
}
