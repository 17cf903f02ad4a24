//! The released paths of the server's crates, which the feature `server` adds.

#[doc(inline)]
pub use curia_acl as acl;
#[doc(hidden)]
pub use curia_fault::{buggify, mutant};
pub use curia_io as io;
pub use curia_syntax::{filter, hcl};

/// The command line.
pub mod cli {
    pub use curia_cli::{error::CliError, fuzz as doors, process::signals, revision, version};

    pub use crate::released_config::{AgentConfig, Source, parse_agent, run};

    /// The server's logger.
    pub mod logger {
        pub use crate::released_config::{open_file, start};
    }
}

/// Data directory identity and cluster bootstrap.
pub mod cluster {
    pub use curia_cluster::bootstrap as forming;

    /// The identity file of a data directory.
    pub mod identity {
        pub use curia_cluster::identity::{
            DIRECTORY_FORMAT, DataDir, Identity, IdentityError, LogName, log_path, random_uuid,
            take_lock,
        };
        pub use curia_io::random::random_u64;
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

/// Queries on records and their JSON results.
pub mod documents {
    pub use curia_query::{
        AclQuery as AclQuestion, AgentQuery as AgentQuestion, CatalogQuery as CatalogQuestion,
        ConfigQuery as ConfigQuestion, CoordinatesQuery as CoordinatesQuestion, Document,
        NodeHealth, NodeRows, PreparedQueryRead as QueriesQuestion, RecordQuery as Question, Rest,
        SessionQuery as SessionQuestion, Subject, TooLong, UsageQuery as UsageQuestion, subjects,
        txn,
    };
    pub use curia_syntax::durations;

    /// Queries on tokens, policies and roles.
    pub mod acl {
        pub use curia_query::acl::{
            AclQuery as AclQuestion, Duties, ENDED_TOKENS_MAX, HIDDEN, Resolved, View,
        };
    }

    /// The agent's queries on the catalog.
    pub mod agent {
        pub use curia_query::agent::{AgentQuery as AgentQuestion, NodeHealth, NodeRows};
    }

    /// Snapshot archives in Consul's format.
    pub mod archive {
        pub use curia_archive::{
            ArchiveError, ConvertError, Records, container, convert, inspect as survey,
        };
    }

    /// Catalog and health queries.
    pub mod catalog {
        pub use curia_query::catalog::{
            About, CatalogQuery as CatalogQuestion, Elsewhere, Instances, Narrow,
        };
    }

    /// Queries on config entries.
    pub mod config {
        pub use curia_query::config::ConfigQuery as ConfigQuestion;
    }

    /// Queries on network coordinates.
    pub mod coordinates {
        pub use curia_query::coordinates::CoordinatesQuery as CoordinatesQuestion;
    }

    /// Prepared queries.
    pub mod queries {
        pub use curia_query::prepared::{
            Definition, Dns, Execution, Explained, Failover, NAME_PREFIX_MATCH, Outcome,
            PreparedQueryRead as QueriesQuestion, ServiceQuery, TEMPLATE_REGEX_BYTES_MAX, Target,
            Template, check_template,
        };
    }

    /// Queries on sessions.
    pub mod sessions {
        pub use curia_query::sessions::SessionQuery as SessionQuestion;
    }

    /// The usage query.
    pub mod usage {
        pub use curia_query::usage::UsageQuery as UsageQuestion;
    }
}

/// The replicated state machine.
pub mod fsm {
    pub use curia_fsm::{
        DIGEST_INTERVAL, FEATURE_LEVEL, Fsm, FsmError, FsmView, Outcome, TxnOutcome, TxnRow, Watch,
        acl, autopilot, catalog, config, queries, read_only, records, restore, tombstones,
        txn_catalog as mixed, usage,
    };

    /// Sessions, their locks and the lease clock.
    pub mod sessions {
        pub use curia_fsm::sessions::*;

        /// Sessions in a cluster of several shards.
        pub mod shards {
            pub use curia_fsm::sessions::shards::{
                Cursor, Holder, Message, OutboxStep as Step, inbox,
            };

