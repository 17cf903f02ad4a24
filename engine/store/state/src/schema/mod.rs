//! The schema: all tables and their indexes.
//!
//! The list at the end of this file names every table, and the sibling files declare each with its
//! indexes, one file per family. A new table needs its row type (a [`Record`](crate::records::Record),
//! or a layout of its own), its indexes as constants, its [`TableDef`], and one line in `tables!`.
//! Transactions, undo, digest, snapshots, checks and the conformance test are generated from that line.
//!
//! Tables and indexes have Consul's names, without the prefix that its catalog indexes have for the
//! peer a row was imported from, and without the indexes that only its service mesh needs.

use wire::{Index, Uuid};

use crate::{
    index::{Attributes, Key},
    row::{IndexRow, Row, RowError},
    table::{BuildError, Release, Table, TableBuilder, TableDef},
    tree::{Cursor, Drain, Keyed, View},
};

/// Declares a table of records: its number, name, primary index and further indexes.
macro_rules! record_table {
    ($(#[$doc:meta])* $Def:ident: $Record:ident = $id:literal $name:literal, by $primary:ident $(and its start $leading:ident)?, and [$($index:ident),*] $(, point index: $has_point_index:literal)?) => {
        $(#[$doc])*
        #[derive(Debug)]
        pub struct $Def;

        impl crate::table::TableDef for $Def {
            type Row = crate::records::RecordRow<$Record>;
            const ID: u16 = $id;
            const NAME: &'static str = $name;
            const POINT_INDEX: bool = false $(|| $has_point_index)?;
            fn primary() -> crate::index::IndexDef<Self::Row> {
                crate::index::Lookup::def(&$primary)
            }
            fn secondaries() -> Vec<crate::index::IndexDef<Self::Row>> {
                vec![$(crate::index::Lookup::def(&$index)),*]
            }
            $(fn leading() -> Option<crate::index::IndexDef<Self::Row>> {
                Some(crate::index::Lookup::def(&$leading))
            })?
        }
    };
}

mod acl;
mod catalog;
mod config;
mod kv;
mod session;
mod system;
mod ttl;

pub use acl::*;
pub use catalog::*;
pub use config::*;
pub use kv::*;
pub use session::*;
pub use system::*;
pub use ttl::*;

/// Attributes of a unique index.
const UNIQUE: Attributes = Attributes {
    unique: true,
    ..Attributes::NONE
};
/// Attributes of a unique index that supports prefix queries.
const UNIQUE_PREFIX: Attributes = Attributes {
    prefix: true,
    ..UNIQUE
};
/// Attributes of an index that not every row is in.
const SOME: Attributes = Attributes {
    allow_missing: true,
    ..Attributes::NONE
};
/// Attributes of an index with any number of keys per row.
const SOME_MULTI: Attributes = Attributes {
    multi: true,
    ..SOME
};

/// Appends the 16 bytes of a UUID given as text. Returns false and appends nothing if it is invalid.
pub(crate) fn uuid_key(text: &str, key: &mut Key) -> bool {
    Uuid::parse(text).is_some_and(|uuid| !key.uuid(uuid).as_bytes().is_empty())
}

/// One change to a table, with the data needed to undo it and to wake blocking queries.
#[derive(Debug)]
pub enum RowChange<R: Row> {
    /// A row was inserted, replacing `old` if there was one.
    Put {
        /// The previous row.
        old: Option<R>,
        /// The new row.
        new: R,
    },
    /// A row was removed.
    Removed {
        /// The removed row.
        old: R,
    },
    /// All rows whose primary keys start with `prefix` were removed.
    PrefixRemoved {
        /// The prefix.
        prefix: Box<[u8]>,
        /// The table before the removal.
        before: View<R>,
    },
}

/// Access to a table of the schema by its type.
pub trait InSchema: TableDef {
    /// Selects this table.
    fn of(tables: &Tables) -> &Table<Self>
    where
        Self: Sized;
    /// Selects this table for writing.
    fn of_mut(tables: &mut Tables) -> &mut Table<Self>
    where
        Self: Sized;
    /// Wraps a change to this table in a [`Change`].
    fn change(change: RowChange<Self::Row>) -> Change;
}

fn undo<D: TableDef>(table: &mut Table<D>, change: RowChange<D::Row>) {
    match change {
        RowChange::Put { old: Some(old), .. } | RowChange::Removed { old } => {
            table.put(old).expect("it was stored before");
        }
        RowChange::Put { old: None, new } => {
            table.remove(new.key()).expect("it was stored since");
        }
        RowChange::PrefixRemoved { prefix, before } => table.undo_remove_prefix(&prefix, &before),
    }
}

/// The rows of one table in order, as canonical bytes, in slices.
pub trait RowSource {
    /// Appends {length u32, canonical bytes} of the next rows until `out` holds `budget` bytes, and passes
    /// each row's bytes to `each`. Returns the number of rows; 0 at the end.
    fn fill(&mut self, budget: usize, each: &mut dyn FnMut(&[u8]), out: &mut Vec<u8>) -> u32;
}

// As a supertrait, `Debug` would put the code that formats every kind of row into the binary.
impl std::fmt::Debug for dyn RowSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RowSource")
    }
}

