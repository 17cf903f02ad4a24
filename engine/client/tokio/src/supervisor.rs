//! Decides when an open connection is of no use.
//!
//! A blocking query is silent for a long time, and so is a server that is paused or cut off. A status query tells them
//! apart, and its answer names the leader. A server that does not answer it may only be slow, and leaving it makes the
//! outcome of all writes in flight unknown. So it is left early only if another server knows a new leader.

use std::{
    future::pending,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_client_core::clusters::Answer;
use curia_wire::{FailureKind, Hello};
use tokio::{select, task::JoinSet, time::sleep};

use crate::{
    Error,
    connection::{Connection, Settings, TICK_MAX},
    search::Found,
    socket::Socket,
};

/// Between two status queries on an unused connection to an agent, which closes idle ones after 5 minutes.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(60);
/// Silence is counted in this many sleeps, so that a pause of this process counts as one of them at most.
const SILENCE_STEPS: u32 = 4;
/// Most other servers that are asked for the leader while the connection's own is silent.
const SCOUTS_MAX: usize = 4;
/// Between two such questions to one server.
const SCOUT_PAUSE: Duration = Duration::from_millis(30);

/// The connection's server has been silent for too long.
pub(crate) struct Silence {
    /// The leader that another server has named; empty for none.
    pub(crate) new_leader: String,
}

/// Notes whether the server knows a leader, drains the connection when another leads, and returns when it is silent.
pub(crate) async fn supervise(connection: &Connection, found: &Found) -> Silence {
    let (health, mut probed) = (&connection.settings.health, found.opened);
    let is_suspended = || connection.reports && !health.is_connected();
    let mut is_due = is_suspended();
    loop {
        if is_due {
            probed = Instant::now();
            connection.state().is_used = false;
            let status = select! {
                biased;
                status = connection.probe() => status,
                silence = silent(connection, found) => return silence,
            };
            match status {
                Ok(status) => follow(connection, found, status.leader),
                // The agent's `http_config` hides the leader.
                Err(Error::Refused(it))
                    if it.kind == FailureKind::Forbidden && connection.reports =>
                {
                    health.connected();
                }
                Err(_) => {}
            }
        }
        let (period, receives) = (connection.period(), connection.state().receives);
        sleep(connection.tick()).await;
        let state = connection.state();
        let (is_used, is_heard) = (state.is_used, state.receives != receives);
        let is_wanted = is_used || !state.session.is_idle();
        drop(state);
        if is_wanted && !connection.reports {
            health.note_use();
        }
        is_due = is_used && !is_heard
            || !connection.has_leader()
            || is_suspended() && found.opened.elapsed() < period
            || probed.elapsed() >= period
                && (is_wanted || connection.reports && health.take_interest())
            || probed.elapsed() >= KEEP_ALIVE && found.target.is_agent();
    }
}

/// Takes the leader that the connection's server has named.
fn follow(connection: &Connection, found: &Found, leader: String) {
    let name = connection.state().server.name.clone();
    match leader.is_empty() {
        true => connection.note_failure(format!("{name} knows no leader")),
        false if connection.reports => connection.settings.health.connected(),
        false => {}
    }
    connection.set_has_leader(!leader.is_empty());
    let patience = connection.settings.options.request_timeout;
    let mut state = connection.state();
    let answer = Answer::of(&state.server, !leader.is_empty());
    state.route.choice().confirm(&answer);
    // An agent finds its server itself.
    if !found.target.is_agent()
        && is_to_leave(&state.server, &leader, found.opened.elapsed(), patience)
    {
        state.session.drain(leader);
        // The socket is polled in this task.
        state.driver.take().inspect(|driver| driver.wake_by_ref());
    }
}

/// A follower forwards requests, and was chosen because the leader in its Hello could not be reached. A server without a
/// leader is kept until the search has found a better one.
fn is_to_leave(server: &Hello, leader: &str, connected_for: Duration, patience: Duration) -> bool {
    let is_other = !leader.is_empty() && leader != server.address;
    is_other && (leader != server.leader || connected_for > patience)
}

/// Runs while a status query has no answer.
async fn silent(connection: &Connection, found: &Found) -> Silence {
    let period = connection.period();
    let mut silence_max = connection.state().silence_max;
    // A call needs the rest of its time to pass further agents that are silent or cut off.
    if connection.settings.targets.ranked().len() > 1 {
        silence_max = silence_max.min(connection.settings.options.request_timeout / 2);
    }
    let network = found.handshake.min(silence_max);
    let reported = async {
        quiet(connection, 2 * period + network).await;
        let name = connection.state().server.name.clone();
        connection.note_failure(format!("{name} does not answer"));
        pending().await
    };
    let replaced = async {
        quiet(connection, connection.tick() + network).await;
        new_leader(connection, found).await
    };
    let new_leader = select! {
        () = quiet(connection, silence_max + network) => String::new(),
        leader = replaced => leader,
        never = reported => never,
    };
    Silence { new_leader }
}

/// Resolves when nothing has been received for `duration`.
async fn quiet(connection: &Connection, duration: Duration) {
    let mut steps = 0;
    while steps < SILENCE_STEPS {
        let receives = connection.state().receives;
        sleep(duration / SILENCE_STEPS).await;
        let is_heard = connection.state().receives != receives;
        steps = if is_heard { 0 } else { steps + 1 };
    }
}

/// Resolves when another server names a leader that the connection's server has not been, or named.
async fn new_leader(connection: &Connection, found: &Found) -> String {
    let (mut scouts, silent) = (JoinSet::new(), connection.state().server.clone());
    for &address in found.others.iter().take(SCOUTS_MAX) {
        let (settings, silent) = (Arc::clone(&connection.settings), silent.clone());
        scouts.spawn(async move {
            loop {
                match scout(&settings, address, &silent).await {
                    Some(leader) => return leader,
                    None => sleep(TICK_MAX).await,
                }
            }
        });
    }
    match scouts.join_next().await {
        Some(Ok(leader)) => leader,
        _ => pending().await,
    }
}

/// Asks the server at `address` until it names a new leader; `None` if the connection to it fails.
async fn scout(settings: &Arc<Settings>, address: SocketAddr, silent: &Hello) -> Option<String> {
    let connection = Connection::anonymous(settings);
    let socket = Socket::tcp(address, settings.options.bind, settings.tls.as_ref());
    let mut socket = socket.await.ok()?;
    if socket.greet(&connection).await.ok()?.cluster_id != silent.cluster_id {
        return None;
    }
    connection.state().session.open();
    let asking = async {
        loop {
            let leader = connection.probe().await.ok()?.leader;
            if !["", &silent.address, &silent.leader].contains(&&*leader) {
                return Some(leader);
            }
            sleep(SCOUT_PAUSE).await;
        }
    };
    select! {
        leader = asking => leader,
        _ = socket.transfer(&connection) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_left_for_a_new_leader_at_once_and_for_an_unreachable_one_later() {
        let follower = Hello {
            address: "follower".into(),
            leader: "unreachable".into(),
            ..Hello::default()
        };
        for (leader, expected) in [
            ("new", [true, true, true]),
            ("", [false, false, false]),
            ("unreachable", [false, false, true]),
            ("follower", [false, false, false]),
        ] {
            let ages = [0, 2, 11].map(Duration::from_secs);
            let patience = Duration::from_secs(10);
            assert_eq!(
                ages.map(|age| is_to_leave(&follower, leader, age, patience)),
                expected
            );
        }
    }
}
