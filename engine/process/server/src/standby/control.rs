//! Follows the attempts in curia's log over a link to a server, and takes the standby's steps.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    fs, io,
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use bytes::Bytes;
use curia_acl::ANONYMOUS_SECRET;
use curia_config::{AgentConfig, acl::AclTokens, standby::StandbyOptions};
use curia_datapath::{
    routing::upstream::Upstream,
    transport::greeter::{Greeter, SharedDirectory},
};
use curia_fsm::migration::REPORT_BYTES_MAX;
use curia_io::random::random_u64;
use curia_link::{Link, LinkRequest, open};
use curia_membership::Directory;
use curia_migration::{
    Attempt, Report, registrations,
    standby::{PASSES_RENEWALS, RECORD_FILE, Record, Stand, Standby, Step},
};
use curia_query::{AgentQuery, NodeRows, RecordQuery};
use curia_registry::{consul_dir::Imported, tokens::Tokens};
use curia_runtime::{
    clock::unix_time,
    log_throttle::LogThrottle,
    security::Security,
    timer::{self, sleep},
    worker_thread::WorkerThread,
};
use futures_lite::FutureExt;
use http::{Method, Response, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use wire::{Hello, Index, Query, QueryBody, ReadMode, ServerId, Wait, limits};

use super::{TARGET, consul, gate::Gate, options_of};
use crate::startup::server_search::{Dialled, ServerSearch};

const ROUTES: &str = "/v1/operator/migration";
/// The wait of the blocking query for the attempt, after which the link must prove to be alive.
const WAIT: Duration = Duration::from_secs(2);
/// How much longer a server may take to answer before another one is tried.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a standby that starts holds requests for curia's first answer.
pub(super) const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two confirmations during a hold, each of which lasts a second.
const CONFIRM_PAUSE: Duration = Duration::from_millis(250);
/// Between two searches for a server.
const SEARCH_PAUSE: Duration = Duration::from_millis(200);
/// Between two log lines about the same problem.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// Longest problem in a report, bytes. The rest is for the names.
const PROBLEM_BYTES_MAX: usize = REPORT_BYTES_MAX - 400;

pub(super) struct Control {
    config: RefCell<Rc<AgentConfig>>,
    data_dir: PathBuf,
    gate: Rc<Gate>,
    search: ServerSearch,
    /// Has the token with which `auto_encrypt` asks for a certificate.
    enrolment_tokens: Arc<Tokens>,
    files: Rc<WorkerThread>,
    /// When updates of TTL checks have last reached Consul during the hold, since 1970.
    renewed_until: Cell<Duration>,
    last_complaint: Cell<String>,
    log_throttle: LogThrottle,
}

impl Control {
    pub(super) fn new(
        config: &AgentConfig,
        data_dir: PathBuf,
        gate: Rc<Gate>,
        security: Rc<Security>,
    ) -> Self {
        // The Hello of a link has nothing about its sender.
        let hello = Hello {
            name: config.node_name.clone(),
            datacenter: config.datacenter.clone(),
            ..Hello::default()
        };
        let greeter = Greeter {
            directory: SharedDirectory::new(Directory::new(ServerId(random_u64()), random_u64())),
            bind: config.server_bind.ip(),
            security,
            hello: Rc::new(move || hello.clone()),
        };
        let enrolment_tokens = Tokens::of(AclTokens::default());
        let upstream = Rc::new(Upstream::new(
            Arc::clone(&enrolment_tokens),
            config.rpc_hold_timeout,
        ));
        // A standby that starts during a hold knows only when that has begun.
        let stored_at = fs::metadata(data_dir.join(RECORD_FILE)).and_then(|it| it.modified());
        let stored_at = (stored_at.ok()).and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        Self {
            renewed_until: Cell::new(stored_at.unwrap_or_else(unix_time)),
            config: RefCell::new(Rc::new(config.clone())),
            data_dir,
            gate,
            search: ServerSearch::of_client(config, &greeter, &upstream),
            enrolment_tokens,
            files: WorkerThread::new("curia-import"),
            last_complaint: Cell::default(),
            log_throttle: LogThrottle::new(WARNING_INTERVAL),
        }
    }

    /// Takes the tokens, checks and directory of a reloaded configuration.
    pub(super) fn configure(&self, new: &AgentConfig) {
        let mut config = AgentConfig::clone(&self.config());
        if let Some((old, new)) = config.standby.as_mut().zip(options_of(new)) {
            (old.token, old.data_dir) = (new.token.clone(), new.data_dir.clone());
        }
        config.reload(new.clone());
        self.config.replace(Rc::new(config));
    }

    fn config(&self) -> Rc<AgentConfig> {
        Rc::clone(&self.config.borrow())
    }

    fn options(&self) -> StandbyOptions {
        options_of(&self.config()).expect("it is a standby").clone()
    }

    /// The tokens that the agent will have after the switch.
    async fn agent_tokens(&self) -> Result<AclTokens, String> {
        let (acl, from) = (self.config().acl.clone(), self.options().data_dir);
        let read = self.files.run(move || consul::tokens(&from, acl));
        read.await.map_err(|error| error.to_string())?
    }

    /// Returns when the data directory is ready for the agent.
    pub(super) async fn until_switched(&self) {
        let following = async {
            let (mut last, mut has_own_token) = (None, true);
            loop {
                // It is unknown which cluster's tokens apply until a server has answered.
                self.enrolment_tokens.reconfigure(match has_own_token {
                    true => AclTokens {
                        agent: self.options().token,
                        ..AclTokens::default()
                    },
                    false => self.agent_tokens().await.unwrap_or_default(),
                });
                let why = match self
                    .search
                    .any("", last, Duration::ZERO)
                    .await
                    .map_err(|failure| failure.why)
                {
                    Ok(Dialled { link, answer, .. }) => {
                        last = Some(answer.address);
                        (self.search.known.borrow_mut()).learn(
                            answer.incarnation,
                            answer.members,
                            true,
                        );
                        let cluster = answer.incarnation.cluster.to_string();
                        let following = self.follow(&link, &cluster);
                        let followed = following.or(self.confirm(&link, &cluster)).await;
                        link.close();
                        match followed {
                            Ok(()) => return,
                            Err(why) => format!("{}: {why}", link.server()),
                        }
                    }
                    Err(why) => {
                        has_own_token = !has_own_token;
                        // It has tried the tokens of both clusters.
                        if has_own_token {
                            self.start_alone();
                        }
                        why
                    }
                };
                self.warn_throttled(format!("not attached to curia's servers: {why}"));
                sleep(SEARCH_PAUSE).await;
            }
        };
        let beside = async {
            timer::timeout(FIRST_ANSWER_TIMEOUT, self.gate.started()).await;
            self.start_alone();
            self.import_early().await;
            self.search.renew_certificate().await;
        };
        following.or(beside).await;
    }

    fn start_alone(&self) {
        if self.gate.standby().is_starting() {
            log::warn!(target: TARGET, "curia's servers have not told whether the fleet has switched; going on as before");
            self.gate.change(Standby::start_alone);
        }
    }

    /// Leaves only what changes from now on to a rehearsal or a hold.
    async fn import_early(&self) {
        self.gate.consul_is_up.wait().await;
        let is_passing = {
            let standby = self.gate.standby();
            standby.record().stand == Stand::Passing && !standby.holds()
        };
        if is_passing && let Err(why) = self.import(unix_time()).await {
            log::warn!(target: TARGET, "not ready for a switch: {why}");
        }
    }

    /// Asks the leader during a hold whether the fleet has switched, so that renewals pass. It never returns.
    async fn confirm(&self, link: &Link, cluster: &str) -> Result<(), String> {
        loop {
            self.gate.holding().await;
            let asked_at = self.gate.now();
            // `follow` notices a link that has failed.
            if let Ok((_, attempt)) = attempt(link, "consistent", Duration::ZERO).await
                && (self.gate).change(|standby| standby.confirm(cluster, &attempt, asked_at))
            {
                self.renewed_until.set(unix_time());
            }
            sleep(CONFIRM_PAUSE).await;
        }
    }

    /// Follows one server until the switch, or until something fails.
    async fn follow(&self, link: &Link, cluster: &str) -> Result<(), String> {
        let (mut index, mut reported) = (0, None);
        loop {
            let query = format!("index={index}&wait={}s", WAIT.as_secs());
            let (seen, attempt) = attempt(link, &query, WAIT).await?;
            index = seen;
            loop {
                match self
                    .gate
                    .change(|standby| standby.observe(cluster, &attempt))
                {
                    Step::Stay => break,
                    Step::Prepare => self.prepare(&attempt).await,
                    Step::Release => {
                        log::info!(target: TARGET, "the attempt was aborted: requests go to Consul again");
                        let record = self.gate.standby().record().clone();
                        // After a restart it would only hold until it has asked again.
                        if let Err(why) = self.store(&record).await {
                            self.warn_throttled(why);
                        }
                    }
                    Step::Switch { is_prepared } => return self.switch(link, is_prepared).await,
                    Step::OtherCluster => {
                        return Err(format!(
                            "it is not of the cluster {} whose decision this agent awaits; if that cluster is gone \
                             and has not switched, stop this agent and empty its -data-dir",
                            self.gate.standby().record().cluster
                        ));
                    }
                }
            }
            let report = self.named(self.gate.standby().record().report.clone());
            if reported.as_ref() != Some(&report) {
                self.report(link, &report).await?;
                if reported.replace(report).is_none() {
                    log::info!(target: TARGET, "listed as a standby by server {}", link.server());
                }
            }
        }
    }

    fn named(&self, mut report: Report) -> Report {
        let config = self.config();
        report.node.clone_from(&config.node_name);
        report.address = config.server_advertise.ip().to_string();
        report
    }

    async fn report(&self, link: &Link, report: &Report) -> Result<(), String> {
        let node = utf8_percent_encode(&report.node, NON_ALPHANUMERIC);
        let token = self.options().token;
        let mut request = LinkRequest::new(Method::PUT, format!("{ROUTES}/standby/{node}"))
            .with_token(token.as_ref().map_or(ANONYMOUS_SECRET, |it| it.expose()));
        request.body = curia_query::json(report).into();
        let response = ask(link, &request, Duration::ZERO).await?;
        let remedy = match response.status() {
            StatusCode::FORBIDDEN => {
                "; set standby.token to a token of curia's with node:write on this node"
            }
            _ => "",
        };
        success(response).map(drop).map_err(|why| why + remedy)
    }

    /// Answers an open attempt. After a problem it holds nothing, and its report makes the attempt fail.
    async fn prepare(&self, attempt: &Attempt) {
        let answer = |report| self.gate.standby().answer(attempt, report);
        let prepared = async {
            let record = answer(self.examine(attempt).await?);
            self.store(&record).await.map(|()| record)
        };
        let record = prepared.await.unwrap_or_else(|mut problem: String| {
            log::warn!(target: TARGET, "not ready for attempt {}: {problem}", attempt.number);
            problem.truncate(problem.floor_char_boundary(PROBLEM_BYTES_MAX));
            answer(Report {
                problem,
                ..Report::default()
            })
        });
        self.gate.change(|standby| standby.adopt(record));
    }

    async fn examine(&self, attempt: &Attempt) -> Result<Report, String> {
        let config = self.config();
        let mut problem = String::new();
        let imported = if attempt.is_rehearsal {
            let (address, tokens) = (self.options().http, self.agent_tokens().await?);
            let client = consul::Client {
                config: &config,
                address,
                tokens,
            };
            let imported = client.compare(self.import(unix_time())).await?;
            self.admit_scripts(imported.checks.clone()).await?;
            problem = registrations::list(consul::items(&config, &imported), attempt.number);
            imported
        } else {
            log::info!(target: TARGET, "holding requests: attempt={}", attempt.number);
            self.renewed_until.set(unix_time());
            self.drain(attempt).await?;
            self.import(self.renewed_until.get()).await?
        };
        let configured_id = config.node_id.map(|id| id.to_string());
        Ok(Report {
            node_id: configured_id.or(imported.node_id()).unwrap_or_default(),
            problem,
            shortest_ttl_ms: PASSES_RENEWALS,
            ..Report::default()
        })
    }

    async fn admit_scripts(&self, checks: BTreeSet<String>) -> Result<(), String> {
        let dir = self.data_dir.clone();
        let enabled = self.config().outputs.scripts;
        let admitted = self
            .files
            .run(move || consul::admit_scripts(&dir, &checks, enabled));
        admitted.await.map_err(|error| error.to_string())?
    }

    async fn drain(&self, attempt: &Attempt) -> Result<(), String> {
        // Half, so that the problem is reported while the command still waits.
        let limit = Duration::from_millis(attempt.timeout_ms) / 2;
        let drained = timer::timeout(limit, self.gate.drained()).await;
        drained.ok_or_else(|| {
            format!(
                "a write has not finished within {limit:?}, because its client or Consul is slow; run the command again"
            )
        })
    }

    async fn import(&self, renewed_until: Duration) -> Result<Imported, String> {
        let (from, to) = (self.options().data_dir, self.data_dir.clone());
        let import = move || consul::import(&from, &to, renewed_until);
        self.files
            .run(import)
            .await
            .map_err(|error| error.to_string())?
    }

    async fn store(&self, record: &Record) -> Result<(), String> {
        let record = record.clone();
        self.write(move |data_dir| super::store(&data_dir, &record))
            .await
    }

    async fn write(
        &self,
        write: impl FnOnce(PathBuf) -> io::Result<()> + Send + 'static,
    ) -> Result<(), String> {
        let data_dir = self.data_dir.clone();
        let written = self.files.run(move || write(data_dir)).await.flatten();
        written.map_err(|error| format!("{}: {error}", self.data_dir.display()))
    }

    /// Completes the data directory. After an error, requests stay held and it is tried again.
    async fn switch(&self, link: &Link, is_prepared: bool) -> Result<(), String> {
        if !is_prepared {
            log::warn!(
                target: TARGET,
                "the fleet has switched without this agent: what Consul has acknowledged through it since then is lost"
            );
            self.gate.drained().await;
            self.import(unix_time()).await?;
        } else if let Err(why) = self.import(self.renewed_until.get()).await {
            log::warn!(target: TARGET, "TTL checks keep the status that they had when the hold began: {why}");
        }
        match self.statuses(link).await {
            Ok(statuses) => {
                self.write(move |data_dir| statuses.complete(&data_dir))
                    .await?
            }
            Err(why) => log::warn!(
                target: TARGET,
                "checks other than TTL checks keep their initial status until their first run: {why}"
            ),
        }
        let record = self.gate.standby().switched();
        self.store(&record).await?;
        self.gate.change(|standby| standby.adopt(record));
        log::info!(target: TARGET, "the fleet has switched: requests go to curia");
        Ok(())
    }

    /// The statuses of this node's checks in the restored catalog. Consul stores only those of TTL checks.
    async fn statuses(&self, link: &Link) -> Result<Imported, String> {
        let node = self.config().node_name.clone();
        let query = Query {
            mode: ReadMode::Default,
            min_index: Index(0),
            wait: Wait::default(),
            body: QueryBody::Record(RecordQuery::Agent(AgentQuery::Node { node }).encode()),
        };
        let request = LinkRequest::internal("query", Bytes::new(), true)
            .with_token(consul::agent_token(&self.agent_tokens().await?));
        let asked = async {
            let mut body = open(link, &request, query.encode().into())
                .await
                .map_err(|it| it.message)?;
            body.whole(limits::DOCUMENT_BYTES_MAX)
                .await
                .map_err(|it| it.0)
        };
        let rows = NodeRows::decode(&in_time(Duration::ZERO, asked).await??);
        let mut statuses = Imported::default();
        for check in rows.map_err(|error| error.to_string())?.checks {
            statuses.add_status(&check.check_id, &check.status, &check.output);
        }
        Ok(statuses)
    }

    fn warn_throttled(&self, text: String) {
        let is_new = self.last_complaint.replace(text.clone()) != text;
        if self.log_throttle.admit(Instant::now()).is_some() || is_new {
            log::warn!(target: TARGET, "{text}");
        }
    }
}

/// The last attempt, and its index.
async fn attempt(link: &Link, query: &str, wait: Duration) -> Result<(u64, Attempt), String> {
    let request = LinkRequest::new(Method::GET, format!("{ROUTES}/attempt?{query}"));
    let (index, body) = success(ask(link, &request, wait).await?)?;
    let attempt = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
    Ok((index, attempt))
}

/// The whole response to a request. `wait` is that of a blocking query.
async fn ask(
    link: &Link,
    request: &LinkRequest,
    wait: Duration,
) -> Result<Response<Bytes>, String> {
    let asked = async {
        let response = link.send(request).await.map_err(|it| it.to_string())?;
        let (head, mut body) = response.into_parts();
        let body = body.whole(limits::REPLY_BYTES_MAX).await;
        Ok(Response::from_parts(head, body.map_err(|it| it.0)?))
    };
    in_time(wait, asked).await?
}

/// The index and the body of a successful response.
fn success(response: Response<Bytes>) -> Result<(u64, Bytes), String> {
    let (head, body) = response.into_parts();
    if !head.status.is_success() {
        let text = String::from_utf8_lossy(&body);
        return Err(format!("{} {text}", head.status.as_u16()));
    }
    let index = head.headers.get("x-consul-index");
    let index = index.and_then(|it| it.to_str().ok()?.parse().ok());
    Ok((index.unwrap_or(0), body))
}

/// Waits for the answer to a request that may block for `wait`.
async fn in_time<T>(wait: Duration, asked: impl Future<Output = T>) -> Result<T, String> {
    let limit = wait + ANSWER_TIMEOUT;
    let answer = timer::timeout(limit, asked).await;
    answer.ok_or_else(|| format!("no answer within {limit:?}"))
}
