//! Requests to the agent, and its replies.
//!
//! An HTTP handler on any executor sends a parsed request and receives the reply as JSON. [`answer`] decides
//! the effect of a request from the registrations and the time alone.

use bytes::Bytes;
use curia_config::acl::Secret;
use curia_syntax::filter::{Filter, Selectable, Shape, shapes};
use serde::{Serialize, Serializer};

use crate::{
    events::{Events, UserEvent},
    local::{
        AgentError, CheckDefinition, CheckRow, Local, Origin, ServiceDefinition, ServiceHealth,
        ServiceRow, Status, worst,
    },
    tokens::TokenKind,
};

/// One request.
#[derive(Clone, Debug)]
pub enum AgentRequest {
    /// The services, by id.
    Services {
        /// `?filter=`; empty for all.
        filter: String,
    },
    /// One service. With a hash, its answer waits until it has another one, or so long.
    Service {
        /// Its id.
        id: String,
        /// `?hash=`; empty for none.
        hash: String,
        /// Longest wait, ms.
        wait_ms: u32,
    },
    /// The checks, by id.
    Checks {
        /// `?filter=`; empty for all.
        filter: String,
    },
    /// How a service is doing.
    HealthOf {
        /// Its id.
        id: String,
    },
    /// How all services of a name are doing.
    HealthNamed {
        /// The name.
        name: String,
    },
    /// Registers a service.
    RegisterService {
        /// What is registered.
        definition: Box<ServiceDefinition>,
        /// Whether its checks that are not named again go.
        replace: bool,
    },
    /// Deregisters a service.
    DeregisterService {
        /// Its id.
        id: String,
    },
    /// Turns maintenance of a service on or off.
    MaintainService {
        /// Its id.
        id: String,
        /// On or off.
        on: bool,
        /// Why; empty for a default text.
        reason: String,
        /// The token for the catalog sync; empty for the agent's.
        token: String,
    },
    /// Turns maintenance of the node on or off.
    MaintainNode {
        /// On or off.
        on: bool,
        /// Why; empty for a default text.
        reason: String,
        /// The token for the catalog sync; empty for the agent's.
        token: String,
    },
    /// Registers a check.
    RegisterCheck {
        /// What is registered.
        definition: Box<CheckDefinition>,
    },
    /// Name of the service that a check is of.
    CheckOwner {
        /// Id of the check.
        id: String,
    },
    /// Deregisters a check.
    DeregisterCheck {
        /// Its id.
        id: String,
    },
    /// Tells a TTL check its status.
    UpdateCheck {
        /// Its id.
        id: String,
        /// How it is doing.
        status: Status,
        /// The check's output.
        output: String,
    },
    /// How much is registered.
    Counts,
    /// Has the server use another token itself.
    SetToken {
        /// What it is for.
        kind: TokenKind,
        /// Empty: none.
        secret: Secret,
    },
    /// Fires a user event, here and on the servers that can be reached.
    Fire {
        /// The event, without its time.
        event: Box<UserEvent>,
    },
    /// The last user events, once their index is another one than this, or so long after.
    Events {
        /// Of this name; empty for all.
        name: String,
        /// 0 for at once.
        index: u64,
        /// Longest wait, ms.
        wait_ms: u32,
    },
}

/// The answer to a request.
#[derive(Clone, Debug, PartialEq)]
pub enum AgentReply {
    /// It is done, and where it must be, on disk.
    Done,
    /// A document.
    Document {
        /// 200, or what a health endpoint says by its status.
        status: u16,
        /// Compact JSON.
        json: Bytes,
        /// A health endpoint's plain-text response.
        word: String,
        /// `X-Consul-ContentHash`; empty for none.
        hash: String,
    },
    /// The services or checks that pass the filter, as compact JSON.
    Listing(Bytes),
    /// The filter of a listing is invalid, for this cause.
    InvalidFilter(String),
    /// Name of a check's service, empty for a check of the node; `None` if there is no such check.
    Owner(Option<String>),
    /// User events.
    Events {
        /// `X-Consul-Index`: not a number that grows.
        index: u64,
        /// Compact JSON.
        json: Bytes,
    },
    /// The service of a reading request is not here.
    NoService(String),
    /// It was not done.
    Refused(AgentError),
    /// It was done, but would be forgotten by a restart.
    NotKept(String),
    /// A token could not be kept, and was not changed.
    TokenNotKept(String),
    /// The agent is not running.
    Gone,
}

impl AgentReply {
    fn document(status: u16, document: &impl Serialize, word: &str) -> Self {
        let json = serde_json::to_vec(document).expect("plain data into memory");
        Self::Document {
            status,
            json: json.into(),
            word: word.to_owned(),
            hash: String::new(),
        }
    }
}

/// Services and checks of an agent, for `/v1/agent/self`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Counts {
    services: usize,
    checks: usize,
    ttls: usize,
    monitors: usize,
}

/// Events of a name, and their index.
pub fn list_events(events: &Events, name: &str) -> AgentReply {
    AgentReply::Events {
        index: events.index(name),
        json: events.listing(name).into(),
    }
}

