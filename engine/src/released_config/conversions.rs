//! Converts service and check definitions between their released shapes and the server's own.

use std::time::Duration;

use curia_config::{AgentConfig, acl::Secret};
use curia_definitions::registration::{self as own, AgentError, Parsed, render};
use serde_json::Value;

use super::definitions::{CheckDefinition, CheckKind, CheckStatus, ServiceDefinition};

/// The released `CheckKind` has no UDP and H2PING checks. They are `Tcp` checks with these prefixes before the address.
const UDP_PREFIX: &str = "udp://";
const H2PING_PREFIX: &str = "h2ping://";
/// Stands between the service's id and the node in the released `Alias`, which has no field for a node.
const ALIAS_NODE_SEPARATOR: char = '\0';

/// Parses the `service` block at the position `at`.
pub fn parse_service(block: &Value, at: &str) -> Parsed<ServiceDefinition> {
    map_parsed(own::parse_service(block, at), released_service)
}

/// Parses the `check` block at the position `at`.
pub fn parse_check(block: &Value, at: &str) -> Parsed<CheckDefinition> {
    map_parsed(own::parse_check(block, at), released_check)
}

/// A service as a client would put it.
pub fn service_json(service: &ServiceDefinition) -> Value {
    render::service_request(&own_service(service.clone()))
}

fn map_parsed<T, U>(parsed: Parsed<T>, convert: fn(T) -> U) -> Parsed<U> {
    Parsed {
        definition: parsed.definition.map(convert),
        errors: parsed.errors,
        unusable: parsed.unusable,
        warnings: parsed.warnings,
    }
}

/// Parses the definitions as requests, because a program may have built them. An invalid one is logged and left out.
pub(super) fn validated(mut config: AgentConfig) -> AgentConfig {
    let services = config.services.iter().filter_map(|service| {
        let body = render::service_request(service).to_string();
        let parsed = own::ServiceDefinition::from_json(body.as_bytes());
        registrable("service", &service.id, parsed)
    });
    config.services = services.collect();
    let checks = config.checks.iter().filter_map(|check| {
        let body = render::check_request(check).to_string();
        let parsed = own::CheckDefinition::from_json(body.as_bytes());
        registrable("check", &check.id, parsed)
    });
    config.checks = checks.collect();
    config
}

fn registrable<T>(what: &str, id: &str, read: Result<T, AgentError>) -> Option<T> {
    match read {
        Ok(definition) => Some(definition),
        Err(error) => {
            log::error!(target: "agent", "{what} {id:?} of the configuration is not registered: {error}");
            None
        }
    }
}

fn secret(token: String) -> Option<Secret> {
    (!token.is_empty()).then(|| Secret::new(token))
}

pub(super) fn released_service(service: own::ServiceDefinition) -> ServiceDefinition {
    ServiceDefinition {
        id: service.id,
        name: service.name,
        tags: service.tags,
        address: service.address,
        port: service.port,
        socket_path: service.socket_path,
        tagged_addresses: service.tagged_addresses,
        meta: service.meta,
        weight_passing: service.weights.passing,
        weight_warning: service.weights.warning,
        enable_tag_override: service.enable_tag_override,
        checks: service.checks.into_iter().map(released_check).collect(),
        kind: service.kind,
        proxy: service.proxy.unwrap_or_default(),
        connect: service.connect.unwrap_or_default(),
        token: secret(service.token),
    }
}

pub(super) fn released_check(check: own::CheckDefinition) -> CheckDefinition {
    let interval = Duration::from_nanos(check.interval_ns);
    let timeout = Duration::from_nanos(check.timeout_ns);
    let tcp_kind = |address: String, tls: Option<own::TlsOptions>| {
        let use_tls = tls.is_some();
        let tls = tls.unwrap_or_default();
        CheckKind::Tcp {
            address,
            use_tls,
            tls_skip_verify: tls.skip_verify,
            tls_server_name: tls.server_name,
            interval,
            timeout,
        }
    };
    let kind = match check.kind {
        own::CheckKind::Ttl { ttl_ns } => CheckKind::Ttl {
            ttl: Duration::from_nanos(ttl_ns),
        },
        own::CheckKind::Alias { service_id } => CheckKind::Alias { service_id },
        own::CheckKind::RemoteAlias(target) => CheckKind::Alias {
            service_id: format!("{}{ALIAS_NODE_SEPARATOR}{}", target.service_id, target.node),
        },
        own::CheckKind::Tcp(tcp) => tcp_kind(tcp.address, tcp.tls),
        own::CheckKind::Udp { address } => tcp_kind(format!("{UDP_PREFIX}{address}"), None),
        own::CheckKind::H2Ping(ping) => {
            tcp_kind(format!("{H2PING_PREFIX}{}", ping.address), ping.tls)
        }
        own::CheckKind::Script { args } => CheckKind::Script {
            args,
            interval,
            timeout,
        },
        own::CheckKind::Grpc(grpc) => {
            let use_tls = grpc.tls.is_some();
            let tls = grpc.tls.unwrap_or_default();
            CheckKind::Grpc {
                target: grpc.target,
                use_tls,
                tls_skip_verify: tls.skip_verify,
                tls_server_name: tls.server_name,
                interval,
                timeout,
            }
        }
        own::CheckKind::Http(http) => CheckKind::Http {
            url: http.url,
            method: http.method,
            headers: http.headers,
            body: http.body,
            tls_skip_verify: http.tls.skip_verify,
            tls_server_name: http.tls.server_name,
            disable_redirects: http.disable_redirects,
            interval,
            timeout,
        },
        own::CheckKind::Maintenance => unreachable!("the parser makes no maintenance checks"),
    };
    let after = Duration::from_nanos(check.deregister_after_ns);
    CheckDefinition {
        id: check.id,
        name: check.name,
        notes: check.notes,
        service_id: check.service_id,
        status: match check.status {
            own::Status::Passing => CheckStatus::Passing,
            own::Status::Warning => CheckStatus::Warning,
            own::Status::Critical => CheckStatus::Critical,
        },
        kind,
        success_before_passing: check.thresholds.success_before_passing,
        failures_before_warning: check.thresholds.failures_before_warning,
        failures_before_critical: check.thresholds.failures_before_critical,
        deregister_critical_service_after: (!after.is_zero()).then_some(after),
        output_bytes_max: check.output_bytes_max as u32,
        token: secret(check.token),
    }
}

