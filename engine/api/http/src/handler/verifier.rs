//! Verifies the logins of one executor on worker threads, within limits.
//!
//! A login needs no token, so its rate and the number in progress are limited. One thread verifies JWTs and
//! evaluates rules. Each key server has its own thread, so one that hangs delays no other method.
//! At each limit the [heaviest client gives way](shares): its logins run to their end, and its new ones are refused.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_gateway::auth::{forbidden, unix_time_ns};
use curia_login::{
    config::{Config, KeyServer, KeySource},
    fetch::KeyCache,
    jwt::{self, Refusal},
    keys::Key,
    rules,
};
use curia_query::login::Bindings;
use curia_runtime::{
    shares::{self, Holding, Limit, Use},
    worker_thread::WorkerThread,
};
use curia_state::records::AclToken;
use serde_json::Value;

use crate::error::HttpError;

/// Most logins that an executor admits per second, and at once after a pause.
const LOGINS_PER_SECOND_MAX: u32 = 1000;
/// Most logins in progress on an executor.
const LOGINS_AT_ONCE_MAX: usize = 1024;
/// Most of them that wait for one key server.
const KEY_WAITERS_MAX: usize = 512;
/// Most methods whose keys an executor caches; beyond, it empties the cache.
const CACHED_METHODS_MAX: usize = 256;

/// A login in progress. Queued jobs hold a clone, so a login counts after its client has gone.
#[derive(Clone, Default)]
pub struct Permit(Arc<()>);

struct Fetcher {
    cache: Arc<KeyCache>,
    thread: Rc<WorkerThread>,
    waiters: Permit,
}

pub struct Verifier {
    thread: Rc<WorkerThread>,
    /// Whether that thread has evaluated rules.
    has_patterns: Cell<bool>,
    /// By the name of the method.
    fetchers: RefCell<BTreeMap<String, Rc<Fetcher>>>,
    permits: Permit,
    /// When the admitted logins would have ended at the greatest rate.
    busy_until: Cell<Instant>,
    /// The logins of the last second, each with its time.
    recent: RefCell<VecDeque<(Instant, Holding)>>,
}

impl Permit {
    fn one_of(&self, max: usize) -> Result<Self, HttpError> {
        let count = Arc::strong_count(&self.0);
        // The job of a client that has gone has no holding, so the excess needs a bound of its own.
        match count <= max || count <= 2 * max && shares::make_room_for_task(Limit::Logins) {
            true => Ok(self.clone()),
            false => Err(too_many(format!("{max} logins are in progress"))),
        }
    }
}

fn too_many(cause: String) -> HttpError {
    HttpError::busy(format!("rate limit exceeded: {cause}; try again later"))
}

fn internal(why: impl std::fmt::Display) -> HttpError {
    HttpError::internal(why.to_string())
}

fn denied(why: impl std::fmt::Display) -> HttpError {
    forbidden(format!("Permission denied: {why}")).into()
}

impl Verifier {
    pub(crate) fn new() -> Self {
        Self {
            thread: WorkerThread::new("curia-login"),
            has_patterns: Cell::new(false),
            fetchers: RefCell::default(),
            permits: Permit::default(),
            busy_until: Cell::new(Instant::now()),
            recent: RefCell::default(),
        }
    }

    /// Forgets the logins that no longer count towards the rate.
    pub(crate) fn sweep(&self, now: Instant) {
        let mut recent = self.recent.borrow_mut();
        let old = recent.partition_point(|(at, _)| *at + Duration::from_secs(1) <= now);
        recent.drain(..old);
    }

    /// Sweeps the patterns that its thread has compiled for binding rules.
    pub(crate) async fn sweep_patterns(&self) {
        if self.has_patterns.get() {
            // A thread that has ended keeps none.
            let _ = self.thread.run(curia_syntax::go_regex::sweep).await;
        }
    }

    /// Admits a login, or answers 429.
    pub fn admit(&self, now: Instant) -> Result<(Permit, Holding), HttpError> {
        self.sweep(now);
        let second = Duration::from_secs(1);
        let until = self.busy_until.get().max(now) + second / LOGINS_PER_SECOND_MAX;
        if until > now + second && !shares::make_room_for_task(Limit::LoginRate) {
            return Err(too_many(format!(
                "over {LOGINS_PER_SECOND_MAX} logins per second"
            )));
        }
        let permit = self.permits.one_of(LOGINS_AT_ONCE_MAX)?;
        self.busy_until.set(until.min(now + second));
        (self.recent.borrow_mut()).push_back((now, Holding::of_task(Use::RecentLogin)));
        Ok((permit, Holding::of_task(Use::Login)))
    }

