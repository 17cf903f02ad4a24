//! Resolves the `-retry-join` addresses without blocking the executor.
//!
//! `-retry-join` may give host names, and the system's resolver blocks while a name server is silent. So
//! each name is looked up on its own thread, and a round of probing waits for a lookup only once and
//! briefly. Until the result arrives, the previous result is used. A lookup that no name server answers
//! is not a result: a server that was never resolved may be anywhere, and may have a cluster.

use std::{
    cell::{Cell, RefCell},
    ffi::{CStr, CString},
    io,
    io::ErrorKind,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    ptr,
    rc::Rc,
    time::{Duration, Instant},
};

use curia_config::{AgentConfig, join_program::JoinProgram};
use curia_runtime::{log_throttle::LogThrottle, worker_thread::WorkerThread};
use futures_lite::FutureExt;
use glommio::timer::sleep;

use super::join_program;

/// Resolves a `host:port`; may block. Only an error of kind `NotFound` means that the name does not exist.
type Resolver = fn(&str) -> io::Result<Vec<SocketAddr>>;

/// How long "try again" is believed for a name without a dot. Docker and systemd-resolved return it for ever if the
/// name does not exist.
const SHORT_NAME_TIMEOUT: Duration = Duration::from_secs(30);

/// One server to join.
pub struct Seed {
    /// `host:port` as it was given, or the name of a program.
    pub name: String,
    /// Limits the log to one failure per `-retry-interval`.
    pub complaints: LogThrottle,
    resolver: Resolver,
    /// The program that prints its addresses, and the time between two runs.
    program: Option<(JoinProgram, Duration)>,
    worker_thread: Rc<WorkerThread>,
    /// Whether a lookup is in progress. There is one at a time, or they would pile up behind a silent name server.
    is_asked: Cell<bool>,
    made_at: Instant,
    addresses: RefCell<Option<Vec<SocketAddr>>>,
}

impl Seed {
    fn new(name: &str, complaints: LogThrottle, resolver: Resolver) -> Self {
        Self {
            program: None,
            name: name.to_owned(),
            complaints,
            resolver,
            worker_thread: WorkerThread::new("curia-names"),
            is_asked: Cell::new(false),
            made_at: Instant::now(),
            addresses: RefCell::default(),
        }
    }

    /// The result of the last answered lookup; `None` before the first.
    pub fn addresses(&self) -> Option<Vec<SocketAddr>> {
        self.addresses.borrow().clone()
    }

