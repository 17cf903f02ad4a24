//! Logs the named ports (`Ports`, since Consul 1.22) that a registration has lost, because a service has one port.
//!
//! It reads the body of a request that has succeeded, so a caller without permission cannot fill the log.

use curia_definitions::service_fields::single_port;
use serde_json::Value;

const PORTS: &str = "ports";

/// Warns of each service in `body` that had more than one port. `body` is a registration at the agent or in the catalog,
/// or a transaction.
pub(crate) fn warn_of_lost(body: &[u8]) {
    let is_ports = |word: &[u8]| word.eq_ignore_ascii_case(PORTS.as_bytes());
    if body.windows(PORTS.len()).any(is_ports)
        && let Ok(document) = serde_json::from_slice(body)
    {
        for warning in warnings(&document) {
            log::warn!(target: "agent.http", "{warning}");
        }
    }
}

fn warnings(document: &Value) -> Vec<String> {
    match document {
        Value::Array(operations) => operations.iter().flat_map(warnings).collect(),
        _ if field(document, "service").is_object() => warnings(field(document, "service")),
        service => warning(service).into_iter().collect(),
    }
}

fn warning(service: &Value) -> Option<String> {
    let port = |object: &Value| field(object, "port").as_u64().unwrap_or_default();
    let entries = field(service, PORTS).as_array()?.iter();
    let mut named = entries.map(|entry| (port(entry), *field(entry, "default") == true));
    let kept = single_port(port(service), named.clone());
    let mut names = ["id", "name", "service"].into_iter();
    let name =
        names.find_map(|key| field(service, key).as_str().filter(|text| !text.is_empty()))?;
    named.any(|(port, _)| port != kept).then(|| {
        format!("service {name:?}: only port {kept} of Ports is registered; register a service for each other port")
    })
}

/// A field of an object, in any case; `null` if there is none.
fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let mut fields = object.as_object().into_iter().flatten();
    let found = fields.find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_lost_port_is_reported_and_on_one_line() {
        let service = |ports: Value| json!({"name": "a\nb", "port": 80, "ports": ports});
        assert!(warnings(&service(json!([{"name": "http", "port": 80}]))).is_empty());
        assert!(warnings(&service(Value::Null)).is_empty());
        let lost = warnings(&service(json!([{"name": "admin", "port": 90}])));
        assert!(lost[0].starts_with(r#"service "a\nb": only port 80 "#));
    }
}
