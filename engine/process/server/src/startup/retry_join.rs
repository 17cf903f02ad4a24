//! Resolves the `-retry-join` addresses without blocking the executor.
//!
//! `-retry-join` may give host names, and the system's resolver blocks while a name server is silent. So
//! each name is looked up on its own thread, and a round of probing waits for a lookup only once and
//! briefly. Until the result arrives, the previous result is used. A lookup that no name server answers
//! is not a result: a server that was never resolved may be anywhere, and may have a cluster. Each address that a
//! program prints counts like an entry of its own.

use std::{
    cell::{Cell, RefCell},
    io,
    io::ErrorKind,
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use curia_collections::Collect;
use curia_config::{AgentConfig, join_program::JoinProgram};
use curia_runtime::{
    log_throttle::LogThrottle, resolve::resolve, timer, worker_thread::WorkerThread,
};

use super::join_program;

/// Resolves a `host:port`; may block. Only an error of kind `NotFound` means that the name does not exist.
type Resolver = fn(&str) -> io::Result<Vec<SocketAddr>>;

/// How long "try again" is believed for a name without a dot. Docker and systemd-resolved return it for ever if the
/// name does not exist.
const SHORT_NAME_TIMEOUT: Duration = Duration::from_secs(30);

/// Threads that look up the names which one program prints.
const THREADS_PER_PROGRAM_MAX: usize = 32;
/// How long the lookup of a program waits for these names.
const PRINTED_LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// One server to join, or a program that prints some.
pub struct Seed {
    /// `host:port` as it was given, or the name of a program.
    pub name: String,
    /// Limits the log to one failure per `-retry-interval`.
    pub log_throttle: LogThrottle,
    /// The flag that the log names.
    flag: &'static str,
    resolver: Resolver,
    /// The addresses that the program has printed last.
    printed: RefCell<Vec<Rc<Seed>>>,
    /// The program that prints its addresses, and the time between two runs.
    program: Option<(JoinProgram, Duration)>,
    worker_thread: Rc<WorkerThread>,
    /// Whether a lookup is in progress. There is one at a time, or they would pile up behind a silent name server.
    is_asked: Cell<bool>,
    made_at: Instant,
    addresses: RefCell<Option<Vec<SocketAddr>>>,
}

impl Seed {
    fn new(name: &str, log_throttle: LogThrottle, resolver: Resolver) -> Self {
        Self {
            flag: "-retry-join",
            program: None,
            printed: RefCell::default(),
            name: name.to_owned(),
            log_throttle,
            resolver,
            worker_thread: WorkerThread::new("curia-names"),
            is_asked: Cell::new(false),
            made_at: Instant::now(),
            addresses: RefCell::default(),
        }
    }

    /// The seed for a program in `flag`, which runs at most once in `interval`.
    pub(crate) fn of_program(
        flag: &'static str,
        program: &JoinProgram,
        interval: Duration,
    ) -> Self {
        Self {
            flag,
            program: Some((program.clone(), interval)),
            ..Self::new(&program.name, LogThrottle::new(interval), resolve)
        }
    }

    /// The result of the last answered lookup; `None` before the first.
    pub fn addresses(&self) -> Option<Vec<SocketAddr>> {
        let mut addresses = self.addresses.borrow().clone()?;
        addresses.extend(
            self.printed
                .borrow()
                .iter()
                .filter_map(|it| it.addresses())
                .flatten(),
        );
        Some(addresses)
    }

    /// Whether every name of this seed has had an answered lookup.
    pub(crate) fn is_resolved(&self) -> bool {
        self.addresses.borrow().is_some() && self.printed.borrow().iter().all(|it| it.is_resolved())
    }

    /// Runs the program, and looks up what it prints.
    async fn run(&self, program: JoinProgram, interval: Duration) -> io::Result<()> {
        let run = move || join_program::addresses(&program, interval);
        let names = self
            .worker_thread
            .run(run)
            .await?
            .map_err(io::Error::other)?;
        let before = self.printed.take().into_iter();
        let before = before
            .map(|entry| (entry.name.clone(), entry))
            .collect_map();
        let mut printed: Vec<Rc<Self>> = Vec::new();
        for name in &names {
            let seed = before.get(name).cloned().unwrap_or_else(|| {
                let mut seed = Self::new(name, LogThrottle::new(interval), self.resolver);
                seed.flag = self.flag;
                if let Some(at) = printed.len().checked_sub(THREADS_PER_PROGRAM_MAX) {
                    seed.worker_thread = Rc::clone(&printed[at].worker_thread);
                }
                Rc::new(seed)
            });
            printed.push(seed);
        }
        self.printed.replace(printed.clone());
        self.addresses.replace(Some(Vec::new()));
        look_up(&printed, PRINTED_LOOKUP_TIMEOUT).await;
        match printed.is_empty() {
            true => Err(io::Error::other("the program prints no address")),
            false => Ok(()),
        }
    }

    async fn look_up(self: Rc<Self>) {
        let found = match (self.program.clone(), self.name.parse::<SocketAddr>()) {
            (Some((program, interval)), _) => {
                self.run(program, interval).await.map(|()| Vec::new())
            }
            (None, Ok(address)) => Ok(vec![address]),
            (None, Err(_)) => {
                let (name, resolver) = (self.name.clone(), self.resolver);
                self.worker_thread
                    .run(move || resolver(&name))
                    .await
                    .flatten()
            }
        };
        if let Err(error) = &found
            && self.log_throttle.admit(Instant::now()).is_some()
        {
            let (flag, seed) = (self.flag, &self.name);
            log::warn!(target: "agent.server", "{flag}={seed}: cannot be resolved: {error}");
        }
        match found {
            Ok(addresses) => *self.addresses.borrow_mut() = Some(addresses),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                *self.addresses.borrow_mut() = Some(Vec::new());
            }
            Err(_)
                if self.program.is_none()
                    && !self.name.contains('.')
                    && self.made_at.elapsed() > SHORT_NAME_TIMEOUT =>
            {
                self.addresses.borrow_mut().get_or_insert_default();
            }
            Err(_) => {}
        }
        self.is_asked.set(false);
    }
}

