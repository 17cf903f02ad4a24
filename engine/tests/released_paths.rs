//! Checks that every public path of `engine` in release 0.1 still resolves.
//!
//! This list only grows: a program may have been written against any of these names.

/// Imports each group in a block of its own, so that equal names do not collide.
macro_rules! resolve {
    ($($($module:ident)::+ {$($name:ident),*})*) => {
        $({
            #[allow(unused_imports)]
            use $($module)::+::{$($name),*};
        })*
        const PATHS: usize = [$($(stringify!($name)),*),*].len();
    };
}

#[test]
fn every_released_path_resolves() {
    resolve! {
        engine::acl {ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, Access, Authorizer, BuiltinPolicy, Fallback,
            GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, RESERVED_ID_PREFIX, RULES_BYTES_MAX, Rule, Rules,
            RulesError, Scope, builtin_policy, node_identity, service_identity, valid_identity_name}
        engine::cli {AgentConfig, CliError, Source, parse_agent, revision, run, version}
        engine::cli::doors {configuration, hcl}
        engine::cli::logger {open_file, start}
        engine::cli::signals {SignalFd}
        engine::client {Client, ClientError, ClientOptions, PutOptions, Read, Written}
        engine::client::blocking {Client}
        engine::client::doors {Conversation, Ended}
        engine::cluster::forming {Own, Promise, SEEN_NS_MAX, Seen, Step, proposer}
        engine::cluster::identity {DIRECTORY_FORMAT, DataDir, Identity, IdentityError, LogName,
            log_path, random_u64, random_uuid, take_lock}
        engine::consensus {Configuration, ElectionTimer, EntryStore, ImageDescriptor, LEASE_TICK_NS_MAX,
            Outgoing, Output, ProposeError, QuorumClock, Replica, ReplicaConfig, RoleChange, TickFeeder,
            WantedEntries}
        engine::documents {AclQuestion, AgentQuestion, CatalogQuestion, ConfigQuestion,
            CoordinatesQuestion, Document, NodeHealth, NodeRows, QueriesQuestion, Question, Rest,
            SessionQuestion, Subject, TooLong, UsageQuestion}
        engine::documents::acl {AclQuestion, Duties, ENDED_TOKENS_MAX, HIDDEN, Resolved, View}
        engine::documents::agent {AgentQuestion, NodeHealth, NodeRows}
        engine::documents::archive {ArchiveError, ConvertError, Records, convert}
        engine::documents::archive::container {BESIDE_ROWS_BYTES_MAX, Configuration, Meta,
            SMALL_FILE_BYTES_MAX, Server, pack, unpack}
        engine::documents::archive::survey {KeyGroups, Stats, Survey, survey}
        engine::documents::catalog {About, CatalogQuestion, Elsewhere, Instances, Narrow}
        engine::documents::config {ConfigQuestion}
        engine::documents::coordinates {CoordinatesQuestion}
        engine::documents::durations {parse_duration, print_duration}
        engine::documents::queries {Definition, Dns, Execution, Explained, Failover, NAME_PREFIX_MATCH,
            Outcome, QueriesQuestion, ServiceQuery, TEMPLATE_REGEX_BYTES_MAX, Target, Template,
            check_template}
        engine::documents::sessions {SessionQuestion}
        engine::documents::subjects {Subject, touched}
        engine::documents::txn {failed, is_failure, result}
        engine::documents::usage {UsageQuestion}
        engine::filter {FILTER_BYTES_MAX, FILTER_NESTING_MAX, FILTER_REGEXES_MAX,
            FILTER_REGEX_BYTES_MAX, FILTER_REGEX_NESTING_MAX, Field, Filter, FilterError, Kind,
            Position, Shape}
        engine::filter::shapes {CATALOG_SERVICE, CHECK, CONFIG_ENTRY, HEALTH_SERVICE, MEMBER, NODE,
            SERVICE}
        engine::fsm {DIGEST_INTERVAL, FEATURE_LEVEL, Fsm, FsmError, FsmView, Outcome, TxnOutcome,
            TxnRow, Watch, read_only}
        engine::fsm::acl {bootstrapped_index, decisions_index, ended_tokens, has_ended, policy,
            policy_by_name, role, role_by_name, token, token_by_secret}
        engine::fsm::autopilot {AutopilotRequest, get}
        engine::fsm::catalog {CATALOG_NAME_BYTES_MAX, CHECK_OUTPUT_BYTES_MAX, CatalogVerb,
            CoordinatesRequest, DIMENSIONS, DeregisterRequest, META_KEY_BYTES_MAX, META_PAIRS_MAX,
            META_VALUE_BYTES_MAX, RegisterRequest, check, check_meta, check_op, coordinates, cut_output,
            deregister, find_check, find_node, find_service, node_op, register, service_op}
        engine::fsm::catalog::checks {check_op, find_check, get}
        engine::fsm::catalog::nodes {by_id, find_node, get, node_op}
        engine::fsm::catalog::rows {NODE_LAST_EXTINCTION, SERVICE_LAST_EXTINCTION, kind_row, lower,
            node_row, service_row}
        engine::fsm::catalog::services {find_service, get, service_op}
        engine::fsm::config {ConfigRequest, ConfigVerb, get}
        engine::fsm::mixed {KvOp, MixedOp, MixedTxn, read_only}
        engine::fsm::queries {QUERY_NAME_BYTES_MAX, QueryRequest, QueryVerb, by_id, resolve}
        engine::fsm::records {RecordOp, check, check_sent, packed}
        engine::fsm::restore {PIECE_BYTES, RestoreStep, is_done, restored_index, stage, try_out}
        engine::fsm::sessions {BEGUN_PER_TICK_MAX, EXPIRED_PER_TICK_MAX, LOCK_DELAY_NS_MAX,
            SessionRequest, SessionVerb, Tick, delays_are_to_begin, get, lease_clock_moved,
            lease_clock_ms, needs_lease_clock, next_end_ms, sessions_are_to_begin, shortest_ttl_ms,
            with_ttl}
        engine::fsm::tombstones {Reap}
        engine::fsm::usage {BILLABLE_INSTANCES, CONFIG_KINDS, CONNECT_KINDS, Kind, NODES,
            SERVICE_INSTANCES, SERVICE_NAMES, count, index}
        engine::hcl {Node, parse}
        engine::io {AlignedBuf, BLOCK_BYTES, BackgroundDone, BackgroundLane, Dir, Disk, Fallbacks,
            FileDone, FileOp, Interest, LANE_OPS_MAX, LogDone, LogOp, LogRing, Readiness, Ring,
            RingError, RingOptions, SectorKey, SegmentNo, insist, is_unreadable, perform,
            prepare_segment, publish, replace_file}
        engine::io::event {Event}
        engine::io::mem {Begun, Fault, MemDisk, Piece, Survival}
        engine::io::sector {INCARNATION_MAX, SECTOR_BYTES, SECTOR_PAYLOAD_BYTES, SectorKey, Stamp,
            Verified, format_blank, seal, verify}
        engine::log {BUFFER_BYTES, Cause, Checkpoint, CorruptAt, Cut, Entry, EntryRef, FORMAT_VERSION,
            Gap, HardState, Inspection, Log, LogConfig, LogError, LogFailure, LogIdentity, LogStats,
            Progress, RESERVE_BYTES_MAX, Recovered, RecoveredShard, RecoveryReport, SEGMENT_BYTES_MIN,
            Space, Verdict, inspect, perform, repair_cut_tail}
        engine::log::proof {IDENTITY, Rig, Rng, Tally, Violation, checkpoint, data, hard_state, small}
        engine::log::proof::crash {every_crash_of}
        engine::log::proof::flips {Target}
        engine::log::proof::life {Commit, Fact, Life, Models, Recorder, ShardModel, equals}
        engine::log::proof::mending {every_crash_while_mending, mend, offers_the_truth}
        engine::log::proof::nth {FAULTS, Left, Script}
        engine::server {Acceptor, CLIENTS_MAX, PEER_CONNECTIONS_MAX, STRANGERS_MAX, Signals, StopSignal,
            Stream, run_agent}
        engine::server::admission {Admission, AdmissionLimits, Permit}
        engine::server::agent::calls {AgentParcel, Calls}
        engine::server::agent::configured {Configured}
        engine::server::agent::events {EVENTS_MAX, EVENT_NAME_BYTES_MAX, EVENT_PAYLOAD_BYTES_MAX,
            Events, UserEvent}
        engine::server::agent::local {AgentError, CHECKS_MAX, CHECK_OUTPUT_BYTES, Check,
            CheckDefinition, CheckKind, CheckRow, DecodeError, FileError, HealthRow, HttpCheck,
            ID_BYTES_MAX, Item, Kept, Local, META_KEY_BYTES_MAX, META_PAIRS_MAX, META_VALUE_BYTES_MAX,
            NODE_MAINTENANCE, OUTPUT_BYTES_MAX, Origin, Place, SERVICES_MAX, SERVICE_MAINTENANCE,
            Service, ServiceDefinition, ServiceHealth, ServiceRow, Standing, Status, Stored,
            TAGS_BYTES_MAX, TAGS_MAX, TcpCheck, TlsOptions, Weights, content_hash, worst}
        engine::server::agent::request {AgentReply, AgentRequest, answer, events_heard}
        engine::server::agent::service {Agent, RUNS_IN_FLIGHT_MAX, TellPeers}
        engine::server::agent::sync {OwnNode, Seen, Telling, portions}
        engine::server::agent::tokens {FILE, TOKEN_BYTES_MAX, TokenFileError, TokenKind, Tokens, View}
        engine::server::config {AgentConfig, AutopilotOptions, BootstrapMode, Changes, DataDir,
            EXECUTORS_MAX, GOSSIP_PORT, HttpAddress, LogCompletion, LogOptions, RaftOptions,
            SEGMENT_MB_MAX, SEGMENT_MB_MIN, SERVER_PORT, SESSION_TTL_MIN, SESSION_TTL_MIN_LEAST,
            UnixSocketOptions, WATCH_HISTORY_BYTES_MIN}
        engine::server::config::acl {AclOptions, AclTokens, DefaultPolicy, DownPolicy, Secret}
        engine::server::config::definitions {CHECK_OUTPUT_BYTES, CheckDefinition, CheckKind,
            CheckStatus, META_KEY_BYTES_MAX, META_PAIRS_MAX, META_VALUE_BYTES_MAX, ServiceDefinition}
        engine::server::config::options {AutopilotOptions, LogFileOptions, OutputOptions,
            TelemetryOptions}
        engine::server::entries {EntryError, read}
        engine::server::gateway {Answer, AnswerBody, Gateway, RowBatch, RowStream, ServerInfo, Written}
        engine::server::http {ANSWER_PIECE_BYTES, ARCHIVE_BYTES_MAX, BODY_BYTES_IN_FLIGHT_MAX,
            BUFFER_BYTES_MAX, Buckets, CONNECTIONS_MAX, GZIP_BYTES_MIN, HEADERS_MAX, HEADER_BYTES_MAX,
            HttpLimits, HttpRules, HttpService, LINGER_BYTES_MAX, ListenError, Network, PAGE_BYTES_MAX,
            REQUESTS_MAX, ROUTES, RateMode, RequestLimits, Served, TIMED_ROUTES, TXN_BODY_BYTES_MAX,
            TXN_OPS_DEFAULT, TimedRoutes, UNWANTED_BYTES_MAX, UnixListenError, UnixSocketFile,
            WATCHERS_MAX, bind_after_others, bind_after_predecessor, bind_exclusive,
            listen_after_predecessor}
        engine::server::http::doors {Endpoint, Refused, event_id, indented, json_text, may_be_asked,
            moved, need, query, read, watch_begins}
        engine::server::http::go_text {duration_error, is_print, parse_bool, parse_duration, parse_int,
            parse_uint, print_duration, quote}
        engine::server::meters {COUNTED, Counted, Doing, Figures, INTERVAL, Interval, Meter, Meters,
            TIMED, Timed, Timer, Times, timers}
        engine::server::monitor {BYTES_MAX, Form, LINES_MAX, Monitor, is_own, line, parse_level,
            set_level, tell}
        engine::server::nearest {nearest}
        engine::server::processors {given, placement, worth}
        engine::server::reload {InForce, Reload, Source}
        engine::server::repair {Aid, REFUSAL, Verified, adopt_image, damaged}
        engine::server::repair::patient {Letter, Patient, Question}
        engine::server::watches {WatchDefinition, Watches}
        engine::shard {Answered, CHANGES_BYTES_MAX, CHANGES_LOOKED_AT_MAX, Changes, CompactionBounds,
            Core, CoreConfig, Effects, Event, FIRST_INDEX, FIRST_TERM, HISTORY_BYTES_DEFAULT, History,
            ImageConfig, Member, Notice, OpenError, OpenedShard, ReadAnswer, ReadBody, Reply, Request,
            ShardSettings, Ticket, Trace, Transfer, bootstrap_log, failure, open_shards, same_entries,
            status, travelling}
        engine::shard::duties {Duties, EARLY_INTERVALS_MAX, INTERVAL_NS_MAX, INTERVAL_NS_MIN,
            LeaseClock, REAPED_AT_ONCE_MAX, REFUSED_PAUSE_NS, RESTORE_SILENCE_NS_MAX, Reaper, Staging,
            TICKS_PER_TTL, TICK_INTERVALS_MAX, TOMBSTONE_GRANULARITY_NS, TOMBSTONE_TTL_NS}
        engine::shard::reconcile {CONSUL_VERSION, Contact, FIRST_LOOKS_NS, HEARING_NS, LOOK_INTERVAL_NS,
            LOOK_NS_MAX, Reconciler, SERF_HEALTH, SILENCE_NS_MAX}
        engine::shard::tickets {Applied, Tickets}
        engine::shard::watch {Waiter, Watches}
        engine::snapshot::image {CHUNK_FILL_BYTES, CONFIGURATION_BYTES_MAX, IMAGE_VERSION, ImageError,
            ImageLoader, ImageMeta, ImageWriter}
        engine::snapshot::names {ImageName, TEMPORARY_SUFFIX, is_temporary}
        engine::snapshot::proof {ImageTarget, every_crash_of, fail_each}
        engine::snapshot::stored {StoredError, list, load}
        engine::state {IndexRow, KvKeys, KvList, KvRow, RecordRow, Store, TableViews, Tables, Txn,
            name_end}
        engine::state::index {Arg, Attributes, DeclaredIndex, Field, FunctionalIndex, IndexDef,
            IndexError, Key, Keys, Lookup, Write, Writer}
        engine::state::point {DiscardedPart, PointIndex}
        engine::state::records {AclPolicy, AclRole, AclToken, AutopilotConfig, Check, ConfigEntry,
            Coord, Coordinate, JsonText, LockDelay, NOT_BEGUN, Node, NodeIdentity, PolicyLink,
            PreparedQuery, QueryTemplate, RECORDS_VERSION, RECORD_BYTES_MAX, RECORD_KEY_BYTES_MAX,
            Record, RecordError, RecordRow, RestorePiece, RoleLink, Service, ServiceAddress,
            ServiceCheck, ServiceIdentity, Session, SessionCheck, SystemMetadata, TemplateVariables,
            TemplatedPolicy, Usage, Weights}
        engine::state::row {IndexRow, KvRow, Row, RowError, SESSION_BYTES_MAX}
        engine::state::schema {ACL_POLICIES_ID, ACL_POLICIES_NAME, ACL_ROLES_ID, ACL_ROLES_NAME,
            ACL_ROLES_POLICIES, ACL_TOKENS_ACCESSOR, ACL_TOKENS_AUTHMETHOD, ACL_TOKENS_EXPIRES_GLOBAL,
            ACL_TOKENS_EXPIRES_LOCAL, ACL_TOKENS_ID, ACL_TOKENS_LOCALITY, ACL_TOKENS_POLICIES,
            ACL_TOKENS_ROLES, ACL_TOKENS_SERVICE_NAME, AUTOPILOT_CONFIG_ID, CHECKS_ID, CHECKS_NODE,
            CHECKS_NODE_SERVICE, CHECKS_SERVICE, CHECKS_STATUS, CONFIG_ENTRIES_ID, COORDINATES_ID,
            COORDINATES_NODE, INDEXES_ID, InSchema, Indexes, KVS_ID, KVS_SESSION, Kvs, LOCK_DELAYS_ID,
            LOCK_DELAYS_UNTIL, NODES_ID, NODES_META, NODES_UUID, PREPARED_QUERIES_ID,
            PREPARED_QUERIES_NAME, PREPARED_QUERIES_SESSION, PREPARED_QUERIES_TEMPLATE,
            RESTORE_PIECES_ID, RowChange, SERVICES_CONNECT, SERVICES_ID, SERVICES_KIND, SERVICES_NODE,
            SERVICES_SERVICE, SESSIONS_DEADLINE, SESSIONS_ID, SESSIONS_NODE, SESSIONS_TTL,
            SESSION_CHECKS_ID, SESSION_CHECKS_NODE_CHECK, SESSION_CHECKS_SESSION, SYSTEM_METADATA_ID,
            TOMBSTONES_ID, Tombstones, USAGE_ID}
        engine::state::table {Found, Table, TableDef}
        engine::state::tree {Cursor, Graveyard, Keyed, RELEASED_PER_WRITE, Tree, TreeBuilder, View,
            prefix_successor}
        engine::state::txn {PutError, Savepoint, Txn}
    }
    assert_eq!(PATHS, 774, "a released path was removed from the list");
}

