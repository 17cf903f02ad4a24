//! Applies the commands on auth methods and binding rules, and stores the token of a login.
//!
//! A server validates a method's configuration, a rule's selector and a login's JWT before it proposes the
//! command, so only servers may send these commands. Invariant: a login's token is stored only if neither its method
//! nor any of the rules that the server evaluated has changed.

use bytes::Bytes;
use curia_state::{
    RecordRow, Tables, Txn,
    index::{Arg, Key},
    records::{AclAuthMethod, AclBindingRule, AclToken},
    schema::{
        ACL_BINDING_RULES_AUTHMETHOD, ACL_TOKENS_AUTHMETHOD, ACL_TOKENS_LOCAL_AUTHMETHOD,
        AclAuthMethods, AclBindingRules, AclTokens,
    },
    table::TableDef,
    tree::Keyed,
};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{
    Feature, Outcome, Refusal, acl,
    command::{
        self, Described, Properties, Sender,
        growth::Growth,
        need::{Need, stored},
    },
    replication::{self, Kind},
    rules,
};

/// Most tokens that one command deletes with their method, so that no turn takes long.
pub const DELETED_TOKENS_MAX: usize = 512;

/// Most binding rules of one auth method. Every login evaluates all of them.
pub const METHOD_RULES_MAX: usize = 1024;

/// The index table's row with the last change of a method or rule that no [`changes_row`] records: one below its
/// feature level, or a restore. The first command after that writes it.
const UNTRACKED_CHANGES: &str = "acl-binding-rules-untracked";

/// A command on auth methods, binding rules or logins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum LoginCommand {
    /// Creates or replaces a method.
    SetMethod(AclAuthMethod),
    /// Deletes a method's rules and up to [`DELETED_TOKENS_MAX`] of its tokens. With the last of them it deletes
    /// the method, and returns true.
    DeleteMethod(String),
    /// Creates or updates a rule.
    SetRule {
        /// The rule.
        rule: AclBindingRule,
        /// Whether to create the rule. If false, it must exist.
        create: bool,
    },
    /// Deletes the rule with this id. Returns whether it existed.
    DeleteRule(String),
    /// Creates a token, without its links to missing roles and policies. Returns false, and creates nothing, if
    /// the token would have no permissions.
    Login {
        /// The token, with links by name.
        token: AclToken,
        /// The [`tables_index`] at which the method and its rules were read.
        index: u64,
    },
}

impl LoginCommand {
    /// The encoded [`wire::Command`].
    pub fn encode(&self) -> Bytes {
        command::encode_system(command::LOGIN, self)
    }
}

/// Index of the last change to a method or rule.
pub fn tables_index(tables: &Tables) -> Index {
    tables.max_index(&[AclAuthMethods::NAME, AclBindingRules::NAME])
}

/// A method by its name, case-insensitive.
pub fn method<'t>(tables: &'t Tables, name: &str) -> Option<&'t RecordRow<AclAuthMethod>> {
    let mut key = Key::default();
    key.lower(name);
    tables.acl_auth_methods.get(key.as_bytes())
}

/// A rule by its id.
pub fn rule<'t>(tables: &'t Tables, id: &str) -> Option<&'t RecordRow<AclBindingRule>> {
    tables.acl_binding_rules.get(acl::id_key(id)?.as_bytes())
}