/// The seed for a `host:port`. Its problems are logged once in `interval`.
pub fn seed(name: &str, interval: Duration) -> Rc<Seed> {
    Rc::new(Seed::new(name, LogThrottle::new(interval), resolve))
}

/// The servers that the configuration names.
pub fn seeds(config: &AgentConfig) -> Vec<Rc<Seed>> {
    let names = config.retry_join.iter();
    let interval = config.retry_interval;
    let programs = (config.join_programs.iter())
        .map(|it| Rc::new(Seed::of_program("-retry-join", it, interval)));
    names
        .map(|name| seed(name, interval))
        .chain(programs)
        .collect()
}

/// Looks up all seeds concurrently. A lookup that takes longer than `patience` is not waited for again.
pub async fn look_up(seeds: &[Rc<Seed>], patience: Duration) {
    let mut asked = Vec::new();
    for seed in seeds {
        if !seed.is_asked.replace(true) {
            asked.push(curia_runtime::spawn_local(Rc::clone(seed).look_up()).detach());
        }
    }
    let all = async {
        for answer in asked {
            answer.await;
        }
    };
    timer::timeout(patience, all).await;
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicBool, Ordering},
        thread,
    };

    use super::*;

    const MOMENT: Duration = Duration::from_millis(1);

    /// The name server of `slow` says nothing.
    static SILENT: AtomicBool = AtomicBool::new(true);

    fn resolver(name: &str) -> io::Result<Vec<SocketAddr>> {
        // Bounded, so that a test that waits for it fails instead of hanging.
        for _ in 0..30_000 {
            if !name.starts_with("slow") || !SILENT.load(Ordering::Relaxed) {
                break;
            }
            thread::sleep(MOMENT);
        }
        Ok(vec![SocketAddr::from(([10, 0, 0, 1], 8300))])
    }

    /// No name server answers.
    static AWAY: AtomicBool = AtomicBool::new(true);

    fn resolver_with_gaps(name: &str) -> io::Result<Vec<SocketAddr>> {
        if name.starts_with("nobody") {
            return Err(ErrorKind::NotFound.into());
        }
        match AWAY.load(Ordering::Relaxed) {
            true => Err(io::Error::other("try again")),
            false => Ok(vec![SocketAddr::from(([10, 0, 0, 1], 8300))]),
        }
    }

    fn run<F: Future<Output = ()> + 'static>(look_ups: impl FnOnce() -> F + Send + 'static) {
        let executor = curia_runtime::executor::spawn_thread(look_ups);
        executor.join().unwrap();
    }

    async fn until_known(seed: &Seed, seeds: &[Rc<Seed>]) {
        while seed.addresses().is_none() {
            look_up(seeds, MOMENT).await;
            timer::sleep(MOMENT).await;
        }
    }

    /// The resolver does not run on the executor. Otherwise a server without a cluster would form none,
    /// answer no request and not stop while a name server is silent.
    #[test]
    fn a_silent_name_server_holds_up_nothing_else() {
        let look_ups = || async {
            let seeds = ["slow:8300", "quick:8300", "10.0.0.3:8300"]
                .map(|name| Rc::new(Seed::new(name, LogThrottle::new(Duration::ZERO), resolver)));
            let [slow, quick, number] = &seeds;
            until_known(quick, &seeds).await;
            let found = vec![SocketAddr::from(([10, 0, 0, 1], 8300))];
            assert_eq!(slow.addresses(), None);
            assert_eq!(quick.addresses().as_ref(), Some(&found));
            let itself = vec![SocketAddr::from(([10, 0, 0, 3], 8300))];
            assert_eq!(number.addresses(), Some(itself));

            SILENT.store(false, Ordering::Relaxed);
            until_known(slow, &seeds).await;
            SILENT.store(true, Ordering::Relaxed);
            look_up(&seeds, MOMENT).await;
            assert_eq!(slow.addresses(), Some(found), "what it said before");
            SILENT.store(false, Ordering::Relaxed);
        };
        run(look_ups);
    }

    /// A lookup that no name server answers does not mean that the name does not exist. Otherwise empty
    /// servers would form a second cluster beside the one that they should join.
    #[test]
    fn a_name_server_that_is_away_is_no_answer() {
        let look_ups = || async {
            let seeds = ["nobody:8300", "somebody:8300"].map(|name| {
                Rc::new(Seed::new(
                    name,
                    LogThrottle::new(Duration::ZERO),
                    resolver_with_gaps,
                ))
            });
            let [nobody, somebody] = &seeds;
            let patience = Duration::from_secs(30);
            look_up(&seeds, patience).await;
            assert_eq!(nobody.addresses(), Some(Vec::new()));
            assert_eq!(somebody.addresses(), None);

            let found = Some(vec![SocketAddr::from(([10, 0, 0, 1], 8300))]);
            for is_away in [false, true] {
                AWAY.store(is_away, Ordering::Relaxed);
                look_up(&seeds, patience).await;
                assert_eq!(somebody.addresses(), found, "away: {is_away}");
            }
        };
        run(look_ups);
    }

    #[test]
    fn printed_names_without_an_answer_hide_no_address_but_hold_up_a_bootstrap() {
        run(|| async {
            let names: String = (0..=THREADS_PER_PROGRAM_MAX)
                .map(|it| format!("n{it}.test "))
                .collect();
            let program = JoinProgram {
                name: "exec=echo".into(),
                args: vec!["echo".into(), names, "10.0.0.1".into()],
                default_port: 8300,
                last_run: Default::default(),
            };
            let seeds = [Rc::new(Seed {
                resolver: |_| Err(io::Error::other("try again")),
                ..Seed::of_program("-retry-join", &program, Duration::ZERO)
            })];
            look_up(&seeds, Duration::from_secs(30)).await;
            assert_eq!(
                seeds[0].addresses(),
                Some(vec![([10, 0, 0, 1], 8300).into()])
            );
            assert!(!seeds[0].is_resolved());
            let printed = seeds[0].printed.borrow();
            assert!(Rc::ptr_eq(
                &printed[0].worker_thread,
                &printed[THREADS_PER_PROGRAM_MAX].worker_thread
            ));
        });
    }
}
