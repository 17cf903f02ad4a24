//! Process tests: real `curia` servers, started as a user starts them, with one module per subject.
//!
//! They are one program to save link time; `scripts/tests` runs its modules in parallel.

mod agent_starts;
mod cli_acl;
mod cli_lock;
mod cli_recover;
mod cli_server;
mod cli_snapshot;
mod cli_support;
mod cli_watch;
mod cluster;
mod cluster_acl;
mod cluster_acl_endpoints;
mod cluster_agent;
mod cluster_autopilot;
mod cluster_blocking;
mod cluster_catalog;
mod cluster_catalog_cache;
mod cluster_clients;
mod cluster_crowds;
mod cluster_datacenters;
mod cluster_disk;
mod cluster_images;
mod cluster_input;
mod cluster_kills;
mod cluster_life;
mod cluster_link;
mod cluster_listings;
mod cluster_membership;
mod cluster_monitor;
mod cluster_partition;
mod cluster_pause;
mod cluster_queries;
mod cluster_quiet;
mod cluster_sessions;
mod cluster_torment;
mod cluster_txn;
mod cluster_usage;
mod cluster_watch;
mod gotchas;
mod matrix;
mod native_acl;
mod planted_faults;
mod released_client;
mod snapshot_agent;
mod tls_support;
