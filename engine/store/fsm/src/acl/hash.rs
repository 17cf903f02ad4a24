//! Computes the `Hash` field of a token, policy or role.
//!
//! It is a digest of the fields that clients can change, and lets them detect a change. Consul uses
//! another algorithm, but a hash is only compared with other hashes of the same object. The hash is
//! stored in the rows and so enters the state digest: the algorithm changes only with the feature level.

use curia_state::records::{
    AclPolicy, AclRole, AclToken, NodeIdentity, ServiceIdentity, TemplatedPolicy,
};
use xxhash_rust::xxh3::Xxh3;

/// Prefixes each string with its length, so that different objects give different hash input.
#[derive(Default)]
struct Hasher(Xxh3);

impl Hasher {
    fn text(&mut self, text: &str) {
        self.0.update(&(text.len() as u64).to_le_bytes());
        self.0.update(text.as_bytes());
    }

    fn texts<'t>(&mut self, texts: impl ExactSizeIterator<Item = &'t str>) {
        self.0.update(&(texts.len() as u64).to_le_bytes());
        texts.for_each(|text| self.text(text));
    }

    fn identities(&mut self, services: &[ServiceIdentity], nodes: &[NodeIdentity]) {
        self.0.update(&(services.len() as u64).to_le_bytes());
        for service in services {
            self.text(&service.service_name);
            self.texts(service.datacenters.iter().map(|name| &**name));
        }
        self.0.update(&(nodes.len() as u64).to_le_bytes());
        for node in nodes {
            self.text(&node.node_name);
            self.text(&node.datacenter);
        }
    }

    /// Adds nothing for an empty list, so an object without templated policies has one hash at every level.
    fn templated(&mut self, policies: &[TemplatedPolicy]) {
        for policy in policies {
            self.text(&policy.template_id);
            self.text(&policy.template_name);
            self.text(&policy.template_variables.name);
            self.texts(policy.datacenters.iter().map(|name| &**name));
        }
    }

    fn finish(self) -> Vec<u8> {
        self.0.digest128().to_be_bytes().to_vec()
    }
}

pub(super) fn of_token(token: &AclToken) -> Vec<u8> {
    let mut hasher = Hasher::default();
    hasher.text(&token.description);
    hasher.texts(token.policies.iter().map(|link| &*link.id));
    hasher.texts(token.roles.iter().map(|link| &*link.id));
    hasher.identities(&token.service_identities, &token.node_identities);
    hasher.templated(&token.templated_policies);
    hasher.finish()
}

pub(super) fn of_policy(policy: &AclPolicy) -> Vec<u8> {
    let mut hasher = Hasher::default();
    hasher.text(&policy.name);
    hasher.text(&policy.description);
    hasher.text(&policy.rules);
    hasher.texts(policy.datacenters.iter().map(|name| &**name));
    hasher.finish()
}

pub(super) fn of_role(role: &AclRole) -> Vec<u8> {
    let mut hasher = Hasher::default();
    hasher.text(&role.name);
    hasher.text(&role.description);
    hasher.texts(role.policies.iter().map(|link| &*link.id));
    hasher.identities(&role.service_identities, &role.node_identities);
    hasher.templated(&role.templated_policies);
    hasher.finish()
}
