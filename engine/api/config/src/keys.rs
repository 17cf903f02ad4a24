//! The table of all configuration keys and how each is parsed.
//!
//! The keys that have an effect come from the [settings](crate::setting). This file adds their objects, their old names
//! and Consul's other keys.
//!
//! A key that is not in the table is an error. A Consul key that has no meaning here is accepted with a
//! warning, and `curia status` reports it unless that is harmless.
//! A key that requests a protection this build does not provide is rejected: a server must not
//! appear protected when it is not.

use std::sync::LazyLock;

use Kind::{Flag, Ignored, Object, Old, Protection, Unsupported};

use crate::{AgentConfig, setting::Section};

/// How a key is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `true` or `false`.
    Flag,
    /// A whole number.
    Number,
    /// A number per second; a fraction is rounded up.
    Rate,
    /// Go's duration.
    Duration,
    /// A text.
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
#[expect(missing_docs, reason = "the table shows the keys of each")]
pub enum Missing {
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

/// Every key, with the path to it.
pub static KEYS: LazyLock<Vec<(&str, Kind)>> =
    LazyLock::new(|| [&AgentConfig::keys(), WITHOUT_FIELD].concat());

/// A key of the table as it stands there, and its kind. As to Consul, its case says nothing.
pub fn find(key: &str) -> Option<(&'static str, Kind)> {
    let is = |known: &str| known.eq_ignore_ascii_case(key);
    KEYS.iter().find(|(known, _)| is(known)).copied()
}

const WITHOUT_FIELD: &[(&str, Kind)] = &[
    ("locality", Object),
    ("audit", Object),
    ("standby", Object),
    ("addresses", Object),
    ("ports", Object),
    ("unix_sockets", Object),
    ("performance", Object),
    ("log", Object),
    ("autopilot", Object),
    ("limits", Object),
    ("limits.request_limits", Object),
    ("http_config", Object),
    ("ui_config", Object),
    ("dns_config", Object),
    ("dns_config.soa", Object),
    ("config_entries", Object),
    ("acl", Object),
    ("acl.tokens", Object),
    ("telemetry", Object),
    ("tls", Object),
    ("tls.defaults", Object),
    ("tls.https", Object),
    ("tls.internal_rpc", Object),
    ("insecure", Object),
    ("auto_encrypt", Object),
    // Old names.
    ("start_join", Old("retry_join")),
    ("non_voting_server", Old("read_replica")),
    ("start_join_wan", Old("retry_join_wan")),
    (
        "http_api_response_headers",
        Old("http_config.response_headers"),
    ),
    ("ui", Old("ui_config.enabled")),
    ("ui_content_path", Old("ui_config.content_path")),
    ("recursor", Old("recursors")),
    ("acl.tokens.master", Old("acl.tokens.initial_management")),
    ("acl.tokens.agent_master", Old("acl.tokens.agent_recovery")),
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
    // Always on; `false` gets a warning.
    ("acl.enable_token_replication", Flag),
    // What curia has not.
    ("auto_config", Protection),
    ("limits.rpc_rate", Unsupported(Missing::RateLimit)),
    ("ui_config.dir", Unsupported(Missing::OwnDashboard)),
    (
        "dns_config.prefer_namespace",
        Unsupported(Missing::Namespaces),
    ),
    (
        "acl.msp_disable_bootstrap",
        Unsupported(Missing::ManagedService),
    ),
    (
        "acl.tokens.managed_service_provider",
        Unsupported(Missing::ManagedService),
    ),
    (
        "telemetry.circonus_api_token",
        Unsupported(Missing::MetricsSink),
    ),
    (
        "telemetry.circonus_submission_url",
        Unsupported(Missing::MetricsSink),
    ),
    (
        "telemetry.enable_host_metrics",
        Unsupported(Missing::HostMetrics),
    ),
    (
        "telemetry.statsite_address",
        Unsupported(Missing::MetricsSink),
    ),
    ("disable_host_node_id", Unsupported(Missing::HostNodeId)),
    (
        "disable_http_unprintable_char_filter",
        Unsupported(Missing::UnprintablePaths),
    ),
    ("disable_remote_exec", Unsupported(Missing::RemoteExec)),
    ("partition", Unsupported(Missing::Partitions)),
    ("primary_gateways", Unsupported(Missing::MeshGateways)),
    ("segment", Unsupported(Missing::Segments)),
    ("segments", Unsupported(Missing::Segments)),
    (
        "serf_lan_allowed_cidrs",
        Unsupported(Missing::AddressFilter),
    ),
    (
        "serf_wan_allowed_cidrs",
        Unsupported(Missing::AddressFilter),
    ),
    ("server_name", Unsupported(Missing::CheckServerName)),
    (
        "translate_wan_addrs",
        Unsupported(Missing::AddressTranslation),
    ),
    ("ui_dir", Unsupported(Missing::OwnDashboard)),
    ("audit.rpc_enabled", Ignored),
    ("addresses.grpc", Ignored),
    ("addresses.grpc_tls", Ignored),
    ("ports.expose_max_port", Ignored),
    ("ports.expose_min_port", Ignored),
    ("ports.grpc", Ignored),
    ("ports.grpc_tls", Ignored),
    ("ports.proxy_max_port", Ignored),
    ("ports.proxy_min_port", Ignored),
    ("ports.rpc", Ignored),
    ("ports.sidecar_max_port", Ignored),
    ("ports.sidecar_min_port", Ignored),
    ("performance.leave_drain_time", Ignored),
    ("performance.enable_xds_load_balancing", Ignored),
    ("performance.grpc_keepalive_interval", Ignored),
    ("performance.grpc_keepalive_timeout", Ignored),
    ("limits.rpc_client_timeout", Ignored),
    ("limits.rpc_max_burst", Ignored),
    ("limits.rpc_max_conns_per_client", Ignored),
    ("ui_config.dashboard_url_templates", Ignored),
    ("ui_config.hcp_enabled", Ignored),
    ("ui_config.metrics_provider", Ignored),
    ("ui_config.metrics_provider_files", Ignored),
    ("ui_config.metrics_provider_options_json", Ignored),
    ("ui_config.metrics_proxy", Ignored),
    ("acl.policy_ttl", Ignored),
    ("acl.role_ttl", Ignored),
    ("acl.disabled_ttl", Ignored),
    ("acl_disabled_ttl", Ignored),
    ("acl_enforce_version_8", Ignored),
    ("telemetry.circonus_api_app", Ignored),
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
    ("telemetry.disable_compat_1.9", Ignored),
    ("telemetry.disable_per_tenancy_usage_metrics", Ignored),
    ("telemetry.retry_failed_connection", Ignored),
    ("tls.https.verify_outgoing", Ignored),
    ("tls.grpc", Ignored),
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
    ("disable_keyring_file", Ignored),
    ("disable_kv_key_validation", Ignored),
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
    ("peering", Ignored),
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
    ("segment_limit", Ignored),
    ("segment_name_limit", Ignored),
    ("serf_lan", Ignored),
    ("serf_lan_bind", Ignored),
    ("serf_wan", Ignored),
    ("serf_wan_bind", Ignored),
    ("server_rejoin_age_max", Ignored),
    ("snapshot_agent", Ignored),
    ("sync_coordinate_interval_min", Ignored),
    ("sync_coordinate_rate_target", Ignored),
    ("tls_prefer_server_cipher_suites", Ignored),
    ("use_streaming_backend", Ignored),
    ("version", Ignored),
    ("version_metadata", Ignored),
    ("version_prerelease", Ignored),
    ("xds", Ignored),
];

#[cfg(test)]
mod tests {
    use super::*;

    const MANUAL: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../docs/reference/configuration.md"
    );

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