#[test]
fn the_renamed_items_of_release_0_3_resolve() {
    resolve! {
        engine::fsm::sessions::shards {Cursor, Holder, LEVEL, Message, Step}
        engine::fsm::sessions::shards::inbox {UNKNOWN_LOCK_DELAY_NS, cursor, known}
        engine::fsm::sessions::shards::outbox {BATCH_SESSIONS_MAX, OUTBOX_MESSAGES_MAX, Outbox, get,
            is_change, modify_index, next}
    }
    assert_eq!((PATHS, engine::fsm::sessions::shards::LEVEL), (15, 4));
}

/// Methods, and items of `wire`, that have got another name since. That this compiles is the test.
const _: () = {
    use engine::{
        cluster::forming::Promise,
        consensus::{EntryStore, Replica},
        io::Ring,
    };

    let _ = (Ring::stir, Ring::take_stirred, Ring::quieten);
    let _ = Promise::judge;
    let _ = (Ring::rest, Ring::poll_rest, Ring::is_plain);
    let _ = (Replica::tell_commit, Replica::has_commit_to_tell);
    let _ = (Replica::report_image, Replica::has_pending_image);
    let _ = (Replica::image_entry, EntryStore::image_entry);
    let _ = (EntryStore::offer_image, EntryStore::want_image);
    let _ = EntryStore::take_image_wanted;
    let _ = (wire::ImageChunk::decode, wire::ImageFetch::decode);
    let _ = wire::limits::IMAGE_CHUNK_BYTES_MAX + wire::limits::IMAGE_DESCRIPTOR_BYTES_MAX;
};
