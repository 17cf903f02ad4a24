//! What the [guard](crate::guard) of a restore must know of an archive's records, once they are out of memory.

use std::collections::{BTreeMap, BTreeSet};

use curia_acl::{Access, GLOBAL_MANAGEMENT, Resource, Rules};
use curia_fsm::acl;
use curia_state::{
    Tables,
    records::{AclPolicy, AclToken},
};
use xxhash_rust::xxh3::xxh3_128;

/// The settings of a cluster that decide which tokens can manage it.
#[derive(Clone, Debug, Default)]
pub struct AclSettings {
    /// Its datacenter.
    pub datacenter: String,
    /// The secret of `acl.tokens.initial_management`; empty without one.
    pub initial_management: String,
}

/// The summary of one archive.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The digests of the names of its services and config entries.
    names: BTreeSet<u128>,
    /// When its last token with `acl = "write"` expires, ns since 1970; 0 without such a token.
    pub managed_until_ns: u64,
    /// Whether it would keep a leader from creating the initial management token again.
    pub bars_initial_token: bool,
}

impl Summary {
    /// Summarises the state that holds the archive's records.
    pub fn new(tables: &Tables, settings: &AclSettings) -> Self {
        let mut names = BTreeSet::new();
        let mut services = tables.services.view().cursor();
        while services.scan(|instance| {
            names.insert(digest("", &instance.service));
            true
        }) {}
        let mut entries = tables.config_entries.view().cursor();
        while entries.scan(|entry| {
            names.insert(digest(&entry.kind, &entry.name));
            true
        }) {}
        let secret = &settings.initial_management;
        Self {
            names,
            managed_until_ns: managed_until_ns(tables, &settings.datacenter),
            bars_initial_token: acl::initial::was_deleted(tables, secret)
                || acl::token_by_secret(tables, secret).is_some(),
        }
    }

    /// Whether the archive has an instance of this service.
    pub fn has_service(&self, name: &str) -> bool {
        self.names.contains(&digest("", name))
    }

    /// Whether the archive has this config entry.
    pub fn has_config_entry(&self, kind: &str, name: &str) -> bool {
        self.names.contains(&digest(kind, name))
    }
}

fn digest(kind: &str, name: &str) -> u128 {
    xxh3_128(format!("{kind}/{name}").to_lowercase().as_bytes())
}

fn managed_until_ns(tables: &Tables, datacenter: &str) -> u64 {
    // A leader creates the built-in policy if the archive lacks it.
    let mut levels = BTreeMap::new();
    levels.insert(GLOBAL_MANAGEMENT.id.to_owned(), Access::Write);
    let mut policies = tables.acl_policies.view().cursor();
    while policies.scan(|policy| {
        if let Some(level) = acl_level(policy, datacenter) {
            levels.insert(policy.id.clone(), level);
        }
        true
    }) {}
    let mut until_ns = 0;
    let mut tokens = tables.acl_tokens.view().cursor();
    while tokens.scan(|token| {
        if may_manage(tables, token, &levels) {
            until_ns = until_ns.max(match token.expiration_time {
                0 => u64::MAX,
                ends_ns => ends_ns,
            });
        }
        true
    }) {}
    until_ns
}

/// The policy's rule `acl`, if it has one that holds in this datacenter.
fn acl_level(policy: &AclPolicy, datacenter: &str) -> Option<Access> {
    let places = &policy.datacenters;
    if !places.is_empty() && !places.iter().any(|place| place == datacenter) {
        return None;
    }
    // The tokens of a policy that cannot be parsed are denied.
    let Ok(rules) = Rules::parse_stored(&policy.rules) else {
        return Some(Access::Deny);
    };
    let rule = rules.iter().find(|rule| rule.resource == Resource::Acl)?;
    Some(rule.access)
}

fn may_manage(tables: &Tables, token: &AclToken, levels: &BTreeMap<String, Access>) -> bool {
    let roles = token.roles.iter();
    let roles = roles.filter_map(|link| acl::role(tables, &link.id));
    let links = roles.flat_map(|role| &role.policies).chain(&token.policies);
    let granted = Vec::from_iter(links.filter_map(|link| levels.get(&link.id).copied()));
    granted.contains(&Access::Write) && !granted.contains(&Access::Deny)
}
