//! The table of features, and the feature level that switches each of them on.
//!
//! No other code names a level. A new feature gets a row at the end of this table. The rows of a released level
//! never change. Those up to level 9 are needed only to replay old logs.

use crate::{Store, Txn};

macro_rules! features {
    ($($name:ident = $level:literal, $title:literal $(, subject $subject:literal)?;)*) => {
        /// A command, rule or message that all servers of a cluster must know before one of them uses it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $(#[doc = $title] $name,)*
        }

        impl Feature {
            /// Every feature, in the order of their levels.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The feature level that switches it on.
            #[inline]
            pub const fn level(self) -> u32 {
                match self {
                    $(Self::$name => $level,)*
                }
            }

            /// Its name in `curia status`.
            pub const fn title(self) -> &'static str {
                match self {
                    $(Self::$name => $title,)*
                }
            }

            /// Its name in the error "… needs feature level N". By default its title.
            pub const fn subject(self) -> &'static str {
                match self {
                    $(Self::$name => [$($subject,)? $title][0],)*
                }
            }
        }
    };
}

features! {
    PeerSetChanges = 2, "Changes of the peer set";
    TwoTtls = 2, "Sessions that last two TTLs, as in Consul";
    SessionChecks = 2, "Checks of type `session`";
    TemplatedPolicies = 2, "Templated policies",
        subject "TemplatedPolicies";
    Locality = 2, "`Locality` of nodes and services",
        subject "Locality";
    StagedRestore = 3, "Restores in pieces",
        subject "A restore into a staged state";
    ClientAgents = 3, "Client agents";
    Replication = 3, "Replication between datacenters";
    FollowerReads = 4, "`default` and `consistent` reads on followers";
    AuthMethods = 4, "Auth methods, binding rules and logins",
        subject "An auth method";
    SpanningPrefixes = 4, "Listings and recursive deletes across shards";
    ShardedSessions = 4, "Sessions with several shards",
        subject "A session in a cluster of several shards";
    TransferAllShards = 4, "`transfer-leader -id` for all shards";
    RestoreLockDelays = 4, "Lock-delays in a restore";
    SecondaryRestore = 4, "Restores in a secondary that keep its replicated ACL objects";
    BootstrapRecord = 4, "The stored record that ACLs were bootstrapped";
    LocalBootstrap = 4, "The bootstrap of a local token, by the reset file, in a replicating secondary";
    ReplicatedIdCheck = 4, "The check that IDs of replicated ACL objects are UUIDs";
    ClusterFacts = 4, "`auto_encrypt` and `snapshot restore -grace`",
        subject "A restore with -grace, or auto_encrypt,";
    AddressClaims = 4, "Admission of a client agent at a new address after 5 s";
    LastHolder = 5, "The record of which session a lock-delay follows";
    CompletePrefixIndex = 5, "An index of listings across shards that covers deletions from below level 4";
    Watermark = 6, "The watermark as the index of listings across shards";
    MemoryAdmission = 6, "Refusal of new data at a detected memory limit, whatever the state's size";
    BoundedExpiry = 6, "A limit on the locks that one expiry of sessions releases";
    MethodChanges = 6, "Logins that start again only when their own auth method changes";
    GraceForServers = 6, "A restore's grace period for the sessions of the archive's servers";
    Migration = 6, "`curia migrate`";
    RaisesInRestore = 7, "An index of listings across shards that rises during a restore";
    SuspendedVoters = 7, "Autopilot that demotes absent voters";
    SharedLockDelays = 7, "One lock-delay for all keys of a session";
    EarlyReap = 7, "Early removal of tombstones when memory is short";
    OutlivingSessions = 7, "Sessions that outlive their node";
    AnyCheckStatus = 8, "Any status of a check in the catalog";
    DeletedInitialToken = 9, "The record that the initial management token was deleted";
    AclMode = 10, "The replicated ACL mode";
    KeptLockIndex = 10, "A `LockIndex` that plain writes keep";
    ModifyIndexHeader = 10, "The `ModifyIndex` in the response to a put";
    LiveLocks = 10, "Restores that keep the cluster's locks";
    TtlLockDelay = 10, "Lock-delays that outlast the TTL";
    ShardDepths = 10, "`-shard-depth` in a new cluster";
    ClockGaps = 10, "A recovery's gap in the indexes that ends at the clock";
    KeyVerbs = 10, "TTLs on keys, counters, sequences and ranges in transactions",
        subject "A TTL on a key, an add, an append or a range in a write";
    Renewals = 10, "Renewals of several sessions in one request",
        subject "A renewal of several sessions";
    ReplicatedChanges = 10, "Replication that transfers only what has changed";
}

impl Feature {
    /// Whether a cluster or build at `level` has this feature.
    #[inline]
    pub const fn is_on(self, level: u32) -> bool {
        level >= self.level()
    }
}

impl Store {
    /// Whether the feature level of this state includes `feature`.
    #[inline]
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_on(self.feature_level)
    }
}

impl Txn<'_> {
    /// See [`Store::has`].
    #[inline]
    pub fn has(&self, feature: Feature) -> bool {
        self.store.has(feature)
    }
}
