//! Resolves the links from tokens and roles to policies and roles.

use std::collections::BTreeSet;

use curia_state::{
    Tables,
    records::{PolicyLink, RoleLink},
};
use serde::Serialize;

use super::{policy, policy_by_name, role, role_by_name};
use crate::{Refusal, records::packed};

/// Resolves policy links to ids, without duplicates. A link to an unknown policy is an error.
pub(super) fn policy_links(
    tables: &Tables,
    links: &[PolicyLink],
) -> Result<Vec<PolicyLink>, Refusal> {
    let mut found: Vec<PolicyLink> = Vec::new();
    for link in links {
        let id = match link.id.is_empty() {
            true => policy_by_name(tables, &link.name)
                .map(|policy| policy.id.clone())
                .ok_or_else(|| format!("No such ACL policy with name {:?}", link.name)),
            false => policy(tables, &link.id)
                .map(|policy| policy.id.clone())
                .ok_or_else(|| format!("No such ACL policy with ID {:?}", link.id)),
        }?;

        let name = String::new();
        found.push(PolicyLink { id, name });
    }
    dedup(&mut found);
    Ok(found)
}

/// Resolves role links to ids, without duplicates. A link to an unknown role is an error.
pub(super) fn role_links(tables: &Tables, links: &[RoleLink]) -> Result<Vec<RoleLink>, Refusal> {
    let mut found: Vec<RoleLink> = Vec::new();
    for link in links {
        let id = match link.id.is_empty() {
            true => role_by_name(tables, &link.name)
                .map(|role| role.id.clone())
                .ok_or_else(|| format!("No such ACL role with name {:?}", link.name)),
            false => role(tables, &link.id)
                .map(|role| role.id.clone())
                .ok_or_else(|| format!("No such ACL role with ID {:?}", link.id)),
        }?;

        let name = String::new();
        found.push(RoleLink { id, name });
    }
    dedup(&mut found);
    Ok(found)
}

/// Removes duplicates, keeping the first occurrence of each item.
pub(super) fn dedup<T: Serialize>(items: &mut Vec<T>) {
    if items.len() > 1 {
        // Parts of records are equal if their encodings are.
        let mut seen = BTreeSet::new();
        items.retain(|item| seen.insert(packed(item)));
    }
}