    async fn look_up(self: Rc<Self>) {
        let found = match self.name.parse::<SocketAddr>() {
            Ok(address) => Ok(vec![address]),
            Err(_) => {
                let (name, resolver, program) =
                    (self.name.clone(), self.resolver, self.program.clone());
                let look_up = move || match program {
                    Some((program, interval)) => resolve_printed(&program, interval),
                    None => resolver(&name),
                };
                self.worker_thread.run(look_up).await.flatten()
            }
        };
        if let Err(error) = &found
            && self.complaints.speak(Instant::now()).is_some()
        {
            let seed = &self.name;
            log::warn!(target: "agent.server", "-retry-join={seed}: cannot be resolved: {error}");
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
    let programs = config.join_programs.iter().map(|program| {
        Rc::new(Seed {
            program: Some((program.clone(), interval)),
            ..Seed::new(&program.name, LogThrottle::new(interval), resolve)
        })
    });
    names
        .map(|name| seed(name, interval))
        .chain(programs)
        .collect()
}

/// The addresses that a program prints. A name that does not exist is left out, unless all are.
pub(crate) fn resolve_printed(
    program: &JoinProgram,
    interval: Duration,
) -> io::Result<Vec<SocketAddr>> {
    let printed = join_program::addresses(program, interval).map_err(io::Error::other)?;
    let mut addresses = Vec::new();
    for name in &printed {
        match name
            .parse()
            .map_or_else(|_| resolve(name), |address| Ok(vec![address]))
        {
            Ok(found) => addresses.extend(found),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    match addresses.is_empty() {
        true => Err(io::Error::new(
            ErrorKind::NotFound,
            "the program prints no address",
        )),
        false => Ok(addresses),
    }
}

/// Calls the system's resolver directly, because the standard library does not tell an unknown name from an unreachable
/// name server.
fn resolve(seed: &str) -> io::Result<Vec<SocketAddr>> {
    let not_a_name = || io::Error::new(ErrorKind::NotFound, "it is not host:port");
    let (host, port) = seed.rsplit_once(':').ok_or_else(not_a_name)?;
    let port: u16 = port.parse().map_err(|_| not_a_name())?;
    let host = CString::new(host).map_err(|_| not_a_name())?;
    let hints = libc::addrinfo {
        ai_flags: 0,
        ai_family: libc::AF_UNSPEC,
        // Each address once.
        ai_socktype: libc::SOCK_STREAM,
        ai_protocol: 0,
        ai_addrlen: 0,
        ai_addr: ptr::null_mut(),
        ai_canonname: ptr::null_mut(),
        ai_next: ptr::null_mut(),
    };
    let mut list: *mut libc::addrinfo = ptr::null_mut();
    // SAFETY: the name ends with a zero, the hints are whole, and `list` is a valid place for the resolver's list,
    // freed below exactly once.
    let code = unsafe { libc::getaddrinfo(host.as_ptr(), ptr::null(), &hints, &mut list) };
    if code != 0 {
        return Err(unresolved(code));
    }
    let mut addresses: Vec<SocketAddr> = Vec::new();
    let mut next = list;
    while !next.is_null() {
        // SAFETY: `next` is an element of the list, which lives until `freeaddrinfo`.
        let element = unsafe { &*next };
        next = element.ai_next;
        match element.ai_family {
            libc::AF_INET => {
                // SAFETY: the family is AF_INET, so it is a `sockaddr_in`.
                let ip = unsafe {
                    (*element.ai_addr.cast::<libc::sockaddr_in>())
                        .sin_addr
                        .s_addr
                };
                addresses.push((Ipv4Addr::from(u32::from_be(ip)), port).into());
            }
            libc::AF_INET6 => {
                // SAFETY: the family is AF_INET6, so it is a `sockaddr_in6`.
                let address = unsafe { *element.ai_addr.cast::<libc::sockaddr_in6>() };
                let ip = Ipv6Addr::from(address.sin6_addr.s6_addr);
                addresses.push(SocketAddrV6::new(ip, port, 0, address.sin6_scope_id).into());
            }
            _ => {}
        }
    }
    // SAFETY: the list that `getaddrinfo` made, and no pointer into it is used any more.
    unsafe { libc::freeaddrinfo(list) };
    Ok(addresses)
}

/// The error for a `getaddrinfo` code. Call it before `errno` changes.
fn unresolved(code: libc::c_int) -> io::Error {
    if code == libc::EAI_SYSTEM {
        // Not the system error's own kind: `NotFound` for a missing file would pass for an unknown name.
        return io::Error::other(io::Error::last_os_error());
    }
    let kind = match code {
        libc::EAI_NONAME | libc::EAI_NODATA => ErrorKind::NotFound,
        _ => ErrorKind::Other,
    };
    // SAFETY: the resolver has a text for every code, which ends with a zero and stays.
    let why = unsafe { CStr::from_ptr(libc::gai_strerror(code)) };
    io::Error::new(kind, why.to_string_lossy().into_owned())
}

/// Looks up all seeds concurrently. A lookup that takes longer than `patience` is not waited for again.
pub async fn look_up(seeds: &[Rc<Seed>], patience: Duration) {
    let mut asked = Vec::new();
    for seed in seeds {
        if !seed.is_asked.replace(true) {
            asked.push(glommio::spawn_local(Rc::clone(seed).look_up()).detach());
        }
    }
    let all = async {
        for answer in asked {
            answer.await;
        }
    };
    all.or(sleep(patience)).await;
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicBool, Ordering},
        thread,
    };

    use glommio::{LocalExecutorBuilder, Placement};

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
        let executor = LocalExecutorBuilder::new(Placement::Unbound).spawn(look_ups);
        executor.unwrap().join().unwrap();
    }

    async fn until_known(seed: &Seed, seeds: &[Rc<Seed>]) {
        while seed.addresses().is_none() {
            look_up(seeds, MOMENT).await;
            sleep(MOMENT).await;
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
    fn the_resolver_tells_who_does_not_exist() {
        for (seed, found) in [
            ("127.0.0.1:8300", "127.0.0.1:8300"),
            ("::1:8300", "[::1]:8300"),
        ] {
            assert_eq!(
                resolve(seed).unwrap(),
                [found.parse::<SocketAddr>().unwrap()]
            );
        }
        // No name server is asked for it.
        for nobody in ["no..such..name:8300", "a"] {
            assert_eq!(resolve(nobody).unwrap_err().kind(), ErrorKind::NotFound);
        }
        let away = unresolved(libc::EAI_AGAIN);
        assert_ne!(away.kind(), ErrorKind::NotFound, "{away}");
    }
}
