//! Parses and validates a check definition.
//!
//! A type of check that this agent does not implement is refused, because it would never report a result.
//! Whether a script check is allowed depends on the agent's settings, and is not decided here.

use curia_syntax::go_compat::quote;
use http::{HeaderName, HeaderValue, Method};

use crate::{
    fields::{Fields, is_unset},
    registration::{
        AliasTarget, CHECK_OUTPUT_BYTES, CheckDefinition, CheckKind, GrpcCheck, HttpCheck,
        OUTPUT_BYTES_MAX, Status, TcpCheck, Thresholds, TlsOptions,
        limits::check_name,
        target::{CheckUrl, UrlError, has_port, redacted},
    },
};

/// Checks run at most this often, as in Consul.
const INTERVAL_NS_MIN: u64 = 1_000_000_000;

/// Services are taken out for being critical no sooner than this, as in Consul.
const DEREGISTER_NS_MIN: u64 = 60_000_000_000;

/// Fields of a check that mean nothing here, and get a warning in a file. A gRPC check reads the first, and an
/// H2PING check the last.
const IGNORED: [&str; 5] = [
    "grpc_use_tls",
    "shell",
    "namespace",
    "partition",
    "h2ping_use_tls",
];

/// Types of checks that are not run here, by the fields that ask for them.
const UNSUPPORTED: [(&str, &str); 4] = [
    ("script", "shell script"),
    ("docker_container_id", "docker"),
    ("shell", "shell script"),
    ("os_service", "OS service"),
];

/// A check that is registered by itself. It is valid unless a mistake was recorded.
pub(crate) fn check(fields: &Fields<'_>) -> Option<CheckDefinition> {
    let is_set = |name| fields.raw(name).is_some_and(|value| !is_unset(value));
    // As in Consul, an id is enough in a file.
    let named = is_set("name") || fields.in_file() && (is_set("id") || is_set("check_id"));
    if !named {
        fields.refuse("Missing check name", "a check needs a name");
    }
    let mut check = read(fields, "Bad check status")?;
    if check.id.is_empty() {
        check.id.clone_from(&check.name);
    } else if check.name.is_empty() {
        check.name.clone_from(&check.id);
    }
    limit_name(fields, "Check ID", &check.id);
    Some(check)
}

/// A check within a service, which may lack an id and a name.
pub(super) fn check_of_service(fields: &Fields<'_>) -> Option<CheckDefinition> {
    read(
        fields,
        "Status for checks must 'passing', 'warning', 'critical'",
    )
}

/// Refuses an id or a name that is too long.
pub(super) fn limit_name(fields: &Fields<'_>, what: &str, text: &str) {
    if let Err(why) = check_name(what, text) {
        fields.invalid(&why.to_string());
    }
}

fn invalid(why: &str) -> String {
    format!("Invalid check: {why}")
}

/// The initial status. Consul validates it in a request, but not in a file.
fn status(fields: &Fields<'_>, bad_status: &str) -> Option<Status> {
    let text = fields.text("status");
    match Status::parse(&text) {
        Some(status) => Some(status),
        None if text.is_empty() => Some(Status::Critical),
        None if fields.in_file() => {
            let why = "is not passing, warning or critical; the check starts as critical";
            fields.warn("status", &format!("{} {why}", quote(&text)));
            Some(Status::Critical)
        }
        None => {
            fields.error("status", bad_status);
            None
        }
    }
}

fn read(fields: &Fields<'_>, bad_status: &str) -> Option<CheckDefinition> {
    let status = status(fields, bad_status);
    let is_set = |name| {
        let ignored = fields.in_file() && IGNORED.contains(&name);
        !ignored && fields.raw(name).is_some_and(|value| !is_unset(value))
    };
    if let Some((name, kind)) = UNSUPPORTED.into_iter().find(|(name, _)| is_set(*name)) {
        let why = format!(
            "{kind} checks are not supported: this agent runs TTL, HTTP, TCP, UDP, gRPC, H2PING, alias and Args checks"
        );
        let in_file = "curia runs ttl, http, tcp, udp, grpc, h2ping, args and alias checks and no others: \
                       remove the check, or run it externally and report the result to a ttl check";
        fields.refuse_field(name, &invalid(&why), in_file);
        return None;
    }
    let kind = kind(fields);
    let name = fields.text("name");
    limit_name(fields, "Check name", &name);
    let (check_id, id) = (fields.text("check_id"), fields.text("id"));
    let (notes, service_id) = (fields.text("notes"), fields.text("service_id"));
    let (timeout_ns, token) = (fields.duration_ns("timeout"), fields.text("token"));
    let thresholds = thresholds(fields);
    let deregister_after_ns = match fields.duration_ns("deregister_critical_service_after") {
        0 => 0,
        after => after.max(DEREGISTER_NS_MIN),
    };
    let negative = |_| invalid("MaxOutputMaxSize must be positive");
    let output_bytes_max = match fields.number("output_max_size", 0..=i64::MAX, negative) {
        None | Some(0) => CHECK_OUTPUT_BYTES,
        Some(bytes) => OUTPUT_BYTES_MAX.min(bytes as usize),
    };
    fields.close(match kind {
        Some((CheckKind::Grpc(_), _)) => &IGNORED[1..],
        Some((CheckKind::H2Ping(_), _)) => &IGNORED[..IGNORED.len() - 1],
        _ => &IGNORED,
    });
    let (kind, interval_ns) = kind?;
    // The API shows a timeout. A file gives none to a check that never runs.
    let has_timeout = interval_ns > 0 || !fields.in_file();
    Some(CheckDefinition {
        id: if check_id.is_empty() { id } else { check_id },
        name,
        notes,
        service_id,
        status: status?,
        kind,
        interval_ns,
        timeout_ns: if has_timeout { timeout_ns } else { 0 },
        thresholds,
        deregister_after_ns,
        output_bytes_max,
        token,
    })
}

