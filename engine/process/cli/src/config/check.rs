//! Reads the declared settings, fills the computed fields, and validates the combinations of values.
//!
//! Validation does not stop at the first error: all errors are reported together.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use curia_collections::Collect;
use curia_config::{
    AgentConfig, BootstrapMode, DATACENTER_DEFAULT, DataDir, EXECUTORS_MAX, HttpAddress,
    LogOptions, SERVER_PORT,
    http_limits::HttpLimits,
    http_rules::HttpRules,
    keys::KEYS,
    security::Step,
    setting::{Section, at_least, in_range},
};
use curia_membership::hold;
use curia_runtime::monitor::parse_level;
use curia_state::{locality, locality::Locality};
use curia_syntax::go_compat::quote;
use wire::{
    Depths,
    limits::{COMMAND_BYTES_MAX, KEY_BYTES_MAX, VOTERS_MAX, WAIT_MS_MAX},
};

use super::{
    ConfigError,
    addresses::{
        advertise, check_https_port, check_overlap, gossip_port, http_addresses, ip, port,
        retry_join, unix_sockets, without_gossip,
    },
    definitions::{Findings, check_meta, definitions},
    entries::entries,
    last_start::LastStart,
    layer::{Layer, Sourced},
    membership::{check_client, is_client, membership, missing_agent_token},
    options::{acl, http_rules, log_file, outputs, telemetry},
    protection::Protection,
    scripts::check_scripts,
    security::security,
    server_port,
    wan::wan,
    warnings::Warnings,
    watches::watches,
};

/// What a configuration is checked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// An agent is to start with it.
    Start,
    /// A running agent is to apply it. What only a start can change is not checked.
    Reload,
    /// Files are checked as for a start, without flags.
    Validate,
}

/// Room in a command for what is neither key nor value, bytes.
const COMMAND_OVERHEAD_BYTES: usize = 1024;
/// Longest body of a transaction that can be allowed, bytes: its command in Base64 and JSON.
const TXN_BYTES_LIMIT_MAX: usize = 2 * COMMAND_BYTES_MAX;
/// Longest name of a node, bytes.
const NODE_NAME_BYTES_MAX: usize = 255;
/// Longest label of a DNS name, bytes.
const DNS_LABEL_BYTES_MAX: usize = 63;

pub(super) fn err<T>(text: String) -> Result<T, ConfigError> {
    Err(ConfigError(text))
}

impl Findings {
    /// The value; after an error `fallback`, so that the rest can be looked at too.
    pub(super) fn or<T>(&mut self, found: Result<T, ConfigError>, fallback: T) -> T {
        found.unwrap_or_else(|error| {
            self.errors.push(error);
            fallback
        })
    }

    /// The declared settings of a section. Its computed fields and inner sections have their defaults.
    pub(super) fn read<T: Section>(&mut self, layer: &Layer) -> T {
        let mut errors = Vec::new();
        let section = T::read(&layer.scalars, &mut errors);
        self.errors.extend(errors.into_iter().map(ConfigError));
        section
    }
}

/// Makes a configuration of what was said, or says all that is wrong with it.
pub(super) fn check(mut layer: Layer, purpose: Purpose) -> Result<AgentConfig, Vec<ConfigError>> {
    let mut out = Findings {
        errors: std::mem::take(&mut layer.errors),
        warnings: std::mem::take(&mut layer.warnings),
    };
    let (stated, step) = stated(&layer, purpose, &mut out);
    let last = LastStart::read(&stated);
    let keys = super::cluster_key::keys(&layer, purpose, &stated, &last, &mut out);
    let protection = Protection::decide(&stated.security, step, keys).map_err(ConfigError);
    let protection = out.or(protection, Protection::LoopbackOnly);
    let security = protection.options(&stated).map_err(ConfigError);
    let security = out.or(security, Default::default());
    let standby = out.or(super::standby::standby(&layer, &stated), None);
    let depths = super::depths::depths(&layer, &stated, &mut out);
    let config = AgentConfig {
        security,
        standby,
        shard_depths: out.or(depths, Depths::NONE),
        http_rules: HttpRules {
            own_domains: stated.dns.domains.clone(),
            ..stated.http_rules
        },
        ..stated
    };
    check_scripts(&config, &mut out);
    out.or(super::options::check_default_policy(&layer, &config), ());
    super::tokens::examine(&layer, config.acl.enabled, &mut out);
    out.warnings.extend(missing_agent_token(&config));
    super::unsupported::examine(&layer, &config, &mut out.warnings);
    // After another error, the key may only be unread.
    if out.errors.is_empty() {
        let trusted = server_port::check_issuer(&config, &protection, &last);
        out.or(trusted.map_err(ConfigError), ());
    }
    if purpose != Purpose::Reload && out.errors.is_empty() {
        let protected = server_port::check(&layer, &config, &protection, &last);
        out.or(protected.map_err(ConfigError), ());
        out.or(super::host::check_durable(&config), ());
    }
    match out.errors.is_empty() {
        true => Ok(AgentConfig {
            warnings: out.warnings.texts,
            ignored_settings: Vec::from_iter(out.warnings.ignored),
            ..config
        }),
        false => Err(out.errors),
    }
}

