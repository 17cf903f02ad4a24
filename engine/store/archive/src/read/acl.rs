//! Converts the ACL tokens, policies and roles of an archive, and its record of the bootstrap.

use curia_acl::{Rules, Template};
use curia_state::{
    IndexRow,
    records::{AclPolicy, AclRole, AclToken, RoleLink},
    schema::{AclPolicies, AclRoles, AclTokens, Indexes},
};
use wire::Index;

use super::{Found, InvalidRow};
use crate::{
    consul,
    convert::{node_identities, policy_links, service_identities, templated_policies},
    enterprise,
    losses::Loss,
};

/// Row of the index table that holds the index of the ACL bootstrap.
pub(super) const BOOTSTRAPPED: &str = "acl-token-bootstrap";

impl Found {
    pub(super) fn bootstrapped(&mut self, index: u64) -> Result<(), InvalidRow> {
        self.row::<Indexes>(&IndexRow::new(BOOTSTRAPPED.as_bytes(), Index(index)))
    }

    /// Counts a token or role whose templated policies will not all take effect.
    fn count_templated(&mut self, kind: &'static str, given: &[consul::TemplatedPolicy]) {
        let is_invalid = |policy: &consul::TemplatedPolicy| {
            Template::rules_of(&policy.template_name, &policy.template_variables.name).is_none()
        };
        self.losses
            .add_if(given.iter().any(is_invalid), Loss::InvalidTemplate(kind));
    }

    pub(super) fn token(&mut self, given: consul::Token) -> Result<(), InvalidRow> {
        if !given.rules.is_empty() {
            // Without its rules it could be allowed what they deny.
            self.losses.add(Loss::LegacyToken);
            return Ok(());
        }
        self.count_templated("ACL tokens", &given.templated_policies);
        let ends = given.expiration_time.unwrap_or_default();
        let token = AclToken {
            accessor_id: given.accessor_id,
            secret_id: given.secret_id,
            description: given.description,
            policies: policy_links(given.policies),
            roles: given
                .roles
                .into_iter()
                .map(|link| RoleLink {
                    id: link.id,
                    name: String::new(),
                })
                .collect(),
            service_identities: service_identities(given.service_identities),
            node_identities: node_identities(given.node_identities),
            templated_policies: templated_policies(given.templated_policies),
            local: given.local,
            auth_method: given.auth_method,
            expiration_time: consul::from_go_time(&ends),
            create_time: consul::from_go_time(&given.create_time),
            hash: given.hash.into_vec(),
            create_index: given.create_index,
            modify_index: given.modify_index,
        };
        self.tokens.add(&token);
        self.record::<AclTokens, _>(token)
    }

    pub(super) fn policy(&mut self, given: consul::Policy) -> Result<(), InvalidRow> {
        let is_scoped = self.is_from_enterprise && enterprise::has_scoped_rules(&given);
        self.losses.add_if(is_scoped, Loss::ScopedRules);
        if let Err(why) = Rules::parse_stored(&given.rules) {
            self.losses.unparsed_policy(&given.name, why.to_string());
        }
        self.record::<AclPolicies, _>(AclPolicy {
            id: given.id,
            name: given.name,
            description: given.description,
            rules: given.rules,
            datacenters: given.datacenters,
            hash: given.hash.into_vec(),
            create_index: given.create_index,
            modify_index: given.modify_index,
        })
    }

    pub(super) fn role(&mut self, given: consul::Role) -> Result<(), InvalidRow> {
        self.count_templated("ACL roles", &given.templated_policies);
        self.record::<AclRoles, _>(AclRole {
            id: given.id,
            name: given.name,
            description: given.description,
            policies: policy_links(given.policies),
            service_identities: service_identities(given.service_identities),
            node_identities: node_identities(given.node_identities),
            templated_policies: templated_policies(given.templated_policies),
            hash: given.hash.into_vec(),
            create_index: given.create_index,
            modify_index: given.modify_index,
        })
    }
}
