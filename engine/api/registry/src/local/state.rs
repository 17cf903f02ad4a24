//! The agent's registrations and the operations that change them.
//!
//! One structure holds all registrations and has one method per request. A change is recorded twice: as dirty
//! until its file is written ([`Local::take_dirty`]), and in a version that advances whenever the catalog may
//! need an update ([`Local::version`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use curia_collections::Collect;
use curia_config::options::OutputOptions;
use curia_definitions::registration::Thresholds;
use curia_syntax::go_compat::quote;

use super::{
    AgentError, CHECK_OUTPUT_BYTES, CHECKS_MAX, CheckDefinition, CheckKind, SERVICES_MAX,
    ServiceDefinition, Status,
    files::{Item, Place},
    limits::FOUND_BYTES_MAX,
    status::{Standing, trimmed},
    timers::Timers,
};

/// Id of the check that stands for maintenance of the node.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// What the ids of checks that stand for maintenance of a service begin with.
pub const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

/// Id of the check that fails while the machine lacks the advertised address.
const NODE_ADDRESS: &str = "_node_address";

const NODE_REASON: &str = "Maintenance mode is enabled for this node, but no reason was provided. This is a default message.";
const SERVICE_REASON: &str = "Maintenance mode is enabled for this service, but no reason was provided. This is a default message.";

/// The source of a registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// A client. Kept in the data directory.
    #[default]
    Client,
    /// The configuration files, which say so again at each start.
    Configuration,
    /// The agent itself, which syncs it with its own token. It ends with the process.
    Agent,
}

/// A registered service. Its definition's checks are registered beside it.
#[derive(Clone, Debug, PartialEq)]
pub struct Service {
    /// As registered, without checks.
    pub definition: ServiceDefinition,
    /// By whom.
    pub origin: Origin,
}

/// How far a check's first output has come since the check was last defined. That output does not wait for
/// `check_update_interval`: a check starts as critical, so nothing else would publish why it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FirstOutput {
    Awaited,
    Unsynced,
    Synced,
}

/// A registered check.
#[derive(Clone, Debug, PartialEq)]
pub struct Check {
    /// As registered.
    pub definition: CheckDefinition,
    /// By whom.
    pub origin: Origin,
    /// How it is doing.
    pub status: Status,
    /// What was last said of that.
    pub output: String,
    /// Name of its service; empty for a check of the node.
    pub service_name: String,
    /// Tags of its service.
    pub service_tags: Vec<String>,
    /// Changes whenever it is to be run otherwise than before: results of older runs do not count.
    pub generation: u64,
    /// Since when it is critical.
    pub critical_since_ms: Option<u64>,
    /// Since when only its output differs from what the catalog may have; `None` if the output must not wait.
    pub output_changed_ms: Option<u64>,
    first_output: FirstOutput,
    pub(super) standing: Standing,
    /// A TTL check turns critical at this time.
    pub(super) deadline_ms: Option<u64>,
}

/// All that is registered with this agent.
#[derive(Debug, Default)]
pub struct Local {
    pub(super) node: String,
    pub(super) services: BTreeMap<String, Service>,
    pub(super) checks: BTreeMap<String, Check>,
    /// The ids of the checks, by the id of their service.
    check_ids: BTreeMap<String, BTreeSet<String>>,
    /// The ids of the alias checks.
    alias_ids: BTreeSet<String>,
    pub(super) timers: Timers,
    pub(super) dirty: BTreeSet<Place>,
    pub(super) version: u64,
    /// The registrations that may need a sync.
    unsynced: BTreeSet<Item>,
    /// See [`Local::take_status_changes`].
    status_changes: BTreeSet<String>,
    /// See [`Local::take_changed_services`].
    changed_services: BTreeSet<String>,
    /// See [`Local::keep_orphans`].
    pub(super) orphans_stay: bool,
    outputs: OutputOptions,
    generations: u64,
}

type Done = Result<(), AgentError>;

impl Local {
    /// Nothing registered yet, on the node with this name.
    pub fn new(node: &str) -> Self {
        Self {
            node: node.to_owned(),
            ..Self::default()
        }
    }

    /// Name of the node.
    pub fn node(&self) -> &str {
        &self.node
    }

    /// What becomes of the outputs of checks.
    pub fn outputs(&self) -> OutputOptions {
        self.outputs
    }