/// The configuration without the fields that depend on the rest of it, and `server_port_tls`.
fn stated(layer: &Layer, purpose: Purpose, out: &mut Findings) -> (AgentConfig, Option<Step>) {
    let dev = layer.dev;
    // What kind of server it is decides what else it needs: without that, no more is said.
    // Nor is a key missed that may be in a file, or have a value, that could not be read.
    let all_read = out.errors.is_empty();
    let role = check_role(layer, all_read);
    let role_known = role.is_ok();
    out.or(role, ());
    let bootstrap = bootstrap(layer, dev && !is_client(layer), &mut out.warnings);
    let mut bootstrap = out.or(bootstrap, BootstrapMode::Alone);
    let server_port = server_port(layer, bootstrap, all_read);
    let server_port = out.or(server_port, SERVER_PORT);
    let bind_ip = match layer.text("bind_addr") {
        Some(bind) => out.or(ip(&bind), Ipv4Addr::LOCALHOST.into()),
        None if dev => IpAddr::V4(Ipv4Addr::LOCALHOST),
        None => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
    };
    let advertised =
        match role_known && (all_read || layer.nonempty_text("advertise_addr").is_some()) {
            true => advertise(layer, bind_ip),
            false => Ok(bind_ip),
        };
    let advertised = out.or(advertised, bind_ip);
    let server_bind = SocketAddr::new(bind_ip, server_port);
    let http_addresses = http_addresses(layer);
    let http_addresses = out.or(http_addresses, Vec::new());
    out.or(check_overlap(server_bind, &http_addresses), ());
    let datacenter = out.or(datacenter(layer), DATACENTER_DEFAULT.into());
    let server_of = (!is_client(layer)).then_some(&*datacenter);
    let (security, step) = security(layer, server_of, &http_addresses, out);
    let audit = super::audit::audit(layer, out);
    let https = &security.https_addresses;
    out.or(check_https_port(server_bind, &http_addresses, https), ());
    let (executors, executors_chosen) = out.or(executors(layer), (1, false));
    let data_dir = match role_known && (all_read || layer.text("data_dir").is_some()) {
        true => data_dir(layer, dev, purpose, &mut out.warnings),
        false => Ok(DataDir::Temporary),
    };
    let definitions = definitions(layer, out);
    if let Some(watch) = layer.watches.first()
        && http_addresses.is_empty()
        && https.is_empty()
        && out.errors.is_empty()
    {
        let origin = &watch.origin;
        out.error(format!(
            "{origin}: watch plans require an HTTP endpoint: give the server one with -http-port or \
             addresses.http"
        ));
    }
    let join_port = match server_port {
        0 if is_client(layer) => SERVER_PORT,
        port => port.max(1),
    };
    let joined = out.or(retry_join(layer, join_port), Vec::new());
    let join_programs =
        super::join_programs::join_programs(layer, "retry_join", join_port, true, out);
    let can_join = !(joined.is_empty() && join_programs.is_empty()) && server_port != 0;
    let membership = membership(layer, &mut bootstrap, can_join, out);
    let mut wan = wan(layer, server_port, out);
    if wan.enabled {
        wan.join_programs =
            super::join_programs::join_programs(layer, "retry_join_wan", server_port, false, out);
    }
    let gossip_port = out.or(gossip_port(layer), None);
    let node_name = node_name(layer, &mut out.warnings);
    let declared: AgentConfig = out.read(layer);
    let wildcard_ports = wildcard_ports(&http_addresses, https);
    let config = AgentConfig {
        dev,
        is_client: is_client(layer),
        membership,
        wan,
        bootstrap,
        retry_join: without_gossip(joined, gossip_port, server_port, &mut out.warnings.texts),
        join_programs,
        node_name: out.or(node_name, String::new()),
        node_meta: node_meta(layer, out),
        primary_datacenter: primary_datacenter(layer, &datacenter, out),
        datacenter,
        server_bind,
        gossip_port: gossip_port.filter(|port| ![0, *port].contains(&server_port)),
        server_advertise: SocketAddr::new(advertised, server_port),
        is_advertise_derived: layer
            .nonempty_text("advertise_addr")
            .is_none_or(|text| text.value.contains("{{")),
        wan_advertise: out.or(wan_advertise(layer), None),
        tagged_addresses: layer
            .map("tagged_addresses")
            .map(|(tag, address)| (tag.clone(), address.value.clone()))
            .collect(),
        advertised_by_version: super::by_ip_version::advertised(layer, out),
        http_addresses,
        unix_sockets: out.or(unix_sockets(layer), Default::default()),
        data_dir: out.or(data_dir, DataDir::Temporary),
        dev_data_dir: (layer.nonempty_text("data_dir").filter(|_| dev))
            .map(|it| PathBuf::from(it.value)),
        executors,
        executors_chosen,
        log: log_options(layer, out),
        io_backend: out.or(super::host::io_backend(layer), Default::default()),
        raft: out.read(layer),
        http: limits(layer, out),
        http_rules: HttpRules {
            wildcard_ports,
            ..http_rules(layer, out)
        },
        dns: super::dns::dns(layer, out),
        dns_chosen: layer.number("ports.dns").is_some()
            || layer.nonempty_text("addresses.dns").is_some(),
        services: definitions.services,
        checks: definitions.checks,
        outputs: outputs(layer, out),
        watches: watches(layer, out),
        config_entries: entries(layer, out),
        acl: acl(layer, out),
        security,
        audit,
        autopilot: out.read(layer),
        telemetry: telemetry(layer, out),
        log_level: out.or(log_level(layer), None).unwrap_or(declared.log_level),
        syslog: super::sinks::syslog(layer, out),
        watched_paths: watched_paths(layer),
        log_file: log_file(layer, out),
        ..declared
    };
    (config, step)
}

