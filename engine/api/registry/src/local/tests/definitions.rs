//! Tests of which service and check definitions are accepted, and of the error texts for the others.

use super::*;

pub(super) fn refused(value: Value) -> String {
    ServiceDefinition::from_value(&value)
        .unwrap_err()
        .to_string()
}

fn refused_check(value: Value) -> String {
    CheckDefinition::from_value(&value).unwrap_err().to_string()
}

#[test]
fn services_are_refused_in_consuls_words() {
    let meta: BTreeMap<String, String> = (0..=META_PAIRS_MAX)
        .map(|n| (format!("k{n}"), String::new()))
        .collect();
    let long_value = "v".repeat(META_VALUE_BYTES_MAX + 1);
    for (body, text) in [
        (json!({}), "Missing service name"),
        (
            json!([]),
            "Request decode failed: expected an object, found a list",
        ),
        (
            json!({"Name": "a", "Port": "80"}),
            "Request decode failed: Port: expected a whole number, found a string",
        ),
        (
            json!({"Name": "a", "Port": 65536}),
            "Invalid service port 65536",
        ),
        (
            json!({"Name": "a", "Address": "0.0.0.0"}),
            "Invalid service address",
        ),
        (
            json!({"Name": "a", "Address": "::"}),
            "Invalid service address",
        ),
        (
            json!({"Name": "a", "Weights": {"Passing": 0, "Warning": 1}}),
            "Invalid Weights: Passing must be greater than 0",
        ),
        (
            json!({"Name": "a", "Weights": {"Passing": 65536, "Warning": 1}}),
            "Invalid Weights: DNS Weight must be between 0 and 65535",
        ),
        (
            json!({"Name": "a", "Meta": meta}),
            "Invalid Service Meta: Node metadata cannot contain more than 64 key/value pairs",
        ),
        (
            json!({"Name": "a", "Meta": {"a b": "c"}}),
            "Invalid Service Meta: Couldn't load metadata pair ('a b', 'c'): Key contains invalid characters",
        ),
        (
            json!({"Name": "a", "Meta": {"consul-x": "c"}}),
            "Invalid Service Meta: Couldn't load metadata pair ('consul-x', 'c'): Key prefix 'consul-' is reserved for internal use",
        ),
        (
            json!({"Name": "a", "Meta": {"k": long_value}}),
            &format!(
                "Invalid Service Meta: Couldn't load metadata pair ('k', '{long_value}'): Value is too long (limit: 512 characters)"
            ),
        ),
        (
            json!({"Name": "a", "Check": {"Interval": "1s", "TTL": "1s"}}),
            "Invalid check: Interval and TTL cannot both be specified",
        ),
        (
            json!({"Name": "a", "Checks": [{"HTTP": "http://x"}]}),
            "Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
        ),
        (
            json!({"Name": "a", "Check": {"Name": "no TTL"}}),
            "Invalid check: TTL must be > 0 for TTL checks",
        ),
        (
            json!({"Name": "a", "Check": {"TTL": "1s", "Status": "fine"}}),
            "Status for checks must 'passing', 'warning', 'critical'",
        ),
        (
            json!({"Name": "a", "Check": {"script": "true", "Interval": "1s"}}),
            "Invalid check: shell script checks are not supported: this agent runs TTL, HTTP, TCP, UDP, gRPC, H2PING, alias and Args checks",
        ),
        (
            json!({"Name": "a", "Connect": {"SidecarService": {}}}),
            "Connect.SidecarService is not supported: there is no service mesh here; register the proxy as a service of its own",
        ),
    ] {
        assert_eq!(refused(body), text);
    }
    assert_eq!(
        ServiceDefinition::from_json(b"").unwrap_err().to_string(),
        "Request decode failed: EOF"
    );
}

