//! Collects which tokens have changed, so that executors drop only those from their caches.
//!
//! Invariant: a token that is not reported resolves as it did at the previous report. Whatever cannot be traced to
//! single tokens is reported as a change of all.

use std::cell::{Cell, RefCell};

use curia_membership::clients::token_tag;
use curia_state::{
    Store,
    schema::{Change, RowChange},
};
use wire::Index;

/// Tokens in one report. Beyond that, all count as changed.
const CHANGED_TOKENS_MAX: usize = 1024;

/// The tokens whose permissions or existence may have changed.
#[derive(Debug, PartialEq, Eq)]
pub enum ChangedTokens {
    /// Those with these secrets and [tags](token_tag).
    Only(Vec<(String, u16)>),
    /// Any token: a policy or role has changed, or the state was replaced.
    All,
}

/// The changes since the last report.
#[derive(Debug)]
pub struct AclChanges {
    changed: RefCell<ChangedTokens>,
    /// [`Store::switch_index`] at the last report.
    switch_index: Cell<Index>,
}

impl Default for AclChanges {
    /// The record of a state about which nothing has been reported.
    fn default() -> Self {
        Self {
            changed: RefCell::new(ChangedTokens::All),
            switch_index: Cell::new(Index(0)),
        }
    }
}

impl AclChanges {
    /// Notes the changes of an applied entry.
    pub fn record(&mut self, changes: &[Change]) {
        let changed = self.changed.get_mut();
        for change in changes {
            let ChangedTokens::Only(tokens) = changed else {
                return;
            };
            let (old, new) = match change {
                Change::AclTokens(RowChange::Put { old, new }) => (old.as_ref(), Some(new)),
                Change::AclTokens(RowChange::Removed { old }) => (Some(old), None),
                Change::AclTokens(_) | Change::AclPolicies(_) | Change::AclRoles(_) => {
                    *changed = ChangedTokens::All;
                    return;
                }
                _ => continue,
            };
            let both = old.into_iter().chain(new);
            tokens.extend(both.map(|it| (it.secret_id.clone(), token_tag(&it.accessor_id))));
            if tokens.len() > CHANGED_TOKENS_MAX {
                *changed = ChangedTokens::All;
            }
        }
    }

    /// Reports what has changed in `store` since the last call.
    pub fn take(&self, store: &Store) -> ChangedTokens {
        let changed = self.changed.replace(ChangedTokens::Only(Vec::new()));
        // A restore replaces the tables without a change for each row.
        match self.switch_index.replace(store.switch_index()) == store.switch_index() {
            true => changed,
            false => ChangedTokens::All,
        }
    }
}

#[cfg(test)]
mod tests {
    use curia_fsm::{
        Fsm,
        acl::{PolicySet, TokenDelete, TokenSet},
        records::RecordOp,
    };
    use curia_state::records::{AclPolicy, AclToken};
    use wire::Term;

    use super::*;

    fn id(number: usize) -> String {
        format!("a0000000-0000-4000-8000-{number:012x}")
    }

    fn create(numbers: std::ops::Range<usize>) -> RecordOp {
        let token = |number| AclToken {
            accessor_id: id(number),
            secret_id: id(number + 10_000),
            ..AclToken::default()
        };
        RecordOp::AclTokenSet(TokenSet {
            tokens: numbers.map(token).collect(),
            create: true,
            cas: false,
            now_ns: 0,
        })
    }

    #[test]
    fn single_tokens_are_named_and_anything_else_changes_all() {
        let (mut fsm, mut changes) = (Fsm::new(), AclChanges::default());
        assert_eq!(changes.take(fsm.store()), ChangedTokens::All);
        let only = |number: usize| ChangedTokens::Only(vec![(id(number + 10_000), number as u16)]);
        let policy = AclPolicy {
            id: id(1),
            name: "p".into(),
            ..AclPolicy::default()
        };
        let (policies, ids) = (vec![policy], vec![id(1)]);
        for (op, changed) in [
            (create(1..2), only(1)),
            (RecordOp::AclTokenDelete(TokenDelete { ids }), only(1)),
            (
                RecordOp::AclPolicySet(PolicySet {
                    policies,
                    create: true,
                }),
                ChangedTokens::All,
            ),
            (create(2..3), only(2)),
            (create(3..4 + CHANGED_TOKENS_MAX), ChangedTokens::All),
        ] {
            let entry = (Index(fsm.applied().0.0 + 1), Term(1), op.encode());
            let mut watch = |_, applied: &[Change]| changes.record(applied);
            (fsm.apply_run_watched(&[entry], &mut Vec::new(), Some(&mut watch))).unwrap();
            assert_eq!(changes.take(fsm.store()), changed);
        }
        assert_eq!(changes.take(fsm.store()), ChangedTokens::Only(Vec::new()));
    }
}
