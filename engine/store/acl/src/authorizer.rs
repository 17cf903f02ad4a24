//! Decides what a token may do, from all of its policies together.
//!
//! Precedence is Consul's: the exact rule for the name, else the rule with the longest prefix, else the
//! default policy. Several grants for the same name or prefix are merged first ([`Access::merged`]).
//!
//! Prefixes are sorted, and each holds the position of the longest other prefix that it starts with.
//! The longest prefix of a name is the last prefix that does not sort after the name, or one reached
//! from it through those positions: everything that sorts between a prefix of the name and the name
//! starts with that prefix.
//!
//! An authorizer consists of layers, which tokens [share](crate::Compiler). It decides as one layer with all their
//! rules would.

use std::{borrow::Cow, cmp::Ordering, sync::Arc};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{Access, Resource, Rule, Rules, Scope};

/// The decision where no rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// Everything but what concerns the ACL itself (`default_policy = "allow"`).
    Allow,
    /// Nothing (`default_policy = "deny"`).
    Deny,
}

/// A token's policies, compiled.
#[derive(Clone, Debug)]
pub struct Authorizer {
    layers: Box<[Layer]>,
    fallback: Fallback,
}

/// Compiled rules that several authorizers may share: the grants of each resource.
#[derive(Clone, Debug)]
pub struct Layer(Arc<[Grants]>);

impl Layer {
    pub(crate) fn new<'a>(policies: impl IntoIterator<Item = &'a Rules>) -> Self {
        let mut grants = vec![Grants::default(); Resource::ALL.len()];
        for rule in policies.into_iter().flat_map(Rules::iter) {
            grants[rule.resource as usize].add(rule);
        }
        grants.iter_mut().for_each(Grants::settle);
        Self(grants.into())
    }

    /// One layer that decides as all of `layers` do together.
    pub(crate) fn merged(layers: &[Self]) -> Self {
        let mut grants = vec![Grants::default(); Resource::ALL.len()];
        for layer in layers {
            for (all, more) in grants.iter_mut().zip(&*layer.0) {
                all.add_all(more);
            }
        }
        grants.iter_mut().for_each(Grants::settle);
        Self(grants.into())
    }

    /// The number of its rules for names and prefixes.
    pub(crate) fn rules(&self) -> usize {
        let rules_of = |grants: &Grants| grants.exact.len() + grants.prefixes.len();
        self.0.iter().map(rules_of).sum()
    }

    /// Identifies it for as long as it exists.
    pub(crate) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// What it has allocated, bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let bytes_of = |grants: &Grants| {
            let exact = grants.exact.iter().map(|(name, _)| name);
            let names = exact.chain(grants.prefixes.iter().map(|it| &it.prefix));
            size_of::<Grants>()
                + grants.exact.capacity() * size_of::<(Box<[u8]>, Access)>()
                + grants.prefixes.capacity() * size_of::<PrefixGrant>()
                + names.map(|it| it.len().next_multiple_of(16)).sum::<usize>()
        };
        self.0.iter().map(bytes_of).sum()
    }

    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// The grants of one resource in all layers.
#[derive(Clone, Copy)]
struct Merged<'a>(&'a [Layer], Resource);

/// The grants of one resource.
#[derive(Clone, Debug, Default)]
struct Grants {
    whole: Option<Access>,
    /// Ordered by name.
    exact: Vec<(Box<[u8]>, Access)>,
    /// Ordered by prefix.
    prefixes: Vec<PrefixGrant>,
    /// Whether any name or prefix is denied.
    has_denial: bool,
}

#[derive(Clone, Debug)]
struct PrefixGrant {
    prefix: Box<[u8]>,
    access: Access,
    /// The longest other prefix that this one begins with.
    parent: Option<u32>,
}

