//! Renders definitions as JSON with Consul's field names, which the parser reads back.
//!
//! The stored forms are part of the data directory's format (`engine/api/registry/src/local/files.rs`).

use curia_collections::Collect;
use curia_state::locality;
use serde_json::{Map, Value, json};

use super::{CheckDefinition, CheckKind, ServiceDefinition, TlsOptions};

/// The body of a request that registers the service with its checks.
pub fn service_request(service: &ServiceDefinition) -> Value {
    let mut document = stored_service(service);
    document["Checks"] = service.checks.iter().map(check_request).collect();
    document
}

/// A check in a request. Consul refuses the stored form's `ID` within a service.
pub fn check_request(check: &CheckDefinition) -> Value {
    let mut document = check_without_id(check);
    document["CheckID"] = json!(check.id);
    document
}

/// A check in the data directory.
pub fn stored_check(check: &CheckDefinition) -> Value {
    let mut document = check_without_id(check);
    document["ID"] = json!(check.id);
    document["Type"] = json!(check.kind.name());
    document
}

/// A service in the data directory. Its checks have files of their own.
pub fn stored_service(service: &ServiceDefinition) -> Value {
    let addresses: Map<String, Value> = service
        .tagged_addresses
        .iter()
        .map(|(name, (address, port))| (name.clone(), json!({"Address": address, "Port": port})))
        .collect_by_extend();
    let mut document = json!({
        "Kind": service.kind,
        "ID": service.id,
        "Name": service.name,
        "Tags": service.tags,
        "Address": service.address,
        "Port": service.port,
        "SocketPath": service.socket_path,
        "TaggedAddresses": addresses,
        "Meta": locality::without(&service.meta),
        "Weights": {"Passing": service.weights.passing, "Warning": service.weights.warning},
        "EnableTagOverride": service.enable_tag_override,
        "Proxy": service.proxy,
        "Connect": service.connect,
        "Token": service.token,
    });
    if let Some(locality) = locality::of(&service.meta) {
        document["Locality"] = json!(locality);
    }
    document
}

fn check_without_id(check: &CheckDefinition) -> Value {
    let mut document = json!({
        "Name": check.name,
        "Notes": check.notes,
        "ServiceID": check.service_id,
        "Status": check.status.as_str(),
        "Interval": check.interval_ns,
        "Timeout": check.timeout_ns,
        "SuccessBeforePassing": check.thresholds.success_before_passing,
        "FailuresBeforeWarning": check.thresholds.failures_before_warning,
        "FailuresBeforeCritical": check.thresholds.failures_before_critical,
        "DeregisterCriticalServiceAfter": check.deregister_after_ns,
        "OutputMaxSize": check.output_bytes_max,
        "Token": check.token,
    });
    match &check.kind {
        CheckKind::Ttl { ttl_ns } => document["TTL"] = json!(ttl_ns),
        CheckKind::Tcp(check) => {
            document["TCP"] = json!(check.address);
            if let Some(tls) = &check.tls {
                document["TCPUseTLS"] = json!(true);
                write_tls(&mut document, tls);
            }
        }
        CheckKind::Grpc(check) => {
            document["GRPC"] = json!(check.target);
            if let Some(tls) = &check.tls {
                document["GRPCUseTLS"] = json!(true);
                write_tls(&mut document, tls);
            }
        }
        CheckKind::Udp { address } => document["UDP"] = json!(address),
        CheckKind::H2Ping(check) => {
            document["H2PING"] = json!(check.address);
            document["H2PingUseTLS"] = json!(check.tls.is_some());
            if let Some(tls) = &check.tls {
                write_tls(&mut document, tls);
            }
        }
        CheckKind::RemoteAlias(target) => {
            document["AliasNode"] = json!(target.node);
            document["AliasService"] = json!(target.service_id);
        }
        CheckKind::Script { args } => document["Args"] = json!(args),
        CheckKind::Alias { service_id } => document["AliasService"] = json!(service_id),
        CheckKind::Maintenance => {}
        CheckKind::Http(request) => {
            document["HTTP"] = json!(request.url);
            document["Method"] = json!(request.method);
            document["Header"] = json!(request.headers);
            document["Body"] = json!(request.body);
            document["DisableRedirects"] = json!(request.disable_redirects);
            write_tls(&mut document, &request.tls);
        }
    }
    document
}

fn write_tls(document: &mut Value, tls: &TlsOptions) {
    if *tls != TlsOptions::default() {
        document["TLSServerName"] = json!(tls.server_name);
        document["TLSSkipVerify"] = json!(tls.skip_verify);
    }
}
