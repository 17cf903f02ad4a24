//! Tests of the settings that a reload changes.

use super::*;

#[test]
fn a_reload_takes_over_what_can_change_and_names_both() {
    let start = ["-dev", "-node=a"];
    let mut config = parsed(&start);
    assert!(config.reload(parsed(&start)).is_empty());
    let new = [
        "-dev",
        "-node=b",
        "-log-level=debug",
        "-set=raft_trailing_logs=1",
        "-set=performance.raft_multiplier=5",
        "-set=limits.kv_max_value_size=7",
        "-allow-write-http-from=10.0.0.0/8",
        "-hcl=service { name = \"s\" }",
        "-http-port=1",
    ];
    let changes = config.reload(parsed(&new));
    assert_eq!(
        changes.applied,
        [
            "raft_snapshot_threshold, raft_snapshot_interval, raft_trailing_logs",
            "log_level",
            "limits",
            "http_config",
            "services"
        ]
    );
    let restart = [
        "node_name",
        "client_addr, addresses.http, ports.http",
        "performance.raft_multiplier",
    ];
    assert_eq!(changes.restart, restart);
    assert_eq!(config.log_level, log::LevelFilter::Debug);
    assert_eq!(config.http.value_bytes_max, 7);
    assert_eq!((config.raft.trailing_logs, config.raft.multiplier), (1, 1));
    assert_eq!(config.http_rules.allow_write_http_from.len(), 1);
    assert_eq!(config.node_name, "a", "until the restart");
    // A change that needs a restart is reported again; one that was applied is not.
    let again = config.reload(parsed(&new));
    assert_eq!(again.applied, [""; 0]);
    assert_eq!(again.restart, restart);
}

/// As in Consul, a reload applies tokens and metric filters without a restart.
#[test]
fn a_reload_takes_over_tokens_and_the_choice_of_metrics() {
    let of = |agent: &str, filter: &str, more: &[&str]| {
        let acl = format!("-hcl=acl {{ tokens {{ agent = \"{agent}\" }} }}");
        let telemetry = format!("-hcl=telemetry {{ prefix_filter = [\"{filter}\"] }}");
        parsed(&[&["-dev", &*acl, &*telemetry][..], more].concat())
    };
    let mut config = of("old", "+consul.kvs", &[]);
    let changes = config.reload(of("new", "-consul.kvs", &[]));
    let applied = [
        "acl.tokens",
        "telemetry.filter_default, telemetry.prefix_filter",
    ];
    assert_eq!(changes.applied, applied);
    assert_eq!(changes.restart, [""; 0]);
    assert_eq!(config.acl.tokens.agent.as_ref().unwrap().expose(), "new");
    assert_eq!(
        config.telemetry.prefix_filter,
        [("consul.kvs".to_owned(), false)]
    );
    let more = [
        "-hcl=acl { tokens { initial_management = \"m\" } }",
        "-hcl=telemetry { metrics_prefix = \"acme\" }",
    ];
    let changes = config.reload(of("new", "-consul.kvs", &more));
    assert_eq!(changes.applied, [""; 0]);
    assert_eq!(changes.restart, ["acl", "telemetry"]);
}

/// The keys for check output take effect, also on a reload.
#[test]
fn outputs_of_checks_are_configured_and_reloaded() {
    let of = |hcl: &str| parse(&["-dev", &format!("-hcl={hcl}")]);
    let mut config = of("discard_check_output = false").unwrap();
    assert_eq!(config.outputs, OutputOptions::default());
    let new = of(
        "discard_check_output = true\n check_update_interval = \"10s\"\n check_output_max_size = 9",
    );
    let keys = "check_update_interval, check_output_max_size, discard_check_output";
    assert_eq!(config.reload(new.unwrap()).applied, [keys]);
    let wanted = OutputOptions {
        update_interval: Duration::from_secs(10),
        bytes_max: Some(9),
        discard: true,
        ..OutputOptions::default()
    };
    assert_eq!(config.outputs, wanted);
    assert!(of("check_output_max_size = 0").is_err());
}

/// `limits.request_limits` takes effect, also on a reload.
#[test]
fn request_limits_are_configured_and_reloaded() {
    let of = |block: &str| {
        let hcl = format!("-hcl=limits {{ request_limits {{ {block} }} }}");
        parse(&["-dev", &hcl])
    };
    let mut config = of("read_rate = -1").unwrap();
    assert_eq!(config.http.requests, RequestLimits::default());
    let new = of("mode = \"enforcing\"\n read_rate = 5\n write_rate = -1").unwrap();
    assert_eq!(config.reload(new).applied, ["limits"]);
    let wanted = RequestLimits {
        mode: RateMode::Enforcing,
        read_rate: Some(5),
        write_rate: None,
    };
    assert_eq!(config.http.requests, wanted);
    let error = of("mode = \"strict\"").unwrap_err();
    assert!(
        error.contains("use disabled, permissive or enforcing"),
        "{error}"
    );
}
