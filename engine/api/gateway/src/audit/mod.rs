//! The audit log: an event at the start of a client's request, and one at its end.
//!
//! ```text
//! text         what a caller has sent, as bounded text without its token
//! objects      the keys of a transaction, the object of an ACL write
//! identities   the accessor and description of a token
//! response     the status, and the outcome and index of a write
//! event        the lines
//! held         the start events that the end of their request may replace
//! strangers    the share of callers without a valid token
//! sink         the queues, and the thread that writes the file
//! ```
//!
//! If a token's identity is not cached, a task looks it up beside the request, and the events wait for that task.
//!
//! The request's token is hidden wherever the request repeats it. A caller could use that to blank its event, so it
//! applies only to a UUID, which is part of no route, and to another text that may be a real token.
//!
//! Invariant: no request waits for the file, and only a logout for the lookup of its token.

mod event;
mod held;
mod identities;
mod objects;
mod response;
mod sink;
mod strangers;
mod text;

use std::{
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_acl::{ANONYMOUS_SECRET, Access};
use curia_io::random::random_u64;
use curia_runtime::{
    clock::unix_time,
    log_throttle::{LogThrottle, left_out},
    pacing::{self, Work},
};
use curia_state::AclMode;
pub use event::{AuditedRequest, Protocol};
use event::{Calendar, Event, FRAME_BYTES, id_of, request_json};
use held::{Start, Ticket};
use identities::{Cache, Identities, Identity};
pub use objects::Object;
pub use response::Effect;
pub use sink::{AuditLog, AuditWriter};
pub use text::{HIDDEN, abbreviated, has_byte, text_of};
use wire::Uuid;

use crate::{Cluster, auth::AclResolver};

/// The status of a request that ended without a response, because its client had gone. nginx uses the same.
pub const STATUS_ABANDONED: u16 = 499;
/// Most lookups of tokens that one executor runs for the audit log. Further events have what the resolver knows.
const LOOKUPS_MAX: usize = 1024;
/// Between two warnings about a full queue.
const WARNING_PAUSE: Duration = Duration::from_secs(10);
/// The field `auth` for an unknown token, and with ACLs off.
const NO_IDENTITY: &[u8] = br#"{"accessor_id":""}"#;

/// Records the requests of one executor.
pub struct Auditor {
    log: Arc<AuditLog>,
    executor: u16,
    identities: Box<dyn Identities>,
    /// The halves of the next request's id.
    next_id: Cell<[u64; 2]>,
    /// [`NO_IDENTITY`], in the form that events share.
    no_identity: Arc<[u8]>,
    calendar: Calendar,
    lookups: Cell<usize>,
    warnings: LogThrottle,
}

impl Auditor {
    /// As [`curia_budget::Lru::sweep`], for the identities of tokens.
    pub fn sweep(&self) {
        self.identities.sweep();
    }

    /// `None` with ACLs off.
    fn identities(&self) -> Option<&dyn Identities> {
        let identities = &*self.identities;
        identities.resolver().is_enabled().then_some(identities)
    }

    /// The auditor of `executor`.
    pub fn new<G: Cluster>(
        log: Arc<AuditLog>,
        executor: u16,
        resolver: Rc<AclResolver>,
        gateway: G,
    ) -> Rc<Self> {
        Rc::new(Self {
            log,
            executor,
            identities: Box::new(Cache::new(resolver, gateway)),
            next_id: Cell::new([random_u64(), random_u64()]),
            no_identity: NO_IDENTITY.into(),
            calendar: Calendar::default(),
            lookups: Cell::new(0),
            warnings: LogThrottle::new(WARNING_PAUSE),
        })
    }

    /// Whether all requests of this kind are recorded.
    #[inline]
    pub fn covers(&self, is_write: bool) -> bool {
        self.log.covers(is_write)
    }

    /// Begins the record of a request. Its start is recorded once it is [admitted](Audited::admit), or else with its end.
    pub fn begin(self: &Rc<Self>, request: &AuditedRequest<'_>, is_write: bool) -> Audited {
        let [upper, lower] = self.next_id.get();
        let mut entry = Entry {
            auditor: Rc::clone(self),
            id: self.next_id.replace([upper, lower.wrapping_add(2)]),
            protocol: request.protocol,
            began: unix_time(),
            identity: OnceCell::new(),
            uncached: None,
            request: RefCell::default(),
            is_start_recorded: Cell::new(false),
            held_start: Cell::new(None),
            is_withheld: request.is_renewal && self.log.omits_renewals(),
            is_tokenless: true,
            needs_no_rule: request.needs_no_rule,
            defers_start: false,
            objects: Cell::default(),
            effect: Cell::new(if is_write {
                Effect::Write
            } else {
                Effect::Read
            }),
            end: Cell::new(None),
        };
        let mut is_worth_lookup = false;
        if let Some(identities) = self.identities() {
            entry.is_tokenless = request.token.is_none_or(|token| token == ANONYMOUS_SECRET);
            entry.defers_start =
                entry.is_tokenless && identities.resolver().mode() == AclMode::Deny;
            let secret = identities.resolver().token_of(request.token);
            match identities.known(&secret) {
                Some(identity) => entry.identity = identity.into(),
                None => {
                    is_worth_lookup = !identities.resolver().is_unknown(&secret);
                    entry.uncached = Some(secret.into_owned());
                }
            }
        }
        entry.describe(request);
        let entry = Rc::new(entry);
        if is_worth_lookup && self.lookups.get() < LOOKUPS_MAX {
            self.lookups.update(|count| count + 1);
            let entry = Rc::clone(&entry);
            pacing::spawn(Work::OtherRequest, async move {
                entry.identify().await;
                entry.auditor.lookups.update(|count| count - 1);
            });
        }
        Audited(entry)
    }

    fn push(&self, replaced: Option<Ticket>, event: impl FnOnce(&mut Vec<u8>)) {
        if !self.log.push(self.executor, replaced, event) {
            self.warn_of_drop();
        }
    }

    fn hold(&self, start: Start) -> Option<Ticket> {
        let ticket = self.log.hold(self.executor, start);
        if ticket.is_none() {
            self.warn_of_drop();
        }
        ticket
    }

    /// The writer's thread counts the drops in the log too, but not while it is blocked.
    fn warn_of_drop(&self) {
        if let Some(others) = self.warnings.admit(Instant::now()) {
            log::warn!(
                target: "agent.audit",
                "an audit event was dropped because its file is too slow; use a faster disk, or audit.writes_only{}",
                left_out(others)
            );
        }
    }

    /// The gauges of the whole process; `None` until the log is first enabled.
    pub fn metrics(&self) -> Option<[(&'static str, f64); 3]> {
        let [written, dropped] = self.log.totals();
        self.log.has_started().then_some([
            ("curia.audit.written", written as f64),
            ("curia.audit.dropped", dropped as f64),
            ("curia.audit.omitted", self.log.omitted() as f64),
        ])
    }
}

/// A request whose end is yet to be recorded. Dropping it records that the client has gone.
pub struct Audited(Rc<Entry>);

impl Audited {
    /// Records the start of a request that the agent's own rules have not refused.
    #[inline]
    pub fn admit(&self) {
        if self.0.uncached.is_none() && !self.0.defers_start {
            self.0.record_start();
        }
    }

    /// Replaces the description of the request, in the events that are still to be recorded.
    pub fn restate(&mut self, request: &AuditedRequest<'_>) {
        self.0.describe(request);
    }

    /// Names the request's objects, in place of any earlier ones.
    pub fn name(&self, objects: Vec<Object>) {
        self.0.objects.set(objects);
    }

    /// Notes the effect of a write, in place of any earlier one. A read stays a read.
    pub fn note(&self, effect: Effect) {
        if self.0.effect.get() != Effect::Read {
            self.0.effect.set(effect);
        }
    }

    /// Whether it is a write whose effect has not been noted.
    pub fn lacks_effect(&self) -> bool {
        self.0.effect.get() == Effect::Write
    }

    /// Waits for the identity of the request's token. A request that deletes this token calls it first.
    pub async fn identify(&self) {
        self.0.identify().await;
    }

    /// Records the end of the request, with its HTTP status or the equivalent of its outcome.
    pub fn complete(self, status: u16) {
        self.0.end(status);
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        self.0.end(STATUS_ABANDONED);
    }
}

/// What is known of a request. Dropping it queues the events that are still missing.
struct Entry {
    auditor: Rc<Auditor>,
    /// The halves of the first event's id. The second has the next one.
    id: [u64; 2],
    protocol: Protocol,
    /// Since 1970, like the end.
    began: Duration,
    identity: OnceCell<Rc<Identity>>,
    /// The token, if its identity was not cached.
    uncached: Option<String>,
    request: RefCell<Described>,
    is_start_recorded: Cell<bool>,
    /// Present if the end may replace the start.
    held_start: Cell<Option<Ticket>>,
    /// Both events wait for the end, and are recorded only if the request has not succeeded.
    is_withheld: bool,
    /// It has brought no token, or ACLs are off.
    is_tokenless: bool,
    needs_no_rule: bool,
    /// Its start waits for its end, which shows whether the request [is limited](Self::is_limited).
    defers_start: bool,
    objects: Cell<Vec<Object>>,
    effect: Cell<Effect>,
    /// The time and status of the response.
    end: Cell<Option<(Duration, u16)>>,
}

/// The field `request`.
#[derive(Default)]
struct Described {
    json: Arc<[u8]>,
    /// The same with the token left in, while that may turn out to be no secret.
    unhidden: Option<Arc<[u8]>>,
}

impl Entry {
    /// The text to hide. With ACLs off any token is accepted, and none is hidden.
    fn secret(&self) -> &str {
        let known = self.identity.get().map(|it| &*it.secret);
        let token = known.or(self.uncached.as_deref());
        token.filter(|it| *it != ANONYMOUS_SECRET).unwrap_or("")
    }

    fn describe(&self, request: &AuditedRequest<'_>) {
        let is_in_doubt = (self.uncached.as_ref()).is_some_and(|it| Uuid::parse(it).is_none());
        self.request.replace(Described {
            json: request_json(id_of(self.id), request, self.secret()),
            unhidden: is_in_doubt.then(|| request_json(id_of(self.id), request, "")),
        });
    }

    async fn identify(&self) {
        if let (None, Some(secret)) = (self.identity.get(), &self.uncached)
            && let Some(identities) = self.auditor.identities()
            && let Some(identity) = identities.look_up(secret).await
        {
            self.identity.get_or_init(|| identity);
            if !self.defers_start && self.end.get().is_none() {
                self.record_start();
            }
        }
    }

    fn end(&self, status: u16) {
        if self.end.get().is_none() {
            self.end.set(Some((unix_time(), status)));
        }
    }

    fn record_start(&self) {
        if self.is_withheld || self.is_start_recorded.replace(true) {
            return;
        }
        let start = Start {
            id: self.id,
            protocol: self.protocol,
            time: self.began,
            auth: Arc::clone(self.auth()),
            request: Arc::clone(&self.request.borrow().json),
        };
        let auditor = &self.auditor;
        if auditor.log.omits_starts() {
            self.held_start.set(auditor.hold(start));
        } else {
            auditor.push(None, |out| start.append_to(&auditor.calendar, out));
        }
    }

    /// The field `auth`.
    fn auth(&self) -> &Arc<[u8]> {
        let identity = self.identity.get();
        identity.map_or(&self.auditor.no_identity, |identity| &identity.json)
    }

    /// Whether anybody could have caused these events, so that they get only the allowance of [`strangers`].
    fn is_limited(&self, status: u16, effect: Effect) -> bool {
        let is_applied = response::is_applied(status, effect);
        if is_applied && (!self.is_tokenless || self.needs_no_rule) {
            return false;
        }
        let is_refused = !is_applied && response::is_refusal(status);
        let Some(identities) = self.auditor.identities() else {
            return is_refused;
        };
        if !self.is_tokenless {
            return match &self.uncached {
                Some(secret) if self.identity.get().is_none() => {
                    !identities.is_valid(secret).unwrap_or(status == 200)
                }
                // The identity of an expired token stays until that is deleted.
                _ => is_refused && identities.is_valid(self.secret()) == Some(false),
            };
        }
        if is_refused || identities.resolver().mode() != AclMode::Deny {
            return is_refused;
        }
        // The status tells too little: anybody may destroy a session that does not exist, or cause a 500.
        let last_seen = || identities.last_seen(self.uncached.as_ref()?);
        let identity = self.identity.get().cloned().or_else(last_seen);
        match identity.and_then(|identity| identity.grant) {
            Some(Access::Write) => false,
            Some(Access::Deny) => true,
            Some(_) => effect != Effect::Read || !self.auditor.covers(false),
            None => !is_applied,
        }
    }

    /// Takes the length of the missing events from the allowance of [`strangers`], or else counts the request.
    #[cold]
    fn fits_allowance(&self, status: u16, objects_bytes: usize) -> bool {
        let Auditor { log, executor, .. } = &*self.auditor;
        let request = &self.request.borrow().json;
        let is_start_missing = !self.is_start_recorded.get() && !log.omits_starts();
        let events = 1 + usize::from(is_start_missing);
        let bytes = events * (FRAME_BYTES + self.auth().len() + request.len()) + objects_bytes;
        let fits = log.admits_stranger(*executor, bytes);
        if !fits {
            let address = strangers::address_in(request);
            log.omit(*executor, self.held_start.get(), status, address);
        }
        fits
    }

    /// Decides what stands for a token that no lookup has found.
    fn settle_token(&mut self, status: u16) {
        let (None, Some(secret), Some(identities)) = (
            self.identity.get(),
            &self.uncached,
            self.auditor.identities(),
        ) else {
            return;
        };
        if let Some(identity) = identities.last_seen(secret) {
            self.identity = identity.into();
            return;
        }
        // A request that has succeeded with such a token has needed none.
        if (status == 200 || identities.resolver().is_unknown(secret))
            && let Some(unhidden) = self.request.get_mut().unhidden.take()
        {
            self.request.get_mut().json = unhidden;
            self.uncached = None;
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let (time, status) = self.end.get().unwrap_or((self.began, STATUS_ABANDONED));
        let effect = self.effect.get();
        let has_effect = !matches!(effect, Effect::Rejected(_));
        if std::mem::take(&mut self.is_withheld) && status == 200 && has_effect {
            return;
        }
        let is_limited = self.is_limited(status, effect);
        self.settle_token(status);
        let objects = self.objects.take();
        let objects = objects::json(&objects, self.secret(), status, has_effect);
        if is_limited && !self.fits_allowance(status, objects.len()) {
            return;
        }
        self.record_start();
        let request = self.request.borrow();
        let end = Event {
            id: id_of(self.id).wrapping_add(1),
            protocol: self.protocol,
            time: &self.auditor.calendar.format(time),
            auth: self.auth(),
            request: &request.json,
            end: Some((&objects, status, effect)),
        };
        let start = self.held_start.get();
        self.auditor.push(start, |out| end.append_to(out));
    }
}
