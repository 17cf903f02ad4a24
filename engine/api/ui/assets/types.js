// The documents of the HTTP API, as far as the dashboard reads them.
//
// Indexes and flags are decimal strings: they have 64 bits, and a JavaScript number has 53.

/**
 * @typedef {object} Check
 * @property {string} Node
 * @property {string} CheckID
 * @property {string} Name
 * @property {string} Status
 * @property {string} Notes
 * @property {string} Output
 * @property {string} ServiceID empty for a check of the node
 * @property {string} ServiceName
 * @property {string} [Type]
 * @property {{HTTP?: string, TCP?: string, GRPC?: string}} [Definition]
 */

/**
 * @typedef {object} CatalogNode
 * @property {string} ID
 * @property {string} Node
 * @property {string} Address
 * @property {Record<string, string> | null} Meta
 */

/**
 * @typedef {object} Service
 * @property {string} ID
 * @property {string} Service
 * @property {string[] | null} Tags
 * @property {string} Address
 * @property {number} [Port]
 * @property {Record<string, string> | null} Meta
 */

/** @typedef {{Node: CatalogNode, Service: Service, Checks: Check[] | null}} Instance */

/**
 * The counts in a summary of a service or node.
 * @typedef {object} Totals
 * @property {number} InstanceCount
 * @property {number} InstancesPassing
 * @property {number} InstancesWarning
 * @property {number} ChecksPassing
 * @property {number} ChecksWarning
 * @property {number} ChecksCritical
 * @property {{Node: string, Name: string, Output: string}} [FailingCheck]
 */

/** @typedef {Totals & {Name: string, Tags: string[] | null}} ServiceSummary */

/**
 * @typedef {object} Entry
 * @property {string} Key
 * @property {string | null} Value in Base64
 * @property {string} Flags
 * @property {string} CreateIndex
 * @property {string} ModifyIndex
 * @property {string} LockIndex
 * @property {string} [Session]
 * @property {string} [TTL] the time until the key expires
 */

/** @typedef {{Keys: number, Bytes: number}} Amount */

/**
 * @typedef {object} Usage
 * @property {number} Keys
 * @property {number} Bytes
 * @property {(Amount & {Prefix: string})[]} Folders the largest
 * @property {Amount & {Folders: number}} OtherFolders
 * @property {Amount} Direct the keys in no folder
 */

/**
 * @typedef {object} Change
 * @property {string} Index
 * @property {string} Op
 * @property {string | null} [Value] in Base64
 * @property {string} [Flags]
 * @property {string} [Session]
 * @property {boolean} [Expired] of a deletion by the key's TTL
 * @property {string} [Prefix] of a recursive delete, if the token may read it
 */

/**
 * @typedef {object} KeyHistory
 * @property {Change[]} Changes newest first
 * @property {string} [Next] where the next page starts; only the last page has the fields below
 * @property {string} [Since] the index after which every change is recorded
 * @property {{State: "absent" | "unknown"} | {State: "present"} & Omit<Change, "Op">} [Earlier]
 */

/**
 * @typedef {object} EndedSession
 * @property {string} ID
 * @property {string} Name
 * @property {string} Node
 * @property {string} Time
 * @property {string} Message the cause
 * @property {string[]} Keys
 * @property {boolean} MoreKeys
 */

/**
 * @typedef {object} Session
 * @property {string} ID
 * @property {string} Name
 * @property {string} Node
 * @property {string} TTL
 * @property {string} Behavior
 * @property {number} LockDelay in nanoseconds
 * @property {string[] | null} NodeChecks
 * @property {{ID: string}[] | null} ServiceChecks
 */

/**
 * One second of `/v1/operator/raft/activity`. Durations are in milliseconds.
 * @typedef {object} Point
 * @property {number} Time
 * @property {number} Commits
 * @property {number | null} CommitP50
 * @property {number | null} CommitP99
 * @property {number | null} FlushP50
 * @property {number | null} FlushP99
 */

/**
 * @typedef {object} Activity
 * @property {string} Node
 * @property {string} Leader empty if `Node` knows of none
 * @property {number} Term
 * @property {string} LastIndex
 * @property {string} CommitIndex
 * @property {string} MeasuredOn
 * @property {Point[]} Points
 * @property {Shard[]} Shards
 */

/**
 * @typedef {object} Shard
 * @property {number} Shard
 * @property {string} Leader empty if there is none
 * @property {number} Term
 * @property {string} CommitIndex
 */

