//! The agent of a server: handles registrations, persists them and schedules their checks.
//!
//! The agent runs on the first executor. A request is applied to the registrations at once, and is
//! answered when its files are written and the catalog is synced. One task expires TTL checks, each
//! active check has its own task, and the anti-entropy task waits for `Agent::changed`.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::IpAddr,
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use curia_config::acl::Secret;
use curia_io::random::random_u64;
use curia_registry::{
    configured::Configured,
    events::{Events, UserEvent},
    local::{Check, CheckKind, Local, Status, script_refusal},
    request::{AgentReply, AgentRequest, answer, list_events},
    tokens,
    tokens::{TokenKind, Tokens},
};
use curia_runtime::{
    clock::boottime_ns,
    notify::{Notifier, Signal},
    pacing::{self, Work},
    security::Security,
    sync::Semaphore,
    timer::{self, sleep},
    worker_thread::WorkerThread,
};

pub use crate::slots::RUNS_IN_FLIGHT_MAX;
use crate::{
    check_log::{self, CheckLog},
    check_runner,
    check_runner::{CheckResult, Reach},
    disk, grpc_check, h2ping_check,
    resolver::Resolver,
    script_check,
    slots::Slots,
    sync::OwnNode,
    tls::Trust,
    udp_check,
};

/// Longest wait for the files of a registration. Their write goes on.
const FLUSH_WAIT_MAX: Duration = Duration::from_secs(7);
/// Longest wait of a registration for its sync to the catalog.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(5);

/// Interval between checks for services that have been critical for too long (Consul: 30 s).
const REAP_INTERVAL: Duration = Duration::from_secs(30);

/// The first run of a check comes within this, spread over it.
const FIRST_RUN_WITHIN_NS: u64 = 1_000_000_000;

/// Runs of checks begin at multiples of this, so that one wake-up serves several. A wake-up costs more than most runs.
const RUN_SLOT: Duration = Duration::from_millis(100);

/// A status that stays the same is written again at most this often: its file only says for how
/// long a TTL check still lives.
const STATUS_WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The agent of a server.
pub struct Agent {
    local: RefCell<Local>,
    own: RefCell<OwnNode>,
    /// The catalog must be compared with everything.
    resync: Cell<bool>,
    datacenter: String,
    data: PathBuf,
    tokens: Arc<Tokens>,
    files: Rc<WorkerThread>,
    reach: Reach,
    /// One writes files at a time.
    writing: Semaphore,
    runs: Slots,
    check_log: CheckLog,
    /// Generations of the checks that have a task.
    running: RefCell<BTreeMap<String, u64>>,
    timers: Signal,
    status_files: Signal,
    /// Signalled when the catalog may need a sync.
    pub(crate) changed: Signal,
    /// Ends the pause after a failed sync.
    pub(crate) retry: Signal,
    /// Signalled when the remote aliases or their tokens may have changed.
    pub(crate) aliases_changed: Signal,
    seen_version: Cell<u64>,
    /// The version of the registrations that is synced; `u64::MAX` while syncs fail or none runs.
    synced_version: Cell<u64>,
    synced: Notifier,
    seen_generations: Cell<u64>,
    /// The blocking queries of each registered service, by its id.
    service_waiters: RefCell<BTreeMap<String, Rc<Notifier>>>,
    events: RefCell<Events>,
    event_received: Notifier,
    broadcast_event: BroadcastEvent,
}

/// Sends a user event to all servers that are connected.
pub type BroadcastEvent = Box<dyn Fn(&UserEvent)>;

/// The clock of TTLs, ms.
pub(crate) fn now_ms() -> u64 {
    boottime_ns() / 1_000_000
}

fn unix_ms() -> u64 {
    curia_runtime::clock::unix_time().as_millis() as u64
}

fn configure(local: &mut Local, all: Configured) {
    local.set_outputs(all.outputs);
    for error in local.configure(now_ms(), all.services, all.checks) {
        log::error!(target: "agent", "cannot register a configured service or check: {error}");
    }
}