impl Authorizer {
    /// All of the policies together.
    pub fn new<'a>(policies: impl IntoIterator<Item = &'a Rules>, fallback: Fallback) -> Self {
        Self::of_layers(vec![Layer::new(policies)], fallback)
    }

    /// All of the layers together.
    pub fn of_layers(layers: Vec<Layer>, fallback: Fallback) -> Self {
        let layers = layers.into();
        Self { layers, fallback }
    }

    /// Whether both share all their layers and the default policy, and therefore decide alike.
    pub fn is(&self, other: &Self) -> bool {
        let own = self.layers.iter().map(Layer::address);
        self.fallback == other.fallback && own.eq(other.layers.iter().map(Layer::address))
    }

    /// Whether `wanted` of `resource` is granted for this name; the name does not count where the
    /// resource has none.
    pub fn allows(&self, resource: Resource, name: &[u8], wanted: Access) -> bool {
        match self.granted(resource, name) {
            Some(granted) => granted >= wanted,
            None => self.otherwise(resource),
        }
    }

    /// The rule by which [`Self::allows`] decides for this name; `None` if the default policy does. Where names
    /// compare without case, the rule has its name in lower case.
    pub fn deciding_rule(&self, resource: Resource, name: &[u8]) -> Option<Rule> {
        let access = self.granted(resource, name)?;
        let (grants, name) = (self.of(resource), folded(resource, name));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (resource, scope) = match grants.longest_prefix(&name) {
            _ if grants.whole().is_some() => (resource, Scope::Whole),
            _ if !resource.is_named() => (Resource::Operator, Scope::Whole),
            Some((bytes, _)) if grants.exactly(&name).is_none() => {
                (resource, Scope::Prefix(text(&name[..bytes])))
            }
            _ => (resource, Scope::Exact(text(&name))),
        };
        Some(Rule {
            resource,
            scope,
            access,
        })
    }

    /// Whether the ACL itself may be seen or changed, or an archive of everything taken.
    pub fn allows_acl(&self, wanted: Access) -> bool {
        self.allows(Resource::Acl, b"", wanted)
    }

    /// Whether everything under `prefix` may be changed: what the prefix itself is granted, unless
    /// a rule beneath it grants less.
    pub fn may_write_prefix(&self, prefix: &[u8]) -> bool {
        let keys = self.of(Resource::Key);
        if keys.within(prefix).any(|granted| granted < Access::Write) {
            return false;
        }
        match keys.by_prefix(prefix) {
            Some(granted) => granted == Access::Write,
            None => self.otherwise(Resource::Key),
        }
    }

    /// Whether every key under `prefix` may be seen: the prefix may, and no rule beneath refuses.
    pub fn may_read_prefix(&self, prefix: &[u8]) -> bool {
        let keys = self.of(Resource::Key);
        if keys.denies_within(prefix) {
            return false;
        }
        match keys.by_prefix(prefix) {
            Some(granted) => granted >= Access::Read,
            None => self.otherwise(Resource::Key),
        }
    }

    /// Whether any key under `prefix` may be read, including keys that do not exist yet.
    pub fn may_read_some(&self, prefix: &[u8]) -> bool {
        let keys = self.of(Resource::Key);
        let own = match keys.by_prefix(prefix) {
            Some(granted) => granted >= Access::Read,
            None => self.otherwise(Resource::Key),
        };
        own || keys.within(prefix).any(|granted| granted >= Access::Read)
    }

    /// The names of the key rules under `prefix`, and whether each is exact. A name may be repeated.
    pub fn key_rules_within<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], bool)> {
        let layers = self.of(Resource::Key).layers();
        let rules = layers.flat_map(move |layer| layer.within(prefix));
        rules.map(|(name, is_exact, _)| (name, is_exact))
    }

    /// A digest of which keys under `prefix` may be read, the same on every server; 0 if all may.
    pub fn key_visibility(&self, prefix: &[u8]) -> u64 {
        if self.may_read_prefix(prefix) {
            return 0;
        }
        let keys = self.of(Resource::Key);
        let is_readable = |granted: Option<Access>| {
            granted.map_or(self.otherwise(Resource::Key), |it| it >= Access::Read)
        };
        let rules = keys.layers().flat_map(|layer| layer.within(prefix));
        let digests = rules.map(|(name, is_exact, _)| {
            let granted = match is_exact {
                true => keys.by_name(name),
                false => keys.by_prefix(name),
            };
            let seed = u64::from(is_exact) << 1 | u64::from(is_readable(granted));
            xxh3_64_with_seed(name, seed)
        });
        // Servers may divide the same rules into other layers, so a rule counts once.
        let mut digests = Vec::from_iter(digests);
        digests.sort_unstable();
        digests.dedup();
        let rest = 1 + u64::from(is_readable(keys.by_prefix(prefix)));
        digests.into_iter().fold(rest, u64::wrapping_add).max(1)
    }

    /// Whether all of `resource` may be seen: granted for every name, and refused for none.
    pub fn may_read_all(&self, resource: Resource) -> bool {
        let grants = self.of(resource);
        if grants.denies_within(b"") {
            return false;
        }
        grants.by_prefix(b"").is_some() || self.otherwise(resource)
    }

    /// Whether all of `resource` may be changed: granted for every name, and less for none.
    pub fn may_write_all(&self, resource: Resource) -> bool {
        let grants = self.of(resource);
        let by_default = grants
            .by_prefix(b"")
            .map_or(self.otherwise(resource), |it| it == Access::Write);
        by_default && grants.within(b"").all(|access| access == Access::Write)
    }

    /// Whether any of `resource` may be changed.
    pub fn may_write_any(&self, resource: Resource) -> bool {
        let grants = self.of(resource);
        if grants.within(b"").any(|access| access == Access::Write) {
            return true;
        }
        grants.by_prefix(b"").is_none() && self.otherwise(resource)
    }

    /// The most that any rule grants, whatever the default policy and other rules decide.
    pub fn greatest_grant(&self) -> Access {
        let all = self.layers.iter().flat_map(|layer| &*layer.0);
        let granted = all.flat_map(|grants| {
            let exact = grants.exact.iter().map(|(_, access)| *access);
            let prefixes = grants.prefixes.iter().map(|grant| grant.access);
            exact.chain(prefixes).chain(grants.whole)
        });
        granted.max().unwrap_or(Access::Deny)
    }

    fn of(&self, resource: Resource) -> Merged<'_> {
        Merged(&self.layers, resource)
    }

    fn granted(&self, resource: Resource, name: &[u8]) -> Option<Access> {
        if resource.is_named() {
            return self.of(resource).by_name(&folded(resource, name));
        }
        let own = self.of(resource).whole();
        match resource {
            Resource::Mesh | Resource::Peering => own.or(self.of(Resource::Operator).whole()),
            _ => own,
        }
    }

    /// The decision where no rule matches. The resource `acl` is never allowed by default.
    fn otherwise(&self, resource: Resource) -> bool {
        self.fallback == Fallback::Allow && resource != Resource::Acl
    }
}

