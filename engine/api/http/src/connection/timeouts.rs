//! Enforces timeouts on slow clients.
//!
//! One task checks all connections of an executor once per tick, and runs only while there are connections.
//! While the memory budget has no room for responses, a client that does not read has a second instead of its timeout.
//! Time is counted in ticks, so entering a phase costs a store and not a system call.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use ahash::AHashMap;
use curia_budget::Budget;
use curia_config::http_limits::HttpLimits;
use curia_runtime::{
    pacing::Account,
    shares::{self, Limit},
    write_buffer::STALL_MAX,
};

use super::{
    admission::Load,
    socket::{Connection, Phase, Tick},
};

/// The open connections of one executor.
pub(crate) struct Connections {
    clock: Rc<Cell<Tick>>,
    open: RefCell<AHashMap<u64, Rc<Connection>>>,
    next: Cell<u64>,
    sweeping: Cell<bool>,
    load: Rc<Load>,
    deadlines: Deadlines,
    /// The limit on connections, plus those that are still being sent a refusal.
    open_max: usize,
}

/// The limits' timeouts, in ticks.
struct Deadlines {
    tick: Duration,
    header: Tick,
    body: Tick,
    write: Tick,
    stall: Tick,
    idle: Tick,
    linger: Tick,
}

/// A connection's registration, which ends when this is dropped.
pub(crate) struct Registered {
    connections: Rc<Connections>,
    id: u64,
}

impl Connections {
    pub(crate) fn new(limits: &HttpLimits, load: Rc<Load>) -> Rc<Self> {
        let tick = limits.tick();
        // One more, since a phase begins somewhere within a tick.
        let ticks = |timeout: Duration| (timeout.as_nanos().div_ceil(tick.as_nanos()) as Tick) + 1;
        Rc::new(Self {
            clock: Rc::new(Cell::new(0)),
            open: RefCell::new(AHashMap::new()),
            next: Cell::new(0),
            sweeping: Cell::new(false),
            load,
            deadlines: Deadlines {
                tick,
                header: ticks(limits.header_timeout),
                body: ticks(limits.body_timeout),
                write: ticks(limits.write_timeout),
                stall: ticks(STALL_MAX.min(limits.write_timeout)) - 1,
                idle: ticks(limits.idle_timeout),
                linger: ticks(limits.linger_timeout),
            },
            open_max: limits.connections_max + limits.connections_max / 16 + 16,
        })
    }

    pub(crate) fn clock(&self) -> Rc<Cell<Tick>> {
        self.clock.clone()
    }

    /// Subjects a connection to the timeouts; `None` when there are too many even to send a refusal.
    pub(crate) fn register(self: &Rc<Self>, connection: &Rc<Connection>) -> Option<Registered> {
        if self.open.borrow().len() >= self.open_max {
            let refused = &self.load.connections_refused;
            refused.set(refused.get() + 1);
            return None;
        }
        let id = self.next.get();
        self.next.set(id + 1);
        self.open.borrow_mut().insert(id, connection.clone());
        self.load.connections.set(self.load.connections.get() + 1);
        if !self.sweeping.replace(true) {
            let connections = self.clone();
            curia_runtime::spawn_local(async move {
                loop {
                    curia_runtime::timer::sleep(connections.deadlines.tick).await;
                    if !connections.sweep() {
                        break connections.sweeping.set(false);
                    }
                }
            })
            .detach();
        }
        Some(Registered {
            connections: self.clone(),
            id,
        })
    }

    /// Advances the clock and disconnects late clients; returns whether any connection is left.
    fn sweep(&self) -> bool {
        let now = self.clock.get() + 1;
        self.clock.set(now);
        let write = match Budget::process().has_too_much_unread() {
            true => self.deadlines.stall,
            false => self.deadlines.write,
        };
        for connection in self.open.borrow().values() {
            self.check(connection, now, write);
        }
        !self.open.borrow().is_empty()
    }

    fn check(&self, connection: &Connection, now: Tick, write: Tick) {
        let late = |since: Tick, allowed: Tick| now - since > allowed;
        if connection
            .write_blocked_since()
            .is_some_and(|since| late(since, write))
        {
            self.count_late();
            if write < self.deadlines.write {
                let known = connection.account.borrow().clone().map(|(_, it)| it);
                let by_address = || Account::new(Default::default(), "", connection.client_ip());
                shares::log_giving_way(Limit::Responses, &known.unwrap_or_else(by_address));
            }
            return connection.cut();
        }
        let allowed = match connection.phase() {
            Phase::Serving => return,
            Phase::Linger => {
                if late(connection.since(), self.deadlines.linger) {
                    connection.cut();
                }
                return;
            }
            Phase::Idle => self.deadlines.idle,
            Phase::Header => self.deadlines.header,
            Phase::Body => self.deadlines.body,
        };
        if late(connection.since(), allowed) && connection.late_in().is_none() {
            if connection.phase() != Phase::Idle {
                self.count_late();
            }
            connection.cut_reading();
        }
    }

    fn count_late(&self) {
        self.load.late.set(self.load.late.get() + 1);
    }

    /// Ends the connections that have no request.
    pub(crate) fn cut_idle(&self) {
        for connection in self.open.borrow().values() {
            if connection.phase() == Phase::Idle {
                connection.cut_reading();
            }
        }
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.connections.open.borrow_mut().remove(&self.id);
        self.connections
            .load
            .connections
            .set(self.connections.load.connections.get() - 1);
    }
}
