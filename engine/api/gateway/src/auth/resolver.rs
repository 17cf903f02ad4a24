//! The ACL resolver: turns a request's token into a principal with compiled permissions.
//!
//! The token is [looked up](lookup) in this server's own state, which may be slightly stale.
//! Tokens share their compiled rules ([`Compiler`]). An executor caches a token until this server applies a change of the token or of one of
//! its policies or roles ([`crate::ClusterView::token_stamp`]), or until the cache entry's TTL expires. A token that was found elsewhere
//! is cached until any ACL change ([`crate::ClusterView::acl_index`]). A client agent's server says which tokens a change has
//! concerned ([`AclResolver::note_changes`]).
//!
//! A server whose state [is old](crate::ClusterView::is_behind) may have missed a deletion, so it has the leader confirm
//! the token of each request that needs a leader anyway ([`AclResolver::bearer_for`]). A state of unknown age may have
//! missed any number of deletions, so a token from it is *provisional*: without the leader it authorizes only DNS, and the
//! reads of requests that have no token.
//!
//! While a token cannot be looked up, `acl.down_policy` may extend its cache entry, but only one with the latest
//! result that any executor has seen ([`TokenLookups`]).
//!
//! Index and stamp are read before the lookup: permissions compiled from a newer state are at worst compiled again.
//! Secrets are compared in constant time, and the map that holds them hashes with a random key.

mod eviction;
mod lookup;

