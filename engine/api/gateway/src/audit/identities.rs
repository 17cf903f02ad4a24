//! Finds and caches what an event says of a token: its accessor, its description and the time of its creation.
//!
//! The resolver knows only the accessor, so the token is read once more, and again after it has changed. An identity
//! names a caller, and never authorizes one.

use std::{cell::RefCell, pin::Pin, rc::Rc, sync::Arc};

use ahash::RandomState;
use curia_acl::{ANONYMOUS_SECRET, Access};
use curia_budget::{Budget, Kind, Lru};
use curia_query::{AclQuery, acl::View};
use serde::Deserialize;
use wire::{FailureKind, ReadMode, Uuid};

use super::text::{TEXT_BYTES_MAX, string};
use crate::{
    Cluster,
    auth::{AclResolver, Principal, ask, is_same_secret, unix_time_ns},
};

/// Most identities that an executor caches. Those of deleted tokens would otherwise fill the budget.
const IDENTITIES_MAX: usize = 16 * 1024;
/// Identities that an executor keeps although half of the share for tokens is used.
const IDENTITIES_MIN: usize = 256;

/// A token as its events show it.
pub(super) struct Identity {
    pub(super) secret: Box<str>,
    /// The field `auth`.
    pub(super) json: Arc<[u8]>,
    /// The most that its rules grant. It is known at least for the tokens of requests that bring none.
    pub(super) grant: Option<Access>,
    validity: Validity,
}

/// For how long an identity holds.
enum Validity {
    /// It was read from the state, and holds while the token has this stamp.
    Stamp(u64),
    /// Only the resolver knows the token. It holds while the token has this stamp and this accessor.
    Resolved(u64, Box<str>),
}

/// The fields of a token that are recorded.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Token {
    #[serde(rename = "AccessorID")]
    accessor: String,
    description: Option<String>,
    create_time: Option<String>,
}

impl Identity {
    fn new(secret: &str, token: &Token, grant: Option<Access>, validity: Validity) -> Rc<Self> {
        let mut json = br#"{"accessor_id":"#.to_vec();
        string(&mut json, &token.accessor, secret, TEXT_BYTES_MAX);
        for (start, value) in [
            (r#","description":"#, &token.description),
            (r#","create_time":"#, &token.create_time),
        ] {
            if let Some(value) = value {
                json.extend_from_slice(start.as_bytes());
                string(&mut json, value, secret, TEXT_BYTES_MAX);
            }
        }
        json.push(b'}');
        Rc::new(Self {
            secret: secret.into(),
            json: json.into(),
            grant,
            validity,
        })
    }

    fn of_principal(secret: &str, principal: &Principal, stamp: u64) -> Rc<Self> {
        let accessor = principal.accessor();
        let token = Token {
            accessor: accessor.to_owned(),
            ..Token::default()
        };
        let validity = Validity::Resolved(stamp, accessor.into());
        Self::new(secret, &token, Some(principal.greatest_grant()), validity)
    }

    fn heap_bytes(&self) -> usize {
        let accessor_bytes = match &self.validity {
            Validity::Stamp(_) => 0,
            Validity::Resolved(_, accessor) => accessor.len(),
        };
        size_of::<Self>() + self.secret.len() + self.json.len() + accessor_bytes
    }
}

/// Caches an identity. Half of the share is left to the resolver, which cannot evict identities.
fn keep(by_hash: &mut Lru<u64, Rc<Identity>>, hash: u64, identity: &Rc<Identity>) {
    by_hash.insert(hash, Rc::clone(identity), identity.heap_bytes());
    let is_half_used =
        |it: &Budget| it.room_bytes(Kind::Tokens) < it.used_bytes(Kind::Tokens) as isize;
    while by_hash.len() > IDENTITIES_MAX
        || by_hash.len() > IDENTITIES_MIN && is_half_used(by_hash.budget())
    {
        by_hash.pop();
    }
}

/// One executor's identities. It is a trait so that an entry of the audit log need not be generic.
pub(super) trait Identities {
    fn resolver(&self) -> &AclResolver;

    /// As [`Lru::sweep`].
    fn sweep(&self);

    /// The identity of a token, if that needs no lookup.
    fn known(&self, secret: &str) -> Option<Rc<Identity>>;

    /// Whether a token is valid, if the resolver knows that without a lookup.
    fn is_valid(&self, secret: &str) -> Option<bool>;

    /// The identity that the resolver last saw for a token, even if that is revoked.
    fn last_seen(&self, secret: &str) -> Option<Rc<Identity>>;

    fn look_up<'a>(
        &'a self,
        secret: &'a str,
    ) -> Pin<Box<dyn Future<Output = Option<Rc<Identity>>> + 'a>>;
}

pub(super) struct Cache<G> {
    resolver: Rc<AclResolver>,
    gateway: G,
    hasher: RandomState,
    by_hash: RefCell<Lru<u64, Rc<Identity>>>,
}

impl<G: Cluster> Cache<G> {
    pub(super) fn new(resolver: Rc<AclResolver>, gateway: G) -> Self {
        Self {
            resolver,
            gateway,
            hasher: RandomState::new(),
            by_hash: Lru::new(Budget::process(), Kind::Tokens).into(),
        }
    }