/// The rules of a method, ordered by id.
pub fn rules(tables: &Tables, method: &str) -> Vec<RecordRow<AclBindingRule>> {
    let (mut rules, query): (_, &[Arg<'_>]) = (Vec::new(), &[Arg::Text(method)]);
    let table = &tables.acl_binding_rules;
    let found = table.find(&ACL_BINDING_RULES_AUTHMETHOD, query, |rule| {
        rules.push(rule.clone());
        true
    });
    found.expect("the query fits its index");
    rules
}

impl Described for LoginCommand {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| Some(Feature::AuthMethods),
        // A server must have verified the JWT, or validated the method or rule.
        sender: |_| {
            Sender::Server(
                "auth methods, binding rules and logins are written over HTTP only (/v1/acl)",
            )
        },
        growth: |command, _| match command {
            Self::SetMethod(_) | Self::SetRule { .. } | Self::Login { .. } => Growth::Grows,
            Self::DeleteMethod(_) | Self::DeleteRule(_) => Growth::Shrinks,
        },
        need: |command, classifier| match command {
            Self::SetMethod(method) => {
                classifier.update([stored(&classifier.tables.acl_auth_methods, method)])
            }
            Self::SetRule { rule, .. } => {
                classifier.update([stored(&classifier.tables.acl_binding_rules, rule)])
            }
            Self::Login { .. } => Need::Data,
            Self::DeleteMethod(_) | Self::DeleteRule(_) => Need::Nothing,
        },
        expansion: |command, estimate| {
            if let Self::Login { token, .. } = command {
                estimate.token(token);
            }
        },
    };
}

/// Applies a command at `index`. A refused command changes nothing.
pub(crate) fn apply(txn: &mut Txn<'_>, index: Index, command: LoginCommand) -> Outcome {
    // A login must see the earlier commands of this run, since runs differ between servers.
    txn.settle();
    let (before, last_change) = (txn.savepoint(), tables_index(txn.tables()));
    let done = match command {
        LoginCommand::SetMethod(method) => set_method(txn, index, method),
        LoginCommand::DeleteMethod(name) => delete_method(txn, index, &name),
        LoginCommand::SetRule { rule, create } => set_rule(txn, index, rule, create),
        LoginCommand::DeleteRule(id) => Ok(delete_rule(txn, index, &id)),
        LoginCommand::Login { token, index: seen }
            if is_outdated(txn, &token.auth_method, seen) =>
        {
            Err(Refusal::LoginOutdated)
        }
        LoginCommand::Login { token, .. } => login(txn, index, token),
    };
    match done {
        Ok(ok) => {
            if rules::tracks_method_changes(txn)
                && txn.tables().max_index(&[UNTRACKED_CHANGES]).0 == 0
            {
                txn.touch_named(UNTRACKED_CHANGES, last_change.max(Index(1)));
            }
            Outcome::Done { ok }
        }
        Err(why) => {
            txn.rollback_to(before);
            Outcome::Refused(why)
        }
    }
}

/// The index table's row with the last update or deletion of a method's rule. A new rule takes no permission away.
fn changes_row(method: &str) -> String {
    format!("{}.{}", AclBindingRules::NAME, method.to_lowercase())
}

fn note_rule_change(txn: &mut Txn<'_>, index: Index, id: &str) {
    if let Some(old) = rule(txn.tables(), id).filter(|_| rules::tracks_method_changes(txn)) {
        let row = changes_row(&old.auth_method);
        txn.touch_named(row, index);
    }
}

/// Whether what a login has read at the [`tables_index`] `seen` may have changed.
fn is_outdated(txn: &Txn<'_>, name: &str, seen: u64) -> bool {
    let tables = txn.tables();
    let (untracked, latest) = (
        tables.max_index(&[UNTRACKED_CHANGES]).0,
        tables_index(tables).0,
    );
    let Some(method) = method(tables, name).filter(|_| untracked > 0) else {
        return seen != latest;
    };
    let changed = tables
        .max_index(&[&changes_row(name)])
        .0
        .max(method.modify_index)
        .max(untracked);
    !(changed.min(latest)..=latest).contains(&seen)
}

fn set_method(txn: &mut Txn<'_>, index: Index, mut new: AclAuthMethod) -> Result<bool, Refusal> {
    // A row without a primary key would make every later Raft snapshot unreadable.
    if new.name.is_empty() {
        return Err("an auth method needs a Name".into());
    }
    (new.create_index, new.modify_index) = (index.0, index.0);
    if let Some(held) = method(txn.tables(), &new.name) {
        if held.method_type != new.method_type {
            return Err("the Type field of an Auth Method is immutable".into());
        }
        // Tokens and rules hold the name as it was first written.
        new.name.clone_from(&held.name);
        new.create_index = held.create_index;
    }
    txn.put_record::<AclAuthMethods, _>(new)?;
    txn.touch::<AclAuthMethods>(index);
    Ok(true)
}

fn delete_method(txn: &mut Txn<'_>, index: Index, name: &str) -> Result<bool, Refusal> {
    let held = method(txn.tables(), name).cloned();
    let held = held.ok_or(Refusal::NoAuthMethod)?;
    // Without rules no login adds tokens between the steps.
    for rule in rules(txn.tables(), name) {
        delete_rule(txn, index, &rule.id);
    }
    // Replicated tokens belong to the primary's method of this name.
    let own = match primary_of_tokens(txn.tables()) {
        Some(_) => &ACL_TOKENS_LOCAL_AUTHMETHOD,
        None => &ACL_TOKENS_AUTHMETHOD,
    };
    let (mut tokens, query): (_, &[Arg<'_>]) = (Vec::new(), &[Arg::Text(name)]);
    let table = &txn.tables().acl_tokens;
    let found = table.find(own, query, |token| {
        tokens.push(token.clone());

        tokens.len() <= DELETED_TOKENS_MAX
    });
    found.expect("the query fits its index");
    for token in tokens.iter().take(DELETED_TOKENS_MAX) {
        txn.remove::<AclTokens>(token.key());
        txn.touch::<AclTokens>(index);
    }
    let is_last = tokens.len() <= DELETED_TOKENS_MAX;
    if is_last {
        txn.remove::<AclAuthMethods>(held.key());
        txn.forget_named(changes_row(name));
        txn.touch::<AclAuthMethods>(index);
    }
    Ok(is_last)
}

fn set_rule(
    txn: &mut Txn<'_>,
    index: Index,
    mut new: AclBindingRule,
    create: bool,
) -> Result<bool, Refusal> {
    if acl::id_key(&new.id).is_none() {
        return Err(format!("the ID {:?} of a binding rule is not a UUID", new.id).into());
    }
    let tables = txn.tables();
    let Some(method) = method(tables, &new.auth_method) else {
        let name = &new.auth_method;
        return Err(format!("cannot find auth method with name {name:?}").into());
    };
    new.auth_method.clone_from(&method.name);
    new.create_index = match (rule(tables, &new.id), create) {
        (Some(_), true) => return Err(format!("binding rule {} exists already", new.id).into()),
        (None, false) => return Err(format!("cannot find binding rule {}", new.id).into()),
        (Some(held), false) if !held.auth_method.eq_ignore_ascii_case(&method.name) => {
            return Err("the AuthMethod field of a Binding Rule is immutable".into());
        }
        (Some(held), false) => held.create_index,
        (None, true) if rules(tables, &method.name).len() >= METHOD_RULES_MAX => {
            return Err(format!(
                "auth method {:?} has the most binding rules allowed ({METHOD_RULES_MAX}); combine some with \
                 ${{value.NAME}} in BindName",
                method.name
            ).into());
        }
        (None, true) => index.0,
    };
    new.modify_index = index.0;
    note_rule_change(txn, index, &new.id);
    txn.put_record::<AclBindingRules, _>(new)?;
    txn.touch::<AclBindingRules>(index);
    Ok(true)
}

fn delete_rule(txn: &mut Txn<'_>, index: Index, id: &str) -> bool {
    note_rule_change(txn, index, id);
    let existed = acl::id_key(id).is_some_and(|key| txn.remove::<AclBindingRules>(key.as_bytes()));
    if existed {
        txn.touch::<AclBindingRules>(index);
    }
    existed
}

fn login(txn: &mut Txn<'_>, index: Index, mut token: AclToken) -> Result<bool, Refusal> {
    let tables = txn.tables();
    if method(tables, &token.auth_method).is_none() {
        return Err(Refusal::LoginOutdated);
    }
    if let Some(primary) = primary_of_tokens(tables).filter(|_| !token.local) {
        return Err(format!(
            "global tokens are replicated from datacenter {primary}: log in there, or set the method's \
             TokenLocality to local"
        ).into());
    }
    (token.roles).retain(|link| acl::role_by_name(tables, &link.name).is_some());
    (token.policies).retain(|link| acl::policy_by_name(tables, &link.name).is_some());
    if token.roles.is_empty()
        && token.policies.is_empty()
        && token.service_identities.is_empty()
        && token.node_identities.is_empty()
        && token.templated_policies.is_empty()
    {
        return Ok(false);
    }
    acl::create_token(txn, index, token)?;
    rules::note_tokens(txn, index);
    Ok(true)
}

/// The datacenter from which global tokens are replicated, if any.
fn primary_of_tokens(tables: &Tables) -> Option<String> {
    let source = replication::source(tables).filter(|source| source.covers(Kind::Token));
    source.map(|source| source.datacenter)
}

#[cfg(test)]
mod tests;
