//! A sole server with ACLs and a cluster key, and the ways in which benchmarks use it.

use std::{fs, io, net::Ipv4Addr, path::Path, process::Stdio, rc::Rc, time::Duration};

use super::{
    Setup,
    clients::{HttpClient, NativeClient, Operation, expect, look_up, shake_hands},
    process::Counted,
    state::{self, FOLDERS, KEYS, MANAGEMENT_TOKEN, TOKEN, key, value},
    testbed::{TICK, Testbed, host},
};
use crate::workloads::tls::{CLUSTER_KEY, policy};

/// The calls of a benchmark of short requests. The state has a service and a session for each.
const CALLS: usize = state::SERVICES;
/// The watches of one prefix, and how many of them connect at once.
const WATCHES: usize = 1000;
const WATCHES_AT_ONCE: usize = 100;
const ARCHIVE: &str = "state.snap";

/// The instructions of one operation.
pub type Instructions = io::Result<f64>;

/// A running server.
pub struct Fixture {
    /// The benchmark that runs.
    pub name: String,
    /// The IDs of the sessions in the mixed state.
    pub sessions: Vec<String>,
    setup: &'static Setup,
    testbed: Rc<Testbed>,
}

impl Fixture {
    /// Starts the server, and writes its state.
    pub fn new(setup: &'static Setup, curia: Option<&Path>) -> io::Result<Self> {
        let mut fixture = Self {
            name: String::new(),
            sessions: Vec::new(),
            setup,
            testbed: Rc::new(Testbed::new(curia)?),
        };
        let testbed = &fixture.testbed;
        fixture.start_server(setup.counted)?;
        testbed.retry(|| {
            let mut client = HttpClient::connect(testbed, host(0), MANAGEMENT_TOKEN)?;
            state::create_token(&mut client)
        })?;
        testbed.retry(|| NativeClient::connect(testbed, host(0))?.burst(Operation::Put, 0))?;
        if setup.has_mixed_state {
            fixture.sessions = state::fill(&mut fixture.client()?)?;
        }
        // The work that follows a start, and a Raft snapshot if one is due.
        for _ in 0..6 {
            fixture.testbed.pass(Duration::from_millis(500))?;
        }
        Ok(fixture)
    }

    /// One request at a time. `make` returns the request and the body of a call. Each response must contain `expected`.
    pub fn http(&self, expected: &str, make: impl Fn(usize) -> (String, String)) -> Instructions {
        self.count_requests(self.client()?, expected, make)
    }

    /// The same through a client agent.
    pub fn link(&self, expected: &str, make: impl Fn(usize) -> (String, String)) -> Instructions {
        if !self.testbed.has_process("agent") {
            let join = format!("-retry-join={}", host(0));
            self.start_agent("agent", host(1), Counted::FromMark, &[&join])?;
        }
        self.count_requests(self.await_agent(host(1))?, expected, make)
    }

    /// [`KEYS`] native requests at a time, at the HTTP address.
    pub fn native(&self, operation: Operation) -> Instructions {
        self.count_bursts(operation, Duration::ZERO)
    }

    /// Native puts, and the time in which the audit log's thread gathers their events.
    pub fn audited_put(&self) -> Instructions {
        self.count_bursts(Operation::Put, TICK)
    }

    /// A blocking query for a key, and the put that ends it.
    pub fn wake_up(&self) -> Instructions {
        let mut writer = self.client()?;
        let mut waiter = self.client()?;
        let path = format!("/v1/kv/{}", key(0));
        waiter.request(&format!("GET {path}"), "")?;
        self.count(CALLS, |call| {
            waiter.send(&format!("GET {path}?raw&index={}", waiter.index), "")?;
            self.testbed.settle()?;
            let value = format!("change {call}");
            writer.request(&format!("PUT {path}"), &value)?;
            let answer = waiter.receive()?;
            expect(answer == value, answer)
        })
    }

    /// A put below a prefix that has [`WATCHES`] watches over HTTP.
    pub fn watched_put(&self) -> Instructions {
        let mut watches = Vec::new();
        for number in 1..=WATCHES {
            let mut watch = self.client()?;
            watch.send("GET /v1/kv/watched/?watch", "")?;
            watches.push(watch);
            if number.is_multiple_of(WATCHES_AT_ONCE) {
                self.testbed.settle()?;
            }
        }
        let mut await_event = |text: &str| {
            let mut watches = watches.iter_mut();
            watches.try_for_each(|watch| watch.read_through(text).map(drop))
        };
        await_event("synced")?;
        let mut writer = self.client()?;
        self.count(8, |call| {
            let key = format!("watched/{call}");
            writer.request(&format!("PUT /v1/kv/{key}"), &value(call))?;
            await_event(&key)
        })
    }

    /// Checks that the server has an executor for each processor that the preloaded library shows it.
    pub fn with_eight_executors(&self) -> io::Result<&Self> {
        if self.testbed.has_thread("curia-7") {
            return Ok(self);
        }
        Err(io::Error::other("the server does not see eight processors"))
    }