/// Implements [`RowSource`] for readers that have `scan`.
macro_rules! row_sources {
    ($($Reader:ident),*) => {$(
        impl<R: Row> RowSource for $Reader<R> {
            fn fill(&mut self, budget: usize, each: &mut dyn FnMut(&[u8]), out: &mut Vec<u8>) -> u32 {
                let mut rows = 0;
                let mut more = true;
                while more && out.len() < budget {
                    more = self.scan(|row| {
                        each(append_row(row, out));
                        rows += 1;
                        out.len() < budget
                    });
                }
                rows
            }
        }
    )*};
}
row_sources!(Cursor, Drain);

/// Appends a row behind its length, and returns its canonical bytes.
#[inline]
fn append_row<'a>(row: &impl Row, out: &'a mut Vec<u8>) -> &'a [u8] {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    row.encode(out);
    let length = u32::try_from(out.len() - start - 4).expect("a row is far smaller");
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    &out[start + 4..]
}

/// Why bytes cannot be part of a state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum LoadError {
    #[error("table {0} is not known to this build")]
    UnknownTable(u16),
    #[error("table '{table}': {why}")]
    Row { table: &'static str, why: RowError },
    #[error("table '{table}': {why}")]
    Build {
        table: &'static str,
        why: BuildError,
    },
}