            /// The feature level from which a cluster of several shards has sessions.
            pub const LEVEL: u32 = curia_fsm::Feature::ShardedSessions.level();

            /// The outbox of shard 0.
            pub mod outbox {
                pub use curia_fsm::sessions::shards::outbox::{
                    BATCH_SESSIONS_MAX, OUTBOX_MESSAGES_MAX, OutboxState as Outbox, get, is_change,
                    modify_index, next,
                };
            }
        }
    }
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

#[doc(hidden)]
pub mod server {
    pub use curia_datapath::{
        reply::admission,
        rpc::slots::{CLIENTS_MAX, PEER_CONNECTIONS_MAX, STRANGERS_MAX},
    };
    pub use curia_definitions::config_entry as entries;
    pub use curia_gateway as gateway;
    pub use curia_gateway::metrics as meters;
    pub use curia_runtime::{accept::Acceptor, affinity as processors, stream::Stream};
    pub use curia_server::{Signals, StopSignal};
    pub use curia_syntax::suggest as nearest;

    pub use crate::released_config::run_agent;

    /// The types of the fields of [`crate::cli::AgentConfig`].
    pub mod config {
        pub use curia_config::{
            AutopilotOptions, BootstrapMode, CROSSING_BATCH_DEFAULT, CROSSING_BATCH_MAX, Changes,
            DataDir, EXECUTORS_MAX, GOSSIP_PORT, HttpAddress, LogCompletion, SEGMENT_MB_MAX,
            SEGMENT_MB_MIN, SERVER_PORT, SESSION_TTL_MIN, SESSION_TTL_MIN_LEAST, UnixSocketOptions,
            WATCH_HISTORY_BYTES_MIN, definitions, dns, http_limits, join_program, log_file,
            standby, wan, watched,
        };

        pub use crate::released_config::{AgentConfig, LogOptions, MembershipOptions, RaftOptions};

        pub mod acl {
            pub use curia_config::acl::{AclTokens, DefaultPolicy, DownPolicy, Secret};

            pub use crate::released_config::AclOptions;
        }
        pub mod audit {
            pub use crate::released_config::AuditOptions;
        }
        pub mod changes {
            pub use curia_config::changes::{Changes, InForce};

            pub use crate::released_config::Source;
        }
        pub mod http_rules {
            pub use curia_config::http_rules::Network;

            pub use crate::released_config::HttpRules;
        }
        pub mod options {
            pub use curia_config::options::{
                AutopilotOptions, IoBackend, LogFileOptions, ScriptChecks, StatsdSink,
                SyslogOptions, TelemetryOptions, WatchDefinition,
            };

            pub use crate::released_config::{
                MaintenanceOptions, MembershipOptions, OutputOptions,
            };
        }
        pub mod security {
            pub use curia_config::security::Settings;

            pub use crate::released_config::SecurityOptions;
        }
    }

    pub mod monitor {
        pub use curia_runtime::monitor::{publish as tell, *};
    }

    pub mod agent {
        pub use curia_registry::{configured, events, local, tokens};
        pub mod request {
            pub use curia_registry::request::{list_events as events_heard, *};
        }
        pub mod service {
            pub use curia_agent::service::{BroadcastEvent as TellPeers, *};
        }
        pub mod sync {
            pub use curia_agent::sync::{CatalogUpdate as Telling, *};
        }
        pub mod calls {
            pub use curia_datapath::routing::agent_rpc::AgentRpc as Calls;
            pub use curia_registry::request::AgentRequest as AgentParcel;
        }
    }

