//! The model of a server: two threads that do their work in order, at fixed costs.
//!
//! On a Xeon at 2.0 GHz, a reconnection with mutual TLS and one watcher takes 2.5 ms, two fifths of it for the
//! handshake, and an idle agent 40 µs a second. The finer division and the cost of accepting are estimates.

use std::{collections::BTreeMap, time::Duration};

use curia_membership::clients::Presence;
use curia_runtime::security::order::{HandshakeOrder, Ticket};

use super::{Dial, Event, Host, World, node_id};

/// Each of a handshake's two steps.
pub(super) const HANDSHAKE_STEP: Duration = Duration::from_micros(500);
/// To accept a connection and close it.
const ACCEPT: Duration = Duration::from_micros(30);
const GREETING: Duration = Duration::from_micros(300);
/// The heartbeat stream, the token, the sync and the watcher of a new link.
const ADMISSION: Duration = Duration::from_micros(1200);
const HEARTBEAT: Duration = Duration::from_micros(120);
/// The kernel's queue of connections.
const UNACCEPTED_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Server {
    pub(super) order: HandshakeOrder,
    pub(super) presence: Presence,
    unaccepted: usize,
    waiting: BTreeMap<Ticket, Dial>,
    is_batching: bool,
    /// When each thread has done all that is queued.
    worker_idle_at: Duration,
    executor_idle_at: Duration,
}

impl World {
    /// Queues work on the executor. `done` follows it.
    pub(super) fn execute(&mut self, server: usize, cost: Duration, done: Event) {
        let done_at = self.servers[server].executor_idle_at.max(self.now) + cost;
        self.servers[server].executor_idle_at = done_at;
        self.at(done_at, done);
    }

    /// The same on the thread of the handshakes.
    fn compute(&mut self, server: usize, cost: Duration, done: Event) {
        let done_at = self.servers[server].worker_idle_at.max(self.now) + cost;
        self.servers[server].worker_idle_at = done_at;
        self.at(done_at, done);
    }

    pub(super) fn connect(&mut self, dial: Dial) {
        if !self.is_awaited(dial) {
            return;
        }
        match self.plan.host(dial.server, self.now) {
            Host::Refusing => self.refuse(dial),
            Host::Hung => self.await_answer(dial),
            Host::Up if self.servers[dial.server].unaccepted < UNACCEPTED_MAX => {
                self.await_answer(dial);
                self.servers[dial.server].unaccepted += 1;
                self.execute(dial.server, ACCEPT, Event::Accepted(dial));
            }
            Host::Up | Host::Off => {}
        }
    }

    pub(super) fn enqueue(&mut self, dial: Dial) {
        let server = &mut self.servers[dial.server];
        server.unaccepted -= 1;
        let ticket = server.order.arrive(None);
        server.order.enqueue(ticket, self.now);
        server.waiting.insert(ticket, dial);
        for (evicted, _) in server.order.take_evicted() {
            let closed = self.servers[dial.server].waiting.remove(&evicted);
            self.give_up_after(
                closed.expect("no begun handshake is closed"),
                Duration::ZERO,
            );
        }
        if !self.servers[dial.server].is_batching {
            self.begin_batch(dial.server);
        }
    }

    pub(super) fn begin_batch(&mut self, server: usize) {
        let batch = self.servers[server].order.next_batch(self.now);
        self.servers[server].is_batching = !batch.is_empty();
        for &ticket in &batch {
            let dial = self.servers[server].waiting.remove(&ticket).unwrap();
            if self.is_awaited(dial) {
                self.outcome.handshakes += 1;
                self.compute(
                    server,
                    self.plan.handshake_step,
                    Event::FirstStep(dial, ticket),
                );
            } else {
                self.servers[server].order.leave(ticket);
            }
        }
        if !batch.is_empty() {
            self.compute(server, Duration::ZERO, Event::BatchComputed(server));
        }
    }

    pub(super) fn continue_handshake(&mut self, dial: Dial, ticket: Ticket) {
        let step = self.plan.handshake_step;
        self.servers[dial.server].order.note_step(step);
        if self.is_awaited(dial) {
            self.await_answer(dial);
            self.compute(dial.server, step, Event::SecondStep(dial, ticket));
        } else {
            self.servers[dial.server].order.leave(ticket);
        }
    }

    pub(super) fn greet(&mut self, dial: Dial, ticket: Ticket) {
        self.execute(dial.server, GREETING, Event::Greeted(dial, ticket));
    }

    pub(super) fn open_link(&mut self, dial: Dial, ticket: Ticket) {
        self.servers[dial.server].order.leave(ticket);
        if self.is_awaited(dial) {
            self.choose(dial);
            self.execute(dial.server, ADMISSION, Event::Admitted(dial));
        }
    }

    pub(super) fn admit(&mut self, dial: Dial) {
        if self.is_awaited(dial) {
            self.servers[dial.server].presence.record_admission();
            self.hear(dial);
            self.attach(dial);
        }
    }

    /// Returns the time of the answer.
    pub(super) fn receive_heartbeat(&mut self, link: Dial) -> Duration {
        self.execute(link.server, HEARTBEAT, Event::Heard(link));
        self.servers[link.server].executor_idle_at
    }

    pub(super) fn hear(&mut self, link: Dial) {
        if !self.is_down() {
            (self.servers[link.server].presence).record_heartbeat(node_id(link.agent));
        }
    }
}
