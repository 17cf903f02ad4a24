//! The sender of a request, and the checks of its permissions.
//!
//! A principal shares its token with the cache of the [resolver](super::resolver), so a long-running request can see that
//! the token has changed or expired.

use std::{
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
    time::Instant,
};

use curia_acl::{ANONYMOUS_ACCESSOR, Access, Authorizer, Resource};
use curia_budget::{Budget, Kind, Lru};
use curia_runtime::clock::unix_time;
use curia_state::AclMode;
use wire::{Failure, texts};

use super::{forbidden, internal, lookups::Version};
use crate::Cluster;

/// When a cached token was last used.
#[derive(Default)]
pub(super) struct LastUse {
    /// The number of tokens that had been cached by then.
    pub(super) insertions: Cell<u64>,
    pub(super) sweeps_since: Cell<u32>,
}

/// The results of [`Authorizer::key_visibility`], by prefix.
type Visibilities = RefCell<Lru<Box<[u8]>, u64>>;

/// A token with its compiled permissions.
pub(super) struct Bearer {
    pub(super) accessor: String,
    pub(super) secret: String,
    /// ns since 1970; 0 for never.
    pub(super) expiration_time: u64,
    pub(super) authorizer: Authorizer,
    /// Of `authorizer`, which never changes. Boxed, because few tokens watch a prefix with hidden keys.
    pub(super) visibilities: OnceCell<Box<Visibilities>>,
    /// The mode whose default policy `authorizer` has.
    pub(super) mode: AclMode,
    /// [`crate::ClusterView::acl_index`] when it was looked up, or last known to be unchanged.
    pub(super) index: Cell<u64>,
    /// [`crate::ClusterView::token_stamp`] then, if this server's own state had it.
    pub(super) stamp: Cell<Option<u64>>,
    pub(super) made: Instant,
    pub(super) last_use: LastUse,
    /// When the leader was asked, if this is its confirmation.
    pub(super) confirmed: Option<Instant>,
    /// Whether only a state of unknown age vouches for it.
    pub(super) is_provisional: bool,
    /// `None` for permissions that come from the configuration.
    pub(super) version: Option<Version>,
}

impl Bearer {
    /// Whether this agent has learned of no change since the lookup that may concern the token.
    pub(super) fn is_unchanged<G: Cluster>(&self, gateway: &G) -> bool {
        match self.stamp.get() {
            Some(stamp) => stamp == gateway.token_stamp(&self.secret),
            None => self.index.get() == gateway.acl_index(),
        }
    }

    pub(super) fn is_latest(&self) -> bool {
        self.version.as_ref().is_none_or(Version::is_latest)
    }

    pub(super) fn has_expired(&self) -> bool {
        self.expiration_time > 0 && self.expiration_time <= unix_time_ns()
    }
}

/// The sender of a request and its permissions. With ACLs disabled, everything is permitted.
#[derive(Clone)]
pub struct Principal(pub(super) Option<Rc<Bearer>>);

impl Principal {
    /// The principal of every request to a server without ACLs.
    pub const ANYONE: Self = Self(None);

    /// Whether ACLs are off.
    pub fn is_anyone(&self) -> bool {
        self.0.is_none()
    }

    /// The accessor ID of its token; empty if it has none.
    pub fn accessor(&self) -> &str {
        self.0.as_ref().map_or("", |bearer| &bearer.accessor)
    }

