//! Collects which tokens have changed, so that executors drop only those from their caches.
//!
//! Invariant: a token that is not reported resolves as it did at the previous report. Whatever cannot be traced to
//! single tokens is reported as a change of all.

use std::cell::{Cell, RefCell};

use curia_acl::ANONYMOUS_ACCESSOR;
use curia_fsm::replication;
use curia_membership::clients::token_tag;
use curia_state::{
    RecordRow, Store, Tables,
    index::Arg,
    records::AclToken,
    schema::{ACL_ROLES_POLICIES, ACL_TOKENS_POLICIES, ACL_TOKENS_ROLES, Change, RowChange},
};
use wire::{Index, Uuid};

/// Tokens in one report. Beyond that, all count as changed.
const CHANGED_TOKENS_MAX: usize = 1024;

/// The tokens whose permissions or existence may have changed.
#[derive(Debug, PartialEq, Eq)]
pub enum ChangedTokens {
    /// Those with these secrets and [tags](token_tag). A new token has no tag, unless a client agent may have cached
    /// another version of it.
    Only(Vec<(String, Option<u16>)>),
    /// Any token: very many have changed, or the state was replaced.
    All,
}

/// The changes since the last report.
#[derive(Debug)]
pub struct AclChanges {
    changed: RefCell<ChangedTokens>,
    /// The ids of the changed policies and roles.
    linked: RefCell<Vec<String>>,
    /// The new tokens.
    created: RefCell<Vec<RecordRow<AclToken>>>,
    /// [`Store::switch_index`] at the last report.
    switch_index: Cell<Index>,
}

impl Default for AclChanges {
    /// The record of a state about which nothing has been reported.
    fn default() -> Self {
        Self {
            changed: RefCell::new(ChangedTokens::All),
            linked: RefCell::default(),
            created: RefCell::default(),
            switch_index: Cell::new(Index(0)),
        }
    }
}

impl AclChanges {
    /// Notes the changes of an applied entry.
    pub fn record(&mut self, changes: &[Change]) {
        let changed = self.changed.get_mut();
        let (linked, created) = (self.linked.get_mut(), self.created.get_mut());
        for change in changes {
            let ChangedTokens::Only(tokens) = changed else {
                return;
            };
            let (old, new) = match change {
                Change::AclTokens(RowChange::Put { old: None, new }) => {
                    created.push(new.clone());
                    (None, None)
                }
                Change::AclTokens(RowChange::Put { old, new }) => (old.as_ref(), Some(new)),
                Change::AclTokens(RowChange::Removed { old }) => (Some(old), None),
                Change::AclPolicies(
                    RowChange::Put { new: it, .. } | RowChange::Removed { old: it },
                ) => {
                    linked.push(it.id.clone());
                    (None, None)
                }
                Change::AclRoles(
                    RowChange::Put { new: it, .. } | RowChange::Removed { old: it },
                ) => {
                    linked.push(it.id.clone());
                    (None, None)
                }
                Change::AclTokens(_) | Change::AclPolicies(_) | Change::AclRoles(_) => {
                    *changed = ChangedTokens::All;
                    return;
                }
                _ => continue,
            };
            let both = old.into_iter().chain(new);
            tokens.extend(both.map(secret_and_tag));
            if tokens.len() + linked.len() + created.len() > CHANGED_TOKENS_MAX {
                *changed = ChangedTokens::All;
            }
        }
    }

    /// Reports what has changed in `store` since the last call.
    pub fn take(&self, store: &Store) -> ChangedTokens {
        let mut changed = self.changed.replace(ChangedTokens::Only(Vec::new()));
        let linked = self.linked.take();
        if let ChangedTokens::Only(tokens) = &mut changed
            && !linked.is_empty()
            && add_linking(store.tables(), linked, tokens).is_none()
        {
            changed = ChangedTokens::All;
        }
        for token in self.created.take() {
            // The anonymous token resolves before it exists, and a replicated one may have been resolved at the primary.
            let may_be_cached = token.accessor_id == ANONYMOUS_ACCESSOR
                || !token.local && replication::source(store.tables()).is_some();
            if let ChangedTokens::Only(tokens) = &mut changed {
                let (secret, tag) = secret_and_tag(&token);
                tokens.push((secret, tag.filter(|_| may_be_cached)));
            }
        }
        // A restore replaces the tables without a change for each row.
        match self.switch_index.replace(store.switch_index()) == store.switch_index() {
            true => changed,
            false => ChangedTokens::All,
        }
    }
}

fn secret_and_tag(token: &RecordRow<AclToken>) -> (String, Option<u16>) {
    (token.secret_id.clone(), Some(token_tag(&token.accessor_id)))
}