/**
 * @typedef {object} AutopilotServer
 * @property {string} ID
 * @property {string} Name
 * @property {string} Address
 * @property {"leader" | "voter" | "non-voter"} Status
 * @property {string} NodeStatus
 * @property {boolean} Healthy
 * @property {boolean} ReadReplica
 * @property {string} LastContact
 * @property {number} LastTerm 0 if the server has not answered this leader
 * @property {string} LastIndex
 * @property {string} [CuriaVersion]
 * @property {string} [RedundancyZone]
 */

/**
 * @typedef {object} AutopilotState
 * @property {boolean} Healthy
 * @property {number} FailureTolerance
 * @property {Record<string, AutopilotServer>} Servers
 */

/** @typedef {{ID: string, Node: string, Address: string, Leader: boolean, Voter: boolean}} RaftServer */

/** @typedef {{Kind: string, Severity: string, Server: string, Message: string, Remedy: string}} Problem */

/**
 * A figure is `null` if it is unknown.
 * @typedef {object} ServerStatus
 * @property {string} Name
 * @property {string | null} Version
 * @property {"leader" | "follower" | "no-leader" | "refused" | "unreachable" | "unknown"} State
 * @property {string} Verdict
 * @property {number | null} FlushMs
 * @property {number | null} RoundTripMs
 * @property {number | null} StateAgeMs
 */

/** @typedef {{Kind: string, Server: string, Message: string, Remedy: string}} Recommendation */

/**
 * @typedef {object} ClusterStatus
 * @property {string} Verdict
 * @property {string} Summary
 * @property {Problem[]} Problems
 * @property {Recommendation[]} [Recommendations]
 * @property {ServerStatus[]} Servers
 */

/**
 * @typedef {object} Resources
 * @property {string} Name
 * @property {number} UptimeSeconds
 * @property {number} MemoryBytes
 * @property {number} MemoryLimitBytes 0 for none
 * @property {number} [BudgetBytes] 0 for no limit
 * @property {Record<string, number>} [BudgetUsedBytes] by kind
 * @property {number} StateBytes
 * @property {number} StateCapacityBytes 0 for none
 * @property {number | null} DiskFreeBytes
 * @property {number} LongestTurnMs
 */

/**
 * @typedef {object} ClientLoad
 * @property {string} AccessorID empty without a valid token, or without `acl:read`
 * @property {string} Address
 * @property {number} WorkMs
 * @property {number} Requests
 * @property {number} SentBytes
 * @property {number} Watchers
 * @property {string} Route
 * @property {number} Reads
 * @property {number} Writes
 * @property {number} ReceivedBytes
 * @property {string} [Description] of the token; empty without `acl:read`
 */

/** @typedef {{Name: string, Address: string, Status: "alive" | "failed", Server: string, Version: string}} Client */

/**
 * @typedef {object} ClusterEvent
 * @property {string} Time of the last occurrence
 * @property {string} FirstTime
 * @property {number} Count
 * @property {string} Kind
 * @property {string} Server
 * @property {string} Node empty if it is about none
 * @property {string} [Prefix] of a recursive delete
 * @property {boolean} [PrefixTruncated]
 * @property {string} Message
 */

/** @typedef {{ID?: string, Name: string}} Link */
/** @typedef {{ServiceName?: string, NodeName?: string, Datacenter?: string, Datacenters?: string[]}} Identity */
/** @typedef {{TemplateName: string, TemplateVariables?: {name: string}}} TemplatedPolicy */

/**
 * A token, policy, role, auth method or binding rule. Each has some of these fields.
 * @typedef {object} AclObject
 * @property {string} [ID]
 * @property {string} [AccessorID]
 * @property {string} [SecretID]
 * @property {string} [Name]
 * @property {string} [Description]
 * @property {Link[] | null} [Policies]
 * @property {Link[] | null} [Roles]
 * @property {Identity[] | null} [ServiceIdentities]
 * @property {Identity[] | null} [NodeIdentities]
 * @property {TemplatedPolicy[] | null} [TemplatedPolicies]
 * @property {boolean} [Local]
 * @property {string} [CreateTime]
 * @property {string} [ExpirationTime]
 * @property {string} [Rules]
 * @property {string[] | null} [Datacenters]
 * @property {string} [Type]
 * @property {string} [DisplayName]
 * @property {string} [MaxTokenTTL]
 * @property {string} [TokenLocality]
 * @property {object} [Config]
 * @property {string} [AuthMethod]
 * @property {string} [Selector]
 * @property {string} [BindType]
 * @property {string} [BindName]
 * @property {{name: string}} [BindVars]
 * @property {string} [ModifyIndex]
 */

/**
 * @typedef {object} Explanation
 * @property {string} Resource
 * @property {Record<string, boolean>} Allowed by access
 * @property {string | null} Rule
 * @property {{Kind: string, Name: string, ID?: string, Roles?: string[]}[]} Sources
 * @property {string} DefaultPolicy
 */

export {};