/// The ports of HTTP and HTTPS that are bound to every address.
fn wildcard_ports(http: &[HttpAddress], https: &[SocketAddr]) -> Vec<u16> {
    let plain = http.iter().filter_map(|address| match address {
        HttpAddress::Tcp(address) => Some(address),
        HttpAddress::Unix(_) => None,
    });
    let all = plain.chain(https);
    all.filter(|address| address.ip().is_unspecified())
        .map(SocketAddr::port)
        .collect()
}

/// What `auto_reload_config` watches; nothing without it.
fn watched_paths(layer: &Layer) -> Vec<PathBuf> {
    let is_of_tls = |key: &&str| {
        ["ca_file", "ca_path", "cert_file", "key_file"]
            .iter()
            .any(|it| key.ends_with(it))
    };
    let keys = KEYS.iter().map(|(key, _)| *key).filter(is_of_tls);
    let tls = keys.filter_map(|key| {
        let mut path = PathBuf::from(layer.nonempty_text(key)?.value);
        path.extend(
            key.ends_with("ca_path")
                .then_some(curia_config::watched::ALL_BELOW),
        );
        Some(path)
    });
    let all = layer.paths.iter().cloned().chain(tls);
    all.filter(|_| layer.is_on("auto_reload_config")).collect()
}

/// `advertise_addr_wan`, if it was given.
fn wan_advertise(layer: &Layer) -> Result<Option<IpAddr>, ConfigError> {
    let Some(text) = layer.nonempty_text("advertise_addr_wan") else {
        return Ok(None);
    };
    match ip(&text)? {
        ip if ip.is_unspecified() => err(format!(
            "{}: {ip} cannot be reached from other networks: give one address",
            text.origin
        )),
        ip => Ok(Some(ip)),
    }
}

