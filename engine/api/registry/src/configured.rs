//! Converts the services and checks of configuration files into registrations.
//!
//! The definitions of an [`AgentConfig`] are filled from the result of the agent's own parser, so
//! `curia validate` and the agent agree on them. Programs can also build an `AgentConfig` themselves, so its
//! definitions are registered as requests are. An invalid one is skipped and logged with the reason.

use std::time::Duration;

use curia_config::{
    AgentConfig,
    acl::Secret,
    definitions::{
        CheckDefinition as CheckText, CheckKind, CheckStatus, ServiceDefinition as ServiceText,
    },
    options::OutputOptions,
};
use curia_state::locality;
use serde_json::{Value, json};

use crate::local::{
    AgentError, CheckDefinition, CheckKind as Kind, ServiceDefinition, Status,
    parser::{self, Findings, Source, parse, parse_or_refuse},
};

/// What configuration files say is to be registered.
#[derive(Debug, Default)]
pub struct Configured {
    /// Services with their checks.
    pub services: Vec<ServiceDefinition>,
    /// Checks of the node, or of services that are registered otherwise.
    pub checks: Vec<CheckDefinition>,
    /// What becomes of the outputs of all checks.
    pub outputs: OutputOptions,
}

impl Configured {
    /// What `config` says; what cannot be registered is named in the log.
    pub fn of(config: &AgentConfig) -> Self {
        let services = config.services.iter().filter_map(|service| {
            let read = parse_or_refuse(&service_json(service), Source::Request, parser::service);
            registrable("service", &service.id, read)
        });
        let checks = config.checks.iter().filter_map(|check| {
            let read = parse_or_refuse(&check_json(check), Source::Request, parser::check);
            registrable("check", &check.id, read)
        });
        Self {
            services: services.collect(),
            checks: checks.collect(),
            outputs: config.outputs,
        }
    }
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

/// One block of a configuration file, parsed. Each text begins with the position that it is about.
#[derive(Debug)]
pub struct Parsed<T> {
    /// `None` after any mistake.
    pub definition: Option<T>,
    /// Mistakes that make the configuration invalid.
    pub errors: Vec<String>,
    /// Mistakes that only leave this definition out.
    pub unusable: Vec<String>,
    /// Keys without effect.
    pub warnings: Vec<String>,
}

impl<T> Parsed<T> {
    fn new(definition: Option<T>, findings: Findings) -> Self {
        Self {
            definition,
            errors: findings.errors,
            unusable: findings.unusable,
            warnings: findings.warnings,
        }
    }
}

/// Parses the `service` block at the position `at`.
pub fn parse_service(block: &Value, at: &str) -> Parsed<ServiceText> {
    let (service, findings) = parse(block, Source::File, at, parser::service);
    Parsed::new(service.map(service_text), findings)
}

/// Parses the `check` block at the position `at`.
pub fn parse_check(block: &Value, at: &str) -> Parsed<CheckText> {
    let (check, findings) = parse(block, Source::File, at, parser::check);
    Parsed::new(check.map(check_text), findings)
}

fn secret(token: String) -> Option<Secret> {
    (!token.is_empty()).then(|| Secret::new(token))
}

fn service_text(service: ServiceDefinition) -> ServiceText {
    ServiceText {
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
        checks: service.checks.into_iter().map(check_text).collect(),
        kind: service.kind,
        proxy: service.proxy.unwrap_or_default(),
        connect: service.connect.unwrap_or_default(),
        token: secret(service.token),
    }
}

fn check_text(check: CheckDefinition) -> CheckText {
    let interval = Duration::from_nanos(check.interval_ns);
    let timeout = Duration::from_nanos(check.timeout_ns);
    let kind = match check.kind {
        Kind::Ttl { ttl_ns } => CheckKind::Ttl {
            ttl: Duration::from_nanos(ttl_ns),
        },
        Kind::Alias { service_id } => CheckKind::Alias { service_id },
        Kind::Tcp(tcp) => {
            let use_tls = tcp.tls.is_some();
            let tls = tcp.tls.unwrap_or_default();
            CheckKind::Tcp {
                address: tcp.address,
                use_tls,
                tls_skip_verify: tls.skip_verify,
                tls_server_name: tls.server_name,
                interval,
                timeout,
            }
        }
        Kind::Script { args } => CheckKind::Script {
            args,
            interval,
            timeout,
        },
        Kind::Grpc(grpc) => {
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
        Kind::Http(http) => CheckKind::Http {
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
        Kind::Maintenance => unreachable!("the parser makes no maintenance checks"),
    };
    let after = Duration::from_nanos(check.deregister_after_ns);
    CheckText {
        id: check.id,
        name: check.name,
        notes: check.notes,
        service_id: check.service_id,
        status: match check.status {
            Status::Passing => CheckStatus::Passing,
            Status::Warning => CheckStatus::Warning,
            Status::Critical => CheckStatus::Critical,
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

/// A service as a client would put it.
pub fn service_json(service: &ServiceText) -> Value {
    let addresses: serde_json::Map<String, Value> = service
        .tagged_addresses
        .iter()
        .map(|(name, (address, port))| (name.clone(), json!({"Address": address, "Port": port})))
        .collect();
    let mut document = json!({
        "ID": service.id,
        "Name": service.name,
        "Tags": service.tags,
        "Address": service.address,
        "Port": service.port,
        "SocketPath": service.socket_path,
        "TaggedAddresses": addresses,
        "Meta": locality::without(&service.meta),
        "Weights": {"Passing": service.weight_passing, "Warning": service.weight_warning},
        "EnableTagOverride": service.enable_tag_override,
        "Kind": service.kind,
        "Proxy": service.proxy,
        "Connect": service.connect,
        "Checks": service.checks.iter().map(check_json).collect::<Vec<_>>(),
        "Token": service.token.as_ref().map(|token| token.expose()),
    });
    if let Some(locality) = locality::of(&service.meta) {
        document["Locality"] = json!(locality);
    }
    document
}

fn check_json(check: &CheckText) -> Value {
    let nanos = |duration: &Duration| duration.as_nanos() as u64;
    let mut document = json!({
        "CheckID": check.id,
        "Name": check.name,
        "Notes": check.notes,
        "ServiceID": check.service_id,
        "Status": match check.status {
            CheckStatus::Passing => "passing",
            CheckStatus::Warning => "warning",
            CheckStatus::Critical => "critical",
        },
        "SuccessBeforePassing": check.success_before_passing,
        "FailuresBeforeWarning": check.failures_before_warning,
        "FailuresBeforeCritical": check.failures_before_critical,
        "DeregisterCriticalServiceAfter":
            check.deregister_critical_service_after.as_ref().map(nanos),
        "OutputMaxSize": check.output_bytes_max,
        "Token": check.token.as_ref().map(|token| token.expose()),
    });
    let timed = |document: &mut Value, interval, timeout| {
        document["Interval"] = json!(nanos(interval));
        document["Timeout"] = json!(nanos(timeout));
    };
    match &check.kind {
        CheckKind::Ttl { ttl } => document["TTL"] = json!(nanos(ttl)),
        CheckKind::Alias { service_id } => document["AliasService"] = json!(service_id),
        CheckKind::Tcp {
            address,
            use_tls,
            tls_skip_verify,
            tls_server_name,
            interval,
            timeout,
        } => {
            document["TCP"] = json!(address);
            document["TCPUseTLS"] = json!(use_tls);
            document["TLSSkipVerify"] = json!(tls_skip_verify);
            document["TLSServerName"] = json!(tls_server_name);
            timed(&mut document, interval, timeout);
        }
        CheckKind::Script {
            args,
            interval,
            timeout,
        } => {
            document["Args"] = json!(args);
            timed(&mut document, interval, timeout);
        }
        CheckKind::Grpc {
            target,
            use_tls,
            tls_skip_verify,
            tls_server_name,
            interval,
            timeout,
        } => {
            document["GRPC"] = json!(target);
            document["GRPCUseTLS"] = json!(use_tls);
            document["TLSSkipVerify"] = json!(tls_skip_verify);
            document["TLSServerName"] = json!(tls_server_name);
            timed(&mut document, interval, timeout);
        }
        CheckKind::Http {
            url,
            method,
            headers,
            body,
            tls_skip_verify,
            tls_server_name,
            disable_redirects,
            interval,
            timeout,
        } => {
            document["HTTP"] = json!(url);
            document["Method"] = json!(method);
            document["Header"] = json!(headers);
            document["Body"] = json!(body);
            document["DisableRedirects"] = json!(disable_redirects);
            document["TLSSkipVerify"] = json!(tls_skip_verify);
            document["TLSServerName"] = json!(tls_server_name);
            timed(&mut document, interval, timeout);
        }
    }
    document
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::local::{TcpCheck, TlsOptions};

    fn check(kind: CheckKind) -> CheckText {
        CheckText {
            id: "service:web".into(),
            name: "Service 'web' check".into(),
            notes: "n".into(),
            service_id: "web".into(),
            status: CheckStatus::Warning,
            kind,
            success_before_passing: 2,
            failures_before_warning: 3,
            failures_before_critical: 4,
            deregister_critical_service_after: Some(Duration::from_secs(120)),
            output_bytes_max: 100,
            token: None,
        }
    }

    fn service(checks: Vec<CheckText>) -> ServiceText {
        ServiceText {
            id: "web".into(),
            name: "web".into(),
            tags: vec!["a".into()],
            address: String::new(),
            port: 80,
            socket_path: String::new(),
            tagged_addresses: [("lan".to_owned(), ("10.0.0.1".to_owned(), 81))].into(),
            meta: BTreeMap::new(),
            weight_passing: 5,
            weight_warning: 0,
            enable_tag_override: true,
            checks,
            kind: String::new(),
            proxy: Value::Null,
            connect: Value::Null,
            token: None,
        }
    }

    #[test]
    fn everything_that_a_file_says_arrives() {
        let http = CheckKind::Http {
            url: "https://127.0.0.1/".into(),
            method: "PUT".into(),
            headers: [("X-A".to_owned(), vec!["1".to_owned()])].into(),
            body: "b".into(),
            tls_skip_verify: true,
            tls_server_name: "web.example".into(),
            disable_redirects: true,
            interval: Duration::from_secs(10),
            timeout: Duration::from_secs(3),
        };
        let definition =
            ServiceDefinition::from_value(&service_json(&service(vec![check(http)]))).unwrap();
        assert_eq!(
            (definition.weights.passing, definition.weights.warning),
            (5, 0)
        );
        assert_eq!(
            definition.tagged_addresses["lan"],
            ("10.0.0.1".to_owned(), 81)
        );
        assert!(definition.enable_tag_override);
        let check = &definition.checks[0];
        assert_eq!((&*check.id, check.status), ("service:web", Status::Warning));
        assert_eq!(
            (check.interval_ns, check.timeout_ns),
            (10_000_000_000, 3_000_000_000)
        );
        assert_eq!(check.thresholds.failures_before_critical, 4);
        assert_eq!(check.deregister_after_ns, 120_000_000_000);
        assert_eq!(check.output_bytes_max, 100);
        let Kind::Http(request) = &check.kind else {
            panic!("{check:?}");
        };
        assert_eq!((&*request.method, &*request.body), ("PUT", "b"));
        assert!(request.disable_redirects && request.tls.skip_verify);
        assert_eq!(request.tls.server_name, "web.example");
    }

    #[test]
    fn a_file_registers_what_the_same_request_does() {
        let block = json!({
            "name": "web", "port": 80, "address": "10.0.0.1", "tags": ["a"], "token": "t",
            "meta": {"v": "1"}, "weights": {"passing": 2, "warning": 0}, "connect": {"native": true},
            "checks": [
                {"ttl": "1m", "status": "passing", "deregister_critical_service_after": "1s"},
                {"tcp": ":80", "interval": "10ms", "tcp_use_tls": true, "tls_server_name": "a"},
                {"http": "https://a/b c", "interval": "5s", "timeout": "1s", "header": {"A": "b"},
                 "tls_skip_verify": true, "failures_before_critical": 2, "output_max_size": 9},
                {"alias_service": "db", "id": "alias", "notes": "n"},
                {"args": ["test", "-e", "a b"], "interval": "5s", "timeout": "1s"},
                {"grpc": "a:1/b", "grpc_use_tls": true, "tls_server_name": "c", "interval": "5s"},
            ],
        });
        let configured = parse_service(&block, "service").definition.unwrap();
        let registered =
            parse_or_refuse(&service_json(&configured), Source::Request, parser::service);
        let requested = ServiceDefinition::from_json(block.to_string().as_bytes());
        assert_eq!(registered.unwrap(), requested.unwrap());
    }

    #[test]
    fn checks_of_files_are_of_all_kinds() {
        let ttl = CheckKind::Ttl {
            ttl: Duration::from_millis(1500),
        };
        let ttl = CheckDefinition::from_value(&check_json(&check(ttl))).unwrap();
        assert_eq!(
            ttl.kind,
            Kind::Ttl {
                ttl_ns: 1_500_000_000
            }
        );
        let alias = CheckKind::Alias {
            service_id: "db".into(),
        };
        let alias = CheckDefinition::from_value(&check_json(&check(alias))).unwrap();
        let service_id = "db".into();
        assert_eq!(alias.kind, Kind::Alias { service_id });
        let tcp = CheckKind::Tcp {
            address: "127.0.0.1:1".into(),
            use_tls: true,
            tls_skip_verify: false,
            tls_server_name: "web.example".into(),
            interval: Duration::from_secs(1),
            timeout: Duration::from_secs(1),
        };
        let tcp = CheckDefinition::from_value(&check_json(&check(tcp))).unwrap();
        assert_eq!(
            tcp.kind,
            Kind::Tcp(Box::new(TcpCheck {
                address: "127.0.0.1:1".into(),
                tls: Some(TlsOptions {
                    server_name: "web.example".into(),
                    skip_verify: false,
                }),
            }))
        );
    }
}
