//! Pins the shapes of the released configuration, and checks its conversion.

use std::ffi::OsString;

use engine::server::config::*;

/// Compiles only while each struct has exactly these fields.
macro_rules! has_fields {
    ($($($name:ident)::+ {$($field:ident),*})*) => {
        $(const _: fn($($name)::+) = |$($name)::+ { $($field: _),* }| ();)*
    };
}

/// Compiles only while each enum has exactly these variants.
macro_rules! has_variants {
    ($($name:path {$($variant:ident),*})*) => {
        $(const _: fn($name) = |value| {
            type Enum = $name;
            match value { $(Enum::$variant { .. } => (),)* }
        };)*
    };
}

has_variants! {
    BootstrapMode {None, Alone, Expect}
    DataDir {Temporary, At}
    HttpAddress {Tcp, Unix}
    LogCompletion {Eventfd, Poll}
    acl::DefaultPolicy {Allow, Deny}
    acl::DownPolicy {Allow, Deny, ExtendCache, AsyncCache}
    definitions::CheckKind {Ttl, Http, Alias, Script, Grpc, Tcp}
    definitions::CheckStatus {Passing, Warning, Critical}
    http_limits::RateMode {Disabled, Permissive, Enforcing}
    options::IoBackend {Auto, IoUring, Epoll}
    options::ScriptChecks {Disabled, Local, All}
}

has_fields! {
    AgentConfig {dev, bootstrap, retry_join, join_programs, retry_interval, node_name, node_id, node_meta,
        datacenter, primary_datacenter, server_bind, gossip_port, server_advertise, wan_advertise, tagged_addresses,
        http_addresses, unix_sockets, data_dir, executors, executors_chosen, crossing_batch_max, shards, log, raft,
        rpc_hold_timeout, watch_history_bytes, http, http_rules, services, checks, outputs, watches, config_entries,
        acl, autopilot, telemetry, pid_file, log_level, log_json, syslog, watched_paths, log_file, warnings}
    LogOptions {completion, require_direct, segment_bytes, maintenance}
    RaftOptions {multiplier, snapshot_threshold, snapshot_interval, trailing_logs, membership}
    UnixSocketOptions {user, group, mode}
    acl::AclOptions {enabled, default_policy, down_policy, token_ttl, enable_key_list_policy,
        enable_token_persistence, tokens, security}
    acl::AclTokens {initial_management, agent, agent_recovery, default, dns, replication,
        config_file_service_registration}
    audit::AuditOptions {writes_only, file, is_in_data_dir, mode}
    changes::Changes {applied, restart}
    definitions::ServiceDefinition {id, name, tags, address, port, socket_path, tagged_addresses, meta,
        weight_passing, weight_warning, enable_tag_override, checks, kind, proxy, connect, token}
    definitions::CheckDefinition {id, name, notes, service_id, status, kind, success_before_passing,
        failures_before_warning, failures_before_critical, deregister_critical_service_after, output_bytes_max,
        token}
    dns::DnsOptions {addresses, domains, recursors, shuffle_recursors, recursor_timeout, allow_stale, max_stale,
        use_cache, cache_max_age, node_ttl_s, service_ttls_s, only_passing, enable_truncate, udp_answers_max,
        addresses_max, node_meta_txt, disable_compression, soa}
    dns::SoaOptions {refresh_s, retry_s, expire_s, min_ttl_s}
    http_limits::HttpLimits {connections_max, client_connections_max, requests, requests_max, waiters_max,
        watchers_max, archives_max, archive_bytes_max, restore_memory_bytes_max, body_bytes_in_flight_max,
        wait_ms_default, wait_ms_max, session_ttl_min, value_bytes_max, txn_bytes_max, txn_ops_max, header_timeout,
        body_timeout, write_timeout, idle_timeout, watch_progress, linger_timeout}
    http_limits::RequestLimits {mode, read_rate, write_rate}
    http_rules::HttpRules {response_headers, block_endpoints, allow_write_http_from, ui, dns}
    join_program::JoinProgram {name, args, default_port, last_run}
    options::AutopilotOptions {cleanup_dead_servers, last_contact_threshold, max_trailing_logs, min_quorum,
        server_stabilization_time, redundancy_zone_tag, disable_upgrade_migration, upgrade_version_tag}
    options::MembershipOptions {is_client, read_replica, leave_on_terminate, leave_on_interrupt, rejoin_after_leave,
        reconnect_timeout, client_failure_timeout, wan, standby}
    options::MaintenanceOptions {scrub_interval, scrub_bytes_per_second, transfer_bytes_per_second, memory_bytes,
        io_backend}
    options::OutputOptions {told_after, bytes_max, discard, scripts}
    options::LogFileOptions {path, bytes_max, age_max, older_max}
    options::TelemetryOptions {prometheus_retention_time, disable_hostname, metrics_prefix, filter_default,
        prefix_filter, sinks}
    options::StatsdSink {address, tags}
    options::SyslogOptions {facility, socket}
    options::WatchDefinition {name, text}
    security::SecurityOptions {https_addresses, settings, declines_key, audit}
    standby::StandbyOptions {http, dns, data_dir, token}
    wan::WanOptions {enabled, port, retry_join, join_programs, retry_interval, reconnect_timeout}
}

fn command_line(flags: &[&str]) -> Vec<OsString> {
    let common = ["curia", "agent", "-data-dir=/nonexistent", "-bind=10.1.2.3"];
    common.iter().chain(flags).map(OsString::from).collect()
}

#[test]
fn each_setting_is_at_its_released_place_and_survives_the_conversion() {
    let server = command_line(&[
        "-server",
        "-read-replica",
        "-retry-join=10.0.0.9",
        "-retry-join-wan=10.9.0.1",
        "-dns-port=8653",
        "-set=limits.memory_mb=512",
        "-set=io_backend=epoll",
        "-set=check_update_interval=7s",
        "-hcl=audit { enabled = true }",
    ]);
    let released = engine::cli::parse_agent(server.clone()).unwrap();
    assert!(released.raft.membership.read_replica && !released.is_client());
    assert_eq!(released.raft.membership.wan.retry_join.len(), 1);
    assert_eq!(released.http_rules.dns.addresses[0].port(), 8653);
    assert_eq!(released.log.maintenance.memory_bytes, Some(512 << 20));
    assert_eq!(
        released.log.maintenance.io_backend,
        options::IoBackend::Epoll
    );
    assert_eq!(released.outputs.told_after.as_secs(), 7);
    assert_eq!(released.acl.security.audit.as_ref().unwrap().mode, 0o600);

    let client = command_line(&["-retry-join=10.0.0.9"]);
    assert!(
        engine::cli::parse_agent(client.clone())
            .unwrap()
            .is_client()
    );
    for line in [server, client] {
        let own = curia_cli::parse_agent(line).unwrap();
        let converted = curia_config::AgentConfig::from(AgentConfig::from(own.clone()));
        assert_eq!(converted, own);
    }
}