    /// Changes that for outputs from now on.
    pub fn set_outputs(&mut self, outputs: OutputOptions) {
        self.outputs = outputs;
    }

    /// What is kept of a check's output, bytes; of an HTTP check's, of the body alone.
    pub fn output_bytes_max(&self, check: &CheckDefinition) -> usize {
        let own = check.output_bytes_max;
        match self.outputs.bytes_max {
            None => own,
            // It asks for nothing of its own.
            Some(most) if own == CHECK_OUTPUT_BYTES => most,
            Some(most) => own.min(most),
        }
    }

    /// Services by id.
    pub fn services(&self) -> &BTreeMap<String, Service> {
        &self.services
    }

    /// Checks by id.
    pub fn checks(&self) -> &BTreeMap<String, Check> {
        &self.checks
    }

    /// Grows with each check that is to be run otherwise than before.
    pub fn generations(&self) -> u64 {
        self.generations
    }

    /// What has changed since this was last asked, as far as the catalog goes.
    pub fn take_unsynced(&mut self) -> BTreeSet<Item> {
        std::mem::take(&mut self.unsynced)
    }

    /// Whether something has changed since then.
    pub fn is_unsynced(&self, item: &Item) -> bool {
        self.unsynced.contains(item)
    }

    /// Records that the sync of these items has failed.
    pub fn not_synced(&mut self, items: BTreeSet<Item>) {
        self.unsynced.extend(items);
    }

    /// Grows with each change that the catalog should learn at once.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Registers a service with its checks, in place of one with its id. With `replace`, checks of
    /// that one which are not named again go.
    ///
    /// # Errors
    /// `Full`; then nothing has changed.
    pub fn register_service(
        &mut self,
        now_ms: u64,
        mut service: ServiceDefinition,
        origin: Origin,
        replace: bool,
    ) -> Done {
        let checks = std::mem::take(&mut service.checks);
        self.room_for(&service.id, checks.iter().map(|check| &*check.id))?;
        let id = service.id.clone();
        if replace {
            let named = checks.iter().map(|check| &*check.id).collect_set();
            let gone: Vec<String> = self
                .checks_of(&id)
                .filter(|check| !named.contains(&*check.definition.id))
                .filter(|check| check.definition.kind != CheckKind::Maintenance)
                .map(|check| check.definition.id.clone())
                .collect();
            gone.iter().for_each(|check| self.drop_check(check));
        }
        let service = Service {
            definition: service,
            origin,
        };
        if self.services.get(&id) != Some(&service) {
            // The catalog shows name and tags with each of them.
            for check_id in self.check_ids.get(&id).into_iter().flatten() {
                if let Some(check) = self.checks.get_mut(check_id) {
                    check.service_name.clone_from(&service.definition.name);
                    check.service_tags.clone_from(&service.definition.tags);
                    self.unsynced.insert(Item::Check(check_id.clone()));
                }
            }
            self.services.insert(id.clone(), service);
            self.touch(Place::Service(id));
        }
        for check in checks {
            self.put_check(now_ms, check, origin);
        }
        self.refresh_aliases();
        Ok(())
    }

