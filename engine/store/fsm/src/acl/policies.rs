//! Creates, updates and deletes ACL policies.
//!
//! Built-in policies can only be renamed.

use curia_acl::builtin_policy;
use curia_state::{Txn, records::AclPolicy, schema::AclPolicies};
use wire::Index;

use super::{Done, PolicyDelete, PolicySet, hash, id_key, policy, policy_by_name};
use crate::{
    Refusal,
    command::{Described, Properties, Sender, growth::Growth, need::Need},
};

impl Described for PolicySet {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Grows,
        need: |set, classifier| {
            classifier.update_of(&classifier.tables.acl_policies, &set.policies)
        },
        expansion: |set, estimate| set.policies.iter().for_each(|policy| estimate.row(policy)),
    };
}

pub(crate) fn set(txn: &mut Txn<'_>, index: Index, request: &PolicySet) -> Done {
    for policy in request.policies.iter().cloned() {
        set_one(txn, index, policy, request.create)?;
    }
    Ok(true)
}

fn set_one(
    txn: &mut Txn<'_>,
    index: Index,
    mut new: AclPolicy,
    create: bool,
) -> Result<(), Refusal> {
    if id_key(&new.id).is_none() {
        return Err("Policy ID invalid UUID".into());
    }
    let tables = txn.tables();
    let name = new.name.clone();
    let of_name = policy_by_name(tables, &name).filter(|held| held.id != new.id);
    match (policy(tables, &new.id), create) {
        (Some(_), true) => return Err(format!("policy {} exists already", new.id).into()),
        (None, false) => return Err(format!("cannot find policy {}", new.id).into()),
        (None, true) if of_name.is_some() => {
            return Err(
                format!("Invalid Policy: A Policy with Name {name:?} already exists").into(),
            );
        }
        (None, true) => new.create_index = index.0,
        (Some(_), false) if of_name.is_some() => {
            return Err(
                format!("Invalid Policy: A policy with name {name:?} already exists").into(),
            );
        }
        (Some(held), false) => {
            if let Some(builtin) = builtin_policy(&held.id) {
                let what = builtin.name;
                if !new.datacenters.is_empty() {
                    return Err(format!(
                        "Changing the Datacenters of the builtin {what} policy is not permitted"
                    )
                    .into());
                }
                if new.rules != held.rules {
                    return Err(format!(
                        "Changing the Rules for the builtin {what} policy is not permitted"
                    )
                    .into());
                }
            }
            new.create_index = held.create_index;
        }
    }
    new.hash = hash::of_policy(&new);
    new.modify_index = index.0;
    txn.put_record::<AclPolicies, _>(new)?;
    txn.touch::<AclPolicies>(index);
    Ok(())
}

impl Described for PolicyDelete {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Shrinks,
        need: |_, _| Need::Nothing,
        expansion: |_, _| {},
    };
}

pub(crate) fn delete(txn: &mut Txn<'_>, index: Index, request: &PolicyDelete) -> Done {
    let mut any = false;
    for id in &request.ids {
        if let Some(builtin) = builtin_policy(id) {
            let what = builtin.name;
            return Err(
                format!("Delete operation not permitted on the builtin {what} policy").into(),
            );
        }
        if id_key(id).is_some_and(|key| txn.remove::<AclPolicies>(key.as_bytes())) {
            txn.touch::<AclPolicies>(index);
            any = true;
        }
    }
    Ok(any)
}