use std::{
    borrow::Cow,
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use ahash::{AHashMap, RandomState};
use curia_acl::{
    ANONYMOUS_SECRET, Access, Authorizer, Compiler, Fallback, Resource, Rule, Rules, Scope, Source,
};
use curia_budget::{Budget, Charge, Kind};
use curia_config::acl::{AclOptions, AclTokens, DownPolicy};
use curia_membership::clients::{TokenChanges, token_tag};
use curia_query::acl::Resolved;
use curia_registry::tokens::{Tokens, View};
use curia_runtime::{
    pacing::{self, Work},
    reactor::yield_round,
    sync::{Permit, Semaphore},
    timer,
};
use curia_state::AclMode;
use subtle::ConstantTimeEq;
use wire::{Failure, ReadMode};

use self::lookup::{Found, Lookup, initial_anonymous};
use super::{
    AccessState, Purpose, ReplicatedMode, hides_secrets, internal,
    lookups::TokenLookups,
    principal::{Bearer, Principal},
    token_not_found,
};
use crate::{Cluster, ServerInfo};

/// Most tokens that an executor caches: two for each of its blocking queries.
pub(super) const TOKENS_CACHED_MAX: usize = 64 * 1024;
/// Most lookups in a server's own state by one executor's blocking queries. Each result is a copy of the token's
/// policies, and thousands of queries wake at once.
pub(super) const WATCHER_LOOKUPS_MAX: u64 = 64;
/// Bytes of rules that are compiled before other tasks run. A single layer is not divided.
const COMPILED_BYTES_AT_ONCE: usize = 32 * 1024;
/// How long the leader's confirmation of a token is used, from the request for it.
pub(super) const CONFIRMED_FOR: Duration = Duration::from_secs(2);
/// Longest wait for that confirmation by a request that needs no leader.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(500);

/// Resolves tokens for one executor. With ACLs off, every token is [`Principal::ANYONE`].
pub struct AclResolver {
    options: AclOptions,
    replicated_mode: Arc<ReplicatedMode>,
    /// The agent's own tokens, which may change while it runs.
    tokens: View,
    datacenter: String,
    node: String,
    hasher: RandomState,
    cache: RefCell<AHashMap<u64, Rc<Bearer>>>,
    charge: RefCell<Charge>,
    /// The number of tokens that have been cached.
    insertions: Cell<u64>,
    lookups: Arc<TokenLookups>,
    compiler: RefCell<Compiler>,
    watcher_lookups: Semaphore,
}

impl AclResolver {
    /// The resolver of one executor. It shares the tokens, their lookups and the replicated mode with the others.
    pub fn new(info: &ServerInfo) -> Rc<Self> {
        let configured = || Tokens::of(info.acl.tokens.clone());
        Rc::new(Self {
            options: info.acl.clone(),
            replicated_mode: Arc::clone(&info.replicated_acl_mode),
            tokens: View::new(info.tokens.clone().unwrap_or_else(configured)),
            datacenter: info.datacenter.clone(),
            node: info.node_name.clone(),
            hasher: RandomState::new(),
            cache: RefCell::default(),
            charge: Budget::process().charge(Kind::Tokens, 0).into(),
            insertions: Cell::new(0),
            lookups: Arc::clone(&info.token_lookups),
            compiler: RefCell::default(),
            watcher_lookups: Semaphore::new(WATCHER_LOOKUPS_MAX),
        })
    }

    /// The mode that this agent enforces now: the stricter of its own and the replicated one.
    #[inline]
    pub fn mode(&self) -> AclMode {
        self.options.mode().max(self.replicated_mode.get())
    }

    /// Whether ACLs are on now.
    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.options.enabled || self.replicated_mode.is_enabled()
    }

    /// This resolver, if ACLs are on now.
    #[inline]
    pub fn enabled(&self) -> Option<&Self> {
        self.is_enabled().then_some(self)
    }

    /// `X-Consul-Default-Acl-Policy`.
    pub fn default_policy(&self) -> &'static str {
        self.mode().max(AclMode::Allow).word()
    }

    /// Whether listing keys needs `list`.
    pub fn lists_need_list(&self) -> bool {
        self.options.enable_key_list_policy
    }

    /// [`Self::bearer_for`] the agent's [own](Purpose::Own) use.
    pub fn bearer_of<G: Cluster>(
        &self,
        gateway: &G,
        secret: &str,
    ) -> impl Future<Output = Result<Principal, Failure>> {
        self.bearer_for(gateway, secret, || Purpose::Own)
    }

    /// The current principal of a token. A long-running request calls this at each use.
    pub async fn bearer_for<G: Cluster>(
        &self,
        gateway: &G,
        secret: &str,
        purpose: impl FnOnce() -> Purpose,
    ) -> Result<Principal, Failure> {
        if let Some(known) = self.known_current(gateway, secret) {
            return known;
        }
        // Boxed, so that a lookup does not enlarge every request's future.
        Box::pin(self.unconfirmed(gateway, secret, purpose())).await
    }

    /// The principal of a read in `mode` whose result has secrets. If `principal` would see them, the leader must confirm
    /// the token: even a state that was current a moment ago may have been cut off from a deletion.
    pub async fn confirm_for_secrets<G: Cluster>(
        &self,
        gateway: &G,
        secret: &str,
        principal: Principal,
        mode: ReadMode,
    ) -> Result<Principal, Failure> {
        if principal.is_anyone() || hides_secrets(&principal) {
            return Ok(principal);
        }
        let lookup = Lookup::AtLeader(match mode {
            ReadMode::Default => ReadMode::Default,
            // In a long outage it fails without a wait.
            ReadMode::Stale | ReadMode::Consistent => ReadMode::Consistent,
        });
        Box::pin(pacing::aside(
            Work::Acl,
            self.resolve(gateway, secret, lookup),
        ))
        .await?
    }

    /// Resolves a token as this agent knows it, and asks the leader if that knowledge is old.
    async fn unconfirmed<G: Cluster>(
        &self,
        gateway: &G,
        secret: &str,
        purpose: Purpose,
    ) -> Result<Principal, Failure> {
        // The state may become current during the lookup.
        let was_behind = gateway.is_behind();
        let confirm = |mode| {
            Box::pin(pacing::aside(
                Work::Acl,
                self.resolve(gateway, secret, Lookup::AtLeader(mode)),
            ))
        };
        if was_behind && purpose == Purpose::ConsistentRead {
            // The monitor of a lock must fail soon in a long outage, and any other lookup could wait the whole hold time.
            return confirm(ReadMode::Consistent).await?;
        }
        let principal = match self.known(gateway, secret) {
            Some(known) => known?,
            None => pacing::aside(Work::Acl, self.uncached(gateway, secret)).await?,
        };
        let is_provisional = principal
            .0
            .as_ref()
            .is_some_and(|bearer| bearer.is_provisional);
        // After a start, all but local reads wait for the first election, however long the outage has lasted.
        let mode = if is_provisional && purpose != Purpose::LocalRead {
            ReadMode::Default
        } else {
            ReadMode::Consistent
        };
        let needs_confirmation = match purpose {
            Purpose::Own => false,
            Purpose::LocalRead if secret == ANONYMOUS_SECRET || secret == self.token_of(None) => {
                false
            }
            Purpose::LocalRead | Purpose::LocalWrite => {
                is_provisional && self.options.down_policy != DownPolicy::Allow
            }
            Purpose::Cluster | Purpose::ConsistentRead => is_provisional || was_behind,
        };
        if needs_confirmation {
            // `acl.down_policy` does not apply: the request may reach another shard's leader, or this one a moment later.
            return confirm(mode).await?;
        }
        if was_behind
            && gateway.is_stalled()
            && let Some(Ok(confirmed)) = timer::timeout(CONFIRMATION_TIMEOUT, confirm(mode)).await
        {
            return confirmed;
        }
        Ok(principal)
    }

    async fn uncached<G: Cluster>(&self, gateway: &G, secret: &str) -> Result<Principal, Failure> {
        let permit = self.permit(gateway).await;
        // Another request may have looked it up while this one has waited.
        if let Some(known) = self.known(gateway, secret) {
            return known;
        }
        if let Some(bearer) = self.newer_than_replayed(gateway, secret) {
            return alive(&bearer);
        }
        let meter = gateway.meter();
        let _timer = meter.begin(crate::metrics::Timed::AclResolveToken);
        let resolved = Box::pin(self.resolve(gateway, secret, Lookup::Here(permit))).await;
        resolved.unwrap_or_else(|why| self.while_down(gateway, secret, why))
    }

    /// On a client agent: a token that `acl.down_policy` extends, if it is newer than the server's replayed state.
    /// Only a leader could replace it, and each request would wait the whole hold time for one.
    fn newer_than_replayed<G: Cluster>(&self, gateway: &G, secret: &str) -> Option<Rc<Bearer>> {
        let extends = matches!(
            self.options.down_policy,
            DownPolicy::ExtendCache | DownPolicy::AsyncCache
        );
        if !extends || gateway.client_state().is_none() || !gateway.is_replayed() {
            return None;
        }
        self.cached_for(secret)
            .filter(|it| it.is_latest() && gateway.acl_index() < it.index.get())
    }

    /// Waits for one of [`WATCHER_LOOKUPS_MAX`] where that applies, for at most the hold time.
    async fn permit<G: Cluster>(&self, gateway: &G) -> Option<Permit<'_>> {
        if !matches!(
            pacing::current(),
            Some(Work::BlockingQuery | Work::LongResult | Work::KeyWatch)
        ) || gateway.client_state().is_some()
        {
            return None;
        }
        let permit = async { self.watcher_lookups.acquire_permit(1).await.ok() };
        timer::timeout(gateway.info().hold, permit).await.flatten()
    }

    /// Looks a token up, and caches the result. The outer error is why it could not be looked up.
    async fn resolve<G: Cluster>(
        &self,
        gateway: &G,
        secret: &str,
        lookup: Lookup<'_>,
    ) -> Result<Result<Principal, Failure>, Failure> {
        let (index, started) = (gateway.acl_index(), self.lookups.start());
        let stamp = gateway.token_stamp(secret);
        let confirmed = matches!(lookup, Lookup::AtLeader(_)).then(Instant::now);
        let found = self.look_up(gateway, secret, lookup).await;
        let has_unknown_age = matches!(found, Found::OfUnknownAge(_));
        let (resolved, stamp) = match found {
            Found::Here(resolved) | Found::OfUnknownAge(resolved) => (resolved, Some(stamp)),
            Found::Elsewhere(Some(resolved)) => (resolved, None),
            Found::Elsewhere(None) if secret == ANONYMOUS_SECRET => (initial_anonymous(), None),
            Found::Elsewhere(None) => {
                self.lookups.not_found(secret);
                return Ok(Err(token_not_found()));
            }
            Found::Nowhere(why) => {
                // A token that was here is deleted. After any change, another may have arrived and been deleted.
                let cached = self.cached_for(secret);
                if cached.is_some_and(|bearer| {
                    bearer.stamp.get().is_some() || bearer.index.get() != index
                }) {
                    self.lookups.not_found(secret);
                }
                return Err(why);
            }
            Found::Unknown(why) => return Err(why),
        };
        // Before the result is recorded: nothing may wait between that and its entry into the cache.
        let mode = self.mode();
        let compiled = self.compile(&resolved).await;
        // A client agent may have moved meanwhile, and asked a server that is behind.
        let index = index.min(gateway.acl_index());
        let stamp = stamp.map(|stamp| stamp.min(gateway.token_stamp(secret)));
        let version = self.lookups.found(secret, &resolved, started);
        // A client agent keeps what it has from a better source, or its checks could not be updated in an outage.
        let is_established = |cached: Rc<Bearer>| cached.is_latest() && !cached.is_provisional;
        let is_provisional =
            has_unknown_age && !self.cached_for(secret).is_some_and(is_established);
        Ok(compiled.and_then(|authorizer| {
            let bearer = Rc::new(Bearer {
                accessor: resolved.accessor,
                secret: resolved.secret,
                expiration_time: resolved.expiration_time,
                authorizer,
                mode,
                index: Cell::new(index),
                stamp: Cell::new(stamp),
                made: Instant::now(),
                last_use: Default::default(),
                visibilities: Default::default(),
                confirmed,
                is_provisional,
                version: Some(version),
            });
            self.keep(secret, &bearer);
            alive(&bearer)
        }))
    }

    /// The secrets of the cached tokens that `acl.down_policy` could extend, and that were looked up at another
    /// [`crate::ClusterView::acl_index`] than `index`.
    pub fn outdated(&self, index: u64) -> Vec<String> {
        let cache = self.cache.borrow();
        let valid = cache
            .values()
            .filter(|bearer| self.is_enabled() && bearer.is_latest() && !bearer.has_expired());
        let outdated = valid.filter(|bearer| bearer.index.get() != index);
        outdated.map(|bearer| bearer.secret.clone()).collect()
    }

    /// On a client agent, whose stamps are its ACL index: that index becomes `index`, because of `changes` alone.
    /// Keeps all other tokens cached.
    pub fn note_changes(&self, changes: &TokenChanges, index: u64) {
        for bearer in self.cache.borrow().values() {
            if bearer.index.get() == changes.since
                && !changes.tags.contains(&token_tag(&bearer.accessor))
            {
                bearer.index.set(index);
                bearer.stamp.update(|stamp| stamp.and(Some(index)));
            }
        }
    }

    /// On a client agent: a server has refused a request with this token, which may be deleted or have other
    /// rules. Looks a cached token up again, and drops it if that fails.
    pub async fn note_refused<G: Cluster>(&self, gateway: &G, secret: &str) {
        if self.cached_for(secret).is_some_and(|it| it.is_latest())
            && self
                .resolve(gateway, secret, Lookup::Here(None))
                .await
                .is_err()
        {
            let slot = self.hasher.hash_one(secret);
            self.cache.borrow_mut().remove(&slot);
        }
    }

    /// On a client agent: a server has answered a request with this token with [`token_not_found`]. That may refer
    /// to another token, which the request names, so the leader is asked. The token is unknown until it answers.
    pub async fn note_unknown<G: Cluster>(&self, gateway: &G, secret: &str) {
        if !self.is_unknown(secret) {
            self.lookups.not_found(secret);
            let _ = self.resolve(gateway, secret, Lookup::Here(None)).await;
        }
    }

    /// Whether the token did not exist when this agent last heard of it.
    pub fn is_unknown(&self, secret: &str) -> bool {
        self.lookups.is_not_found(secret)
    }

    /// On a client agent: a server has acknowledged the logout of this token.
    pub fn note_logout(&self, secret: &str) {
        self.lookups.not_found(secret);
    }

    /// On a client agent: a server has acknowledged the deletion of the token with this accessor id.
    pub fn note_deleted(&self, accessor: &str) {
        for bearer in self.cache.borrow().values() {
            if bearer.accessor.eq_ignore_ascii_case(accessor) {
                self.lookups.not_found(&bearer.secret);
            }
        }
    }

    /// The principal of a token, if that needs neither a lookup nor the leader's confirmation.
    pub fn known_current<G: Cluster>(
        &self,
        gateway: &G,
        secret: &str,
    ) -> Option<Result<Principal, Failure>> {
        if !self.is_enabled() {
            return Some(Ok(Principal::ANYONE));
        }
        let is_behind = gateway.is_behind();
        self.known(gateway, secret).filter(|known| match known {
            Ok(Principal(Some(bearer))) if is_behind && bearer.version.is_some() => bearer
                .confirmed
                .is_some_and(|at| at.elapsed() < CONFIRMED_FOR),
            _ => true,
        })
    }

    /// The principal of a token, if that needs no lookup. It may come from an old state.
    pub fn known<G: Cluster>(
        &self,
        gateway: &G,
        secret: &str,
    ) -> Option<Result<Principal, Failure>> {
        if let Some(recovery) = &self.tokens.now().agent_recovery
            && same(secret, recovery.expose())
        {
            return Some(Ok(self.recovery(secret)));
        }
        let bearer = self.cached_for(secret).filter(|it| it.is_latest())?;
        let is_fresh = bearer.is_unchanged(gateway)
            && bearer.made.elapsed() < self.options.token_ttl
            && (!bearer.is_provisional || gateway.is_behind());
        is_fresh.then(|| alive(&bearer))
    }

    /// On a client agent: the cached principal of a token, if `acl.down_policy` lets it outlast the servers.
    pub fn extendable(&self, secret: &str) -> Option<Principal> {
        let is_tokenless = || secret == self.token_of(None);
        let bearer = self.cached_for(secret);
        let principal = Principal(Some(
            bearer.filter(|bearer| !bearer.is_provisional || is_tokenless())?,
        ));
        (self.options.down_policy != DownPolicy::Deny && principal.is_current())
            .then_some(principal)
    }

    /// The cached principal of a token, even if that is revoked. It names the caller, and must not authorize it.
    pub fn last_seen(&self, secret: &str) -> Option<Principal> {
        Some(Principal(Some(self.cached_for(secret)?)))
    }

    fn cached_for(&self, secret: &str) -> Option<Rc<Bearer>> {
        let slot = self.hasher.hash_one(secret);
        let cached = self.cache.borrow().get(&slot).cloned();
        let bearer =
            cached.filter(|bearer| same(&bearer.secret, secret) && bearer.mode == self.mode())?;
        self.note_use(&bearer);
        Some(bearer)
    }

    /// The server's own tokens, now.
    pub(super) fn own_tokens(&self) -> Rc<AclTokens> {
        self.tokens.now()
    }

    /// The request's token, else the agent's default token, else the anonymous one.
    pub fn token_of<'a>(&self, brought: Option<&'a str>) -> Cow<'a, str> {
        if let Some(brought) = brought {
            return Cow::Borrowed(brought);
        }
        match &self.tokens.now().default {
            Some(own) => Cow::Owned(own.expose().to_owned()),
            None => Cow::Borrowed(ANONYMOUS_SECRET),
        }
    }

    /// The authorizer of a resolved token.
    pub async fn compile(&self, resolved: &Resolved) -> Result<Authorizer, Failure> {
        let mut layers = Vec::new();
        let mut long_policies = Vec::new();
        let mut compiled_bytes = 0;
        for source in Source::split(&resolved.rules, &resolved.services, &resolved.nodes) {
            if compiled_bytes >= COMPILED_BYTES_AT_ONCE {
                compiled_bytes = 0;
                yield_round().await;
            }
            let bytes = source.bytes();
            let is_long_policy = source.is_long_policy();
            let compiled = self.compiler.borrow_mut().layer(source);
            let (layer, is_new) = compiled.map_err(|error| internal(error.to_string()))?;
            compiled_bytes += if is_new { bytes } else { 0 };
            if is_long_policy {
                long_policies.push(layer);
            } else {
                layers.push(layer);
            }
        }
        let mut has_merged = false;
        for group in Compiler::groups(long_policies) {
            if has_merged {
                yield_round().await;
            }
            let (merged, is_new) = (self.compiler.borrow_mut()).merge(group, has_room_to_merge());
            has_merged = is_new;
            layers.extend(merged);
        }
        Ok(Authorizer::of_layers(layers, self.fallback()))
    }

    /// How many tokens are kept compiled.
    #[cfg(test)]
    pub(super) fn cached(&self) -> usize {
        self.cache.borrow().len()
    }

    /// Fills the cache to its limit.
    #[cfg(test)]
    pub(super) fn fill(&self) {
        let mut cache = self.cache.borrow_mut();
        let any = cache.values().next().cloned().expect("one is kept");
        for slot in 0.. {
            if cache.len() >= TOKENS_CACHED_MAX {
                break;
            }
            cache.insert(slot, Rc::clone(&any));
        }
    }

    fn fallback(&self) -> Fallback {
        match self.mode() {
            AclMode::Disabled | AclMode::Allow => Fallback::Allow,
            AclMode::Deny => Fallback::Deny,
        }
    }

    /// The principal of the recovery token, which needs no cluster: it may change this agent and read all nodes.
    fn recovery(&self, secret: &str) -> Principal {
        let rules = Rules::of(vec![
            Rule {
                resource: Resource::Agent,
                scope: Scope::Exact(self.node.clone()),
                access: Access::Write,
            },
            Rule {
                resource: Resource::Node,
                scope: Scope::Prefix(String::new()),
                access: Access::Read,
            },
        ]);
        Principal(Some(Rc::new(Bearer {
            accessor: "agent-recovery".to_owned(),
            secret: secret.to_owned(),
            expiration_time: 0,
            authorizer: Authorizer::new([&rules], self.fallback()),
            mode: self.mode(),
            index: Cell::new(0),
            stamp: Cell::new(None),
            made: Instant::now(),
            last_use: Default::default(),
            visibilities: Default::default(),
            confirmed: None,
            is_provisional: false,
            version: None,
        })))
    }

    /// Applies `acl.down_policy` to a token whose lookup has failed.
    fn while_down<G: Cluster>(
        &self,
        gateway: &G,
        secret: &str,
        why: Failure,
    ) -> Result<Principal, Failure> {
        use AccessState::*;
        let may_extend = |bearer: &Rc<Bearer>| match gateway.client_state() {
            // A client knows of a change only through its lookups, which it repeats after each change.
            Some(ClientAttached | ClientCutOff) => true,
            Some(ClientRestarted) => false,
            // A server has applied the change, which may be the token's deletion.
            Some(
                Primary | Promoted | Unjoined | Starting | Waiting | Restored | PrimaryReplaced
                | Following | CutOff,
            )
            | None => bearer.is_unchanged(gateway),
        };
        let cached = self.cached_for(secret);
        let cached = cached.filter(|bearer| {
            bearer.is_latest() && may_extend(bearer) || curia_fault::planted!(RevokedTokenExtended)
        });
        match (self.options.down_policy, cached) {
            (DownPolicy::ExtendCache | DownPolicy::AsyncCache, Some(bearer)) => alive(&bearer),
            (DownPolicy::Allow, _) => Ok(Principal(Some(Rc::new(Bearer {
                accessor: String::new(),
                secret: secret.to_owned(),
                expiration_time: 0,
                authorizer: Authorizer::new([], Fallback::Allow),
                mode: self.mode(),
                index: Cell::new(0),
                stamp: Cell::new(None),
                made: Instant::now(),
                last_use: Default::default(),
                visibilities: Default::default(),
                confirmed: None,
                is_provisional: false,
                version: None,
            })))),
            _ if self.lookups.is_not_found(secret) => Err(token_not_found()),
            _ => Err(why),
        }
    }
}

