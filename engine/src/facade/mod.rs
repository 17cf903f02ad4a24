//! The released paths of the server's crates, which the feature `server` adds.
//!
//! Documented modules name each item, so that a new public item of an internal crate does not become a promise.
//! `engine/public-api.txt` lists their fields, methods and signatures.

pub mod documents;
pub mod fsm;
pub mod io;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod shard;
pub mod state;

#[doc(hidden)]
pub use curia_fault::{buggify, mutant};

/// The command line.
pub mod cli {
    pub use curia_cli::{error::CliError, fuzz as doors, revision, version};

    pub use crate::released_config::{AgentConfig, Source, parse_agent, run};

    /// The server's logger.
    pub mod logger {
        pub use crate::released_config::{open_file, start};
    }

    /// Delivers a server's signals through a file descriptor.
    pub mod signals {
        pub use curia_cli::process::signals::SignalFd;
    }
}

/// Data directory identity and cluster bootstrap.
pub mod cluster {
    /// The identity file of a data directory.
    pub mod identity {
        pub use curia_cluster::identity::{
            DIRECTORY_FORMAT, DataDir, Identity, IdentityError, LogName, log_path, random_uuid,
            take_lock,
        };
        pub use curia_io::random::random_u64;
    }

    /// Decides when empty servers may bootstrap a cluster, and with which members.
    pub mod forming {
        pub use curia_cluster::bootstrap::{Own, Promise, SEEN_NS_MAX, Seen, Step, proposer};
    }
}

/// The sans-io driver around raft-rs.
pub mod consensus {
    pub use curia_consensus::{
        Configuration, ElectionTimer, EntryStore, LEASE_TICK_NS_MAX, Outgoing, Output,
        ProposeError, QuorumClock, Replica, ReplicaConfig, RoleChange,
        SnapshotDescriptor as ImageDescriptor, TickFeeder, WantedEntries,
    };
}

/// The segmented write-ahead log.
pub mod log {
    pub use curia_wal::{
        BUFFER_BYTES, Cause, Checkpoint, CorruptAt, Cut, Entry, EntryRef, FORMAT_VERSION, Gap,
        HardState, Inspection, Log, LogConfig, LogError, LogFailure, LogIdentity, LogStats,
        Progress, RESERVE_BYTES_MAX, Recovered, RecoveredShard, RecoveryReport, SEGMENT_BYTES_MIN,
        Space, Verdict, inspect, perform, repair_cut_tail,
    };

    #[doc(hidden)]
    pub mod proof {
        pub use curia_wal::fault_tests::{
            IDENTITY, Rig, Rng, Tally, Violation, checkpoint, crash, data, flips, hard_state,
            nth_fault as nth, small,
        };
        pub mod life {
            pub use curia_wal::fault_tests::workload::{Workload as Life, *};
        }
        pub mod mending {
            pub use curia_wal::fault_tests::repair::{
                every_crash_during_repair as every_crash_while_mending, repair_from_models as mend,
                *,
            };
        }
    }
}

/// Raft snapshots.
pub mod snapshot {
    #[doc(hidden)]
    pub mod proof {
        pub use curia_snapshot::fault_tests::{SnapshotTarget as ImageTarget, *};
    }

    /// The snapshot file format.
    pub mod image {
        pub use curia_snapshot::format::{
            CHUNK_FILL_BYTES, CONFIGURATION_BYTES_MAX, SNAPSHOT_VERSION as IMAGE_VERSION,
            SnapshotError as ImageError, SnapshotLoader as ImageLoader, SnapshotMeta as ImageMeta,
            SnapshotWriter as ImageWriter,
        };
    }

    /// The names of snapshot files.
    pub mod names {
        pub use curia_snapshot::names::{
            SnapshotName as ImageName, TEMPORARY_SUFFIX, is_temporary,
        };
    }

    /// Lists the snapshot files in a directory, and loads and verifies one.
    pub mod stored {
        pub use curia_snapshot::stored::{StoredError, list, load};
    }
}

/// ACL rules and authorization decisions.
pub mod acl {
    pub use curia_acl::{
        ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, Access, Authorizer, BuiltinPolicy, Compiler,
        Fallback, GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, Layer, RESERVED_ID_PREFIX, RULES_BYTES_MAX,
        Resource, Rule, Rules, RulesError, Scope, Source, Template, builtin_policy, node_identity,
        service_identity, valid_identity_name,
    };
}

/// The language of the `filter` parameter, which selects rows of a listing.
pub mod filter {
    pub use curia_syntax::filter::{
        FILTER_BYTES_MAX, FILTER_NESTING_MAX, FILTER_REGEX_BYTES_MAX, FILTER_REGEX_NESTING_MAX,
        FILTER_REGEXES_MAX, Field, Filter, FilterError, Kind, Position, Selectable, Selector,
        Shape,
    };

    /// The selectable fields of each endpoint's rows.
    pub mod shapes {
        pub use curia_syntax::filter::shapes::{
            CATALOG_SERVICE, CHECK, CONFIG_ENTRY, HEALTH_SERVICE, MEMBER, NODE, SERVICE,
        };
    }
}

/// Parses HCL 1 or JSON into one kind of syntax tree.
pub mod hcl {
    #[doc(hidden)]
    pub use curia_syntax::hcl::parse_with_position;
    pub use curia_syntax::hcl::{Node, Position, SyntaxError, line_of_member, parse};
}