    /// Whether both have the same compiled permissions, which are immutable. Their tokens may differ.
    pub fn is(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(one), Some(other)) => one.authorizer.is(&other.authorizer),
            (one, other) => one.is_none() && other.is_none(),
        }
    }

    /// Whether its token is still valid with these permissions, as far as this agent has seen.
    pub fn is_current(&self) -> bool {
        let is_current = |bearer: &Rc<Bearer>| bearer.is_latest() && !bearer.has_expired();
        self.0.as_ref().is_none_or(is_current)
    }

    /// As [`Authorizer::greatest_grant`].
    pub(crate) fn greatest_grant(&self) -> Access {
        (self.0.as_ref()).map_or(Access::Write, |bearer| bearer.authorizer.greatest_grant())
    }

    /// Whether it has this access to a resource.
    pub fn may(&self, resource: Resource, name: &[u8], wanted: Access) -> bool {
        match &self.0 {
            None => true,
            Some(bearer) => bearer.authorizer.allows(resource, name, wanted),
        }
    }

    /// Fails with Consul's message unless it has this access to a resource.
    pub fn must(&self, resource: Resource, name: &[u8], wanted: Access) -> Result<(), Failure> {
        match self.may(resource, name, wanted) {
            true => Ok(()),
            false => Err(forbidden(self.lacks(resource, name, wanted))),
        }
    }

    /// Whether no name of a resource is hidden from it.
    pub fn may_read_all(&self, resource: Resource) -> bool {
        match &self.0 {
            None => true,
            Some(bearer) => bearer.authorizer.may_read_all(resource),
        }
    }

    /// Whether it may change a resource under every name.
    pub(super) fn may_write_all(&self, resource: Resource) -> bool {
        (self.0.as_ref()).is_none_or(|bearer| bearer.authorizer.may_write_all(resource))
    }

    /// Whether it may change a resource under some name.
    pub fn may_write_any(&self, resource: Resource) -> bool {
        (self.0.as_ref()).is_none_or(|bearer| bearer.authorizer.may_write_any(resource))
    }

    /// Whether everything under a prefix may be changed.
    pub fn may_write_prefix(&self, prefix: &[u8]) -> bool {
        match &self.0 {
            None => true,
            Some(bearer) => bearer.authorizer.may_write_prefix(prefix),
        }
    }

    /// Whether no key under a prefix is hidden from it.
    pub fn may_read_prefix(&self, prefix: &[u8]) -> bool {
        match &self.0 {
            None => true,
            Some(bearer) => bearer.authorizer.may_read_prefix(prefix),
        }
    }

    /// Whether any key under a prefix may be seen.
    pub fn may_read_some(&self, prefix: &[u8]) -> bool {
        match &self.0 {
            None => true,
            Some(bearer) => bearer.authorizer.may_read_some(prefix),
        }
    }

    /// The names of its key rules under a prefix, and whether each is exact.
    pub(super) fn key_rules_within<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], bool)> {
        (self.0.iter()).flat_map(move |bearer| bearer.authorizer.key_rules_within(prefix))
    }

    /// A digest of which keys under a prefix it may read; 0 if all. A native watch needs it for each reply, so it is
    /// kept with the token.
    pub(super) fn key_visibility(&self, prefix: &[u8]) -> u64 {
        let Some(bearer) = &self.0 else { return 0 };
        if let Some(kept) = bearer.visibilities.get()
            && let Some(digest) = kept.borrow_mut().get(prefix)
        {
            return *digest;
        }
        let digest = bearer.authorizer.key_visibility(prefix);
        if digest != 0 {
            let empty = || Box::new(Lru::bounded(Budget::process(), Kind::Tokens).into());
            let mut kept = bearer.visibilities.get_or_init(empty).borrow_mut();
            kept.insert(prefix.into(), digest, 2 * prefix.len());
        }
        digest
    }

    /// Whether responses say that results were filtered. As in Consul, those to the anonymous token do not.
    pub fn reports_filtering(&self) -> bool {
        let named = |bearer: &Rc<Bearer>| bearer.accessor != ANONYMOUS_ACCESSOR;
        self.0.as_ref().is_some_and(named)
    }

    /// Refuses to delete the token that the request itself was made with.
    pub fn must_not_be(&self, accessors: &[String]) -> Result<(), Failure> {
        let own = self.0.as_ref().map_or("", |bearer| &bearer.accessor);
        match accessors.iter().any(|id| id.eq_ignore_ascii_case(own)) {
            false => Ok(()),
            true => Err(internal(
                "Deletion of the request's authorization token is not permitted",
            )),
        }
    }

    /// Consul's message for a missing permission.
    pub fn lacks(&self, resource: Resource, name: &[u8], wanted: Access) -> String {
        let accessor = self.0.as_ref().map_or("", |bearer| &bearer.accessor);
        let is_anonymous = accessor == ANONYMOUS_ACCESSOR;
        let principal = match is_anonymous {
            true => "anonymous token".to_owned(),
            false => format!("token with AccessorID '{accessor}'"),
        };
        let on = match resource.is_named() && !name.is_empty() {
            true => format!(" on \"{}\"", String::from_utf8_lossy(name)),
            false => String::new(),
        };
        let hint = match is_anonymous {
            true => texts::ANONYMOUS_HINT,
            false => "",
        };
        let (resource, wanted) = (resource.word(), wanted.word());
        let (denied, lacks) = (texts::PERMISSION_DENIED, texts::LACKS_PERMISSION);
        format!("{denied}: {principal}{lacks}'{resource}:{wanted}'{on}{hint}")
    }
}

/// The time, ns since 1970.
pub fn unix_time_ns() -> u64 {
    unix_time().as_nanos() as u64
}