/// What kind of agent this is, and what that excludes.
fn check_role(layer: &Layer, all_read: bool) -> Result<(), ConfigError> {
    // `server` may be in a file that could not be read.
    if is_client(layer) && all_read {
        return check_client(layer);
    }
    if !layer.dev {
        return Ok(());
    }
    if let Some(expect) = layer
        .number("bootstrap_expect")
        .filter(|expect| expect.value > 1)
    {
        return err(format!(
            "-dev and {} exclude each other: -dev is a cluster of one server",
            expect.origin
        ));
    }
    Ok(())
}

fn bootstrap(
    layer: &Layer,
    dev: bool,
    warnings: &mut Warnings,
) -> Result<BootstrapMode, ConfigError> {
    let alone = layer.flag("bootstrap").filter(|bootstrap| bootstrap.value);
    let many = layer.number("bootstrap_expect");
    let expect = range(many.clone(), 0, VOTERS_MAX as i64)?.unwrap_or(0) as u16;
    if let (Some(alone), Some(many)) = (&alone, many)
        && expect > 1
    {
        return err(format!(
            "{} and {} exclude each other: the first forms a cluster of this one server, the second \
             one of {expect}; remove one of them",
            alone.origin, many.origin
        ));
    }
    if expect == 2 {
        warnings.push(
            "bootstrap_expect = 2: A cluster with 2 servers will provide no failure tolerance. \
             Use 3 or 5 servers"
                .into(),
        );
    } else if expect > 2 && expect.is_multiple_of(2) {
        warnings.push(
            "bootstrap_expect is even number: A cluster with an even number of servers does not \
             achieve optimum fault tolerance. Use an odd number of servers"
                .into(),
        );
    }
    Ok(match expect {
        0 if dev || alone.is_some() => BootstrapMode::Alone,
        0 => BootstrapMode::None,
        1 => BootstrapMode::Alone,
        expect => BootstrapMode::Expect(expect),
    })
}

/// The port for servers; 0 for none, which only a server on its own can bear.
fn server_port(
    layer: &Layer,
    bootstrap: BootstrapMode,
    all_read: bool,
) -> Result<u16, ConfigError> {
    let given = layer.number("ports.server");
    match port(given.clone(), "-server-port", SERVER_PORT.into(), false)? {
        -1 if bootstrap == BootstrapMode::Alone || !all_read || is_client(layer) => Ok(0),
        -1 => err(format!(
            "{}: -1 disables the port that other servers connect to: this is allowed only for a \
             single server (-dev, -bootstrap)",
            given.map(|given| given.origin).unwrap_or_default()
        )),
        port => Ok(port as u16),
    }
}

pub(super) fn range(
    given: Option<Sourced<i64>>,
    min: i64,
    max: i64,
) -> Result<Option<i64>, ConfigError> {
    checked(given, |number| in_range(number, &(min..=max)))
}

pub(super) fn duration(
    given: Option<Sourced<i64>>,
    default: Duration,
    min: Duration,
) -> Result<Duration, ConfigError> {
    Ok(checked(given, |nanos| at_least(nanos, min))?.unwrap_or(default))
}

/// Converts a value, if it is given. An error gets the value's origin.
pub(super) fn checked<T, U>(
    given: Option<Sourced<T>>,
    convert: impl FnOnce(T) -> Result<U, String>,
) -> Result<Option<U>, ConfigError> {
    let Some(Sourced { value, origin }) = given else {
        return Ok(None);
    };
    convert(value)
        .map(Some)
        .or_else(|why| err(format!("{origin}: {why}")))
}

/// The default size of a segment with `-dev`: it is written first and read back at each start, since nothing is kept.
const SEGMENT_BYTES_DEV: u64 = 8 << 20;

fn log_options(layer: &Layer, out: &mut Findings) -> LogOptions {
    let declared: LogOptions = out.read(layer);
    let has_dev_default = layer.dev && layer.number("log.segment_mb").is_none();
    LogOptions {
        segment_bytes: if has_dev_default {
            SEGMENT_BYTES_DEV
        } else {
            declared.segment_bytes
        },
        maintenance: out.read(layer),
        ..declared
    }
}

