//! Queries that servers make for other datacenters: replication, and the failover of prepared queries.
//!
//! Only servers send them.

mod objects;

use bytes::Bytes;
use curia_fsm::{
    records::packed,
    replication,
    replication::{Kind, Object, Source},
};
use curia_state::{
    Tables,
    index::Arg,
    schema::{ACL_TOKENS_LOCALITY, AclPolicies, AclRoles, AclTokens, ConfigEntries, InSchema},
    table::TableDef,
};
pub use objects::{Buckets, Changes, Digests, Selection};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{
    Document, QueryFamily, Subject, TooLong, json,
    list::{Made, Rows},
    prepared,
    prepared::{Definition, Execution},
};

/// A query on behalf of another datacenter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WanQuery {
    /// The [`ReplicationState`]. It never waits.
    State,
    /// All replicated objects of a kind, with their secrets: a list of [`Object`].
    Objects(Kind),
    /// Executes a prepared query of another datacenter; a [`prepared::Outcome`]. It never waits.
    Execute(Box<(Definition, Execution)>),
    /// Some of the replicated objects of a kind, with their secrets.
    Selected(Kind, Selection),
}

/// What decides whether a datacenter may start to replicate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationState {
    /// The source that it follows.
    pub source: Option<Source>,
    /// The kinds of which it has other objects than the built-in ones and local tokens.
    pub populated: Vec<Kind>,
    /// [`replication::tables_index`].
    pub index: u64,
    /// [`replication::last_restore`].
    pub last_restore: String,
}

impl ReplicationState {
    /// The kinds with objects that replication may not replace without a confirmation, given that `confirmed` has one.
    pub fn own_kinds(&self, confirmed: Option<&Source>, acls: bool) -> Vec<Kind> {
        let kinds = Kind::replicated(acls).iter().copied();
        kinds
            .filter(|kind| self.populated.contains(kind))
            .filter(|kind| !confirmed.is_some_and(|source| source.covers(*kind)))
            .collect()
    }

    /// The kinds whose losses must be listed before `source` is stored, and the index for that `Follow` command.
    pub fn inspection(&self, source: &Source, acls: bool) -> (Vec<Kind>, u64) {
        // A confirmation holds for the primary's cluster, whatever is restored in it.
        let confirmed = (self.source.as_ref()).filter(|it| it.cluster == source.cluster);
        // If all kinds are replicated already, writes of local tokens must not hold up revocations.
        let index = match confirmed.is_some_and(|it| it.acls == source.acls) {
            true => u64::MAX,
            false => self.index,
        };
        (self.own_kinds(confirmed, acls), index)
    }
}

impl WanQuery {
    /// The body of a record query.
    pub fn encode(&self) -> Bytes {
        QueryFamily::Wan.tagged(&packed(self))
    }

    pub(crate) fn subject(&self) -> Subject {
        Subject::table(match self {
            Self::Objects(kind) | Self::Selected(kind, _) => match kind {
                Kind::Policy => AclPolicies::ID,
                Kind::Role => AclRoles::ID,
                Kind::Token => AclTokens::ID,
                Kind::ConfigEntry => ConfigEntries::ID,
            },
            Self::State | Self::Execute(_) => ConfigEntries::ID,
        })
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        match self {
            Self::Objects(kind) | Self::Selected(kind, _) => tables.max_index(&[kind.table()]),
            Self::State | Self::Execute(_) => replication::tables_index(tables),
        }
    }

    /// The first slice of the result.
    pub fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        let made = match self {
            Self::State => Made::Whole(json(&state(tables))),
            Self::Objects(kind) => objects::list(tables, kind, Selection::In(Buckets::all())),
            Self::Selected(kind, selection) => objects::list(tables, kind, selection),
            Self::Execute(asked) => prepared::outcome(tables, asked.0, &asked.1).made(tables),
        };
        made.begin(tables)
    }
}

fn state(tables: &Tables) -> ReplicationState {
    let is_populated = |kind: &Kind| match kind {
        Kind::Policy => any(tables, Rows::<AclPolicies>::all(tables), |row| {
            !Object::from(&**row).is_builtin()
        }),
        Kind::Role => any(tables, Rows::<AclRoles>::all(tables), |_| true),
        Kind::Token => {
            let global =
                Rows::<AclTokens>::under(tables, &ACL_TOKENS_LOCALITY, &[Arg::Condition(false)]);
            any(tables, global, |row| !Object::from(&**row).is_builtin())
        }
        Kind::ConfigEntry => any(tables, Rows::<ConfigEntries>::all(tables), |_| true),
    };
    ReplicationState {
        source: replication::source(tables),
        populated: Kind::ALL.into_iter().filter(is_populated).collect(),
        index: replication::tables_index(tables).0,
        last_restore: replication::last_restore(tables),
    }
}

fn any<D: InSchema>(tables: &Tables, mut rows: Rows<D>, is_wanted: fn(&D::Row) -> bool) -> bool {
    let mut found = false;
    while !found
        && rows.scan(tables, |row| {
            crate::work::visited(1);
            found = is_wanted(row);
            !found
        })
    {}
    found
}

#[cfg(test)]
mod tests {
    use curia_state::{Store, records::AclToken};

    use super::*;
    use crate::work;

    #[test]
    fn the_state_does_not_visit_local_tokens() {
        let mut store = Store::new();
        for (numbers, local, populated) in
            [(0..100, true, vec![]), (100..101, false, vec![Kind::Token])]
        {
            let mut txn = store.begin();
            for number in numbers {
                let token = AclToken {
                    accessor_id: format!("10000000-0000-4000-8000-{number:012}"),
                    secret_id: number.to_string(),
                    local,
                    ..AclToken::default()
                };
                txn.put_record::<AclTokens, _>(token).unwrap();
            }
            txn.commit();
            let before = work::spent();
            assert_eq!(state(store.tables()).populated, populated);
            assert!(work::spent() - before < 10);
        }
    }
}