/// Carries out a request at `now_ms`.
pub fn answer(
    local: &mut Local,
    events: &mut Events,
    now_ms: u64,
    datacenter: &str,
    request: AgentRequest,
) -> AgentReply {
    use AgentRequest as Ask;
    let done = match request {
        Ask::Services { filter } => {
            let services = local.services().iter();
            let rows = services.map(|(id, service)| (id, ServiceRow::new(service, datacenter)));
            return listing(rows, &filter, &shapes::SERVICE);
        }
        Ask::Checks { filter } => {
            let checks = local.checks().iter();
            let rows = checks.map(|(id, check)| (id, CheckRow::new(check, local.node())));
            return listing(rows, &filter, &shapes::CHECK);
        }
        Ask::Counts => return counts(local),
        Ask::Service { id, .. } => {
            let Some(service) = local.services().get(&id) else {
                return AgentReply::NoService(id);
            };
            let (row, hash) = ServiceRow::new(service, datacenter).hashed();
            let json = serde_json::to_vec(&row).expect("plain data into memory");
            return AgentReply::Document {
                status: 200,
                json: json.into(),
                word: String::new(),
                hash,
            };
        }
        Ask::CheckOwner { id } => {
            let check = local.checks().get(&id);
            return AgentReply::Owner(check.map(|check| check.service_name.clone()));
        }
        Ask::Events { name, .. } => return list_events(events, &name),
        // Not of what is registered: the agent does it itself.
        Ask::SetToken { .. } => return AgentReply::Done,
        Ask::Fire { event } => {
            if event.concerns(local) {
                events.insert(*event);
            }
            return AgentReply::Done;
        }
        Ask::HealthOf { id } => return health_of(local, datacenter, &id),
        Ask::HealthNamed { name } => return health_named(local, datacenter, &name),
        Ask::RegisterService {
            definition,
            replace,
        } => local
            .admit_scripts(&definition.checks)
            .and_then(|()| local.register_service(now_ms, *definition, Origin::Client, replace)),
        Ask::DeregisterService { id } => local.deregister_service(&id),
        Ask::MaintainService {
            id,
            on,
            reason,
            token,
        } => local.maintain_service(now_ms, &id, on, &reason, &token),
        Ask::MaintainNode { on, reason, token } => local.maintain_node(now_ms, on, &reason, &token),
        Ask::RegisterCheck { definition } => local
            .admit_scripts(std::slice::from_ref(&*definition))
            .and_then(|()| local.register_check(now_ms, *definition, Origin::Client)),
        Ask::DeregisterCheck { id } => local.deregister_check(&id),
        Ask::UpdateCheck { id, status, output } => local.update_ttl(now_ms, &id, status, &output),
    };
    match done {
        Ok(()) => AgentReply::Done,
        Err(error) => AgentReply::Refused(error),
    }
}

/// The rows that pass a filter. Each comes with its id.
fn listing<'a>(
    rows: impl Iterator<Item = (&'a String, impl Selectable + Serialize)>,
    filter: &str,
    shape: &Shape,
) -> AgentReply {
    let filter = match Filter::parse(filter, shape) {
        Ok(filter) => filter,
        Err(error) => return AgentReply::InvalidFilter(error.to_string()),
    };
    let passing = rows.filter(|(_, row)| filter.selects(row));
    let mut json = Vec::new();
    (serde_json::Serializer::new(&mut json).collect_map(passing)).expect("plain data into memory");
    AgentReply::Listing(json.into())
}

fn counts(local: &Local) -> AgentReply {
    let checks = local.checks().values();
    let ttl = |kind: &str| kind == "ttl";
    let runs = |kind: &str| matches!(kind, "http" | "tcp");
    let kinds: Vec<&str> = checks.map(|check| check.definition.kind.name()).collect();
    let counts = Counts {
        services: local.services().len(),
        checks: kinds.len(),
        ttls: kinds.iter().filter(|kind| ttl(kind)).count(),
        monitors: kinds.iter().filter(|kind| runs(kind)).count(),
    };
    AgentReply::document(200, &counts, "")
}

fn health_of(local: &Local, datacenter: &str, id: &str) -> AgentReply {
    match local.services().get(id) {
        Some(service) => {
            let health = ServiceHealth::of(local, service, datacenter);
            AgentReply::document(health.code(), &health, health.aggregated_status)
        }
        None => {
            let word = format!("ServiceId {id} not found");
            AgentReply::document(404, &ServiceHealth::missing(), &word)
        }
    }
}

fn health_named(local: &Local, datacenter: &str, name: &str) -> AgentReply {
    let healths: Vec<ServiceHealth<'_>> = local
        .services()
        .values()
        .filter(|service| service.definition.name == name)
        .map(|service| ServiceHealth::of(local, service, datacenter))
        .collect();
    match worst(&healths) {
        Some((code, word)) => AgentReply::document(code, &healths, word),
        None => {
            let word = format!("ServiceName {name} Not Found");
            AgentReply::document(404, &healths, &word)
        }
    }
}