fn limits(layer: &Layer, out: &mut Findings) -> HttpLimits {
    // Consul takes any size, and files that ask for more than there is must not keep a server from
    // starting: what is longer is refused when it comes.
    let mut bytes = |key, max: usize| {
        let given = layer.number(key);
        if let Some(Sourced { value, origin }) = &given
            && *value > max as i64
        {
            out.warnings.ignore(
                key,
                format!("{origin}: {value} exceeds the maximum: using {max}"),
            );
        }
        let found = out.or(range(given, 1, i64::MAX), None);
        found.map(|bytes| max.min(bytes as usize))
    };
    let value = bytes(
        "limits.kv_max_value_size",
        COMMAND_BYTES_MAX - KEY_BYTES_MAX - COMMAND_OVERHEAD_BYTES,
    );
    let txn = bytes("limits.txn_max_req_len", TXN_BYTES_LIMIT_MAX);
    let declared: HttpLimits = out.read(layer);
    let value = value.unwrap_or(declared.value_bytes_max);
    HttpLimits {
        value_bytes_max: value,
        // As in Consul: a value that may be put may be put in a transaction.
        txn_bytes_max: txn.unwrap_or(declared.txn_bytes_max).max(value),
        requests: out.read(layer),
        wait_ms_default: wait_ms(layer, "default_query_time", declared.wait_ms_default, out),
        wait_ms_max: wait_ms(layer, "max_query_time", declared.wait_ms_max, out),
        ..declared
    }
}

/// A bound of blocking queries' waits, ms. As with sizes, what is longer than there is stops no start.
fn wait_ms(layer: &Layer, key: &'static str, unless_given: u32, out: &mut Findings) -> u32 {
    let longest = Duration::from_millis(WAIT_MS_MAX.into());
    let unless_given = Duration::from_millis(unless_given.into());
    let given = layer.number(key);
    let found = duration(given.clone(), unless_given, Duration::from_millis(1));
    let wait = out.or(found, unless_given);
    if let Some(Sourced { origin, .. }) = given
        && wait > longest
    {
        out.warnings.push(format!(
            "{origin}: {} exceeds the maximum: using {}",
            humantime::format_duration(wait),
            humantime::format_duration(longest)
        ));
    }
    wait.min(longest).as_millis() as u32
}

fn node_name(layer: &Layer, warnings: &mut Warnings) -> Result<String, ConfigError> {
    let Some(Sourced { value, origin }) = layer.nonempty_text("node_name") else {
        let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        return match name.trim() {
            "" => err("-node is missing and this machine has no host name: give -node=NAME".into()),
            name => Ok(name.to_string()),
        };
    };
    let name = value.trim();
    let fine = |c: char| c == ' ' || !(c.is_control() || c.is_whitespace());
    if !(1..=NODE_NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(fine) {
        return err(format!(
            "{origin}: {value:?} is not a node name: give 1 to {NODE_NAME_BYTES_MAX} bytes of \
             printable characters"
        ));
    }
    // Consul's warnings: what publishes the catalog in DNS has the same limits.
    let why = if !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        "invalid characters. Valid characters include all alpha-numerics and dashes."
    } else if name.len() > DNS_LABEL_BYTES_MAX {
        "it being too long. Valid lengths are between 1 and 63 bytes."
    } else {
        return Ok(name.to_string());
    };
    warnings.push(format!(
        "Node name {} will not be discoverable via DNS due to {why}",
        quote(name)
    ));
    Ok(name.to_string())
}

/// `node_meta`, `advertise_reconnect_timeout` and `locality`, in the form that the catalog stores.
fn node_meta(layer: &Layer, out: &mut Findings) -> BTreeMap<String, String> {
    let mut meta = layer
        .map("node_meta")
        .map(|(key, value)| (key.clone(), value.value.clone()))
        .collect_map();
    if let Err(why) = check_meta(meta.iter()) {
        // The last one that was given stands for all of them.
        let origin = layer
            .map("node_meta")
            .last()
            .map(|(_, value)| &value.origin);
        let origin = origin.map_or("node_meta", |origin| origin);
        out.error(format!("{origin}: node_meta is invalid: {why}"));
    }
    // Not a warning, because a start without the hold cannot be undone.
    for (key, Sourced { value, origin }) in layer.map("node_meta") {
        if key != hold::KEY {
            continue;
        }
        match hold::parse(value) {
            Some(hold::LEVEL_MIN..) => {}
            Some(level) => out.error(format!(
                "{origin}: {key} is {level}, and this release serves from feature level {least}: remove the hold \
                 while the servers run release 0.9, wait until `curia operator autopilot state` shows level {least}, \
                 and then hold that level",
                least = hold::LEVEL_MIN
            )),
            None => out.error(format!(
                "{origin}: {value:?} is not a feature level: set {key} to the number that \
                 `curia operator autopilot state` shows, or remove it"
            )),
        }
    }
    super::membership::advertise_reconnect_timeout(layer, &mut meta, out);
    let text = |key| layer.text(key).map_or("", |given| given.value).to_owned();
    let (region, zone) = (text("locality.region"), text("locality.zone"));
    locality::set(&mut meta, Locality { region, zone });
    meta
}