fn exposed(token: Option<Secret>) -> String {
    token.map_or_else(String::new, |token| token.expose().to_owned())
}

fn nanos(duration: Duration) -> u64 {
    duration.as_nanos() as u64
}

pub(super) fn own_service(service: ServiceDefinition) -> own::ServiceDefinition {
    let given = |part: Value| (!part.is_null()).then_some(part);
    own::ServiceDefinition {
        kind: service.kind,
        id: service.id,
        name: service.name,
        tags: service.tags,
        address: service.address,
        port: service.port,
        socket_path: service.socket_path,
        tagged_addresses: service.tagged_addresses,
        meta: service.meta,
        weights: own::Weights {
            passing: service.weight_passing,
            warning: service.weight_warning,
        },
        enable_tag_override: service.enable_tag_override,
        proxy: given(service.proxy),
        connect: given(service.connect),
        token: exposed(service.token),
        checks: service.checks.into_iter().map(own_check).collect(),
    }
}

pub(super) fn own_check(check: CheckDefinition) -> own::CheckDefinition {
    let (interval_ns, timeout_ns) = match check.kind {
        CheckKind::Ttl { .. } | CheckKind::Alias { .. } => (0, 0),
        CheckKind::Http {
            interval, timeout, ..
        }
        | CheckKind::Tcp {
            interval, timeout, ..
        }
        | CheckKind::Grpc {
            interval, timeout, ..
        }
        | CheckKind::Script {
            interval, timeout, ..
        } => (nanos(interval), nanos(timeout)),
    };
    own::CheckDefinition {
        id: check.id,
        name: check.name,
        notes: check.notes,
        service_id: check.service_id,
        status: match check.status {
            CheckStatus::Passing => own::Status::Passing,
            CheckStatus::Warning => own::Status::Warning,
            CheckStatus::Critical => own::Status::Critical,
        },
        kind: own_kind(check.kind),
        interval_ns,
        timeout_ns,
        thresholds: own::Thresholds {
            success_before_passing: check.success_before_passing,
            failures_before_warning: check.failures_before_warning,
            failures_before_critical: check.failures_before_critical,
        },
        deregister_after_ns: check.deregister_critical_service_after.map_or(0, nanos),
        output_bytes_max: check.output_bytes_max as usize,
        token: exposed(check.token),
    }
}

fn own_kind(kind: CheckKind) -> own::CheckKind {
    let tls = |server_name, skip_verify| own::TlsOptions {
        server_name,
        skip_verify,
    };
    match kind {
        CheckKind::Ttl { ttl } => own::CheckKind::Ttl { ttl_ns: nanos(ttl) },
        CheckKind::Alias { service_id } => match service_id.rsplit_once(ALIAS_NODE_SEPARATOR) {
            Some((service_id, node)) => own::CheckKind::RemoteAlias(Box::new(own::AliasTarget {
                node: node.to_owned(),
                service_id: service_id.to_owned(),
            })),
            None => own::CheckKind::Alias { service_id },
        },
        CheckKind::Script { args, .. } => own::CheckKind::Script { args },
        CheckKind::Tcp {
            address,
            use_tls,
            tls_skip_verify,
            tls_server_name,
            ..
        } => own_tcp_kind(
            address,
            use_tls.then(|| tls(tls_server_name, tls_skip_verify)),
        ),
        CheckKind::Grpc {
            target,
            use_tls,
            tls_skip_verify,
            tls_server_name,
            ..
        } => own::CheckKind::Grpc(Box::new(own::GrpcCheck {
            target,
            tls: use_tls.then(|| tls(tls_server_name, tls_skip_verify)),
        })),
        CheckKind::Http {
            url,
            method,
            headers,
            body,
            tls_skip_verify,
            tls_server_name,
            disable_redirects,
            ..
        } => own::CheckKind::Http(Box::new(own::HttpCheck {
            url,
            method,
            headers,
            body,
            disable_redirects,
            tls: tls(tls_server_name, tls_skip_verify),
        })),
    }
}