impl Agent {
    /// Reads what was registered before, below `data`, and starts its checks. Blocks for that.
    pub fn start(
        own: OwnNode,
        data: PathBuf,
        tokens: Arc<Tokens>,
        security: Rc<Security>,
        configured: Configured,
        broadcast_event: BroadcastEvent,
    ) -> Rc<Self> {
        let mut local = Local::new(&own.node.node);
        // As Consul does: services of the files, then those of clients, which checks of the files may be
        // of; then what clients have added to either.
        let services = Configured {
            services: configured.services.clone(),
            checks: Vec::new(),
            outputs: configured.outputs,
        };
        configure(&mut local, services);
        disk::read(&data, &mut local, ..1, now_ms(), unix_ms());
        configure(&mut local, configured);
        disk::read(&data, &mut local, 1.., now_ms(), unix_ms());
        // That is no news; everything is compared with the catalog first.
        local.take_unsynced();
        drop(local.take_status_changes());
        let files = WorkerThread::new("curia-agent");
        let agent = Rc::new(Self {
            local: RefCell::new(local),
            datacenter: own.node.datacenter.clone(),
            own: RefCell::new(own),
            resync: Cell::new(false),
            data,
            tokens,
            reach: Reach {
                names: Resolver::new(),
                trust: Trust::new(Rc::clone(&files), security),
                udp_hosts: Default::default(),
            },
            files,
            writing: Semaphore::new(1),
            runs: Slots::new(),
            check_log: CheckLog::default(),
            running: RefCell::default(),
            timers: Signal::default(),
            status_files: Signal::default(),
            changed: Signal::default(),
            retry: Signal::default(),
            aliases_changed: Signal::default(),
            seen_version: Cell::new(0),
            synced_version: Cell::new(u64::MAX),
            synced: Notifier::default(),
            seen_generations: Cell::new(0),
            service_waiters: RefCell::default(),
            events: RefCell::default(),
            event_received: Notifier::default(),
            broadcast_event,
        });
        curia_runtime::spawn_local(Rc::clone(&agent).expire()).detach();
        curia_runtime::spawn_local(Rc::clone(&agent).reap()).detach();
        curia_runtime::spawn_local(Rc::clone(&agent).write_statuses()).detach();
        agent.after_change();
        // Files that have become needless go.
        agent.status_files.notify();
        agent
    }

    /// This agent's node.
    pub fn own(&self) -> OwnNode {
        self.own.borrow().clone()
    }

    /// Fails the node while its machine lacks the advertised `address`; `None` ends that.
    pub fn set_lost_address(self: &Rc<Self>, address: Option<IpAddr>) {
        self.with_local(|local| local.set_lost_address(now_ms(), address));
        self.after_change();
    }

    /// Has everything compared with the catalog at once, even during the pause after a failed sync.
    pub fn resync_now(&self) {
        self.resync.set(true);
        self.changed.notify();
        self.retry.notify();
    }

    /// Whether the catalog must be compared with everything, asked once.
    pub(crate) fn take_resync(&self) -> bool {
        self.resync.replace(false)
    }

    /// Carries out a configuration that was read again.
    pub async fn configure(self: &Rc<Self>, meta: &BTreeMap<String, String>, all: Configured) {
        self.own.borrow_mut().set_meta(meta);
        self.resync.set(true);
        self.with_local(|local| configure(local, all));
        self.aliases_changed.notify();
        self.changed.notify();
        self.after_change();
        self.after_sync().await;
    }

    /// Borrows the registrations for one call.
    pub(crate) fn with_local<T>(&self, look: impl FnOnce(&mut Local) -> T) -> T {
        look(&mut self.local.borrow_mut())
    }

    /// Changes the results of checks, and wakes the tasks that publish and persist them.
    pub(crate) fn record_results(self: &Rc<Self>, record: impl FnOnce(&mut Local)) {
        self.with_local(record);
        if self.local.borrow().is_dirty() {
            self.after_change();
            self.status_files.notify();
        }
    }

    /// The token with which a check that was registered with `token` reads the catalog; empty for the anonymous one.
    pub(crate) fn token_for_reads(&self, token: &str) -> String {
        if !token.is_empty() && !self.tokens.must_stay_local(token) {
            return token.to_owned();
        }
        let default = self.tokens.now().default;
        default.map_or_else(String::new, |token| token.expose().to_owned())
    }

    /// Records the synced version; `None` after a failed sync.
    pub(crate) fn record_sync(&self, version: Option<u64>) {
        self.synced_version.set(version.unwrap_or(u64::MAX));
        self.synced.notify_all();
    }

    /// Waits until the current registrations are synced, because the caller may query the catalog next.
    async fn catalog_knows(&self) {
        let version = self.local.borrow().version();
        let synced = async {
            while self.synced_version.get() < version {
                self.synced.next().await;
            }
        };
        timer::timeout(SYNC_WAIT_MAX, synced).await;
    }

