//! `curia migrate check`: gathers every obstacle to a switch.

use std::time::Duration;

use curia_migration::{
    Phase, Report, bypass,
    command::{self, Clusters},
    inventory::{Inventory, Nodes},
    obstacles,
};

use super::{CheckFlags, clusters::Both, tokens, warn};

/// What a switch needs from its check.
pub(super) struct Ready {
    pub(super) standbys: Vec<Report>,
    pub(super) timeout: Duration,
    pub(super) servers: bypass::Servers,
}

pub(super) const ALREADY_SWITCHED: &str = "this cluster has already taken over from Consul";

/// The error names all obstacles.
pub(super) fn check(both: &mut Both, flags: &CheckFlags) -> Result<Ready, String> {
    if both.attempt()?.phase == Phase::Switched {
        return Err(ALREADY_SWITCHED.to_owned());
    }
    let mut found = Vec::new();
    match examine(both, flags, &mut found) {
        Ok(ready) if found.is_empty() => return Ok(ready),
        examined => found.extend(examined.err()),
    }
    Err(format!(
        "the fleet is not ready, and stays on Consul:\n{}",
        found.join("\n")
    ))
}

/// Adds obstacles to `found`. The error is one after which nothing more can be examined.
fn examine(both: &mut Both, flags: &CheckFlags, found: &mut Vec<String>) -> Result<Ready, String> {
    let has_fence = flags.fence.is_some();
    let (theirs, ours) = (both.consul.settings()?, both.status()?.settings);
    found.extend(obstacles::of_settings(&theirs, &ours));
    if theirs.default_policy.is_some() && ours.default_policy.is_some() {
        found.extend(tokens::obstacle(both, &flags.drop_token)?);
        found.extend(tokens::dependents(&both.consul)?);
    }
    warn(both.consul.warnings(has_fence)?);

    both.show_progress("Asking the standbys");
    let listed_after = both.consul.log()?.commit_index;
    let rehearsal = command::rehearse(both).map_err(|why| why.to_string())?;
    let is_timed = rehearsal.obstacles.is_empty();
    found.extend(rehearsal.obstacles);
    let mut drops = std::mem::take(&mut both.warnings);
    drops.extend(both.consul.registrations_at_servers()?);
    match flags.allow_drops {
        true => warn(drops),
        false => found.extend(
            drops
                .iter()
                .map(|it| format!("{it}; to accept that, add -allow-drops")),
        ),
    }

    // A failed save is among the obstacles.
    let copy = match both.archive_index {
        Some(_) => both.copy()?,
        None => Inventory::default(),
    };
    found.extend(copy.mesh_obstacle());
    let lists = rehearsal.lists;
    found.extend(lists.compare(&rehearsal.standbys, &copy, listed_after));
    // A client without a standby has an obstacle of its own.
    let clients = both.clients()?.into_iter();
    let clients = Nodes::from_iter(clients.map(|it| it.node.to_lowercase()));
    let servers = both.consul.servers()?;
    let sessions = bypass::sessions(copy.sessions(), &clients);
    found.extend(bypass::obstacles(has_fence, &servers, &sessions));

    let (standbys, pause) = (rehearsal.standbys, rehearsal.pause);
    let timeout = obstacles::timeout(flags.timeout).map_err(|why| why.to_string())?;
    if is_timed && pause >= timeout {
        found.push(format!(
            "the rehearsal took {pause:.1?}, and the timeout is {timeout:?}; raise -timeout, or move by the manual \
             procedure"
        ));
    }
    if found.is_empty() {
        let count = standbys.len();
        both.show_progress(&format!(
            "Standbys: {count}. Expect a pause of about {pause:.1?}; the timeout is {timeout:?}"
        ));
    }
    Ok(Ready {
        standbys,
        timeout,
        servers,
    })
}