/// Declares the tables; see the [module](self).
macro_rules! tables {
    ($($(#[$doc:meta])* $field:ident: $Def:ident,)*) => {
        /// All tables of one shard's state.
        #[derive(Debug, Default)]
        pub struct Tables {
            $($(#[$doc])* pub $field: Table<$Def>,)*
        }

        /// A view of every table, all at the same point in time.
        #[derive(Clone, Debug)]
        pub struct TableViews {
            $($(#[$doc])* pub $field: View<<$Def as TableDef>::Row>,)*
        }

        /// One change to one of the tables.
        #[derive(Debug)]
        pub enum Change {
            $($(#[$doc])* $Def(RowChange<<$Def as TableDef>::Row>),)*
        }

        $(impl InSchema for $Def {
            #[inline]
            fn of(tables: &Tables) -> &Table<Self> {
                &tables.$field
            }
            #[inline]
            fn of_mut(tables: &mut Tables) -> &mut Table<Self> {
                &mut tables.$field
            }
            #[inline]
            fn change(change: RowChange<Self::Row>) -> Change {
                Change::$Def(change)
            }
        })*

        impl Tables {
            /// Number and name of every table, in the order in which snapshots hold them.
            pub const ALL: &'static [(u16, &'static str)] = &[$(($Def::ID, $Def::NAME),)*];

            /// Digest of all rows of all tables; independent of insertion order.
            pub fn digest(&self) -> u64 {
                0u64$(.wrapping_add(self.$field.digest()))*
            }

            /// The state as it is now. O(1).
            pub fn views(&self) -> TableViews {
                TableViews { $($field: self.$field.view(),)* }
            }

            /// The estimated memory of all tables.
            pub fn memory(&self) -> crate::StateMemory {
                [$(self.$field.memory(),)*].into_iter().sum()
            }

            fn all_frozen(&self) -> Self {
                Self { $($field: self.$field.frozen(),)* }
            }

            /// Frees about `rows` rows per table of what was left behind; true while there is more.
            pub fn release_some(&mut self, rows: usize) -> bool {
                false$(| self.$field.release_some(rows))*
            }

            /// Asserts that every index agrees with its table; O(rows).
            // Only tests call it, so a server's build does not compile it.
            #[inline]
            pub fn check(&self) {
                $(self.$field.check();)*
            }

            pub(crate) fn undo(&mut self, change: Change) {
                match change {
                    $(Change::$Def(change) => undo(&mut self.$field, change),)*
                }
            }

            pub(crate) fn discard(self) -> Vec<Box<dyn Release>> {
                vec![$(Box::new(self.$field.discard()) as Box<dyn Release>,)*]
            }
        }

        impl TableViews {
            /// Number of each table, its row count, and its rows in order.
            pub fn sources(&self) -> Vec<(u16, u64, Box<dyn RowSource>)> {
                vec![$((
                    $Def::ID,
                    self.$field.len() as u64,
                    Box::new(self.$field.drain()) as Box<dyn RowSource>,
                ),)*]
            }
        }

        /// Builds all tables from rows in table order and key order.
        #[derive(Debug)]
        pub struct TablesBuilder {
            $($field: TableBuilder<$Def>,)*
        }

        // A derived function would be compiled by each crate that calls it.
        impl Default for TablesBuilder {
            fn default() -> Self {
                Self { $($field: TableBuilder::default(),)* }
            }
        }

        impl TablesBuilder {
            /// Adds the next row of a table, as canonical bytes.
            pub fn push(&mut self, table: u16, bytes: &[u8]) -> Result<(), LoadError> {
                match table {
                    $($Def::ID => {
                        let row = <$Def as TableDef>::Row::decode(bytes)
                            .and_then(|row| $Def::link(row, self.kvs.so_far()))
                            .map_err(|why| LoadError::Row { table: $Def::NAME, why })?;
                        self.$field.push(row).map_err(|why| LoadError::Build { table: $Def::NAME, why })
                    })*
                    other => Err(LoadError::UnknownTable(other)),
                }
            }

            /// Number of rows of a table so far.
            pub fn rows(&self, table: u16) -> u64 {
                match table {
                    $($Def::ID => self.$field.len() as u64,)*
                    _ => 0,
                }
            }

            /// The tables.
            pub fn finish(self) -> Tables {
                Tables { $($field: self.$field.finish(),)* }
            }
        }

        #[cfg(test)]
        mod every_table {
            use super::super::conformance;
use super::*;
            $(#[test]
            fn $field() {
                conformance::conforms::<$Def>();
            })*
        }
    };
}

impl Tables {
    /// A read-only copy of the record tables with their indexes. O(1), but a hundred times the cost of a view
    /// of one table.
    ///
    /// Keys, their TTLs and tombstones are left out: they change constantly, and every old value would be kept until the
    /// slowest client has read its list.
    pub fn frozen(&self) -> Self {
        Self {
            kvs: Table::nothing(),
            tombstones: Table::nothing(),
            deadlines: Table::nothing(),
            pending_ttls: Table::nothing(),
            ..self.all_frozen()
        }
    }
}

tables! {
    /// Keys and values.
    kvs: Kvs,
    /// Deleted keys.
    tombstones: Tombstones,
    /// Greatest modify indexes.
    indexes: Indexes,
    /// Nodes of the catalog.
    nodes: Nodes,
    /// Services on nodes.
    services: Services,
    /// Checks of nodes and services.
    checks: Checks,
    /// Network coordinates of nodes.
    coordinates: Coordinates,
    /// Sessions.
    sessions: Sessions,
    /// Which sessions are bound to which checks.
    session_checks: SessionChecks,
    /// Keys that cannot be locked for a while.
    lock_delays: LockDelays,
    /// Configuration entries.
    config_entries: ConfigEntries,
    /// Prepared queries.
    prepared_queries: PreparedQueries,
    /// Autopilot's configuration.
    autopilot_config: AutopilotConfigs,
    /// ACL tokens.
    acl_tokens: AclTokens,
    /// ACL policies.
    acl_policies: AclPolicies,
    /// ACL roles.
    acl_roles: AclRoles,
    /// Cluster metadata.
    system_metadata: SystemMetadatas,
    /// Usage counts.
    usage: Usages,
    /// Pieces of an archive that is being restored.
    restore_pieces: RestorePieces,
    /// ACL auth methods.
    acl_auth_methods: AclAuthMethods,
    /// ACL binding rules.
    acl_binding_rules: AclBindingRules,
    /// The TTLs of keys that run.
    deadlines: Deadlines,
    /// The TTLs of keys that have yet to start.
    pending_ttls: PendingTtls,
}

impl Tables {
    /// The greatest of the modify indexes of these tables; 0 where nothing ever changed.
    pub fn max_index(&self, names: &[&str]) -> Index {
        names
            .iter()
            .filter_map(|name| self.indexes.get(name.as_bytes()))
            .map(IndexRow::index)
            .max()
            .unwrap_or_default()
    }
}