/// The name that the state knows something by: of the catalog, of sessions and of queries in lower case,
/// so that no other spelling is another name to a rule.
pub(crate) fn folded(resource: Resource, name: &[u8]) -> Cow<'_, [u8]> {
    let folds = matches!(
        resource,
        Resource::Node
            | Resource::Service
            | Resource::Session
            | Resource::Query
            | Resource::Intention
    );
    let is_lower = |byte: &u8| byte.is_ascii() && !byte.is_ascii_uppercase();
    match folds && !name.iter().all(is_lower) {
        true => String::from_utf8_lossy(name)
            .to_lowercase()
            .into_bytes()
            .into(),
        false => name.into(),
    }
}

impl Grants {
    fn add(&mut self, rule: &Rule) {
        self.has_denial |= rule.access == Access::Deny && rule.scope != Scope::Whole;
        match &rule.scope {
            Scope::Whole => {
                let before = self.whole.unwrap_or(rule.access);
                self.whole = Some(before.merged(rule.access));
            }
            Scope::Exact(name) => {
                let name = folded(rule.resource, name.as_bytes());
                self.exact.push((name.into(), rule.access));
            }
            Scope::Prefix(prefix) => self.prefixes.push(PrefixGrant {
                prefix: folded(rule.resource, prefix.as_bytes()).into(),
                access: rule.access,
                parent: None,
            }),
        }
    }

    fn add_all(&mut self, other: &Self) {
        self.whole = (self.whole.into_iter().chain(other.whole)).reduce(Access::merged);
        self.has_denial |= other.has_denial;
        self.exact.extend_from_slice(&other.exact);
        let prefixes = other.prefixes.iter().map(|grant| PrefixGrant {
            parent: None,
            ..grant.clone()
        });
        self.prefixes.extend(prefixes);
    }

