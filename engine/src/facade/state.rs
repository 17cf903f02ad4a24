//! The in-memory state store.

pub use curia_state::{
    IndexRow, KvKeys, KvList, KvRow, RecordRow, Store, TableViews, Tables, Txn, name_end,
};

/// Index definitions.
pub mod index {
    pub use curia_state::index::{
        Arg, Attributes, DeclaredIndex, Field, FunctionalIndex, IndexDef, IndexError, Key, Keys,
        Lookup, Write, Writer,
    };
}

/// A hash index beside the tree, for lookups of single keys.
pub mod point {
    pub use curia_state::point::{DiscardedPart, PointIndex};
}

/// Records.
pub mod records {
    pub use curia_state::records::{
        AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, AutopilotConfig, Check,
        ConfigEntry, Coord, Coordinate, JsonText, LockDelay, NOT_BEGUN, Node, NodeIdentity,
        PolicyLink, PreparedQuery, QueryTemplate, RECORD_BYTES_MAX, RECORD_KEY_BYTES_MAX,
        RECORDS_VERSION, Record, RecordError, RecordRow, RestorePiece, RoleLink, Service,
        ServiceAddress, ServiceCheck, ServiceIdentity, Session, SessionCheck, SystemMetadata,
        TemplateVariables, TemplatedPolicy, Usage, Weights,
    };

    /// Catalog records.
    pub mod catalog {
        pub use curia_state::records::catalog::{
            CONSUL_VERSION, Check, Node, SERF_HEALTH, SILENCE_NS_MAX, Service, ServiceAddress,
            Weights,
        };
    }
}

/// The interface common to all rows, and the layout of KV rows.
pub mod row {
    pub use curia_state::row::{IndexRow, KvRow, Row, RowError, SESSION_BYTES_MAX};
}

/// The schema.
pub mod schema {
    #[doc(hidden)]
    pub use curia_state::schema::CHECKS_FAILING;
    pub use curia_state::schema::{
        ACL_AUTH_METHODS_ID, ACL_BINDING_RULES_AUTHMETHOD, ACL_BINDING_RULES_ID, ACL_POLICIES_ID,
        ACL_POLICIES_NAME, ACL_ROLES_ID, ACL_ROLES_NAME, ACL_ROLES_POLICIES, ACL_TOKENS_ACCESSOR,
        ACL_TOKENS_AUTHMETHOD, ACL_TOKENS_EXPIRES_GLOBAL, ACL_TOKENS_EXPIRES_LOCAL, ACL_TOKENS_ID,
        ACL_TOKENS_LOCAL_AUTHMETHOD, ACL_TOKENS_LOCALITY, ACL_TOKENS_POLICIES, ACL_TOKENS_ROLES,
        ACL_TOKENS_SERVICE_NAME, AUTOPILOT_CONFIG_ID, AclAuthMethods, AclBindingRules, AclPolicies,
        AclRoles, AclTokens, AutopilotConfigs, CHECKS_ID, CHECKS_NODE, CHECKS_NODE_SERVICE,
        CHECKS_SERVICE, CHECKS_SESSION, CHECKS_STATUS, CONFIG_ENTRIES_ID, COORDINATES_ID,
        COORDINATES_NODE, Change, Checks, ConfigEntries, Coordinates, INDEXES_ID, InSchema,
        Indexes, KVS_ID, KVS_SESSION, Kvs, LOCK_DELAYS_ID, LOCK_DELAYS_UNTIL, LoadError,
        LockDelays, NODES_ADDRESS, NODES_ID, NODES_META, NODES_UUID, Nodes, PREPARED_QUERIES_ID,
        PREPARED_QUERIES_NAME, PREPARED_QUERIES_SESSION, PREPARED_QUERIES_TEMPLATE,
        PreparedQueries, RESTORE_PIECES_ID, RestorePieces, RowChange, RowSource, SERVICES_ADDRESS,
        SERVICES_CONNECT, SERVICES_ID, SERVICES_KIND, SERVICES_NODE, SERVICES_SERVICE,
        SESSION_CHECKS_ID, SESSION_CHECKS_NODE_CHECK, SESSION_CHECKS_SESSION, SESSIONS_DEADLINE,
        SESSIONS_ID, SESSIONS_NODE, SESSIONS_TTL, SYSTEM_METADATA_ID, Services, SessionChecks,
        Sessions, SystemMetadatas, TOMBSTONES_ID, TableViews, Tables, TablesBuilder, Tombstones,
        USAGE_ID, Usages,
    };
}

/// A table.
pub mod table {
    pub use curia_state::table::{BuildError, Found, Table, TableDef, digest_weight};
}

/// A copy-on-write B+tree that can be read at one point in time while it is written.
pub mod tree {
    pub use curia_state::tree::{
        Cursor, Graveyard, Keyed, RELEASED_PER_WRITE, Tree, TreeBuilder, View, prefix_successor,
    };
}

/// State transactions.
pub mod txn {
    pub use curia_state::txn::{PutError, Savepoint, Txn};
}