    fn room_for<'a>(&self, id: &str, checks: impl Iterator<Item = &'a str>) -> Done {
        if !self.services.contains_key(id) && self.services.len() >= SERVICES_MAX {
            return Err(AgentError::Full(format!("{SERVICES_MAX} services")));
        }
        self.room_for_checks(checks)
    }

    fn room_for_checks<'a>(&self, checks: impl Iterator<Item = &'a str>) -> Done {
        let new = checks
            .filter(|id| !self.checks.contains_key(*id))
            .collect_set();
        if !new.is_empty() && self.checks.len() + new.len() > CHECKS_MAX {
            return Err(AgentError::Full(format!("{CHECKS_MAX} checks")));
        }
        Ok(())
    }

    /// Deregisters a service and its checks.
    ///
    /// # Errors
    /// `UnknownService`.
    pub fn deregister_service(&mut self, id: &str) -> Done {
        if self.services.remove(id).is_none() {
            return Err(AgentError::UnknownService(id.to_owned()));
        }
        self.touch(Place::Service(id.to_owned()));
        let checks: Vec<String> = self
            .checks_of(id)
            .map(|check| check.definition.id.clone())
            .collect();
        checks.iter().for_each(|check| self.drop_check(check));
        self.refresh_aliases();
        Ok(())
    }

    /// Registers a check, in place of one with its id.
    ///
    /// # Errors
    /// `NoSuchService`, `Full`.
    pub fn register_check(&mut self, now_ms: u64, check: CheckDefinition, origin: Origin) -> Done {
        if !check.service_id.is_empty() && !self.services.contains_key(&check.service_id) {
            return Err(AgentError::NoSuchService(check.service_id));
        }
        self.room_for_checks([&*check.id].into_iter())?;
        self.put_check(now_ms, check, origin);
        self.refresh_aliases();
        Ok(())
    }

    /// Deregisters a check.
    ///
    /// # Errors
    /// `UnknownCheck`.
    pub fn deregister_check(&mut self, id: &str) -> Done {
        if !self.checks.contains_key(id) {
            return Err(AgentError::UnknownCheck(id.to_owned()));
        }
        self.drop_check(id);
        self.refresh_aliases();
        Ok(())
    }

    /// An existing check keeps its status, so that registering it again does not make it flap.
    pub(super) fn put_check(&mut self, now_ms: u64, definition: CheckDefinition, origin: Origin) {
        let id = definition.id.clone();
        let (service_name, service_tags) = match self.services.get(&definition.service_id) {
            Some(service) => (
                service.definition.name.clone(),
                service.definition.tags.clone(),
            ),
            None => Default::default(),
        };
        let before = self.remove_check(&id);
        let same = before
            .as_ref()
            .is_some_and(|before| before.definition == definition && before.origin == origin);
        let (status, output, standing) = match &before {
            Some(before) => (before.status, before.output.clone(), before.standing),
            None => (definition.status, String::new(), Standing::default()),
        };
        let (generation, first_output) = match &before {
            Some(before) if same => (before.generation, before.first_output),
            _ => {
                self.generations += 1;
                (self.generations, FirstOutput::Awaited)
            }
        };
        let critical_since_ms = before.as_ref().and_then(|before| before.critical_since_ms);
        let check = Check {
            origin,
            status,
            output,
            service_name,
            service_tags,
            generation,
            critical_since_ms: (status == Status::Critical)
                .then_some(critical_since_ms.unwrap_or(now_ms)),
            output_changed_ms: before.as_ref().and_then(|before| before.output_changed_ms),
            first_output,
            standing,
            deadline_ms: None,
            definition,
        };
        let deadline_ms = check.expiry_ms(now_ms);
        let former_deadline_ms = before.and_then(|before| before.deadline_ms);
        self.timers.set(&id, former_deadline_ms, deadline_ms);
        // A reload restarts the TTL, but is no sign of life: as in Consul, the file keeps the expiry of the last one.
        let is_reloaded = same && origin == Origin::Configuration;
        if deadline_ms.is_some() && !is_reloaded {
            self.dirty.insert(Place::Status(id.clone()));
        }
        self.insert_check(Check {
            deadline_ms,
            ..check
        });
        if !same {
            self.touch(Place::Check(id));
        }
    }

    fn insert_check(&mut self, check: Check) {
        let CheckDefinition { id, service_id, .. } = &check.definition;
        let siblings = self.check_ids.entry(service_id.clone()).or_default();
        siblings.insert(id.clone());
        if matches!(check.definition.kind, CheckKind::Alias { .. }) {
            self.alias_ids.insert(id.clone());
        }
        self.checks.insert(id.clone(), check);
    }

    fn remove_check(&mut self, id: &str) -> Option<Check> {
        let check = self.checks.remove(id)?;
        let service_id = &check.definition.service_id;
        let siblings = self.check_ids.get_mut(service_id).expect("it is indexed");
        siblings.remove(id);
        if siblings.is_empty() {
            self.check_ids.remove(service_id);
        }
        self.alias_ids.remove(id);
        Some(check)
    }

    pub(super) fn drop_check(&mut self, id: &str) {
        if let Some(check) = self.remove_check(id) {
            if matches!(check.definition.kind, CheckKind::RemoteAlias(_)) {
                // So that the agent ends its blocking query.
                self.generations += 1;
            }
            self.timers.set(id, check.deadline_ms, None);
            self.touch(Place::Check(id.to_owned()));
            self.dirty.insert(Place::Status(id.to_owned()));
        }
    }

    /// Updates the status of a TTL check.
    ///
    /// # Errors
    /// `UnknownCheck`, `NoTtl`.
    pub fn update_ttl(&mut self, now_ms: u64, id: &str, status: Status, output: &str) -> Done {
        let Some(check) = self.checks.get_mut(id) else {
            return Err(AgentError::UnknownCheck(id.to_owned()));
        };
        if !matches!(check.definition.kind, CheckKind::Ttl { .. }) {
            return Err(AgentError::NoTtl(id.to_owned()));
        }
        let deadline_ms = check.expiry_ms(now_ms);
        let before = std::mem::replace(&mut check.deadline_ms, deadline_ms);
        self.timers.set(id, before, deadline_ms);
        self.dirty.insert(Place::Status(id.to_owned()));
        let bytes_max = self.output_bytes_max(&self.checks[id].definition);
        let output = trimmed(output.to_owned(), bytes_max);
        self.set_status(now_ms, id, status, output);
        Ok(())
    }

    /// A run of a check ended. One of an older generation does not count. Whoever ran it has kept of the
    /// output what [`Local::output_bytes_max`] says.
    pub fn observe(
        &mut self,
        now_ms: u64,
        id: &str,
        generation: u64,
        result: Status,
        output: String,
    ) {
        let Some(check) = self.checks.get_mut(id) else {
            return;
        };
        if check.generation != generation {
            return;
        }
        let thresholds = check.definition.thresholds;
        if let Some(status) = check.standing.count(thresholds, result) {
            let output = trimmed(output, FOUND_BYTES_MAX);
            self.set_status(now_ms, id, status, output);
        }
    }

    /// Takes the output as it is, if outputs are kept.
    pub(super) fn set_status(&mut self, now_ms: u64, id: &str, status: Status, output: String) {
        let Some(check) = self.checks.get_mut(id) else {
            return;
        };
        let output = match self.outputs.discard {
            true => String::new(),
            false => output,
        };
        if check.status == status && check.output == output {
            return;
        }
        self.dirty.insert(Place::Status(id.to_owned()));
        // A check starts as critical, so its first failure changes only its output.
        if check.status != status || (status == Status::Critical && check.output.is_empty()) {
            self.status_changes.insert(id.to_owned());
        }
        let is_first_output = check.first_output == FirstOutput::Awaited && !output.is_empty();
        if is_first_output {
            check.first_output = FirstOutput::Unsynced;
            check.output_changed_ms = None;
        }
        if check.status == status {
            check.output = output;
            // A further run before the sync must not delay it.
            if check.first_output != FirstOutput::Unsynced {
                check.output_changed_ms.get_or_insert(now_ms);
            }
            if is_first_output || self.outputs.update_interval.is_zero() {
                self.moved(Item::Check(id.to_owned()));
            }
            return;
        }
        check.status = status;
        check.output = output;
        check.critical_since_ms = (status == Status::Critical).then_some(now_ms);
        self.moved(Item::Check(id.to_owned()));
        self.refresh_aliases();
    }

    /// The checks that have changed their status, or failed for the first time, since the last call.
    pub fn take_status_changes(&mut self) -> impl Iterator<Item = &Check> {
        let ids = std::mem::take(&mut self.status_changes);
        ids.into_iter().filter_map(|id| self.checks.get(&id))
    }

    /// The ids of the services that were registered, changed or deregistered since the last call.
    pub fn take_changed_services(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.changed_services)
    }

    /// The catalog has this check's output now.
    pub fn output_synced(&mut self, id: &str, output: &str) {
        if let Some(check) = self.checks.get_mut(id)
            && check.output == output
        {
            check.output_changed_ms = None;
            if check.first_output == FirstOutput::Unsynced {
                check.first_output = FirstOutput::Synced;
            }
        }
    }

    /// Tags that were changed in the catalog, for a service that allows it.
    pub fn override_tags(&mut self, id: &str, tags: &[String]) {
        if let Some(service) = self.services.get_mut(id)
            && service.definition.enable_tag_override
            && service.definition.tags != tags
        {
            service.definition.tags = tags.to_vec();
            for (check_id, check) in &mut self.checks {
                if check.definition.service_id == id {
                    check.service_tags = tags.to_vec();
                    self.unsynced.insert(Item::Check(check_id.clone()));
                }
            }
            self.changed_services.insert(id.to_owned());
            self.dirty.insert(Place::Service(id.to_owned()));
        }
    }

    /// Turns maintenance of a service on, with a reason or a default one, or off. The catalog is told with
    /// `token`: that of the request, as in Consul, for the service's own may be gone.
    ///
    /// # Errors
    /// `UnknownService`, `Full`.
    pub fn maintain_service(
        &mut self,
        now_ms: u64,
        id: &str,
        on: bool,
        reason: &str,
        token: &str,
    ) -> Done {
        if !self.services.contains_key(id) {
            return Err(AgentError::UnknownService(id.to_owned()));
        }
        let check = CheckDefinition {
            name: "Service Maintenance Mode".into(),
            service_id: id.to_owned(),
            token: token.to_owned(),
            ..maintenance(format!("{SERVICE_MAINTENANCE}{id}"), reason, SERVICE_REASON)
        };
        self.maintain(now_ms, check, on)
    }

    /// The same of the node.
    ///
    /// # Errors
    /// `Full`.
    pub fn maintain_node(&mut self, now_ms: u64, on: bool, reason: &str, token: &str) -> Done {
        let check = CheckDefinition {
            name: "Node Maintenance Mode".into(),
            token: token.to_owned(),
            ..maintenance(NODE_MAINTENANCE.into(), reason, NODE_REASON)
        };
        self.maintain(now_ms, check, on)
    }

    /// Adds a critical check of the node for an advertised `address` that its machine has lost; `None` removes it.
    /// [`CHECKS_MAX`] does not keep it out.
    pub fn set_lost_address(&mut self, now_ms: u64, address: Option<IpAddr>) {
        match address {
            Some(_) if self.checks.contains_key(NODE_ADDRESS) => return,
            Some(address) => {
                let cause = format!(
                    "This machine no longer has the advertised address {address}. Give it that address again, or \
                     restart the agent with the new one."
                );
                let check = CheckDefinition {
                    name: "Advertised Address".into(),
                    ..maintenance(NODE_ADDRESS.into(), &cause, "")
                };
                self.put_check(now_ms, check, Origin::Agent);
                self.set_status(now_ms, NODE_ADDRESS, Status::Critical, cause);
                self.status_changes.insert(NODE_ADDRESS.into());
            }
            None => self.drop_check(NODE_ADDRESS),
        }
        self.refresh_aliases();
    }

    fn maintain(&mut self, now_ms: u64, check: CheckDefinition, on: bool) -> Done {
        match (on, self.checks.contains_key(&check.id)) {
            (true, false) => {
                self.status_changes.insert(check.id.clone());
                self.register_check(now_ms, check, Origin::Client)
            }
            (false, true) => self.deregister_check(&check.id),
            _ => Ok(()),
        }
    }

    /// Makes what the configuration files say all that is registered by them.
    ///
    /// # Errors
    /// One for each definition that could not be registered; the others are.
    pub fn configure(
        &mut self,
        now_ms: u64,
        services: Vec<ServiceDefinition>,
        checks: Vec<CheckDefinition>,
    ) -> Vec<AgentError> {
        let named = services.iter().map(|service| &*service.id).collect_set();
        let of_files = |origin: Origin| origin == Origin::Configuration;
        let gone: Vec<String> = self
            .services
            .iter()
            .filter(|(id, service)| of_files(service.origin) && !named.contains(&***id))
            .map(|(id, _)| id.clone())
            .collect();
        for id in gone {
            self.deregister_service(&id).expect("it was just listed");
        }
        let named = services
            .iter()
            .flat_map(|service| &service.checks)
            .chain(&checks)
            .map(|check| &*check.id)
            .collect_set();
        let gone: Vec<String> = self
            .checks
            .iter()
            .filter(|(id, check)| of_files(check.origin) && !named.contains(&***id))
            .map(|(id, _)| id.clone())
            .collect();
        gone.iter().for_each(|id| self.drop_check(id));
        let mut errors = Vec::new();
        for service in services {
            // Checks that the files no longer name are gone already; others are of clients.
            let done = self.register_service(now_ms, service, Origin::Configuration, false);
            errors.extend(done.err());
        }
        for check in checks {
            let done = self.register_check(now_ms, check, Origin::Configuration);
            errors.extend(done.err());
        }
        errors
    }

    /// Checks of a service; with an empty id, those of the node.
    pub fn checks_of<'a>(&'a self, service_id: &'a str) -> impl Iterator<Item = &'a Check> {
        let ids = self.check_ids.get(service_id).into_iter().flatten();
        ids.map(|id| &self.checks[id])
    }

    /// The checks of a service and those of the node, in the order of their ids.
    pub(super) fn checks_with_those_of_node<'a>(&'a self, service_id: &'a str) -> Vec<&'a Check> {
        let mut checks = Vec::from_iter(self.checks_of(""));
        if !service_id.is_empty() {
            checks.extend(self.checks_of(service_id));
            checks.sort_by_key(|check| &check.definition.id);
        }
        checks
    }

    pub(super) fn touch(&mut self, place: Place) {
        match &place {
            Place::Service(id) => {
                self.changed_services.insert(id.clone());
                self.moved(Item::Service(id.clone()));
            }
            Place::Check(id) => self.moved(Item::Check(id.clone())),
            Place::Status(_) => {}
        }
        self.dirty.insert(place);
    }

    /// The catalog should learn of this at once.
    fn moved(&mut self, item: Item) {
        self.unsynced.insert(item);
        self.version += 1;
    }

    /// Aliases follow what they stand for. An alias of an alias follows at the next change: each is
    /// looked at once, so that two of each other end.
    fn refresh_aliases(&mut self) {
        let news: Vec<_> = self
            .alias_ids
            .iter()
            .map(|id| (id, &self.checks[id]))
            .filter_map(|(id, check)| match &check.definition.kind {
                CheckKind::Alias { service_id } => {
                    let (status, mut output) = self.aliased(service_id);
                    if self.outputs.discard {
                        output.clear();
                    }
                    let moved = check.status != status || check.output != output;
                    moved.then(|| (id.clone(), status, output))
                }
                _ => None,
            })
            .collect();
        for (id, status, output) in news {
            if let Some(check) = self.checks.get_mut(&id) {
                if check.status != status {
                    self.status_changes.insert(id.clone());
                }
                check.status = status;
                check.output = output;
                self.moved(Item::Check(id));
            }
        }
    }

    /// Consul's `CheckAlias`: the worst of the node's checks and the service's own.
    fn aliased(&self, service_id: &str) -> (Status, String) {
        if !service_id.is_empty() && !self.services.contains_key(service_id) {
            let node = &self.node;
            let why = format!("Service {service_id} could not be found on node {node}");
            return (Status::Critical, why);
        }
        let checks = self.checks_with_those_of_node(service_id).into_iter();
        let relevant =
            checks.filter(|check| !matches!(check.definition.kind, CheckKind::Alias { .. }));
        let worst = relevant.max_by_key(|check| check.status);
        match worst {
            None => (Status::Passing, "No checks found.".into()),
            Some(check) if check.status == Status::Passing => {
                (Status::Passing, "All checks passing.".into())
            }
            Some(check) => {
                let (name, output) = (quote(&check.definition.name), &check.output);
                (
                    check.status,
                    format!("Aliased check {name} failing: {output}"),
                )
            }
        }
    }
}

impl Check {
    /// When the check turns critical without a further update.
    pub(super) fn expiry_ms(&self, now_ms: u64) -> Option<u64> {
        match self.definition.kind {
            CheckKind::Ttl { ttl_ns } => Some(now_ms + ttl_ns.div_ceil(1_000_000)),
            _ => None,
        }
    }
}

pub(super) fn maintenance(id: String, reason: &str, default: &str) -> CheckDefinition {
    CheckDefinition {
        id,
        name: String::new(),
        notes: if reason.is_empty() { default } else { reason }.to_owned(),
        service_id: String::new(),
        status: Status::Critical,
        kind: CheckKind::Maintenance,
        interval_ns: 0,
        timeout_ns: 0,
        thresholds: Thresholds::default(),
        deregister_after_ns: 0,
        output_bytes_max: super::CHECK_OUTPUT_BYTES,
        token: String::new(),
    }
}