    /// A lookup of a service.
    pub fn dns(&self) -> Instructions {
        let name = "service-0.service.consul";
        self.count(CALLS, |_| look_up(&self.testbed, host(0), name))
    }

    /// A connection to the server port, from its TLS handshake to its end after the Hello.
    pub fn handshake(&self) -> Instructions {
        let policy = policy();
        self.count(CALLS, |_| shake_hands(&self.testbed, host(0), &policy))
    }

    /// From the start of a killed server to its first read. The log after its Raft snapshot changes half of the keys.
    pub fn restart(&self) -> Instructions {
        state::write_folders(&mut self.client()?, 0..FOLDERS / 2, 1)?;
        self.count(1, |_| {
            self.start_server(Counted::FromStart)?;
            self.await_agent(host(0)).map(drop)
        })
    }

    /// `snapshot save`.
    pub fn save(&self) -> Instructions {
        self.count(1, |_| self.command(&["snapshot", "save", ARCHIVE]))
    }

    /// `snapshot restore`.
    pub fn restore(&self) -> Instructions {
        if !self.testbed.folder.join(ARCHIVE).exists() {
            self.command(&["snapshot", "save", ARCHIVE])?;
        }
        self.count(1, |_| self.command(&["snapshot", "restore", ARCHIVE]))
    }

    /// `kv import` of new keys.
    pub fn import(&self) -> Instructions {
        fs::write(self.testbed.folder.join("keys.json"), state::export())?;
        let instructions = self.count(1, |_| self.command(&["kv", "import", "@keys.json"]))?;
        let names = self.client()?.request("GET /v1/kv/imported/?keys", "")?;
        let count = names.matches("imported/").count();
        expect(count == FOLDERS * KEYS, count)?;
        Ok(instructions)
    }

    fn count(&self, calls: usize, work: impl FnMut(usize) -> io::Result<()>) -> Instructions {
        self.testbed.count(&self.name, calls, work)
    }

    fn count_requests(
        &self,
        mut client: HttpClient,
        expected: &str,
        make: impl Fn(usize) -> (String, String),
    ) -> Instructions {
        self.count(CALLS, |call| {
            let (request, body) = make(call);
            let answer = client.request(&request, &body)?;
            expect(answer.contains(expected), answer)
        })
    }

    fn count_bursts(&self, operation: Operation, pause: Duration) -> Instructions {
        let mut client = NativeClient::connect(&self.testbed, host(0))?;
        let instructions = self.count(CALLS, |call| {
            // A put of a key's current value would change nothing.
            client.burst(operation, CALLS + call)?;
            self.testbed.pass(pause)
        })?;
        Ok(instructions / KEYS as f64)
    }

    fn client(&self) -> io::Result<HttpClient> {
        HttpClient::connect(&self.testbed, host(0), TOKEN)
    }

    /// Returns a connection once the agent at this address serves a key.
    fn await_agent(&self, host: Ipv4Addr) -> io::Result<HttpClient> {
        self.testbed.retry(|| {
            let mut client = HttpClient::connect(&self.testbed, host, TOKEN)?;
            client.request(&format!("GET /v1/kv/{}", key(0)), "")?;
            Ok(client)
        })
    }

    fn start_server(&self, counted: Counted) -> io::Result<()> {
        let management = format!("-set=acl.tokens.initial_management={MANAGEMENT_TOKEN}");
        let flags = [&["-server", "-bootstrap", &management], self.setup.flags].concat();
        self.start_agent("server", host(0), counted, &flags)
    }

    fn start_agent(
        &self,
        name: &'static str,
        host: Ipv4Addr,
        counted: Counted,
        flags: &[&str],
    ) -> io::Result<()> {
        // Valgrind's support of io_uring depends on its version, and the preloaded library controls only epoll.
        let settings = format!(
            r#"-hcl=node_name = "{name}"
            data_dir = "{name}"
            bind_addr = "{host}"
            client_addr = "{host}"
            log_level = "err"
            io_backend = "epoll"
            encrypt = "{CLUSTER_KEY}"
            acl {{
              enabled = true
              default_policy = "deny"
              tokens {{ agent = "{MANAGEMENT_TOKEN}", dns = "{TOKEN}" }}
            }}"#
        );
        self.testbed.start(name, counted, |command| {
            let command = command.args(["agent", &settings]).args(flags);
            command.stdout(io::stderr())
        })
    }

    /// Runs a command to its end.
    fn command(&self, arguments: &[&str]) -> io::Result<()> {
        self.testbed
            .start("command", Counted::FromStart, |command| {
                command
                    .args(arguments)
                    .env("CONSUL_HTTP_ADDR", format!("{}:8500", host(0)))
                    .env("CONSUL_HTTP_TOKEN", MANAGEMENT_TOKEN)
                    .stdout(Stdio::null())
            })?;
        self.testbed.complete(|| {
            let has_ended = self.testbed.has_ended()?;
            has_ended
                .then_some(())
                .ok_or(io::ErrorKind::WouldBlock.into())
        })
    }
}
