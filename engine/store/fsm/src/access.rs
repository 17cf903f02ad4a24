//! The ACL state that outlasts a restore, and the rule for when a datacenter counts as bootstrapped.
//!
//! Invariants: a datacenter that has held a token stays bootstrapped, and a restore in a secondary
//! datacenter changes neither its source nor the ACL objects that it replicates. Otherwise the archive would bring
//! back tokens that the primary has revoked, for as long as the primary is unreachable.

use curia_acl::ANONYMOUS_ACCESSOR;
use curia_fault::mutant;
use curia_state::{Tables, Txn};
use wire::Index;

use crate::{
    acl::{BOOTSTRAPPED, bootstrapped_index, initial},
    replication::{self, Object, Replication, Source},
    rules,
};

/// Whether there is a token besides the anonymous one. Only a holder of `acl:write` can have created it, here or
/// in the datacenter that it was replicated or restored from.
pub fn has_issued_token(tables: &Tables) -> bool {
    let anonymous = crate::acl::token(tables, ANONYMOUS_ACCESSOR);
    tables.acl_tokens.len() > usize::from(anonymous.is_some())
}

/// Marks the datacenter as bootstrapped if it holds a token. The caller must not roll back afterwards.
pub(crate) fn note_tokens(txn: &mut Txn<'_>, index: Index) {
    if has_issued_token(txn.tables()) {
        mark_bootstrapped(txn, index);
    }
}

fn mark_bootstrapped(txn: &mut Txn<'_>, index: Index) {
    if bootstrapped_index(txn.tables()).0 == 0 {
        txn.touch_named(BOOTSTRAPPED, index);
        // The next command may be in the same run, and must see it.
        txn.settle();
    }
}

/// What a restore must not take from its archive.
#[derive(Default)]
pub(crate) struct Kept {
    bootstrapped: Option<Index>,
    /// The records of deleted initial management tokens.
    deletions: Vec<String>,
    source: Option<Source>,
    /// The ACL objects that are replicated from `source`.
    replicated: Vec<Object>,
}

impl Kept {
    /// Reads it just before the state is replaced.
    pub(crate) fn before_restore(txn: &Txn<'_>) -> Self {
        let tables = txn.tables();
        let source = replication::source(tables);
        Self {
            bootstrapped: Some(bootstrapped_index(tables)).filter(|index| index.0 > 0),
            deletions: initial::records(tables),
            replicated: match &source {
                Some(source) if source.acls => global_acl_objects(tables),
                _ => Vec::new(),
            },
            source,
        }
    }

    /// Writes it into the state that was restored at `index`.
    pub(crate) fn put_back(self, txn: &mut Txn<'_>, index: Index) {
        if let Some(source) = &self.source {
            replication::follow(txn, index, source).expect("the row was stored before");
        }
        if let Some(source) = self.source.as_ref().filter(|source| source.acls)
            && !mutant!(RestoreRevivesToken)
        {
            let restored = global_acl_objects(txn.tables());
            for command in replication::plan(source, &restored, &self.replicated) {
                let Replication::Copy { delete, put, .. } = command else {
                    unreachable!("a plan consists of copies");
                };
                // Only a write can fail. Replication repeats it, and reports the cause.
                let before = txn.savepoint();
                if replication::copy(txn, index, source, &delete, put).is_err() {
                    txn.rollback_to(before);
                }
            }
            txn.settle();
        }
        for name in self.deletions {
            txn.touch_named(name, index);
        }
        if let Some(bootstrapped) = self.bootstrapped {
            mark_bootstrapped(txn, bootstrapped);
        }
        rules::note_tokens(txn, index);
    }
}

fn global_acl_objects(tables: &Tables) -> Vec<Object> {
    let mut objects = Vec::new();
    macro_rules! collect {
        ($($table:ident),*) => {$(
            let mut rows = tables.$table.view().cursor();
            while rows.scan(|row| {
                objects.push(Object::from(&**row));
                true
            }) {}
        )*};
    }
    collect!(acl_policies, acl_roles, acl_tokens);
    objects.retain(|object| !matches!(object, Object::Token(token) if token.local));
    objects
}