    /// The claims of a JWT that the method `name` accepts.
    pub async fn claims(
        &self,
        permit: &Permit,
        name: &str,
        config: &Arc<Config>,
        jwt: &str,
    ) -> Result<Value, HttpError> {
        let verify = async |keys: Arc<[Key]>| {
            let (permit, config, jwt) = (permit.clone(), config.clone(), jwt.to_owned());
            let job = move || {
                let _permit = permit;
                jwt::verify(&jwt, &config, &keys, unix_time_ns() as f64 / 1e9)
            };
            self.thread.run(job).await.map_err(internal)
        };
        let fetcher = match &config.keys {
            KeySource::Given(keys) => return verify(keys[..].into()).await?.map_err(denied),
            KeySource::Server(server) => self.fetcher(name, server),
        };
        let arrived = Instant::now();
        let newer_than = match verify(fetcher.cache.fresh(arrived).unwrap_or_default()).await? {
            // The key may have been published since the last fetch.
            Err(Refusal::UnknownKey) => Some(arrived),
            Err(Refusal::Signature) => None,
            verified => return verified.map_err(denied),
        };
        match verify(fetcher.refresh(newer_than).await?).await? {
            // The caller has no token, so only the log names the key server.
            Err(Refusal::UnknownKey) if fetcher.cache.has_failed() => Err(internal(format!(
                "cannot fetch the keys of auth method {name:?}; the server's log has the cause"
            ))),
            verified => verified.map_err(denied),
        }
    }

    /// A token with the permissions that the rules give to these claims, and no other field set.
    pub async fn permissions(
        &self,
        permit: &Permit,
        bindings: &Arc<Bindings>,
        config: Arc<Config>,
        claims: Value,
        datacenter: &str,
    ) -> Result<AclToken, HttpError> {
        self.has_patterns.set(true);
        let (permit, bindings, datacenter) =
            (permit.clone(), bindings.clone(), datacenter.to_owned());
        let job = move || {
            let _permit = permit;
            rules::bind(&bindings.rules, &config, &claims, &datacenter)
        };
        self.thread
            .run(job)
            .await
            .map_err(internal)?
            .map_err(denied)
    }

    fn fetcher(&self, method: &str, server: &KeyServer) -> Rc<Fetcher> {
        let mut fetchers = self.fetchers.borrow_mut();
        if let Some(known) = fetchers.get(method).filter(|it| it.cache.server == *server) {
            return Rc::clone(known);
        }
        if fetchers.len() >= CACHED_METHODS_MAX {
            fetchers.clear();
        }
        let fetcher = Rc::new(Fetcher {
            cache: Arc::new(KeyCache::new(server.clone())),
            thread: WorkerThread::new("curia-jwks"),
            waiters: Permit::default(),
        });
        fetchers.insert(method.to_owned(), Rc::clone(&fetcher));
        fetcher
    }
}

impl Fetcher {
    async fn refresh(&self, newer_than: Option<Instant>) -> Result<Arc<[Key]>, HttpError> {
        let (cache, waiter) = (self.cache.clone(), self.waiters.one_of(KEY_WAITERS_MAX)?);
        let keys = self.thread.run(move || {
            let _waiter = waiter;
            cache.refresh(newer_than).unwrap_or_default()
        });
        keys.await.map_err(internal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_are_limited_in_rate_and_number() {
        let (verifier, mut permits) = (Verifier::new(), Vec::new());
        let now = Instant::now();
        let mut admit_all = |now| loop {
            match verifier.admit(now) {
                Ok(permit) => permits.push(permit),
                Err(refusal) => break (permits.len(), refusal.text),
            }
        };
        let (admitted, why) = admit_all(now);
        assert!(admitted == LOGINS_PER_SECOND_MAX as usize && why.contains("per second"));
        let later = now + Duration::from_secs(1);
        let (admitted, why) = admit_all(later);
        assert!(admitted == LOGINS_AT_ONCE_MAX && why.contains("in progress"));
        permits.pop();
        assert!(verifier.admit(later).is_ok());
    }

    #[test]
    fn another_client_logs_in_at_either_limit() {
        use curia_runtime::pacing::{self, Account, Paced, Work};
        curia_runtime::executor::block_on(Paced::new(Work::OtherRequest, async {
            let verifier = Verifier::new();
            let begun = Instant::now();
            let admit = |address, now| {
                let id = curia_budget::ClientId::new(0, address, 0);
                pacing::set_account(Some(Account::new(id, "", None)));
                verifier.admit(now).ok()
            };
            let mut permits = Vec::new();
            for now in [begun, begun + Duration::from_secs(1)] {
                permits.extend(std::iter::from_fn(|| admit(1, now)));
                assert!(admit(2, now).is_some() && admit(1, now).is_none());
            }
            assert_eq!(permits.len(), LOGINS_AT_ONCE_MAX);
        }));
    }

    #[test]
    fn the_key_caches_are_limited_and_follow_their_configuration() {
        let server = |url: &str| KeyServer {
            url: url.to_owned(),
            is_issuer: false,
            ca_certificates: String::new(),
        };
        let verifier = Verifier::new();
        let first = verifier.fetcher("m", &server("a"));
        assert!(Rc::ptr_eq(&first, &verifier.fetcher("m", &server("a"))));
        assert!(!Rc::ptr_eq(&first, &verifier.fetcher("m", &server("b"))));
        for number in 0..CACHED_METHODS_MAX {
            verifier.fetcher(&number.to_string(), &server("a"));
        }
        assert_eq!(verifier.fetchers.borrow().len(), 1);
    }
}
