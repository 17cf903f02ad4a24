//! The table of all configuration keys and how each is parsed.
//!
//! A key that is not in the table is an error. A Consul key that has no meaning here is accepted with a
//! warning. A key that requests a protection this build does not provide is rejected: a server must not
//! appear protected when it is not.

/// How a key is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// `true` or `false`.
    Flag,
    /// A whole number.
    Number,
    /// Go's duration.
    Duration,
    Text,
    /// A list of texts; lists of several files are joined.
    Texts,
    /// Texts by name; those of several files are joined.
    TextMap,
    /// One service, or a list of them.
    Services,
    /// One check, or a list of them.
    Checks,
    /// One watch, or a list of them.
    Watches,
    /// One config entry, or a list of them.
    Entries,
    /// An object of further keys.
    Object,
    /// The old name of a key.
    Old(&'static str),
    /// Consul's, without meaning here.
    Ignored,
    /// Consul's, for protection that this build does not give: only accepted when switched off.
    Protection,
}

use Kind::{
    Checks, Duration, Entries, Flag, Ignored, Number, Object, Old, Protection, Services, Text,
    TextMap, Texts, Watches,
};

/// Every key, with the path to it.
pub(super) const KEYS: &[(&str, Kind)] = &[
    // This server and its cluster.
    ("server", Flag),
    ("bootstrap", Flag),
    ("bootstrap_expect", Number),
    ("retry_join", Texts),
    ("start_join", Old("retry_join")),
    ("retry_interval", Duration),
    ("node_name", Text),
    ("node_id", Text),
    ("node_meta", TextMap),
    ("datacenter", Text),
    ("primary_datacenter", Text),
    ("data_dir", Text),
    ("pid_file", Text),
    ("log_level", Text),
    ("log_json", Flag),
    ("log_file", Text),
    ("log_rotate_bytes", Number),
    ("log_rotate_duration", Duration),
    ("log_rotate_max_files", Number),
    ("executors", Number),
    ("shards", Number),
    // Addresses.
    ("bind_addr", Text),
    ("advertise_addr", Text),
    ("advertise_addr_wan", Text),
    ("tagged_addresses", TextMap),
    ("client_addr", Text),
    ("addresses", Object),
    ("addresses.http", Text),
    ("addresses.dns", Ignored),
    ("addresses.grpc", Ignored),
    ("addresses.grpc_tls", Ignored),
    ("addresses.https", Ignored),
    ("ports", Object),
    ("ports.http", Number),
    ("ports.server", Number),
    ("ports.dns", Ignored),
    ("ports.expose_max_port", Ignored),
    ("ports.expose_min_port", Ignored),
    ("ports.grpc", Ignored),
    ("ports.grpc_tls", Ignored),
    ("ports.https", Ignored),
    ("ports.proxy_max_port", Ignored),
    ("ports.proxy_min_port", Ignored),
    ("ports.rpc", Ignored),
    ("ports.serf_lan", Number),
    ("ports.serf_wan", Ignored),
    ("ports.sidecar_max_port", Ignored),
    ("ports.sidecar_min_port", Ignored),
    ("unix_sockets", Object),
    ("unix_sockets.user", Text),
    ("unix_sockets.group", Text),
    ("unix_sockets.mode", Text),
    // Raft and its log.
    ("performance", Object),
    ("performance.raft_multiplier", Number),
    ("performance.rpc_hold_timeout", Duration),
    ("performance.leave_drain_time", Ignored),
    ("performance.grpc_keepalive_interval", Ignored),
    ("performance.grpc_keepalive_timeout", Ignored),
    ("raft_snapshot_threshold", Number),
    ("raft_snapshot_interval", Duration),
    ("raft_trailing_logs", Number),
    ("log", Object),
    ("log.completion", Text),
    ("log.require_direct", Flag),
    ("log.segment_mb", Number),
    ("autopilot", Object),
    ("autopilot.cleanup_dead_servers", Flag),
    ("autopilot.last_contact_threshold", Duration),
    ("autopilot.max_trailing_logs", Number),
    ("autopilot.min_quorum", Number),
    ("autopilot.server_stabilization_time", Duration),
    ("autopilot.disable_upgrade_migration", Ignored),
    ("autopilot.redundancy_zone_tag", Ignored),
    ("autopilot.upgrade_version_tag", Ignored),
    // Limits.
    ("limits", Object),
    ("limits.kv_max_value_size", Number),
    ("limits.txn_max_req_len", Number),
    ("limits.txn_max_ops", Number),
    ("limits.snapshot_max_size", Number),
    ("limits.watch_history_bytes", Number),
    ("limits.http_max_conns_per_client", Number),
    ("limits.https_handshake_timeout", Ignored),
    ("limits.request_limits", Object),
    ("limits.request_limits.mode", Text),
    ("limits.request_limits.read_rate", Number),
    ("limits.request_limits.write_rate", Number),
    ("limits.rpc_client_timeout", Ignored),
    ("limits.rpc_handshake_timeout", Ignored),
    ("limits.rpc_max_burst", Ignored),
    ("limits.rpc_max_conns_per_client", Ignored),
    ("limits.rpc_rate", Ignored),
    ("session_ttl_min", Duration),
    ("default_query_time", Duration),
    ("max_query_time", Duration),
    // HTTP.
    ("http_config", Object),
    ("http_config.allow_write_http_from", Texts),
    ("http_config.block_endpoints", Texts),
    ("http_config.response_headers", TextMap),
    ("http_config.max_header_bytes", Ignored),
    ("http_config.use_cache", Ignored),
    (
        "http_api_response_headers",
        Old("http_config.response_headers"),
    ),
    // What this server registers.
    ("services", Services),
    ("service", Services),
    ("checks", Checks),
    ("check", Checks),
    ("check_output_max_size", Number),
    ("check_update_interval", Duration),
    ("discard_check_output", Flag),
    // What it runs at changes.
    ("watches", Watches),
    // What its cluster is to have.
    ("config_entries", Object),
    ("config_entries.bootstrap", Entries),
    // Access control.
    ("acl", Object),
    ("acl.enabled", Flag),
    ("acl.default_policy", Text),
    ("acl.down_policy", Text),
    ("acl.token_ttl", Duration),
    ("acl.policy_ttl", Ignored),
    ("acl.role_ttl", Ignored),
    ("acl.enable_key_list_policy", Flag),
    ("acl.enable_token_persistence", Flag),
    ("acl.enable_token_replication", Flag),
    ("acl.disabled_ttl", Ignored),
    ("acl.msp_disable_bootstrap", Ignored),
    ("acl.tokens", Object),
    ("acl.tokens.initial_management", Text),
    ("acl.tokens.master", Old("acl.tokens.initial_management")),
    ("acl.tokens.agent", Text),
    ("acl.tokens.agent_recovery", Text),
    ("acl.tokens.agent_master", Old("acl.tokens.agent_recovery")),
    ("acl.tokens.default", Text),
    ("acl.tokens.replication", Text),
    ("acl.tokens.config_file_service_registration", Text),
    ("acl.tokens.dns", Ignored),
    ("acl.tokens.managed_service_provider", Ignored),
    ("acl_datacenter", Text),
    ("acl_default_policy", Old("acl.default_policy")),
    ("acl_down_policy", Old("acl.down_policy")),
    ("acl_ttl", Old("acl.token_ttl")),
    (
        "acl_enable_key_list_policy",
        Old("acl.enable_key_list_policy"),
    ),
    (
        "enable_acl_replication",
        Old("acl.enable_token_replication"),
    ),
    ("acl_master_token", Old("acl.tokens.initial_management")),
    ("acl_agent_token", Old("acl.tokens.agent")),
    ("acl_agent_master_token", Old("acl.tokens.agent_recovery")),
    ("acl_token", Old("acl.tokens.default")),
    ("acl_replication_token", Old("acl.tokens.replication")),
    ("acl_disabled_ttl", Ignored),
    ("acl_enforce_version_8", Ignored),
    // Telemetry.
    ("telemetry", Object),
    ("telemetry.prometheus_retention_time", Duration),
    ("telemetry.disable_hostname", Flag),
    ("telemetry.metrics_prefix", Text),
    ("telemetry.filter_default", Flag),
    ("telemetry.prefix_filter", Texts),
    ("telemetry.circonus_api_app", Ignored),
    ("telemetry.circonus_api_token", Ignored),
    ("telemetry.circonus_api_url", Ignored),
    ("telemetry.circonus_broker_id", Ignored),
    ("telemetry.circonus_broker_select_tag", Ignored),
    ("telemetry.circonus_check_display_name", Ignored),
    ("telemetry.circonus_check_force_metric_activation", Ignored),
    ("telemetry.circonus_check_id", Ignored),
    ("telemetry.circonus_check_instance_id", Ignored),
    ("telemetry.circonus_check_search_tag", Ignored),
    ("telemetry.circonus_check_tags", Ignored),
    ("telemetry.circonus_submission_interval", Ignored),
    ("telemetry.circonus_submission_url", Ignored),
    ("telemetry.disable_compat_1.9", Ignored),
    ("telemetry.disable_per_tenancy_usage_metrics", Ignored),
    ("telemetry.dogstatsd_addr", Ignored),
    ("telemetry.dogstatsd_tags", Ignored),
    ("telemetry.enable_host_metrics", Ignored),
    ("telemetry.retry_failed_connection", Ignored),
    ("telemetry.statsd_address", Ignored),
    ("telemetry.statsite_address", Ignored),
    // Protection.
    ("ca_file", Protection),
    ("ca_path", Protection),
    ("cert_file", Protection),
    ("encrypt", Protection),
    ("key_file", Protection),
    ("tls", Protection),
    ("verify_incoming", Protection),
    ("verify_incoming_https", Protection),
    ("verify_incoming_rpc", Protection),
    ("verify_outgoing", Protection),
    ("verify_server_hostname", Protection),
    // What curia has not.
    ("advertise_addr_ipv4", Ignored),
    ("advertise_addr_ipv6", Ignored),
    ("advertise_addr_wan_ipv4", Ignored),
    ("advertise_addr_wan_ipv6", Ignored),
    ("advertise_addrs", Ignored),
    ("advertise_reconnect_timeout", Ignored),
    ("ae_interval", Ignored),
    ("alt_domain", Ignored),
    ("atlas_acl_token", Ignored),
    ("atlas_endpoint", Ignored),
    ("atlas_infrastructure", Ignored),
    ("atlas_join", Ignored),
    ("atlas_token", Ignored),
    ("audit", Ignored),
    ("auto_config", Ignored),
    ("auto_encrypt", Ignored),
    ("auto_reload_config", Ignored),
    ("cache", Ignored),
    ("check_deregister_interval_min", Ignored),
    ("check_reap_interval", Ignored),
    ("cloud", Ignored),
    ("connect", Ignored),
    ("consul", Ignored),
    ("default_intention_policy", Ignored),
    ("disable_anonymous_signature", Ignored),
    ("disable_coordinates", Ignored),
    ("disable_host_node_id", Ignored),
    ("disable_http_unprintable_char_filter", Ignored),
    ("disable_keyring_file", Ignored),
    ("disable_remote_exec", Ignored),
    ("disable_update_check", Ignored),
    ("discovery_max_stale", Ignored),
    ("dns_config", Ignored),
    ("domain", Ignored),
    ("enable_agent_tls_for_checks", Ignored),
    ("enable_central_service_config", Ignored),
    ("enable_debug", Ignored),
    ("enable_local_script_checks", Ignored),
    ("enable_script_checks", Ignored),
    ("enable_syslog", Ignored),
    ("encrypt_verify_incoming", Ignored),
    ("encrypt_verify_outgoing", Ignored),
    ("experiments", Ignored),
    ("gossip_lan", Ignored),
    ("gossip_wan", Ignored),
    ("leave_on_terminate", Ignored),
    ("license_path", Ignored),
    ("locality", Ignored),
    ("non_voting_server", Ignored),
    ("partition", Ignored),
    ("peering", Ignored),
    ("primary_gateways", Ignored),
    ("primary_gateways_interval", Ignored),
    ("protocol", Ignored),
    ("raft_boltdb", Ignored),
    ("raft_logstore", Ignored),
    ("raft_prevote_disabled", Ignored),
    ("raft_protocol", Ignored),
    ("read_replica", Ignored),
    ("reconnect_timeout", Ignored),
    ("reconnect_timeout_wan", Ignored),
    ("recursor", Ignored),
    ("recursors", Ignored),
    ("rejoin_after_leave", Ignored),
    ("reporting", Ignored),
    ("retry_interval_wan", Ignored),
    ("retry_join_wan", Ignored),
    ("retry_max", Ignored),
    ("retry_max_wan", Ignored),
    ("rpc", Ignored),
    ("segment", Ignored),
    ("segment_limit", Ignored),
    ("segment_name_limit", Ignored),
    ("segments", Ignored),
    ("serf_lan", Ignored),
    ("serf_lan_allowed_cidrs", Ignored),
    ("serf_lan_bind", Ignored),
    ("serf_wan", Ignored),
    ("serf_wan_allowed_cidrs", Ignored),
    ("serf_wan_bind", Ignored),
    ("server_name", Ignored),
    ("server_rejoin_age_max", Ignored),
    ("skip_leave_on_interrupt", Ignored),
    ("snapshot_agent", Ignored),
    ("start_join_wan", Ignored),
    ("sync_coordinate_interval_min", Ignored),
    ("sync_coordinate_rate_target", Ignored),
    ("syslog_facility", Ignored),
    ("tls_cipher_suites", Ignored),
    ("tls_min_version", Ignored),
    ("tls_prefer_server_cipher_suites", Ignored),
    ("translate_wan_addrs", Ignored),
    ("ui", Ignored),
    ("ui_config", Ignored),
    ("ui_content_path", Ignored),
    ("ui_dir", Ignored),
    ("use_streaming_backend", Ignored),
    ("xds", Ignored),
];

/// A key of the table as it stands there, and its kind. As to Consul, its case says nothing.
pub(super) fn find(key: &str) -> Option<(&'static str, Kind)> {
    let is = |known: &str| known.eq_ignore_ascii_case(key);
    KEYS.iter().find(|(known, _)| is(known)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_listed_once_and_below_an_object() {
        for (at, (key, kind)) in KEYS.iter().enumerate() {
            assert!(
                KEYS[..at].iter().all(|(other, _)| other != key),
                "{key} is listed twice"
            );
            // `disable_compat_1.9` is one word.
            if let Some((object, _)) = key.rsplit_once('.').filter(|(_, last)| *last != "9") {
                let parent = find(object);
                assert!(matches!(parent, Some((_, Object))), "{object} of {key}");
            }
            if let Old(new) = kind {
                let read = find(new).map(|(_, kind)| kind);
                assert!(
                    !matches!(read, None | Some(Old(_) | Object | Ignored | Protection)),
                    "{key} is the old name of {new}, which is not read"
                );
            }
        }
    }
}