#[test]
fn checks_are_refused_in_consuls_words() {
    for (body, text) in [
        (json!({"TTL": "1s"}), "Missing check name"),
        (
            json!({"Name": "a", "TTL": "1s", "Status": "x"}),
            "Bad check status",
        ),
        (
            json!({"Name": "a", "TTL": "soon"}),
            "Request decode failed: TTL: time: invalid duration \"soon\"",
        ),
        (
            json!({"Name": "a"}),
            "Invalid check: TTL must be > 0 for TTL checks",
        ),
        (
            json!({"Name": "a", "HTTP": "ftp://x", "Interval": "1s"}),
            "Invalid check: HTTP \"ftp://x\" is neither http://host/… nor https://host/…",
        ),
        (
            json!({"Name": "a", "HTTP": "/x", "Interval": "1s"}),
            "Invalid check: HTTP \"/x\" is neither http://host/… nor https://host/…",
        ),
        (
            json!({"Name": "a", "TCP": "localhost", "Interval": "1s"}),
            "Invalid check: TCP \"localhost\" is not host:port",
        ),
        (
            json!({"Name": "a", "GRPC": "x/y:1", "Interval": "1s"}),
            "Invalid check: GRPC \"x/y:1\" is not host:port or host:port/service",
        ),
        (
            json!({"Name": "a", "GRPC": "x:1", "Args": ["true"], "Interval": "1s"}),
            "Invalid check: a check has only one of HTTP, TCP, UDP, GRPC, H2PING and Args",
        ),
        (
            json!({"Name": "a", "TTL": "1s", "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 1}),
            "Invalid check: FailuresBeforeWarning can't be higher than FailuresBeforeCritical",
        ),
        (
            json!({"Name": "a", "AliasService": "b", "TTL": "1s"}),
            "Invalid check: TTL must be not be set for Alias checks",
        ),
        (
            json!({"Name": "a", "TTL": "1s", "OutputMaxSize": -1}),
            "Invalid check: MaxOutputMaxSize must be positive",
        ),
    ] {
        assert_eq!(refused_check(body), text);
    }
    let name = "n".repeat(ID_BYTES_MAX + 1);
    assert_eq!(
        refused_check(json!({"Name": name, "TTL": "1s"})),
        "Check name of 513 bytes is too long, at most 512 bytes"
    );
}

/// The name that a check derives from its service's name must respect the length limit. Otherwise the check
/// would be registered and its file rejected at the next start.
#[test]
fn a_checks_default_name_is_as_bounded_as_a_given_one() {
    let longest = ID_BYTES_MAX - "Service '' check".len();
    let service = |bytes| json!({"ID": "a", "Name": "n".repeat(bytes), "Check": {"TTL": "1s"}});
    let taken = ServiceDefinition::from_value(&service(longest)).unwrap();
    assert_eq!(taken.checks[0].name.len(), ID_BYTES_MAX);
    assert_eq!(
        refused(service(longest + 1)),
        "Default check name of 513 bytes is too long, at most 512 bytes"
    );
}

#[test]
fn names_are_read_as_leniently_as_by_gos_decoder() {
    let check = json!({
        "name": "a", "HTTP": "http://127.0.0.1:1/x", "interval": 5_000_000_000u64, "timeout": "2s",
        "deregister_critical_service_after": "5s", "header": {"X-A": ["1", "2"], "X-B": "3"},
        "success_before_passing": 3, "check_id": "c", "args": null,
    });
    let check = CheckDefinition::from_value(&check).unwrap();
    assert_eq!(
        (&*check.id, check.interval_ns, check.timeout_ns),
        ("c", 5_000_000_000, 2_000_000_000)
    );
    // Consul's minimum.
    assert_eq!(check.deregister_after_ns, 60_000_000_000);
    assert_eq!(check.thresholds.success_before_passing, 3);
    let CheckKind::Http(request) = &check.kind else {
        panic!("an HTTP check");
    };
    assert_eq!(request.method, "GET");
    assert_eq!(request.headers["X-A"], ["1", "2"]);
    assert_eq!(request.headers["X-B"], ["3"]);
    let service = json!({"Name": "s", "enable_tag_override": true, "Address": "10.0.0.1", "Port": 5,
        "Check": {}, "Checks": null, "Connect": {}});
    let service = ServiceDefinition::from_value(&service).unwrap();
    assert!(service.enable_tag_override && service.checks.is_empty() && service.connect.is_none());
    assert_eq!(
        service.tagged_addresses["lan_ipv4"],
        ("10.0.0.1".to_owned(), 5)
    );
}