    /// Persists the changes that no request waits for.
    pub async fn after_sync(self: &Rc<Self>) {
        if let Err(why) = self.flush().await {
            log::error!(target: "agent", "cannot write a registration: {why}");
        }
    }

    /// Carries out a request.
    pub async fn serve(self: &Rc<Self>, request: AgentRequest) -> AgentReply {
        if let AgentRequest::Service { id, hash, wait_ms } = &request
            && !hash.is_empty()
        {
            self.hash_differs(id, hash, *wait_ms).await;
        }
        let request = match request {
            AgentRequest::Fire { event } => return self.fire(*event),
            AgentRequest::SetToken { kind, secret } => return self.set_token(kind, secret).await,
            AgentRequest::Events {
                name,
                index,
                wait_ms,
            } => return self.events_since(&name, index, wait_ms).await,
            request => request,
        };
        let is_check_update = matches!(request, AgentRequest::UpdateCheck { .. });
        let reads = matches!(
            request,
            AgentRequest::Services { .. }
                | AgentRequest::Checks { .. }
                | AgentRequest::Counts
                | AgentRequest::CheckOwner { .. }
                | AgentRequest::Service { .. }
                | AgentRequest::HealthOf { .. }
                | AgentRequest::HealthNamed { .. }
        );
        let version = self.local.borrow().version();
        let reply = self.answer(request);
        if reads {
            return reply;
        }
        let same_status = is_check_update && self.local.borrow().version() == version;
        self.after_change();
        if same_status {
            // A TTL update with the same status is persisted later, so that each does not cost a write.
            self.status_files.notify();
            return reply;
        }
        let kept = timer::timeout(FLUSH_WAIT_MAX, self.flush()).await;
        let kept = kept.unwrap_or_else(|| {
            Err(format!(
                "the disk has not answered within {FLUSH_WAIT_MAX:?}"
            ))
        });
        if self.local.borrow().version() != version {
            self.catalog_knows().await;
        }
        match kept {
            Err(why) if reply == AgentReply::Done => AgentReply::NotKept(why),
            _ => reply,
        }
    }

    /// Sets a token, after persisting it if that is enabled. Continues if the caller disconnects, so that the token
    /// in use matches the file.
    async fn set_token(self: &Rc<Self>, kind: TokenKind, secret: Secret) -> AgentReply {
        let agent = Rc::clone(self);
        let setting = async move {
            let Ok(_permit) = agent.writing.acquire_permit(1).await else {
                return AgentReply::Gone;
            };
            if let Some(file) = agent.tokens.file_with(kind, &secret) {
                let path = agent.data.join(tokens::FILE);
                let written = agent
                    .files
                    .run(move || disk::replace_durably(&path, &file))
                    .await;
                if let Err(error) = written.flatten() {
                    return AgentReply::TokenNotKept(error.to_string());
                }
            }
            if agent.tokens.set(kind, secret) {
                // Retries the syncs that the old token was refused for.
                agent.resync.set(true);
                agent.changed.notify();
                agent.aliases_changed.notify();
            }
            log::info!(target: "agent", "Updated agent's ACL token: token={}", kind.name());
            AgentReply::Done
        };
        let set = curia_runtime::spawn_local(setting).detach().await;
        set.unwrap_or(AgentReply::Gone)
    }

    /// What a request does and says at once.
    fn answer(&self, request: AgentRequest) -> AgentReply {
        let (mut local, mut events) = (self.local.borrow_mut(), self.events.borrow_mut());
        answer(&mut local, &mut events, now_ms(), &self.datacenter, request)
    }

    fn fire(&self, mut event: UserEvent) -> AgentReply {
        event.ltime = self.events.borrow_mut().next_ltime();
        (self.broadcast_event)(&event);
        self.receive_event(event);
        AgentReply::Done
    }

    /// An event that this server, or another, has fired.
    pub fn receive_event(&self, event: UserEvent) {
        if !event.concerns(&self.local.borrow()) {
            return;
        }
        log::debug!(target: "agent", "new user event: event_name={} event_id={}", event.name, event.id);
        if self.events.borrow_mut().insert(event) {
            self.event_received.notify_all();
        }
    }

    async fn events_since(&self, name: &str, index: u64, wait_ms: u32) -> AgentReply {
        let differs = async {
            while self.events.borrow().index(name) == index {
                self.event_received.next().await;
            }
        };
        if index > 0 {
            timer::timeout(Duration::from_millis(wait_ms.into()), differs).await;
        }
        list_events(&self.events.borrow(), name)
    }

