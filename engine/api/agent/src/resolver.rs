//! Resolves the host names of checks on worker threads.
//!
//! The system's resolver blocks: it reads files, and may wait many seconds for a name server. So each name that is
//! being looked up has a thread, and a silent name server delays only the checks of its own names. Checks of one
//! name share a lookup, which outlives their timeouts. IP addresses need no resolver.

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    rc::Rc,
};

use curia_runtime::{notify::Notifier, resolve::resolve_host, worker_thread::WorkerThread};

use crate::slots::Slots;

/// Threads that are kept for the next lookups.
const IDLE_THREADS_MAX: usize = 4;

/// Ports that are known without `/etc/services`, which containers often lack.
const COMMON_SERVICES: &str =
    "ftp 21/tcp\nssh 22/tcp\nsmtp 25/tcp\nhttp 80/tcp\nhttps 443/tcp\ndomain 53/udp";

/// Resolves a host; may block.
type Resolve = fn(&str, u16) -> io::Result<Vec<SocketAddr>>;

/// The lookups in progress, and their threads.
pub(crate) struct Resolver {
    lookups: RefCell<BTreeMap<String, Rc<Lookup>>>,
    idle: RefCell<Vec<Rc<WorkerThread>>>,
    slots: Slots,
}

#[derive(Default)]
struct Lookup {
    found: OnceCell<Result<Vec<SocketAddr>, String>>,
    ended: Notifier,
}

impl Resolver {
    pub(crate) fn new() -> Rc<Self> {
        Rc::new(Self {
            lookups: RefCell::default(),
            idle: RefCell::default(),
            slots: Slots::new(),
        })
    }

    /// Addresses of a host, which is this machine if empty. The port is a number, or a name for `protocol`,
    /// which is `tcp` or `udp`.
    pub(crate) async fn resolve(
        self: &Rc<Self>,
        protocol: &str,
        host: &str,
        port: &str,
    ) -> Result<Vec<SocketAddr>, String> {
        let port = match port.parse() {
            Ok(port) => port,
            Err(_) => self.port(protocol, port).await?,
        };
        if host.is_empty() {
            return Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]);
        }
        if let Ok(ip) = host.parse::<IpAddr>() {
            return Ok(vec![(ip, port).into()]);
        }
        let found = self.look_up(host, resolve_host).await;
        let mut found = found.map_err(|why| format!("dial {protocol}: {why}"))?;
        found.iter_mut().for_each(|address| address.set_port(port));
        Ok(found)
    }

    async fn look_up(
        self: &Rc<Self>,
        host: &str,
        resolve: Resolve,
    ) -> Result<Vec<SocketAddr>, String> {
        let is_new = !self.lookups.borrow().contains_key(host);
        let lookup = Rc::clone(
            self.lookups
                .borrow_mut()
                .entry(host.to_owned())
                .or_default(),
        );
        if is_new {
            let (resolver, lookup, host) = (Rc::clone(self), Rc::clone(&lookup), host.to_owned());
            let run = async move {
                let name = host.clone();
                let found = resolver.on_thread(move || resolve(&name, 0)).await;
                let found = found.map_err(|error| format!("lookup {host}: {error}"));
                resolver.lookups.borrow_mut().remove(&host);
                lookup.found.get_or_init(|| found);
                lookup.ended.notify_all();
            };
            curia_runtime::spawn_local(run).detach();
        }
        loop {
            match lookup.found.get() {
                Some(found) => return found.clone(),
                None => lookup.ended.next().await,
            }
        }
    }

    async fn port(&self, protocol: &str, name: &str) -> Result<u16, String> {
        let read = || std::fs::read_to_string("/etc/services");
        let services = self.on_thread(read).await;
        port_named(&services.unwrap_or_default(), protocol, name)
            .or_else(|| port_named(COMMON_SERVICES, protocol, name))
            .ok_or_else(|| format!("dial {protocol}: lookup {protocol}/{name}: unknown port"))
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let _slot = self.slots.take().await;
        let thread = self.idle.borrow_mut().pop();
        let thread = thread.unwrap_or_else(|| WorkerThread::new("curia-names"));
        let result = thread.run(job).await?;
        let mut idle = self.idle.borrow_mut();
        idle.push(thread);
        idle.truncate(IDLE_THREADS_MAX);
        result
    }
}

/// The port of a name or alias in a text of the format services(5).
fn port_named(services: &str, protocol: &str, name: &str) -> Option<u16> {
    services.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let official = words.next()?;
        let port = words
            .next()?
            .strip_suffix(protocol)?
            .strip_suffix('/')?
            .parse()
            .ok()?;
        let named = words
            .chain([official])
            .any(|word| word.eq_ignore_ascii_case(name));
        named.then_some(port)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_found_by_name_or_alias() {
        let services = "# ports\nntp 123/udp\nhttp\t80/tcp www # web\n";
        assert_eq!(port_named(services, "tcp", "HTTP"), Some(80));
        assert_eq!(port_named(services, "tcp", "www"), Some(80));
        assert_eq!(port_named(services, "tcp", "ntp"), None);
        assert_eq!(port_named(services, "udp", "ntp"), Some(123));
        assert_eq!(port_named(services, "tcp", "web"), None);
        assert_eq!(port_named(COMMON_SERVICES, "tcp", "ssh"), Some(22));
    }

    #[test]
    fn slow_names_delay_no_other_and_are_looked_up_once() {
        use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
        static ENDED: AtomicUsize = AtomicUsize::new(0);
        let slow: Resolve = |_, _| {
            std::thread::sleep(std::time::Duration::from_secs(5));
            ENDED.fetch_add(1, Relaxed);
            Ok(Vec::new())
        };
        let run = async move || {
            let resolver = Resolver::new();
            let ask = |number: usize| {
                let (resolver, name) = (Rc::clone(&resolver), format!("n{}", number % 20));
                curia_runtime::spawn_local(async move { resolver.look_up(&name, slow).await })
            };
            let waiting: Vec<_> = (0..60).map(ask).collect();
            resolver
                .look_up("quick", |_, _| Ok(Vec::new()))
                .await
                .unwrap();
            assert_eq!(ENDED.load(Relaxed), 0);
            for lookup in waiting {
                lookup.await.unwrap();
            }
            assert_eq!(ENDED.load(Relaxed), 20);
            assert_eq!(resolver.idle.borrow().len(), IDLE_THREADS_MAX);
        };
        curia_runtime::executor::spawn_thread(run).join().unwrap();
    }
}
