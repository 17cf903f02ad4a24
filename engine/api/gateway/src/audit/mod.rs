//! The audit log: two events for each request of a client, at its start and at its end.
//!
//! ```text
//! event   the text of the events
//! sink    the queues, and the thread that writes the file
//! ```
//!
//! An event names the accessor of the request's token. If that token is not cached at the start, both events are
//! queued after the end, when it usually is.
//!
//! Invariant: no request waits for the audit log, neither for its file nor for the lookup of a token.

mod event;
mod sink;

use std::{
    cell::Cell,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_acl::ANONYMOUS_SECRET;
use curia_io::random::random_u64;
use curia_runtime::{
    clock::unix_time,
    log_throttle::{LogThrottle, left_out},
    pacing::{self, Work},
};
pub use event::{AuditedRequest, HIDDEN, Protocol};
use event::{Calendar, Payload, Time};
pub use sink::{AuditLog, AuditWriter};

use crate::{
    Cluster,
    auth::{AclResolver, Principal},
};

/// The status of a request that ended without a response, because its client had gone. nginx uses the same.
pub const STATUS_ABANDONED: u16 = 499;
/// Most lookups of tokens that one executor runs for the audit log. Further events have no accessor.
const LOOKUPS_MAX: usize = 1024;
/// Between two warnings about a full queue.
const WARNING_PAUSE: Duration = Duration::from_secs(10);

/// The resolver and its gateway. It is a trait so that [`Audited`] need not be generic.
trait Tokens {
    fn resolver(&self) -> &AclResolver;
    fn known(&self, secret: &str) -> Option<Principal>;
    fn look_up<'a>(&'a self, secret: &'a str) -> Pin<Box<dyn Future<Output = ()> + 'a>>;
}

impl<G: Cluster> Tokens for (Rc<AclResolver>, G) {
    fn resolver(&self) -> &AclResolver {
        &self.0
    }

    fn known(&self, secret: &str) -> Option<Principal> {
        self.0.known(&self.1, secret)?.ok()
    }

    fn look_up<'a>(&'a self, secret: &'a str) -> Pin<Box<dyn Future<Output = ()> + 'a>> {
        Box::pin(async move { drop(self.0.bearer_of(&self.1, secret).await) })
    }
}

/// Records the requests of one executor.
pub struct Auditor {
    log: Arc<AuditLog>,
    executor: u16,
    /// `None` with ACLs off.
    tokens: Option<Box<dyn Tokens>>,
    next_id: Cell<u128>,
    calendar: Calendar,
    lookups: Cell<usize>,
    warnings: LogThrottle,
}

impl Auditor {
    /// The auditor of `executor`.
    pub fn new<G: Cluster>(
        log: Arc<AuditLog>,
        executor: u16,
        resolver: Option<Rc<AclResolver>>,
        gateway: G,
    ) -> Rc<Self> {
        Rc::new(Self {
            log,
            executor,
            tokens: resolver.map(|it| Box::new((it, gateway)) as Box<dyn Tokens>),
            next_id: Cell::new(u128::from(random_u64()) << 64 | u128::from(random_u64())),
            calendar: Calendar::default(),
            lookups: Cell::new(0),
            warnings: LogThrottle::new(WARNING_PAUSE),
        })
    }

    /// Whether requests of this kind are recorded.
    pub fn covers(&self, is_write: bool) -> bool {
        is_write || !self.log.writes_only
    }

    /// Records the start of a request.
    pub fn begin(self: &Rc<Self>, request: &AuditedRequest<'_>) -> Audited {
        let began = self.calendar.format(unix_time());
        let id = self.next_id.replace(self.next_id.get().wrapping_add(1));
        let (mut principal, mut unresolved) = (None, None);
        if let Some(tokens) = &self.tokens {
            let secret = tokens.resolver().token_of(request.token);
            principal = tokens.known(&secret);
            unresolved = principal.is_none().then(|| (secret.into_owned(), began));
        }
        let accessor = principal.as_ref().map_or("", Principal::accessor);
        let payload = Payload::new(id, &began, accessor, request, self.secret_of(request));
        if unresolved.is_none() {
            self.push(&payload, &began, None);
        }
        Audited(Box::new(Entry {
            auditor: Rc::clone(self),
            payload,
            unresolved,
            end: None,
        }))
    }

    /// The text to hide in a request. With ACLs off any token is accepted, and could hide what a request has done.
    fn secret_of<'r>(&self, request: &AuditedRequest<'r>) -> &'r str {
        let is_secret = |token: &&str| self.tokens.is_some() && *token != ANONYMOUS_SECRET;
        request.token.filter(is_secret).unwrap_or_default()
    }

    fn push(&self, payload: &Payload, time: &Time, status: Option<u16>) {
        // The writer's thread counts the drops in the log too, but not while it is blocked.
        if !(self.log).push(self.executor, |out| payload.append_event(out, time, status))
            && let Some(others) = self.warnings.speak(Instant::now())
        {
            log::warn!(
                target: "agent.audit",
                "an audit event was dropped because its file is too slow; use a faster disk, or audit.writes_only{}",
                left_out(others)
            );
        }
    }

    /// The gauges of the whole process.
    pub fn metrics(&self) -> [(&'static str, f64); 2] {
        let [written, dropped] = self.log.totals();
        [
            ("curia.audit.written", written as f64),
            ("curia.audit.dropped", dropped as f64),
        ]
    }
}

/// A request whose end is yet to be recorded. Dropping it records that the client has gone.
pub struct Audited(Box<Entry>);

struct Entry {
    auditor: Rc<Auditor>,
    payload: Payload,
    /// If the start is not recorded yet: the token, and the time.
    unresolved: Option<(String, Time)>,
    /// The time and status of the response.
    end: Option<(Time, u16)>,
}

impl Audited {
    /// Replaces the description of the request, in the events that are still to be recorded.
    pub fn restate(&mut self, request: &AuditedRequest<'_>) {
        let secret = self.0.auditor.secret_of(request);
        self.0.payload.set_request(request, secret);
    }

    /// Records the end of the request, with its HTTP status or the equivalent of its outcome.
    pub fn complete(self, status: u16) {
        let mut entry = self.0;
        let auditor = &entry.auditor;
        entry.end = Some((auditor.calendar.format(unix_time()), status));
        // A client agent forwards a token without looking it up, and some endpoints need none.
        if let (Some((secret, _)), Some(tokens)) = (&entry.unresolved, &auditor.tokens)
            && tokens.known(secret).is_none()
            && !(status == 403 && tokens.resolver().is_unknown(secret))
            && auditor.lookups.get() < LOOKUPS_MAX
        {
            auditor.lookups.update(|count| count + 1);
            pacing::spawn(Work::OtherRequest, async move {
                if let (Some((secret, _)), Some(tokens)) =
                    (&entry.unresolved, &entry.auditor.tokens)
                {
                    tokens.look_up(secret).await;
                }
                entry.auditor.lookups.update(|count| count - 1);
                drop(entry);
            });
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let auditor = &self.auditor;
        if let (Some((secret, began)), Some(tokens)) = (&self.unresolved, &auditor.tokens) {
            let principal = (tokens.known(secret)).or_else(|| tokens.resolver().last_seen(secret));
            (self.payload).set_accessor(principal.as_ref().map_or("", Principal::accessor));
            auditor.push(&self.payload, began, None);
        }
        let abandoned = || (auditor.calendar.format(unix_time()), STATUS_ABANDONED);
        let (time, status) = self.end.unwrap_or_else(abandoned);
        auditor.push(&self.payload, &time, Some(status));
    }
}
