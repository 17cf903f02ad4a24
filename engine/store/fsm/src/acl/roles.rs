//! Creates, updates and deletes ACL roles.

use curia_state::{Txn, records::AclRole, schema::AclRoles};
use wire::Index;

use super::{
    Done, RoleDelete, RoleSet, hash, id_key,
    links::{dedup, policy_links},
    role, role_by_name,
};
use crate::{
    Feature, Refusal,
    command::{Described, Properties, Sender, growth::Growth, need::Need},
    rules,
};

impl Described for RoleSet {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |set| {
            let is_templated = set
                .roles
                .iter()
                .any(|role| !role.templated_policies.is_empty());
            is_templated.then_some(Feature::TemplatedPolicies)
        },
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Grows,
        need: |set, classifier| classifier.update_of(&classifier.tables.acl_roles, &set.roles),
        expansion: |set, estimate| set.roles.iter().for_each(|role| estimate.role(role)),
    };
}

pub(crate) fn set(txn: &mut Txn<'_>, index: Index, request: &RoleSet) -> Done {
    for role in request.roles.iter().cloned() {
        set_one(txn, index, role, request.create)?;
    }
    Ok(true)
}

fn set_one(txn: &mut Txn<'_>, index: Index, mut new: AclRole, create: bool) -> Result<(), Refusal> {
    if id_key(&new.id).is_none() {
        return Err("Role ID invalid UUID".into());
    }
    let tables = txn.tables();
    let name = new.name.clone();
    let of_name = role_by_name(tables, &name).filter(|held| held.id != new.id);
    match (role(tables, &new.id), create) {
        (Some(_), true) => return Err(format!("role {} exists already", new.id).into()),
        (None, false) => return Err(format!("cannot find role {}", new.id).into()),
        (None, true) if of_name.is_some() => {
            return Err(format!("Invalid Role: A Role with Name {name:?} already exists").into());
        }
        (Some(_), false) if of_name.is_some() => {
            return Err(format!("Invalid Role: A role with name {name:?} already exists").into());
        }
        (None, true) => new.create_index = index.0,
        (Some(held), false) => new.create_index = held.create_index,
    }
    new.policies = policy_links(tables, &new.policies)?;
    rules::finish_role(txn, &mut new);
    new.modify_index = index.0;
    txn.put_record::<AclRoles, _>(new)?;
    txn.touch::<AclRoles>(index);
    Ok(())
}

/// Removes duplicate identities and templated policies, and sets the hash.
pub(crate) fn finish_role(role: &mut AclRole) {
    dedup(&mut role.service_identities);
    dedup(&mut role.node_identities);
    dedup(&mut role.templated_policies);
    role.hash = hash::of_role(role);
}

impl Described for RoleDelete {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Shrinks,
        need: |_, _| Need::Nothing,
        expansion: |_, _| {},
    };
}

pub(crate) fn delete(txn: &mut Txn<'_>, index: Index, request: &RoleDelete) -> Done {
    let mut any = false;
    for id in &request.ids {
        if id_key(id).is_some_and(|key| txn.remove::<AclRoles>(key.as_bytes())) {
            txn.touch::<AclRoles>(index);
            any = true;
        }
    }
    Ok(any)
}