fn thresholds(fields: &Fields<'_>) -> Thresholds {
    let count = |name: &'static str, in_request: &str| {
        let outside = |_| invalid(&format!("{in_request} must not be negative"));
        fields
            .number(name, 0..=u32::MAX.into(), outside)
            .unwrap_or(0) as u32
    };
    let critical = count("failures_before_critical", "FailuresBeforeCritical");
    let warning = count("failures_before_warning", "FailuresBeforeWarning");
    if warning > critical {
        fields.refuse(
            &invalid("FailuresBeforeWarning can't be higher than FailuresBeforeCritical"),
            "failures_before_warning can't be higher than failures_before_critical",
        );
    }
    Thresholds {
        success_before_passing: count("success_before_passing", "SuccessBeforePassing"),
        failures_before_warning: if warning == 0 { critical } else { warning },
        failures_before_critical: critical,
    }
}

/// What the check does, and its interval in nanoseconds. The rules are those of Consul's `CheckType.Validate`.
fn kind(fields: &Fields<'_>) -> Option<(CheckKind, u64)> {
    const NOT_BOTH: &str = "Interval and TTL cannot both be specified";
    const ONE_TYPE: &str = "a check has exactly one type: give one of ttl, http, tcp, udp, grpc, h2ping, args and alias_service";
    let errors = fields.error_count();
    let (ttl_ns, interval_ns) = (fields.duration_ns("ttl"), fields.duration_ns("interval"));
    let (service_id, alias_node) = (fields.text("alias_service"), fields.text("alias_node"));
    let (address, tcp_tls) = (fields.text("tcp"), fields.flag("tcp_use_tls"));
    let target = fields.text("grpc");
    let grpc_tls = !target.is_empty() && fields.flag("grpc_use_tls");
    let udp_address = text_if_set(fields, "udp");
    let h2_address = text_if_set(fields, "h2ping");
    // Unlike the other kinds, H2PING uses TLS by default.
    let h2_tls = !h2_address.is_empty() && fields.optional_flag("h2ping_use_tls").unwrap_or(true);
    let (args, script_args) = (fields.texts("args"), fields.texts("script_args"));
    let args = if args.is_empty() { script_args } else { args };
    let request = request(fields);
    if fields.error_count() > errors {
        return None;
    }
    let (http, tcp) = (!request.url.is_empty(), !address.is_empty());
    let (grpc, script) = (!target.is_empty(), !args.is_empty());
    let udp = !udp_address.is_empty();
    let h2ping = !h2_address.is_empty();
    let kinds = [http, tcp, udp, grpc, h2ping, script];
    let periodic = kinds.iter().filter(|is| **is).count();
    let alias = !service_id.is_empty() || !alias_node.is_empty();
    let (in_request, in_file) = match (periodic > 0, alias) {
        _ if interval_ns > 0 && ttl_ns > 0 => (NOT_BOTH, NOT_BOTH),
        (true, _) if interval_ns == 0 => (
            "Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
            "Interval must be > 0 for HTTP, TCP, UDP, gRPC, H2PING or script checks",
        ),
        (true, true) => ("Interval cannot be set for Alias checks", ONE_TYPE),
        (true, false) if http && tcp => ("a check has one of HTTP and TCP, not both", ONE_TYPE),
        (true, false) if periodic > 1 => (
            "a check has only one of HTTP, TCP, UDP, GRPC, H2PING and Args",
            ONE_TYPE,
        ),
        (true, false) => {
            let kind = if http {
                http_kind(request, fields)
            } else if tcp {
                require_port("TCP", &address, fields);
                let tls = tcp_tls.then_some(request.tls);
                CheckKind::Tcp(Box::new(TcpCheck { address, tls }))
            } else if udp {
                require_port("UDP", &udp_address, fields);
                CheckKind::Udp {
                    address: udp_address,
                }
            } else if h2ping {
                require_port("H2PING", &h2_address, fields);
                CheckKind::H2Ping(Box::new(TcpCheck {
                    address: h2_address,
                    tls: h2_tls.then_some(request.tls),
                }))
            } else if grpc {
                grpc_kind(target, grpc_tls.then_some(request.tls), fields)
            } else {
                CheckKind::Script { args }
            };
            return Some((kind, interval_ns.max(INTERVAL_NS_MIN)));
        }
        (false, true) if ttl_ns > 0 => ("TTL must be not be set for Alias checks", ONE_TYPE),
        (false, true) if !alias_node.is_empty() => {
            limit_name(fields, "AliasNode", &alias_node);
            let target = AliasTarget {
                node: alias_node,
                service_id,
            };
            return Some((CheckKind::RemoteAlias(Box::new(target)), 0));
        }
        (false, true) => return Some((CheckKind::Alias { service_id }, 0)),
        (false, false) if ttl_ns == 0 => (
            "TTL must be > 0 for TTL checks",
            "TTL must be > 0 for TTL checks; a check needs one of ttl, http, tcp, udp, grpc, h2ping, args and alias_service",
        ),
        (false, false) => return Some((CheckKind::Ttl { ttl_ns }, 0)),
    };
    fields.refuse(&invalid(in_request), in_file);
    None
}

