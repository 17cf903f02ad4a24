//! The table of all configuration keys and how each is parsed.
//!
//! A key that is not in the table is an error. A Consul key that has no meaning here is accepted with a
//! warning, and `curia status` reports it unless that is harmless.
//! A key that requests a protection this build does not provide is rejected: a server must not
//! appear protected when it is not.

/// How a key is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// `true` or `false`.
    Flag,
    /// A whole number.
    Number,
    /// A number per second; a fraction is rounded up.
    Rate,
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
    /// Sinks of the audit log, by name.
    AuditSinks,
    /// An object of further keys.
    Object,
    /// The old name of a key.
    Old(&'static str),
    /// Consul's, without effect. No answer of a route that curia serves may depend on it.
    Ignored,
    /// Consul's, without effect, and reported by `curia status` where that matters.
    Unsupported(Missing),
    /// A way of Consul's to distribute certificates that curia lacks: only accepted when switched off.
    Protection,
}

/// A feature of Consul that changes answers, protects a cluster, or keeps it available or monitored, and that curia lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    AddressFilter,
    AddressTranslation,
    CheckServerName,
    HostMetrics,
    HostNodeId,
    ManagedService,
    MeshGateways,
    MetricsSink,
    Namespaces,
    OwnDashboard,
    Partitions,
    RateLimit,
    RemoteExec,
    Segments,
    UnprintablePaths,
}