    pub mod http {
        pub use curia_config::{
            http_limits::{
                ANSWER_PIECE_BYTES, ARCHIVE_BYTES_MAX, BODY_BYTES_IN_FLIGHT_MAX, BUFFER_BYTES_MAX,
                CONNECTIONS_MAX, HEADER_BYTES_MAX, HEADERS_MAX, HttpLimits, LINGER_BYTES_MAX,
                REQUESTS_MAX, RateMode, RequestLimits, TXN_BODY_BYTES_MAX, TXN_OPS_DEFAULT,
                UNWANTED_BYTES_MAX, WATCHERS_MAX,
            },
            http_rules::{HttpRules, Network},
        };
        pub use curia_gateway::{
            rate_limit::Buckets,
            route_table::{ROUTES, Served, TIMED_ROUTES, TimedRoutes},
        };
        pub use curia_http::{
            GZIP_BYTES_MIN, HttpService, ListenError, PAGE_BYTES_MAX, UnixListenError,
            UnixSocketFile, bind_after_others, bind_after_predecessor, bind_exclusive,
            fuzz as doors, listen_after_predecessor,
        };
        pub mod go_text {
            pub use curia_syntax::{
                durations::{parse_duration, print_duration},
                go_compat::{duration_error, is_print, parse_bool, parse_int, parse_uint, quote},
            };
        }
    }

    pub mod reload {
        pub use curia_config::changes::InForce;
        pub use curia_server::reload::Reload;

        pub use crate::released_config::Source;
    }

    pub mod repair {
        pub use curia_shard::repair::{
            REFUSAL, adopt_snapshot as adopt_image, damaged,
            responder::{RepairResponder as Aid, Verified},
        };
        pub mod patient {
            pub use curia_shard::repair::requester::{
                PeerResponse as Letter, RepairRequest as Question, ShardRepair as Patient,
            };
        }
    }

    pub mod watches {
        pub use curia_config::options::WatchDefinition;
        pub use curia_server::watch_handlers::Watches;
    }
}

#[doc(hidden)]
pub mod shard {
    pub use curia_shard::{
        Answered, CHANGES_BYTES_MAX, CHANGES_SCANNED_MAX as CHANGES_LOOKED_AT_MAX, Changes,
        CompactionBounds, Core, CoreConfig, Effects, Event, FIRST_INDEX, FIRST_TERM, History,
        Notice, OpenError, OpenedShard, ReadAnswer, ReadBody, Reply, Request, Shard as Member,
        ShardSettings, SnapshotConfig as ImageConfig, Ticket, Trace, Transfer, bootstrap_log,
        open_shards, same_entries, status, wire_entry as travelling,
    };
    pub use curia_state::HISTORY_BYTES_DEFAULT;

    /// The same as [`wire::Failure::new`].
    pub fn failure(kind: wire::FailureKind, message: impl Into<String>) -> wire::Failure {
        wire::Failure::new(kind, message)
    }
    pub mod duties {
        pub use curia_shard::leader_tasks::{
            EARLY_INTERVALS_MAX, INTERVAL_NS_MAX, INTERVAL_NS_MIN, LeaderTasks as Duties,
            LeaseClock, REAPED_AT_ONCE_MAX, REFUSED_PAUSE_NS, RESTORE_SILENCE_NS_MAX, Reaper,
            Staging, TICK_INTERVALS_MAX, TICKS_PER_TTL, TOMBSTONE_GRANULARITY_NS, TOMBSTONE_TTL_NS,
        };
    }

    pub mod reconcile {
        pub use curia_shard::reconcile::{
            CHECK_GAP_NS_MAX as LOOK_NS_MAX, CHECK_INTERVAL_NS as LOOK_INTERVAL_NS, Contact,
            FIRST_CHECK_INTERVAL_NS as FIRST_LOOKS_NS, GRACE_NS as HEARING_NS, Reconciler,
        };
        pub use curia_state::records::catalog::{CONSUL_VERSION, SERF_HEALTH, SILENCE_NS_MAX};
    }

    pub mod tickets {
        pub use curia_shard::proposals::{Applied, Proposals as Tickets};
    }

    pub mod watch {
        pub use curia_shard::blocking::{BlockingQueries as Watches, Waiter};
    }
}

/// Raft snapshots.
pub mod snapshot {
    pub use curia_snapshot::stored;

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
}

/// The in-memory state store.
pub mod state {
    pub use curia_state::{
        IndexRow, KvKeys, KvList, KvRow, RecordRow, Store, TableViews, Tables, Txn, index,
        name_end, point, records, row, schema, table, tree, txn,
    };
}
