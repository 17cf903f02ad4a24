//! Resolves host names, and keeps the last good addresses through an outage of DNS.
//!
//! `ureq` resolves before each request, also if it has an open connection. A lookup cannot be cancelled, so it has a
//! thread, and a name has one lookup at a time.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Condvar, Mutex, mpsc},
    thread,
    time::{Duration, Instant},
};

use ureq::{
    Error,
    config::Config,
    http::Uri,
    unversioned::{
        resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver},
        transport::{NextTimeout, time},
    },
};

use crate::unsent;

/// How long a request waits for a lookup if it has earlier addresses. A later result serves the next request.
const REFRESH_WAIT: Duration = Duration::from_millis(300);

/// Asks `R`, and falls back on its last result for the same host and port.
#[derive(Debug, Default)]
pub(crate) struct LastGood<R = DefaultResolver> {
    resolver: Arc<R>,
    known: Arc<Known>,
}

#[derive(Debug, Default)]
struct Known {
    names: Mutex<HashMap<String, Name>>,
    lookup_ended: Condvar,
}

#[derive(Debug, Default)]
struct Name {
    addresses: Option<Vec<SocketAddr>>,
    is_looked_up: bool,
}

impl<R: Resolver> LastGood<R> {
    /// Updates the addresses of `name` within `patience`, by the lookup that is running or by `look_up`.
    fn refresh(
        &self,
        name: &str,
        patience: Duration,
        look_up: impl FnOnce() -> Result<ResolvedSocketAddrs, Error> + Send + 'static,
    ) -> Result<(), Error> {
        let began = Instant::now();
        let late = Error::Timeout(ureq::Timeout::Resolve);
        let mut names = self.known.names.lock().expect(POISONED);
        if names.entry(name.to_owned()).or_default().is_looked_up {
            let ended = &self.known.lookup_ended;
            let waited =
                ended.wait_timeout_while(names, patience, |names| names[name].is_looked_up);
            names = waited.expect(POISONED).0;
            if names[name].addresses.is_some() {
                return Ok(());
            }
            if names[name].is_looked_up {
                return Err(late);
            }
        }
        let known = Arc::clone(&self.known);
        let key = name.to_owned();
        let (sender, result) = mpsc::channel();
        thread::Builder::new().spawn(move || {
            let found = look_up();
            let mut names = known.names.lock().expect(POISONED);
            let name = names.entry(key).or_default();
            name.is_looked_up = false;
            if let Ok(addresses) = &found {
                name.addresses = Some(addresses.to_vec());
            }
            known.lookup_ended.notify_all();
            let _ = sender.send(found.map(drop));
        })?;
        names.entry(name.to_owned()).or_default().is_looked_up = true;
        drop(names);
        let left = patience.saturating_sub(began.elapsed());
        result.recv_timeout(left).unwrap_or(Err(late))
    }

    fn addresses(&self, name: &str) -> Option<ResolvedSocketAddrs> {
        let names = self.known.names.lock().expect(POISONED);
        let mut addresses = self.empty();
        for address in names.get(name)?.addresses.as_ref()? {
            addresses.push(*address);
        }
        Some(addresses)
    }
}

impl<R: Resolver> Resolver for LastGood<R> {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        let unlimited = NextTimeout {
            after: time::Duration::NotHappening,
            ..timeout
        };
        let host = uri.host().unwrap_or_default();
        if host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            return self.resolver.resolve(uri, config, unlimited);
        }
        let name = format!("{:?} {host} {:?}", uri.scheme(), uri.port_u16());
        let patience = match self.addresses(&name) {
            Some(_) => REFRESH_WAIT.min(*timeout.after),
            None => *timeout.after,
        };
        let resolver = Arc::clone(&self.resolver);
        let uri = uri.clone();
        let config = config.clone();
        let refreshed = self.refresh(&name, patience, move || {
            resolver.resolve(&uri, &config, unlimited)
        });
        (self.addresses(&name))
            .ok_or_else(|| unsent(refreshed.err().unwrap_or(Error::HostNotFound)))
    }
}

const POISONED: &str = "no holder of the addresses panics";

#[cfg(test)]
mod tests {
    use super::*;

    /// A name server that gives the answers of a channel, and is silent while that has none.
    #[derive(Debug)]
    struct Scripted(Mutex<mpsc::Receiver<Option<SocketAddr>>>);

    impl Resolver for Scripted {
        fn resolve(
            &self,
            _: &Uri,
            _: &Config,
            _: NextTimeout,
        ) -> Result<ResolvedSocketAddrs, Error> {
            let answer = self.0.lock().unwrap().recv().ok().flatten();
            let mut addresses = self.empty();
            addresses.push(answer.ok_or(Error::HostNotFound)?);
            Ok(addresses)
        }
    }

    #[test]
    fn the_last_good_address_outlasts_a_failing_or_silent_name_server() {
        let (answers, script) = mpsc::channel();
        let resolver = LastGood {
            resolver: Arc::new(Scripted(Mutex::new(script))),
            known: Arc::default(),
        };
        let resolve = |uri| {
            let timeout = NextTimeout {
                after: time::Duration::NotHappening,
                reason: ureq::Timeout::Global,
                per_read: None,
                per_write: None,
            };
            let found = resolver.resolve(&Uri::from_static(uri), &Config::default(), timeout);
            found.ok().map(|addresses| addresses[0])
        };
        let [old, new] = [1, 2].map(|last| Some(SocketAddr::from(([127, 0, 0, last], 1))));
        answers.send(None).unwrap();
        assert_eq!(resolve("http://a:1"), None);
        answers.send(old).unwrap();
        assert_eq!(resolve("http://a:1"), old);
        for (uri, address) in [("http://a:1/path", old), ("http://b:1", None)] {
            answers.send(None).unwrap();
            assert_eq!(resolve(uri), address);
        }
        assert_eq!(resolve("http://a:1"), old);
        // The answer comes too late for its own request.
        answers.send(new).unwrap();
        assert!((0..100).any(|_| resolve("http://a:1") == new));
    }

    #[test]
    fn a_silent_name_server_holds_one_thread_for_a_name() {
        let (_answers, script) = mpsc::channel();
        let resolver = LastGood {
            resolver: Arc::new(Scripted(Mutex::new(script))),
            known: Arc::default(),
        };
        let timeout = NextTimeout {
            after: time::Duration::Exact(Duration::from_millis(1)),
            reason: ureq::Timeout::Global,
            per_read: None,
            per_write: None,
        };
        for _ in 0..20 {
            let found =
                resolver.resolve(&Uri::from_static("http://a:1"), &Config::default(), timeout);
            assert!(found.is_err());
        }
        // Each thread has a reference.
        assert_eq!(Arc::strong_count(&resolver.resolver), 2);
    }
}