    /// Wakes the tasks that depend on the registrations.
    fn after_change(self: &Rc<Self>) {
        for check in self.local.borrow_mut().take_status_changes() {
            self.check_log.changed(check);
        }
        let version = self.local.borrow().version();
        self.timers.notify();
        if self.seen_version.replace(version) != version {
            self.changed.notify();
        }
        for id in self.with_local(Local::take_changed_services) {
            if let Some(waiters) = self.service_waiters.borrow_mut().remove(&id) {
                waiters.notify_all();
            }
        }
        // TTL updates are frequent, and start no task.
        let generations = self.local.borrow().generations();
        if self.seen_generations.replace(generations) != generations {
            self.start_runs();
            self.aliases_changed.notify();
        }
    }

    /// Persists the changes. Continues if the caller disconnects, because a failed write must be recorded.
    async fn flush(self: &Rc<Self>) -> Result<(), String> {
        let agent = Rc::clone(self);
        let writing = async move { agent.write().await };
        let written = curia_runtime::spawn_local(writing).detach().await;
        written.unwrap_or_else(|| Err("the agent is stopping".to_owned()))
    }

    async fn write(&self) -> Result<(), String> {
        let Ok(_permit) = self.writing.acquire_permit(1).await else {
            return Err("the agent is stopping".to_owned());
        };
        // An earlier flush may have included these changes.
        let files = self.with_local(|local| local.take_dirty(now_ms(), unix_ms()));
        if files.is_empty() {
            return Ok(());
        }
        let places: Vec<_> = files.iter().map(|file| file.place.clone()).collect();
        let data = self.data.clone();
        match self.files.run(move || disk::write(&data, files)).await {
            Ok(failed) => {
                self.with_local(|local| local.not_written(failed.places));
                failed.why.map_or(Ok(()), Err)
            }
            Err(error) => {
                self.with_local(|local| local.not_written(places));
                Err(error.to_string())
            }
        }
    }

    /// Waits until a service has another hash than `hash`, at most so long.
    async fn hash_differs(&self, id: &str, hash: &str, wait_ms: u32) {
        let differs = async {
            loop {
                let ask = AgentRequest::Service {
                    id: id.to_owned(),
                    hash: String::new(),
                    wait_ms: 0,
                };
                match self.answer(ask) {
                    AgentReply::Document { hash: now, .. } if now == hash => {
                        self.waiters_of(id).next().await;
                    }
                    _ => return,
                }
            }
        };
        timer::timeout(Duration::from_millis(wait_ms.into()), differs).await;
    }

    fn waiters_of(&self, service_id: &str) -> Rc<Notifier> {
        let mut waiters = self.service_waiters.borrow_mut();
        Rc::clone(waiters.entry(service_id.to_owned()).or_default())
    }

    /// Expires TTL checks.
    async fn expire(self: Rc<Self>) {
        loop {
            let next_ms = self.local.borrow().next_deadline_ms();
            let notified = self.timers.notified();
            match next_ms {
                None => notified.await,
                Some(next_ms) => {
                    let left = Duration::from_millis(next_ms.saturating_sub(now_ms()));
                    timer::timeout(left, notified).await;
                }
            }
            let expired = self.with_local(|local| local.expire(now_ms()));
            if expired.is_empty() {
                continue;
            }
            self.after_change();
            self.status_files.notify();
        }
    }

    /// Deregisters services that have been critical for too long.
    async fn reap(self: Rc<Self>) {
        loop {
            sleep(REAP_INTERVAL).await;
            let overdue = self.local.borrow().overdue(now_ms());
            for check in overdue {
                log::warn!(target: "agent", "{}", check_log::deregistration(&check));
                let id = check.definition.service_id;
                let reply = self.serve(AgentRequest::DeregisterService { id }).await;
                if let AgentReply::NotKept(why) = reply {
                    log::error!(target: "agent", "cannot write a registration: {why}");
                }
            }
        }
    }

    /// Persists statuses in the background, and retries failed writes.
    async fn write_statuses(self: Rc<Self>) {
        loop {
            self.status_files.notified().await;
            sleep(STATUS_WRITE_INTERVAL).await;
            if let Err(why) = self.flush().await {
                log::error!(target: "agent", "cannot write a registration: {why}");
                sleep(REAP_INTERVAL).await;
                self.status_files.notify();
            }
        }
    }