    fn insert(&self, identity: Rc<Identity>) -> Rc<Identity> {
        let hash = self.hasher.hash_one(&*identity.secret);
        keep(&mut self.by_hash.borrow_mut(), hash, &identity);
        identity
    }

    async fn read(&self, secret: &str) -> Option<Rc<Identity>> {
        let (resolver, gateway) = (&self.resolver, &self.gateway);
        let stamp = gateway.token_stamp(secret);
        let resolved = |principal: &Principal| Identity::of_principal(secret, principal, stamp);
        // The recovery token is not stored, and must not leave this agent.
        if let Some(Ok(principal)) = resolver.known(gateway, secret)
            && Uuid::parse(principal.accessor()).is_none()
        {
            return Some(self.insert(resolved(&principal)));
        }
        let query = AclQuery::TokenSelf {
            secret: secret.to_owned(),
            view: View {
                now_ns: unix_time_ns(),
                hide_secrets: true,
            },
        };
        match ask::<_, Option<Token>>(gateway, ReadMode::Stale, &query.into()).await {
            Ok(Some(token)) => {
                let mut grant = None;
                if secret == ANONYMOUS_SECRET || secret == resolver.token_of(None) {
                    grant = Some(
                        resolver
                            .bearer_of(gateway, secret)
                            .await
                            .ok()?
                            .greatest_grant(),
                    );
                }
                Some(self.insert(Identity::new(secret, &token, grant, Validity::Stamp(stamp))))
            }
            Err(why) if why.kind != FailureKind::Forbidden => None,
            // The leader or the primary datacenter may have it.
            Ok(None) | Err(_) => {
                let principal = resolver.bearer_of(gateway, secret).await.ok()?;
                (!principal.accessor().is_empty()).then(|| self.insert(resolved(&principal)))
            }
        }
    }
}

impl<G: Cluster> Identities for Cache<G> {
    fn resolver(&self) -> &AclResolver {
        &self.resolver
    }

    fn sweep(&self) {
        self.by_hash.borrow_mut().sweep();
    }

    fn known(&self, secret: &str) -> Option<Rc<Identity>> {
        let mut by_hash = self.by_hash.borrow_mut();
        let identity = by_hash.get(&self.hasher.hash_one(secret))?;
        let now = self.gateway.token_stamp(secret);
        let holds = match &identity.validity {
            Validity::Stamp(stamp) => *stamp == now,
            Validity::Resolved(stamp, accessor) => {
                let principal = self.resolver.known(&self.gateway, secret)?.ok()?;
                *stamp == now && principal.accessor() == &**accessor
            }
        };
        (holds && is_same_secret(&identity.secret, secret)).then(|| Rc::clone(identity))
    }

    fn is_valid(&self, secret: &str) -> Option<bool> {
        match self.resolver.known(&self.gateway, secret) {
            Some(principal) => Some(principal.is_ok()),
            None => self.resolver.is_unknown(secret).then_some(false),
        }
    }

    fn last_seen(&self, secret: &str) -> Option<Rc<Identity>> {
        let known = self.resolver.known(&self.gateway, secret);
        let principal = (known.and_then(Result::ok)).or_else(|| self.resolver.last_seen(secret))?;
        Some(Identity::of_principal(secret, &principal, 0))
    }

    fn look_up<'a>(
        &'a self,
        secret: &'a str,
    ) -> Pin<Box<dyn Future<Output = Option<Rc<Identity>>> + 'a>> {
        Box::pin(async move {
            // Another request may have looked it up meanwhile.
            match self.known(secret) {
                None => self.read(secret).await,
                known => known,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cache that was given one identity more than [`IDENTITIES_MAX`], while the first stayed in use.
    fn filled(budget: &Budget) -> Lru<u64, Rc<Identity>> {
        let mut by_hash = Lru::new(budget, Kind::Tokens);
        let identity = Identity::of_principal("secret", &Principal::ANYONE, 0);
        for hash in 0..=IDENTITIES_MAX as u64 {
            keep(&mut by_hash, hash, &identity);
            assert!(by_hash.get(&0).is_some());
        }
        by_hash
    }

    #[test]
    fn one_identity_too_many_evicts_only_the_least_recently_used() {
        let mut by_hash = filled(&Budget::default());
        assert_eq!(by_hash.len(), IDENTITIES_MAX);
        assert!(by_hash.get(&1).is_none());
    }

    #[test]
    fn identities_leave_half_of_the_share_to_the_resolver() {
        let budget = Budget::new(16 << 20);
        let half = budget.room_bytes(Kind::Tokens) as usize / 2;
        let by_hash = filled(&budget);
        assert!((half - 1024..=half).contains(&budget.used_bytes(Kind::Tokens)));
        drop(by_hash);
        let _resolver = budget.charge(Kind::Tokens, half);
        assert_eq!(filled(&budget).len(), IDENTITIES_MIN);
    }
}