fn name_of_datacenter(given: &Sourced<&str>) -> Result<String, ConfigError> {
    let Sourced { value, origin } = given;
    let name = value.to_lowercase();
    let fine = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
    if name.is_empty() || !name.bytes().all(fine) {
        return err(format!(
            "{origin}: {value:?} is not a datacenter name: use letters, digits, '-' and '_'"
        ));
    }
    Ok(name)
}

fn datacenter(layer: &Layer) -> Result<String, ConfigError> {
    layer
        .text("datacenter")
        .map_or(Ok(DATACENTER_DEFAULT.into()), |given| {
            name_of_datacenter(&given)
        })
}

/// `primary_datacenter`, or the old `acl_datacenter`, or this one.
fn primary_datacenter(layer: &Layer, own: &str, out: &mut Findings) -> String {
    if let Some(old) = layer.text("acl_datacenter") {
        out.warnings.push(format!(
            "{}: The 'acl_datacenter' field is deprecated. Use the 'primary_datacenter' field instead.",
            old.origin
        ));
    }
    let given = layer
        .text("primary_datacenter")
        .filter(|given| !given.value.is_empty())
        .or_else(|| layer.text("acl_datacenter"));
    let Some(given) = given else {
        return own.to_string();
    };
    out.or(name_of_datacenter(&given), own.to_string())
}

fn data_dir(
    layer: &Layer,
    dev: bool,
    purpose: Purpose,
    warnings: &mut Warnings,
) -> Result<DataDir, ConfigError> {
    match layer.text("data_dir") {
        // As in Consul, whose images give -dev a data directory that it keeps nothing in.
        Some(Sourced { value, origin }) if dev => {
            if PathBuf::from(value).join("identity.json").exists() {
                return err(format!(
                    "-dev and {origin} exclude each other: {value} has the data of a server, and -dev \
                     keeps its own in a temporary directory. To serve that data: curia agent -server \
                     -bootstrap -data-dir={value} -bind=127.0.0.1"
                ));
            }
            warnings.push(format!(
                "{origin}: nothing is kept in {value}: -dev uses a temporary directory that is \
                 removed on exit"
            ));
            Ok(DataDir::Temporary)
        }
        None if dev => Ok(DataDir::Temporary),
        Some(Sourced { value: "", origin }) => {
            err(format!("{origin}: data_dir cannot be empty: name a directory"))
        }
        Some(Sourced { value, origin }) => {
            let path = PathBuf::from(value);
            if path.exists() && !path.is_dir() {
                return err(format!("{origin}: {value} is a file: name a directory"));
            }
            Ok(DataDir::At(path))
        }
        None if purpose == Purpose::Validate => err("data_dir cannot be empty".into()),
        None if is_client(layer) => err(
            "-data-dir is missing: name a directory for this client agent's data, or use -dev to try \
             curia out with temporary data"
                .into(),
        ),
        None => err(
            "-data-dir is missing: name a directory for this server's data, or use -dev to try curia \
             out with temporary data"
                .into(),
        ),
    }
}

fn executors(layer: &Layer) -> Result<(u16, bool), ConfigError> {
    match range(layer.number("executors"), 1, EXECUTORS_MAX.into())? {
        _ if is_client(layer) => Ok((1, false)),
        Some(executors) => Ok((executors as u16, true)),
        None => {
            // As it was at the start: a reload is read by a thread that is pinned.
            let processors = curia_runtime::affinity::usable_cpus();
            Ok((processors.min(EXECUTORS_MAX.into()) as u16, false))
        }
    }
}

fn log_level(layer: &Layer) -> Result<Option<log::LevelFilter>, ConfigError> {
    checked(layer.text("log_level"), |name| {
        parse_level(name).ok_or_else(|| {
            format!("{name:?} is not a log level: use trace, debug, info, warn or err")
        })
    })
}
