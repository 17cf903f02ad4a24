//! Checks that the catalog converges to what the client agents have, and that they keep what they acknowledged.
//!
//! One worker for each client agent registers and deregisters services, and changes the status of their checks.
//! Once the faults have ended, every server's own copy must show each agent of its datacenter as alive, and each
//! client agent with exactly its services and checks.

use std::{collections::BTreeSet, time::Duration};

use curia_harness::{Agent, acl};
use serde_json::{Value, json};

use super::{fleet::Fleet, workers::Workers};
use crate::{
    Error, Result,
    verify::nemesis::{
        endpoints::{Endpoint, Endpoints},
        random::Dice,
        servers::Servers,
    },
};

/// The beginning of this checker's violations.
pub const VIOLATION: &str = "the catalog did not converge";
/// Longer than an agent's longest backoff, and shorter than the interval of its full syncs, which would hide a
/// forgotten change.
const CONVERGE_MAX: Duration = Duration::from_secs(40);
const PACE: Duration = Duration::from_millis(200);
/// Services that a worker keeps on its agent at most.
const SERVICES_MAX: usize = 4;
const ALIVE: &str = r#"check "serfHealth" "passing""#;

/// What an agent has acknowledged last about a service.
#[derive(Debug)]
pub struct Acknowledged {
    agent: String,
    service: String,
    is_registered: bool,
}

/// The workers.
pub struct Registrars(Workers<Acknowledged>);

impl Registrars {
    /// Starts them.
    pub fn start(endpoints: &Endpoints, seed: u64) -> Self {
        let clients = endpoints.get().into_iter().filter(|it| it.is_client);
        let registrars = clients.map(|client| {
            move |dice: &mut Dice, acknowledged: &mut Vec<Acknowledged>| {
                change(&client, dice, acknowledged);
            }
        });
        Self(Workers::start(seed ^ 4, PACE, registrars))
    }

    /// Stops them.
    pub fn finish(self) -> Vec<Acknowledged> {
        self.0.finish()
    }
}

/// An id is registered once, so that a request which arrives late cannot undo an acknowledged one.
fn change(client: &Endpoint, dice: &mut Dice, acknowledged: &mut Vec<Acknowledged>) -> Option<()> {
    let mut http = client.local();
    let services = http.document("GET", "/v1/agent/services", &Value::Null)?;
    let services = Vec::from_iter(services.as_object()?.keys().cloned());
    let mut put = |path: &str, body: &str| {
        (http
            .ask("PUT", &format!("/v1/agent/{path}"), body.as_bytes())?
            .status
            == 200)
            .then_some(())
    };
    let is_registered = dice.below(SERVICES_MAX) >= services.len();
    let service = match is_registered {
        true => format!("web-{:x}", dice.below(usize::MAX)),
        false => dice.one_of(&services).clone(),
    };
    if is_registered {
        let port = 1 + dice.below(60_000);
        let body = json!({"ID": service, "Name": "web", "Port": port, "Check": {"TTL": "1h"}});
        put("service/register", &body.to_string())?;
    } else if dice.once_in(2) {
        let status = dice.one_of(&["pass", "warn", "fail"]);
        return put(&format!("check/{status}/service:{service}"), "");
    } else {
        acknowledged.retain(|it| it.service != service);
        put(&format!("service/deregister/{service}"), "")?;
    }
    acknowledged.push(Acknowledged {
        agent: client.name.clone(),
        service,
        is_registered,
    });
    Some(())
}

/// Waits until the catalog matches the agents. Returns how many services and checks the client agents have.
pub fn wait_converged(
    servers: &mut Servers,
    fleet: &mut Fleet,
    acknowledged: &[Acknowledged],
) -> Result<u64> {
    let converged = servers.wait(VIOLATION, CONVERGE_MAX, |servers| {
        // The comparison takes many requests.
        std::thread::sleep(PACE);
        let members = |is_secondary, is_client| {
            let is_wanted =
                move |it: &Endpoint| (it.is_secondary, it.is_client) == (is_secondary, is_client);
            let members = fleet.members().iter().filter(move |(it, _)| is_wanted(it));
            Vec::from_iter(members.map(|(_, agent)| agent))
        };
        let primary = Vec::from_iter(servers.agents());
        Ok(compare(&primary, &members(false, true), acknowledged)?
            + compare(&members(true, false), &members(true, true), acknowledged)?)
    });
    fleet.check_alive()?;
    converged
}

/// Compares the copies of one datacenter's servers with its agents.
fn compare(servers: &[&Agent], clients: &[&Agent], acknowledged: &[Acknowledged]) -> Result<u64> {
    let get = |agent, path: &str| acl::as_root(agent, "GET", path, &Value::Null);
    let catalog = |server, node: &str| {
        let services = get(server, &format!("/v1/catalog/node/{node}?stale"))?;
        let checks = get(server, &format!("/v1/health/node/{node}?stale"))?;
        Ok::<_, Error>(rows(&services["Services"], &checks))
    };
    let mut compared = 0;
    for client in clients {
        let (name, services) = (&client.name, get(client, "/v1/agent/services")?);
        let is_lost = |it: &&Acknowledged| {
            it.agent == *name && services.get(&it.service).is_some() != it.is_registered
        };
        if let Some(lost) = acknowledged.iter().find(is_lost) {
            return Err(Error::Server(format!("an agent has lost {lost:?}")));
        }
        let mut own = rows(&services, &get(client, "/v1/agent/checks")?);
        compared += own.len() as u64;
        own.insert(ALIVE.into());
        for server in servers {
            let found = catalog(server, name)?;
            if found != own {
                let server = &server.name;
                return Err(Error::Server(format!(
                    "{name} has {own:?}, but {server} lists {found:?}"
                )));
            }
        }
    }
    for (server, other) in servers
        .iter()
        .flat_map(|it| servers.iter().map(move |other| (it, other)))
    {
        if !catalog(server, &other.name)?.contains(ALIVE) {
            return Err(Error::Server(format!(
                "{} does not list {} as alive",
                server.name, other.name
            )));
        }
    }
    Ok(compared)
}

/// One line for each service and check. An agent returns its checks as an object, and the catalog as an array.
fn rows(services: &Value, checks: &Value) -> BTreeSet<String> {
    fn items(all: &Value) -> impl Iterator<Item = &Value> {
        let values = all.as_object().into_iter().flat_map(|it| it.values());
        values.chain(all.as_array().into_iter().flatten())
    }
    let services = items(services).map(|it| format!("service {} {}", it["ID"], it["Port"]));
    let checks = items(checks).map(|it| format!("check {} {}", it["CheckID"], it["Status"]));
    services.chain(checks).collect()
}
