//! The replicated state machine.

pub use curia_fsm::{
    DIGEST_INTERVAL, FEATURE_LEVEL, Fsm, FsmError, FsmView, Outcome, TxnOutcome, TxnRow, Watch,
    read_only,
};

/// Sessions, their locks and the lease clock.
pub mod sessions {
    pub use curia_fsm::sessions::{
        BEGUN_PER_TICK_MAX, EXPIRED_PER_TICK_MAX, LOCK_DELAY_NS_MAX, SessionRequest, SessionVerb,
        Tick, delays_are_to_begin, get, is_delayed, lease_clock_moved, lease_clock_ms,
        needs_lease_clock, next_end_ms, oldest_awaited_index, sessions_are_to_begin,
        shortest_ttl_ms, with_ttl,
    };

    /// Lock-delays.
    pub mod delays {
        pub use curia_fsm::sessions::delays::{is_delayed, is_delayed_key, running};
    }

    /// Sessions in a cluster of several shards.
    pub mod shards {
        pub use curia_fsm::sessions::shards::{Cursor, Holder, Message, OutboxStep as Step};

        /// The feature level from which a cluster of several shards has sessions.
        pub const LEVEL: u32 = curia_fsm::Feature::ShardedSessions.level();

        /// The outbox of shard 0.
        pub mod outbox {
            pub use curia_fsm::sessions::shards::outbox::{
                BATCH_SESSIONS_MAX, OUTBOX_MESSAGES_MAX, OutboxState as Outbox, get, is_change,
                modify_index, next,
            };
        }

        /// Applies the outbox's messages and full sets in a shard other than 0, and keeps the sessions that it knows.
        pub mod inbox {
            pub use curia_fsm::sessions::shards::inbox::{UNKNOWN_LOCK_DELAY_NS, cursor, known};
        }
    }
}

/// Applies commands on tokens, policies and roles.
pub mod acl {
    pub use curia_fsm::acl::{
        Bootstrap, PolicyDelete, PolicySet, RoleDelete, RoleSet, TokenDelete, TokenSet,
        bootstrapped_index, decisions_index, ended_tokens, has_ended, policy, policy_by_name, role,
        role_by_name, token, token_by_secret,
    };
}

/// Applies changes to the autopilot configuration.
pub mod autopilot {
    pub use curia_fsm::autopilot::{AutopilotRequest, get};
}

/// Applies catalog registrations and deregistrations.
pub mod catalog {
    #[doc(hidden)]
    pub use curia_fsm::catalog::agents;
    pub use curia_fsm::catalog::{
        CATALOG_NAME_BYTES_MAX, CHECK_OUTPUT_BYTES_MAX, CatalogVerb, CoordinatesRequest,
        DIMENSIONS, DeregisterRequest, META_KEY_BYTES_MAX, META_PAIRS_MAX, META_VALUE_BYTES_MAX,
        RegisterRequest, check, check_meta, check_op, coordinates, cut_output, deregister,
        find_check, find_node, find_service, node_op, register, service_op,
    };

    /// Registers, updates and deregisters health checks.
    pub mod checks {
        pub use curia_fsm::catalog::checks::{check_op, find_check, get};
    }

    /// Registers, renames and deregisters nodes.
    pub mod nodes {
        pub use curia_fsm::catalog::nodes::{by_id, find_node, get, node_op};
    }

    /// The rows of the index table that a change to the catalog raises.
    pub mod rows {
        pub use curia_fsm::catalog::rows::{
            NODE_LAST_EXTINCTION, SERVICE_LAST_EXTINCTION, kind_row, lower, node_row, service_row,
        };
    }

    /// Registers and deregisters the services of a node.
    pub mod services {
        pub use curia_fsm::catalog::services::{find_service, get, service_op};
    }
}

/// Applies commands on config entries.
pub mod config {
    pub use curia_fsm::config::{ConfigRequest, ConfigVerb, get};
}

/// Applies commands on prepared queries.
pub mod queries {
    pub use curia_fsm::queries::{QUERY_NAME_BYTES_MAX, QueryRequest, QueryVerb, by_id, resolve};
}

/// Decodes, validates and dispatches commands on records.
pub mod records {
    #[doc(hidden)]
    pub use curia_fsm::records::check_forwarded;
    pub use curia_fsm::records::{RecordOp, check, check_sent, packed};
}

/// Restores a snapshot archive into the state.
pub mod restore {
    pub use curia_fsm::restore::{
        PIECE_BYTES, RestoreStep, is_done, restored_index, stage, try_out,
    };
    #[doc(hidden)]
    pub use curia_fsm::restore::{completed_index, piecewise};
}

/// Reaps old tombstones.
pub mod tombstones {
    pub use curia_fsm::tombstones::Reap;
}

/// Applies transactions that operate on nodes, services or checks as well as keys.
pub mod mixed {
    pub use curia_fsm::txn_catalog::{KvOp, MixedOp, MixedTxn, read_only};
}

/// Maintains the usage counts.
pub mod usage {
    pub use curia_fsm::usage::{
        BILLABLE_INSTANCES, CONFIG_KINDS, CONNECT_KINDS, Kind, NODES, SERVICE_INSTANCES,
        SERVICE_NAMES, count, index,
    };
}