/// Adds the tokens that have the policies or roles with these ids; `None` if they are too many or unknown. A token or
/// role that has lost such a link has changed itself.
fn add_linking(
    tables: &Tables,
    mut ids: Vec<String>,
    tokens: &mut Vec<(String, Option<u16>)>,
) -> Option<()> {
    // The client agents of a secondary datacenter may have cached tokens that only the primary has.
    if replication::source(tables).is_some() {
        return None;
    }
    let mut rows = tokens.len();
    let mut count_row = || {
        rows += 1;
        rows <= CHANGED_TOKENS_MAX
    };
    while let Some(id) = ids.pop() {
        let id = Uuid::parse(&id)?;
        let query: &[Arg<'_>] = &[Arg::Uuid(&id.0)];
        let roles = tables.acl_roles.find(&ACL_ROLES_POLICIES, query, |role| {
            ids.push(role.id.clone());
            count_row()
        });
        roles.ok()?;
        for index in [&ACL_TOKENS_POLICIES, &ACL_TOKENS_ROLES] {
            let found = tables.acl_tokens.find(index, query, |token| {
                tokens.push(secret_and_tag(token));
                count_row()
            });
            found.ok()?;
        }
        if !count_row() {
            return None;
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use curia_fsm::{
        Fsm,
        acl::{PolicySet, RoleSet, TokenDelete, TokenSet},
        records::RecordOp,
    };
    use curia_state::records::{AclPolicy, AclRole, PolicyLink, RoleLink};
    use wire::Term;

    use super::*;

    fn id(number: usize) -> String {
        format!("a0000000-0000-4000-8000-{number:012x}")
    }

    fn create(numbers: std::ops::Range<usize>, like: &AclToken) -> RecordOp {
        let token = |number| AclToken {
            accessor_id: id(number),
            secret_id: id(number + 10_000),
            ..like.clone()
        };
        RecordOp::AclTokenSet(TokenSet {
            tokens: numbers.map(token).collect(),
            create: true,
            cas: false,
            now_ns: 0,
        })
    }

    #[test]
    fn a_change_names_its_tokens_up_to_changed_tokens_max() {
        let (mut fsm, mut changes) = (Fsm::new(), AclChanges::default());
        assert_eq!(changes.take(fsm.store()), ChangedTokens::All);
        let only =
            |number: usize| ChangedTokens::Only(vec![(id(number + 10_000), Some(number as u16))]);
        let new = |number: usize| ChangedTokens::Only(vec![(id(number + 10_000), None)]);
        let policy = |rules: &str| {
            let policy = AclPolicy {
                id: id(1),
                name: "p".into(),
                rules: rules.into(),
                ..AclPolicy::default()
            };
            RecordOp::AclPolicySet(PolicySet {
                policies: vec![policy],
                create: rules.is_empty(),
            })
        };
        let policies = || {
            vec![PolicyLink {
                id: id(1),
                name: String::new(),
            }]
        };
        let role = |name: &str, create| {
            let role = AclRole {
                id: id(2),
                name: name.into(),
                policies: policies(),
                ..AclRole::default()
            };
            RecordOp::AclRoleSet(RoleSet {
                roles: vec![role],
                create,
            })
        };
        let with_policy = AclToken {
            policies: policies(),
            ..AclToken::default()
        };
        let with_role = AclToken {
            roles: vec![RoleLink {
                id: id(2),
                name: String::new(),
            }],
            ..AclToken::default()
        };
        let anonymous = RecordOp::AclTokenSet(TokenSet {
            tokens: vec![AclToken {
                accessor_id: ANONYMOUS_ACCESSOR.into(),
                secret_id: "anonymous".into(),
                ..AclToken::default()
            }],
            create: true,
            cas: false,
            now_ns: 0,
        });
        let none = || ChangedTokens::Only(Vec::new());
        let ids = vec![id(1)];
        for (op, changed) in [
            (
                anonymous,
                ChangedTokens::Only(vec![("anonymous".into(), Some(2))]),
            ),
            (policy(""), none()),
            (role("r", true), none()),
            (create(1..2, &with_policy), new(1)),
            (policy("acl = \"read\""), only(1)),
            (RecordOp::AclTokenDelete(TokenDelete { ids }), only(1)),
            (create(2..3, &with_role), new(2)),
            (role("s", false), only(2)),
            (policy("acl = \"write\""), only(2)),
            (
                create(3..4 + CHANGED_TOKENS_MAX, &with_role),
                ChangedTokens::All,
            ),
            (policy("acl = \"deny\""), ChangedTokens::All),
        ] {
            let entry = (Index(fsm.applied().0.0 + 1), Term(1), op.encode());
            let mut watch = |_, applied: &[Change]| changes.record(applied);
            (fsm.apply_run_watched(&[entry], &mut Vec::new(), Some(&mut watch))).unwrap();
            assert_eq!(changes.take(fsm.store()), changed);
        }
        assert_eq!(changes.take(fsm.store()), ChangedTokens::Only(Vec::new()));
    }
}
