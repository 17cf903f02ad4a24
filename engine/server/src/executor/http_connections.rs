//! Distributes HTTP connections over the executors.
//!
//! A request costs more when it has to cross to its shard's executor. So if all shards are on
//! the first executor, that one keeps the connections until it is saturated and another processor is idle.
//! With several logs, or an explicit number of executors, connections go to all executors in turn.

use std::{rc::Rc, time::Duration};

use curia_config::{AgentConfig, http_limits::HttpLimits};
use curia_datapath::{
    routing::http::spawn_connection,
    transport::{
        connection_limit::{ClientTicket, TooMany},
        cross_core::CoreMessage,
    },
};
use curia_runtime::{
    cpu_usage::{Sample, Usage},
    stream::{Detached, Stream},
};
use glommio::timer::sleep;
use socket2::Socket;

use super::Executor;

/// Connections that the first executor keeps regardless of load. Further ones are distributed, because the
/// limits on waiting requests are per executor.
const CONNECTIONS_KEPT_MAX: usize = 512;
/// Between two measurements of the first executor's load.
const BALANCE_INTERVAL: Duration = Duration::from_millis(250);
/// Share of a processor from which the first executor counts as saturated.
const SATURATED: f64 = 0.85;
/// Idle processors from which another executor would not just take time from this machine's other work.
const SPARE: f64 = 0.75;

/// How many of its `connections` the first executor gives up after an interval with this usage.
fn to_shed(usage: Usage, connections: usize) -> usize {
    let gains = usage.thread >= SATURATED && usage.idle.is_some_and(|idle| idle >= SPARE);
    if gains { connections / 4 } else { 0 }
}

/// The limits that a few connections can reach, for one executor that stands in for all `executors`.
fn pooled(mut limits: HttpLimits, executors: usize) -> HttpLimits {
    limits.archives_max *= executors;
    limits.body_bytes_in_flight_max *= executors;
    limits
}

impl Executor {
    /// Applies the configuration to this executor's HTTP service.
    pub(super) fn configure_http(&self, config: &AgentConfig) {
        let limits = match self.keeps_connections() && self.core_channels.index() == 0 {
            true => pooled(config.http, usize::from(self.core_channels.count())),
            false => config.http,
        };
        (self.service).configure(limits, config.http_rules.clone(), config.telemetry.clone());
    }

    fn keeps_connections(&self) -> bool {
        !self.config.executors_chosen && self.place.logs() == 1
    }

    /// On the first executor: serves a new connection, or passes it on.
    pub(super) fn accept_http(self: &Rc<Self>, socket: Socket) {
        match self.clients.ticket(&socket) {
            Ok(ticket) => self.distribute(socket.into(), ticket),
            Err(TooMany) => self.turn_away(socket),
        }
    }

    /// The same after a TLS handshake. A client with too many connections gets none: it is closed.
    pub(super) fn accept_https(self: &Rc<Self>, socket: Socket) {
        let Ok(ticket) = self.clients.ticket(&socket) else {
            return;
        };
        let executor = Rc::clone(self);
        glommio::spawn_local(async move {
            if let Some(connection) = executor.greeter.security.accept_https(socket).await {
                executor.distribute(connection, ticket);
            }
        })
        .detach();
    }

    fn distribute(self: &Rc<Self>, connection: Detached, ticket: Option<ClientTicket>) {
        let is_kept = self.keeps_connections() && self.service.connections() < CONNECTIONS_KEPT_MAX;
        match is_kept {
            true => self.serve_http(connection, ticket),
            false => self.pass_on(0, connection, ticket),
        }
    }

    /// Gives a connection to the next executor in turn, of those from `first` on.
    fn pass_on(self: &Rc<Self>, first: u16, connection: Detached, ticket: Option<ClientTicket>) {
        let to = (self.http_turn.get().wrapping_add(1) % self.core_channels.count()).max(first);
        self.http_turn.set(to);
        // This executor has no channel to itself, and one that is behind has a full one.
        let sent = (self.core_channels).try_send(to, CoreMessage::Http(connection, ticket));
        if let Err(CoreMessage::Http(connection, ticket)) = sent {
            self.serve_http(connection, ticket);
        }
    }

    pub(super) fn serve_http(self: &Rc<Self>, connection: Detached, ticket: Option<ClientTicket>) {
        match connection.attach() {
            Ok(stream) => {
                let executor = Rc::clone(self);
                let on_shed = move |shed| executor.pass_on(1, shed, ticket);
                spawn_connection(&self.service, stream, Box::new(on_shed));
            }
            Err(error) => log::warn!(target: "agent.http", "connection dropped: {error}"),
        }
    }

    fn turn_away(&self, socket: Socket) {
        if let Ok(stream) = Stream::new(socket) {
            glommio::spawn_local(self.service.turn_away(stream)).detach();
        }
    }

    /// On the first executor: moves active connections to the others while that helps.
    pub(super) async fn balance_http(self: Rc<Self>) {
        if !self.keeps_connections() || self.core_channels.count() == 1 {
            return;
        }
        let mut last = Sample::take(false);
        loop {
            sleep(BALANCE_INTERVAL).await;
            let is_busy = Sample::take(false).since(&last).thread >= SATURATED;
            let now = Sample::take(is_busy);
            let connections = self.service.connections();
            self.service.shed(to_shed(now.since(&last), connections));
            last = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_move_only_from_a_saturated_executor_to_a_spare_processor() {
        let shed = |thread, idle| to_shed(Usage { thread, idle }, 100);
        assert_eq!(shed(SATURATED, Some(SPARE)), 25);
        assert_eq!(shed(SATURATED - 0.01, Some(7.0)), 0);
        assert_eq!(shed(1.0, Some(SPARE - 0.01)), 0);
        assert_eq!(shed(1.0, None), 0);
    }

    #[test]
    fn an_executor_that_keeps_connections_has_the_limits_of_all() {
        let (each, all) = (HttpLimits::default(), pooled(HttpLimits::default(), 3));
        assert_eq!(all.archives_max, 3 * each.archives_max);
        assert_eq!(
            all.body_bytes_in_flight_max,
            3 * each.body_bytes_in_flight_max
        );
    }
}