    /// Orders and merges what was added.
    fn settle(&mut self) {
        self.exact.sort_by(|a, b| a.0.cmp(&b.0));
        self.exact.dedup_by(|later, kept| {
            let same = later.0 == kept.0;
            if same {
                kept.1 = kept.1.merged(later.1);
            }
            same
        });
        self.prefixes.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        self.prefixes.dedup_by(|later, kept| {
            let same = later.prefix == kept.prefix;
            if same {
                kept.access = kept.access.merged(later.access);
            }
            same
        });
        self.exact.shrink_to_fit();
        self.prefixes.shrink_to_fit();
        for at in 1..self.prefixes.len() {
            self.prefixes[at].parent = self.longest(at - 1, &self.prefixes[at].prefix);
        }
    }

    /// The longest prefix of `name` among those up to number `last`, of which none is after it.
    fn longest(&self, last: usize, name: &[u8]) -> Option<u32> {
        let mut at = Some(last as u32);
        while let Some(number) = at {
            let grant = &self.prefixes[number as usize];
            if name.starts_with(&grant.prefix) {
                return at;
            }
            at = grant.parent;
        }
        None
    }

    /// The length of the longest prefix of `name`, and what it grants.
    fn by_prefix(&self, name: &[u8]) -> Option<(usize, Access)> {
        let after = self
            .prefixes
            .partition_point(|grant| *grant.prefix <= *name);
        let grant = &self.prefixes[self.longest(after.checked_sub(1)?, name)? as usize];
        Some((grant.prefix.len(), grant.access))
    }

    fn exactly(&self, name: &[u8]) -> Option<Access> {
        let found = self
            .exact
            .binary_search_by(|(exact, _)| (**exact).cmp(name));
        Some(self.exact[found.ok()?].1)
    }

    /// The rules for names and prefixes beginning with `prefix`: the name, whether it is exact, and the grant.
    fn within<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = (&'a [u8], bool, Access)> {
        let is_within = move |rule: &(&[u8], bool, Access)| rule.0.starts_with(prefix);
        let exact = self.exact.partition_point(|(name, _)| **name < *prefix);
        let exact = self.exact[exact..].iter().map(|it| (&*it.0, true, it.1));
        let prefixes = self.prefixes.partition_point(|it| *it.prefix < *prefix);
        let prefixes = self.prefixes[prefixes..].iter();
        let prefixes = prefixes.map(|it| (&*it.prefix, false, it.access));
        (exact.take_while(is_within)).chain(prefixes.take_while(is_within))
    }
}

impl<'a> Merged<'a> {
    fn layers(self) -> impl Iterator<Item = &'a Grants> {
        self.0.iter().map(move |layer| &layer.0[self.1 as usize])
    }

    fn whole(self) -> Option<Access> {
        (self.layers().filter_map(|it| it.whole)).reduce(Access::merged)
    }

    fn by_prefix(self, name: &[u8]) -> Option<Access> {
        self.longest_prefix(name).map(|(_, access)| access)
    }

    /// The length of the longest prefix of `name`, and what it grants.
    fn longest_prefix(self, name: &[u8]) -> Option<(usize, Access)> {
        let found = self.layers().filter_map(|it| it.by_prefix(name));
        found.reduce(|a, b| match a.0.cmp(&b.0) {
            Ordering::Greater => a,
            Ordering::Equal => (a.0, a.1.merged(b.1)),
            Ordering::Less => b,
        })
    }

    fn exactly(self, name: &[u8]) -> Option<Access> {
        (self.layers().filter_map(|it| it.exactly(name))).reduce(Access::merged)
    }

    fn by_name(self, name: &[u8]) -> Option<Access> {
        self.exactly(name).or_else(|| self.by_prefix(name))
    }

    /// Whether a name or prefix beginning with `prefix` is denied. No other layer can overrule that.
    fn denies_within(self, prefix: &'a [u8]) -> bool {
        let denying = self.layers().filter(|it| it.has_denial);
        (denying.flat_map(|it| it.within(prefix))).any(|(.., access)| access == Access::Deny)
    }

    /// What the rules for names and prefixes beginning with `prefix` grant.
    fn within(self, prefix: &'a [u8]) -> impl Iterator<Item = Access> {
        let rules = self.layers().flat_map(move |it| it.within(prefix));
        rules.filter_map(move |(name, is_exact, access)| match is_exact {
            _ if self.0.len() == 1 => Some(access),
            true => self.by_name(name),
            false => self.by_prefix(name),
        })
    }
}
