//! Creates, updates and deletes ACL tokens.
//!
//! Accessor ids and secrets are unique across both kinds, so an accessor id can never be used as a
//! secret. A token's secret, locality and expiration time are set at creation and cannot change.

use curia_acl::ANONYMOUS_ACCESSOR;
use curia_state::{
    Tables, Txn,
    records::AclToken,
    schema::{ACL_TOKENS_EXPIRES_GLOBAL, ACL_TOKENS_EXPIRES_LOCAL, AclTokens},
};
use wire::Index;

use super::{
    BOOTSTRAPPED, Bootstrap, Done, TokenDelete, TokenSet, bootstrapped_index, hash, id_key,
    links::{dedup, policy_links, role_links},
    token, token_by_secret,
};
use crate::{
    Feature, Refusal,
    command::{Described, Properties, Sender, growth::Growth, need::Need},
    rules,
};

fn is_templated(token: &AclToken) -> bool {
    !token.templated_policies.is_empty()
}

impl Described for Bootstrap {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |request| is_templated(&request.token).then_some(Feature::TemplatedPolicies),
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Grows,
        // The operator may need its token to delete anything.
        need: |_, _| Need::Update,
        expansion: |request, estimate| estimate.token(&request.token),
    };
}

pub(crate) fn bootstrap(
    txn: &mut Txn<'_>,
    index: Index,
    request: &Bootstrap,
) -> Result<bool, Refusal> {
    let before = bootstrapped_index(txn.tables());
    if before.0 > 0 && request.reset_index == 0 {
        return Err(Refusal::BootstrapClosed(before.0));
    }
    if before.0 > 0 && request.reset_index != before.0 {
        let given = request.reset_index;
        return Err(format!(
            "Invalid bootstrap reset index (specified {given}, reset index: {before})"
        )
        .into());
    }
    create_token(txn, index, request.token.clone())?;
    txn.touch_named(BOOTSTRAPPED, index);
    // The next command may be in the same run, and must see it.
    txn.settle();
    Ok(true)
}

impl Described for TokenSet {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |set| {
            set.tokens
                .iter()
                .any(is_templated)
                .then_some(Feature::TemplatedPolicies)
        },
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Grows,
        need: |set, classifier| classifier.update_of(&classifier.tables.acl_tokens, &set.tokens),
        expansion: |set, estimate| set.tokens.iter().for_each(|token| estimate.token(token)),
    };
}

pub(crate) fn set(txn: &mut Txn<'_>, index: Index, request: &TokenSet) -> Done {
    if request.cas {
        let is_same = |given: &AclToken| {
            let held = token(txn.tables(), &given.accessor_id);
            held.map_or(0, |held| held.modify_index) == given.modify_index
        };
        if !request.tokens.iter().all(is_same) {
            return Ok(false);
        }
    }
    for token in request.tokens.iter().cloned() {
        match request.create {
            true => create_token(txn, index, token)?,
            false => change_token(txn, index, token, request.now_ns)?,
        }
    }
    rules::note_tokens(txn, index);
    Ok(true)
}

pub(crate) fn create_token(
    txn: &mut Txn<'_>,
    index: Index,
    mut new: AclToken,
) -> Result<(), Refusal> {
    if id_key(&new.accessor_id).is_none() {
        return Err("Invalid Token: AccessorID is not a valid UUID".into());
    }
    if new.secret_id.is_empty() {
        return Err("Invalid Token: SecretID is missing".into());
    }
    let tables = txn.tables();
    let taken = |id: &str| token(tables, id).is_some() || token_by_secret(tables, id).is_some();
    if taken(&new.accessor_id) {
        return Err("Invalid Token: AccessorID is already in use".into());
    }
    if taken(&new.secret_id) || new.secret_id == new.accessor_id {
        return Err("Invalid Token: SecretID is already in use".into());
    }
    new.create_index = index.0;
    put_token(txn, index, new)
}

fn change_token(
    txn: &mut Txn<'_>,
    index: Index,
    mut new: AclToken,
    now_ns: u64,
) -> Result<(), Refusal> {
    let id = new.accessor_id.clone();
    let held = token(txn.tables(), &id).filter(|held| !has_ended(held, now_ns));
    let Some(held) = held else {
        return Err(format!("Cannot find token {id:?}").into());
    };
    if new.secret_id.is_empty() {
        new.secret_id.clone_from(&held.secret_id);
    }
    if new.secret_id != held.secret_id {
        return Err("Changing a tokens SecretID is not permitted".into());
    }
    if new.local != held.local {
        return Err(format!("cannot toggle local mode of {id}").into());
    }
    if new.auth_method.is_empty() {
        new.auth_method.clone_from(&held.auth_method);
    }
    if new.auth_method != held.auth_method {
        return Err(format!("Cannot change AuthMethod of {id}").into());
    }
    if new.expiration_time == 0 {
        new.expiration_time = held.expiration_time;
    }
    if new.expiration_time != held.expiration_time {
        return Err(format!("Cannot change expiration time of {id}").into());
    }
    new.create_time = held.create_time;
    new.create_index = held.create_index;
    put_token(txn, index, new)
}

/// Whether a token has expired at `now_ns`.
pub fn has_ended(token: &AclToken, now_ns: u64) -> bool {
    token.expiration_time > 0 && token.expiration_time <= now_ns
}

fn put_token(txn: &mut Txn<'_>, index: Index, mut token: AclToken) -> Result<(), Refusal> {
    token.policies = policy_links(txn.tables(), &token.policies)?;
    token.roles = role_links(txn.tables(), &token.roles)?;
    rules::finish_token(txn, &mut token);
    token.modify_index = index.0;
    txn.put_record::<AclTokens, _>(token)?;
    txn.touch::<AclTokens>(index);
    Ok(())
}

/// Removes duplicate identities and templated policies, and sets the hash.
pub(crate) fn finish_token(token: &mut AclToken) {
    dedup(&mut token.service_identities);
    dedup(&mut token.node_identities);
    dedup(&mut token.templated_policies);
    token.hash = hash::of_token(token);
}

impl Described for TokenDelete {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Shrinks,
        need: |_, _| Need::Nothing,
        expansion: |_, _| {},
    };
}

pub(crate) fn delete(txn: &mut Txn<'_>, index: Index, request: &TokenDelete) -> Done {
    let mut any = false;
    for id in &request.ids {
        if id.eq_ignore_ascii_case(ANONYMOUS_ACCESSOR) {
            return Err("Delete operation not permitted on the anonymous token".into());
        }
        let Some(key) = id_key(id) else {
            return Err("Accessor ID is missing or an invalid UUID".into());
        };
        if let Some(held) = token(txn.tables(), id).cloned() {
            txn.remove::<AclTokens>(key.as_bytes());
            rules::note_deleted_token(txn, index, &held);
            txn.touch::<AclTokens>(index);
            any = true;
        }
    }
    Ok(any)
}

/// Accessor ids of up to `at_most` expired tokens: global, then local, each by expiration time.
pub fn ended(tables: &Tables, now_ns: u64, at_most: usize) -> Vec<String> {
    let mut ended = Vec::new();
    for index in [&ACL_TOKENS_EXPIRES_GLOBAL, &ACL_TOKENS_EXPIRES_LOCAL] {
        let found = tables.acl_tokens.find_prefix(index, &0, |token| {
            let over = has_ended(token, now_ns) && ended.len() < at_most;
            if over {
                ended.push(token.accessor_id.clone());
            }
            over
        });
        found.expect("the index is declared for prefixes");
    }
    ended
}
