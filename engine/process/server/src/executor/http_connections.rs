//! Gives HTTP connections to the executors that [`Fronts`](curia_datapath::transport::fronts::Fronts) chooses.

use std::{iter, rc::Rc, sync::mpsc, time::Duration};

use curia_config::{AgentConfig, http_limits::HttpLimits};
use curia_datapath::{
    routing::http::{spawn_connection, spawn_refusal, spawn_relayed},
    transport::{
        connection_limit::{ClientTicket, TooMany},
        fronts::Seat,
    },
};
use curia_http::{DetachedConnection, Lasting};
use curia_runtime::{
    cpu_usage::Sample,
    fd_limit::Descriptor,
    stream::{Detached, Stream},
    timer::sleep_aligned,
    worker_thread::WorkerThread,
};
use socket2::Socket;

use super::{Executor, Relayed};

/// Between two measurements of an executor's load.
const BALANCE_INTERVAL: Duration = Duration::from_millis(250);

/// The limits that a few connections can reach, for one executor that stands in for all `executors`.
fn pooled(mut limits: HttpLimits, executors: usize) -> HttpLimits {
    limits.archives_max *= executors;
    limits.body_bytes_in_flight_max *= executors;
    limits
}

impl Executor {
    /// Applies the configuration to this executor's HTTP service.
    pub(super) fn configure_http(&self, config: &AgentConfig) {
        let limits = match self.place.fronts.is_adaptive() && self.core_channels.index() == 0 {
            true => pooled(config.http, usize::from(self.core_channels.count())),
            false => config.http,
        };
        (self.service).configure(limits, config.http_rules.clone(), config.telemetry.clone());
        self.service.set_node_meta(config.node_meta.clone());
        let is_front = self.place.fronts.is_front(self.core_channels.index());
        self.service.pass_on_lasting(!is_front);
    }

    /// On the first executor: passes a new connection on.
    pub(super) fn accept_http(&self, socket: Socket, descriptor: Descriptor) {
        match self.clients.ticket(&socket) {
            Ok(ticket) => self.pass_on(
                self.place.fronts.for_http(),
                Detached::from(socket).into(),
                descriptor,
                ticket,
            ),
            Err(TooMany) => self.turn_away(socket),
        }
    }

    /// The same for the HTTPS port, before the handshake. A client with too many connections gets none: it is closed.
    pub(super) fn accept_https(&self, socket: Socket, descriptor: Descriptor) {
        let Ok(ticket) = self.clients.ticket(&socket) else {
            self.service.count_refused_connection();
            return;
        };
        let to = self.place.fronts.for_http();
        let seat = self.place.fronts.seat(to);
        self.core_channels.run_on(to, move |executor: Rc<Self>| {
            curia_runtime::spawn_local(async move {
                if let Some(connection) = executor.greeter.security.accept_https(socket).await {
                    executor.serve_http(connection.into(), descriptor, ticket, seat);
                }
            })
            .detach();
        });
    }

    /// Serves the connections of a standby, until that has no client left.
    pub(super) async fn serve_relayed(self: Rc<Self>, mut relayed: mpsc::Receiver<Relayed>) {
        let worker = WorkerThread::new("curia-relayed");
        while let Ok((Ok(first), rest)) = worker.run(move || (relayed.recv(), relayed)).await {
            for (socket, client) in iter::once(first).chain(rest.try_iter()) {
                if let Ok(stream) = Stream::new(socket) {
                    spawn_relayed(&self.service, stream, client);
                }
            }
            relayed = rest;
        }
    }

    fn pass_on(
        &self,
        to: u16,
        connection: DetachedConnection,
        descriptor: Descriptor,
        ticket: Option<ClientTicket>,
    ) {
        let seat = self.place.fronts.seat(to);
        (self.core_channels).run_on(to, move |executor: Rc<Self>| {
            executor.serve_http(connection, descriptor, ticket, seat)
        });
    }

    fn serve_http(
        self: Rc<Self>,
        connection: DetachedConnection,
        descriptor: Descriptor,
        ticket: Option<ClientTicket>,
        seat: Seat,
    ) {
        let service = self.service.clone();
        let on_shed = move |shed: DetachedConnection| {
            drop(seat);
            let to = match shed.lasting {
                Some(Lasting::Stream) => self.place.fronts.for_stream(),
                Some(Lasting::BlockingQuery) => self.place.fronts.for_blocking_query(),
                None => self.shed_to.get(),
            };
            self.pass_on(to, shed, Descriptor::Ordinary, ticket);
        };
        if let Err(error) = spawn_connection(&service, connection, descriptor, Box::new(on_shed)) {
            log::warn!(target: "agent.http", "connection dropped: {error}");
        }
    }

    fn turn_away(&self, socket: Socket) {
        if let Ok(stream) = Stream::new(socket) {
            spawn_refusal(&self.service, stream);
        }
    }

    /// Moves this executor's active connections to others while that helps.
    pub(super) async fn balance_http(self: Rc<Self>) {
        let (fronts, own) = (&self.place.fronts, self.core_channels.index());
        // Only then is the number of logs final.
        self.has_cluster.wait().await;
        if !fronts.is_adaptive() || self.core_channels.count() == 1 {
            return;
        }
        let mut last = Sample::take(false);
        loop {
            sleep_aligned(BALANCE_INTERVAL).await;
            let now = Sample::take(fronts.is_busy(own, Sample::take(false).since(&last)));
            let (to, count) = fronts.balance(own, now.since(&last)).unwrap_or((own, 0));
            self.shed_to.set(to);
            self.service.shed(count, fronts.is_front(to));
            last = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