    /// Starts a task for each check that runs and has none.
    fn start_runs(self: &Rc<Self>) {
        // A task begins inside `spawn`, and may record a result there. So nothing may be borrowed meanwhile.
        for (id, generation) in self.take_new_runs() {
            pacing::spawn(Work::Check, Rc::clone(self).run(id, generation));
        }
    }

    /// The id and generation of each check that needs a task. From now on, they count as running.
    fn take_new_runs(&self) -> Vec<(String, u64)> {
        let local = self.local.borrow();
        let mut running = self.running.borrow_mut();
        running.retain(|id, generation| {
            local
                .checks()
                .get(id)
                .is_some_and(|check| check.generation == *generation)
        });
        let mut new = Vec::new();
        for (id, check) in local.checks() {
            let runs = check.definition.interval_ns > 0;
            if runs && !running.contains_key(id) {
                running.insert(id.clone(), check.generation);
                new.push((id.clone(), check.generation));
            }
        }
        new
    }

    /// Runs a check for as long as it is registered as it is.
    async fn run(self: Rc<Self>, id: String, generation: u64) {
        let current = || {
            let found = self.local.borrow().checks().get(&id).cloned();
            found.filter(|check| check.generation == generation)
        };
        let Some(interval_ns) = current().map(|check| check.definition.interval_ns) else {
            return;
        };
        let mut runs = 0;
        loop {
            // The first result comes soon; then the checks are spread over their intervals.
            let pause_ns = match runs {
                0 => random_below(interval_ns.min(FIRST_RUN_WITHIN_NS)),
                1 => random_below(interval_ns),
                _ => interval_ns,
            };
            sleep(to_nearest_slot(boottime_ns(), pause_ns)).await;
            runs += 1;
            let permit = self.runs.take().await;
            // After the waits, so that a deregistered check does not run once more.
            let Some(check) = current() else { return };
            let (status, output) = self.run_once(&check).await;
            drop(permit);
            self.record_results(|local| local.observe(now_ms(), &id, generation, status, output));
        }
    }

    async fn run_once(&self, check: &Check) -> CheckResult {
        let definition = &check.definition;
        let timeout = check_runner::timeout(definition.timeout_ns);
        let bytes_max = self.local.borrow().output_bytes_max(definition);
        let scripts = self.local.borrow().outputs().scripts;
        match &definition.kind {
            CheckKind::Http(http) => {
                check_runner::http(&self.reach, http, bytes_max, timeout).await
            }
            CheckKind::Tcp(tcp) => check_runner::tcp(&self.reach, tcp, timeout).await,
            CheckKind::Grpc(grpc) => grpc_check::run(&self.reach, grpc, timeout).await,
            CheckKind::Udp { address } => udp_check::run(&self.reach, address, timeout).await,
            CheckKind::H2Ping(ping) => h2ping_check::run(&self.reach, ping, timeout).await,
            CheckKind::Script { args } => match script_refusal(scripts, check.origin) {
                Some(why) => (Status::Critical, why.to_owned()),
                None => script_check::run(args, bytes_max, definition.timeout_ns).await,
            },
            _ => unreachable!("other checks have no interval"),
        }
    }
}

/// The time from `now_ns` to the [`RUN_SLOT`] that is nearest to the end of a pause.
fn to_nearest_slot(now_ns: u64, pause_ns: u64) -> Duration {
    let latest_ns = now_ns + pause_ns + RUN_SLOT.as_nanos() as u64 / 2;
    Duration::from_nanos(timer::aligned_ns(latest_ns, RUN_SLOT).saturating_sub(now_ns))
}

pub(crate) fn random_below(bound: u64) -> u64 {
    random_u64() % bound.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_that_end_around_one_slot_begin_together_an_interval_later() {
        const MS: u64 = 1_000_000;
        let slot_ns = timer::aligned_ns(boottime_ns() + 3_600_000 * MS, RUN_SLOT);
        let next_ns = |now_ns| now_ns + to_nearest_slot(now_ns, 1000 * MS).as_nanos() as u64;
        for ended_ns in [slot_ns - 50 * MS, slot_ns, slot_ns + 49 * MS] {
            assert_eq!(next_ns(ended_ns), slot_ns + 1000 * MS);
        }
        assert_eq!(next_ns(slot_ns + 50 * MS), slot_ns + 1100 * MS);
        assert_eq!(to_nearest_slot(slot_ns + MS, 0), Duration::ZERO);
    }
}