/// The TCP, UDP or H2PING check that a released `Tcp` stands for.
fn own_tcp_kind(address: String, tls: Option<own::TlsOptions>) -> own::CheckKind {
    if let Some(address) = address.strip_prefix(UDP_PREFIX) {
        let address = address.to_owned();
        own::CheckKind::Udp { address }
    } else if let Some(address) = address.strip_prefix(H2PING_PREFIX) {
        let address = address.to_owned();
        own::CheckKind::H2Ping(Box::new(own::TcpCheck { address, tls }))
    } else {
        own::CheckKind::Tcp(Box::new(own::TcpCheck { address, tls }))
    }
}

#[cfg(test)]
mod tests {
    use curia_registry::configured::Configured;
    use serde_json::json;

    use super::*;
    use crate::released_config as released;

    /// A service with every kind of check.
    fn block() -> Value {
        json!({
            "name": "web", "id": "web-1", "port": 80, "address": "10.0.0.1", "tags": ["a"], "token": "s3cret",
            "meta": {"v": "1"}, "weights": {"passing": 2, "warning": 0}, "connect": {"native": true},
            "kind": "connect-proxy", "proxy": {"local_service_port": 1}, "locality": {"region": "r"},
            "tagged_addresses": {"lan": {"address": "10.0.0.2", "port": 81}}, "enable_tag_override": true,
            "checks": [
                {"ttl": "1m", "status": "passing", "deregister_critical_service_after": "1s"},
                {"tcp": ":80", "interval": "10ms", "tcp_use_tls": true, "tls_server_name": "a"},
                {"http": "https://a/b c", "interval": "5s", "timeout": "1s", "header": {"A": "b"},
                 "method": "PUT", "body": "b", "disable_redirects": true, "tls_skip_verify": true,
                 "success_before_passing": 2, "failures_before_warning": 3, "failures_before_critical": 4},
                {"alias_service": "db", "id": "alias", "notes": "n", "status": "warning"},
                {"args": ["test", "-e", "a b"], "interval": "5s", "timeout": "1s", "output_max_size": 9},
                {"grpc": "a:1/b", "grpc_use_tls": true, "tls_server_name": "c", "interval": "5s"},
                {"udp": "a:53", "interval": "5s", "timeout": "1s"},
                {"h2ping": "a:1", "tls_server_name": "c", "interval": "5s"},
                {"h2ping": "a:1", "h2ping_use_tls": false, "interval": "5s"},
                {"alias_node": "n", "alias_service": "db"},
                {"alias_node": "n"},
            ],
        })
    }

    fn config() -> AgentConfig {
        let check = json!({"name": "disk", "ttl": "1s", "timeout": "1s", "token": "s3cret"});
        let file = json!({"service": block(), "check": check, "enable_local_script_checks": true});
        let line = ["curia", "agent", "-dev", &format!("-hcl={file}")];
        curia_cli::parse_agent(line.map(Into::into)).unwrap()
    }

    #[test]
    fn definitions_survive_the_conversion() {
        let released = released::AgentConfig::from(config());
        let service = &released.services[0];
        assert_eq!((service.weight_passing, service.weight_warning), (2, 0));
        assert_eq!(service.tagged_addresses.len(), 1);
        assert_eq!(AgentConfig::from(released), config());
    }

    #[test]
    fn a_file_and_a_program_register_what_the_same_request_does() {
        let body = block().to_string();
        let requested = [own::ServiceDefinition::from_json(body.as_bytes()).unwrap()];
        assert_eq!(Configured::of(&config()).services, requested);
        assert_eq!(Configured::of(&validated(config())).services, requested);
    }

    #[test]
    fn the_definitions_of_a_program_get_defaults_and_invalid_ones_are_left_out() {
        let mut built = released::AgentConfig::from(config());
        built.services.push(built.services[0].clone());
        built.services[0].weight_passing = 0;
        built.services[1].id.clear();
        built.checks[0].name.clear();
        let config = validated(built.into());
        let ids: Vec<_> = config.services.iter().map(|it| &*it.id).collect();
        assert_eq!(ids, ["web"]);
        assert!(config.checks.is_empty());
    }

    #[test]
    fn a_printed_configuration_hides_the_tokens_of_definitions() {
        let printed = format!("{:?}", config());
        assert!(printed.contains("web-1") && !printed.contains("s3cret"));
    }
}