fn request(fields: &Fields<'_>) -> HttpCheck {
    let method = fields.text("method");
    HttpCheck {
        url: fields.text("http"),
        method: if method.is_empty() {
            "GET".into()
        } else {
            method
        },
        headers: fields.headers("header"),
        body: fields.text("body"),
        disable_redirects: fields.flag("disable_redirects"),
        tls: TlsOptions {
            server_name: fields.text("tls_server_name"),
            skip_verify: fields.flag("tls_skip_verify"),
        },
    }
}

/// A string, which is also empty for `false`, `0` and `[]`: release 0.8 accepts those for a kind that it lacks.
fn text_if_set(fields: &Fields<'_>, name: &'static str) -> String {
    if fields.raw(name).is_none_or(is_unset) {
        return String::new();
    }
    fields.text(name)
}

/// Refuses an address without a port. `field` is spelt as in a request.
fn require_port(field: &str, address: &str, fields: &Fields<'_>) {
    if !has_port(address) {
        let address = quote(address);
        fields.refuse(
            &invalid(&format!("{field} {address} is not host:port")),
            &format!("{}: {address} is not HOST:PORT", field.to_lowercase()),
        );
    }
}

fn grpc_kind(target: String, tls: Option<TlsOptions>, fields: &Fields<'_>) -> CheckKind {
    let check = GrpcCheck { target, tls };
    if !has_port(check.address_and_service().0) {
        let target = quote(&check.target);
        fields.refuse(
            &invalid(&format!(
                "GRPC {target} is not host:port or host:port/service"
            )),
            &format!("grpc: {target} is not HOST:PORT or HOST:PORT/SERVICE"),
        );
    }
    CheckKind::Grpc(Box::new(check))
}

fn http_kind(request: HttpCheck, fields: &Fields<'_>) -> CheckKind {
    if let Err(error) = CheckUrl::parse(&request.url) {
        let url = quote(&redacted(&request.url));
        let no_url = invalid(&format!(
            "HTTP {url} is neither http://host/… nor https://host/…"
        ));
        match error {
            UrlError::Scheme => {
                let in_file = format!("http: {url} does not begin with http:// or https://");
                fields.refuse(&no_url, &in_file);
            }
            UrlError::Host => fields.invalid(&no_url),
            UrlError::Control => fields.invalid(&invalid(&format!("HTTP {url}: {error}"))),
        }
    }
    if Method::from_bytes(request.method.as_bytes()).is_err() {
        fields.invalid(&invalid(&format!(
            "Method {} is invalid",
            quote(&request.method)
        )));
    }
    for (name, values) in &request.headers {
        let bad = HeaderName::from_bytes(name.as_bytes()).is_err()
            || values
                .iter()
                .any(|value| HeaderValue::from_bytes(value.as_bytes()).is_err());
        if bad {
            fields.invalid(&invalid(&format!("Header {} cannot be sent", quote(name))));
        }
    }
    CheckKind::Http(Box::new(request))
}