/// The permissions of a long-running request, resolved again at each use. Without a token they are those of the
/// agent's default token at that time.
pub struct Rights<G> {
    acl_resolver: Rc<AclResolver>,
    gateway: G,
    brought: Option<String>,
    purpose: Purpose,
}

impl<G: Cluster> Rights<G> {
    /// The permissions of a request with this token.
    pub fn new(
        acl_resolver: &Rc<AclResolver>,
        gateway: &G,
        brought: Option<&str>,
        purpose: Purpose,
    ) -> Self {
        Self {
            acl_resolver: Rc::clone(acl_resolver),
            gateway: gateway.clone(),
            brought: brought.map(str::to_owned),
            purpose,
        }
    }

    /// The current principal.
    pub async fn now(&self) -> Result<Principal, Failure> {
        let resolver = &self.acl_resolver;
        let secret = resolver.token_of(self.brought.as_deref());
        resolver
            .bearer_for(&self.gateway, &secret, || self.purpose)
            .await
    }
}

/// Whether tokens take less than half of their share of the budget. A merged layer only saves time, so it must not
/// evict them.
fn has_room_to_merge() -> bool {
    let budget = Budget::process();
    budget.used_bytes(Kind::Tokens) < budget.unused_bytes_max(Kind::Tokens) / 2
}

/// The token's principal, unless the token has expired.
fn alive(bearer: &Rc<Bearer>) -> Result<Principal, Failure> {
    if bearer.has_expired() {
        Err(token_not_found())
    } else {
        Ok(Principal(Some(Rc::clone(bearer))))
    }
}

/// Compares secrets in constant time. It takes words, because `subtle` has an optimisation barrier for each element.
pub(crate) fn same(a: &str, b: &str) -> bool {
    if a.len() != b.len() {
        return false;
    }
    let (a_words, a_rest) = a.as_bytes().as_chunks();
    let (b_words, b_rest) = b.as_bytes().as_chunks();
    let mut equal = a_rest.ct_eq(b_rest);
    for (a, b) in a_words.iter().zip(b_words) {
        equal &= u64::from_ne_bytes(*a).ct_eq(&u64::from_ne_bytes(*b));
    }
    equal.into()
}