use Kind::{
    Checks, Duration, Entries, Flag, Ignored, Number, Object, Old, Protection, Rate, Services,
    Text, TextMap, Texts, Unsupported, Watches,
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
    ("read_replica", Flag),
    ("non_voting_server", Old("read_replica")),
    ("leave_on_terminate", Flag),
    ("skip_leave_on_interrupt", Flag),
    ("rejoin_after_leave", Flag),
    ("reconnect_timeout", Duration),
    ("advertise_reconnect_timeout", Duration),
    ("client_failure_timeout", Duration),
    ("node_name", Text),
    ("node_id", Text),
    ("node_meta", TextMap),
    ("locality", Object),
    ("locality.region", Text),
    ("locality.zone", Text),
    ("datacenter", Text),
    ("primary_datacenter", Text),
    ("retry_join_wan", Texts),
    ("start_join_wan", Old("retry_join_wan")),
    ("retry_interval_wan", Duration),
    ("reconnect_timeout_wan", Duration),
    ("data_dir", Text),
    ("pid_file", Text),
    ("log_level", Text),
    ("log_json", Flag),
    ("log_file", Text),
    ("log_rotate_bytes", Number),
    ("log_rotate_duration", Duration),
    ("log_rotate_max_files", Number),
    ("enable_syslog", Flag),
    ("syslog_facility", Text),
    ("syslog_socket", Text),
    ("audit", Object),
    ("audit.enabled", Flag),
    ("audit.writes_only", Flag),
    ("audit.omit_renewals", Flag),
    ("audit.omit_starts", Flag),
    ("audit.sink", Kind::AuditSinks),
    ("audit.rpc_enabled", Ignored),
    ("standby", Object),
    ("standby.consul_http_addr", Text),
    ("standby.consul_dns_addr", Text),
    ("standby.consul_data_dir", Text),
    ("standby.token", Text),
    ("auto_reload_config", Flag),
    ("executors", Number),
    ("io_backend", Text),
    ("crossing_batch_max", Number),
    ("shards", Number),
    ("shard_depth", Texts),
    // Addresses.
    ("bind_addr", Text),
    ("advertise_addr", Text),
    ("advertise_addr_wan", Text),
    ("advertise_addr_ipv4", Text),
    ("advertise_addr_ipv6", Text),
    ("advertise_addr_wan_ipv4", Text),
    ("advertise_addr_wan_ipv6", Text),
    ("tagged_addresses", TextMap),
    ("client_addr", Text),
    ("addresses", Object),
    ("addresses.http", Text),
    ("addresses.dns", Text),
    ("addresses.grpc", Ignored),
    ("addresses.grpc_tls", Ignored),
    ("addresses.https", Text),
    ("ports", Object),
    ("ports.http", Number),
    ("ports.server", Number),
    ("ports.dns", Number),
    ("ports.expose_max_port", Ignored),
    ("ports.expose_min_port", Ignored),
    ("ports.grpc", Ignored),
    ("ports.grpc_tls", Ignored),
    ("ports.https", Number),
    ("ports.proxy_max_port", Ignored),
    ("ports.proxy_min_port", Ignored),
    ("ports.rpc", Ignored),
    ("ports.serf_lan", Number),
    ("ports.serf_wan", Number),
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
    ("performance.enable_xds_load_balancing", Ignored),
    ("performance.grpc_keepalive_interval", Ignored),
    ("performance.grpc_keepalive_timeout", Ignored),
    ("raft_snapshot_threshold", Number),
    ("raft_snapshot_interval", Duration),
    ("raft_trailing_logs", Number),
    ("log", Object),
    ("log.completion", Text),
    ("log.require_direct", Flag),
    ("log.scrub_interval", Duration),
    ("log.scrub_mb_per_second", Number),
    ("log.segment_mb", Number),
    ("log.transfer_mb_per_second", Number),
    ("autopilot", Object),
    ("autopilot.cleanup_dead_servers", Flag),
    ("autopilot.last_contact_threshold", Duration),
    ("autopilot.max_trailing_logs", Number),
    ("autopilot.min_quorum", Number),
    ("autopilot.server_stabilization_time", Duration),
    ("autopilot.disable_upgrade_migration", Flag),
    ("autopilot.redundancy_zone_tag", Text),
    ("autopilot.upgrade_version_tag", Text),
    // Limits.
    ("limits", Object),
    ("limits.kv_max_value_size", Number),
    ("limits.txn_max_req_len", Number),
    ("limits.txn_max_ops", Number),
    ("limits.snapshot_max_size", Number),
    ("limits.memory_mb", Number),
    ("limits.watch_history_bytes", Number),
    ("limits.http_max_conns_per_client", Number),
    ("limits.https_handshake_timeout", Duration),
    ("limits.request_limits", Object),
    ("limits.request_limits.mode", Text),
    ("limits.request_limits.read_rate", Rate),
    ("limits.request_limits.write_rate", Rate),
    ("limits.rpc_client_timeout", Ignored),
    ("limits.rpc_handshake_timeout", Duration),
    ("limits.rpc_max_burst", Ignored),
    ("limits.rpc_max_conns_per_client", Ignored),
    ("limits.rpc_rate", Unsupported(Missing::RateLimit)),
    ("session_ttl_min", Duration),
    ("default_query_time", Duration),
    ("max_query_time", Duration),
    ("discovery_max_stale", Duration),
    ("disable_coordinates", Flag),
    // HTTP.
    ("http_config", Object),
    ("http_config.allow_write_http_from", Texts),
    ("http_config.allowed_hosts", Texts),
    ("http_config.block_endpoints", Texts),
    ("http_config.response_headers", TextMap),
    ("http_config.max_header_bytes", Number),
    ("http_config.use_cache", Flag),
    ("http_config.idle_timeout", Duration),
    ("http_config.read_header_timeout", Duration),
    ("http_config.read_timeout", Duration),
    ("http_config.write_timeout", Duration),
    (
        "http_api_response_headers",
        Old("http_config.response_headers"),
    ),
    // The dashboard.
    ("ui_config", Object),
    ("ui_config.enabled", Flag),
    ("ui_config.content_path", Text),
    ("ui_config.dashboard_url_templates", Ignored),
    ("ui_config.dir", Unsupported(Missing::OwnDashboard)),
    ("ui_config.hcp_enabled", Ignored),
    ("ui_config.metrics_provider", Ignored),
    ("ui_config.metrics_provider_files", Ignored),
    ("ui_config.metrics_provider_options_json", Ignored),
    ("ui_config.metrics_proxy", Ignored),
    ("ui", Old("ui_config.enabled")),
    ("ui_content_path", Old("ui_config.content_path")),
    // DNS.
    ("domain", Text),
    ("alt_domain", Text),
    ("recursors", Texts),
    ("recursor", Old("recursors")),
    ("dns_config", Object),
    ("dns_config.a_record_limit", Number),
    ("dns_config.allow_stale", Flag),
    ("dns_config.cache_max_age", Duration),
    ("dns_config.disable_compression", Flag),
    ("dns_config.enable_additional_node_meta_txt", Flag),
    ("dns_config.enable_truncate", Flag),
    ("dns_config.max_stale", Duration),
    ("dns_config.node_ttl", Duration),
    ("dns_config.only_passing", Flag),
    (
        "dns_config.prefer_namespace",
        Unsupported(Missing::Namespaces),
    ),
    ("dns_config.recursor_strategy", Text),
    ("dns_config.recursor_timeout", Duration),
    ("dns_config.service_ttl", TextMap),
    ("dns_config.soa", Object),
    ("dns_config.soa.expire", Number),
    ("dns_config.soa.min_ttl", Number),
    ("dns_config.soa.refresh", Number),
    ("dns_config.soa.retry", Number),
    ("dns_config.udp_answer_limit", Number),
    ("dns_config.use_cache", Flag),
    // What this server registers.
    ("services", Services),
    ("service", Services),
    ("checks", Checks),
    ("check", Checks),
    ("check_output_max_size", Number),
    ("check_update_interval", Duration),
    ("discard_check_output", Flag),
    ("enable_script_checks", Flag),
    ("enable_local_script_checks", Flag),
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
    (
        "acl.msp_disable_bootstrap",
        Unsupported(Missing::ManagedService),
    ),
    ("acl.tokens", Object),
    ("acl.tokens.initial_management", Text),
    ("acl.tokens.master", Old("acl.tokens.initial_management")),
    ("acl.tokens.agent", Text),
    ("acl.tokens.agent_recovery", Text),
    ("acl.tokens.agent_master", Old("acl.tokens.agent_recovery")),
    ("acl.tokens.default", Text),
    ("acl.tokens.replication", Text),
    ("acl.tokens.config_file_service_registration", Text),
    ("acl.tokens.dns", Text),
    (
        "acl.tokens.managed_service_provider",
        Unsupported(Missing::ManagedService),
    ),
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
    (
        "telemetry.circonus_api_token",
        Unsupported(Missing::MetricsSink),
    ),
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
    (
        "telemetry.circonus_submission_url",
        Unsupported(Missing::MetricsSink),
    ),
    ("telemetry.disable_compat_1.9", Ignored),
    ("telemetry.disable_per_tenancy_usage_metrics", Ignored),
    ("telemetry.dogstatsd_addr", Text),
    ("telemetry.dogstatsd_tags", Texts),
    (
        "telemetry.enable_host_metrics",
        Unsupported(Missing::HostMetrics),
    ),
    ("telemetry.retry_failed_connection", Ignored),
    ("telemetry.statsd_address", Text),
    (
        "telemetry.statsite_address",
        Unsupported(Missing::MetricsSink),
    ),
    // TLS and the cluster key.
    ("tls", Object),
    ("tls.defaults", Object),
    ("tls.defaults.ca_file", Text),
    ("tls.defaults.ca_path", Text),
    ("tls.defaults.cert_file", Text),
    ("tls.defaults.key_file", Text),
    ("tls.defaults.tls_cipher_suites", Text),
    ("tls.defaults.tls_min_version", Text),
    ("tls.defaults.verify_incoming", Flag),
    ("tls.defaults.verify_outgoing", Flag),
    ("tls.defaults.verify_server_hostname", Flag),
    ("tls.https", Object),
    ("tls.https.ca_file", Text),
    ("tls.https.ca_path", Text),
    ("tls.https.cert_file", Text),
    ("tls.https.key_file", Text),
    ("tls.https.tls_cipher_suites", Text),
    ("tls.https.tls_min_version", Text),
    ("tls.https.verify_incoming", Flag),
    ("tls.https.verify_outgoing", Ignored),
    ("tls.internal_rpc", Object),
    ("tls.internal_rpc.ca_file", Text),
    ("tls.internal_rpc.ca_path", Text),
    ("tls.internal_rpc.cert_file", Text),
    ("tls.internal_rpc.key_file", Text),
    ("tls.internal_rpc.tls_cipher_suites", Text),
    ("tls.internal_rpc.tls_min_version", Text),
    ("tls.internal_rpc.verify_incoming", Flag),
    ("tls.internal_rpc.verify_outgoing", Flag),
    ("tls.internal_rpc.verify_server_hostname", Flag),
    ("tls.grpc", Ignored),
    ("ca_file", Text),
    ("ca_path", Text),
    ("cert_file", Text),
    ("key_file", Text),
    ("tls_cipher_suites", Text),
    ("tls_min_version", Text),
    ("verify_incoming", Flag),
    ("verify_incoming_https", Flag),
    ("verify_incoming_rpc", Flag),
    ("verify_outgoing", Flag),
    ("verify_server_hostname", Flag),
    ("encrypt", Text),
    ("encrypt_accept", Texts),
    ("encrypt_verify_incoming", Flag),
    ("encrypt_verify_outgoing", Flag),
    ("server_port_tls", Text),
    ("insecure", Object),
    ("insecure.server_port", Flag),
    ("insecure.volatile_data_dir", Flag),
    ("enable_agent_tls_for_checks", Flag),
    ("auto_config", Protection),
    ("auto_encrypt", Object),
    ("auto_encrypt.allow_tls", Flag),
    ("auto_encrypt.cert_ttl", Duration),
    ("auto_encrypt.tls", Flag),
    ("auto_encrypt.dns_san", Texts),
    ("auto_encrypt.ip_san", Texts),
    // What curia has not.
    ("advertise_addrs", Ignored),
    ("ae_interval", Ignored),
    ("atlas_acl_token", Ignored),
    ("atlas_endpoint", Ignored),
    ("atlas_infrastructure", Ignored),
    ("atlas_join", Ignored),
    ("atlas_token", Ignored),
    ("build_date", Ignored),
    ("cache", Ignored),
    ("check_deregister_interval_min", Ignored),
    ("check_reap_interval", Ignored),
    ("cloud", Ignored),
    ("connect", Ignored),
    ("consul", Ignored),
    ("default_intention_policy", Ignored),
    ("disable_anonymous_signature", Ignored),
    ("disable_host_node_id", Unsupported(Missing::HostNodeId)),
    (
        "disable_http_unprintable_char_filter",
        Unsupported(Missing::UnprintablePaths),
    ),
    ("disable_keyring_file", Ignored),
    ("disable_kv_key_validation", Ignored),
    ("disable_remote_exec", Unsupported(Missing::RemoteExec)),
    ("disable_update_check", Ignored),
    ("enable_central_service_config", Ignored),
    ("enable_debug", Ignored),
    ("experiments", Ignored),
    ("federation_state_anti_entropy_sync_interval", Ignored),
    ("gossip_lan", Ignored),
    ("gossip_wan", Ignored),
    ("license_path", Ignored),
    ("license_poll_base_time", Ignored),
    ("license_poll_max_time", Ignored),
    ("license_update_base_time", Ignored),
    ("license_update_max_time", Ignored),
    ("log_sublevels", Ignored),
    ("partition", Unsupported(Missing::Partitions)),
    ("peering", Ignored),
    ("primary_gateways", Unsupported(Missing::MeshGateways)),
    ("primary_gateways_interval", Ignored),
    ("protocol", Ignored),
    ("raft_boltdb", Ignored),
    ("raft_logstore", Ignored),
    ("raft_prevote_disabled", Ignored),
    ("raft_protocol", Ignored),
    ("reporting", Ignored),
    ("retry_max", Ignored),
    ("retry_max_wan", Ignored),
    ("revision", Ignored),
    ("rpc", Ignored),
    ("segment", Unsupported(Missing::Segments)),
    ("segment_limit", Ignored),
    ("segment_name_limit", Ignored),
    ("segments", Unsupported(Missing::Segments)),
    ("serf_lan", Ignored),
    (
        "serf_lan_allowed_cidrs",
        Unsupported(Missing::AddressFilter),
    ),
    ("serf_lan_bind", Ignored),
    ("serf_wan", Ignored),
    (
        "serf_wan_allowed_cidrs",
        Unsupported(Missing::AddressFilter),
    ),
    ("serf_wan_bind", Ignored),
    ("server_name", Unsupported(Missing::CheckServerName)),
    ("server_rejoin_age_max", Ignored),
    ("snapshot_agent", Ignored),
    ("sync_coordinate_interval_min", Ignored),
    ("sync_coordinate_rate_target", Ignored),
    ("tls_prefer_server_cipher_suites", Ignored),
    (
        "translate_wan_addrs",
        Unsupported(Missing::AddressTranslation),
    ),
    ("ui_dir", Unsupported(Missing::OwnDashboard)),
    ("use_streaming_backend", Ignored),
    ("version", Ignored),
    ("version_metadata", Ignored),
    ("version_prerelease", Ignored),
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

    const MANUAL: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../docs/reference/configuration.md"
    );

    /// The settings that `curia status` reports at a server with this key.
    fn reported(key: &str, value: &str) -> Vec<String> {
        let line = ["curia", "agent", "-dev", &format!("-set={key}={value}")];
        crate::parse_agent(line.map(Into::into))
            .unwrap()
            .ignored_settings
    }

    #[test]
    fn each_key_without_effect_is_reported_unless_it_is_harmless() {
        for (key, kind) in KEYS {
            match kind {
                Ignored => assert_eq!(reported(key, "7"), [""; 0], "{key}"),
                Unsupported(Missing::HostNodeId | Missing::RemoteExec) => {
                    assert_eq!(reported(key, "false"), [*key]);
                    assert_eq!(reported(key, "true"), [""; 0], "{key}");
                }
                Unsupported(Missing::CheckServerName) => {
                    assert_eq!(reported(key, "a"), [""; 0], "{key}");
                }
                Unsupported(_) => {
                    assert_eq!(reported(key, "7"), [*key]);
                    assert_eq!(reported(key, "false"), [""; 0], "{key}");
                }
                _ => {}
            }
        }
    }

    #[test]
    fn a_value_of_the_wrong_type_is_an_error_for_every_key_that_is_read() {
        for key in super::super::keys_read() {
            let line = ["curia", "agent", "-dev", &format!("-set={key}=[7]")];
            let error = crate::parse_agent(line.map(Into::into)).expect_err(key).0;
            assert!(error.contains(key), "{key}: {error}");
        }
    }

    #[test]
    fn the_manual_lists_exactly_the_unsupported_keys() {
        let manual = std::fs::read_to_string(MANUAL).unwrap();
        let (_, table) = manual.split_once("| Key | Reported if |").unwrap();
        let rows = table.lines().skip(2).take_while(|row| !row.is_empty());
        let cells = rows.map(|row| row.split('|').nth(1).unwrap());
        let mut listed = Vec::from_iter(cells.flat_map(|it| it.split('`').skip(1).step_by(2)));
        let unsupported = KEYS
            .iter()
            .filter(|(_, kind)| matches!(kind, Unsupported(_)));
        let mut unsupported = Vec::from_iter(unsupported.map(|(key, _)| *key));
        listed.sort();
        unsupported.sort();
        assert_eq!(listed, unsupported);
    }

    #[test]
    fn the_manual_lists_exactly_the_ignored_keys() {
        let manual = std::fs::read_to_string(MANUAL).unwrap();
        let (_, table) = manual.split_once("| Object | Keys |\n|---|---|\n").unwrap();
        let mut listed = Vec::new();
        for row in table.lines().take_while(|row| !row.is_empty()) {
            let (object, keys) = row[1..].split_once('|').unwrap();
            let prefix = object
                .split('`')
                .nth(1)
                .map_or_else(String::new, |it| format!("{it}."));
            listed.extend(
                keys.split('`')
                    .skip(1)
                    .step_by(2)
                    .map(|key| format!("{prefix}{key}")),
            );
        }
        let ignored = KEYS.iter().filter(|(_, kind)| *kind == Ignored);
        let mut ignored = Vec::from_iter(ignored.map(|(key, _)| *key));
        listed.sort();
        ignored.sort();
        assert_eq!(listed, ignored);
    }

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
                    !matches!(
                        read,
                        None | Some(Old(_) | Object | Ignored | Unsupported(_) | Protection)
                    ),
                    "{key} is the old name of {new}, which is not read"
                );
            }
        }
    }
}
