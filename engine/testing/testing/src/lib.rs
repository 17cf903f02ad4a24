//! Test support: an HTTP server on a fake gateway, and the report of skipped tests.
//!
//! The HTTP layer runs on [`Fake`], a map with Consul's semantics. It is written to be obviously correct
//! rather than fast, and a test can inject failures into it.
//!
//! Internal to curia: this API may change in any release.
#![allow(missing_docs, reason = "test support")]

mod client_agent;
pub mod differential;
pub mod fake;
pub mod membership;

use std::{
    net::{SocketAddr, TcpStream},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use curia_config::http_limits::HttpLimits;
pub use curia_harness::http::{
    Connection as Client, Event, Response, StreamEnd, get, put, request,
};
use curia_http::{HttpService, bind_exclusive};
use curia_runtime::{
    accept::Acceptor,
    executor::{Executor, Options},
    fd_limit::Descriptor,
    pacing::{self, Work},
    stream::Detached,
};
pub use curia_testkit::skip::{Tool, lacks, lacks_descriptors, lacks_ipv6, lacks_root, skip};
pub use fake::{Fake, State};

/// Whether glommio cannot run on this host. The calling test is then reported as skipped, and returns.
pub fn lacks_io_uring() -> bool {
    curia_runtime::executor::try_io_uring()
        .map_err(curia_testkit::skip::for_io_uring)
        .is_err()
}

/// A server on a port of its own, on an executor of its own, until it is dropped.
pub struct Server {
    pub address: SocketAddr,
    /// That of its client agent, if it has one.
    pub agent_address: Option<SocketAddr>,
    pub state: Arc<Mutex<State>>,
    stop: Arc<AtomicBool>,
    drain: Arc<AtomicBool>,
    executor: Option<thread::JoinHandle<()>>,
}

impl Server {
    pub fn start() -> Self {
        Self::with(HttpLimits::default(), |_| {})
    }

    pub fn with(limits: HttpLimits, set_up: impl FnOnce(&mut State)) -> Self {
        let mut state = State::default();
        set_up(&mut state);
        Self::serve(limits, state)
    }

    /// Not generic, so that the HTTP handlers are compiled here once and not in each test program.
    fn serve(limits: HttpLimits, state: State) -> Self {
        let state = Arc::new(Mutex::new(state));
        let (stop, drain) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicBool::new(false)),
        );
        let (ready, started) = mpsc::channel();
        let inside = (state.clone(), stop.clone(), drain.clone());
        let options = Options {
            // glommio 0.9 may park for ever with runnable tasks when this expires before any ran
            // (glommio/glommio#53). A short one can do so on a busy machine.
            preempt_after: Duration::from_secs(60),
            ..Options::default()
        };
        let serve = move || async move {
            let (state, stop, drain) = inside;
            let listener = bind_exclusive("127.0.0.1:0".parse().unwrap(), "-http-port").unwrap();
            let address = listener.local_addr().unwrap();
            let mut acceptor = Acceptor::new(listener).unwrap();
            let service = HttpService::new(Fake(state.clone()), limits, curia_admin::answer);
            if state.lock().unwrap().uses_only_hyper {
                service.use_only_hyper();
            }
            let has_agent = state.lock().unwrap().has_client_agent;
            let agent = match has_agent {
                true => Some(client_agent::start(&service).await),
                false => None,
            };
            ready
                .send((address, agent.as_ref().map(|it| it.0)))
                .unwrap();
            loop {
                let socket = acceptor.accept().await.unwrap();
                if stop.load(Ordering::Acquire) {
                    break;
                }
                if drain.load(Ordering::Acquire) {
                    service.stop();
                }
                service.shed(state.lock().unwrap().connections_to_shed, false);
                service.pass_on_lasting(state.lock().unwrap().passes_on_lasting);
                let (service, state) = (service.clone(), state.clone());
                let is_paced = state.lock().unwrap().is_paced;
                let serving = async move {
                    let connection = Detached::from(socket);
                    if state.lock().unwrap().has_remote_clients {
                        let client = Some(([192, 0, 2, 1], 1).into());
                        service
                            .serve_relayed(connection.attach().unwrap(), client)
                            .await;
                        return;
                    }
                    let accept = |detached| service.accept(detached, Descriptor::Ordinary).unwrap();
                    let mut accepted = accept(connection.into());
                    while let Some(shed) = service.serve_accepted(accepted).await {
                        state.lock().unwrap().connections_shed += 1;
                        accepted = accept(shed);
                    }
                };
                match is_paced {
                    true => pacing::spawn(Work::KeyRequest, serving),
                    false => drop(curia_runtime::spawn_local(serving).detach()),
                }
            }
        };
        let executor = thread::spawn(|| Executor::new(options).unwrap().run(serve()));
        let (address, agent_address) = started.recv().unwrap();
        Self {
            address,
            agent_address,
            state,
            stop,
            drain,
            executor: Some(executor),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Tells the service to stop, as a shutdown does.
    pub fn drain(&self) {
        self.drain.store(true, Ordering::Release);
        drop(TcpStream::connect(self.address).unwrap());
    }

    pub fn client(&self) -> Client {
        Client::connect(self.address)
    }

    pub fn get(&self, target: &str) -> Response {
        self.client().get(target)
    }

    pub fn put(&self, target: &str, body: impl AsRef<[u8]>) -> Response {
        self.client().put(target, body)
    }

    pub fn delete(&self, target: &str) -> Response {
        self.client().request("DELETE", target, &[], b"")
    }

    /// A gauge of the server's own metrics.
    pub fn metric(&self, name: &str) -> f64 {
        let metrics = self.get("/v1/agent/metrics").json();
        let gauges = metrics["Gauges"].as_array().unwrap();
        let gauge = gauges.iter().find(|gauge| gauge["Name"] == name);
        gauge.unwrap_or_else(|| panic!("no {name}"))["Value"]
            .as_f64()
            .unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        // Wakes the accept loop.
        drop(TcpStream::connect(self.address));
        let ended = self.executor.take().unwrap().join();
        if !std::thread::panicking() {
            ended.unwrap();
        }
    }
}

/// Waits until `reached`, which must happen: only a test that fails waits long.
pub fn eventually(what: &str, mut reached: impl FnMut() -> bool) {
    for _ in 0..2000 {
        if reached() {
            return;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    panic!("it never happened that {what}");
}
